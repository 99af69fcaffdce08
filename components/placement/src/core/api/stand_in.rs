//! The peer to ask for a region whose leader may be behind a broken link.
//!
//! A client may reach stores that placement does not. Placement cannot tell which of them are dead, so each has its turn.

use types::{Instant, PeerIdentity, Region, StoreId};

use super::may_lead;
use crate::core::limits::STAND_IN_TURN;

/// Returns the voter whose turn it is, among those on stores for which `may_hide_leader` holds.
pub(crate) fn in_turn(
    now: Instant,
    region: &Region,
    may_hide_leader: impl Fn(StoreId) -> bool,
) -> Option<PeerIdentity> {
    let voters =
        region.peers.iter().copied().filter(|peer| may_lead(*peer) && may_hide_leader(peer.store_id));
    let turn = now.since(Instant::ZERO).as_millis() / STAND_IN_TURN.as_millis();
    let at = turn.checked_rem(voters.clone().count() as u128)?;
    voters.clone().nth(usize::try_from(at).ok()?)
}
