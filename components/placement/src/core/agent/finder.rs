//! The placement leader, as far as this store knows: where it is, whether it is silent, and which stores may speak for it.
//!
//! Only a store that was asked may answer, and, unasked, only one that can be the placement leader. Of two placement
//! leaders the one of the later term counts. A store that is asked for the leader can still lie (`SECURITY.md`).

use std::collections::{BTreeMap, BTreeSet};

use types::{Instant, Region, StoreId, StoreRecord, Term};

use crate::core::limits::{
    CALLS_WAITING_MAX, LEADER_HIDDEN_AFTER, PLACEMENT_LEADER_SILENT_AFTER, PLACEMENT_LEADER_TERM_KEPT,
    PLACEMENT_LEADER_TERMS_MAX,
};

/// Finds the placement leader, and notices when it is silent.
#[derive(Debug, Default)]
pub(super) struct Finder {
    this_store: StoreId,
    leader: Option<StoreId>,
    /// The last report of this store's own peer of the placement group.
    local: (Option<StoreId>, Option<Term>),
    /// Selects the next store to ask while the leader is unknown.
    turn: usize,
    /// The newest requests, each with a store to which it was sent.
    asked: BTreeMap<(u64, StoreId), AskedAs>,
    /// The store to which the last request to the placement leader went.
    last_target: Option<StoreId>,
    /// Stores that have answered, and not failed to since.
    answering: BTreeSet<StoreId>,
    /// The time of the first request since the last answer of a leader.
    unanswered_since: Option<Instant>,
    /// The time of the first request since the placement leader last answered one. A placement leader that does not hear
    /// this store may still send messages unasked.
    unreached_since: Option<Instant>,
    /// The highest term in which placement was led, as far as this store knows.
    term: Term,
    /// The time at which the placement leader of that term was last heard.
    heard_at: Instant,
}

/// The role in which a store may answer a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AskedAs {
    PlacementLeader,
    RegionLeader,
}

impl Finder {
    pub(super) fn new(this_store: StoreId) -> Finder {
        Finder { this_store, ..Finder::default() }
    }

    /// Returns the store that is believed to lead placement.
    pub(super) fn leader(&self) -> Option<StoreId> {
        self.leader
    }

    /// Returns the store to ask. That is the leader, if known. Else the stores take turns: first those with a peer of the group,
    /// then the others in the address book, because this store's view of the group may be old. Every second turn belongs to
    /// stores that have answered before, so that stores that never started do not delay the search.
    pub(super) fn target(
        &mut self,
        now: Instant,
        group: Option<&Region>,
        stores: &BTreeMap<StoreId, StoreRecord>,
    ) -> StoreId {
        let target = self.leader.unwrap_or_else(|| self.next_in_turn(group, stores));
        self.last_target = Some(target);
        self.unanswered_since.get_or_insert(now);
        self.unreached_since.get_or_insert(now);
        target
    }

    fn next_in_turn(&mut self, group: Option<&Region>, stores: &BTreeMap<StoreId, StoreRecord>) -> StoreId {
        let peers = group.map(|group| group.peers.as_slice()).unwrap_or_default();
        // A store without a peer of the group cannot lead it.
        let is_other =
            |id: &StoreId| *id != self.this_store && !peers.iter().any(|peer| peer.store_id == *id);
        let candidates =
            peers.iter().map(|peer| peer.store_id).chain(stores.keys().copied().filter(is_other));
        let (answering, silent): (Vec<_>, Vec<_>) = candidates.partition(|id| self.answering.contains(id));
        let turn = self.turn;
        self.turn += 1;
        let (candidates, at) = match (answering.is_empty(), silent.is_empty()) {
            (true, _) => (silent, turn),
            (_, true) => (answering, turn),
            (false, false) if turn.is_multiple_of(2) => (answering, turn / 2),
            (false, false) => (silent, turn / 2),
        };
        candidates.get(at % candidates.len().max(1)).copied().unwrap_or(self.this_store)
    }

    /// Notes that a request was sent. Request ids ascend, so the oldest ones are forgotten first.
    pub(super) fn on_sent(&mut self, request_id: u64, to: StoreId, role: AskedAs) {
        self.asked.insert((request_id, to), role);
        if self.asked.len() > CALLS_WAITING_MAX {
            self.asked.pop_first();
        }
    }

    pub(super) fn asked_as(&self, request_id: u64, store_id: StoreId) -> Option<AskedAs> {
        self.asked.get(&(request_id, store_id)).copied()
    }

    /// Notes that a store has answered, as the placement leader or not.
    pub(super) fn on_heard(&mut self, from: StoreId) {
        self.answering.insert(from);
    }

    /// Takes the view of this store's own peer of the group. Returns whether it has changed.
    pub(super) fn on_local(&mut self, now: Instant, leader: Option<StoreId>, led_here: Option<Term>) -> bool {
        if let Some(term) = led_here {
            (self.term, self.heard_at) = (self.term.max(term), now);
        }
        if self.local == (leader, led_here) {
            return false;
        }
        self.local = (leader, led_here);
        self.leader = leader;
        true
    }

    /// Takes the answer of a store that does not lead, but may know the leader.
    pub(super) fn on_not_leader(&mut self, from: StoreId, hint: Option<StoreId>) {
        if self.leader.is_none() || self.leader == Some(from) {
            self.leader = hint.filter(|hint| *hint != from);
        }
    }

    /// Notes that a store has answered as the placement leader. `has_unanswered` is true if other requests still wait.
    pub(super) fn on_answer(&mut self, now: Instant, from: StoreId, has_unanswered: bool) {
        self.leader = Some(from);
        self.unanswered_since = has_unanswered.then_some(now);
    }

    /// Notes that a request has reached the placement leader.
    pub(super) fn on_reached(&mut self) {
        self.unreached_since = None;
    }

    /// Turns to another store, because a request was not answered in time.
    pub(super) fn on_timeout(&mut self) {
        self.leader = None;
        if let Some(target) = self.last_target.take() {
            self.answering.remove(&target);
        }
    }

    /// Returns the time at which the placement leader counts as silent, if it does not answer until then.
    pub(super) fn silent_at(&self) -> Option<Instant> {
        self.unanswered_since.map(|since| since + PLACEMENT_LEADER_SILENT_AFTER)
    }

    /// Returns whether the placement leader has been silent long enough for answers from memory.
    pub(super) fn is_silent(&self, now: Instant) -> bool {
        self.silent_at().is_some_and(|silent_at| silent_at <= now)
    }

    /// Returns whether the placement leader has answered no request for so long that the leaders which it has named may be
    /// former ones.
    pub(super) fn is_long_silent(&self, now: Instant) -> bool {
        self.unreached_since.is_some_and(|since| now.since(since) >= LEADER_HIDDEN_AFTER)
    }

    /// Decides whether a placement leader of this term is believed. One of an earlier term, or of one that cannot have come
    /// so soon, is believed only when the known one has been silent for long: so a term that was never true does no lasting harm.
    pub(super) fn admit_placement_leader(&mut self, now: Instant, term: Term) -> bool {
        let is_silent = now.since(self.heard_at) >= PLACEMENT_LEADER_TERM_KEPT;
        let is_plausible =
            term.0.checked_sub(self.term.0).is_some_and(|passed| passed <= PLACEMENT_LEADER_TERMS_MAX);
        let is_believed = self.term == Term(0) || is_plausible || is_silent;
        if is_believed {
            (self.term, self.heard_at) = (term, now);
        }
        is_believed
    }
}
