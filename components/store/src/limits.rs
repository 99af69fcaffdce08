//! Every bound of this crate, with its unit and its reason.

use std::time::Duration;

/// Bytes of one joined entry. Requests are joined up to here; a single larger one goes alone, up to
/// [`types::size::COMMAND_BYTES_MAX`]. Large enough that encoding and fsync amortise, small enough that a follower's
/// acknowledgement is never far away.
pub(crate) const ENTRY_JOINED_BYTES_MAX: usize = 512 << 10;

/// Bytes of one region's proposals that may wait for the entry before them. Beyond it the answer is `Busy`.
pub(crate) const WAITING_BYTES_MAX: usize = 32 << 20;

/// The longest time that a request waits in queues of this store before it is begun; then the client is told "busy".
/// Stock clients wait for two seconds or more, so they have time to ask again.
pub(crate) const QUEUE_TIME_MAX: Duration = Duration::from_millis(500);

/// Once the oldest request has waited for this long, the newest are begun first. A burst, or a slow fsync, is over
/// sooner.
pub(crate) const QUEUE_SLOW_AFTER: Duration = Duration::from_millis(100);

/// The age of an unapplied entry from which its leader holds further writes back. Stores on different continents agree in
/// less time.
pub(crate) const APPLY_SLOW_AFTER: Duration = Duration::from_millis(300);

/// The most pending requests of a light client. A client with 50 requests a second stays below it even if each takes a second,
/// and it takes 64 such clients to fill one batch of a region.
pub(crate) const LIGHT_PENDING_MAX: usize = 64;

/// Bytes of writes that a region proposes at one time: a disk writes them, and a store applies them, in tens of
/// milliseconds.
pub(crate) const BATCH_BYTES_MAX: usize = 4 << 20;

/// The most writes that a region proposes at one time. It bounds a batch of small writes.
pub(crate) const BATCH_WRITES_MAX: usize = 4_096;

/// The most bytes of a small write. As many of them as a batch may have fit into its bytes.
pub(crate) const SMALL_WRITE_BYTES_MAX: usize = BATCH_BYTES_MAX / BATCH_WRITES_MAX;

/// The interval at which a leader that is awake checks whether its report to placement has changed.
pub(crate) const REPORT_LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Children of one split: its rows are one transaction of placement, and its births one batch on each store.
pub(crate) const SPLIT_CHILDREN_MAX: usize = 2_048;

/// Bytes of the keys of one split. Each key is in the rows of two regions, and one report may contain several splits:
/// all of it has to fit into one entry of the placement group.
pub(crate) const SPLIT_KEYS_BYTES_MAX: usize = 512 << 10;

/// The number of earlier end keys in a region's row, one for each of its last splits. Clients may still know the region
/// as it was then.
pub(crate) const PAST_ENDS_MAX: usize = 64;

/// The most bytes that the earlier end keys in a region's row take together.
pub(crate) const PAST_ENDS_BYTES_MAX: usize = 16 << 10;

/// Bytes that a proposal takes beside its keys and values: its responder, and the overhead of its entry.
pub(crate) const PROPOSAL_OVERHEAD_BYTES: usize = 192;

/// The time after which a client retries when the answer was "busy": a store at its limits takes about as long to apply
/// what it has.
pub(crate) const BUSY_RETRY_AFTER: Duration = Duration::from_millis(50);

/// Bytes of entries that are read back from the disk in one piece.
pub(crate) const REREAD_BYTES_MAX: usize = 4 << 20;

/// The peers for whose output a round reserves memory in advance, in its batch for each other store.
pub(crate) const RESERVED_PEERS_MAX: usize = 128;

/// A joined entry, an append, a page of entries takes no more than this part of the ledger's limit, so that a small
/// ledger is not filled by one of them.
pub(crate) const LEDGER_PART: u64 = 16;

/// The part of the ledger's limit that one client leaves to others, among the requests and among the answers.
pub(crate) const OTHERS_LEDGER_PART: u64 = 16;

/// The sixteenths of the ledger's limit by which large requests and answers may together exceed a client's part. With the
/// bounds of both accounts that makes 13, so the smallest ledger, of 64 MiB, keeps 6 MiB for new writes.
pub(crate) const EXCESS_SIXTEENTHS: u64 = 6;

/// A peer that a leader has not heard for this long is reported as down.
pub(crate) const PEER_DOWN_AFTER: Duration = Duration::from_secs(10);

/// The time for which a leader commits none of its entries before it reports the peers that lack them as behind. Like a lane,
/// it may need three repetitions of a lost packet.
pub(crate) const COMMIT_OVERDUE_AFTER: Duration = LANE_STUCK_AFTER;

/// The time for which a write waits for its outcome after its leader has lost the leadership. The next leader is elected
/// by then, and has committed or replaced the write. Clients wait at least two seconds for an answer.
pub(crate) const SETTLE_TIMEOUT: Duration = Duration::from_secs(1);

/// The time for which a read waits for the stores' confirmation, before it uses a read index. No support lasts over a longer round trip.
pub(crate) const CONFIRMATION_WAIT_MAX: Duration = raft::PROMISE;

/// The interval at which a worker with open questions looks for a late store, and asks another one in its place.
pub(crate) const CONFIRMATION_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// The time after which a supporter is asked in any case: the last question may be lost, or the store may have become the quickest.
pub(crate) const CONFIRMATION_REPEAT_AFTER: Duration = Duration::from_millis(100);

/// The answer to a read index that no quorum confirms in this time is `ReadIndexNotReady`.
pub(crate) const READ_INDEX_TIMEOUT: Duration = Duration::from_secs(2);

/// The most that the wall clock may gain on the monotonic one while a lease is valid (decision 0023).
pub(crate) const LEASE_WALL_GAIN_MAX_MS: u64 = 50;

