//! Leadership without a quorum, on the order of an operator whose plan names the lost stores (decision 0033).

use actor::Now;
use types::{PeerId, RegionId};

use crate::{
    operation::{Context, Host, Peers},
    replica::Replica,
};

/// Begins a forced election. Every refusal is temporary or shows in the next survey, so it is only logged.
pub(in crate::operation) fn on_force(
    host: &mut Host<'_, impl Peers>,
    now: Now,
    region_id: RegionId,
    absent: &[PeerId],
) {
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
