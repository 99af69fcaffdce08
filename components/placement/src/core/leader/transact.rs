//! The placement leader's transactions: one at a time. Each takes writes from the front of the queue until it is full, and
//! adds the rows that placement changes by itself: timestamps, ids, operations and the directory. Callers are answered
//! after the commit.

use std::collections::BTreeMap;

use actor::Now;
use bytes::Bytes;
use telemetry::names;
use types::{ClusterSettings, Feature, Pin, Region, RegionId, StoreRecord, StoreState};

use super::{Effect, Tag, serving::Serving};
use crate::core::{
    api::{
        Error, OperationKind, OperationState, OperationStatus,
        operation::{Operation, Seen},
        protocol::{Caller, Response},
        request::{Call, LeaderCall, RelayedChange},
    },
    drivers::recovery::newer_settings,
    limits::{ID_LEASE_COUNT, ID_LEASE_LOW},
    state::{directory::Replacement, identity::first_free_id, ids::IdBlock, registry::Change, rows::Row},
};

/// Directory rows that one transaction adds at most: enough for any burst, small beside an entry.
const DIRECTORY_ROWS_MAX: usize = 1_024;

/// A transaction under way, or about to be.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    /// Names the outcome; `None`: the transaction has not been proposed yet.
    pub(super) tag: Option<Tag>,
    writes: Vec<(Bytes, Option<Bytes>)>,
    /// The bytes that further rows may have. The last row may exceed them.
    room_bytes: usize,
    /// The rows in `writes`, but for those of the directory.
    rows: Vec<Row>,
    replacements: Vec<Replacement>,
    /// The pins in `rows`. One transaction may change those of a region several times.
    pub(super) pins: BTreeMap<RegionId, Vec<Pin>>,
    /// Every id below is given out after the commit.
    next_id: u64,
    /// The part of the new ids that the placement leader keeps for itself.
    own_ids: IdBlock,
    /// False while the rows of operations must lack their reasons.
    keeps_reasons: bool,
    /// The placement leader sends them as soon as the rows are committed.
    pub(super) answers: Vec<(Caller, Response)>,
}

impl Transaction {
    pub(super) fn add(&mut self, row: Row) {
        if let (Row::Operation(id, Some(status)), false) = (&row, self.keeps_reasons) {
            let operation = Operation { why: String::new(), ..status.operation.clone() };
            self.write(&Row::Operation(*id, Some(OperationStatus { operation, ..status.clone() })));
        } else {
            self.write(&row);
        }
        self.rows.push(row);
    }

    pub(super) fn add_stores(&mut self, change: Change) {
        change.records.into_iter().for_each(|record| self.add(Row::Store(record)));
        change.addresses.into_iter().for_each(|(address, holder)| self.add(Row::Address(address, holder)));
    }

    pub(super) fn begin(&mut self, now: Now, operation: Operation) {
        self.add(Row::Operation(operation.id, Some(operation.status(now.wall, None, Seen::default()))));
    }

    /// Gives out `count` new ids and returns the first.
    pub(super) fn lease(&mut self, count: u64) -> u64 {
        let first_id = self.next_id;
        self.next_id += count;
        first_id
    }

    /// Returns the operations that begin or end with this transaction.
    pub(super) fn operations(&self) -> impl Iterator<Item = &OperationStatus> {
        self.rows.iter().filter_map(|row| if let Row::Operation(_, it) = row { it.as_ref() } else { None })
    }

    /// Returns the operations that begin with this transaction.
    pub(super) fn begun(&self) -> impl Iterator<Item = &Operation> {
        let running = self.operations().filter(|status| status.state == OperationState::Running);
        running.map(|status| &status.operation)
    }

    /// Returns whether the address book or the settings change.
    pub(super) fn changes_stores(&self) -> bool {
        self.rows.iter().any(|row| matches!(row, Row::Store(_) | Row::Address(..) | Row::Settings(_)))
    }

    /// Returns whether stores or settings change, or an operation begins. Operations that end do not count: a change of a
    /// store could otherwise wait for ever.
    pub(super) fn changes_status(&self) -> bool {
        self.changes_stores() || self.begun().next().is_some()
    }

    /// Returns whether a region's pins change, or an operation on it begins or ends.
    pub(super) fn has_order_for(&self, id: RegionId) -> bool {
        self.pins.contains_key(&id) || self.has_operation_on(id)
    }

    fn has_operation_on(&self, id: RegionId) -> bool {
        self.operations().any(|it| it.operation.region_ids().any(|other| other == id))
    }