/// The greatest difference between a store's wall clock and that of a majority with which the store still leads. Times
/// to live are whole seconds, so half a second is no harm to them; synchronised clocks differ by a few milliseconds,
/// and a store heartbeat that crosses the earth takes 150 ms.
pub(crate) const CLOCK_OFFSET_MAX_MS: u64 = 500;

/// The time for which a write with a TTL waits for the time of another store. A leader that hears none for so long cannot commit either.
pub(crate) const TIME_CHECK_WAIT_MAX: Duration = Duration::from_secs(3);

/// The greatest difference with which the clock of one other store confirms that of a store that has just started. A
/// first store heartbeat may be this late, and a smaller error is not worth refusing requests.
pub(crate) const CLOCK_START_OFFSET_MAX_MS: u64 = STORE_HEARTBEAT_LATE_MAX_MS.unsigned_abs();

/// The time after which a store that starts believes other stores more than its own clock. Their first heartbeats may have
/// been late, and the next ones show that.
pub(crate) const CLOCK_DISSENT_MIN: Duration = Duration::from_secs(1);

/// The time after which a store accepts a new time that wins the vote, although most live clocks differ from it. An operator
/// may set a clock wrong and right again, and a cluster may have one store.
pub(crate) const CLOCK_SETTLE: Duration = Duration::from_secs(10);

/// The most by which a client id may be ahead of the store's time without a question to placement. Timestamps begin 3 s
/// ahead when placement's leader changes. The time has passed such an id long before its session expires.
pub(crate) const CLIENT_ID_AHEAD_MAX_MS: u64 = 5_000;

/// The most writes of one raft worker that wait for the next question for a timestamp: four full sessions.
pub(crate) const TIMESTAMP_WAITS_MAX: usize = 4_096;

/// The least lead of a region clock, a timestamp or a client id that operators are told of. Smaller ones pass in
/// seconds, and right clocks cause them too.
pub(crate) const CLOCK_LEAD_REPORTED_MIN_MS: u64 = 10_000;

/// The fastest heartbeat of the last one or two windows of this length shows another store's clock. A window has several
/// store heartbeats, and one of them was not delayed.
pub(crate) const WALL_LEAD_WINDOW: Duration = Duration::from_secs(2);

/// If a store heartbeat seems to be later than this, the other store's clock was set back: a connection that stalls for longer is
/// closed.
pub(crate) const STORE_HEARTBEAT_LATE_MAX_MS: i64 = 5_000;

/// Bytes of one snapshot chunk: large enough to amortise a frame, small enough not to delay others in its lane.
pub(crate) const SNAPSHOT_CHUNK_BYTES: usize = 512 << 10;

/// A chunk, or a slice of another long task, takes no more than this part of the ledger's limit.
pub(crate) const SLICE_LEDGER_PART: u64 = 64;

/// The bytes of one transfer that may be under way, in chunks of the usual size.
pub(crate) const SNAPSHOT_WINDOW_CHUNKS: usize = 8;

/// The bytes of one staged file, in such chunks: 256 MiB. A compaction needs room for a whole file, and a larger number of files
/// in level 0 would slow the writers.
pub(crate) const SNAPSHOT_FILE_CHUNKS: usize = 512;

/// The sender repeats a header or a chunk that is not answered in this time.
pub(crate) const SNAPSHOT_RESEND_AFTER: Duration = Duration::from_secs(1);

/// Bytes of snapshots that a store sends in a second: a part of what a fast disk or network can do.
pub(crate) const SNAPSHOT_BYTES_PER_SECOND: u64 = 256 << 20;

/// The largest burst of snapshots after a pause, in time at that rate.
pub(crate) const SNAPSHOT_BURST: Duration = Duration::from_millis(50);

/// A transfer without progress for this long is stalled: a repeated chunk has had no answer either.
pub(crate) const SNAPSHOT_STALLED_AFTER: Duration = Duration::from_secs(2);

/// A transfer without progress for this long is cancelled.
pub(crate) const SNAPSHOT_STALL_MAX: Duration = Duration::from_secs(10);

/// The pause in the snapshots to a store that has had no capacity for one. It doubles with each refusal in a row.
pub(crate) const SNAPSHOT_PAUSE_MIN: Duration = Duration::from_millis(10);

/// The longest pause in the snapshots to a store without capacity. It is little beside the transfers that keep a store busy
/// for so long.
pub(crate) const SNAPSHOT_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Snapshots sent, and snapshots received, at one time. A repair may be one more.
pub(crate) const SNAPSHOTS_MAX: usize = 2;

/// Stalled transfers that do not count towards that. Each keeps its engine snapshot or its files, and may go on.
pub(crate) const SNAPSHOTS_STALLED_MAX: usize = 2;

/// Received snapshots that may wait for apply. Nothing holds them back later, and each adds some files to level 0.
pub(crate) const SNAPSHOTS_WAITING_MAX: usize = 12;

/// The time for which a store refuses a snapshot by its size, before it lets one attempt show whether compression makes it fit. It
/// doubles with each attempt, up to the second time.
pub(crate) const SNAPSHOT_TRIAL_PAUSE: (Duration, Duration) =
    (Duration::from_secs(60), Duration::from_hours(1));

/// The time without an offer after which a store forgets that it has lacked room for a region.
pub(crate) const SNAPSHOT_LACK_LIFE: Duration = Duration::from_secs(30);

/// The least bytes of a batch that travels as a file. A smaller one costs less in the log than the fsyncs of its file do.
pub(crate) const LOAD_BYTES_MIN: usize = 512 << 10;

/// The loads whose files a leader's store sends at one time.
pub(crate) const LOADS_SENT_MAX: usize = 4;

/// The files of loads that a store keeps: more than it can ingest between two flushes.
pub(crate) const LOAD_FILES_MAX: usize = 16_384;

/// The last loads that an apply worker remembers, so that the next one of each region needs no flush.
pub(crate) const LOADS_REMEMBERED_MAX: usize = 64;

