//! The serving placement leader: its rows as typed state, and the requests that wait.

use std::collections::{BTreeMap, VecDeque};

use actor::Now;
use bytes::Bytes;
use telemetry::names;
use types::{ClusterSettings, Epoch, Instant, KeyRange, Pin, Region, RegionId, StoreId, Term};

use super::{
    Effect, Tag,
    awaited::Awaited,
    cluster::{reported::Soft, retire::StuckStores},
    scatter::Scatters,
    transact::Transaction,
};
use crate::core::{
    api::{
        Error, Timestamp,
        operation::Operations,
        protocol::{Caller, Order, ReportAnswer, Response},
        request::{LeaderAnswer, LeaderCall},
    },
    limits::{
        GOAL_REPEAT_INTERVAL, IDS_PER_RECOVERY, SCHEDULE_FREE_REGIONS, SCHEDULE_INTERVAL,
        SCHEDULE_PAUSE_PER_REGION, SCHEDULE_PAUSES_IDLE,
    },
    state::{
        deadlocks::Waits,
        directory::{Directory, NotTiled},
        identity::Identity,
        ids::IdBlock,
        learners::Learners,
        registry::Registry,
        rows::{Mirror, Row, RowKey, Verified},
        tso::{NotNow, Tso},
    },
};

/// The reason why rows cannot be those of a placement group.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum LoadError {
    #[error("the row of {} is malformed: {reason}", RowKey::describe(key))]
    BadRow { key: Bytes, reason: String },
    #[error(transparent)]
    Directory(#[from] NotTiled),
    #[error("there are no rows yet, and this store has no region over the whole keyspace to begin with")]
    NothingToBeginWith,
}

/// The rows of one leadership, and the requests that wait.
#[derive(Debug)]
pub(super) struct Serving {
    /// The time of the present event.
    pub(super) now: Now,
    pub(super) effects: Vec<Effect>,
    /// Seeds the scheduler.
    pub(super) seed: u64,
    pub(super) term: Term,
    /// The rows as bytes.
    pub(super) mirror: Mirror,
    /// False until the first leader ever has committed the first rows. The placement leader takes no request before.
    pub(super) is_bootstrapped: bool,
    pub(super) settings: ClusterSettings,
    pub(super) registry: Registry,
    pub(super) directory: Directory,
    pub(super) learners: Learners,
    pub(super) pins: BTreeMap<RegionId, Vec<Pin>>,
    pub(super) verified: BTreeMap<RegionId, Verified>,
    pub(super) operations: Operations,
    pub(super) ids: LeaderIds,
    pub(super) timestamps: Timestamps,
    pub(super) in_flight: Option<Transaction>,
    pub(super) txn_bytes_max: usize,
    /// Writes for the next transactions, at most
    /// [`PLACEMENT_LEADER_WAITING_MAX`](crate::core::limits::PLACEMENT_LEADER_WAITING_MAX). A write without a caller is the
    /// placement leader's own.
    pub(super) queue: VecDeque<(Option<Caller>, LeaderCall)>,
    /// True if descriptors have come, or rows changed, since the last plan of the directory.
    pub(super) is_directory_changed: bool,
    pub(super) scatters: Scatters,
    pub(super) stuck_stores: StuckStores,
    pub(super) awaited: Vec<Awaited>,
    pub(super) waits: Waits,
    pub(super) timers: Timers,
    pub(super) soft: Soft,
}

/// The ids that the placement leader gives out.
#[derive(Debug, Default)]
pub(super) struct LeaderIds {
    /// Every id below is given out.
    pub(super) next_row: u64,
    /// The block for the placement leader's own operations and stores.
    pub(super) own: IdBlock,
    /// True if a request waits for more ids than `own` has.
    pub(super) is_short: bool,
}

/// The source of timestamps, and the callers that wait.
#[derive(Debug)]
pub(super) struct Timestamps {
    pub(super) tso: Tso,
    pub(super) waiting: Vec<(Caller, u32)>,
    /// Timestamps that wait for proof of leadership.
    pub(super) confirming: Option<(Tag, Vec<(Caller, Timestamp)>)>,
    /// True if calls have come since the bound was raised last. Without any the bound stays, so that an idle cluster sleeps.
    pub(super) is_used: bool,
}

/// The times of recurring work.
#[derive(Debug)]
pub(super) struct Timers {
    schedule_at: Instant,
    /// The earliest time of the next look, which bounds the cost of looking however many regions there are.
    schedule_not_before: Instant,
    pub(super) repeat_goals_at: Instant,
}

