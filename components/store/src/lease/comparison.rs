//! The comparison of the followers without an election timer.
//!
//! A follower that has missed its release waits for a leader that does not exist. Listing all regions regularly would cost
//! too much, so each of the two stores keeps a digest of those followers. If the digests differ, the leaders' store sends its
//! list, and the followers that it lacks ask for their leaders. The list itself ends no promise, so an outdated one does no
//! harm.

use std::collections::BTreeMap;

use types::StoreId;

use super::{LeasePeer, Support};
use crate::{
    mail::{LivenessMail, SleepChange},
    message::{Lane, SleepMessage, Sleeper, SleeperList, StoreMessage},
    replica::Scope,
    router::Router,
};

/// The changes of the digests in one round. The liveness worker adds up those of all raft workers.
#[derive(Default)]
pub(super) struct DigestChanges(BTreeMap<StoreId, SleepChange>);

impl DigestChanges {
    pub(super) fn of(&mut self, store: StoreId) -> &mut SleepChange {
        self.0.entry(store).or_default()
    }

    pub(super) fn send(&mut self, router: &Router) {
        if !self.0.is_empty() {
            router.liveness.send(LivenessMail::Slept(std::mem::take(&mut self.0).into_iter().collect()));
        }
    }
}

impl Support {
    /// Compares another store's list with the followers here.
    pub(crate) fn on_list(
        &mut self,
        scope: &mut Scope<'_, impl LeasePeer>,
        from: StoreId,
        list: &SleeperList,
    ) {
        for (region_id, peer) in scope.peers.select(|id| list.section.contains(id)) {
            let is_listed = list.contains(Sleeper { region_id, term: peer.group().term() });
            if !is_listed && peer.fortify_state().follows(from) {
                self.probe_leader(peer);
            }
        }
    }
}

/// Sends the list of the regions that are led here, and whose followers on a store have no timer.
pub(crate) fn list_sleepers(scope: &mut Scope<'_, impl LeasePeer>, worker_at: usize, to: StoreId) {
    let sleepers: Vec<_> = scope
        .peers
        .values_mut()
        .filter_map(|peer| {
            Some(Sleeper { region_id: peer.region_id(), term: peer.fortify_state().fortified_from(to)? })
        })
        .collect();
    for list in SleeperList::of(worker_at as u64, scope.shared.router.raft.len() as u64, &sleepers) {
        scope.out.messages.push(to, Lane::Liveness, StoreMessage::Sleep(SleepMessage::Sleepers(list)));
    }
}