/// The time for which a load waits until its region has applied its whole log, and the interval of its looks.
pub(crate) const LOAD_WAIT_MAX: Duration = Duration::from_millis(100);
pub(crate) const LOAD_LOOK_INTERVAL: Duration = Duration::from_millis(5);

/// The time for which a leader keeps a load while a store drops deleted keys, and the pause between its offers. It is below a client's
/// timeout, and ten such attempts outlast that work.
pub(crate) const LOAD_HOLD_MAX: Duration = Duration::from_secs(1);
pub(crate) const LOAD_PAUSE: Duration = Duration::from_millis(150);

/// The interval at which a store looks for files of loads that no entry needs any more.
pub(crate) const LOAD_SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// The number of received transfers that a store remembers, so that a header that arrives twice does not begin a second
/// one. Far fewer are under way at one time.
pub(crate) const SNAPSHOTS_REMEMBERED_MAX: usize = 64;

/// The longest boundaries that a Raft message carries unasked: about as much as the rest of a vote. A request for longer ones delays a
/// new peer by a heartbeat.
pub(crate) const UNREQUESTED_RANGE_BYTES_MAX: usize = 64;

/// Silence after which a store is suspected.
pub(crate) const SUSPECT_AFTER: Duration = Duration::from_millis(600);

/// The longest time between two heartbeats of a store: three fit into [`SUSPECT_AFTER`]. A store sends them at this interval
/// while all its regions sleep and it suspects no other store; store heartbeats are then most of its work.
pub(crate) const STORE_HEARTBEAT_INTERVAL_MAX: Duration = Duration::from_millis(200);

/// The least time between two heartbeats of stores that share no region. They leave with the next of the usual ones.
pub(crate) const RARE_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(900);

/// The silence after which a store that shares no region with this one is suspected. A confirmation may take two intervals.
pub(crate) const RARE_SUSPECT_AFTER: Duration = Duration::from_secs(3);

/// The longest time, with the round trip, for which an idle store holds an answer back for its next heartbeat. It still arrives
/// before the lease of the request before it ends.
pub(crate) const ANSWER_HELD_MAX: Duration = Duration::from_millis(175);

/// The number of other stores from which a busy store does so too. With fewer, the margin of the leases is worth more.
pub(crate) const MANY_STORES: usize = 6;

/// Store heartbeats in a row after which a suspected store counts as live again. The number doubles each time that the store is
/// suspected.
pub(crate) const STORE_HEARTBEATS_TO_TRUST_MIN: u32 = 2;

/// The most store heartbeats in a row that a suspected store needs to count as live again. A flapping link then wakes the
/// regions every few seconds, and not with every store heartbeat.
pub(crate) const STORE_HEARTBEATS_TO_TRUST_MAX: u32 = 32;

/// The time for which a store must be live until it needs only [`STORE_HEARTBEATS_TO_TRUST_MIN`] again.
pub(crate) const TRUSTED_AFTER: Duration = Duration::from_secs(60);

/// The interval at which an actor is asked whether it is at work. Shorter intervals would be most of the work of an
/// idle store.
pub(crate) const PULSE_INTERVAL: Duration = Duration::from_millis(500);

/// A store stops its heartbeats when one of its raft workers has not answered for this long: sleeping peers on other stores
/// would rely on a leader that does nothing. Longer than any healthy round.
pub(crate) const WEDGED_AFTER: Duration = Duration::from_secs(1);

/// An apply worker, or the log writer, that has ended no round for this many election timeouts is stuck, and the store
/// leads nothing: longer than a slow disk takes, shorter than clients wait.
pub(crate) const STUCK_TIMEOUTS: u32 = 2;

/// The time without progress after which one read of a disk reader counts as stuck.
pub(crate) const READ_STUCK_AFTER: Duration = Duration::from_secs(4);

/// The time without progress after which a job that reads in the background counts as stuck. No client waits for it.
pub(crate) const JOB_STUCK_AFTER: Duration = Duration::from_secs(60);

/// The time without progress after which a lane is stuck: longer than three repetitions of a lost packet take.
pub(crate) const LANE_STUCK_AFTER: Duration = Duration::from_secs(2);

/// The time for which a lane stays stuck. A new connection works until its first large message.
pub(crate) const LANE_STUCK_FOR: Duration = Duration::from_secs(5);

/// The wait of a probe from which its lane has a backlog. It includes the wait for the acknowledging store heartbeat.
pub(crate) const BACKLOG_MIN: Duration = Duration::from_secs(1);

/// The time between two probes of a lane.
pub(crate) const PROBE_INTERVAL: Duration = Duration::from_millis(500);

/// The time between two probes of a lane while all regions sleep, no snapshot is being sent, and every probe is
/// acknowledged.
pub(crate) const PROBE_INTERVAL_AT_REST: Duration = Duration::from_secs(5);

/// That time between stores that share no region. Their heartbeats speed up until the probe is acknowledged.
pub(crate) const PROBE_INTERVAL_RARE: Duration = Duration::from_secs(15);

/// The time in which the shortest round trip stands for a link. Waits for the processor make only some of them longer.
pub(crate) const ROUND_TRIP_WINDOW: Duration = Duration::from_secs(3);

/// A store whose round trips are shorter is never slow. A loaded machine may add tens of milliseconds.
pub(crate) const SLOW_ROUND_TRIP_MICROS_MIN: u32 = 100_000;

/// The time for which placement gives a store no timestamps until it hands over: longer than an election takes.
pub(crate) const TIMESTAMPS_LACK_AFTER: Duration = Duration::from_secs(2);

/// The time for which one such failure counts. The next question takes up to three seconds.
pub(crate) const TIMESTAMP_FAILURE_KEPT: Duration = Duration::from_secs(10);

/// The time for which a store leads nothing after its second failure. Each further one doubles it.
pub(crate) const PAUSE_MIN: Duration = Duration::from_secs(10);

/// The longest time for which a store leads nothing after repeated failures.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(320);

