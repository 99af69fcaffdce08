//! The engines beside failing calls and on full devices, and the cost of their scans.

#[cfg(target_os = "linux")]
mod device;
#[cfg(target_os = "linux")]
mod faults;
#[cfg(target_os = "linux")]
mod full_disk;
mod injector;
#[cfg(target_os = "linux")]
mod pairs;
mod scans;

pub(crate) use self::injector::Injector;
