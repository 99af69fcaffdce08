//! The model check of fortification. Each peer has a store, which supports the others in one epoch at a time.
//!
//! A lease is shorter than a promise, so a leader's store relies on an epoch at most until its withdrawal. The model lets it
//! rely until that very moment. Each message arrives once or never, in any order.
//!
//! - No peer has a lease once a later term has had a leader.
//! - No follower fortifies a peer that does not lead it, unless a release is still to arrive.

use std::{
    collections::{HashSet, VecDeque},
    hash::{DefaultHasher, Hash, Hasher},
    rc::Rc,
};

use types::{Chain, ConfigurationChange, Index, LogPosition, PeerId, Term};

use super::{
    peer::{Disk, Input, Nature, Peer},
    scenarios::configuration,
    tables::slot,
};
use crate::{Fortification, Message, group::timeless::MOMENT, quorum};

const TERM_MAX: Term = Term(3);

#[derive(Clone, Hash)]
struct Store {
    peer: Peer,
    epoch: u8,
    /// The epoch of each other store, as far as this one knows.
    known_epochs: Vec<u8>,
}

#[derive(Debug, Hash)]
enum Packet {
    Raft(Message, Option<u8>),
    Release(PeerId, Term),
}

#[derive(Clone, Copy, Debug)]
enum Event {
    /// The packet with this fingerprint arrives.
    Deliver(u64),
    Timeout,
    /// The store learns the epochs of the others, and its leader sends heartbeats.
    Renew,
    Withdraw,
    Crash,
    StepDown,
    Transfer,
    Change,
}

/// Stores and packets stand behind their fingerprints.
#[derive(Clone)]
struct State {
    stores: Vec<(u64, Rc<Store>)>,
    network: Vec<(u64, Rc<Packet>)>,
    last_led_term: Term,
    /// The number of events other than deliveries that may still happen.
    left_count: u8,
    path: Vec<(usize, Event)>,
}