/// The time without a failure after which earlier ones do not count.
pub(crate) const FAILURES_KEPT: Duration = Duration::from_secs(600);

/// The time for which placement gives no leaderships to a store that was unfit. A store that is unfit again and again
/// should not get and lose them each time.
pub(crate) const LEADS_AGAIN_AFTER: Duration = Duration::from_secs(10);

/// The interval at which two stores compare their sleeping regions. Only a defect or a crash makes a difference, so it
/// may take a while to find one.
pub(crate) const DIGEST_INTERVAL: Duration = Duration::from_secs(10);

/// The time between two checks of the peers that are awake.
pub(crate) const AWAKE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The time after which a follower asks for a commit index, or asks again. It exceeds the wait of a commit index.
pub(crate) const LEADER_ASK_AFTER: Duration = Duration::from_millis(500);

/// The longest pause between two such questions. They only cover the loss of a message.
pub(crate) const LEADER_ASK_PAUSE_MAX: Duration = Duration::from_secs(8);

/// The time between two repetitions of the releases without an answer.
pub(crate) const RELEASE_REPEAT_INTERVAL: Duration = Duration::from_millis(300);

/// The idle leaders of a raft worker that ask a returned store to fortify them in each [`FORTIFY_INTERVAL`]. That takes about
/// a tenth of a core.
pub(crate) const FORTIFY_REGIONS_MAX: usize = 100;
pub(crate) const FORTIFY_INTERVAL: Duration = Duration::from_millis(10);

/// The heartbeats and pre-votes of a raft worker to a store that gives no support, in each [`THROTTLE_INTERVAL`]. With their
/// answers they take a sixth of 2 Mbit/s.
pub(crate) const UNSUPPORTED_MESSAGES_MAX: usize = 50;
pub(crate) const THROTTLE_INTERVAL: Duration = Duration::from_millis(100);

/// The range of the limit on the same messages after a lapse of support. At the lower end the elections of all regions fit into
/// 2 Mbit/s. The upper end means no limit.
pub(crate) const THROTTLE_MESSAGES_MIN: usize = 16;
pub(crate) const THROTTLE_MESSAGES_MAX: usize = 8_192;

/// The factor by which a lapse lowers that limit. One lapse hardly slows a large store.
pub(crate) const THROTTLE_LAPSE_FACTOR: usize = 8;

/// The limit grows by this part in each interval, so it doubles in 0.6 s. If it grew faster, a narrow link would lose its support
/// before a round trip has shown the congestion.
pub(crate) const THROTTLE_GROWTH_PART: usize = 8;

/// The extra time of a round trip from which a link is congested: a quarter of the silence that ends the support.
pub(crate) const CONGESTION_DELAY_MIN: Duration = Duration::from_millis(150);

/// The lagging followers behind a stuck link that a raft worker retries in each interval. Their entries test the link.
pub(crate) const STUCK_RETRIES_MAX: usize = 5;

/// The campaigns of a peer that ask no voter behind a stuck link. They take half a second or more, in which a peer with working
/// links wins.
pub(crate) const CAMPAIGNS_WITHOUT_STUCK_LINKS: u32 = 3;

/// The time between two postponed campaigns of a raft worker. They only cover causes whose end no event reports.
pub(crate) const POSTPONED_CAMPAIGN_INTERVAL: Duration = Duration::from_millis(100);

/// The time for which a region goes first after it had to refuse a request. A client asks each of its peers within this time.
pub(crate) const CLIENT_WAITS_FOR: Duration = Duration::from_secs(2);

/// The time without an acknowledgement after which a leader steps down, in election timeouts. By then a store whose disk hangs
/// has said so, and the leader stays.
pub(crate) const STALL_TIMEOUTS: u32 = 5;

/// The same time while a lane moves a backlog. A frame arrives only as a whole, and 1 Mbit/s carries a full one to each of two
/// followers in this time.
pub(crate) const STALL_BEHIND_BACKLOG_MAX: Duration = Duration::from_secs(80);

/// Regions in one message about sleepers or releases.
pub(crate) const SLEEP_ITEMS_MAX: usize = 4_096;

/// The time for which a leader sends heartbeats to all its peers once an operation has to know which of them answer.
pub(crate) const PEERS_PROBED_FOR: Duration = Duration::from_millis(500);

/// The interval at which upkeep checks the free space while there is plenty.
pub(crate) const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The interval at which upkeep checks the free space while it is scarce. Fast devices write tens of megabytes in between,
/// for which the reserve has room.
pub(crate) const DISK_CHECK_INTERVAL_LOW: Duration = Duration::from_millis(20);

/// Free bytes above what is needed that count as plenty: more than a fast device writes between two looks.
pub(crate) const SPACE_AMPLE_BYTES: u64 = 2 << 30;

/// A store reports the largest need for room of the last one or two such windows. A busy store flushes in each.
pub(crate) const ROOM_WINDOW: Duration = Duration::from_secs(10);

/// The longest time between two flushes of the KV engine, if there was a write.
pub(crate) const FLUSH_INTERVAL: Duration = Duration::from_secs(60);

/// Bytes of flushed entries that every peer keeps for peers that are briefly behind.
pub(crate) const LOG_KEPT_BYTES_MAX: u64 = 4 << 20;

/// The greatest age of the flushed entries that every peer keeps: longer than the restart of a store takes.
pub(crate) const LOG_KEPT_AGE: Duration = Duration::from_secs(60);

/// Bytes of flushed entries that a leader keeps for a peer that is further behind: a snapshot is smaller than more
/// entries.
pub(crate) const LOG_LAG_BYTES_MAX: u64 = 64 << 20;

/// The greatest age of the flushed entries that a leader keeps for a peer that is behind: longer than the restart of a
/// machine takes.
pub(crate) const LOG_LAG_AGE: Duration = Duration::from_secs(600);

