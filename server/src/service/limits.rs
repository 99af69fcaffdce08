//! The limits of the services, each with its unit and its reason.

use std::time::Duration;

/// The most answers in one `BatchCommandsResponse`: clients send up to 128 requests at once, over several connections.
pub(crate) const ANSWERS_PER_BATCH_MAX: usize = 1_024;

/// The most bytes in one `BatchCommandsResponse`: below the 4 MiB that gRPC clients accept by default. A single larger answer
/// goes alone.
pub(crate) const BATCH_BYTES_MAX: usize = 2 << 20;

/// The most pending requests of one stream; then the store reads no further ones from it. A store answers more in a tenth of a
/// second.
pub(crate) const STREAM_WAITING_MAX: usize = 16_384;

/// The number of requests after which a stream yields its thread: about a millisecond of work. The same threads carry
/// the heartbeats and acknowledgements of other stores.
pub(crate) const REQUESTS_PER_TURN: usize = 256;

/// The most bytes of answers that wait in one stream; then the store reads no further requests from it.
pub(crate) const STREAM_ANSWERS_BYTES_MAX: usize = 16 << 20;

/// A stream reserves memory for its answers in steps of this many bytes.
pub(crate) const ROOM_STEP_BYTES: usize = 32 << 10;

/// The time after which a client may repeat a request whose answer found no room: others have read theirs by then, or timed out.
pub(crate) const NO_ROOM_RETRY_AFTER: Duration = Duration::from_millis(100);

/// The longest time that a client may ask an `Empty` command to be delayed.
pub(crate) const EMPTY_DELAY_MAX: Duration = Duration::from_secs(10);

/// The memory of a region in a list for a client of PD, without its keys: its route, and its encoded form with three peers.
pub(crate) const LISTED_REGION_BYTES: usize = 1 << 10;

/// The times that such a list holds a key: in the route, and then in hexadecimal, or in the fields of both old and new clients.
pub(crate) const LISTED_KEY_COPIES: usize = 3;

/// The regions after which a page of PD's HTTP API yields its thread: about a millisecond of work.
pub(crate) const REGIONS_PER_YIELD: usize = 128;

/// The regions that such a page lists for a range if the caller names no limit, as in PD.
pub(crate) const RANGE_REGIONS_DEFAULT: i64 = 16;

/// The most requests to placement that one message may cause.
pub(crate) const REGION_QUERIES_MAX: usize = 16_384;

/// The most lookups of one key of such a message, while its region goes on splitting.
pub(crate) const QUERY_ROUNDS_MAX: usize = 8;

/// Concurrent splits of one `SplitRegions`: each is an entry, and an fsync on every store.
pub(crate) const SPLIT_REQUESTS_AT_ONCE: usize = 8;

/// The longest time that a `SplitRegions` takes; then its answer reports what has been done. It is shorter if the client
/// times out sooner.
pub(crate) const SPLIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The same for a `ScatterRegion`.
pub(crate) const SCATTER_TIMEOUT: Duration = Duration::from_secs(60);

/// The longest wait for another store within a call of PD that can be answered without it. Stock clients wait for two seconds.
pub(crate) const PD_SIDE_CALL_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The longest wait for the answer to a request that one store forwards to another.
pub(crate) const FORWARD_TIMEOUT: Duration = Duration::from_secs(5);

/// Bytes of a store's survey or of a plan of a recovery: 100,000 regions with keys of 200 bytes.
pub(crate) const SURVEY_BYTES_MAX: usize = 64 << 20;

/// The most columns of a map, and the most ranges of a history: about the pixels of a page.
pub(crate) const COLUMNS_MAX: usize = 1_024;

/// The longest wait without progress for the stats or events of other stores. The answer then goes without them.
pub(crate) const GATHER_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest wait for a list from the store's own disk. The command then asks another store.
pub(crate) const OWN_LIST_TIMEOUT: Duration = Duration::from_secs(15);

/// The largest request of a health check, which strangers may send. It holds the name of a service.
pub(crate) const HEALTH_BYTES_MAX: usize = 1_024;

/// The most addresses that an operator introduces in one call. Each costs a connection.
pub(crate) const INTRODUCED_MAX: usize = 128;

/// The regions that a store fences at a time. They share the rounds of its log.
pub(crate) const FENCES_MAX: usize = 512;

/// The bytes of their keys. More would overflow the queue of a narrow link, which then drops heartbeats.
pub(crate) const FENCES_BYTES_MAX: usize = 16 << 10;

/// The time between the health feedbacks that a busy stream of client-go gets without asking, as in TiKV.
pub(crate) const FEEDBACK_INTERVAL: Duration = Duration::from_secs(1);

/// The time after which a store begins no further fences, and reports its progress. The command asks again for the keys that are left.
pub(crate) const FENCE_REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The longest wait for the next fence of those that a store has begun.
pub(crate) const FENCE_TIMEOUT: Duration = Duration::from_secs(3);

/// The watches that one store serves: one for each such part of `memory_limit`, within these bounds.
pub(crate) const LEDGER_BYTES_PER_WATCH: u64 = 128 << 10;
pub(crate) const WATCHES_MIN: u64 = 1_024;
pub(crate) const WATCHES_MAX: u64 = 4_096;
/// The part of a store's watches that one certificate name or, without TLS, one host may have.
pub(crate) const CALLER_WATCHES_PART: u64 = 4;

/// The watches that gather a page at a time.
pub(crate) const WATCH_PAGES_MAX: usize = 8;
/// The page that a watch gathers even without a reservation, so that full answers of scans stop no watch.
pub(crate) const WATCH_PAGE_BYTES_MIN: usize = 16 << 10;

/// The part of `memory_limit` that all watches divide evenly for their unsent responses. Larger responses have up to four times
/// as much. Together that leaves over a third of the answers' memory to gets and scans.
pub(crate) const WATCH_SHARES_PART: u64 = 32;

/// The time for a response to leave from which its consumer counts as slow, and the time for which it then does.
pub(crate) const WATCH_SLOW_AFTER: Duration = Duration::from_secs(1);
pub(crate) const WATCH_SLOW_FOR: Duration = Duration::from_secs(30);

/// The time for which one hold at a store serves all watches of this store with later cursors.
pub(crate) const WATCH_HOLD_PAUSE: Duration = Duration::from_millis(500);

/// The pause before a watch looks for the memory of a response again.
pub(crate) const WATCH_MEMORY_PAUSE: Duration = Duration::from_millis(100);

/// The most bytes of a watch's request, and of a call between stores for it: a few keys.
pub(crate) const WATCH_REQUEST_BYTES_MAX: usize = 16 << 10;
pub(crate) const JOURNAL_CALL_BYTES_MAX: usize = 128 << 10;

/// The time for which a watch waits until this store hears of a new feed. Placement sends the settings each second.
pub(crate) const FEED_WAIT: Duration = Duration::from_secs(3);

/// The most bytes of the setting `log_filter`, which placement sends to every store each second.
pub(crate) const LOG_FILTER_BYTES_MAX: usize = 1_024;