fn fingerprint(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn shared<T: Hash>(value: T) -> (u64, Rc<T>) {
    (fingerprint(&value), Rc::new(value))
}

impl Store {
    fn followers(&self) -> Vec<(PeerId, Term)> {
        self.peer.group.status().peers.iter().map(|other| (other.id, self.peer.term())).collect()
    }

    fn withdraw(&mut self) {
        self.epoch += 1;
        self.peer.group.withdraw_support(MOMENT);
    }

    fn receive(&mut self, packet: &Packet) -> Vec<Message> {
        let (message, epoch) = match packet {
            Packet::Raft(message, epoch) => (message, *epoch),
            Packet::Release(_, term) => {
                self.peer.group.release(MOMENT, *term);
                return Vec::new();
            }
        };
        let sent = self.peer.apply(Input::Deliver(message.clone()));
        if !self.peer.is_leader() && epoch == Some(self.epoch) {
            self.peer.group.fortify(message.from, message.term);
        } else if message.term == self.peer.term() && epoch == Some(self.known_epochs[slot(message.from)]) {
            self.peer.group.set_fortification(MOMENT, message.from, Fortification::Given);
        }
        sent
    }

    fn packet_of(&self, message: Message) -> Packet {
        let asked = self.peer.is_leader().then(|| self.known_epochs[slot(message.to)]);
        let epoch = asked.or_else(|| self.peer.group.is_fortifying().then_some(self.epoch));
        let epoch = epoch.filter(|_| message.term == self.peer.term());
        Packet::Raft(message, epoch)
    }
}

impl State {
    /// Returns a group whose first peer has just begun to lead.
    fn new(first: &ConfigurationChange, left_count: u8) -> State {
        let truncated = LogPosition { index: Index(1), term: Term(1), chain: Chain(1) };
        let mut state = State {
            stores: Vec::new(),
            network: Vec::new(),
            last_led_term: Term(1),
            left_count,
            path: Vec::new(),
        };
        for member in &first.peers {
            let (disk, nature) = (
                Disk::first(first, truncated, Some(PeerId(1))),
                Nature { is_slow: false, is_piecemeal: false },
            );
            let mut store = Store {
                peer: Peer::new(member.id, disk, nature),
                epoch: 0,
                known_epochs: vec![0; first.peers.len()],
            };
            if member.id == PeerId(1) {
                state.network =
                    store.peer.lead_at_birth().into_iter().map(|it| shared(store.packet_of(it))).collect();
            }
            state.stores.push(shared(store));
        }
        state
    }

    fn events(&self) -> Vec<(usize, Event)> {
        let arrival = |(key, packet): &(u64, Rc<Packet>)| match &**packet {
            Packet::Raft(Message { to, .. }, _) | Packet::Release(to, _) => (slot(*to), Event::Deliver(*key)),
        };
        let mut events: Vec<_> = self.network.iter().map(arrival).collect();
        for (at, (_, store)) in self.stores.iter().enumerate().filter(|_| self.left_count > 0) {
            let own: &[Event] = match store.peer.is_leader() {
                true => &[Event::Renew, Event::StepDown, Event::Transfer, Event::Change, Event::Crash],
                false if store.peer.term() < TERM_MAX => &[Event::Timeout, Event::Withdraw, Event::Crash],
                false => &[],
            };
            events.extend(own.iter().map(|event| (at, *event)));
        }
        events
    }

    fn after(&self, (at, event): (usize, Event), change: &ConfigurationChange) -> State {
        let (mut next, mut store) = (self.clone(), Store::clone(&self.stores[at].1));
        let led = store.followers();
        next.path.push((at + 1, event));
        next.left_count -= u8::from(!matches!(event, Event::Deliver(_)));
        let mut sent = match event {
            Event::Deliver(key) => {
                let place = next.network.iter().position(|(other, _)| *other == key).expect("it was sent");
                store.receive(&next.network.remove(place).1)
            }
            // A free peer takes its pre-vote as won.
            Event::Timeout if store.peer.group.promised_until() <= MOMENT => {
                store.peer.apply(Input::Election)
            }
            Event::Timeout => store.peer.apply(Input::PreElection),
            Event::Renew => {
                for (known, (_, other)) in store.known_epochs.iter_mut().zip(&self.stores) {
                    if std::mem::replace(known, other.epoch) != other.epoch {
                        store.peer.group.set_fortification(
                            MOMENT,
                            other.peer.group.id(),
                            Fortification::Wanted,
                        );
                    }
                }
                store.peer.apply(Input::Heartbeat)
            }
            Event::Withdraw => {
                store.withdraw();
                Vec::new()
            }
            // The releases stand for the withdrawal of the support for the run that has ended.
            Event::Crash => {
                store.withdraw();
                store.peer.apply(Input::Crash)
            }
            Event::StepDown => store.peer.apply(Input::StepDown),
            Event::Transfer => {
                let _is_refused = store.peer.group.transfer_leader(MOMENT, PeerId(2)).is_err();
                Vec::new()
            }
            Event::Change => store.peer.apply(Input::Change(change.clone())),
        };
        sent.extend(store.peer.settle(MOMENT));
        let still_led = store.followers();
        let releases =
            led.into_iter().filter(|it| !still_led.contains(it)).map(|(to, term)| Packet::Release(to, term));
        next.network.extend(sent.into_iter().map(|it| store.packet_of(it)).chain(releases).map(shared));
        next.network.sort_by_key(|(key, _)| *key);
        if store.peer.is_leader() {
            next.last_led_term = next.last_led_term.max(store.peer.term());
        }
        next.stores[at] = shared(store);
        next
    }

    /// Checks the invariants. Returns the term of the lease, if there is one.
    fn check(&self) -> Option<Term> {
        let mut lease = None;
        for (_, store) in &self.stores {
            let (group, own) = (&store.peer.group, (store.peer.group.id(), store.peer.term()));
            let counts = |id| {
                let is_supported = store.known_epochs[slot(id)] == self.stores[slot(id)].1.epoch;
                id == group.id() || (is_supported && group.fortification(id) == Some(Fortification::Given))
            };
            if group.is_fortified() && quorum::joint(group.configuration(), counts) {
                assert_eq!(group.term(), self.last_led_term, "a lease outlives an election: {:?}", self.path);
                lease = Some(group.term());
            }
            if let Some(leader) = group.leader().filter(|_| group.is_fortifying()) {
                let is_release =
                    |packet: &Packet| matches!(packet, Packet::Release(to, term) if (*to, *term) == own);
                let is_led = self.stores[slot(leader)].1.followers().contains(&own);
                assert!(
                    is_led || self.network.iter().any(|(_, it)| is_release(it)),
                    "{own:?} waits for ever: {:?}",
                    self.path
                );
            }
        }
        lease
    }

    fn key(&self) -> u64 {
        let parts = self.stores.iter().map(|(key, _)| *key).chain(self.network.iter().map(|(key, _)| *key));
        fingerprint((parts.collect::<Vec<_>>(), self.last_led_term, self.left_count))
    }
}

/// Returns the highest term that has had a lease.
fn explore(first: State, change: &ConfigurationChange, states_max: usize) -> Option<Term> {
    let (mut seen, mut frontier, mut highest) = (HashSet::new(), VecDeque::from([first]), None);
    while let Some(state) = frontier.pop_front().filter(|_| seen.len() < states_max) {
        for next in state.events().into_iter().map(|event| state.after(event, change)) {
            if seen.insert(next.key()) {
                highest = highest.max(next.check());
                frontier.push_back(next);
            }
        }
    }
    println!("{} states, {} open, leases up to {highest:?}", seen.len(), frontier.len());
    highest
}

#[test]
fn no_lease_outlives_an_election_and_no_follower_waits_for_ever() {
    for (first, change, is_settled, left_count) in
        [("vvv", "vvv", false, 2), ("vvv", "vvv", true, 4), ("vvvl", "dvvi", true, 3)]
    {
        let (mut state, change) = (State::new(&configuration(first), left_count), configuration(change));
        while is_settled && !state.network.is_empty() {
            state = state.after(state.events()[0], &change);
        }
        let highest = explore(state, &change, super::states_max() / 16);
        assert!(highest > Some(Term(1)), "no second leader of {first} was fortified");
    }
}
