//! Bounds of the client, each with its unit and its reason.

use std::time::Duration;

/// The most keys in one call of a batch. Further keys go into further calls, so that one log entry stays small.
pub const BATCH_KEYS_MAX: usize = 1_024;
/// The most bytes of keys and values in one call of a batch, unless a single pair is larger. They are far fewer than
/// the largest entry that a store accepts.
pub const BATCH_BYTES_MAX: usize = 256 * 1024;
/// The same two limits for a bulk load, in which each call becomes a file. With 16 bytes for each pair it still fits an entry.
pub(crate) const LOAD_KEYS_MAX: usize = 65_536;
pub(crate) const LOAD_BYTES_MAX: usize = 4_608 << 10;
/// The keys of such a call in a transaction. If it goes through the log after all, each key costs its apply worker several reads.
pub(crate) const LOAD_TXN_KEYS_MAX: usize = 8_192;
/// The most pairs that a read asks for in one call.
pub const PAIRS_MAX: u32 = 1_024;
/// The intended size of a page of a scan, in bytes, once the size of its pairs is known. A store refuses an answer that
/// is too large for one message.
pub const PAGE_BYTES: usize = 1024 * 1024;
/// The most calls of one request in flight.
pub const CALLS_IN_FLIGHT_MAX: usize = 32;
/// The most retries in a row without a delay. Otherwise the client would ask two stores in an endless loop if each
/// takes the other for the leader.
pub const IMMEDIATE_RETRIES_MAX: u32 = 2;

/// The most delays of a request.
pub const BACKOFFS_MAX: u32 = 10;
/// The first delay. Each further one is twice as long.
pub const BACKOFF_MIN: Duration = Duration::from_millis(2);
/// The longest delay. The ten delays take 1.5 s in all.
pub const BACKOFF_MAX: Duration = Duration::from_millis(500);
/// The longest wait for the answer to a call, from the last answer to a call before it.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// The silence of a store after which the client asks whether another one leads in its place. The stores wait a little longer
/// before they elect one.
pub(crate) const LEADER_CHECK_AFTER: Duration = Duration::from_millis(400);
/// The time between two such questions of one connection.
pub(crate) const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The factor by which the wait for a checksum is longer. The store reads a whole region for it, behind the other regions of
/// the same request, and a retry would begin that work again.
pub const CHECKSUM_TIMEOUT_FACTOR: u32 = 10;
/// The time after which a request ends, wherever it waits.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// The most key ranges whose states a session remembers, about 2 MiB. Beyond them it forgets all, and asks leaders.
pub const SEEN_RANGES_MAX: usize = 16_384;
/// The longest wait for a peer that need not lead. A peer that is behind says so after 100 ms.
pub const REPLICA_TIMEOUT: Duration = Duration::from_millis(500);
/// The latency that counts for a peer without an answer, so that the next reads go to another one.
pub const REPLICA_PENALTY: Duration = Duration::from_secs(1);
/// One of this many reads from the nearest peer goes to each peer in turn, to measure its store anew.
pub const REPLICA_TRIAL_INTERVAL: usize = 64;

/// The bytes that a call counts in a window beside its keys and values. They stand for its answer, whose size is not known.
pub(crate) const CALL_OVERHEAD_BYTES: u64 = 4 << 10;

/// The time that a call without a deadline allows for each byte on its way from the leader to the followers, which no client sees.
/// Two followers share 2 Mbit/s at this pace.
pub(crate) const REPLICATION_TIME_PER_BYTE: Duration = Duration::from_micros(10);

/// The longest life of such a call, and of its late answer.
pub(crate) const CALL_TIME_MAX: Duration = Duration::from_secs(3_600);

/// The most times that a read of many pairs counts those bytes.
pub(crate) const ANSWERS_COUNTED_MAX: u64 = 16;

/// The wait in a queue from which on transactions expect more of it. A new connection takes less.
pub(crate) const BACKLOG_AFTER: Duration = Duration::from_millis(250);

