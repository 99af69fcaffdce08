//! The connections between the stores, their faults, and messages that a test makes up.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use raft::MessageBody;
use store::{Lane, Store, StoreMessage, Transport};
use types::{Index, RegionId, StoreId};

use super::Cluster;
use crate::mortal::Fuse;

pub(super) type Frame = (StoreId, StoreId, Lane, Vec<StoreMessage>);
/// Returns whether a message from one store to another is lost.
pub(super) type Loses = dyn FnMut(StoreId, StoreId, &StoreMessage) -> bool;
/// Changes a message on its way.
pub(super) type Alters = dyn FnMut(&mut StoreMessage);

pub(super) struct Wire {
    pub(super) from: StoreId,
    pub(super) frames: Arc<Mutex<VecDeque<Frame>>>,
    /// The sending store, once it is open.
    pub(super) store: Arc<OnceLock<Store>>,
    pub(super) compared_commits: Arc<AtomicU64>,
    pub(super) fuse: Arc<Fuse>,
}

impl Transport for Wire {
    fn send(&self, to: StoreId, lane: Lane, messages: Vec<StoreMessage>) {
        if self.fuse.is_dead() {
            return;
        }
        messages.iter().for_each(|message| self.check_commit(message));
        self.frames.lock().expect("no test panics here").push_back((self.from, to, lane, messages));
    }
}

impl Wire {
    /// Checks that the sender's own read workers know every commit index before another store can act on it. Otherwise
    /// a read under the lease could miss a change that another store has already applied.
    fn check_commit(&self, message: &StoreMessage) {
        let StoreMessage::Raft(envelope) = message else { return };
        let (MessageBody::Append { commit, .. } | MessageBody::Heartbeat { commit, .. }) =
            &envelope.message.body
        else {
            return;
        };
        let Some(status) = self.store.get().and_then(|store| store.region(envelope.region_id)) else {
            return;
        };
        assert!(status.commit_index >= *commit, "{commit:?} left before {:?} was published", status.id);
        self.compared_commits.fetch_add(1, Ordering::Relaxed);
    }
}

impl Cluster {
    pub(super) fn deliver(&mut self) -> bool {
        let frames: Vec<_> = self.wire.lock().expect("no test panics here").drain(..).collect();
        let is_busy = !frames.is_empty();
        for (from, to, lane, mut messages) in frames {
            if self.cut.contains(&from) || self.cut.contains(&to) || self.cut_links.contains(&(from, to)) {
                continue;
            }
            if let Some(loses) = &mut self.loses {
                messages.retain(|message| !loses(from, to, message));
            }
            if let Some(alter) = &mut self.alters {
                messages.iter_mut().for_each(alter);
            }
            self.sent.extend(
                messages.iter().filter(|_| !self.is_forgetful).map(|message| (lane, message.clone())),
            );
            if let Some(running) = self.stores.get(&to) {
                running.store.receive(from, messages);
            }
        }
        is_busy
    }

    /// Returns the number of commit indexes on the wire that were compared with their sender's view.
    pub(crate) fn compared_commits(&self) -> u64 {
        self.compared_commits.load(Ordering::Relaxed)
    }

    pub(crate) fn cut(&mut self, id: StoreId) {
        self.cut.insert(id);
    }

    pub(crate) fn heal(&mut self, id: StoreId) {
        self.cut.remove(&id);
    }

    pub(crate) fn cut_link(&mut self, from: StoreId, to: StoreId) {
        self.cut_links.insert((from, to));
    }

    pub(crate) fn heal_link(&mut self, from: StoreId, to: StoreId) {
        self.cut_links.remove(&(from, to));
    }

    /// Loses all messages for which `loses` returns true, from now on.
    pub(crate) fn lose(&mut self, loses: impl FnMut(StoreId, StoreId, &StoreMessage) -> bool + 'static) {
        self.loses = Some(Box::new(loses));
    }

    /// Applies `alters` to every message from now on.
    pub(crate) fn alter(&mut self, alters: impl FnMut(&mut StoreMessage) + 'static) {
        self.alters = Some(Box::new(alters));
    }

    /// Delivers all messages again.
    pub(crate) fn lose_nothing(&mut self) {
        self.loses = None;
    }

    /// Delivers a message that no store has sent.
    pub(crate) fn receive(&mut self, to: StoreId, from: StoreId, message: StoreMessage) {
        self.receive_all(to, from, vec![message]);
    }

    pub(crate) fn receive_all(&mut self, to: StoreId, from: StoreId, messages: Vec<StoreMessage>) {
        self.stores[&to].store.receive(from, messages);
        self.advance(Duration::from_millis(100));
    }

    /// Returns a heartbeat of region 2's present leader, to be delivered late.
    pub(crate) fn late_heartbeat(&self, leader: StoreId, follower: StoreId) -> StoreMessage {
        self.message(leader, follower, heartbeat_body(self.commit_index(leader)))
    }

    /// Returns a message of region 2's present leader.
    pub(crate) fn message(&self, leader: StoreId, follower: StoreId, body: MessageBody) -> StoreMessage {
        let region = self.region(leader);
        let find = |store| region.find_peer_on(store).expect("it has a peer");
        let (from, to) = (find(leader), find(follower));
        let term = self.stores[&leader].store.region(RegionId::FIRST).expect("region 2 lives here").term;
        let message = raft::Message { from: from.id, to: to.id, term, body };
        StoreMessage::Raft(store::RaftEnvelope {
            region_id: RegionId::FIRST,
            from,
            to,
            range: None,
            replicated_index: Index(0),
            is_quarantined: false,
            sync_mark: None,
            support_epoch: None,
            message,
        })
    }
}

pub(crate) fn heartbeat_body(commit: Index) -> MessageBody {
    MessageBody::Heartbeat { commit, echo: raft::Echo::default() }
}
