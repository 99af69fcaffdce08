//! The state of the stores and their reports to placement, as a test sees them without a request.

use std::sync::{Arc, Mutex};

use store::{LeadChanges, Ledger, OversizedRegion, PlacementClient, PlacementMessage, RegionStatus};
use types::{Digest, Index, Instant, KeyRange, Region, RegionId, StoreId, Term};

use super::{Cluster, Running};

/// A placement module that records the stores' reports.
#[derive(Default)]
pub(crate) struct Placement {
    /// The leader of the placement group, as each store has reported it since the start of the cluster.
    pub(crate) leaders: Mutex<Vec<(Option<StoreId>, Option<Term>)>>,
    /// The regions that stores have reported as too large.
    pub(crate) oversized: Mutex<Vec<OversizedRegion>>,
    /// The reports of stores about the regions that they lead.
    pub(crate) changes: Mutex<Vec<LeadChanges>>,
    digests: Mutex<Vec<Digest>>,
    /// The open questions for a timestamp, which a test answers.
    pub(crate) timestamp_questions: Mutex<Vec<store::Responder<u64>>>,
    /// The last timestamp, if it answers them itself.
    pub(crate) last_timestamp: Mutex<Option<u64>>,
}

impl Placement {
    pub(crate) fn next_timestamp(&self) -> Option<u64> {
        let mut last = self.last_timestamp.lock().expect("no test panics here");
        *last = last.map(|it| it + 1);
        *last
    }
}

impl PlacementClient for Placement {
    fn report(&self, changes: LeadChanges) {
        self.changes.lock().expect("no test panics here").push(changes);
    }

    fn on_placement_leader(&self, leader: Option<StoreId>, led_here: Option<Term>) {
        self.leaders.lock().expect("no test panics here").push((leader, led_here));
    }

    fn split_wanted(&self, report: OversizedRegion) {
        self.oversized.lock().expect("no test panics here").push(report);
    }

    fn report_digest(&self, digest: Digest) {
        self.digests.lock().expect("no test panics here").push(digest);
    }

    fn ask_timestamp(&self, responder: store::Responder<u64>) {
        match self.next_timestamp() {
            Some(timestamp) => responder.reply(Ok(timestamp)),
            None => self.timestamp_questions.lock().expect("no test panics here").push(responder),
        }
    }

    fn report_wait(&self, _: types::txn::KeyWait, _: Option<store::Responder<types::txn::WaitVerdict>>) {}

    fn receive(&self, _: StoreId, _: PlacementMessage) {}
}

impl Cluster {
    /// Returns the digests that stores have reported since the last call, oldest first.
    pub(crate) fn take_digests(&self) -> Vec<Digest> {
        std::mem::take(&mut *self.placement.digests.lock().expect("no test panics here"))
    }

    /// Returns the regions that stores have reported as too large since the last call.
    pub(crate) fn take_oversized(&self) -> Vec<OversizedRegion> {
        std::mem::take(&mut *self.placement.oversized.lock().expect("no test panics here"))
    }

    /// Returns the store of a region's leader. If several peers believe that they lead, the highest term decides.
    pub(crate) fn leader(&self, region_id: RegionId) -> Option<StoreId> {
        let statuses = self.stores().into_iter().filter_map(|id| Some((id, self.status(id, region_id)?)));
        let leads = |status: &RegionStatus| status.leader.is_some_and(|leader| leader.id == status.peer.id);
        let leaders = statuses.filter(|(_, status)| leads(status));
        leaders.max_by_key(|(_, status)| status.term).map(|(id, _)| id)
    }

    /// Returns the stores whose peers believe that they lead a region.
    pub(crate) fn leaders(&self, region_id: RegionId) -> Vec<StoreId> {
        let leads = |running: &Running| {
            let status = running.store.region(region_id);
            status.is_some_and(|status| status.leader.is_some_and(|leader| leader.id == status.peer.id))
        };
        self.stores.iter().filter(|(_, running)| leads(running)).map(|(id, _)| *id).collect()
    }

    pub(crate) fn status(&self, id: StoreId, region_id: RegionId) -> Option<RegionStatus> {
        self.stores[&id].store.region(region_id)
    }

    pub(crate) fn region(&self, id: StoreId) -> Arc<Region> {
        let status = self.stores[&id].store.region(RegionId::FIRST).expect("region 2 lives here");
        status.region.expect("it has a descriptor")
    }

    pub(crate) fn find_region(&self, id: StoreId, key: &str) -> Option<RegionId> {
        self.stores[&id].store.find_region(key.as_bytes()).map(|region| region.id)
    }

