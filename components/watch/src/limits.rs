//! The bounds of this crate, each with its unit and its reason.

use std::time::Duration;

/// The bytes of the rows that one round delivers, unless a single row is larger. Even with tiny changes an
/// answer then stays below 4 MiB, the default limit of gRPC clients.
pub const PAGE_BYTES: usize = 1 << 20;

/// The time without progress after which a watch fails, so that its caller can try another store. It outlasts an election, and
/// the lock of a dead client.
pub const STALL_MAX: Duration = Duration::from_secs(10);

/// The longest wait for a change, in case the stores that were asked have gone. They answer within a second.
pub(crate) const AWAIT_MAX: Duration = Duration::from_millis(1_200);

/// The pause before a store is asked again, and before one is asked that led none of the keys last time. It doubles up to the
/// second value.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(50);
pub(crate) const RETRY_PAUSE_MAX: Duration = Duration::from_millis(400);

/// The longest that such calls wait for the answer of a store that led some keys last time. A silent store delays a watch by
/// this time once.
pub(crate) const LEADER_WAIT_MAX: Duration = Duration::from_secs(1);

/// The lag from which a watch counts as held back, and the interval at which it tells the stores. The shortest `change_life` is 5 s.
pub(crate) const HOLD_INTERVAL: Duration = Duration::from_secs(1);

/// The regions in one `Recall`, whose request must stay below 128 KiB.
pub(crate) const RECALLED_REGIONS_MAX: usize = 1_024;

/// The least pause between two rounds.
pub(crate) const ROUND_PAUSE: Duration = Duration::from_millis(2);
/// The pause between two rounds for each change of the last one, up to a limit. Under load, rounds are then few and large.
pub(crate) const CHANGE_PAUSE: Duration = Duration::from_micros(500);
pub(crate) const ROUND_PAUSE_MAX: Duration = Duration::from_millis(100);