    /// Returns whether a region's descriptor changes, or an operation on it begins or ends.
    pub(super) fn changes_region(&self, id: RegionId) -> bool {
        self.replacements.iter().flat_map(|it| &it.removed).any(|region| region.id == id)
            || self.has_operation_on(id)
    }

    pub(super) fn has_room(&self) -> bool {
        self.room_bytes > 0
    }

    /// Each row is sent twice: as it was, in a condition, and as it will be.
    fn write(&mut self, row: &Row) {
        let (key, value) = row.encode();
        let size_bytes = 2 * (key.len() + value.as_ref().map_or(0, Bytes::len));
        self.room_bytes = self.room_bytes.saturating_sub(size_bytes);
        self.writes.push((key, value));
    }

    fn replace(&mut self, replacement: Replacement) {
        let Replacement { removed, added } = &replacement;
        let is_gone = |old: &&Region| added.iter().all(|new| new.id != old.id);
        removed.iter().filter(is_gone).for_each(|old| self.write(&Row::Region(old.id, None)));
        added.iter().for_each(|new| self.write(&Row::Region(new.id, Some(new.clone()))));
        self.replacements.push(replacement);
    }

    fn into_effects(self) -> impl Iterator<Item = Effect> {
        self.answers.into_iter().map(|(caller, response)| Effect::Respond(caller, response))
    }
}

impl Serving {
    /// Drafts the first transaction ever: the settings, this store, its first region, and the first free id.
    pub(super) fn bootstrap(&mut self, record: &StoreRecord, local_regions: &[Region]) {
        let next_id = first_free_id(record.id, local_regions);
        let mut txn = Transaction { next_id, ..Transaction::default() };
        txn.add(Row::Settings(self.settings.clone()));
        txn.add(Row::NextId(next_id));
        txn.add(Row::Store(record.clone()));
        txn.add(Row::Address(record.address.clone(), Some(record.id)));
        for region in self.directory.regions() {
            txn.write(&Row::Region(region.id, Some(region.clone())));
        }
        self.in_flight = Some(txn);
    }

    /// Drafts the settings that a recovery has lost from the rows. They hold at once, because they were committed before, and
    /// no store may get the older ones meanwhile.
    pub(super) fn recover_settings(&mut self, known: &ClusterSettings) {
        let Some(settings) = newer_settings(&self.settings, known) else { return };
        tracing::info!(
            revision = settings.revision,
            "placement takes the roles and settings that the survivors have kept"
        );
        let mut txn = Transaction { next_id: self.ids.next_row, ..Transaction::default() };
        txn.add(Row::Settings(settings.clone()));
        (self.settings, self.in_flight) = (settings, Some(txn));
    }

    /// Proposes the next transaction, if none is under way and there is something to write.
    pub(super) fn propose(&mut self, tag: Tag) {
        if self.in_flight.is_none() && self.is_bootstrapped {
            let txn = self.draft_transaction();
            if txn.writes.is_empty() {
                self.effects.extend(txn.into_effects());
            } else {
                self.in_flight = Some(txn);
            }
        }
        let Some(txn) = self.in_flight.as_mut().filter(|txn| txn.tag.is_none()) else { return };
        txn.tag = Some(tag);
        metrics::counter!(names::PLACEMENT_TRANSACTIONS).increment(1);
        self.effects.push(Effect::Propose(tag, self.mirror.transaction(self.term, &txn.writes)));
    }

    /// Takes over the rows of the transaction that was under way, and answers its callers.
    pub(super) fn on_committed(&mut self) {
        let Some(mut txn) = self.in_flight.take() else { return };
        self.mirror.commit(std::mem::take(&mut txn.writes));
        let has_ended = txn.operations().any(|status| status.state != OperationState::Running);
        let changes_stores = txn.changes_stores();
        let mut changed: Vec<RegionId> = txn.operations().map(|status| status.operation.region_id).collect();
        for row in std::mem::take(&mut txn.rows) {
            self.check_commit(&row);
            self.note(&row);
            self.apply(row);
        }
        assert_eq!(txn.next_id, self.ids.next_row, "a row covers each id before it is given out");
        self.is_bootstrapped = true;
        if txn.own_ids.remaining() > 0 {
            self.ids.own.refill(txn.own_ids);
            self.ids.is_short = false;
        }
        if !txn.replacements.is_empty() {
            self.commit_directory(&txn.replacements);
            let added = txn.replacements.iter().flat_map(|replacement| &replacement.added);
            changed.extend(added.map(|region| region.id));
        }
        if changes_stores || has_ended || !txn.pins.is_empty() {
            self.timers.schedule_soon(self.now);
        }
        if changes_stores {
            // Before the answers: the other stores have to know a new store when its first message comes.
            self.push_address_book();
        }
        self.effects.extend(txn.into_effects());
        self.push_goals(&changed);
    }