    /// Returns the regions of clients' keys on a store with their ranges, in ascending order.
    pub(crate) fn ranges(&self, id: StoreId) -> Vec<(RegionId, KeyRange)> {
        let regions = self.stores[&id].store.regions().into_iter().filter_map(|status| status.region);
        let mut ranges: Vec<_> = regions
            .filter(|region| region.id != RegionId::PLACEMENT)
            .map(|region| (region.id, region.range.clone()))
            .collect();
        ranges.sort_by(|left, right| left.1.start_key.cmp(&right.1.start_key));
        ranges
    }

    /// Returns the range that region 2 had at a version of its epoch, as far as a store remembers it.
    pub(crate) fn range_at(&self, store: StoreId, version: u64) -> Option<KeyRange> {
        self.stores[&store].store.range_at(RegionId::FIRST, version)
    }

    /// Returns the number of regions with a peer on a store.
    pub(crate) fn peer_count(&self, id: StoreId) -> usize {
        self.stores[&id].store.region_count()
    }

    /// Returns the number of peers that sleep on a store.
    pub(crate) fn asleep_count(&self, id: StoreId) -> usize {
        self.stores[&id].store.regions().iter().filter(|status| status.is_asleep).count()
    }

    pub(crate) fn commit_index(&self, id: StoreId) -> Index {
        self.stores[&id].store.region(RegionId::FIRST).expect("region 2 lives here").commit_index
    }

    pub(crate) fn last_index(&self, id: StoreId) -> Index {
        self.stores[&id].store.region(RegionId::FIRST).expect("region 2 lives here").applied.index
    }

    /// Returns the index up to which a store has truncated the log of a region.
    pub(crate) fn truncated(&self, id: StoreId, region_id: RegionId) -> Index {
        let states = self.stores[&id].log.raft_states().expect("memory does not fail");
        let state = states.into_iter().find(|(known, _)| *known == region_id);
        state.expect("the region lives here").1.truncated.index
    }

    /// Returns the size of a store's log on disk.
    pub(crate) fn log_bytes(&self, id: StoreId) -> u64 {
        self.stores[&id].log.disk_bytes()
    }

    /// Returns the ledger of a store's memory.
    pub(crate) fn ledger(&self, id: StoreId) -> Arc<Ledger> {
        Arc::clone(self.stores[&id].store.ledger())
    }

    /// Returns the time at which an actor of a store needs a round without mail.
    pub(crate) fn deadline(&self, id: StoreId, name: &str) -> Option<Instant> {
        let actor = self.stores[&id].actors.iter().find(|actor| actor.name() == name);
        actor.expect("there is such an actor").deadline()
    }

    /// Returns whether a store still has any part of region 2 except its tombstone: a peer, a log, rows or data.
    pub(crate) fn has_remains(&self, id: StoreId) -> bool {
        let running = &self.stores[&id];
        let has_log = running.log.raft_states().expect("memory does not fail");
        let has_row = |key: &[u8]| running.kv.get(key).expect("memory does not fail").is_some();
        running.store.region(RegionId::FIRST).is_some()
            || has_log.iter().any(|(region_id, _)| *region_id == RegionId::FIRST)
            || has_row(&kv::keys::apply_state_key(RegionId::FIRST))
            || has_row(&kv::keys::region_state_key(RegionId::FIRST))
            || self.stored(id, "a").is_some()
    }

    /// Returns the names of a store's staged files.
    pub(crate) fn staged_files(&self, id: StoreId) -> Vec<String> {
        let files = self.stores[&id].kv.stage_list().expect("memory does not fail");
        files.into_iter().map(|file| file.name).collect()
    }

    /// Adds the pairs of the newest file in a store's trash to its KV engine, where [`Cluster::stored`] finds them.
    pub(crate) fn ingest_trash(&self, id: StoreId) {
        let index_of = |name: &String| name.strip_prefix("trash-2-")?.parse::<u64>().ok();
        let newest = self.staged_files(id).into_iter().max_by_key(index_of).expect("the trash has a file");
        self.stores[&id].kv.ingest(&[newest]).expect("the file is synced");
    }

    /// Returns the value in a store's KV engine, without asking the leader.
    pub(crate) fn stored(&self, id: StoreId, key: &str) -> Option<Vec<u8>> {
        let key = kv::keys::join(kv::keys::user_key(key.as_bytes()));
        let stored = self.stores[&id].kv.get(&key).expect("memory does not fail")?;
        // The flags need one byte, and there is no expiry.
        Some(stored[1..].to_vec())
    }
}
