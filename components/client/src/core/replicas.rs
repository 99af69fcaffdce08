//! The calls of a session: a read goes to any peer first, and to the leader if that peer cannot answer it.
//!
//! ```text
//!   Request ──call──▶ SessionCalls::begin ──▶ Attempt ──▶ a peer that has what the session has seen
//!                              ▲                                │ no answer, or behind
//!                              └── SessionCalls::on_answer ◀────┘──▶ Attempt ──▶ the leader
//! ```
//!
//! The driver sends each [`Attempt`], and reports its result. [`super::Request`] knows nothing of this: it gets the
//! answer, or the leader's error. After an error of another peer nothing is learnt, because it may only be behind.

use std::{collections::BTreeMap, time::Duration};

use types::{Instant, PeerIdentity, PeerRole, Region, ReplicaRead, StoreId, Token};

use super::{Call, seen::Seen};
use crate::limits::{REPLICA_PENALTY, REPLICA_TRIAL_INTERVAL};

/// The peer that a session's reads ask first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadFrom {
    /// The peer whose store answers fastest.
    #[default]
    Nearest,
    /// Each voter in turn.
    Any,
    /// The leader. Such reads are linearizable.
    Leader,
}

/// The options of a session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SessionOptions {
    pub read_from: ReadFrom,
    /// If it is set, each answer also includes every write of any client that was acknowledged longer ago than this. It
    /// is counted in milliseconds, and is at least one.
    pub staleness_max: Option<Duration>,
}

/// The speed of stores, as a session measures it.
#[derive(Clone, Debug, Default)]
struct Replicas {
    /// The average of recent answers. A store that is not here yet is tried at once.
    latencies: BTreeMap<StoreId, Duration>,
    turn: usize,
}

/// The calls of one session.
#[derive(Clone, Debug, Default)]
pub struct SessionCalls {
    options: SessionOptions,
    seen: Seen,
    replicas: Replicas,
}

/// One way to carry out a call of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// The receiver, instead of the call's.
    pub peer: PeerIdentity,
    /// The demands of a read that any peer may answer. `None`: the call goes to the leader.
    pub replica_read: Option<ReplicaRead>,
    began: Instant,
    nameless_count: u64,
}

impl SessionCalls {
    /// Returns a session that has seen nothing.
    #[must_use]
    pub fn new(options: SessionOptions) -> SessionCalls {
        SessionCalls { options, ..SessionCalls::default() }
    }

    /// Returns the first attempt of a call.
    pub fn begin(&mut self, now: Instant, call: &Call) -> Attempt {
        let may_ask_any = !call.work.is_write() && self.options.read_from != ReadFrom::Leader;
        let needed = if may_ask_any { self.seen.needed(&call.region) } else { None };
        let chosen = needed.and_then(|token| {
            let read = ReplicaRead { token: Some(token), staleness_max: self.options.staleness_max };
            Some((self.replicas.choose(&call.region, self.options.read_from)?, read))
        });
        match chosen {
            Some((peer, read)) => {
                Attempt { peer, replica_read: Some(read), ..self.attempt_at_leader(now, call) }
            }
            None => self.attempt_at_leader(now, call),
        }
    }

    /// Takes the token of an answer, or `Err` if there is none. Returns the next attempt, unless this one decides.
    pub fn on_answer(
        &mut self,
        now: Instant,
        call: &Call,
        attempt: &Attempt,
        result: Result<Option<Token>, ()>,
    ) -> Option<Attempt> {
        let is_replica_read = attempt.replica_read.is_some();
        if is_replica_read {
            self.replicas.note(attempt.peer.store_id, result.map(|_| now.since(attempt.began)));
        }
        match result {
            Ok(token) => {
                let asked_leader_at = (!is_replica_read).then_some(attempt.nameless_count);
                self.seen.note(&call.region, asked_leader_at, token);
                None
            }
            Err(()) => is_replica_read.then(|| self.attempt_at_leader(now, call)),
        }
    }

    fn attempt_at_leader(&self, now: Instant, call: &Call) -> Attempt {
        let nameless_count = self.seen.nameless_count();
        Attempt { peer: call.peer, replica_read: None, began: now, nameless_count }
    }
}

