//! One store's part in the recovery of lost majorities (decision 0033). The store reports its peers ([`survey`]) and carries
//! out orders; `placement::core::recovery` decides which.

mod survey;

use std::sync::Arc;

use actor::Now;
use engine::{LifecycleChange, LifecycleRecord};
use types::{PeerId, RecoveryOrder, Region, RegionId};

use super::{Context, Host, Peers, create, rows::write_record};
use crate::{
    apply::ApplyWorker,
    error::{Error, Result},
    handle::Store,
    health::state::lost_stores::LostStores,
    mail::{ApplyMail, Birth, DestroyStage, Effect, OperationMail, SplitStage, UpkeepMail},
    replica::Replica,
    request::Responder,
    view::RegionView,
};

impl Store {
    /// Carries out a step of a recovery. Only the fence blocks, and is durable on return. The next [`Store::survey`] shows
    /// the result of the other orders.
    pub fn recover(&self, order: RecoveryOrder) -> Result<()> {
        let router = &self.inner.router;
        match order {
            RecoveryOrder::Fence(stores) => self.fence(&stores)?,
            RecoveryOrder::Force(regions) => {
                for (region_id, absent) in regions {
                    router.send_operation(region_id, OperationMail::Force { absent });
                }
            }
            RecoveryOrder::Discard(regions) => regions.into_iter().for_each(|id| self.discard(id)),
            RecoveryOrder::Register(_) | RecoveryOrder::Settings(_) | RecoveryOrder::DropFeeds(_) => {
                return Err(Error::Invalid("this order concerns no replica".to_owned()));
            }
            RecoveryOrder::Found(regions) => {
                for region in regions {
                    router.send_operation(region.id, OperationMail::Bootstrap(Box::new(region)));
                }
            }
        }
        Ok(())
    }

    /// Ends a peer, but only one without a leader whose region names a fenced store.
    fn discard(&self, region_id: RegionId) {
        let status = self.region(region_id).filter(|status| status.leader.is_none());
        let Some(region) = status.and_then(|status| status.region) else { return };
        let mut peers = region.peers.clone();
        peers.retain(|peer| self.inner.lost_stores.is_lost(peer.store_id));
        if peers.is_empty() {
            return;
        }
        tracing::warn!(region = region_id.0, "the recovery discards this outdated replica");
        let without = Region { peers, epoch: region.epoch.after_recovery(), ..Region::clone(&region) };
        let order = DestroyStage::Ordered(Box::new(without), Responder::new(drop));
        self.inner.router.send_operation(region_id, OperationMail::Destroy(order));
    }
}

/// Returns whether a removed peer may have the last copy of its keys: a recovery can force it, and all voters of the `newer` descriptor are lost.
pub(super) fn may_be_last(own: Option<&Region>, newer: &Region, lost_stores: &LostStores) -> bool {
    let is_lost = |peer: &types::PeerIdentity| lost_stores.is_lost(peer.store_id);
    own.is_some_and(|own| own.peers.iter().any(is_lost))
        && newer.peers.iter().all(|peer| is_lost(peer) || peer.role == types::PeerRole::Learner)
}

/// Begins an election without the lost stores. Every refusal is temporary or shows in the next survey, so it is only logged.
pub(super) fn on_force(host: &mut Host<'_, impl Peers>, now: Now, region_id: RegionId, absent: &[PeerId]) {
    let lost_stores = &host.shared.lost_stores;
    if let Some(living) = lost_stores.living(now.monotonic) {
        tracing::warn!(region = region_id.0, %living, "no leader is forced: a lost store may still be alive");
        return;
    }
    let Some(peer) =
        host.peers.get_mut(&region_id).filter(|peer| !peer.group().is_forcing() && !peer.is_quarantined())
    else {
        return;
    };
    let Some((_, last)) = peer.group().configurations().last() else { return };
    if !last.peers.iter().any(|peer| lost_stores.is_lost(peer.store_id)) {
        return;
    }
    let is_lost =
        |peer: &&types::PeerIdentity| lost_stores.is_lost(peer.store_id) || absent.contains(&peer.id);
    let lost: Vec<_> = last.peers.iter().filter(is_lost).map(|peer| peer.id).collect();
    peer.probe(now.monotonic);
    match peer.force_leader(now.monotonic, &lost) {
        Ok(()) => {
            tracing::warn!(region = region_id.0, ?lost, "this replica campaigns without the lost ones")
        }
        Err(error) => tracing::info!(region = region_id.0, %error, "no leader is forced"),
    }
    host.peers.touch(region_id);
}

/// Records the beginning of a region for keys whose every replica was lost, with the first state of its peer.
pub(super) fn on_bootstrap(host: &mut Host<'_, impl Peers>, region: Region) {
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
    pub(super) fn bootstrap(&mut self, record: LifecycleRecord, birth: Birth) {
        let written = write_record(&*self.parts.kv, &record, |rows| {
            create::write_effect(self.ident.cluster_id, &record.change, rows);
            Ok(())
        });
        if self.parts.error_handler.or_fail_peer(birth.region.id, "bootstrap a region", written).is_none() {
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
