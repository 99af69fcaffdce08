//! The state that the actors of a store share for watches (docs/internals/life-of-a-watch.md). `kv::journal` has the rows.
//!
//! | file | job |
//! | --- | --- |
//! | `round/timestamps.rs`, `txn/max_ts.rs` | give raw writes their timestamps |
//! | `apply/journal.rs` | writes and trims a region's journal |
//! | `operation/journal.rs` | passes it on in splits and merges |
//! | `journal/watched.rs`, `journal/holds.rs` | know the keys that are watched, and the rows that watches still wait for |
//! | `job/journal` | answers the calls of watches, reads ahead for them, spreads the feeds, and chooses the rows to trim |

mod holds;
mod watched;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64},
    },
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use types::feed::{Feeds, Position};

pub(crate) use self::watched::Waiter;
use self::{holds::Holds, watched::Watched};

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
    pub(crate) watched: Mutex<Watched>,
    pub(crate) holds: Mutex<Holds>,
    /// The result of the last survey.
    pub(crate) usage: Mutex<JournalUse>,
}

/// The changes that a store keeps for watches, for operators.
#[derive(Clone, Copy, Debug, Default)]
pub struct JournalUse {
    pub size_bytes: u64,
    pub budget_bytes: u64,
    /// The shortest history that a size limit leaves to a region, if a journal is near one.
    pub span: Option<Duration>,
    /// The lag of the watch that is held back longest.
    pub held_for: Option<Duration>,
}

impl JournalState {
    /// Returns the last position of a change that the region's own heads may not show.
    pub(crate) fn newest_elsewhere(&self) -> Position {
        self.floor.max(self.inherited)
    }
}
