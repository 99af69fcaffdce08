//! The bounds of this crate, each with its unit and its reason.

use std::time::Duration;

use store::Lane;

/// The size at which a frame is full, in bytes. It is large enough to make the cost per frame small, and small enough
/// that the receiver works on the first frame while the second one travels.
pub(crate) const FRAME_BYTES_MAX: usize = 4 << 20;

/// The largest message in a batch, in bytes. The copy of a larger payload costs more than the compact form saves.
pub(crate) const BATCH_ITEM_BYTES_MAX: usize = 4 << 10;

/// The largest message that the receiver accepts, in bytes: the largest log entry with some room around it.
pub(crate) const MESSAGE_BYTES_MAX: usize = 48 << 20;

/// The largest gRPC message that a store decodes, in bytes, from other stores and from clients. It has room for a batch
/// of large values (TiKV's clients send up to 128 requests in one message).
pub const REQUEST_BYTES_MAX: usize = 64 << 20;

/// The most unacknowledged bytes in flight. They cover an eighth of a second at one gigabit per second.
pub(crate) const WINDOW_BYTES_MAX: usize = 16 << 20;

/// The bytes after which the receiver sends an acknowledgement. They are a small part of the window, so that there are
/// far fewer acknowledgements than frames.
pub(crate) const ACK_EVERY_BYTES: usize = 1 << 20;

/// The longest time for each round trip that opens a connection, and then a lane on it. It is shorter than the silence
/// after which a store is suspected to be down.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// The pause after the first failed attempt. It doubles with each further one.
pub(crate) const BACKOFF_MIN: Duration = Duration::from_millis(50);

/// The longest pause between two attempts.
pub(crate) const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// The time without traffic after which an HTTP/2 ping is sent, to detect a path that drops packets silently.
pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(2);

/// The time without any byte behind a ping after which a connection counts as broken.
pub(crate) const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest time for a Hello.
pub(crate) const HELLO_TIMEOUT: Duration = Duration::from_secs(1);

/// The time without a message after which a run of a store counts as ended. A running store sends a store heartbeat at
/// least once a second.
pub(crate) const RUN_SILENT_AFTER: Duration = Duration::from_secs(3);

/// The time without a message after which operators are told that a store's messages do not arrive. It is several times the
/// longest pause between two attempts.
pub(crate) const UNHEARD_AFTER: Duration = Duration::from_secs(3);

/// The time between two questions to placement about a store that sends frames and has no known address.
pub(crate) const REMOVAL_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The most starts of a store that can have followed a run that was heard a moment ago.
pub(crate) const STARTS_MAX: u64 = 64;

/// The most stores whose runs are remembered: more than a cluster has.
pub(crate) const RUNS_MAX: usize = 4_096;

/// A lane's queue also takes no more than this part of the store's memory limit. Its entries stay reserved, and writes may use
/// half of the limit, so a slow link would otherwise stop the regions that do not need it.
pub(crate) const QUEUE_LEDGER_PART: u64 = 4;

/// Returns the most bytes that wait in a lane's queue; further messages are dropped. Messages about liveness are small
/// and worthless when late. Raft's own windows bound the appends, and snapshots have a window of their own.
pub(crate) const fn queue_bytes_max(lane: Lane) -> usize {
    match lane {
        Lane::Liveness => 8 << 20,
        Lane::Append => 64 << 20,
        Lane::Snapshot => 32 << 20,
    }
}

/// Returns the HTTP/2 window of a lane's connection, in bytes: the data that may travel without an acknowledgement by
/// the receiver's network layer.
pub(crate) const fn http2_window_bytes(lane: Lane) -> u32 {
    match lane {
        Lane::Liveness => 1 << 20,
        Lane::Append => 4 << 20,
        Lane::Snapshot => 8 << 20,
    }
}
