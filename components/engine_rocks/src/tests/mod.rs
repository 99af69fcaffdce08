//! The engines beside failing calls and on full devices.

mod injector;

pub(crate) use self::injector::Injector;
