//! The rate limit of the log lines that a caller can cause at will: ours with the name [`crate::THROTTLED`], and those of the
//! libraries that parse a caller's bytes. Without it, one client could fill the log and hide every other line.

#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "I/O shell: the clock")]

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tracing::{Level, Metadata, callsite::Identifier};

/// The least time between two lines of one statement.
const INTERVAL: Duration = Duration::from_secs(60);

/// The crates that serve connections. Lines of rustls come through `log`.
const LIBRARIES: [&str; 6] = ["axum", "h2", "hyper", "hyper_util", "log", "tonic"];

/// The time of each limited statement's last line.
///
/// Each output asks it. It is no per-layer filter, because `Filter::event_enabled` trips a debug assertion of `tracing-subscriber`.
#[derive(Default)]
pub(crate) struct Throttle(Mutex<HashMap<Identifier, Instant>>);

impl Throttle {
    /// Returns whether a line may be written, and counts it if so.
    pub(crate) fn passes(&self, metadata: &Metadata<'_>) -> bool {
        let is_library = metadata.target().split("::").next().is_some_and(|name| LIBRARIES.contains(&name));
        let is_limited =
            metadata.name() == crate::THROTTLED || (is_library && *metadata.level() <= Level::INFO);
        if !is_limited {
            return true;
        }
        let mut logged_at = self.0.lock();
        let is_due = logged_at.get(&metadata.callsite()).is_none_or(|at| at.elapsed() >= INTERVAL);
        if is_due {
            logged_at.insert(metadata.callsite(), Instant::now());
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::prelude::*;

    use crate::Journal;

    #[test]
    fn only_the_lines_that_callers_cause_are_limited() {
        let journal = Journal::default();
        tracing::subscriber::with_default(tracing_subscriber::registry().with(journal.clone()), || {
            for _ in 0..3 {
                tracing::warn!(name: crate::THROTTLED, "client");
                tracing::warn!(target: "h2::proto", "library");
                tracing::warn!("own");
            }
        });
        let messages: Vec<_> = journal.events().into_iter().map(|line| line.message).collect();
        assert_eq!(messages, ["client", "library", "own", "own", "own"]);
    }
}
