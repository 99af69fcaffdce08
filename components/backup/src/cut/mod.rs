//! A cut: one engine snapshot on each store, the *backup snapshot*, and the proof that these show all regions at one instant.
//!
//! | round | each store |
//! | --- | --- |
//! | `Hold` | stops proposing writes, for a time that follows the round trips. The command polls until the writes under way are applied |
//! | `Snapshot` | takes an engine snapshot |
//! | `Confirm` | reports the end of each peer's log |
//! | `Release` | proposes again, and lists the peers in its snapshot |
//!
//! A peer in a snapshot is *proven* if a majority of its voters report a log that ends at or before its applied index. A cut is
//! valid if proven peers cover all keys.
//!
//! # Proof
//!
//! Take an instant after the last accepted answer to `Snapshot`, and before the first `Confirm`. Everything in a snapshot was
//! applied before it. Everything that was committed before it is in the logs of a majority, and so in a proven peer. This needs no
//! clock and no absent store: the hold only makes a valid cut likely. `Release` is a round of its own, because the appends of a
//! leader that resumes would overtake the `Confirm` to its followers.
//!
//! A cut [per region](Guarantee::PerRegion) has no hold, and confirms first. Then a proven peer has everything that was
//! committed before the cut began, and perhaps more.
//!
//! The keys of transactions are read at one timestamp, which is [settled](Stores::settle) before the cut begins. So both kinds
//! of cut have every version up to it, and no lock needs a look.
//!
//! A cut is [whole](Cut::take_whole) if no restore of its keys was open before it, and placement's record is the same after it.

pub(crate) mod differences;
pub(crate) mod flaws;
mod judge;
pub(crate) mod reader;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    time::Duration,
};

use futures::future::{Either, join_all, select};
use serde::{Deserialize, Serialize};
use types::{BackupRead, CutReport, CutStep, KeyRange, Page, RegionId, Restores, StoreId, txn::Timestamp};

use self::flaws::Flaws;
use crate::{
    Error, Result, Stores,
    changes::Link,
    limits::{
        APPLY_WAIT, CUT_ATTEMPTS_MAX, CUT_PAUSE, DRAIN_GROWTH, DRAIN_MAX, DRAIN_POLL, READ_PASSES,
        READ_PAUSE, READ_TIMEOUT, ROUND_TRIP_MAX, ROUND_TRIP_NEAR, SNAPSHOT_TIMEOUT, STEP_TIMEOUT,
    },
    repository::encoded,
};

/// The moments that a cut shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Guarantee {
    /// All regions at one instant: with every write that was acknowledged before it, and none that began after it.
    OneInstant,
    /// Each region at a moment of its own, with every write that was acknowledged before the cut began.
    PerRegion,
}

/// A valid cut.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Cut {
    #[serde(rename = "pin_id")]
    cut_id: u64,
    /// The stores that may have the snapshot.
    stores: Vec<u64>,
    pub(crate) guarantee: Guarantee,
    /// The median of the stores' clocks.
    pub(crate) taken_at_millis: u64,
    /// The time for which writes waited, at most.
    pub(crate) held_millis: u64,
    /// The timestamp of transactions, or zero.
    #[serde(default)]
    pub(crate) ts: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) changes: Option<Link>,
    /// Ascending, without a gap.
    pub(crate) pieces: Vec<Piece>,
    /// The stores whose last read has failed. They are asked last.
    #[serde(skip)]
    failed: RefCell<BTreeSet<u64>>,
}

/// The keys that one region gives to a cut.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Piece {
    #[serde(with = "encoded::range")]
    pub(crate) range: KeyRange,
    region_id: u64,
    /// The name of the region's data: its id, its applied position, the timestamp of its transactions, and the mark of a dispute.
    pub(crate) state: String,
    /// The stores with a proven peer in this state.
    stores: Vec<u64>,
    /// An estimate.
    pub(crate) size_bytes: u64,
}

/// The answers to one round.
type Reports = BTreeMap<StoreId, CutReport>;

/// The rounds of one attempt.
struct Rounds<'a, S> {
    stores: &'a S,
    members: Vec<StoreId>,
    cut_id: u64,
}

impl Cut {
    /// Takes a cut that covers `range` at a time at which no restore has left its keys incomplete.
    pub(crate) async fn take_whole(
        stores: &impl Stores,
        range: &KeyRange,
        guarantee: Guarantee,
    ) -> Result<Cut> {
        for _ in 0..CUT_ATTEMPTS_MAX {
            let before = check_whole(stores, range).await?;
            let flaws = Flaws::fetch(stores, range).await?;
            let cut = Cut::take(stores, range, guarantee, &flaws).await?;
            let after = stores.restores().await;
            if after.as_ref().is_ok_and(|after| *after == before) {
                return Ok(cut);
            }
            cut.discard(stores).await;
            after?;
        }
        Err(Error::RestoreChanged)
    }

