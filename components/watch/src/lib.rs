//! A watch: one ordered stream of changes from the journals of many regions (docs/internals/life-of-a-watch.md).
//!
//! ```text
//!   Await ──▶ a new timestamp ──▶ Resolve, until the answers cover the keys ──▶ Read, likewise, page by page ──▶ Changes
//! ```
//!
//! `Read` begins only when `Resolve` has covered all keys. Until then a merge and a split could still bring an older commit under
//! an anchor that was read already.
//!
//! The procedure is a future over the port [`Stores`], and needs no runtime. The store that serves a watch gives it gRPC, and the
//! simulator polls the same code under its faults. The crate must not know sockets, clocks, or the inside of a store.

mod cover;
pub mod limits;
mod recall;

use std::{collections::BTreeSet, pin::pin, time::Duration};

use futures::{
    StreamExt,
    future::{Either, join_all, ready, select},
    stream::FuturesUnordered,
};
use types::{
    Backoff, Instant, KeyRange, StoreId,
    feed::{Change, JournalAnswer, JournalCall, JournalStep, Position, RowPage, WatchError},
    txn::Timestamp,
};

use self::{
    cover::cover,
    limits::{
        AWAIT_MAX, CHANGE_PAUSE, HOLD_INTERVAL, PAGE_BYTES, RETRY_PAUSE, ROUND_PAUSE, ROUND_PAUSE_MAX,
        STALL_MAX,
    },
    recall::recall,
};

/// The stores of a cluster, and the time.
pub trait Stores {
    /// The permission to hold a page in memory.
    type Room;

    fn ids(&self) -> Vec<StoreId>;

    /// Returns a new timestamp of placement, or within seconds the reason why there is none.
    fn timestamp(&self) -> impl Future<Output = Result<Timestamp, String>>;

    /// It may never return.
    fn ask(
        &self,
        store_id: StoreId,
        call: JournalCall,
    ) -> impl Future<Output = Result<JournalAnswer, String>>;

    /// Waits for the room of a page. Returns it with the size of that page, which is less than `wanted_bytes` if memory is short.
    fn room(&self, wanted_bytes: usize) -> impl Future<Output = (Self::Room, usize)>;

    fn now(&self) -> Instant;

    fn sleep(&self, time: Duration) -> impl Future<Output = ()>;
}

/// The state of one watch. Stores need none for it.
pub struct Watcher {
    feed_id: u64,
    keys: KeyRange,
    /// All changes up to here are delivered. `None`: the watch has not begun.
    after: Option<Position>,
    /// No further change can appear up to here, and none of those lies after `newest`.
    resolved: Position,
    newest: Position,
    /// The stores that have covered some keys last time.
    leaders: BTreeSet<StoreId>,
    /// The time that the last `Resolve` has taken, and the number of changes since.
    took: Duration,
    change_count: usize,
    /// The distance of `resolved` from its timestamp, and the time from which the stores are told of a large one again.
    lag: Duration,
    next_hold: Instant,
    page_bytes: usize,
}

impl Watcher {
    /// Returns a watch of stored keys, which lie in the feed.
    #[must_use]
    pub fn new(feed_id: u64, keys: KeyRange, after: Option<Position>) -> Watcher {
        let (resolved, newest, leaders, took, change_count, lag, next_hold) = Default::default();
        let page_bytes = PAGE_BYTES;
        Watcher {
            feed_id,
            keys,
            after,
            resolved,
            newest,
            leaders,
            took,
            change_count,
            lag,
            next_hold,
            page_bytes,
        }
    }

    /// Bounds the rows of the next answers. An answer has at least one row, and never more than [`PAGE_BYTES`] of them.
    pub fn limit_pages(&mut self, bytes_max: usize) {
        self.page_bytes = bytes_max.min(PAGE_BYTES);
    }

    /// Returns the position up to which all changes are delivered.
    #[must_use]
    pub fn position(&self) -> Option<Position> {
        self.after
    }

