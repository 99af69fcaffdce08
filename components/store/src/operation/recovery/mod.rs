//! One store's part in the recovery of lost majorities (decision 0033). The store reports its peers ([`survey`]) and carries
//! out orders; `placement::core::recovery` decides which.

mod bootstrap;
mod force;
mod survey;

use types::{RecoveryOrder, Region, RegionId};

pub(super) use self::{bootstrap::on_bootstrap, force::on_force};
use crate::{
    error::{Error, Result},
    handle::Store,
    mail::OperationMail,
    request::{
        Responder,
        admin::{AdminAction, AdminRequest},
    },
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
        self.admin(AdminRequest {
            region_id,
            action: AdminAction::DestroyPeer(without),
            responder: Responder::new(drop),
        });
    }
}
