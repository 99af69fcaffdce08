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

use std::{collections::BTreeSet, pin::pin, time::Duration};

use futures::{
    StreamExt,
    future::{ready, select},
    stream::FuturesUnordered,
};
use types::{
    Instant, KeyRange, StoreId,
    feed::{Change, JournalAnswer, JournalCall, JournalStep, Position, RowPage, WatchError},
    txn::Timestamp,
};

use self::{
    cover::cover,
    limits::{AWAIT_MAX, CHANGE_PAUSE, PAGE_BYTES, RETRY_PAUSE, ROUND_PAUSE, ROUND_PAUSE_MAX, STALL_MAX},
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

    fn room(&self) -> impl Future<Output = Result<Self::Room, String>>;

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
}

impl Watcher {
    /// Returns a watch of stored keys, which lie in the feed.
    #[must_use]
    pub fn new(feed_id: u64, keys: KeyRange, after: Option<Position>) -> Watcher {
        let (resolved, newest, leaders, took, change_count) = Default::default();
        Watcher { feed_id, keys, after, resolved, newest, leaders, took, change_count }
    }

    /// Returns the next changes, and the position after them. A watch without a position first returns the one at which it begins.
    /// Nothing is lost if the future is dropped, or after an error.
    pub async fn next(&mut self, stores: &impl Stores) -> Result<(Vec<Change>, Position), WatchError> {
        let (changes, position) = match self.after {
            None => (Vec::new(), self.begin(stores).await?),
            Some(after) => {
                if self.resolved <= after {
                    self.rest(stores, after).await;
                    self.resolve_beyond(stores, after).await?;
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

    async fn resolve_beyond(&mut self, stores: &impl Stores, after: Position) -> Result<(), WatchError> {
        let (deadline, mut pause) = (stores.now() + STALL_MAX, ROUND_PAUSE);
        loop {
            let stall = match stores.timestamp().await {
                Ok(ts) => held_back_by(self.resolve(stores, ts, deadline).await?),
                Err(cause) => no_timestamp(cause),
            };
            if self.resolved > after {
                return Ok(());
            }
            stores.sleep(pause).await;
            pause = (2 * pause).min(4 * RETRY_PAUSE);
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
        let call = self.call(JournalStep::Resolve, Position::default(), Position::end_of(ts));
        let (began, mut least, mut newest) =
            (stores.now(), (call.upto, Timestamp::ZERO), Position::default());
        let take = |answer: JournalAnswer| {
            least = least.min((answer.upto, answer.lock_ts));
            newest = newest.max(answer.newest);
        };
        self.leaders = cover(stores, &self.leaders, call, deadline, take).await?;
        (self.resolved, self.newest, self.took) = (least.0, newest, stores.now().since(began));
        Ok(least.1)
    }

    async fn read(
        &mut self,
        stores: &impl Stores,
        after: Position,
    ) -> Result<(Vec<Change>, Position), WatchError> {
        let _room = stores.room().await.map_err(WatchError::Unavailable)?;
        let (mut page, mut floor) = (RowPage::new(self.resolved, PAGE_BYTES), Position::default());
        let take = |answer: JournalAnswer| {
            floor = floor.max(answer.floor);
            page.end_at(answer.upto);
            answer.rows.into_iter().for_each(|row| page.insert(row));
        };
        let call = self.call(JournalStep::Read, after, self.resolved);
        self.leaders = cover(stores, &self.leaders, call, stores.now() + STALL_MAX, take).await?;
        if floor > after {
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
        let (feed_id, bytes_max) = (self.feed_id, (PAGE_BYTES / self.leaders.len().max(1)) as u64);
        JournalCall {
            step,
            feed_id,
            keys: self.keys.clone(),
            part: self.keys.clone(),
            after,
            upto,
            bytes_max,
        }
    }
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
