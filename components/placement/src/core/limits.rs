//! Every bound of this crate, with its unit and its reason.

use std::time::Duration;

/// Timestamps of one call: the logical part of one millisecond holds no more.
pub const TSO_BATCH_MAX: u32 = 1 << 18;

/// The most milliseconds by which the committed timestamp bound may be ahead of the later of wall clock and last timestamp: a
/// new leader may have to skip them (decision 0021).
pub const TSO_WINDOW_MS: u64 = 3_000;

/// The part of that window which lies beyond a timestamp that is ahead of the clock. It covers a commit over a long link.
pub(crate) const TSO_SHORT_WINDOW_PART: u64 = 6;

/// The most milliseconds by which timestamps may run ahead of the clock when those of the present millisecond are used up. It
/// allows a burst of 26 million.
pub const TSO_AHEAD_MS: u64 = 100;

/// Batches of at most this many timestamps may run ahead by the same time again, so that a client with large batches does not
/// block the others.
pub const TSO_SMALL_COUNT: u32 = 1 << 12;

/// The least window, which a cluster with feeds uses: about a failover, because its next leader waits for the rest.
pub(crate) const TSO_WINDOW_MIN_MS: u64 = 1_000;

/// The commits that fit into that window. The bound is raised when half of it is left, so that no caller waits.
pub(crate) const TSO_WINDOW_COMMITS: u32 = 4;

/// The time that becomes undated at once while the clock is behind the timestamps. Each step changes the settings of all stores.
pub(crate) const UNDATED_STEP_MS: u64 = 60_000;

/// The longest time without timestamps that passes for a failover. A longer one may be a clock that has jumped ahead.
pub(crate) const TSO_PAUSE_MAX_MS: u64 = 10_000;

/// The lowest id that placement gives out. Those below are reserved: group 1 and region 2 have one.
pub const FIRST_ID: u64 = 1_000;

/// Ids of one call.
pub const IDS_PER_CALL_MAX: u64 = 10_000;

/// Ids that a store or the placement leader leases at a time. A split takes a handful, so one lease serves hundreds of splits.
pub const ID_LEASE_COUNT: u64 = 1_000;

/// A new block is leased when fewer ids than this are left.
pub const ID_LEASE_LOW: u64 = 200;

/// Keys of one split: its entry stays below 100 KiB, and the fsync of its record does not hold up the others.
pub const SPLIT_KEYS_MAX: usize = 256;

/// The most parts into which a request without keys may divide a region: one split holds no more.
pub const SPLIT_PARTS_MAX: u32 = 256;

/// The part of a store's memory limit, in bytes, that each region counts for. An active region takes about twice as much, a
/// sleeping one far less. With the default limit a store may have 100,000 regions.
pub const REGION_BYTES: u64 = 5 << 10;

/// The deadline of a search for keys at which to divide a region. By then a region of several times the largest automatic size is
/// read. The caller hears meanwhile that the search goes on.
pub const SPLIT_FIND_DEADLINE: Duration = Duration::from_secs(60);

/// The longest time that the placement leader delays the answer about a region that it does not know: the region may be
/// new, and its first report on its way. Shorter than [`PLACEMENT_LEADER_SILENT_AFTER`], because a placement leader that
/// waits is not silent.
pub const REGION_AWAITED_MAX: Duration = Duration::from_millis(200);

/// Splits that one store carries out at one time.
pub const SPLITS_RUNNING_MAX: usize = 256;

/// Finished splits that a store remembers for callers that repeat their request. A region's peers remember its last split for
/// good.
pub const SPLITS_ENDED_KEPT: usize = 1_024;

/// Keys of one call that divides regions. Each key makes a region that stays. Stock clients divide a table into at most 1,000.
pub const DIVISION_KEYS_MAX: usize = 4_096;

/// Retries of such a call if the client names no limit.
pub const DIVISION_RETRIES: u64 = 5;

/// The pause before such a retry: an election takes about as long as a few of these.
pub const DIVISION_PAUSE: Duration = Duration::from_millis(100);

/// Regions in the answer to one scan. A caller that wants more asks again from the last end key.
pub const SCAN_REGIONS_MAX: usize = 16_384;

/// Regions in one message between stores: about 100 KiB, which does not hold up the liveness lane.
pub const SCAN_PAGE_REGIONS: u32 = 1_024;

