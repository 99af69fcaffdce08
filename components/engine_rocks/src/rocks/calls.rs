//! The one place through which every fallible call passes, and its error.

use rocksdb::ErrorKind;

use super::Result;

/// The text by which RocksDB reports a full disk.
pub(super) const NO_SPACE: &str = "No space left on device";

/// A failure that RocksDB reports. Unlike the library's own type, this crate can create one.
#[derive(Clone, Debug)]
pub(crate) struct RocksError {
    pub(crate) kind: ErrorKind,
    pub(crate) text: String,
}

/// The calls on one handle. Outside this crate's tests it is empty.
pub(super) struct Calls {
    #[cfg(test)]
    injector: crate::tests::Injector,
}

impl Calls {
    pub(super) fn new() -> Calls {
        Calls {
            #[cfg(test)]
            injector: crate::tests::Injector::of_thread(),
        }
    }

    #[track_caller]
    pub(super) fn make<T, E: Into<RocksError>>(
        &self,
        call: impl FnOnce() -> std::result::Result<T, E>,
    ) -> Result<T> {
        #[cfg(test)]
        if let Some(fault) = self.injector.fault_at(std::panic::Location::caller()) {
            drop(fault.takes_effect.then(call));
            return Err(RocksError::io(fault.cause));
        }
        call().map_err(Into::into)
    }
}

impl RocksError {
    pub(super) fn io(cause: &str) -> RocksError {
        RocksError { kind: ErrorKind::IOError, text: format!("IO error: {cause}") }
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        self.text.contains(NO_SPACE)
    }
}

impl From<rocksdb::Error> for RocksError {
    fn from(error: rocksdb::Error) -> RocksError {
        RocksError { kind: error.kind(), text: error.into_string() }
    }
}
