//! The writes of a raft worker that wait for a new timestamp of placement. One question serves all regions.

use std::{slice::from_ref, sync::Arc};

use kv::session::ForgottenReset;
use types::{
    Epoch, SessionRefusal, SessionStamp, WallTime,
    txn::{Timestamp, TxnCommand},
};

use super::RaftWorker;
use crate::{
    error::{Error, Result},
    limits::{CLIENT_ID_AHEAD_MAX_MS, TIMESTAMP_WAITS_MAX},
    mail::RaftMail,
    peer::Peer,
    replica::Replica,
    request::{Admitted, Responder},
    shared::Shared,
    txn::Tenure,
};

#[derive(Default)]
pub(crate) struct TimestampWaits {
    /// The writes that came before the open question. Empty if there is none.
    asked: Vec<(Admitted, Need)>,
    /// The writes that came after it. Its answer may be too old for them.
    later: Vec<(Admitted, Need)>,
    /// True while the writes that have got their timestamp pass again.
    is_answering: bool,
}

/// The reason for a wait.
enum Need {
    ClientId(IdCheck),
    /// The leader chooses its first commit timestamp in this tenure, or the time of a raw write in a feed.
    MaxTs(Tenure),
}

impl TimestampWaits {
    /// Returns a write that may be proposed, or holds it until placement has answered.
    pub(crate) fn pass(
        &mut self,
        admitted: Admitted,
        peer: &Peer,
        wall: WallTime,
        worker_at: usize,
        shared: &Shared,
    ) -> Option<Admitted> {
        let request = &admitted.proposal.request;
        let needs_timestamp = || {
            if peer.may_choose_commit_ts() {
                // Only a timestamp from after its arrival puts a change behind all that were acknowledged before it.
                !self.is_answering && peer.has_raw_changes(from_ref(request))
            } else {
                request.command.txn().is_some_and(TxnCommand::needs_max_ts)
                    || peer.has_raw_changes(from_ref(request))
            }
        };
        let check = request.session.and_then(|stamp| IdCheck::of(stamp, peer, wall, shared));
        let need = check
            .map(Need::ClientId)
            .or_else(|| peer.tenure().filter(|_| needs_timestamp()).map(Need::MaxTs));
        let Some(need) = need else { return Some(admitted) };
        if self.later.len() >= TIMESTAMP_WAITS_MAX {
            admitted
                .proposal
                .responder
                .reply(Err(Error::busy("too many writes wait for a timestamp of placement")));
        } else {
            self.later.push((admitted, need));
            self.request(worker_at, shared);
        }
        None
    }

    /// Asks for a timestamp, if writes wait for one and no question is open.
    fn request(&mut self, worker_at: usize, shared: &Shared) {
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
    pub(super) fn on_timestamp(&mut self, timestamp: Option<u64>) {
        let now = self.shared.clock.monotonic();
        self.shared.health.on_timestamp_question(now, timestamp);
        self.timestamp_waits.is_answering = true;
        for (mut admitted, need) in std::mem::take(&mut self.timestamp_waits.asked) {
            admitted.proposal.responder.marks().stamped = now;
            admitted.arrive_again(now);
            let region_id = admitted.proposal.context.region_id;
            let peer = self.peers.get_mut(&region_id);
            let decided = match (timestamp, need) {
                (None, _) => Err(Error::busy("placement gives no timestamp, which this write needs")),
                (Some(timestamp), Need::ClientId(check)) => check.decide(timestamp, peer),
                (Some(timestamp), Need::MaxTs(tenure)) => {
                    self.shared.txns.max_ts.raise(region_id, Timestamp(timestamp));
                    peer.into_iter().for_each(|peer| peer.on_max_ts_raised(tenure));
                    Ok(())
                }
            };
            match decided {
                Ok(()) => self.on_proposal(admitted),
                Err(error) => admitted.proposal.responder.reply(Err(error)),
            }
        }
        self.timestamp_waits.is_answering = false;
        self.timestamp_waits.request(self.at, &self.shared);
    }
}

/// The leader's check that a client id is a timestamp of the cluster (decision 0032). A region that has forgotten a session
/// refuses all lower ids, so one id that is made up would shut out the sessions of all clients.
///
/// An id up to the store's time, or up to a timestamp that the store has seen, passes at once. A write with a higher one
/// waits for a new timestamp of placement, and is refused if its id is above that too. The same question shows whether the
/// highest id that the region has forgotten was made up. If so, the next entry resets it.
struct IdCheck {
    client_id: u64,
    /// The region's highest forgotten id and its epoch when the write came, if the id may be reset.
    forgotten: Option<(u64, Epoch)>,
}

impl IdCheck {
    /// Returns the check that a write of a session needs, if it needs one.
    fn of(stamp: SessionStamp, peer: &Peer, wall: WallTime, shared: &Shared) -> Option<IdCheck> {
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
    fn decide(self, new_id: u64, peer: Option<&mut Peer>) -> Result<()> {
        if self.client_id > new_id {
            return Err(Error::Session(SessionRefusal::Expired));
        }
        if let Some(((wrong_id, epoch), peer)) = self.forgotten.filter(|(id, _)| *id > new_id).zip(peer) {
            peer.plan_forgotten_reset(ForgottenReset { wrong_id, new_id }, epoch);
        }
        Ok(())
    }
}