/// Ranges of one batch scan.
pub const SCAN_RANGES_MAX: usize = 1_024;

/// Calls that wait on one store for an answer; beyond it they are answered `Busy`.
pub const CALLS_WAITING_MAX: usize = 65_536;

/// Requests that wait at the placement leader, while it reads its rows or for its next transaction.
pub const PLACEMENT_LEADER_WAITING_MAX: usize = 16_384;

/// A call fails with `Unavailable` after this time without progress: TiKV's clients wait two to three seconds themselves.
pub const CALL_DEADLINE: Duration = Duration::from_secs(3);

/// The agent repeats an unanswered request after this time.
pub const CALL_RESEND_AFTER: Duration = Duration::from_millis(500);

/// The same while the leader is unknown: a live store answers at once, if only with a hint.
pub const CALL_ASK_NEXT_AFTER: Duration = Duration::from_millis(100);

/// The agent repeats a request that found no leader after this time: an election takes about as long as a few of these.
pub const CALL_RETRY_AFTER: Duration = Duration::from_millis(50);

/// The same once placement has refused this store's requests for a whole [`CALL_DEADLINE`].
pub const CALL_BACKOFF: Duration = Duration::from_millis(300);

/// The placement leader counts as silent when a request has had no answer for this time. The agent then answers from memory
/// where it can.
pub const PLACEMENT_LEADER_SILENT_AFTER: Duration = Duration::from_millis(300);

/// The term of a placement leader that has been silent for this time no longer counts: a live placement leader sends a
/// message every second.
pub const PLACEMENT_LEADER_TERM_KEPT: Duration = Duration::from_secs(10);

/// The most terms by which the next placement leader can be ahead of one that was heard a moment ago: elections
/// take milliseconds.
pub const PLACEMENT_LEADER_TERMS_MAX: u64 = 1 << 16;

/// The interval of the reports that carry a store's fresh load. While nothing changes they name no region.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// The interval at which a store lists its peers that know no leader.
pub const ORPHAN_INTERVAL: Duration = Duration::from_secs(60);

/// The least time after which the agent repeats a report without an answer. A long report and a slow link get more.
pub const REPORT_RESEND_AFTER: Duration = Duration::from_millis(300);

/// Regions in one report, so that it does not hold up the liveness lane.
pub const REPORT_REGIONS_MAX: usize = 512;

/// The approximate bytes of their boundaries. After elections all stores report at once. Larger bursts overflow the queue of a narrow
/// link, and the store heartbeats behind the lost packets then cause the next elections.
pub const REPORT_KEY_BYTES_MAX: usize = 12 << 10;

/// A region of which no leader has been known for this time holds no election any more. If it has a leader, that is on a
/// store whose reports do not arrive.
pub const LEADER_HIDDEN_AFTER: Duration = Duration::from_secs(2);

/// The time for which one of several possible leaders stands in. Clients repeat a request for several times as long.
pub const STAND_IN_TURN: Duration = Duration::from_millis(200);

/// A store that has been silent for this time gets no peers.
pub const STORE_LIVE_WITHIN: Duration = Duration::from_secs(10);

/// A store that returns to its address gets it back when the newcomer there has been silent for this time, three heartbeats.
/// Two processes cannot listen at one address, so the newcomer has ended.
pub const ADDRESS_RETURNED_AFTER: Duration = Duration::from_secs(3);

/// The peers of a store that is silent for this time are replaced, unless the settings name another time. By then a restart,
/// a repair of the machine or a short loss of the network is over, and two more replicas can still be lost.
pub const REPLACE_AFTER: Duration = Duration::from_secs(30 * 60);

/// The shortest time that the settings accept: no store counts as silent earlier.
pub const REPLACE_AFTER_MIN: Duration = STORE_LIVE_WITHIN;

/// The longest time that the settings accept: a year.
pub const REPLACE_AFTER_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// A client's session expires after this time without a write, unless the settings name another time. By then
/// no client retries the write any more.
pub const SESSION_LIFE: Duration = Duration::from_secs(10 * 60);

/// The shortest session life that the settings accept: clients begin a new session every two minutes.
pub const SESSION_LIFE_MIN: Duration = Duration::from_secs(5 * 60);

