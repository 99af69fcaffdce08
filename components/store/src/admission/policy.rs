//! The admission policy: every rule by which a store chooses among more requests than it can carry out.
//!
//! The requests that an overloaded store carries out should be those whose clients still wait, and the other clients should
//! soon get a refusal:
//!
//! - *Requests wait before they are begun.* A write in the log has to be carried out, however late. So a queue gives out one
//!   *batch* at a time, and none while the requests under way are many or old.
//! - *No request waits for long.* After [`QUEUE_TIME_MAX`] it is refused. That is safe, for nothing has happened.
//! - *The newest go first once the queue is slow.* If the oldest went first, each request would be begun just before its time
//!   is up. Requests that wait at the same time are concurrent, so any order of them is linearizable.
//! - *A slow queue holds one batch.* Then it is *overloaded*, and new requests are refused at once. With the newest first, the
//!   oldest would wait in vain, and a late refusal costs time that others need.
//! - *Small requests pass large ones.* They hardly lengthen a batch, so a client with large values shuts out no other.
//! - *Small requests of light clients pass an overload.* A client with a few pending requests would else compete with
//!   thousands for each free place, and lose for seconds.
//! - *The placement group is exempt.* The cluster needs it most when it is overloaded.
//!
//! The policy holds no request and reads no clock. A queue owns one [`Policy`], describes its requests as [`Waiting`], and
//! carries out the answers. Another kind of queue needs only its [`Bounds`]. The scripts in `testdata/` show each rule.

use std::time::Duration;

use types::{Instant, RegionId};

use crate::limits::{
    APPLY_SLOW_AFTER, BATCH_BYTES_MAX, BATCH_WRITES_MAX, LIGHT_PENDING_MAX, QUEUE_SLOW_AFTER, QUEUE_TIME_MAX,
    READS_PER_ROUND_MAX, READS_WAITING_AMPLE, SMALL_WRITE_BYTES_MAX, WAITING_BYTES_MAX,
};

/// The rules for one queue, and what they remember of it.
pub(crate) struct Policy {
    bounds: &'static Bounds,
    /// The last time at which the requests waited for another reason than load.
    paused_at: Instant,
    /// Until this time an overload counts as lasting.
    overloaded_until: Instant,
    is_light_batch: bool,
}

/// The numbers of requests in which kinds of queues differ.
pub(crate) struct Bounds {
    /// The most requests of one batch.
    batch_count: usize,
    /// The length at which a slow queue is full.
    slow_count: usize,
    /// The length at which a queue that is not slow is full, while an overload lasts. Without this bound the queue would take
    /// every request for another [`QUEUE_SLOW_AFTER`] each time that it has drained.
    lasting_count: usize,
}

impl Bounds {
    /// The bounds of a region's writes.
    pub(crate) const WRITES: Bounds = Bounds {
        batch_count: BATCH_WRITES_MAX,
        slow_count: BATCH_WRITES_MAX,
        lasting_count: BATCH_WRITES_MAX,
    };

    /// The bounds of a worker's reads. They are judged after the worker's batch, and are too many if the next one leaves some.
    pub(crate) const READS: Bounds = Bounds {
        batch_count: READS_PER_ROUND_MAX,
        slow_count: READS_PER_ROUND_MAX + 1,
        lasting_count: READS_WAITING_AMPLE + 1,
    };
}

/// The facts about requests that are not begun.
#[derive(Clone, Copy)]
pub(crate) struct Waiting {
    pub(crate) count: usize,
    /// Zero for requests whose size does not matter.
    pub(crate) size_bytes: usize,
    /// The arrival of the oldest.
    pub(crate) since: Option<Instant>,
    /// The answer of [`is_exempt`] for their region.
    pub(crate) is_exempt: bool,
}

/// The facts about requests that are begun and have not ended.
#[derive(Clone, Copy)]
pub(crate) struct UnderWay {
    pub(crate) count: usize,
    pub(crate) size_bytes: usize,
    /// The beginning of the oldest.
    pub(crate) since: Option<Instant>,
}