    /// Takes a cut that covers `range`.
    pub(crate) async fn take(
        stores: &impl Stores,
        range: &KeyRange,
        guarantee: Guarantee,
        flaws: &Flaws,
    ) -> Result<Cut> {
        let mut attempt = 1;
        loop {
            match Cut::attempt(stores, range, guarantee, flaws, attempt).await {
                Err(Error::NoCut { .. } | Error::Silent(_)) if attempt < CUT_ATTEMPTS_MAX => {}
                taken => return taken,
            }
            stores.sleep(CUT_PAUSE * attempt).await;
            attempt += 1;
        }
    }

    async fn attempt(
        stores: &impl Stores,
        range: &KeyRange,
        guarantee: Guarantee,
        flaws: &Flaws,
        number: u32,
    ) -> Result<Cut> {
        let all = stores.find().await?;
        let settled = stores.settle(range).await?;
        let mut rounds = Rounds { stores, members: all.clone(), cut_id: stores.draw_id() };
        rounds.drop_silent().await?;
        let delay = rounds.measure_delay().await;
        let began = stores.now();
        let (taken, confirmed, held) = match guarantee {
            Guarantee::OneInstant => {
                // The hold and the writes under way take a round trip each, and so do the snapshot and its confirmation.
                let slack = 2 * delay + DRAIN_GROWTH * (number - 1);
                let hold = (CutStep::HOLD_MIN + slack + 2 * delay).min(CutStep::HOLD_MAX);
                rounds.hold(hold, DRAIN_MAX + slack).await;
                let taken = rounds.request(CutStep::Snapshot, SNAPSHOT_TIMEOUT * number + delay).await;
                let confirmed = rounds.request(CutStep::Confirm, STEP_TIMEOUT).await;
                (taken, confirmed, stores.now().since(began).min(hold))
            }
            Guarantee::PerRegion => {
                let confirmed = rounds.request(CutStep::Confirm, STEP_TIMEOUT).await;
                stores.sleep(APPLY_WAIT * number * number + delay).await;
                (rounds.request(CutStep::Snapshot, STEP_TIMEOUT).await, confirmed, Duration::ZERO)
            }
        };
        let mut listed = rounds.request(CutStep::Release, READ_TIMEOUT).await;
        // A late snapshot may be younger than the confirmations.
        listed.retain(|store_id, _| taken.contains_key(store_id));
        flaws.drop_corrupt(&mut listed);
        match judge::cover(range, &listed, &confirmed) {
            Ok(mut pieces) => {
                for piece in &mut pieces {
                    if let Some((_, ts)) =
                        settled.as_ref().filter(|(keys, _)| !keys.intersection(&piece.range).is_empty())
                    {
                        piece.state += &format!("@{ts}");
                    }
                    flaws.mark(&piece.range, &mut piece.state);
                }
                let mut walls: Vec<_> = taken.values().map(|report| report.wall.0).collect();
                walls.sort_unstable();
                Ok(Cut {
                    cut_id: rounds.cut_id,
                    changes: None,
                    stores: rounds.members.iter().map(|store_id| store_id.0).collect(),
                    guarantee,
                    taken_at_millis: walls.get(walls.len() / 2).copied().unwrap_or_default(),
                    held_millis: u64::try_from(held.as_millis()).unwrap_or(u64::MAX),
                    ts: settled.map_or(0, |(_, ts)| ts.0),
                    pieces,
                    failed: RefCell::default(),
                })
            }
            Err(judge::Gap { key, regions }) => {
                rounds.request(CutStep::Discard, STEP_TIMEOUT).await;
                let is_silent = |id: &StoreId| !listed.contains_key(id) || !confirmed.contains_key(id);
                Err(Error::NoCut { key, regions, silent: all.into_iter().filter(is_silent).collect() })
            }
        }
    }