/// The longest session life that the settings accept: a day. Regions keep the sessions for that time.
pub const SESSION_LIFE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The log says why a store cannot be emptied, or an operation makes no progress, after this time.
pub const STUCK_LOGGED_AFTER: Duration = Duration::from_secs(15);

/// A store that has registered and never reported is forgotten after this time.
pub const STORE_UNHEARD_KEPT: Duration = Duration::from_secs(3_600);

/// Stores that may have registered without a report. Each is in every address book, and the others look for it.
pub const STORES_UNHEARD_MAX: usize = 32;

/// Routes that a store remembers for the time when the placement leader is silent.
pub const CACHE_ROUTES_MAX: usize = 65_536;

/// Descriptors that wait at the placement leader because they do not tile with its rows. Stores repeat those that it drops.
pub const PENDING_DESCRIPTORS_MAX: usize = 16_384;

/// The approximate bytes of a region's row without its keys.
pub const REGION_ROW_BYTES: usize = 64;

/// The approximate bytes of all keys in one message between stores. Fewer regions with long keys fit into a message, because the
/// liveness lane also carries votes and heartbeats. At 2 Mbit/s they wait a quarter of a second behind these bytes.
pub const MESSAGE_KEY_BYTES_MAX: usize = 64 << 10;

/// The approximate bytes of one transaction: fewer than the store joins into one entry.
pub const TXN_BYTES_MAX: usize = 256 << 10;

/// A transaction takes at most this part of the store's memory limit. The store would refuse one that can never fit, and
/// the placement leader would draft it again for ever.
pub const TXN_MEMORY_PART: u64 = 4;

/// The pause before the placement leader reads its rows again, after a transaction whose outcome is unknown.
pub const PLACEMENT_LEADER_RELOAD_AFTER: Duration = Duration::from_millis(50);

/// The number of failures in a row from which the placement leader warns, a power of two. It warns again whenever the
/// number has doubled. The first warning comes after three seconds at the earliest, when an election is over.
pub const PLACEMENT_LEADER_FAILURES_QUIET: u32 = 64;

/// The interval at which the placement leader repeats the goals of running operations.
pub const GOAL_REPEAT_INTERVAL: Duration = Duration::from_secs(1);

/// The interval of the scheduler's looks at the cluster while no event calls for one.
pub const SCHEDULE_INTERVAL: Duration = Duration::from_millis(500);

/// The scheduler's pause for each region of a look, before an event may call for the next look. A look at a region takes
/// about a tenth of it.
pub const SCHEDULE_PAUSE_PER_REGION: Duration = Duration::from_micros(5);

/// Regions that a look visits without a pause: in a small cluster each step follows the one before at once.
pub const SCHEDULE_FREE_REGIONS: usize = 64;

/// The factor of the pause while there is no event; it is at least [`SCHEDULE_INTERVAL`].
pub const SCHEDULE_PAUSES_IDLE: u32 = 25;

/// The longest time that a new placement leader waits for the reports of all stores before it schedules. A live store needs
/// a round trip or two, and a dead one must not hold up the repair.
pub const SOFT_STATE_WAIT: Duration = Duration::from_secs(2);

/// Returns the operations that run at one time. The cluster can copy far fewer regions unnoticed, but most operations wait for
/// one another's snapshots, which the stores limit themselves.
#[must_use]
pub fn operations_running_max(store_count: usize) -> usize {
    64.max(4 * store_count)
}

/// Operations that add a peer on one store at one time.
pub const OPERATIONS_PER_TARGET_MAX: usize = 8;

/// Operations that take a peer from one store at one time only to balance the stores: each has to send a replica.
pub const OPERATIONS_PER_SOURCE_MAX: usize = 8;

/// Stores whose bytes differ by less than this, in per cent of what they have on average, are balanced.
pub const BALANCE_TOLERANCE_PERCENT: u64 = 10;

/// Stores whose bytes differ by less than this are balanced, too: a disk does not feel it, and the error of reports may be as
/// large.
pub const BALANCE_TOLERANCE_BYTES_MIN: u64 = 16 << 20;

/// Leaders report a size when it has changed by at least this many bytes.
pub const SIZE_STEP_BYTES: u64 = 1 << 20;