impl Serving {
    /// Reads the rows. If there are none, this is the first leader ever, and begins with this store's own regions.
    pub(super) fn load(
        identity: &Identity,
        txn_bytes_max: usize,
        term: Term,
        now: Now,
        pairs: Vec<(Bytes, Bytes)>,
        local_regions: &[Region],
        known: &ClusterSettings,
    ) -> Result<Serving, LoadError> {
        let (mut rows, mut regions, mut tso) = (Vec::new(), Vec::new(), Tso::new(0, now.monotonic));
        for (key, value) in &pairs {
            let row = Row::decode(key, value);
            let row = row.map_err(|reason| LoadError::BadRow { key: key.clone(), reason })?;
            if let Row::Bound(bound_ms) = row {
                tso = Tso::new(bound_ms, now.monotonic);
            }
            if let Row::Region(_, Some(region)) = row { regions.push(region) } else { rows.push(row) }
        }
        let is_bootstrapped = rows.iter().any(|row| matches!(row, Row::Settings(_)));
        if !is_bootstrapped {
            let is_first = |region: &&Region| region.id == RegionId::FIRST && region.range == KeyRange::ALL;
            let first = local_regions.iter().find(is_first).ok_or(LoadError::NothingToBeginWith)?;
            regions = vec![first.clone()];
        }
        let mut serving = Serving {
            now,
            effects: Vec::new(),
            seed: identity.seed,
            term,
            mirror: Mirror::new(pairs),
            is_bootstrapped,
            settings: identity.first_settings(now.wall),
            registry: Registry::default(),
            directory: Directory::new(regions)?,
            learners: Learners::default(),
            pins: BTreeMap::new(),
            verified: BTreeMap::new(),
            operations: Operations::default(),
            ids: LeaderIds::default(),
            timestamps: Timestamps { tso, waiting: Vec::new(), confirming: None, is_used: false },
            in_flight: None,
            txn_bytes_max,
            queue: VecDeque::new(),
            is_directory_changed: false,
            scatters: Scatters::default(),
            stuck_stores: StuckStores::default(),
            awaited: Vec::new(),
            waits: Waits::default(),
            timers: Timers::new(now),
            soft: Soft::default(),
        };
        rows.into_iter().for_each(|row| serving.apply(row));
        let group = local_regions.iter().find(|region| region.id == RegionId::PLACEMENT);
        let recovery_count = group.map_or(0, |group| group.epoch.version / Epoch::RECOVERY_STEP);
        serving.ids.next_row = serving.ids.next_row.max(recovery_count * IDS_PER_RECOVERY);
        serving.registry.set_recovery_count(recovery_count);
        if !is_bootstrapped {
            serving.bootstrap(&identity.record, local_regions);
        } else if recovery_count > 0 {
            serving.recover_settings(known);
        }
        Ok(serving)
    }

    /// Takes a row that was read or committed.
    pub(super) fn apply(&mut self, row: Row) {
        match row {
            Row::Address(address, holder) => self.registry.set_address(address, holder),
            Row::NextId(next_id) => self.ids.next_row = next_id,
            Row::Learners(region_id, store_ids) => self.learners.set(region_id, store_ids),
            Row::Pins(region_id, pins) if pins.is_empty() => _ = self.pins.remove(&region_id),
            Row::Pins(region_id, pins) => _ = self.pins.insert(region_id, pins),
            Row::Settings(settings) => self.settings = settings,
            Row::Operation(_, Some(status)) => self.operations.insert(status),
            Row::Operation(id, None) => self.operations.forget(id),
            Row::Region(..) => unreachable!("the directory takes its rows together: they have to tile"),
            Row::Store(record) => self.registry.insert(record),
            Row::Bound(bound_ms) => self.timestamps.tso.set_bound(bound_ms),
            Row::Verified(region_id, row) if row == Verified::default() => {
                _ = self.verified.remove(&region_id)
            }
            Row::Verified(region_id, row) => _ = self.verified.insert(region_id, row),
        }
    }

    /// Ends a round. `tag` names its requests to the store.
    pub(super) fn end_round(&mut self, tag: Tag) {
        self.give_timestamps(tag);
        if self.is_bootstrapped {
            self.repeat_goals();
        }
        self.propose(tag);
        self.answer_awaited();
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        // Before the first rows are written, no work is due.
        if !self.is_bootstrapped {
            return None;
        }
        // The scheduler waits for the transaction under way, whose end is an event.
        let schedule_at = self.in_flight.is_none().then_some(self.timers.schedule_at);
        let awaited_until = self.awaited.iter().map(|awaited| awaited.until);
        schedule_at.into_iter().chain([self.timers.repeat_goals_at]).chain(awaited_until).min()
    }