impl Replicas {
    /// Returns the voter to ask. A slow store is tried again from time to time: it may have become fast.
    fn choose(&mut self, region: &Region, from: ReadFrom) -> Option<PeerIdentity> {
        let voters = || region.peers.iter().filter(|peer| peer.role != PeerRole::Learner).copied();
        self.turn = self.turn.wrapping_add(1);
        let in_turn = |turn: usize| voters().nth(turn % voters().count().max(1));
        match from {
            ReadFrom::Leader => None,
            ReadFrom::Any => in_turn(self.turn),
            ReadFrom::Nearest if self.turn.is_multiple_of(REPLICA_TRIAL_INTERVAL) => {
                in_turn(self.turn / REPLICA_TRIAL_INTERVAL)
            }
            ReadFrom::Nearest => voters().min_by_key(|peer| self.latency(peer.store_id)),
        }
    }

    fn latency(&self, store: StoreId) -> Duration {
        self.latencies.get(&store).copied().unwrap_or_default()
    }

    fn note(&mut self, store: StoreId, took: Result<Duration, ()>) {
        let latency = self.latencies.entry(store).or_default();
        *latency = (*latency * 3 + took.unwrap_or(REPLICA_PENALTY)) / 4;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use types::{Epoch, Index, KeyRange, PeerId, RegionId, Term};

    use super::*;
    use crate::core::Work;

    fn call(work: Work) -> Call {
        let peer = |id| PeerIdentity { id: PeerId(id), store_id: StoreId(id), role: PeerRole::Voter };
        let peers = vec![peer(1), peer(2), peer(3)];
        let region = Region { id: RegionId(7), range: KeyRange::ALL, epoch: Epoch::FIRST, peers };
        Call { region: Arc::new(region), peer: peer(1), work, stamp: None }
    }

    fn get() -> Call {
        call(Work::Get { key: "k".into() })
    }

    fn token(index: u64) -> Token {
        Token { region_id: RegionId(7), version: 1, index: Index(index), term: Term(1), ..Token::default() }
    }

    fn session(read_from: ReadFrom) -> SessionCalls {
        SessionCalls::new(SessionOptions { read_from, staleness_max: None })
    }

    #[test]
    fn a_read_names_what_the_session_has_written_and_falls_back_on_the_leader() {
        let mut session = session(ReadFrom::Any);
        let now = Instant::ZERO;
        let put = call(Work::Delete { key: "k".into() });
        let write = session.begin(now, &put);
        assert_eq!((write.peer, &write.replica_read), (put.peer, &None), "only the leader writes");
        assert_eq!(session.on_answer(now, &put, &write, Ok(Some(token(5)))), None);

        let read = session.begin(now, &get());
        assert_eq!(read.replica_read.and_then(|read| read.token), Some(token(5)));
        let next = session.on_answer(now, &get(), &read, Err(()));
        let next = next.expect("the leader is asked");
        assert_eq!((next.peer, &next.replica_read), (get().peer, &None));
        assert_eq!(session.on_answer(now, &get(), &next, Err(())), None, "its error decides");
    }

    #[test]
    fn reads_go_to_each_peer_in_turn_or_to_the_fastest() {
        let counts = |read_from| {
            let mut session = session(read_from);
            let mut counts = [0; 3];
            for _ in 0..300 {
                let read = session.begin(Instant::ZERO, &get());
                let at = usize::try_from(read.peer.store_id.0 - 1).unwrap();
                counts[at] += 1;
                // The second store is the fastest.
                let answered = Instant::from_millis([9, 1, 9][at]);
                session.on_answer(answered, &get(), &read, Ok(Some(token(5))));
            }
            counts
        };
        assert_eq!(counts(ReadFrom::Any), [100, 100, 100]);
        let nearest = counts(ReadFrom::Nearest);
        assert!(nearest[1] > 280 && nearest[0] > 0 && nearest[2] > 0, "{nearest:?}");
        assert_eq!(counts(ReadFrom::Leader), [300, 0, 0]);
    }
}