/// Two regions change places to balance bytes only if they differ by at least this part, in per cent, of the copied bytes. It
/// is half of the tolerance: stores whose regions all differ by less are balanced.
pub const EXCHANGE_WORTH_PERCENT: u64 = BALANCE_TOLERANCE_PERCENT / 2;

/// Bytes are balanced only while at most this part of the regions, in per cent, is of unknown size.
pub const SIZES_UNKNOWN_PERCENT: usize = 5;

/// Returns the leaders that are handed over at one time only to balance them. Each transfer costs its region an election's pause.
#[must_use]
pub fn transfers_running_max(store_count: usize) -> usize {
    8.max(store_count)
}

/// Regions of one request to scatter: more could not begin to move soon.
pub const SCATTER_REGIONS_MAX: usize = 1_024;

/// Regions that one client's call may name.
pub const SCATTER_REGIONS_ASKED_MAX: usize = 16_384;

/// Retries of such a call without a further region that begins to move, if the client names no limit.
pub const SCATTER_RETRIES: u64 = 5;

/// The pause before such a retry while regions begin to move: an operation takes about as long.
pub const SCATTER_PAUSE: Duration = Duration::from_millis(100);

/// The longest pause before such a retry. While no region begins to move, each pause is twice as long as the one before.
pub const SCATTER_PAUSE_MAX: Duration = Duration::from_secs(2);

/// Retries for a region that the directory does not know: within a second it knows every new one.
pub const SCATTER_UNKNOWN_RETRIES: u32 = 10;

/// Groups of regions that the placement leader remembers for later requests to scatter.
pub const SCATTER_GROUPS_MAX: usize = 64;

/// Regions that the placement leader remembers of one such group: 128 KiB.
pub const SCATTER_GROUP_REGIONS_MAX: usize = 16_384;

/// The time after the last request for which the placement leader remembers a group. By then a client that scatters a table
/// region by region has finished.
pub const SCATTER_GROUP_KEPT: Duration = Duration::from_secs(600);

/// Bytes of a group's name.
pub const SCATTER_GROUP_BYTES_MAX: usize = 256;

/// The default deadline of an operation. Hundreds of regions of the default size can move one after the other within it.
pub const OPERATION_DEADLINE: Duration = Duration::from_secs(600);

/// The lowest rate for which that deadline grows with the region, and the wait for a message with its size: one megabit a second.
pub const COPY_BYTES_PER_SECOND_MIN: u64 = 125_000;

/// The default deadline of a transfer of leadership or a merge. Both copy no data: they take some round trips, or fail.
pub const TRANSFER_DEADLINE: Duration = Duration::from_secs(10);

/// An operation without any progress fails after this time.
pub const OPERATION_STALLED_AFTER: Duration = Duration::from_secs(180);

/// That of a large region gets a second for each this many bytes, in which the operations before it end.
pub(crate) const STALL_BYTES_PER_SECOND: u64 = 2 << 20;

/// An operation that has made no progress for this long fails if its region cannot spare a replica. A restart is shorter.
pub const OBJECTION_WAIT: Duration = Duration::from_secs(15);

/// After an operation has ended early, the placement leader tells the region's leader for this time to stop.
pub const STOP_REPEAT: Duration = Duration::from_secs(30);

/// A store with less room than this part of its device, in per cent, is full and gets no peers.
pub const STORE_FULL_BELOW_PERCENT: u64 = 5;

/// Ended operations that the placement leader remembers, for callers that ask for the outcome.
pub const OPERATIONS_ENDED_KEPT: usize = 256;

/// The time for which the other regions wait for the placement group's own change.
pub const GROUP_ONE_HEAD_START: Duration = Duration::from_secs(3);

/// Bytes of a store's address, version, and of each label.
pub const RECORD_TEXT_BYTES_MAX: usize = 256;

/// Labels of a store.
pub const RECORD_LABELS_MAX: usize = 32;

/// The time for which a region has to be in use before that puts off its merge, and the pause that ends such a run. No shorter
/// load moves or splits anything.
pub(crate) const USE_TIME: Duration = OVERLOAD_TIME;

/// The shortest time without use after which the settings let regions merge: a run of use counts by then.
pub const MERGE_AFTER_MIN: Duration = Duration::from_secs(10);

/// The longest such time: a year.
pub const MERGE_AFTER_MAX: Duration = REPLACE_AFTER_MAX;

