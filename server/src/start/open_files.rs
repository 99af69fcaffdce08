//! The check of the limit of open files. A store that met the limit under load would stop in the middle of its work.

use rustix::process::{Resource, getrlimit, setrlimit};

use crate::{
    config::EngineSettings,
    failure::{Code, Failure, KEEP_DATA, Result},
};

/// Files that each engine opens beside those that `open_files_max` counts: its log, manifest, lock, and what flushes and
/// compactions write.
const PER_ENGINE: u64 = 32;

/// Files for connections of other stores and of clients, and for the process itself.
const CONNECTIONS_MIN: u64 = 128;

/// Returns what to do about a failure of the engines, of which only the text is known.
pub(super) fn hint_for(failure: &str) -> &'static str {
    if failure.contains(engine::TOO_MANY_FILES) {
        "the disk is not at fault: raise the limit of open files (`ulimit -n`, LimitNOFILE= of a systemd unit), and start the store again"
    } else {
        KEEP_DATA
    }
}

/// The part of the remaining files that is for the store's own connections to others: three for each.
const OWN_PART: u64 = 4;

/// The most connections of a store, whatever the limit of open files: each costs about 30 KiB.
const CONNECTIONS_MAX: u64 = 16_384;

/// Raises the limit of open files as far as the system allows, and fails if it is too low. Returns the most concurrent connections
/// with which the engines always find a file.
pub(super) fn check(engines: &EngineSettings) -> Result<usize> {
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        let most = rustix::process::Rlimit { current: limit.maximum, maximum: limit.maximum };
        match setrlimit(Resource::Nofile, most) {
            Ok(()) => limit = most,
            Err(error) => tracing::debug!(%error, "the limit of open files stays as it is"),
        }
    }
    let needed = needed(engines);
    match limit.current {
        Some(allowed) if allowed < needed => Err(Failure::new(
            Code::Refused,
            format!("a store needs {needed} open files, and this process is allowed {allowed} open files"),
        )
        .hint(format!(
            "raise the limit (`ulimit -n {needed}` or more, LimitNOFILE= of a systemd unit), or lower open_files_max"
        ))),
        allowed => Ok(connections_max(engines, allowed)),
    }
}

/// Returns the number of connections for which `allowed` open files leave room. `None`: there is no limit.
fn connections_max(engines: &EngineSettings, allowed: Option<u64>) -> usize {
    let engine_files = needed(engines) - CONNECTIONS_MIN;
    let left = allowed.unwrap_or(u64::MAX).saturating_sub(engine_files);
    let connections = (left - left / OWN_PART).min(CONNECTIONS_MAX);
    usize::try_from(connections).unwrap_or(usize::MAX)
}

fn needed(engines: &EngineSettings) -> u64 {
    2 * (u64::from(engines.open_files_max) + PER_ENGINE) + CONNECTIONS_MIN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_the_engines_their_files() {
        let engines = EngineSettings { open_files_max: 100, ..EngineSettings::default() };
        let least = needed(&engines);
        assert_eq!(connections_max(&engines, Some(least)), 96);
        assert_eq!(connections_max(&engines, Some(least + 1_000)), 846);
        assert_eq!(connections_max(&engines, None), 16_384);
    }

    #[test]
    fn a_lack_of_open_files_has_a_hint_of_its_own() {
        let action = engine::DiskAction::Read;
        let hint = |error: engine::Error| hint_for(&format!("apply region 7: {error}"));
        assert!(hint(engine::Error::TooManyFiles { action }).contains("ulimit -n"));
        assert_eq!(hint(engine::Error::DiskFull { action }), KEEP_DATA);
    }
}
