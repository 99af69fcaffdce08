//! The bounds of this crate, each with its unit and its reason.

pub use types::size::{COMMAND_BYTES_MAX, KEY_BYTES_MAX, PAIR_OVERHEAD_BYTES};

/// The longest key as it is stored, in bytes. With keyspaces a key has four more bytes, and its memcomparable form takes
/// nine bytes for each eight.
pub const STORED_KEY_BYTES_MAX: usize = ((KEY_BYTES_MAX + 4) / 8 + 1) * 9;

/// The largest answer, in bytes. An answer is whole or refused, never cut short: a client that gets fewer pairs than it
/// asked for takes that for the end of the region. Java's client sends no end key, and so asks for the rest of a region
/// whatever its user wants. A whole region of a small cluster, 96 MiB, therefore fits, and a store splits a larger one for it.
pub const ANSWER_BYTES_MAX: usize = 128 << 20;

/// The memory of a pair in an answer beside its bytes: 64 in a list that doubles as it grows, and 80 in the response made from that.
pub(crate) const PAIR_HELD_BYTES: usize = 2 * 64 + 80;

/// The most status records of other transactions that a load searches for one of its own.
pub(crate) const LOAD_RECORDS_MAX: usize = 100_000;

/// The bytes after which a page of placement's rows ends. The last row may exceed them, so that every row fits. One
/// page holds tens of thousands of regions, and the read worker is free for others after some milliseconds.
pub const PLACEMENT_PAGE_BYTES: usize = 4 << 20;

/// The most pairs that one query may ask for: the keys of a batch get, or the limit of a scan. Clients use pages of at
/// most 10,240.
pub const QUERY_PAIRS_MAX: usize = 65_536;

/// The most ranges in one query. Each of them costs a seek, even if it is empty.
pub const QUERY_RANGES_MAX: usize = 1_024;

/// The longest value that a region keeps, in bytes, to repeat the answer of a compare-and-swap that found it. The answers of
/// one client then take 1 MiB at the most.
pub const ANSWER_KEPT_BYTES_MAX: usize = 1 << 10;

/// The sessions that a region remembers, each with up to 300 bytes of memory and disk: those of 6,500 clients that each
/// begin one every minute, for ten minutes. Beyond it the region forgets the oldest ones early.
pub const SESSIONS_MAX: usize = 65_536;

/// The time in milliseconds by which a region clock may be ahead of a request and still count as the present. Two stores
/// that may lead differ by a second at most, and a change of the leader must not bring back a value that has expired.
pub const CLOCK_SKEW_MAX_MS: u64 = 2_000;

/// The time in milliseconds by which the client id of a session may be ahead of the region clock in an entry of version 1:
/// a year. Its leader may not have checked the id.
pub const SESSION_AHEAD_MAX_MS: u64 = 365 * 86_400_000;

/// Parts of one divided write that one region takes. Only merges bring a second one; the bound keeps their row small.
pub const PARTS_KEPT_MAX: usize = 64;

/// A region is searched for expired values when this part of its bytes may have expired. So searches read each byte about four
/// times, and expired values take a third more room than live ones at the most.
pub const EXPIRED_PART: u64 = 4;

/// A region in which less than this part of the bytes will ever expire is not searched again for these alone.
pub const EXPIRING_PART_MIN: u64 = 32;

/// The memory that a timetable needs for a key beside the key itself, in bytes: two half-filled trees, and a shared allocation.
pub(crate) const TIMETABLE_KEY_OVERHEAD_BYTES: usize = 176;

/// The bytes after which an entry leaves the rest of its commits and locks to the next. Its own size is no bound: a commit names
/// only keys, and each lock repeats the primary.
pub const MOVED_BYTES_MAX: usize = 8 << 20;

/// The least keys of a prewrite or a commit whose rows are read ahead. That costs a few gets if the keys lie far apart.
pub(crate) const READ_AHEAD_KEYS_MIN: usize = 16;

/// The bytes of one kind of rows that are read ahead. Gets read the others, one row at a time.
pub(crate) const READ_AHEAD_BYTES_MAX: usize = 4 << 20;

/// The longest value that stands in its lock or version. A longer one has a row of its own, which costs a read one more seek.
pub const INLINE_VALUE_BYTES_MAX: usize = 1 << 10;

/// The bytes of the locks that confirm secondaries. A batch of Sheaf's client fits, with the longest primary.
pub const SECONDARIES_BYTES_MAX: usize = 16 << 20;

/// The number of deleted or expired keys from which a scan asks for them to be cleared away. Fewer cost less than a request does.
pub const PASSED_DELETIONS_MIN: usize = 64;

/// The bytes of an expired value that count as one more such key: a block of the engine.
pub(crate) const PASSED_VALUE_BYTES: usize = 4 << 10;

/// The bytes of locks or values in the outcome of one command of a transaction.
pub const OUTCOME_BYTES_MAX: usize = 8 << 20;

/// The most old versions that one command removes, and the bytes of their keys.
pub const COLLECT_RECORDS_MAX: usize = 1_024;
pub const COLLECT_BYTES_MAX: usize = 256 << 10;

/// The reads of status records after which an applier has its region's records surveyed, so that it can do without them.
pub(crate) const SURVEY_AFTER_READS: usize = 16;

/// The work for the locks, or the archived deletions, among one slice of a scan's versions, in the bytes of a [`crate::read::Budget`].
pub const LOCK_SLICE_BYTES: usize = 256 << 10;

/// A count of a region reads every large value up to these bytes, then every second one for as many bytes, and so on.
pub(crate) const SAMPLE_STEP_BYTES: u64 = 1 << 20;

/// A count of a region reads at least one of this many large values.
pub(crate) const SAMPLE_GAP_MAX: u64 = 16;

/// A step also has this many times the largest value so far, so that an outlier stands in for no others.
pub(crate) const SAMPLE_STEP_VALUES: u64 = 32;

/// The bytes at which a journal row ends. A watch reads whole rows, so this bounds a page unless one value is larger.
pub(crate) const JOURNAL_ROW_BYTES: usize = 64 << 10;

/// The bytes of restored ranges in the safe point of a region, which every read of a transaction loads: more than a thousand short
/// prefixes. Beyond them, the oldest restores count for all keys of the region.
pub(crate) const SAFE_POINT_BYTES_MAX: usize = 64 << 10;
