//! The retirement of store ids, and the reasons why a store cannot be emptied.
//!
//! A silent store may return with the only replica of a region, but a retired id never returns. So a lost store first has
//! its replicas replaced, and keeps its id meanwhile. Outside a recovery, every retirement passes one check that no region
//! needs the store, whether an operator or placement asks.

use std::collections::BTreeMap;

use actor::Now;
use types::{Incarnation, Instant, Region, RegionId, StoreId, StoreRecord, StoreState};

use super::Cluster;
use crate::core::{
    api::{
        Error, Result,
        need::{has_live_majority, is_needed},
    },
    leader::transaction::Transaction,
    limits::{
        ADDRESS_RETURNED_AFTER, STORE_LIVE_WITHIN, STORE_UNHEARD_KEPT, STORES_UNHEARD_MAX, STUCK_LOGGED_AFTER,
    },
    scheduler::{ClusterView, Plan, StoreSummary, Stuck, placement_voter_count},
    state::{
        registry::{Change, is_displaced},
        rows::Row,
    },
};

/// The number of regions that a refusal names: enough to look at one, few enough for a line.
const NAMED_MAX: usize = 3;

/// Stores that should become empty and keep peers.
#[derive(Debug, Default)]
pub(crate) struct StuckStores(BTreeMap<StoreId, StuckStore>);

#[derive(Debug)]
struct StuckStore {
    stuck: Stuck,
    since: Instant,
    is_logged: bool,
}

impl StuckStores {
    /// Returns the reason why peers stay on a store that should become empty; empty text if none stays.
    pub(crate) fn text(&self, id: StoreId) -> String {
        self.0.get(&id).map(|known| known.stuck.to_string()).unwrap_or_default()
    }

    /// Takes the result of a look, and logs once each store that has been stuck for a while.
    pub(crate) fn note(&mut self, now: Now, plan: &Plan) {
        if plan.has_seen_all {
            self.0.retain(|id, known| {
                let is_stuck = plan.stuck.contains_key(id);
                if known.is_logged && !is_stuck {
                    tracing::info!(store = %id, "the store's replicas can move away again");
                }
                is_stuck
            });
        }
        for (id, stuck) in &plan.stuck {
            let new = StuckStore { stuck: *stuck, since: now.monotonic, is_logged: false };
            let known = self.0.entry(*id).or_insert(new);
            known.stuck = *stuck;
            if !known.is_logged && now.monotonic.since(known.since) >= STUCK_LOGGED_AFTER {
                known.is_logged = true;
                tracing::warn!(store = %id, reason = %stuck, "replicas stay on a store that should become empty");
            }
        }
    }
}

impl Cluster {
    /// Returns the rows that change with a store's state, unless that would retire a store that is needed.
    pub(crate) fn change_state(&self, id: StoreId, state: StoreState) -> Result<Change> {
        self.registry.set_state(id, state, || self.check_unneeded(id))
    }

    /// Refuses to retire the id of a store that is alive and has peers, or that a region needs. Every retirement outside a
    /// recovery passes this check.
    fn check_unneeded(&self, id: StoreId) -> Result<()> {
        if self.reported.placement_group.is_none() || !self.has_all_reports() {
            let reason = "placement has just begun to lead, and does not know every region's state yet";
            return Err(Error::Busy { reason: reason.to_owned() });
        }
        let regions = || self.all_regions();
        if self.may_be_live(id) && regions().any(|region| region.find_peer_on(id).is_some()) {
            let is_answering = self.is_live(id) && !self.reported.is_suspected(id);
            let state = if is_answering { "is alive and" } else { "has just stopped responding, and still" };
            return Err(Error::Invalid(format!(
                "store {id} {state} has replicas: run `sheaf store drain {id}` first, and wait until it has none"
            )));
        }
        let needing: Vec<&Region> = regions().filter(|region| self.needs(region, id)).collect();
        if needing.is_empty() { Ok(()) } else { Err(self.refusal(id, &needing)) }
    }

    /// Returns the refusal to retire a store that these regions need, with advice for the operator.
    fn refusal(&self, id: StoreId, regions: &[&Region]) -> Error {
        let is_live_without = |other| other != id && self.is_live(other);
        let stranded = regions.iter().filter(|region| !has_live_majority(region, is_live_without));
        let advice = match stranded.count() {
            0 => format!(
                "their replicas are not replaced yet. Start it again, or run `sheaf store drain {id}` and wait until it has no replicas"
            ),
            count => format!(
                "{count} of them have no majority without it. Start it again with its disk; if the disk is lost, run `sheaf recover plan`"
            ),
        };
        let sizes = regions.iter().filter_map(|region| self.reported.size(region.id));
        let size_bytes = sizes.map(|size| size.size_bytes).fold(0, u64::saturating_add);
        let named: Vec<String> = regions.iter().take(NAMED_MAX).map(|region| region.id.to_string()).collect();
        Error::Invalid(format!(
            "store {id} is needed by {} regions with {} MiB (regions {}{}): {advice}",
            regions.len(),
            size_bytes.div_ceil(1 << 20),
            named.join(", "),
            if named.len() < regions.len() { ", ..." } else { "" }
        ))
    }

    /// Retires the id of a store that a recovery has fenced. Its replicas are lost already, so only majorities count.
    pub(crate) fn retire_lost(&self, id: StoreId, txn: &mut Transaction) -> Result<()> {
        if self.is_live(id) {
            return Err(Error::Invalid(format!("store {id} is alive")));
        }
        let is_stranded = |region: &&Region| !has_live_majority(region, |id| self.is_live(id));
        if let Some(region) = self.directory.regions().find(is_stranded) {
            let reason = format!("region {} has not reported a majority yet", region.id);
            return Err(Error::Busy { reason });
        }
        match self.registry.find(id) {
            Some(_) => txn.add_stores(self.registry.set_state(id, StoreState::Removed, || Ok(()))?),
            // Its registration was lost. The row keeps a new store from getting the fenced id.
            None => {
                txn.add(Row::Store(StoreRecord { id, state: StoreState::Removed, ..StoreRecord::default() }))
            }
        }
        Ok(())
    }