/// Bytes of the largest region that placement makes by a merge. One of the two may have to move first.
pub const MERGE_BYTES_MAX: u64 = 24 << 20;

/// A merged region also has at most this part of the bytes and keys at which stores split, so that it is not split again soon.
pub const MERGE_SPLIT_PART: u64 = 4;

/// The automatic region size falls only when it is this many times too large, so that it does not flap.
pub(crate) const AUTO_SIZE_FALL_FACTOR: u64 = 4;

/// Regions that one step of a recovery begins over lost keys. Their ids fit into one call.
pub const BOOTSTRAPPED_REGIONS_MAX: usize = 1_024;

/// After the n-th recovery of the placement group, ids begin at n times this number. The lost stores may have given out ids
/// of which the surviving rows know nothing.
pub const IDS_PER_RECOVERY: u64 = 1_000_000_000;

/// The same for the ids of stores. It is small, because operators type them.
pub const STORE_IDS_PER_RECOVERY: u64 = 10_000;

/// The most bytes of names and prefixes in the table of roles, which every store receives once a second.
pub const GRANTS_BYTES_MAX: usize = 64 << 10;

/// The bounds of the setting `backup_max_age`.
pub const BACKUP_AGE_MIN: Duration = Duration::from_secs(1);
pub const BACKUP_AGE_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The most bytes of the record of a backup or of a restore: two of the longest keys, and the names.
pub const BACKUP_RECORD_BYTES_MAX: usize = 20 << 10;

/// The bounds of the setting `version_life`. No transaction can last longer than it says.
pub const VERSION_LIFE_MIN: Duration = Duration::from_secs(5);
pub const VERSION_LIFE_MAX: Duration = Duration::from_hours(24 * 365);

/// The most services with a safe point, and the bytes of a name. They are in the row of the settings.
pub const SERVICES_MAX: usize = 64;
pub const SERVICE_NAME_BYTES_MAX: usize = 128;

/// The time after which the placement leader forgets a wait whose end nobody has reported. No store lets a request wait for
/// more than half of it.
pub const WAIT_LIFE: Duration = Duration::from_secs(2);

/// The most waits that the placement leader knows. It finds no deadlock among further ones, which then end by their timeouts.
pub const WAITS_MAX: usize = 65_536;

/// The bytes of those waits' keys. A further wait still counts, but is missing from the chain of its deadlock.
pub const WAIT_KEYS_BYTES_MAX: usize = 8 << 20;

/// The most waits in the chain of a deadlock. With the longest keys its answer stays below 1 MiB.
pub const WAIT_CHAIN_MAX: usize = 64;

/// Regions of one store that are compared for one move. More would not find a better one.
pub const MOVE_CANDIDATES_MAX: usize = 256;

/// A disk with at least this part of a larger one's size, in per cent, gets the same share.
pub const DISKS_ALIKE_PERCENT: u64 = 90;

/// A store gets no peers by balancing while its disk has less free than this, in per cent, and than three quarters of the usual.
pub const DISK_TIGHT_BELOW_PERCENT: u64 = 30;

/// A store loses peers while its disk has less free than this, in per cent, and than half of the usual.
pub const DISK_SHORT_BELOW_PERCENT: u64 = 25;

/// The time until a store's reports show the bytes of a peer that has arrived.
pub const SPACE_TAKEN_AFTER: Duration = Duration::from_secs(5);

/// The time until the space of a peer that has left is usually back: it needs a compaction.
pub const SPACE_BACK_AFTER: Duration = Duration::from_secs(120);

/// The interval at which a store measures its requests.
pub const TRAFFIC_INTERVAL: Duration = Duration::from_secs(2);

/// The time for which a measured load counts. After a transfer, three intervals pass until the new leader has measured one.
pub const TRAFFIC_LIFE: Duration = Duration::from_secs(8);

/// The bytes for which a request counts once more. A store spends about as long on them as on a small request.
pub const REQUEST_BYTES: u64 = 4 << 10;

/// Requests a second from which a region is reported by itself.
pub const BUSY_RATE_MIN: u64 = 10;

/// Regions that a store reports so.
pub const BUSY_REGIONS_MAX: usize = 256;

/// Requests a second, beside those that pass through, from which a region may be split for its load. One part then has twice
/// the rate that keeps it from merging.
pub(crate) const SPLIT_RATE_MIN: u64 = 4 * BUSY_RATE_MIN;

