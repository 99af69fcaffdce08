//! The conversion of failures of RocksDB and the operating system to `engine::Error`, and their effect on an engine.
//!
//! After a failed fsync the kernel may drop the unwritten pages, and report success for the next one. A retry could therefore
//! acknowledge a lost write, so the first failure poisons the engine.
//!
//! **Invariant:** a poisoned engine refuses every write and every new read until it is opened again.

use std::{
    io,
    sync::atomic::{AtomicBool, Ordering},
};

use engine::{DiskAction, Error, Result};
use parking_lot::Mutex;
use rocksdb::ErrorKind;
use rustix::io::Errno;

use crate::rocks::RocksError;

/// The health of an engine. After a failed write or sync the engine is poisoned, because the state of the disk is
/// unknown.
#[derive(Default)]
pub(crate) struct Health {
    is_poisoned: AtomicBool,
    /// The failure of a thread that has no caller to tell.
    unreported: Mutex<Option<Error>>,
}

impl Health {
    pub(crate) fn check(&self) -> Result<()> {
        if self.is_poisoned.load(Ordering::Acquire) { Err(Error::Poisoned) } else { Ok(()) }
    }

    /// Keeps the failure of a thread of the engine for [`Health::inspect`]. Returns the value, if there is one.
    pub(crate) fn report_later<T>(&self, result: Result<T>) -> Option<T> {
        match result {
            Ok(value) => return Some(value),
            Err(Error::Poisoned) => {}
            Err(error) => *self.unreported.lock() = Some(error),
        }
        None
    }

    /// Fails like [`Health::check`], and once with the cause that no caller has got.
    pub(crate) fn inspect(&self) -> Result<()> {
        self.unreported.lock().take().map_or_else(|| self.check(), Err)
    }

    /// Poisons the engine if `result` is a failure.
    pub(crate) fn keep<T>(
        &self,
        action: DiskAction,
        result: std::result::Result<T, impl Into<Failure>>,
    ) -> Result<T> {
        result.map_err(|failure| {
            self.is_poisoned.store(true, Ordering::Release);
            of(action, failure)
        })
    }

    /// Returns the error for a failed operation on a staged file, which does not touch the data. A full disk, or too
    /// many open files, affect only that file. Any other failure may come from the device, so it poisons the engine.
    pub(crate) fn side_step(&self, action: DiskAction, failure: impl Into<Failure>) -> Error {
        let error = of(action, failure);
        if !error.is_limit() {
            self.is_poisoned.store(true, Ordering::Release);
        }
        error
    }
}

/// A failure as a library reports it.
pub(crate) enum Failure {
    Rocks(RocksError),
    System(io::Error),
}

impl From<RocksError> for Failure {
    fn from(error: RocksError) -> Failure {
        Failure::Rocks(error)
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Failure {
        Failure::System(error)
    }
}

/// Converts a failure to an error.
pub(crate) fn of(action: DiskAction, failure: impl Into<Failure>) -> Error {
    match failure.into() {
        Failure::System(error) if is_out_of_space(&error) => Error::DiskFull { action },
        Failure::System(error) if is_too_many_files(&error) => Error::TooManyFiles { action },
        Failure::System(error) => io_error(action, error.to_string()),
        Failure::Rocks(error) if error.is_disk_full() => Error::DiskFull { action },
        // RocksDB does not resume after `EDQUOT`, so `is_disk_full` leaves it out. glibc and musl word it differently.
        Failure::Rocks(error) if error.text.to_lowercase().contains("quota exceeded") => {
            Error::DiskFull { action }
        }
        // This must come before the check of the kind: RocksDB may report a file that it could not open as corrupt.
        Failure::Rocks(error) if error.text.contains("Too many open files") => Error::TooManyFiles { action },
        Failure::Rocks(error) if error.kind == ErrorKind::Corruption => corruption(action, error.text),
        Failure::Rocks(error) => io_error(action, error.text),
    }
}

fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

fn is_too_many_files(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE))
}

pub(crate) fn io_error(action: DiskAction, message: impl Into<String>) -> Error {
    Error::Io { action, message: message.into() }
}

pub(crate) fn corruption(action: DiskAction, message: impl Into<String>) -> Error {
    Error::Corruption { action, region: None, message: message.into() }
}

/// Adds the consequence to an error about corruption that was found while opening the engine.
pub(crate) fn while_opening(error: Error) -> Error {
    match error {
        Error::Corruption { action, region, message } => Error::Corruption {
            action,
            region,
            message: format!(
                "{message}; writes that this store acknowledged may be lost, so it must not vote again"
            ),
        },
        other @ (Error::Io { .. }
        | Error::DiskFull { .. }
        | Error::TooManyFiles { .. }
        | Error::Poisoned
        | Error::WouldWait) => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_poisons_for_good() {
        let health = Health::default();
        let io = |kind: io::ErrorKind| io::Error::from(kind);
        health.keep(DiskAction::Write, Ok::<_, io::Error>(())).unwrap();
        assert!(matches!(
            health.side_step(DiskAction::Stage, io(io::ErrorKind::StorageFull)),
            Error::DiskFull { .. }
        ));
        health.check().unwrap();
        let result = health.keep(DiskAction::Write, Err::<(), _>(io(io::ErrorKind::StorageFull)));
        assert!(matches!(result, Err(Error::DiskFull { action: DiskAction::Write })));
        assert!(matches!(health.check(), Err(Error::Poisoned)));
        health.keep(DiskAction::Write, Ok::<_, io::Error>(())).unwrap();
        assert!(matches!(health.check(), Err(Error::Poisoned)));
    }

    #[test]
    fn a_failed_staged_file_poisons_unless_the_disk_is_full() {
        let health = Health::default();
        let failure = io::Error::other("device error");
        assert!(matches!(
            health.side_step(DiskAction::Stage, failure),
            Error::Io { action: DiskAction::Stage, .. }
        ));
        assert!(matches!(health.check(), Err(Error::Poisoned)));
    }

    #[test]
    fn an_exceeded_quota_is_a_full_disk() {
        let (health, system) = (Health::default(), io::Error::from(Errno::DQUOT));
        let rocks = RocksError { kind: ErrorKind::IOError, text: format!("IO error: 7.sst: {system}") };
        for failure in [Failure::Rocks(rocks), Failure::System(system)] {
            assert!(matches!(health.side_step(DiskAction::Stage, failure), Error::DiskFull { .. }));
        }
        health.check().unwrap();
    }

    #[test]
    fn only_corruption_takes_the_vote() {
        let text = while_opening(corruption(DiskAction::Open, "flipped")).to_string();
        assert!(text.contains("flipped") && text.contains("must not vote again"), "{text}");
        let text = while_opening(io_error(DiskAction::Open, "locked")).to_string();
        assert!(!text.contains("vote"), "{text}");
    }
}
