//! Regions that begin anew: every copy of their keys was lost, and an operator wants the keys to be served again
//! (decision 0033).

use std::sync::Arc;

use engine::{LifecycleChange, LifecycleRecord, LogWrite};
use types::Region;

use crate::{
    apply::ApplyWorker,
    mail::{ApplyMail, Birth, Effect, OperationMail, SplitStage, UpkeepMail},
    operation::{create, rows::write_record},
    round::RaftWorker,
    view::{RegionView, ViewState},
};

impl RaftWorker {
    /// Records the beginning of a region, with the first state of its peer.
    pub(in crate::operation) fn on_bootstrap(&mut self, region: Region) {
        let region_id = region.id;
        let Some(me) = region.find_peer_on(self.shared.ident.store_id) else { return };
        let is_taken = self.peers.contains_key(&region_id) || self.is_barred(region_id, me.id);
        if is_taken || self.shared.meta.reserve(&region).is_none() {
            tracing::info!(region = region_id.0, "no region is bootstrapped: its place is taken");
            return;
        }
        self.lifecycle.expected.insert(region_id);
        let birth = Birth::of_bootstrap(self.shared.ident.cluster_id, &region, me);
        let raft_state = Some(birth.raft_state());
        self.out.batch.writes.push(LogWrite { region_id, raft_state, ..LogWrite::default() });
        let change = LifecycleChange::Create { regions: vec![region] };
        self.record(region_id, None, change, |record| Effect::Bootstrap { record, birth });
    }
}

impl ApplyWorker {
    /// Writes the rows of the region, shows it to everyone, and lets its peer begin.
    pub(in crate::operation) fn bootstrap(&mut self, record: LifecycleRecord, birth: Birth) {
        let written = write_record(&*self.shared.kv, &record, |rows| {
            create::write_effect(self.shared.ident.cluster_id, &record.change, rows);
            Ok(())
        });
        if self.shared.damage.or_damage(birth.region().id, "bootstrap a region", written).is_none() {
            return;
        }
        let (region, first) = (Arc::clone(birth.region()), birth.first());
        let state = ViewState {
            region: Some(Arc::clone(&region)),
            term: first.term,
            last: first,
            applied: first,
            commit_index: first.index,
            ..ViewState::new(region.id, birth.me())
        };
        self.shared.views.insert(region.id, RegionView::new(state));
        self.shared.meta.set(&region);
        self.shared.meta.release(region.id);
        self.shared.router.send_apply(region.id, ApplyMail::Open(region.id));
        self.shared.router.send_operation(region.id, OperationMail::Split(SplitStage::Born(Box::new(birth))));
        self.shared.router.upkeep.send(UpkeepMail::RecordApplied(Box::new(record)));
    }
}