/// The new requests that a queue refuses at once, because it could not begin them in time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Overload {
    #[default]
    None,
    /// Those that are not small.
    Large,
    /// All after the next N, except the small ones of light clients. The store counts them where they arrive, because a busy
    /// worker would notice a full queue only after thousands more.
    Beyond(u16),
}

/// The requests that a queue gives out next.
#[derive(Clone, Copy)]
pub(crate) enum NextBatch {
    None,
    All,
    /// [`Policy::count_of_batch`] requests from one end, and those of the rest that pass.
    Part(Order, Passing),
    Only(Passing),
}

/// The end of a queue from which requests are taken.
#[derive(Clone, Copy)]
pub(crate) enum Order {
    OldestFirst,
    NewestFirst,
}

/// The requests that need not wait for the others: at most [`Policy::batch_count`] at a time.
#[derive(Clone, Copy)]
pub(crate) enum Passing {
    Small,
    SmallOfLightClients,
}

/// Returns whether a client with this many pending requests is light: it causes no overload, so it is served during one.
#[must_use]
pub fn is_light_client(pending_count: usize) -> bool {
    pending_count <= LIGHT_PENDING_MAX
}

/// Returns whether the requests of a region are served in order, however long they wait.
pub(crate) fn is_exempt(region_id: RegionId) -> bool {
    region_id == RegionId::PLACEMENT
}

/// Returns the time from which a client has no use for an answer.
pub(crate) fn awaited_until(arrived: Instant, timeout: Option<Duration>) -> Instant {
    timeout.map_or(Instant::MAX, |timeout| arrived + timeout)
}

/// Returns whether a client's requests are refused whatever their size, so that nobody needs to decode them.
pub(crate) fn refuses_unseen(is_light: bool, overload: impl FnOnce() -> Overload) -> bool {
    !is_light && overload() == Overload::FULL
}

fn is_small(size_bytes: usize) -> bool {
    size_bytes <= SMALL_WRITE_BYTES_MAX
}

impl Policy {
    pub(crate) fn new(bounds: &'static Bounds) -> Policy {
        Policy { bounds, paused_at: Instant::ZERO, overloaded_until: Instant::ZERO, is_light_batch: false }
    }

    /// Returns the new requests to refuse until the next call.
    pub(crate) fn judge_overload(&mut self, now: Instant, waiting: Waiting) -> Overload {
        let full_count = if waiting.is_exempt {
            return Overload::None;
        } else if waiting.since.is_some_and(|since| now.since(since.max(self.paused_at)) >= QUEUE_SLOW_AFTER)
        {
            self.bounds.slow_count
        } else if now < self.overloaded_until {
            self.bounds.lasting_count
        } else {
            return Overload::None;
        };
        let room = full_count.saturating_sub(waiting.count);
        let overload = if room == 0 {
            Overload::FULL
        } else if waiting.size_bytes > BATCH_BYTES_MAX {
            Overload::Large
        } else {
            return Overload::Beyond(u16::try_from(room).unwrap_or(u16::MAX));
        };
        self.overloaded_until = now + QUEUE_TIME_MAX;
        overload
    }

    /// Returns the time at which the oldest request has waited for too long.
    pub(crate) fn deadline(&self, waiting: Waiting) -> Instant {
        match waiting.since {
            Some(since) if !waiting.is_exempt => since.max(self.paused_at) + QUEUE_TIME_MAX,
            Some(_) | None => Instant::MAX,
        }
    }

    /// Notes that the requests wait for an event that is near, such as the end of a hand-over. The time until now neither
    /// makes them late nor overloads the queue.
    pub(crate) fn pause(&mut self, now: Instant) {
        self.paused_at = now;
    }