/// Behind a snapshot a leader also keeps this many times the region's size. A peer that needs more takes data more slowly than
/// clients write it.
pub(crate) const CATCH_UP_LOG_FACTOR: u64 = 2;

/// The log at which a peer in quarantine takes no more entries. It applies none, and so truncates none.
pub(crate) const QUARANTINE_LOG_BYTES_MAX: u64 = 1 << 30;

/// The longest time for which an ordered quarantine waits until the peer has applied a split. It outlasts an election.
pub(crate) const QUARANTINE_WAIT_MAX: Duration = Duration::from_secs(5);

/// The longest wait of a starting store for a store that neither sends heartbeats nor refuses connections. Regions that need
/// the starting store wait as long.
pub(crate) const WITNESS_WAIT: Duration = Duration::from_secs(3);

/// The longest wait before it also votes. Placement takes a store for alive as long.
pub(crate) const WITNESS_WAIT_TO_VOTE: Duration = Duration::from_secs(10);

/// The most that one answer of placement adds to a store's time in contact with it. Stores report each second.
pub(crate) const PLACEMENT_CONTACT_STEP_MAX: Duration = Duration::from_secs(2);

/// The time in contact with placement after which a store forgets a dispute. Placement repeats an open one each second.
pub(crate) const DISPUTE_KNOWN_FOR: Duration = Duration::from_secs(20);

/// The number of own runs whose last marks a store keeps. A witness of an older one is not heard.
pub(crate) const RUNS_KEPT: u64 = 256;

/// The interval at which a store writes the marks of the others. A witness that crashes forgets newer ones.
pub(crate) const MARKS_SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// Bytes of flushed entries that all peers of a store together keep for peers that are briefly behind: a small part of the log's
/// memtable, for what stays there is written to a table file.
pub(crate) const LOG_STORE_KEPT_BYTES_MAX: u64 = 32 << 20;

/// Bytes of a store's logs beyond which none is kept for peers that are further behind, so that a store that is down does not
/// fill the disks of the others.
pub(crate) const LOG_STORE_LAG_BYTES_MAX: u64 = 4 << 30;

/// The bytes after which a log begins a new segment. Its size and age are known only by segments.
pub(crate) const LOG_SEGMENT_BYTES: u64 = 256 << 10;

/// The age after which a log begins a new segment.
pub(crate) const LOG_SEGMENT_AGE: Duration = Duration::from_secs(10);

/// A log is truncated if that frees at least this many bytes, however few entries they are: twenty times what it writes.
pub(crate) const LOG_TRUNCATE_BYTES_MIN: u64 = 4 << 10;

/// Bytes of writes and of answers that an apply round collects before it ends. This bounds the memory of a round that catches up.
pub(crate) const APPLY_BATCH_BYTES_MAX: usize = 16 << 20;

/// Readies that one region may have in one round. The rest waits for the next round, so that a region that catches up
/// does not delay the others.
pub(crate) const READIES_PER_ROUND_MAX: usize = 4;

/// The interval at which a store that is about to stop tries to hand over what it still leads.
pub(crate) const DRAIN_INTERVAL: Duration = Duration::from_millis(100);

/// The interval at which an unfit store that keeps running tries to hand over what it leads. That may last for days, and
/// each attempt visits all its peers.
pub(crate) const HAND_OVER_INTERVAL: Duration = Duration::from_millis(500);

/// The priority of the peers of an unfit store: they wait as long as possible before they campaign.
pub(crate) const UNFIT_PRIORITY: i32 = -10;

/// The priority of peers in a zone that should lead: they campaign at most half an election timeout late.
pub(crate) const PREFERRED_PRIORITY: i32 = 1;

/// The priority of peers outside the zones that should lead: they campaign later than any peer inside them.
pub(crate) const NOT_PREFERRED_PRIORITY: i32 = -6;

/// The interval at which a leader checks whether a learner has caught up, so that a change of peers can go on.
pub(crate) const CHANGE_INTERVAL: Duration = Duration::from_millis(50);

/// Entries that a learner may be behind when it is made a voter.
pub(crate) const CAUGHT_UP_ENTRIES: u64 = 64;

/// A learner that has been silent for this long is not made a voter. This is several heartbeats, and less than the time
/// after which a leader without a quorum steps down.
pub(crate) const SILENT_AFTER: Duration = Duration::from_millis(300);

/// The interval at which a region that is to absorb its neighbour looks at the neighbour's progress. Most steps are
/// reported at once.
pub(crate) const MERGE_INTERVAL: Duration = Duration::from_millis(50);

/// The longest time for which a merge freezes a region while one of its peers does not answer: clients wait meanwhile.
pub(crate) const MERGE_FROZEN_MAX: Duration = Duration::from_secs(1);

/// The longest time for which a region that is to absorb its neighbour keeps its range and peers before the neighbour is
/// frozen: a store of both may be down.
pub(crate) const MERGE_WAIT_MAX: Duration = Duration::from_secs(5);

/// The time for which the trash keeps the data of a removed peer: enough for an operator to save the file.
pub(crate) const TRASH_KEPT: Duration = Duration::from_secs(3_600);

/// The trash takes at most this part of the free space above the reserve, so it hardly makes a store look full.
pub(crate) const TRASH_ROOM_PART: u64 = 4;

/// Bytes that upkeep copies to the trash in one round. Flushes and checks of the space wait for no more than this.
pub(crate) const TRASH_SLICE_BYTES: usize = 256 << 10;

/// Files that upkeep deletes from the trash in one round. Each costs an fsync, and after a start all expire together.
pub(crate) const TRASH_DELETIONS_MAX: usize = 64;

/// The time without a leader after which a peer asks the other stores whether the region still has it, and after which
/// an empty peer ends. Elections take far less, so a healthy cluster never asks.
pub(crate) const MEMBERSHIP_ASK_INTERVAL: Duration = Duration::from_secs(5);

/// The time without a leader after which a peer believes stores that its log does not name. An ordinary election ends sooner.
pub(crate) const STRANGER_WAIT: Duration = Duration::from_secs(3);