    /// Returns whether a region needs a store. A region without a live leader, or whose operation brings a peer to the store,
    /// may have changed since its row was written, and counts as one that does.
    fn needs(&self, region: &Region, id: StoreId) -> bool {
        let goal = self.operations.find_by_region(region.id).map(|operation| &operation.goal);
        if goal.is_some_and(|goal| goal.peers().iter().any(|peer| peer.store_id == id)) {
            return true;
        }
        let is_live = |other| self.is_live(other);
        let is_led = self.reported.leader_store(region).is_some_and(|leader| leader != id && is_live(leader));
        let links = self.reported.link_reports.links();
        let is_connected = || links.has_quorum(&region.peers, |it| it.store_id != id && is_live(it.store_id));
        let is_sound = |other| is_live(other) && !self.reported.corruption.stores_of(region).contains(&other);
        region.find_peer_on(id).is_some()
            && (!is_led
                || !is_connected()
                || is_needed(region, id, self.voter_count_without(region, id), is_sound))
    }

    /// Returns the number of voters that a region should have in a cluster without this store.
    fn voter_count_without(&self, region: &Region, id: StoreId) -> usize {
        if region.id != RegionId::PLACEMENT {
            return self.voter_count();
        }
        let others = self.registry.records().filter(|row| row.id != id && row.state == StoreState::Up);
        placement_voter_count(
            others.filter(|row| !is_displaced(row) && !self.is_lost(row)).count(),
            self.voter_count(),
        )
    }

    /// Returns whether a store counts as lost, so that its peers are replaced. That is so after the time in the settings, or
    /// at once if another store has come in its place and can take the peers. A lost store that returns keeps the peers that
    /// are left.
    pub(crate) fn is_lost(&self, record: &StoreRecord) -> bool {
        let is_replaced = is_displaced(record) && self.has_successor(record);
        let time = if is_replaced { STORE_LIVE_WITHIN } else { self.settings.replace_after };
        record.state != StoreState::Removed && self.is_silent_for(record.id, time)
    }

    /// Returns whether a live store has the address of this one: a store that came with an empty directory, or the one that
    /// this store had replaced, with its disk.
    fn has_successor(&self, record: &StoreRecord) -> bool {
        let is_successor = |other: &&StoreRecord| other.replaces == record.id || other.id == record.replaces;
        self.registry.records().filter(is_successor).any(|other| self.reported.stores.contains_key(&other.id))
    }

    /// Returns whether a store may be alive at its address, so that the store `to` cannot have that yet.
    pub(crate) fn keeps_address(&self, id: StoreId, to: StoreId) -> bool {
        // A later start at another address has left this one. Stores that swap addresses would otherwise wait for each other.
        let has_left = |row: &StoreRecord| {
            self.reported.stores.get(&id).is_some_and(|store| store.run.0 > row.incarnation)
                && self.reported.addresses.get(&id).is_some_and(|address| *address != row.address)
        };
        if self.registry.find(id).is_some_and(has_left) {
            return false;
        }
        let is_returning = to != StoreId(0) && self.registry.find(id).is_some_and(|row| row.replaces == to);
        let time = if is_returning { ADDRESS_RETURNED_AFTER } else { STORE_LIVE_WITHIN };
        !self.is_silent_for(id, time)
    }

    /// Refuses a new store while many have registered and never reported.
    pub(crate) fn check_unheard(&self, id: StoreId) -> Result<()> {
        let unheard_count = self.registry.records().filter(|record| is_unheard(record)).count();
        if self.registry.find(id).is_none() && unheard_count >= STORES_UNHEARD_MAX {
            let reason =
                format!("{unheard_count} stores have registered and never reported: start them first");
            return Err(Error::Busy { reason });
        }
        Ok(())
    }

    /// Retires the id of a store that never reported, or whose address another store has. No region names it any more, and it has
    /// been silent for as long as a dead store: until then its disk may only be mounted late, and the store that has the address
    /// stays provisional. A drained store is not expected back. Returns whether there was one; the next look finds the next one.
    pub(crate) fn retire_displaced(&self, status: &ClusterView<'_>, txn: &mut Transaction) -> bool {
        let may_go = |record: &&StoreRecord| {
            let time = match record.state {
                StoreState::Draining => STORE_LIVE_WITHIN,
                StoreState::Up | StoreState::Removed if is_unheard(record) => STORE_UNHEARD_KEPT,
                StoreState::Up | StoreState::Removed => self.settings.replace_after,
            };
            let is_empty = |store: &StoreSummary| store.peer_count == 0 && store.leaving_count == 0;
            (is_displaced(record) || is_unheard(record))
                && status.stores.get(&record.id).is_some_and(is_empty)
                && self.is_silent_for(record.id, time)
        };
        for StoreRecord { id, .. } in self.registry.records().filter(may_go) {
            match self.change_state(*id, StoreState::Removed) {
                Ok(change) => {
                    tracing::info!(store = %id, "the store's id is retired: no region names it, and it never reported or another store has its address");
                    txn.add_stores(change);
                    return true;
                }
                Err(error) => tracing::debug!(store = %id, %error, "the store's id is not retired yet"),
            }
        }
        false
    }
}

/// Returns whether a store has registered and never reported: its first start raises the incarnation.
fn is_unheard(record: &StoreRecord) -> bool {
    record.state != StoreState::Removed && record.incarnation == Incarnation(0)
}