    /// Chooses the next batch. A second batch may follow a first one, so that the stores write one while they apply the other.
    /// Age alone would be no bound: in that time a fast disk takes more than an applier carries out in a second.
    pub(crate) fn next_batch(&self, now: Instant, waiting: Waiting, under_way: UnderWay) -> NextBatch {
        let is_few = waiting.count <= self.bounds.batch_count;
        let passing = if is_few { Passing::Small } else { Passing::SmallOfLightClients };
        if !waiting.is_exempt {
            if under_way.count > self.bounds.batch_count {
                return NextBatch::None;
            } else if under_way.size_bytes > BATCH_BYTES_MAX {
                return NextBatch::Only(passing);
            } else if under_way.since.is_some_and(|since| now.since(since) >= APPLY_SLOW_AFTER) {
                return NextBatch::None;
            }
        }
        if is_few && waiting.size_bytes <= BATCH_BYTES_MAX {
            return NextBatch::All;
        }
        NextBatch::Part(waiting.order(now), passing)
    }

    /// Returns the most requests of one batch.
    pub(crate) fn batch_count(&self) -> usize {
        self.bounds.batch_count
    }

    /// Returns how many requests with these sizes make one batch: at least one.
    pub(crate) fn count_of_batch(&self, sizes: impl Iterator<Item = usize>) -> usize {
        let mut batch_bytes = 0;
        let fits = |size_bytes: &usize| {
            batch_bytes += size_bytes;
            batch_bytes <= BATCH_BYTES_MAX
        };
        sizes.take(self.bounds.batch_count).take_while(fits).count().max(1)
    }

    /// Returns whether a light client is next, for a queue that gives out single requests. Light clients and the others
    /// alternate, so that neither kind shuts out the other.
    pub(crate) fn is_light_next(&mut self, light: Waiting, others: Waiting) -> bool {
        self.is_light_batch = !self.is_light_batch;
        others.count == 0 || (self.is_light_batch && light.count > 0)
    }
}

impl Waiting {
    /// Returns whether the bytes of another request may join these. Small requests have room beyond that of large ones.
    pub(crate) fn has_room_for(self, size_bytes: usize) -> bool {
        let room_for_small = if is_small(size_bytes) { BATCH_BYTES_MAX } else { 0 };
        self.count == 0 || self.size_bytes + size_bytes <= WAITING_BYTES_MAX + room_for_small
    }

    pub(crate) fn order(self, now: Instant) -> Order {
        let is_slow = self.since.is_some_and(|since| now.since(since) >= QUEUE_SLOW_AFTER);
        if is_slow && !self.is_exempt { Order::NewestFirst } else { Order::OldestFirst }
    }
}

impl Overload {
    pub(crate) const FULL: Overload = Overload::Beyond(0);

    /// Returns the overload that a region's requests meet in a queue that it shares with other regions.
    pub(crate) fn of_shared_queue(is_full: bool, region_id: RegionId) -> Overload {
        if is_full && !is_exempt(region_id) { Overload::FULL } else { Overload::None }
    }

    /// Counts requests that arrive together, and returns the overload that applies to all of them.
    pub(crate) fn arrive(&mut self, count: usize) -> Overload {
        let before = *self;
        if let Overload::Beyond(room) = self {
            *room = room.saturating_sub(u16::try_from(count).unwrap_or(u16::MAX));
        }
        before
    }

    /// Returns whether a new request is refused. Asks for its size only if that decides.
    pub(crate) fn refuses(self, is_light: bool, size_bytes: impl FnOnce() -> usize) -> bool {
        match self {
            Overload::None => false,
            Overload::Large => !is_small(size_bytes()),
            Overload::Beyond(room) => room == 0 && !(is_light && is_small(size_bytes())),
        }
    }
}

impl Passing {
    pub(crate) fn includes(self, is_light: bool, size_bytes: usize) -> bool {
        match self {
            Passing::Small => is_small(size_bytes),
            Passing::SmallOfLightClients => is_light && is_small(size_bytes),
        }
    }
}
