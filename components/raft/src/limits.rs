//! Bounds of queues and waits, each with its reason.

use std::time::Duration;

/// The time for which a peer that acknowledges a leader grants no vote to another peer. Like [`LEASE`], it is part of
/// the protocol: a lease rests on the promises of other stores, so a store with a value of its own would serve stale
/// reads, or make another store serve them. A version that changes either value must keep every lease shorter than
/// every promise during the upgrade.
pub const PROMISE: Duration = Duration::from_millis(500);

/// The length of a lease, from the moment at which the leader made the messages that a quorum acknowledged. The
/// difference to the promise covers clocks that drift apart or jump.
pub const LEASE: Duration = Duration::from_millis(400);

const _: () =
    assert!(LEASE.as_nanos() < PROMISE.as_nanos(), "S1: a lease ends before the promises that it rests on");

/// The time after which a quiet leader asks for a missing answer, in heartbeat intervals. It exceeds a round trip between
/// continents with an fsync.
pub(crate) const ANSWER_WAIT_HEARTBEATS: u32 = 3;

/// The longest pause between the heartbeats to a peer that lags behind a quorum. A lost append waits this long for its repetition.
pub(crate) const LAGGING_PAUSE_MAX: Duration = Duration::from_secs(3);

/// The most bytes of entries in a probe. They suffice for a leader's first entry and a few commands, so that an
/// election costs no extra round trip, and little is wasted if the probe fails.
pub(crate) const PROBE_BYTES_MAX: usize = 16 << 10;

/// The most unacknowledged appends to one peer, whatever their size. This bounds the bookkeeping for tiny entries.
pub(crate) const INFLIGHT_APPENDS_MAX: usize = 256;

/// The most read-index requests that wait in one group, including forwarded ones. Further requests are answered "ask
/// again".
pub(crate) const READS_MAX: usize = 16_384;

/// The most read-index attempts in flight. Further requests wait and share the next attempt, so that a flood of reads
/// costs a bounded number of heartbeats. More than one attempt is allowed so that a single slow answer does not halve
/// the rate.
pub(crate) const READ_ATTEMPTS_MAX: usize = 4;

/// The most messages that wait for a part of the log to be read back from disk. Further ones are dropped, as a network
/// would.
pub(crate) const PARKED_MAX: usize = 8;

/// The time after which a group asks its [`crate::LogReader`] again for entries that were not in memory.
pub(crate) const READ_RETRY: Duration = Duration::from_millis(2);

/// Terms from here on are refused: no cluster lives long enough to reach them, and `term + 1` must not overflow.
pub(crate) const TERM_MAX: u64 = u64::MAX / 2;

/// The most by which one message may raise a peer's term. With one election per second it takes twelve days to get that
/// far, so a larger step comes from a flipped bit or a faulty store. Such a store would need 2^43 messages to use up
/// all terms.
pub(crate) const TERM_JUMP_MAX: u64 = 1 << 20;

/// Failed elections in a row after which a voter believes terms beyond [`TERM_JUMP_MAX`]. Two voters that reach each
/// other have elected a leader by then, whatever a third one claims.
pub(crate) const FAILED_ROUNDS_BEFORE_TERM_JUMP: u32 = 3;

/// Indexes from here on are refused, for the same reason as [`TERM_MAX`].
pub(crate) const INDEX_MAX: u64 = u64::MAX / 2;

/// The age of a leader's oldest unfinished write, in election timeouts, at which it transfers the leadership to a peer
/// whose disk works. It is longer than a slow fsync and shorter than a client's timeout.
pub(crate) const DISK_HANG_TIMEOUTS: u32 = 2;

/// The time after which an attempt to lead without a quorum ends, in election timeouts. It is long enough to reach all
/// survivors, and short enough that the operator still watches it.
pub(crate) const FORCE_TIMEOUTS: u32 = 10;

/// The longest random delay before a peer that suspects its leader begins a pre-vote, so that peers that suspect it at
/// the same moment do not all campaign at once.
pub(crate) const SUSPICION_DELAY_MAX: Duration = Duration::from_millis(50);

/// Failed campaigns in a row from which the next one may be postponed. They take longer than a promise lasts.
pub(crate) const FAILED_ROUNDS_BEFORE_POSTPONING: u32 = 5;

/// The largest capacity, in items, that an empty buffer keeps until [`crate::RaftGroup::shrink`]. It is that of a new vector, so
/// single writes allocate none, and a burst leaves nothing behind.
pub(crate) const KEPT_ITEMS_MAX: usize = 4;

/// Failed snapshots in a row that are repeated without a pause. Most refusals end within a second, when the receiver has applied a split.
pub(crate) const QUICK_SNAPSHOT_RETRIES: u8 = 10;

/// The most entries that a follower gathers before it hands them out. More would share the costs of a hand-over hardly better.
pub(crate) const GATHERED_ENTRIES_MAX: u64 = 16;

/// The most bytes in a follower's memory while it gathers entries. Larger entries are worth a hand-over each.
pub(crate) const GATHERED_BYTES_MAX: usize = 16 << 10;

/// The heartbeat intervals for which a quiet entry's commit index at least waits for an append to carry it. A message of its own costs
/// a follower nearly as much as an entry, and ends its gathering.
pub(crate) const COMMIT_STEP_HEARTBEATS: u32 = 2;

/// The bound of that time. The wait is up to twice as long, and a follower asks for the commit index after half a second.
pub(crate) const COMMIT_STEP_MAX: Duration = Duration::from_millis(200);
