//! The leader's check that a client id is a timestamp of the cluster (decision 0032). A region that has forgotten a session
//! refuses all lower ids, so one id that is made up would shut out the sessions of all clients.
//!
//! An id up to the store's time, or up to a timestamp that the store has seen, passes at once. A write with a higher one
//! waits for a new timestamp of placement, and is refused if its id is above that too. The same question shows whether the
//! highest id that the region has forgotten was made up. If so, the next entry resets it.

use kv::session::ForgottenReset;
use types::{Epoch, SessionRefusal, SessionStamp, WallTime};

use crate::{
    error::{Error, Result},
    limits::CLIENT_ID_AHEAD_MAX_MS,
    peer::Peer,
    replica::Replica,
    shared::Shared,
};

/// A client id that only a new timestamp can show to be right.
pub(crate) struct IdCheck {
    client_id: u64,
    /// The region's highest forgotten id and its epoch when the write came, if the id may be reset.
    forgotten: Option<(u64, Epoch)>,
}

impl IdCheck {
    /// Returns the check that a write of a session needs, if it needs one.
    pub(crate) fn of(stamp: SessionStamp, peer: &Peer, wall: WallTime, shared: &Shared) -> Option<IdCheck> {
        let is_plausible = |id| {
            SessionStamp::time_of(id).0 <= wall.0.saturating_add(CLIENT_ID_AHEAD_MAX_MS)
                || id <= shared.health.newest_timestamp()
        };
        let forgotten_id = peer.view().read(|view| view.time.forgotten_id());
        let may_need_reset = !is_plausible(forgotten_id)
            && peer.forgotten_reset().is_none_or(|reset| reset.wrong_id != forgotten_id);
        let forgotten = peer.region().filter(|_| may_need_reset).map(|region| (forgotten_id, region.epoch));
        let client_id = stamp.client_id;
        (!is_plausible(client_id) || forgotten.is_some()).then_some(IdCheck { client_id, forgotten })
    }

    /// Decides by a timestamp that was asked for after the write came.
    pub(crate) fn decide(self, new_id: u64, peer: Option<&mut Peer>) -> Result<()> {
        if self.client_id > new_id {
            return Err(Error::Session(SessionRefusal::Expired));
        }
        if let Some(((wrong_id, epoch), peer)) = self.forgotten.filter(|(id, _)| *id > new_id).zip(peer) {
            peer.plan_forgotten_reset(ForgottenReset { wrong_id, new_id }, epoch);
        }
        Ok(())
    }
}