    /// Checks a row that this leader has drafted against the one that it replaces. Rows that are read have no such check:
    /// a recovery may take them back.
    fn check_commit(&self, row: &Row) {
        match row {
            Row::Settings(new) => {
                let old = &self.settings;
                assert!(new.safe_points.txn >= old.safe_points.txn, "T24: `txn` never falls");
                assert!(new.safe_points.gc >= old.safe_points.gc, "T24: `gc` never falls");
                assert!(new.revision >= old.revision, "no change of the settings undoes another");
                assert!(new.cluster_version >= old.cluster_version, "the cluster version never falls");
                assert_eq!(new.key_mode, old.key_mode, "stored keys keep their form");
            }
            Row::NextId(next_id) if self.is_bootstrapped => {
                assert!(*next_id > self.ids.next_row, "no id is given out twice")
            }
            Row::Store(new)
                if self.registry.find(new.id).is_some_and(|old| old.state == StoreState::Removed) =>
            {
                assert_eq!(new.state, StoreState::Removed, "a retired id stays retired");
            }
            Row::Operation(id, Some(status)) if status.state != OperationState::Running => {
                assert!(self.operations.find(*id).is_some(), "operation {id} ends once");
            }
            Row::Address(..)
            | Row::Bound(_)
            | Row::Learners(..)
            | Row::NextId(_)
            | Row::Operation(..)
            | Row::Pins(..)
            | Row::Region(..)
            | Row::Store(_)
            | Row::Verified(..) => {}
        }
    }

    /// Notes a change of a row where more than the row depends on it.
    fn note(&mut self, row: &Row) {
        match row {
            Row::Store(record) if self.registry.find(record.id).is_none() => {
                self.soft.registered.insert(record.id, self.now.monotonic);
            }
            Row::Operation(_, Some(status)) if status.state == OperationState::Running => {
                let kind = match status.kind() {
                    OperationKind::MovePeers => "move-peers",
                    OperationKind::TransferLeader => "transfer-leader",
                    OperationKind::Scatter => "scatter",
                    OperationKind::Merge => "merge",
                };
                let Operation { id: operation, region_id, why, .. } = &status.operation;
                let is_new = self.operations.find(*operation).is_none();
                metrics::counter!(names::PLACEMENT_OPERATIONS, "kind" => kind).increment(u64::from(is_new));
                self.tell_overruled_copies(&status.operation);
                // The end of a transfer has an event, and follows at once.
                if let Some(region) = self.find_region(*region_id).filter(|_| !why.is_empty())
                    && status.kind() != OperationKind::TransferLeader
                {
                    let (change, region) = (status.operation.describe(region), region_id.0);
                    tracing::info!(name: telemetry::EVENT, region, operation, why, "region {region} {change}: {why}");
                }
            }
            Row::Operation(_, Some(status)) => {
                if let (OperationState::Done, Some(leader)) = (status.state, status.operation.goal.leader()) {
                    let (region, store) = (status.operation.region_id.0, leader.0);
                    let why = if status.kind() == OperationKind::TransferLeader {
                        &status.operation.why
                    } else {
                        ""
                    };
                    let colon = if why.is_empty() { "" } else { ": " };
                    tracing::info!(name: telemetry::EVENT, region, store, why, "store {store} leads region {region}{colon}{why}");
                }
                self.soft.end_operation(self.now, status);
            }
            Row::Settings(settings) if self.is_bootstrapped => {
                if self.settings.merge_after.is_zero() {
                    self.soft.usage_since = self.now.monotonic;
                }
                if settings.cluster_version > self.settings.cluster_version {
                    let version = settings.cluster_version.0;
                    tracing::info!(name: telemetry::EVENT, version, "cluster version {version} is active");
                }
            }
            // The part of a disputed region has not been compared yet.
            Row::Verified(id, row) if row.is_disputed && self.find_region(*id).is_none() => {
                self.soft.scrubs.want(*id)
            }
            Row::Bound(_) => self.timestamps.is_used = false,
            Row::Address(..)
            | Row::Learners(..)
            | Row::NextId(_)
            | Row::Pins(..)
            | Row::Operation(_, None)
            | Row::Region(..)
            | Row::Settings(_)
            | Row::Store(_)
            | Row::Verified(..) => {}
        }
    }