/// Peers that a peer remembers although its log does not name them, one for each store: far more than a region ever
/// has.
pub(crate) const CONTACTS_MAX: usize = 64;

/// Peers without data that one raft worker has at a time, 2 KiB each: a split that a store has not applied yet needs up
/// to [`SPLIT_CHILDREN_MAX`] of them. Further peers begin later, for leaders repeat their messages.
pub(crate) const PEERS_WITHOUT_DATA_MAX: usize = 4_096;

/// The time without a write after which a client's session expires, until placement has sent the cluster's setting.
pub(crate) const SESSION_LIFE: Duration = Duration::from_secs(600);

/// The interval at which an apply worker drops the sessions that no write has used since the last look. Reading them again
/// takes some microseconds.
pub(crate) const SESSIONS_LOOK_INTERVAL: Duration = Duration::from_secs(10);

/// Bytes of session rows that a split copies to its children in one batch.
pub(crate) const SESSION_COPY_BYTES: usize = 1 << 20;

/// The time for which a read waits until the replica has the state that its client names. A replica that is not behind
/// has it after the next message of its leader. Otherwise the client should ask another one soon.
pub(crate) const TOKEN_WAIT_MAX: Duration = Duration::from_millis(100);

/// The interval at which an apply worker looks for reads that have waited for [`TOKEN_WAIT_MAX`] or [`BARRIER_WAIT_MAX`].
pub(crate) const TOKEN_LOOK_INTERVAL: Duration = Duration::from_millis(25);

/// The time for which a follower lets a transactional read wait for its barrier and the barrier's index. That covers a commit on
/// a slow disk, and leaves the client time to ask the leader.
pub(crate) const BARRIER_WAIT_MAX: Duration = Duration::from_secs(1);

/// Reads that may wait for the read index of one region, for one entry, or for the barriers or confirmations of one read worker.
pub(crate) const WAITING_READS_MAX: usize = 65_536;

/// Reads that a worker begins in one round: a few milliseconds, if they are single gets.
pub(crate) const READS_PER_ROUND_MAX: usize = 1_024;

/// Reads that may wait for a worker while an overload lasts: it begins them in a few rounds.
pub(crate) const READS_WAITING_AMPLE: usize = 4 * READS_PER_ROUND_MAX;

/// A read that has cost this much goes to a disk reader, and takes turns with others: in bytes, see [`kv::read::Budget`]. Pages
/// of a hundred pairs stay below it.
pub(crate) const SHORT_READ_BYTES: usize = 64 << 10;

/// The gets in a row that miss the block cache before a read worker expects the next one to miss too.
pub(crate) const MISSES_BEFORE_GUESSING: u64 = 8;

/// From then on it tries one of this many gets itself.
pub(crate) const MISSES_PER_TRY: u64 = 16;

/// The cost of the reads of a disk reader in one round, and that of the reads that a read worker begins in one: a few milliseconds.
pub(crate) const READ_SLICE_BYTES: usize = 1 << 20;

/// Reads of one disk reader that are under way at one time; each holds a part of its answer.
pub(crate) const LONG_READS_MAX: usize = 1_024;

/// A long read that is not finished after this is refused: as long as its snapshot exists, the engine cannot drop old
/// values. Stock clients wait for 20 s at the most.
pub(crate) const LONG_READ_TIME_MAX: Duration = Duration::from_secs(30);

/// The work of a failed read that each part of its region gets. It leaves a retry time to wait behind other reads.
pub(crate) const WAYPOINT_WORK_TIME: Duration = Duration::from_secs(5);

/// The sixteenths of the ledger's limit that a long read may gather. A single answer may have nine: the rest is for
/// the last slice, and for the messages around the pairs.
pub(crate) const ANSWER_SIXTEENTHS: u64 = 7;

/// Keys that the sizer remembers while it counts a region. The parts then differ from equal ones by a thousandth of the
/// region, and keys of the greatest length take 16 MiB.
pub(crate) const SAMPLED_KEYS_MAX: usize = 2_048;

/// The most parts for which a caller may request keys. The sizer remembers at least four times as many keys, so that
/// the parts are about equal.
pub(crate) const COUNT_PARTS_MAX: u64 = 256;

/// The most parts into which a region that is too large is divided at once. Their keys fit into one entry, whatever
/// their length, and parts that are still too large are divided again.
pub(crate) const SPLIT_PARTS_MAX: u64 = 32;

/// The budget of one slice of the sizer, in bytes: a few milliseconds, and at most 4,096 rows.
pub(crate) const COUNT_SLICE_BYTES: usize = 1 << 20;

/// The bytes beyond a region's estimate from which its count takes no more rests.
pub(crate) const COUNT_EXCESS_BYTES: u64 = 16 << 20;

/// Callers that may wait for a region to be counted. Beyond it the answer is `Busy`.
pub(crate) const COUNTS_ASKED_MAX: usize = 1_024;

/// The time after which a caller retries if too many regions wait to be counted.
pub(crate) const COUNT_RETRY_AFTER: Duration = Duration::from_millis(100);

/// The written bytes from which an estimate that has doubled is refined. Placement tolerates four times as much between stores.
pub(crate) const RECOUNT_WRITTEN_BYTES_MIN: u64 = 4 << 20;

/// The shortest time between two counts of a region that only refine its size.
pub(crate) const RECOUNT_INTERVAL: Duration = Duration::from_secs(60);

/// The time until the leader of a region that is too large repeats its report to placement; twice as long each time.
pub(crate) const SPLIT_REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// The most reports to placement that a region is too large. After that the region is counted again.
pub(crate) const SPLIT_REPORT_COUNT_MAX: u32 = 6;

/// A store may be declared lost, and a leader be forced without it, after it has been silent for this long. A store
/// that lives sends heartbeats many times as often, and a promise to a leader has ended by then.
pub(crate) const LOST_AFTER: Duration = Duration::from_secs(10);

