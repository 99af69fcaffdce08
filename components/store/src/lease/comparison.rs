//! The comparison of the followers without an election timer. Two stores each keep a digest of them. If the digests differ,
//! the leaders' store sends its list, and the followers that it lacks ask for their leaders.

use std::collections::BTreeMap;

use types::{Instant, StoreId};

use crate::{
    mail::{LivenessMail, SleepChange},
    message::{Lane, SleepMessage, Sleeper, SleeperList, StoreMessage},
    peer::{Peer, standing::Standing},
    round::RaftWorker,
    router::Router,
};

/// The changes of the digests in one round. The liveness worker adds up those of all raft workers.
#[derive(Default)]
pub(crate) struct DigestChanges(BTreeMap<StoreId, SleepChange>);

impl DigestChanges {
    pub(crate) fn of(&mut self, store: StoreId) -> &mut SleepChange {
        self.0.entry(store).or_default()
    }

    pub(super) fn send(&mut self, router: &Router) {
        if !self.0.is_empty() {
            router.liveness.send(LivenessMail::Slept(std::mem::take(&mut self.0).into_iter().collect()));
        }
    }
}

impl RaftWorker {
    /// Sends the list of the regions that are led here, and whose followers on a store have no timer.
    pub(crate) fn list_sleepers(&mut self, to: StoreId) {
        let listed = |peer: &Peer| {
            let term = peer.standing.fortified_from(to).or_else(|| peer.sleep.agreed_by(to))?;
            Some(Sleeper { region_id: peer.region_id, term })
        };
        let sleepers: Vec<_> = self.peers.values().filter_map(|peer| listed(peer)).collect();
        for list in SleeperList::of(self.at as u64, self.shared.router.raft.len() as u64, &sleepers) {
            self.out.messages.push(to, Lane::Liveness, StoreMessage::Sleep(SleepMessage::Sleepers(list)));
        }
    }

    /// Compares another store's list with the followers here.
    pub(crate) fn on_list(&mut self, now: Instant, from: StoreId, list: &SleeperList) {
        let section =
            self.peers.range_mut(list.section.first..).take_while(|(id, _)| **id <= list.section.last);
        for (id, peer) in section.filter(|(id, _)| list.section.contains(**id)) {
            if list.contains(Sleeper { region_id: *id, term: peer.group.term() }) {
                continue;
            }
            if matches!(&peer.standing, Standing::Following(it) if it.leader_store == from) {
                self.support.probe_leader(peer);
            } else if peer.wake_if_led_on(now, from) {
                peer.touch(&mut self.touched);
            }
        }
    }
}