    fn draft_transaction(&mut self) -> Transaction {
        let (next_id, room_bytes) = (self.ids.next_row, self.txn_bytes_max);
        let keeps_reasons = self.settings.cluster_version.has(Feature::Balancing);
        let mut txn = Transaction { next_id, room_bytes, keeps_reasons, ..Transaction::default() };
        self.draft_bound(&mut txn);
        self.end_operations(&mut txn);
        self.draft_queue(&mut txn);
        self.draft_activation(&mut txn);
        // The scheduler decides by the rows as they are. If a caller changes some that matter, it has the next transaction.
        if !txn.changes_status() {
            self.schedule(&mut txn);
        }
        let ended_count = txn.operations().count() - txn.begun().count();
        self.operations.to_forget(ended_count).for_each(|id| txn.add(Row::Operation(id, None)));
        self.draft_lease(&mut txn);
        self.draft_directory(&mut txn);
        self.scrub(&mut txn);
        txn
    }

    fn draft_bound(&mut self, txn: &mut Transaction) {
        let is_used = self.timestamps.is_used || !self.timestamps.waiting.is_empty();
        if let Some(bound_ms) = self.timestamps.tso.wanted_bound(self.now).filter(|_| is_used) {
            txn.add(Row::Bound(bound_ms));
        }
    }

    /// Takes writes from the front of the queue, until the transaction is full or a write has to wait for its commit.
    fn draft_queue(&mut self, txn: &mut Transaction) {
        while txn.has_room()
            && let Some((caller, write)) = self.queue.pop_front()
        {
            match (self.draft_write(&write, txn), caller) {
                (Ok(None), _) => return self.queue.push_front((caller, write)),
                (Ok(Some(answer)), Some(caller)) => {
                    // The record precedes the commit, which may also happen without this placement leader learning of it.
                    // Stores lease ids and move safe points all the time, so the audit trail does not show that.
                    if !matches!(write, LeaderCall::AllocateIds(_) | LeaderCall::MoveSafePoints(_)) {
                        let change = RelayedChange::begun(caller.store_id, Call::Leader(write));
                        self.effects.push(Effect::Record(change));
                    }
                    txn.answers.push((caller, Response::Answer(answer)));
                }
                (Ok(Some(_)), None) => {}
                (Err(error), Some(caller)) => txn.answers.push((caller, Response::Failed(error))),
                (Err(error @ Error::Busy { .. }), None) => {
                    tracing::debug!(?write, %error, "a store's row cannot change yet")
                }
                (Err(error), None) => {
                    tracing::warn!(?write, %error, "the placement leader refuses a store's change of its row")
                }
            }
        }
    }

    /// Leases ids for the placement leader itself if it runs low, and writes the next free id if any were given out.
    fn draft_lease(&mut self, txn: &mut Transaction) {
        if self.ids.is_short || self.ids.own.remaining() < ID_LEASE_LOW {
            txn.own_ids = IdBlock::new(txn.lease(ID_LEASE_COUNT), ID_LEASE_COUNT);
        }
        if txn.next_id > self.ids.next_row {
            txn.add(Row::NextId(txn.next_id));
        }
    }

    /// Replaces directory rows by newer descriptors, as far as there is room. The next transaction plans the others again.
    fn draft_directory(&mut self, txn: &mut Transaction) {
        if !self.is_directory_changed || !txn.has_room() {
            return;
        }
        // Each commit of the directory sets this again: there is nothing to do only when nothing can be planned.
        self.is_directory_changed = false;
        for replacement in self.directory.plan(DIRECTORY_ROWS_MAX, self.txn_bytes_max) {
            // At least one is taken, however large: it could not be made smaller.
            if !txn.has_room() {
                break;
            }
            let inherited = self.learners.inherited(&replacement, |id| self.intended_learners(id));
            inherited.into_iter().for_each(|(id, store_ids)| txn.add(Row::Learners(id, store_ids)));
            self.inherit_verified(&replacement, txn);
            self.inherit_pins(&replacement, txn);
            txn.replace(replacement);
        }
    }

    fn commit_directory(&mut self, replacements: &[Replacement]) {
        self.directory.commit(replacements);
        replacements.iter().for_each(|replacement| self.soft.loads.inherit(self.now.monotonic, replacement));
        // An operator may split a region ahead of its load.
        for split in replacements.iter().filter(|replacement| replacement.added.len() > 1) {
            split.added.iter().for_each(|region| self.soft.note_use(self.now, region.id));
        }
        for region in replacements.iter().flat_map(|replacement| &replacement.removed) {
            let size_bytes = self.soft.size(region.id).unwrap_or_default().size_bytes;
            match self.directory.find_by_id(region.id) {
                Some(new) => self.soft.moves.note(self.now.monotonic, region, new, size_bytes),
                // Its row stood for the rest of a large split, and a later step brings its own.
                None if self.directory.find_pending(region.id).is_some() => {}
                None => self.soft.forget_region(region.id),
            }
        }
        self.is_directory_changed = true;
    }
}