    /// Goes back to an earlier [position](Watcher::position), because the caller has dropped the changes since.
    pub fn rewind(&mut self, after: Option<Position>) {
        self.after = self.after.min(after);
    }

    /// Returns the next changes, and the position after them. A watch without a position first returns the one at which it begins.
    /// Nothing is lost if the future is dropped, or after an error.
    pub async fn next(&mut self, stores: &impl Stores) -> Result<(Vec<Change>, Position), WatchError> {
        let (changes, position) = match self.after {
            None => (Vec::new(), self.begin(stores).await?),
            Some(after) => {
                if self.resolved <= after {
                    self.rest(stores, after).await;
                    self.resolve_or_hold(stores, after).await?;
                }
                if self.newest > after {
                    self.read(stores, after).await?
                } else {
                    (Vec::new(), self.resolved)
                }
            }
        };
        assert!(Some(position) > self.after, "a watch moves forward");
        self.after = Some(position);
        self.change_count += changes.len();
        Ok((changes, position))
    }

    /// Returns a position after which every change is recorded, and up to which every change is visible to reads.
    async fn begin(&mut self, stores: &impl Stores) -> Result<Position, WatchError> {
        // This shows that every region has the feed. A commit from before that has no higher timestamp than the next one.
        self.resolve_beyond(stores, Position::default()).await?;
        let first = Position::end_of(stores.timestamp().await.map_err(no_timestamp)?);
        self.resolve_beyond(stores, first).await?;
        Ok(first)
    }

    /// Pauses, so that a wide or busy watch leaves the stores time, and then waits for a change.
    async fn rest(&mut self, stores: &impl Stores, after: Position) {
        let change_count = u32::try_from(std::mem::take(&mut self.change_count)).unwrap_or(u32::MAX);
        stores
            .sleep(
                (CHANGE_PAUSE * change_count)
                    .clamp(ROUND_PAUSE, ROUND_PAUSE_MAX)
                    .max(self.took.min(AWAIT_MAX)),
            )
            .await;
        if self.newest <= after {
            let call = self.call(JournalStep::Await, after, after);
            let waits: FuturesUnordered<_> =
                self.leaders.iter().map(|id| stores.ask(*id, call.clone())).collect();
            let mut woken = waits.filter(|answer| ready(answer.is_ok()));
            select(woken.next(), pin!(stores.sleep(AWAIT_MAX))).await;
        }
    }

    /// Tells all stores meanwhile if the watch is held back. They would otherwise trim changes that no consumer could get yet.
    async fn resolve_or_hold(&mut self, stores: &impl Stores, after: Position) -> Result<(), WatchError> {
        let call = self.call(JournalStep::Hold, after, after);
        let holding = async {
            loop {
                stores.sleep(HOLD_INTERVAL).await;
                hold(stores, &call).await;
            }
        };
        let Either::Left((result, _)) = select(pin!(self.resolve_beyond(stores, after)), pin!(holding)).await;
        result?;
        // Behind long transactions that overlap, a watch moves on all the time, and still lags.
        if self.lag > HOLD_INTERVAL && self.next_hold <= stores.now() {
            hold(stores, &JournalCall { after: self.resolved, ..call }).await;
            self.next_hold = stores.now() + HOLD_INTERVAL;
        }
        Ok(())
    }

    async fn resolve_beyond(&mut self, stores: &impl Stores, after: Position) -> Result<(), WatchError> {
        let (deadline, mut backoff) = (stores.now() + STALL_MAX, Backoff::new(ROUND_PAUSE, 4 * RETRY_PAUSE));
        loop {
            let stall = match stores.timestamp().await {
                Ok(ts) => held_back_by(self.resolve(stores, ts, deadline).await?),
                Err(cause) => no_timestamp(cause),
            };
            if self.resolved > after {
                return Ok(());
            }
            stores.sleep(backoff.pause()).await;
            // A last attempt would fail for lack of time, and hide the cause.
            if stores.now() + AWAIT_MAX >= deadline {
                return Err(stall);
            }
        }
    }