    /// Sends a store a message that answers no request.
    pub(super) fn push(&mut self, store_id: StoreId, message: ReportAnswer) {
        let receiver = Caller { store_id, request_id: 0 };
        self.effects.push(Effect::Respond(receiver, Response::Report(Box::new(message))));
    }

    pub(super) fn order(&mut self, store_id: StoreId, order: Order) {
        self.push(
            store_id,
            ReportAnswer { placement_term: self.term, orders: vec![order], ..ReportAnswer::default() },
        );
    }

    /// Gives the timestamps taken under `tag`, if this store has shown that it still leads.
    pub(super) fn on_confirmed(&mut self, tag: Tag, is_confirmed: bool) {
        let Some((_, given)) = self.timestamps.confirming.take_if(|(awaited, _)| *awaited == tag) else {
            return;
        };
        for (caller, timestamp) in given {
            let response = if is_confirmed {
                Response::Answer(LeaderAnswer::AllocateTimestamps(timestamp))
            } else {
                // The timestamps are lost. The caller looks for the next leader.
                Response::Failed(Error::NotLeader { hint: None })
            };
            self.effects.push(Effect::Respond(caller, response));
        }
    }

    /// Returns all waiting callers.
    pub(super) fn waiting(&self) -> impl Iterator<Item = Caller> {
        let Timestamps { waiting, confirming, .. } = &self.timestamps;
        let callers = waiting.iter().map(|(caller, _)| *caller);
        callers
            .chain(confirming.iter().flat_map(|(_, given)| given).map(|(caller, _)| *caller))
            .chain(self.queue.iter().filter_map(|(caller, _)| *caller))
            .chain(self.scatters.waiting.iter().map(|(caller, _)| *caller))
            .chain(self.awaited.iter().map(|awaited| awaited.caller))
            .chain(self.in_flight.iter().flat_map(|txn| &txn.answers).map(|(caller, _)| *caller))
    }

    /// Returns a region's descriptor, also the placement group's, which has no row.
    pub(super) fn find_region(&self, id: RegionId) -> Option<&Region> {
        if id == RegionId::PLACEMENT {
            self.soft.placement_group.as_ref()
        } else {
            self.directory.find_by_id(id)
        }
    }

    /// Returns the descriptors of all regions, with the placement group's last.
    pub(super) fn all_regions(&self) -> impl Iterator<Item = &Region> {
        self.directory.regions().chain(&self.soft.placement_group)
    }

    /// Takes timestamps for all waiting callers, as far as the bound allows, and asks for proof of leadership *after* that:
    /// the proof shows that no later leader had begun when they were taken.
    fn give_timestamps(&mut self, tag: Tag) {
        let timestamps = &mut self.timestamps;
        if timestamps.confirming.is_some() || timestamps.waiting.is_empty() {
            return;
        }
        let mut given = Vec::new();
        timestamps.waiting.retain(|(caller, count)| match timestamps.tso.take(self.now, *count) {
            Ok(timestamp) => {
                given.push((*caller, timestamp));
                false
            }
            Err(NotNow::Bound) => true,
            Err(NotNow::TooFast) => {
                let reason = "callers ask for timestamps faster than time passes".to_owned();
                self.effects.push(Effect::Respond(*caller, Response::Failed(Error::Busy { reason })));
                false
            }
        });
        if !given.is_empty() {
            metrics::counter!(names::PLACEMENT_TIMESTAMPS).increment(given.len() as u64);
            timestamps.confirming = Some((tag, given));
            self.effects.push(Effect::Confirm(tag));
        }
    }
}

impl Timers {
    fn new(now: Now) -> Timers {
        Timers {
            schedule_at: now.monotonic,
            schedule_not_before: now.monotonic,
            repeat_goals_at: now.monotonic + GOAL_REPEAT_INTERVAL,
        }
    }

    pub(super) fn is_schedule_due(&self, now: Now) -> bool {
        self.schedule_at <= now.monotonic
    }

    /// Brings the next look forward, because of an event that may call for a change.
    pub(super) fn schedule_soon(&mut self, now: Now) {
        self.schedule_at = self.schedule_at.min(self.schedule_not_before.max(now.monotonic));
    }

    /// Sets the time of the next look after one at this many regions.
    pub(super) fn on_scheduled(&mut self, now: Now, region_count: usize) {
        let counted = region_count.saturating_sub(SCHEDULE_FREE_REGIONS);
        let pause = SCHEDULE_PAUSE_PER_REGION * u32::try_from(counted).unwrap_or(u32::MAX);
        self.schedule_not_before = now.monotonic + pause;
        self.schedule_at = now.monotonic + SCHEDULE_INTERVAL.max(pause * SCHEDULE_PAUSES_IDLE);
    }
}
