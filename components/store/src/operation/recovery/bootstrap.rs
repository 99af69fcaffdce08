//! Regions that begin anew: every copy of their keys was lost, and an operator wants the keys to be served again
//! (decision 0033).

use std::sync::Arc;

use engine::{LifecycleChange, LifecycleRecord};
use types::Region;

use crate::{
    apply::ApplyWorker,
    mail::{ApplyMail, Birth, Effect, OperationMail, SplitStage, UpkeepMail},
    operation::{Host, Peers, create, rows::write_record},
    view::RegionView,
};

/// Records the beginning of a region, with the first state of its peer.
pub(in crate::operation) fn on_bootstrap(host: &mut Host<'_, impl Peers>, region: Region) {
    let region_id = region.id;
    let Some(me) = region.find_peer_on(host.shared.ident.store_id) else { return };
    let is_taken = host.peers.get(&region_id).is_some() || host.is_barred(region_id, me.id);
    if is_taken || host.shared.directory.reserve(&region).is_none() {
        tracing::info!(region = region_id.0, "no region is bootstrapped: its place is taken");
        return;
    }
    host.lifecycle.expected.insert(region_id);
    let birth = Birth::of_bootstrap(host.shared.ident.cluster_id, &region, me);
    host.out.write_state(region_id, birth.raft_state());
    let change = LifecycleChange::Create { regions: vec![region] };
    host.record(region_id, None, change, |record| Effect::Bootstrap { record, birth });
}

impl ApplyWorker {
    /// Writes the rows of the region, shows it to everyone, and lets its peer begin.
    pub(in crate::operation) fn bootstrap(&mut self, record: LifecycleRecord, birth: Birth) {
        let written = write_record(&*self.parts.kv, &record, |rows| {
            create::write_effect(self.ident.cluster_id, &record.change, rows);
            Ok(())
        });
        if self.parts.damage.or_damage(birth.region.id, "bootstrap a region", written).is_none() {
            return;
        }
        let region = Arc::clone(&birth.region);
        self.parts.views.insert(region.id, RegionView::new(birth.view()));
        self.parts.directory.set(&region);
        self.parts.directory.release(region.id);
        self.parts.router.send_apply(region.id, ApplyMail::Open(region.id));
        self.parts.router.send_operation(region.id, OperationMail::Split(SplitStage::Born(Box::new(birth))));
        self.parts.router.upkeep.send(UpkeepMail::RecordApplied(Box::new(record)));
    }
}