/// The most requests a second that a report is believed to mean. Sums and products of rates then fit their types.
pub const RATE_MAX: u64 = 1 << 32;

/// Sampled keys from which a store tells how a region's requests spread.
pub const SPREAD_KEYS_MIN: usize = 12;

/// A lower mean load of the stores, in requests a second, counts as this one: no store is overloaded by so few.
pub const MEAN_LOAD_MIN: u64 = 400;

/// A store with more than this, in per cent of the mean load, is overloaded.
pub const OVERLOAD_PERCENT: u64 = 130;

/// An overloaded store is relieved down to this part of the mean load, in per cent. Other balancing fills no store beyond it.
pub const LOAD_LEVEL_PERCENT: u64 = 115;

/// The part of the mean load, in per cent, by which measurements may err. No region with less is split.
pub const LOAD_MARGIN_PERCENT: u64 = 10;

/// The time for which a store is overloaded before anything moves. Stores measure at different moments.
pub const OVERLOAD_TIME: Duration = Duration::from_secs(5);

/// The time for which a load has lasted before a replica moves for it.
pub(crate) const LOAD_MOVE_TIME: Duration = Duration::from_secs(60);

/// The bytes of a region that add a second to [`LOAD_MOVE_TIME`]. A snapshot is usually many times as fast.
pub(crate) const LOAD_MOVE_BYTES_PER_SECOND: u64 = 4 << 20;

/// The time for which the stores' bytes differ before replicas move for that. An estimate counts overwrites as growth until its
/// region is counted, which may take a minute.
pub(crate) const BYTES_APART_TIME: Duration = Duration::from_secs(75);

/// The time for which a region is busy before it is split.
pub const BUSY_TIME: Duration = Duration::from_secs(10);

/// Bytes of a hot key that operators see.
pub const HOT_KEY_BYTES_SHOWN: usize = 64;

/// The setting `merge_after` of a new cluster. A table that was split ahead of its load is filled by then.
pub const MERGE_AFTER: Duration = Duration::from_hours(1);

/// The values of the setting `copies`.
pub const VOTER_COUNTS: [u32; 4] = [1, 3, 5, 7];

/// The bounds of the setting `scrub_every`.
pub const SCRUB_EVERY_MIN: Duration = Duration::from_secs(10);
pub const SCRUB_EVERY_MAX: Duration = REPLACE_AFTER_MAX;

/// Comparisons of replicas that run at one time. Each keeps an engine snapshot open on its stores.
pub const SCRUBS_RUNNING_MAX: usize = 16;

/// Further comparisons, before moves, in which one store takes part at one time. Its scrubber has room for both kinds.
pub const MOVE_SCRUBS_PER_STORE_MAX: usize = 16;

/// The size from which a move fills its learners during its comparison. A smaller region is compared in the time that it takes to add one.
pub(crate) const EARLY_COPY_BYTES_MIN: u64 = 8 << 20;

/// A comparison before a move waits only this part of its time for a replica that is silent, behind or on an unfit store.
pub const MOVE_SCRUB_GRACE_PART: u32 = 10;

/// Regions that the scrub passes over in one step, because they were verified of late or cannot be now.
pub const SCRUB_SKIPS_MAX: usize = 1_024;

/// The longest pause of the scrub while it finds nothing to do.
pub const SCRUB_PAUSE_MAX: Duration = Duration::from_secs(60);

/// The time after which a comparison ends without all digests, and a second more for each mebibyte of the region.
pub const SCRUB_DEADLINE: Duration = Duration::from_secs(30);

/// The time for which the verdict on a region waits for the operator who asked.
pub const VERDICT_LIFE: Duration = Duration::from_secs(30);

/// Regions for whose verdicts operators wait at one time.
pub const VERDICTS_MAX: usize = 1_024;

/// The time after which a leadership returns to its pinned store. A store that has handed over reports its reason by then.
pub const PINNED_LEADER_WAIT: Duration = Duration::from_secs(2);

/// The bounds of the setting `change_life`. The lower one outlasts an election.
pub const CHANGE_LIFE_MIN: Duration = Duration::from_secs(5);
pub const CHANGE_LIFE_MAX: Duration = Duration::from_hours(30 * 24);