/// A raft worker warns of messages with implausible terms at most this often: one faulty store can send thousands a
/// second.
pub(crate) const TERM_WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The interval at which an apply worker checks whether a postponed count of a region is due.
pub(crate) const COUNT_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Stores outside its region that a peer without a leader asks about its membership at one time, each time other ones.
pub(crate) const OTHER_STORES_ASKED_MAX: usize = 4;

/// The interval at which an apply worker looks for regions with expired values.
pub(crate) const EXPIRY_LOOK_INTERVAL: Duration = Duration::from_secs(2);

/// The number of regions that an apply worker checks for expired values at a time: a few hundred microseconds.
pub(crate) const EXPIRY_LOOK_REGIONS_MAX: usize = 2_048;

/// The interval at which an apply worker with regions in feeds removes their expired values.
pub(crate) const TIMETABLE_LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The most expired values that an apply worker removes at a time from one region in a feed: a few milliseconds of apply.
pub(crate) const TIMETABLE_REMOVALS_MAX: usize = 1_024;

/// The interval at which an apply worker removes expired values while a region in a feed has more than
/// [`TIMETABLE_REMOVALS_MAX`].
pub(crate) const TIMETABLE_LOOK_INTERVAL_BEHIND: Duration = Duration::from_millis(50);

/// The time before a region's first expiry at which its timetable is filled, in milliseconds. Many regions may be due at once.
pub(crate) const TIMETABLE_LEAD_MS: u64 = 60_000;

/// The large timetables of a store share this part of the ledger's limit, beside the ledger.
pub(crate) const TIMETABLE_LEDGER_PART: u64 = 8;

/// The bytes that any timetable may have. They hold a few locks.
pub(crate) const TIMETABLE_BYTES_MIN: usize = 4 << 10;

/// The time for which a store's time must have stayed ahead before values are removed by it. An operator has this long to
/// correct clocks that have all jumped.
pub(crate) const EXPIRY_CLOCK_WINDOW: Duration = Duration::from_secs(3_600);

/// The interval at which a store warns while compactions slow its writes.
pub(crate) const SLOWING_WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The time after which a store drops a backup snapshot that nobody has used. An interrupted backup that is repeated within it
/// keeps its cut.
pub(crate) const BACKUP_SNAPSHOT_LEASE: Duration = Duration::from_secs(10 * 60);

/// The most backup snapshots of a store: a backup and an export, and what interrupted ones have left. Each keeps two write
/// buffers in memory.
pub(crate) const BACKUP_SNAPSHOTS_MAX: usize = 4;

/// The longest wait of a request for a lock. Its client then checks whether the holder still lives, and asks again.
pub(crate) const LOCK_WAIT_MAX: Duration = Duration::from_secs(1);

/// The locks that one step of a request without keys looks at. Their keys fit into a command.
pub(crate) const RESOLVED_KEYS_MAX: u32 = 256;

/// The time for which a store remembers a push. The lock resolver repeats it each second while the transaction has locks.
pub(crate) const PUSH_LIFE_MS: u64 = 30_000;

/// The interval at which the collector looks for regions that it has not searched since the safe point moved.
pub(crate) const COLLECT_LOOK_INTERVAL: Duration = Duration::from_secs(10);

/// The time for which a transaction keeps its place in the queue of a key while it asks again: two long round trips.
pub(crate) const PLACE_KEPT_FOR: Duration = Duration::from_millis(500);

/// The number of transactions whose conflicts an apply worker remembers, to know those that ask again.
pub(crate) const CONFLICTS_KEPT_MAX: usize = 4_096;

/// The time from a scan that has passed deletions until they are archived. Transactions that began before them then pay for the
/// whole archive in each scan, and few last so long. Reports of expired values are gathered for the same time.
pub(crate) const ARCHIVE_AFTER: Duration = Duration::from_secs(3);

/// The time over which a store averages the fsyncs of its log.
pub(crate) const SYNC_WINDOW: Duration = Duration::from_secs(1);

/// A disk whose fsyncs take less is never slow: clients hardly notice them.
pub(crate) const SLOW_SYNC_MICROS_MIN: u32 = 30_000;

/// A read that takes less says nothing about the disk: its thread may have waited for a processor.
pub(crate) const SLOW_READ_MIN: Duration = Duration::from_millis(500);

/// A slow disk or link takes at least this many times as long as the median of the other stores.
pub(crate) const SLOW_FACTOR: u32 = 5;

/// The windows in a row after which a disk counts as slow, and as well again. One flush of the data must not move leaders.
pub(crate) const SLOW_AFTER_WINDOWS: u32 = 3;
pub(crate) const WELL_AFTER_WINDOWS: u32 = 5;

/// One of this many requests gives its key for the search of a region's middle. A prime follows no client's pattern.
pub(crate) const SAMPLE_STRIDE: u32 = 17;

/// The sampled keys that are kept of one region.
pub(crate) const SAMPLES_MAX: usize = 64;

/// The age of an engine snapshot from which a transfer or a digest reads its remaining rows without a rest. The snapshot keeps
/// the replaced values of all regions on the disk.
pub(crate) const ENGINE_SNAPSHOT_OVERDUE: Duration = Duration::from_secs(20);

/// Digests that wait for the scrubber. Each keeps an engine snapshot, and placement compares no more regions at a time.
pub(crate) const DIGESTS_WAITING_MAX: usize = 32;

/// The mean time for a slice of the scrub's check of files, with its rest: half of what placement waits for a mebibyte.
pub(crate) const SCRUB_SLICE_TIME_MAX: Duration = Duration::from_millis(500);

/// The time of a thread that all background jobs may take together, in per cent and for each raft worker.
pub(crate) const BACKGROUND_PERCENT: u32 = 100;

/// The time of a thread that all background jobs may take together while clients wait, in per cent and for each raft
/// worker.
pub(crate) const BACKGROUND_PERCENT_BUSY: u32 = 25;

