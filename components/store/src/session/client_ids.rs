//! The leader's check that a client id is a timestamp of the cluster (decision 0032). A region that has forgotten a session
//! refuses all lower ids, so one id that is made up would shut out the sessions of all clients.
//!
//! An id up to the store's time, or up to a timestamp that the store has seen, passes at once. A write with a higher one
//! waits for a new timestamp of placement, and is refused if its id is above that too. The same question shows whether the
//! highest id that the region has forgotten was made up. If so, the next entry resets it.

use std::sync::Arc;

use kv::session::ForgottenReset;
use types::{Epoch, Feature, SessionRefusal, SessionStamp, WallTime};

use crate::{
    Error, Responder,
    handle::request::Admitted,
    limits::{CLIENT_ID_AHEAD_MAX_MS, ID_CHECK_WRITES_MAX},
    peer::Peer,
    round::{RaftMail, RaftWorker},
    shared::Shared,
};

/// The writes of a raft worker that wait for a timestamp.
#[derive(Default)]
pub(crate) struct IdCheck {
    /// The writes that came before the open question. Empty if there is none.
    asked: Vec<HeldWrite>,
    /// The writes that came after it. Its answer may be older than their ids.
    later: Vec<HeldWrite>,
}

struct HeldWrite {
    admitted: Admitted,
    /// The region's highest forgotten id and its epoch when the write came, if the id may be reset.
    forgotten: Option<(u64, Epoch)>,
}

impl IdCheck {
    /// Returns a write that may be proposed, or holds it until placement has answered.
    pub(crate) fn pass(
        &mut self,
        admitted: Admitted,
        peer: &Peer,
        wall: WallTime,
        worker_at: usize,
        shared: &Shared,
    ) -> Option<Admitted> {
        let Some(stamp) = admitted.proposal.request.session else { return Some(admitted) };
        let is_plausible = |id| {
            SessionStamp::time_of(id).0 <= wall.0.saturating_add(CLIENT_ID_AHEAD_MAX_MS)
                || id <= shared.health.newest_timestamp()
        };
        let forgotten_id = peer.view.read(|view| view.time.forgotten_id());
        let may_need_reset = !is_plausible(forgotten_id)
            && shared.version.get().has(Feature::CheckedClientIds)
            && peer.forgotten_reset().is_none_or(|reset| reset.wrong_id != forgotten_id);
        let forgotten = peer.region().filter(|_| may_need_reset).map(|region| (forgotten_id, region.epoch));
        if is_plausible(stamp.client_id) && forgotten.is_none() {
            return Some(admitted);
        }
        if self.later.len() >= ID_CHECK_WRITES_MAX {
            admitted.proposal.responder.reply(Err(Error::busy("too many client ids wait for their check")));
        } else {
            self.later.push(HeldWrite { admitted, forgotten });
            self.ask(worker_at, shared);
        }
        None
    }

    /// Asks for a timestamp, if writes wait for one and no question is open.
    fn ask(&mut self, worker_at: usize, shared: &Shared) {
        if self.asked.is_empty() && !self.later.is_empty() {
            self.asked = std::mem::take(&mut self.later);
            let mailbox = Arc::clone(&shared.router.raft[worker_at]);
            let responder = Responder::new(move |result| mailbox.send(RaftMail::Timestamp(result.ok())));
            shared.placement.ask_timestamp(responder);
        }
    }
}

impl RaftWorker {
    /// Decides about the writes that have waited for this timestamp. `None`: placement has given none.
    pub(crate) fn on_timestamp(&mut self, timestamp: Option<u64>) {
        for HeldWrite { admitted, forgotten } in std::mem::take(&mut self.id_check.asked) {
            let Some(new_id) = timestamp else {
                let error = Error::busy("placement gives no timestamp by which to check the client id");
                admitted.proposal.responder.reply(Err(error));
                continue;
            };
            self.shared.health.note_timestamp(new_id);
            if admitted.proposal.request.session.is_some_and(|stamp| stamp.client_id > new_id) {
                admitted.proposal.responder.reply(Err(Error::Session(SessionRefusal::Expired)));
                continue;
            }
            if let Some((wrong_id, epoch)) = forgotten.filter(|(forgotten_id, _)| *forgotten_id > new_id)
                && let Some(peer) = self.peers.get_mut(&admitted.proposal.context.region_id)
            {
                peer.plan_forgotten_reset(ForgottenReset { wrong_id, new_id }, epoch);
            }
            self.on_proposal(admitted);
        }
        self.id_check.ask(self.at, &self.shared);
    }
}
