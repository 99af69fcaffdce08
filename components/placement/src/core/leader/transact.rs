//! The placement leader's transactions: one at a time. Each takes writes from the front of the queue until it is full, and
//! adds the rows that placement changes by itself: timestamps, ids, operations and the directory. Callers are answered
//! after the commit.

use telemetry::names;
use types::{ClusterSettings, Region, RegionId, StoreRecord, StoreState};

use super::{Effect, Tag, serving::Serving, transaction::Transaction};
use crate::core::{
    api::{
        Error, OperationKind, OperationState,
        operation::Operation,
        protocol::Response,
        request::{Call, LeaderCall, RelayedChange},
    },
    drivers::recovery::newer_settings,
    limits::{ID_LEASE_COUNT, ID_LEASE_LOW},
    state::{directory::Replacement, identity::first_free_id, ids::IdBlock, rows::Row},
};

/// Directory rows that one transaction adds at most: enough for any burst, small beside an entry.
const DIRECTORY_ROWS_MAX: usize = 1_024;

impl Serving {
    /// Drafts the first transaction ever: the settings, this store, its first region, and the first free id.
    pub(super) fn bootstrap(&mut self, record: &StoreRecord, local_regions: &[Region]) {
        let next_id = first_free_id(self.cluster.settings.cluster_id, record.id, local_regions);
        let mut txn = Transaction { next_id, ..Transaction::default() };
        txn.add(Row::Settings(self.cluster.settings.clone()));
        txn.add(Row::NextId(next_id));
        txn.add(Row::Store(record.clone()));
        txn.add(Row::Address(record.address.clone(), Some(record.id)));
        for region in self.cluster.directory.regions() {
            txn.write(&Row::Region(region.id, Some(region.clone())));
        }
        self.in_flight = Some(txn);
    }

    /// Drafts the settings that a recovery has lost from the rows. They hold at once, because they were committed before, and
    /// no store may get the older ones meanwhile.
    pub(super) fn recover_settings(&mut self, known: &ClusterSettings) {
        let Some(settings) = newer_settings(&self.cluster.settings, known) else { return };
        tracing::info!(
            revision = settings.revision,
            "placement takes the roles and settings that the survivors have kept"
        );
        let mut txn = Transaction { next_id: self.ids.next_row, ..Transaction::default() };
        txn.add(Row::Settings(settings.clone()));
        (self.cluster.settings, self.in_flight) = (settings, Some(txn));
    }

    /// Drafts the activation of the version that the stores have migrated to, in a row that still names a lower one. It includes
    /// recovered settings, so it may take the place of their draft.
    pub(super) fn migrate_settings(&mut self) {
        let version = self.cluster.settings.cluster_version;
        tracing::info!(version = version.0, "placement migrates its settings to cluster version {version}");
        let mut txn = Transaction { next_id: self.ids.next_row, ..Transaction::default() };
        txn.add(Row::Settings(self.cluster.settings_at(version)));
        self.in_flight = Some(txn);
    }