    /// Returns the first pairs of `range`, which lies in `piece`, from any store that has them.
    pub(crate) async fn read(&self, stores: &impl Stores, piece: &Piece, range: KeyRange) -> Result<Page> {
        let read = BackupRead {
            cut_id: self.cut_id,
            region_id: RegionId(piece.region_id),
            range,
            ts: Timestamp(self.ts),
        };
        let mut cause = Error::port("the cut names no store");
        for pass in 0..READ_PASSES {
            if pass > 0 {
                stores.sleep(READ_PAUSE * pass).await;
            }
            let mut order = piece.stores.clone();
            order.sort_by_key(|store| self.failed.borrow().contains(store));
            for store_id in order.into_iter().map(StoreId) {
                match within(stores, store_id, READ_TIMEOUT, stores.read(store_id, read.clone())).await {
                    Ok(page) => return Ok(page),
                    Err(error) => cause = error,
                }
                self.failed.borrow_mut().insert(store_id.0);
            }
        }
        Err(Error::SnapshotLost { region_id: read.region_id, cause: Box::new(cause) })
    }

    /// Renews the snapshots. Returns whether every piece still has one.
    pub(crate) async fn renew(&self, stores: &impl Stores) -> bool {
        let reports = self.rounds(stores).request(CutStep::Look, STEP_TIMEOUT).await;
        let has_snapshot =
            |store: &u64| reports.get(&StoreId(*store)).is_some_and(|report| report.has_snapshot);
        self.pieces.iter().all(|piece| piece.stores.iter().any(has_snapshot))
    }

    /// Drops the snapshots. A store that misses this drops its snapshot at the end of the lease.
    pub(crate) async fn discard(&self, stores: &impl Stores) {
        self.rounds(stores).request(CutStep::Discard, STEP_TIMEOUT).await;
    }

    fn rounds<'a, S>(&self, stores: &'a S) -> Rounds<'a, S> {
        Rounds { stores, members: self.stores.iter().copied().map(StoreId).collect(), cut_id: self.cut_id }
    }
}

impl<S: Stores> Rounds<'_, S> {
    /// Leaves out the stores that do not answer, so that no write waits for them. Fails if none answers.
    async fn drop_silent(&mut self) -> Result<()> {
        let (mut members, mut failure) = (Vec::new(), None);
        for (store_id, answer) in self.call(CutStep::Look, STEP_TIMEOUT).await {
            match answer {
                Ok(_) => members.push(store_id),
                Err(error) => failure = Some(error),
            }
        }
        self.members = members;
        failure.filter(|_| self.members.is_empty()).map_or(Ok(()), Err)
    }

    /// Returns the time by which the slowest round trip exceeds one at a single site. The connections are open by now.
    async fn measure_delay(&self) -> Duration {
        let began = self.stores.now();
        self.request(CutStep::Look, ROUND_TRIP_MAX).await;
        self.stores.now().since(began).min(ROUND_TRIP_MAX).saturating_sub(ROUND_TRIP_NEAR)
    }

    /// Holds the writes, and waits at most for `drain` until all peers have applied their logs.
    async fn hold(&self, hold: Duration, drain: Duration) {
        let end = self.stores.now() + drain;
        self.request(CutStep::Hold(hold), drain).await;
        while self.stores.now() < end {
            self.stores.sleep(DRAIN_POLL).await;
            let reports = self.request(CutStep::Look, end.since(self.stores.now())).await;
            if reports.values().all(|report| report.lagging_count == 0) {
                break;
            }
        }
    }

    async fn request(&self, step: CutStep, timeout: Duration) -> Reports {
        let answers = self.call(step, timeout).await.into_iter();
        answers.filter_map(|(store_id, answer)| Some((store_id, answer.ok()?))).collect()
    }

    async fn call(&self, step: CutStep, timeout: Duration) -> Vec<(StoreId, Result<CutReport>)> {
        let call = |&store_id| async move {
            let answer = self.stores.step(store_id, step, self.cut_id);
            (store_id, within(self.stores, store_id, timeout, answer).await)
        };
        join_all(self.members.iter().map(call)).await
    }
}

/// Returns the record of restores, unless an open one has keys of `range`.
pub async fn check_whole(stores: &impl Stores, range: &KeyRange) -> Result<Restores> {
    let mut restores = stores.restores().await?;
    restores
        .open
        .take_if(|open| open.range.overlaps(range))
        .map_or(Ok(restores), |open| Err(Error::RestoreOpen(Box::new(open))))
}

async fn within<T>(
    stores: &impl Stores,
    store_id: StoreId,
    timeout: Duration,
    answer: impl Future<Output = Result<T>>,
) -> Result<T> {
    match select(pin!(answer), pin!(stores.silence(store_id, timeout))).await {
        Either::Left((answer, _)) => answer,
        Either::Right(_) => Err(Error::Silent(store_id)),
    }
}