/// The window of a new connection. It fills no link of 1 Mbit/s beyond the deadline.
pub(crate) const WINDOW_FIRST_BYTES: u64 = 1 << 20;

/// The least number of messages that fill a window. A store answers only whole ones, so a large one on a thin link looks like
/// silence.
pub(crate) const WINDOW_MESSAGES_MIN: u64 = 8;

/// The factor by which a window may exceed what a connection has been seen to carry.
pub(crate) const WINDOW_GROWTH: u64 = 4;

/// The most calls in one message of a store's stream.
pub const MESSAGE_CALLS_MAX: usize = 512;
/// The bytes of keys and values after which a message is full. A message of this size does not delay the next ones for
/// long, and is far smaller than the largest one that a store decodes.
pub const MESSAGE_BYTES_MAX: usize = 1024 * 1024;
/// The most regions that one call lists. With the longest keys they still fit into a message.
#[cfg(feature = "grpc")]
pub(crate) const LISTED_REGIONS_MAX: u32 = 4_096;
/// The largest message that is decoded: a page of large values.
pub const MESSAGE_DECODE_BYTES_MAX: usize = 256 * 1024 * 1024;
/// The interval at which calls are checked for timeouts.
pub const SWEEP_INTERVAL: Duration = Duration::from_millis(50);
/// The longest wait for an endpoint's answer to a request to placement.
pub const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(1);
/// The most keys in one call that splits regions: a store accepts no more.
pub const SPLIT_KEYS_MAX: usize = 4_096;
/// The longest wait for an endpoint that splits regions. The endpoint itself ends the split earlier, and reports its
/// progress.
pub const SPLIT_TIMEOUT: Duration = Duration::from_secs(70);
/// The most concurrent calls to placement. Requests that miss the same region wait for the first of them.
pub const LOOKUPS_MAX: usize = 2;
/// The number of regions in the answer to a lookup: the requested one and those after it. After the death of a store,
/// or at the start, requests on many regions need a lookup at the same time, and one answer serves many of them. It
/// has about 16 KiB.
pub const LOOKUP_REGIONS_MAX: u32 = 128;
/// The longest key for which a lookup is made, in bytes.
pub const KEY_BYTES_MAX: usize = types::size::KEY_BYTES_MAX;
/// The number of sessions that the client gets with one request to placement. Each has 1,024 numbers for open writes.
pub const SESSIONS_PER_REQUEST: u32 = 1_024;
/// The age at which a client begins new sessions. A region forgets sessions that are idle for long, and then refuses every
/// session of that age that it does not know. So this is less than half of the shortest time that a cluster may set.
pub const SESSIONS_RENEWED_AFTER: Duration = Duration::from_secs(120);

/// The life of a transaction's locks after their client's last sign of life. Others wait this long for a dead client.
pub const LOCK_TTL: Duration = Duration::from_secs(3);
/// The interval of those signs.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// The longest pause between two looks at a lock, and between two runs of a transaction. The first one is [`BACKOFF_MIN`].
pub const LOCK_PAUSE_MAX: Duration = Duration::from_millis(200);
/// The time for which a store keeps a request for a pessimistic lock waiting. It is below [`CALL_TIMEOUT`].
pub const LOCK_WAIT: Duration = Duration::from_secs(1);
/// The most keys of an asynchronous commit, and their bytes. Its primary's lock names them all.
pub const ASYNC_KEYS_MAX: usize = 256;
pub const ASYNC_KEY_BYTES_MAX: usize = 16 * 1024;
/// The most transactions whose locks are ended at once.
pub const RESOLVED_TXNS_MAX: usize = 16;

/// The transactions that one request of many keys has under way.
pub const PLAIN_TXNS_MAX: usize = 8;
/// The keys that the deletion of a range finds at a time. They fill those transactions.
pub(crate) const DELETED_KEYS_MAX: u32 = 8 * PAIRS_MAX;

/// The most keys that name another one as their primary, on the way to the one that decides. Only a faulty client has any.
pub(crate) const PRIMARY_HOPS_MAX: usize = 8;