    /// Returns the start of the transaction that keeps `ts` from being resolved, or zero.
    async fn resolve(
        &mut self,
        stores: &impl Stores,
        ts: Timestamp,
        deadline: Instant,
    ) -> Result<Timestamp, WatchError> {
        let call = self.call(JournalStep::Resolve, self.after.unwrap_or_default(), Position::end_of(ts));
        let (began, mut least, mut newest) =
            (stores.now(), (call.upto, Timestamp::ZERO), Position::default());
        let take = |answer: JournalAnswer| {
            least = least.min((answer.upto, answer.lock_ts));
            newest = newest.max(answer.newest);
        };
        self.leaders = cover(stores, &self.leaders, call, deadline, take).await?;
        (self.resolved, self.newest, self.took) = (least.0, newest, stores.now().since(began));
        self.lag = Duration::from_millis(ts.time().0.saturating_sub(least.0.ts.time().0));
        Ok(least.1)
    }

    async fn read(
        &mut self,
        stores: &impl Stores,
        after: Position,
    ) -> Result<(Vec<Change>, Position), WatchError> {
        let (_room, page_bytes) = stores.room(self.page_bytes).await;
        let mut page = RowPage::new(self.resolved, page_bytes);
        let mut fill = |answer: JournalAnswer| {
            page.end_at(answer.upto);
            answer.rows.into_iter().for_each(|row| page.insert(row));
        };
        let (mut floor, mut trimmed, mut is_gone) = (Position::default(), Vec::new(), false);
        let take = |mut answer: JournalAnswer| {
            floor = floor.max(answer.floor);
            // Below cluster version 5 a leader names no other replicas.
            is_gone |= answer.floor > after && answer.trimmed.is_empty();
            trimmed.append(&mut answer.trimmed);
            fill(answer);
        };
        let bytes_max = (page_bytes / self.leaders.len().max(1)) as u64;
        let call = JournalCall { bytes_max, ..self.call(JournalStep::Read, after, self.resolved) };
        self.leaders = cover(stores, &self.leaders, call.clone(), stores.now() + STALL_MAX, take).await?;
        if is_gone || !recall(stores, call, trimmed, fill).await? {
            return Err(WatchError::FellBehind(format!(
                "the watch has fallen behind: its cursor is at timestamp {}, and changes up to {} are no longer kept",
                after.ts, floor.ts
            )));
        }
        let upto = page.upto();
        let rows: Option<Vec<_>> = page.into_rows().map(|row| row.changes(&self.keys)).collect();
        let malformed = || WatchError::Unavailable("a store has sent a malformed page".to_owned());
        Ok((rows.filter(|_| upto > after).ok_or_else(malformed)?.into_iter().flatten().collect(), upto))
    }

    fn call(&self, step: JournalStep, after: Position, upto: Position) -> JournalCall {
        let (feed_id, keys) = (self.feed_id, self.keys.clone());
        JournalCall {
            step,
            feed_id,
            part: keys.clone(),
            keys,
            after,
            upto,
            bytes_max: 0,
            trimmed: Vec::new(),
        }
    }
}

/// Sends a `Hold` to all stores, because a follower may lead by the time at which the watch goes on.
async fn hold(stores: &impl Stores, call: &JournalCall) {
    let calls = join_all(stores.ids().into_iter().map(|id| stores.ask(id, call.clone())));
    select(calls, pin!(stores.sleep(HOLD_INTERVAL))).await;
}

fn no_timestamp(cause: impl std::fmt::Display) -> WatchError {
    WatchError::Unavailable(format!("the watch waits for a timestamp of placement: {cause}"))
}

fn held_back_by(start_ts: Timestamp) -> WatchError {
    WatchError::Unavailable(match start_ts {
        Timestamp::ZERO => "the watch waits for a write that does not commit".to_owned(),
        _ => format!("the watch waits for a lock of transaction {start_ts}: `sheaf lock list` shows it"),
    })
}
