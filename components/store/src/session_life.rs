//! The life of clients' sessions, a setting of the cluster. The leader of a region writes the horizon that follows from it
//! into each entry with stamped writes, so that all peers forget the same sessions although they may know different lives.

use std::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use types::WallTime;

use crate::limits::SESSION_LIFE;

/// The steps of a horizon. Sessions are looked for only when it moves, so this bounds the work.
const HORIZON_STEP_MS: u64 = 1_000;

/// The time after which an idle session expires, as placement has sent it last.
#[derive(Debug)]
pub(crate) struct SessionLife(AtomicU64);

impl SessionLife {
    pub(crate) fn new() -> SessionLife {
        SessionLife(AtomicU64::new(millis(SESSION_LIFE)))
    }

    pub(crate) fn set(&self, life: Duration) {
        self.0.store(millis(life), Ordering::Relaxed);
    }

    /// Returns the time since which a session must have had a write at `wall`.
    pub(crate) fn horizon(&self, wall: WallTime) -> WallTime {
        let horizon = wall.0.saturating_sub(self.0.load(Ordering::Relaxed));
        WallTime(horizon - horizon % HORIZON_STEP_MS)
    }
}

fn millis(life: Duration) -> u64 {
    u64::try_from(life.as_millis()).unwrap_or(u64::MAX)
}