/// Each job's name, its least share in per cent, and its longest rest. Jobs that must keep up with the writes get more. A rest is
/// shorter than the timeout of the job's caller. A slice of the engine is a whole compaction.
pub(crate) const BACKGROUND_JOBS: [(&str, u32, Duration); 8] = [
    ("scrub", 4, Duration::from_secs(2)),
    ("sizes", 3, Duration::from_secs(1)),
    ("expiry", 8, Duration::from_secs(1)),
    ("versions", 12, Duration::from_secs(1)),
    ("reclaim", 5, Duration::from_secs(60)),
    ("snapshots", 5, Duration::from_millis(500)),
    ("backup", 5, Duration::from_secs(1)),
    ("trash", 5, Duration::from_millis(500)),
];

/// The wait of a request on its store that shrinks the budget: longer than an fsync or a read of a disk that has no queue.
pub(crate) const CLIENT_WAIT_LONG: Duration = Duration::from_millis(20);

/// The time for which such a wait counts, and for which a job keeps its share after its rest.
pub(crate) const BACKGROUND_MEMORY: Duration = Duration::from_secs(1);

/// The time over which a metric shows the jobs' shares.
pub(crate) const BACKGROUND_WINDOW: Duration = Duration::from_secs(5);

/// Different errors about corruption that a store remembers. It finds the files of later ones again after their repair.
pub(crate) const CORRUPTION_ERRORS_MAX: usize = 64;

/// The interval at which a store with feeds fetches a timestamp. It tells the age of journal rows, and
/// placement takes a long pause for a jump of its clock.
pub(crate) const JOURNAL_CLOCK_INTERVAL: Duration = Duration::from_millis(100);

/// The interval at which such a store looks for regions that lack a feed, and for journals to trim.
pub(crate) const JOURNAL_LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The anchors that a store's surveys of its journals read on average. Each write leaves a version of a head, so a busy anchor costs a
/// seek in every file of level 0, and watches wait meanwhile.
pub(crate) const SURVEYED_ANCHORS_PER_SECOND: usize = 256;

/// The regions to which one look proposes the list of feeds. Each of them wakes.
pub(crate) const FEED_PROPOSALS_MAX: usize = 2_048;

/// The most bytes in a region's journal, unless a watch is held back, so that its snapshots stay short.
pub(crate) const JOURNAL_BYTES_MAX: u64 = 256 << 20;
/// The part of a store's space that all journals may take.
pub(crate) const JOURNALS_DISK_PART: u64 = 10;

/// The part of its life or size by which a journal is trimmed at once, because each range deletion empties the write buffers.
pub(crate) const TRIM_PART: u32 = 8;

/// The rows that one look counts, and the anchors that it trims. Watches wait for the first, and writes for the second.
pub(crate) const TRIM_ROWS_MAX: usize = 32_768;
pub(crate) const TRIMS_MAX: usize = 128;

/// The pause for each trimmed anchor, unless the disk is full. The journals of a feed grow old together, and the engine flushes
/// after 200 range deletions.
pub(crate) const TRIM_PAUSE: Duration = Duration::from_millis(8);

/// The pause before the next look if work is left, and before a call looks for a confirmed leadership again.
pub(crate) const JOURNAL_PAUSE: Duration = Duration::from_millis(50);

/// The longest wait of a watch's call, for a change or for that confirmation. It is also the interval of an idle watch's marks.
pub(crate) const JOURNAL_WAIT_MAX: Duration = Duration::from_secs(1);

/// The bytes that a store reads ahead under each anchor, for a watch that is behind: a block of the engine.
pub(crate) const BACKLOG_ANCHOR_BYTES: usize = 16 << 10;
/// The part of the ledger's limit that the rows may take which are read ahead for all watches.
pub(crate) const BACKLOGS_LEDGER_PART: u64 = 16;
/// The time for which rows that were read ahead wait for their watch's next call.
pub(crate) const BACKLOG_LIFE: Duration = Duration::from_secs(10);

/// The calls that wait for a change, and the key ranges of which a store notes the changes. They come from the watches of all stores.
pub(crate) const JOURNAL_WAITERS_MAX: usize = 16_384;
/// The interval at which the store passes over them, and ends waits. The rounds of idle watches then share their confirmations.
pub(crate) const WATCHED_SWEEP_INTERVAL: Duration = Duration::from_millis(100);
/// The time for which it keeps such a range after the last call.
pub(crate) const WATCHED_LIFE: Duration = Duration::from_secs(10);

/// The least time for which a store keeps rows for a watch that is held back. It outlasts the watch's move to another store.
pub(crate) const HOLD_LIFE_MIN: Duration = Duration::from_secs(30);
/// The time for which it keeps all rows after its start. Consumers are back by then.
pub(crate) const HOLD_AFTER_START: Duration = Duration::from_mins(2);
/// The time after its last call for which a watch counts as held back.
pub(crate) const HOLD_REPORTED_FOR: Duration = Duration::from_secs(10);
/// The holds that a store tells apart. Further ones are joined, and so keep some rows for longer.
pub(crate) const HOLDS_MAX: usize = 16;

/// The most regions of a worker whose state stays in the processor's cache, so that prefetching it would only cost time.
pub(crate) const CACHED_REGIONS_MAX: usize = 48;

/// The most bytes of received entries with which a store's followers still gather committed ones. That is about 100,000 small
/// entries, so after a failover the new leaders are ready in a fraction of a second.
pub(crate) const GATHERED_BYTES_MAX: u64 = 12 << 20;

/// The time for which followers gather nothing after a step of a cut. The cut takes its snapshot well within it.
pub(crate) const GATHER_PAUSE: Duration = Duration::from_secs(1);

/// The most bytes of received entries that share one allocation. The last of them keeps all of it in memory.
pub(crate) const RECEIVED_BLOCK_BYTES: usize = 8 << 10;