    /// Proposes the next transaction, if none is under way and there is something to write.
    pub(super) fn propose(&mut self, tag: Tag) {
        if self.in_flight.is_none() && self.is_bootstrapped {
            let txn = self.draft_transaction();
            if txn.writes.is_empty() {
                self.outbox.effects.extend(txn.into_effects());
            } else {
                self.in_flight = Some(txn);
            }
        }
        let Some(txn) = self.in_flight.as_mut().filter(|txn| txn.tag.is_none()) else { return };
        txn.tag = Some(tag);
        metrics::counter!(names::PLACEMENT_TRANSACTIONS).increment(1);
        self.outbox
            .effects
            .push(Effect::Propose(tag, self.mirror.transaction(self.outbox.term, &txn.writes)));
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
            self.timers.schedule_soon(self.cluster.now);
        }
        if changes_stores {
            // Before the answers: the other stores have to know a new store when its first message comes.
            self.push_address_book();
        }
        self.outbox.effects.extend(txn.into_effects());
        self.cluster.push_goals(&changed, &mut self.outbox);
    }

    /// Checks a row that this leader has drafted against the one that it replaces. Rows that are read have no such check:
    /// a recovery may take them back.
    fn check_commit(&self, row: &Row) {
        match row {
            Row::Settings(new) => {
                let old = &self.cluster.settings;
                assert!(new.safe_points.txn >= old.safe_points.txn, "T24: `txn` never falls");
                assert!(new.safe_points.gc >= old.safe_points.gc, "T24: `gc` never falls");
                assert!(new.revision >= old.revision, "no change of the settings undoes another");
                assert!(new.cluster_version >= old.cluster_version, "the cluster version never falls");
                if new.cluster_version > old.cluster_version {
                    let has_format = |row: &StoreRecord| row.data_format >= new.cluster_version;
                    assert!(
                        self.cluster.registry.members().all(has_format),
                        "V4: every store has the format"
                    );
                }
                assert_eq!(new.key_mode, old.key_mode, "stored keys keep their form");
            }
            Row::NextId(next_id) if self.is_bootstrapped => {
                assert!(*next_id > self.ids.next_row, "no id is given out twice")
            }
            Row::Store(new)
                if self.cluster.registry.find(new.id).is_some_and(|old| old.state == StoreState::Removed) =>
            {
                assert_eq!(new.state, StoreState::Removed, "a retired id stays retired");
            }
            Row::Operation(id, Some(status)) if status.state != OperationState::Running => {
                assert!(self.cluster.operations.find(*id).is_some(), "operation {id} ends once");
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
            Row::Store(record) if self.cluster.registry.find(record.id).is_none() => {
                self.cluster.reported.registered.insert(record.id, self.cluster.now.monotonic);
            }
            Row::Operation(_, Some(status)) if status.state == OperationState::Running => {
                let kind = match status.kind() {
                    OperationKind::MovePeers => "move-peers",
                    OperationKind::TransferLeader => "transfer-leader",
                    OperationKind::Scatter => "scatter",
                    OperationKind::Merge => "merge",
                };
                let Operation { id: operation, region_id, why, .. } = &status.operation;
                let is_new = self.cluster.operations.find(*operation).is_none();
                metrics::counter!(names::PLACEMENT_OPERATIONS, "kind" => kind).increment(u64::from(is_new));
                self.pins.tell_overruled_replicas(&self.cluster, &status.operation);
                // The end of a transfer has an event, and follows at once.
                if let Some(region) = self.cluster.find_region(*region_id).filter(|_| !why.is_empty())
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
                self.cluster.reported.end_operation(self.cluster.now, status);
            }
            Row::Settings(settings) if self.is_bootstrapped => {
                if self.cluster.settings.merge_after.is_zero() {
                    self.cluster.reported.usage_since = self.cluster.now.monotonic;
                }
                if settings.cluster_version > self.cluster.settings.cluster_version {
                    let version = settings.cluster_version.0;
                    tracing::info!(name: telemetry::EVENT, version, "cluster version {version} is active");
                }
            }
            // The part of a disputed region has not been compared yet.
            Row::Verified(id, row) if row.is_disputed && self.cluster.find_region(*id).is_none() => {
                self.scrubs.want(*id)
            }
            // A region that the directory lacks is a new part, which only inherits its pins.
            Row::Pins(id, pins) if self.cluster.find_region(*id).is_some() => self.pins.tell_new(*id, pins),
            Row::Bound(_) => self.timestamps.on_bound_committed(self.cluster.now),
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
        let mut txn = Transaction { next_id, room_bytes, ..Transaction::default() };
        self.timestamps.draft(&self.cluster, &mut txn);
        self.end_operations(&mut txn);
        self.draft_queue(&mut txn);
        self.cluster.draft_activation(&mut txn);
        // The scheduler decides by the rows as they are. If a caller changes some that matter, it has the next transaction.
        if !txn.changes_status() {
            self.schedule(&mut txn);
        }
        let ended_count = txn.operations().count() - txn.begun().count();
        self.cluster.operations.to_forget(ended_count).for_each(|id| txn.add(Row::Operation(id, None)));
        self.draft_lease(&mut txn);
        self.draft_directory(&mut txn);
        self.scrubber().step(&mut txn);
        txn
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
                    // Stores lease ids, move safe points and report saved changes all the time, so the audit trail does not show that.
                    if !matches!(write, LeaderCall::AllocateIds(_) | LeaderCall::MoveSafePoints(_))
                        && !matches!(&write, LeaderCall::ChangeSettings(change) if change.is_only_saved())
                    {
                        let change = RelayedChange::begun(caller.store_id, Call::Leader(write));
                        self.outbox.effects.push(Effect::Record(change));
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
        for replacement in self.cluster.directory.plan(DIRECTORY_ROWS_MAX, self.txn_bytes_max) {
            // At least one is taken, however large: it could not be made smaller.
            if !txn.has_room() {
                break;
            }
            let inherited =
                self.cluster.learners.inherited(&replacement, |id| self.cluster.intended_learners(id));
            inherited.into_iter().for_each(|(id, store_ids)| txn.add(Row::Learners(id, store_ids)));
            self.cluster.inherit_verified(&replacement, txn);
            self.pins.inherit(&self.cluster, &replacement, txn);
            txn.replace(replacement);
        }
    }

    fn commit_directory(&mut self, replacements: &[Replacement]) {
        self.cluster.directory.commit(replacements);
        replacements.iter().for_each(|replacement| {
            self.cluster.reported.loads.inherit(self.cluster.now.monotonic, replacement)
        });
        // An operator may split a region ahead of its load.
        for split in replacements.iter().filter(|replacement| replacement.added.len() > 1) {
            split
                .added
                .iter()
                .for_each(|region| self.cluster.reported.note_split(self.cluster.now, region.id));
        }
        for region in replacements.iter().flat_map(|replacement| &replacement.removed) {
            let size_bytes = self.cluster.reported.size(region.id).unwrap_or_default().size_bytes;
            match self.cluster.directory.find_by_id(region.id) {
                Some(new) => {
                    self.cluster.reported.moves.note(self.cluster.now.monotonic, region, new, size_bytes)
                }
                // Its row stood for the rest of a large split, and a later step brings its own.
                None if self.cluster.directory.find_pending(region.id).is_some() => {}
                None => self.cluster.reported.forget_region(region.id),
            }
        }
        self.is_directory_changed = true;
    }
}
