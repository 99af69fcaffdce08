//! The state that the actors of a store share for watches (docs/internals/life-of-a-watch.md). `kv::journal` has the rows.
//!
//! | file | job |
//! | --- | --- |
//! | `round/timestamps.rs`, `txn/max_ts.rs` | give raw writes their timestamps |
//! | `apply/journal.rs` | writes and trims a region's journal |
//! | `operation/journal.rs` | passes it on in splits and merges |
//! | `job/journal` | answers the calls of watches, reads ahead for them, spreads the feeds, and chooses the rows to trim |

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use types::{
    Instant, KeyRange, Region,
    feed::{Feeds, JournalAnswer, Position},
};

use crate::request::Responder;

/// A replica's row about its journal. A region that has never had keys of a feed has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct JournalState {
    /// All feeds of the cluster at some revision. It comes from the log, so it is the same on every replica.
    pub(crate) feeds: Arc<Feeds>,
    /// Rows up to this position may be gone.
    pub(crate) floor: Position,
    /// Changes of the region's keys up to `inherited` may lie under anchors from this key on.
    pub(crate) origin_key: Bytes,
    pub(crate) inherited: Position,
}

#[derive(Default)]
pub(crate) struct Journals {
    /// The feeds and the setting `change_life`, as placement has sent them last.
    pub(crate) settings: Mutex<(Arc<Feeds>, Duration)>,
    pub(crate) is_disk_full: AtomicBool,
    /// The bytes that appliers have added since the last survey of the journals.
    pub(crate) new_bytes: AtomicU64,
    pub(crate) waiters: Mutex<Vec<Waiter>>,
}

/// A call that waits for a row of some keys.
pub(crate) struct Waiter {
    pub(crate) keys: KeyRange,
    pub(crate) after: Position,
    pub(crate) until: Instant,
    pub(crate) responder: Responder<JournalAnswer>,
}

impl JournalState {
    /// Returns the last position of a change that the region's own heads may not show.
    pub(crate) fn newest_elsewhere(&self) -> Position {
        self.floor.max(self.inherited)
    }
}

impl Journals {
    /// Counts these rows, and answers the calls that have waited for them.
    pub(crate) fn on_written(&self, rows: &[(Arc<Region>, Position)], size_bytes: usize) {
        if !rows.is_empty() {
            self.new_bytes.fetch_add(size_bytes as u64, Ordering::Relaxed);
            self.wake(|it| {
                rows.iter().any(|(region, last)| *last > it.after && region.range.overlaps(&it.keys))
            });
        }
    }

    pub(crate) fn wake(&self, is_due: impl Fn(&Waiter) -> bool) {
        let due: Vec<_> = self.waiters.lock().extract_if(.., |waiter| is_due(waiter)).collect();
        due.into_iter().for_each(|waiter| waiter.responder.reply(Ok(JournalAnswer::default())));
    }
}
