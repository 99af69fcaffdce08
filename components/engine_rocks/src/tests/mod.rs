//! The engines beside failing calls and on full devices.

#[cfg(target_os = "linux")]
mod device;
#[cfg(target_os = "linux")]
mod faults;
#[cfg(target_os = "linux")]
mod full_disk;
mod injector;
#[cfg(target_os = "linux")]
mod pairs;

pub(crate) use self::injector::Injector;
