//! The placement leader while it has its rows: its parts, and the order of a round.
//!
//! `Serving` takes each event, and lends each part the others that it needs. Rows enter the parts through `Serving::apply`,
//! whether they were read or committed, so a new leader builds the state that the last one had. Only the directory takes
//! its rows together.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, VecDeque},
};

use actor::Now;
use bytes::Bytes;
use types::{ClusterSettings, Epoch, Instant, KeyRange, Region, RegionId, Term};

use super::{
    Tag,
    awaited::Awaited,
    cluster::{Cluster, reported::ReportedState, retire::StuckStores},
    outbox::Outbox,
    pins::Pins,
    scatter::Scatters,
    scrub::{Scrubber, Scrubs},
    timers::Timers,
    timestamps::Timestamps,
    transaction::Transaction,
};
use crate::core::{
    api::{protocol::Caller, request::LeaderCall},
    limits::IDS_PER_RECOVERY,
    state::{
        deadlocks::Waits,
        directory::{Directory, NotTiled},
        identity::Identity,
        ids::IdBlock,
        learners::Learners,
        operations::Operations,
        registry::Registry,
        rows::{Mirror, Row, RowKey, Verified},
        tso::Tso,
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
    pub(super) cluster: Cluster,
    pub(super) outbox: Outbox,
    /// Seeds the scheduler.
    pub(super) seed: u64,
    /// The rows as bytes.
    pub(super) mirror: Mirror,
    /// False until the first leader ever has committed the first rows. The placement leader takes no request before.
    pub(super) is_bootstrapped: bool,
    pub(super) pins: Pins,
    pub(super) scrubs: Scrubs,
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
    /// The hash of the address book, once a report has needed it.
    pub(super) book_hash: OnceCell<u64>,
}

/// The observations of one leadership. They stay while the rows are read again.
#[derive(Debug, Default)]
pub(super) struct Retained {
    pub(super) reported: ReportedState,
    scrubs: Scrubs,
    pins: Pins,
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
        let awaits_migration = pairs.iter().any(|(key, value)| Row::awaits_migration(key, value));
        if !is_bootstrapped {
            let is_first = |region: &&Region| region.id == RegionId::FIRST && region.range == KeyRange::ALL;
            let first = local_regions.iter().find(is_first).ok_or(LoadError::NothingToBeginWith)?;
            regions = vec![first.clone()];
        }
        let cluster = Cluster {
            now,
            settings: identity.first_settings(now.wall),
            registry: Registry::default(),
            directory: Directory::new(regions)?,
            learners: Learners::default(),
            verified: BTreeMap::new(),
            operations: Operations::default(),
            reported: ReportedState::default(),
        };
        let mut serving = Serving {
            cluster,
            outbox: Outbox { term, effects: Vec::new() },
            seed: identity.seed,
            mirror: Mirror::new(pairs),
            is_bootstrapped,
            pins: Pins::default(),
            scrubs: Scrubs::default(),
            ids: LeaderIds::default(),
            timestamps: Timestamps::new(tso),
            in_flight: None,
            txn_bytes_max,
            queue: VecDeque::new(),
            is_directory_changed: false,
            scatters: Scatters::default(),
            stuck_stores: StuckStores::default(),
            awaited: Vec::new(),
            waits: Waits::default(),
            timers: Timers::new(now),
            book_hash: OnceCell::new(),
        };
        rows.into_iter().for_each(|row| serving.apply(row));
        let group = local_regions.iter().find(|region| region.id == RegionId::PLACEMENT);
        let recovery_count = group.map_or(0, |group| group.epoch.version / Epoch::RECOVERY_STEP);
        serving.ids.next_row = serving.ids.next_row.max(recovery_count * IDS_PER_RECOVERY);
        serving.cluster.registry.set_recovery_count(recovery_count);
        if !is_bootstrapped {
            serving.bootstrap(&identity.record, local_regions);
        } else if recovery_count > 0 {
            serving.recover_settings(known);
        }
        if awaits_migration {
            serving.migrate_settings();
        }
        Ok(serving)
    }

    pub(super) fn resume(&mut self, Retained { reported, scrubs, pins }: Retained) {
        (self.cluster.reported, self.scrubs) = (reported, scrubs);
        self.pins.resume(pins);
    }

    pub(super) fn into_retained(self) -> Retained {
        Retained { reported: self.cluster.reported, scrubs: self.scrubs, pins: self.pins }
    }

    pub(super) fn scrubber(&mut self) -> Scrubber<'_> {
        let Serving { scrubs, cluster, outbox, timers, .. } = self;
        Scrubber { scrubs, cluster, outbox, timers }
    }

    /// Takes a row that was read or committed.
    pub(super) fn apply(&mut self, row: Row) {
        match row {
            Row::Address(address, holder) => self.cluster.registry.set_address(address, holder),
            Row::NextId(next_id) => self.ids.next_row = next_id,
            Row::Learners(region_id, store_ids) => self.cluster.learners.set(region_id, store_ids),
            Row::Pins(region_id, pins) => self.pins.set(region_id, pins),
            Row::Settings(settings) => self.cluster.settings = settings,
            Row::Operation(_, Some(status)) => self.cluster.operations.insert(status),
            Row::Operation(id, None) => self.cluster.operations.forget(id),
            Row::Region(..) => unreachable!("the directory takes its rows together: they have to tile"),
            Row::Store(record) => {
                self.book_hash.take();
                self.cluster.registry.insert(record);
            }
            Row::Bound(bound_ms) => self.timestamps.tso.set_bound(bound_ms),
            Row::Verified(region_id, row) if row == Verified::default() => {
                _ = self.cluster.verified.remove(&region_id)
            }
            Row::Verified(region_id, row) => _ = self.cluster.verified.insert(region_id, row),
        }
    }

    /// Ends a round. `tag` names its requests to the store.
    pub(super) fn end_round(&mut self, tag: Tag) {
        self.timestamps.give(&self.cluster, tag, &mut self.outbox);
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
        let held_until = self.timestamps.held_until(&self.cluster);
        schedule_at
            .into_iter()
            .chain(held_until)
            .chain([self.timers.repeat_goals_at])
            .chain(awaited_until)
            .min()
    }

    /// Returns all waiting callers.
    pub(super) fn waiting(&self) -> impl Iterator<Item = Caller> {
        self.timestamps
            .callers()
            .chain(self.queue.iter().filter_map(|(caller, _)| *caller))
            .chain(self.scatters.callers())
            .chain(self.awaited.iter().map(|awaited| awaited.caller))
            .chain(self.in_flight.iter().flat_map(|txn| &txn.answers).map(|(caller, _)| *caller))
    }
}
