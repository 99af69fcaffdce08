//! Sessions that read from any peer, and the check that none of them goes back in time.
//!
//! Each session writes ascending numbers to a key of its own, and reads the keys of all sessions. So the values of a key
//! ascend, and a number tells the age of an answer. A read must show at least the number that the session has last written
//! or read there.
//!
//! If a write fails, it may still take effect later. The session then goes on with another key, and nobody writes the old one
//! again, so the values of both ascend.
//!
//! The calls come from [`client::core::SessionCalls`], as in production. Regions are looked up in the stores, but only after an
//! error, so that many calls name an outdated region or leader.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use client::core::{
    Attempt, Body, Call, Position, ReadFrom, RegionCache, SessionCalls, SessionOptions, Work,
};
use store::RequestContext;
use types::{Answer, Pair, PeerRole, ReplicaRead, Request, Token};

use crate::{
    checks::Violation,
    clients::key,
    status::instant,
    world::{Alarm, AnswerBody, Answered, CallBody, CallId, Rng, World, network::Site},
};

/// The first number of a session among the clients of the world. No run has as many other clients.
pub const FIRST_READER: usize = 1_000;

/// The longest pause between two calls of a session.
const PAUSE_MAX: Duration = Duration::from_millis(60);

/// The time after which a session no longer waits for an answer. A peer that is behind says so after 100 ms.
const CALL_TIMEOUT: Duration = Duration::from_millis(500);

/// The sessions of a run.
pub struct Readers {
    sessions: Vec<Reader>,
    rng: Rng,
    /// The number of keys of the other clients, between which regions are split.
    key_count: u64,
    /// True if reads name no state, so that the check must fail.
    pub is_forgetful: bool,
    is_stopping: bool,
    read_count: u64,
    follower_read_count: u64,
}

struct Reader {
    calls: SessionCalls,
    cache: RegionCache,
    /// The key that it writes now.
    own_key: Bytes,
    /// The last number that was written to any key.
    last_number: u64,
    /// The least number that a read of each key may show.
    least: BTreeMap<Bytes, u64>,
    running: Option<SessionRead>,
    /// The number of the alarm that counts. Earlier ones are over.
    last_alarm: u64,
}

struct SessionRead {
    id: CallId,
    call: Call,
    attempt: Attempt,
}

impl Readers {
    /// Returns sessions that have not begun yet.
    #[must_use]
    pub fn new(seed: u64, session_count: usize, key_count: u64) -> Readers {
        let mut rng = Rng::new(seed, "readers");
        let mut reader = |at| Reader {
            calls: SessionCalls::new(SessionOptions { read_from: ReadFrom::Any, staleness_max: None }),
            cache: RegionCache::new(),
            own_key: own_key(rng.below(key_count), at, 0),
            last_number: 0,
            least: BTreeMap::new(),
            running: None,
            last_alarm: 0,
        };
        let sessions = (0..session_count).map(&mut reader).collect();
        Readers {
            sessions,
            rng,
            key_count,
            is_forgetful: false,
            is_stopping: false,
            read_count: 0,
            follower_read_count: 0,
        }
    }

    /// Makes every session begin soon.
    pub fn begin(&mut self, world: &mut World) {
        (0..self.sessions.len()).for_each(|at| self.pause(world, at));
    }

    /// Makes the sessions begin no further call.
    pub fn stop(&mut self) {
        self.is_stopping = true;
    }

    /// Returns whether no call is in flight.
    #[must_use]
    pub fn are_idle(&self) -> bool {
        self.sessions.iter().all(|reader| reader.running.is_none())
    }

    /// Returns the number of reads that were answered and checked.
    #[must_use]
    pub fn read_count(&self) -> u64 {
        self.read_count
    }

    /// Returns the number of reads among these that a follower answered alone.
    #[must_use]
    pub fn follower_read_count(&self) -> u64 {
        self.follower_read_count
    }

    /// Handles an alarm: the end of a pause, or of the time for a call.
    pub fn on_alarm(&mut self, world: &mut World, at: usize, number: u64) -> Result<(), Violation> {
        if self.sessions[at].last_alarm != number {
            return Ok(());
        }
        match self.sessions[at].running.take() {
            Some(running) => self.on_result(world, at, running, None),
            None if self.is_stopping => Ok(()),
            None => {
                self.begin_call(world, at);
                Ok(())
            }
        }
    }

    /// Handles the answer to a call.
    pub fn on_answer(&mut self, world: &mut World, at: usize, answered: Answered) -> Result<(), Violation> {
        let Some(running) = self.sessions[at].running.take_if(|running| running.id == answered.id) else {
            return Ok(());
        };
        let leader = world.leader_of(running.call.region.id).map(|(host, _)| host);
        let is_by_follower = running.attempt.replica_read.is_some() && leader != Some(answered.from);
        let (value, token) = match answered.body {
            AnswerBody::Written(Ok(_)) => (None, answered.token),
            AnswerBody::Read(Ok(Answer::Value(value))) => {
                self.read_count += 1;
                self.follower_read_count += u64::from(is_by_follower);
                (value, answered.token)
            }
            AnswerBody::Written(Err(_))
            | AnswerBody::Read(_)
            | AnswerBody::Placement(_)
            | AnswerBody::Admin(_)
            | AnswerBody::Cut(_)
            | AnswerBody::Page(_)
            | AnswerBody::Journal(_)
            | AnswerBody::Refused
            | AnswerBody::Broken => return self.on_result(world, at, running, None),
        };
        self.on_result(world, at, running, Some((value, token)))
    }

    fn begin_call(&mut self, world: &mut World, at: usize) {
        let work = if self.rng.happens(250) {
            let reader = &mut self.sessions[at];
            reader.last_number += 1;
            let value = Bytes::from(reader.last_number.to_string());
            Work::Put(Pair { key: reader.own_key.clone(), value, ttl_seconds: 0 })
        } else {
            Work::Get { key: self.sessions[self.rng.place(self.sessions.len())].own_key.clone() }
        };
        let reader = &mut self.sessions[at];
        let Some(call) = reader.find_call(world, work) else { return self.pause(world, at) };
        let attempt = reader.calls.begin(instant(world.now()), &call);
        self.send(world, at, call, attempt);
    }

    fn send(&mut self, world: &mut World, at: usize, call: Call, attempt: Attempt) {
        let Some(host) = world.host_of(attempt.peer.store_id) else { return self.pause(world, at) };
        let forget = |read: ReplicaRead| ReplicaRead { token: Some(Token::default()), ..read };
        let context = RequestContext {
            region_id: call.region.id,
            peer: Some((attempt.peer.id, attempt.peer.store_id)),
            epoch: Some(call.region.epoch),
            wants_token: true,
            is_light: true,
            replica_read: attempt
                .replica_read
                .map(|read| if self.is_forgetful { forget(read) } else { read }),
            ..RequestContext::default()
        };
        let body = match Body::from(call.work.clone()) {
            Body::Write(command) => CallBody::Write(context, Request::from(command)),
            Body::Read(query) => CallBody::Read(context, query),
        };
        let id = world.call(Site::Client(FIRST_READER + at), host, body);
        self.sessions[at].running = Some(SessionRead { id, call, attempt });
        self.sessions[at].remind(world, at, CALL_TIMEOUT);
    }

    /// Takes the value and the token of an answer, or `None` if the attempt has failed.
    fn on_result(
        &mut self,
        world: &mut World,
        at: usize,
        running: SessionRead,
        answer: Option<(Option<Bytes>, Option<Token>)>,
    ) -> Result<(), Violation> {
        let SessionRead { call, attempt, .. } = running;
        let reader = &mut self.sessions[at];
        let token = answer.as_ref().map(|(_, token)| *token).ok_or(());
        let now = instant(world.now());
        if let Some(next) = reader.calls.on_answer(now, &call, &attempt, token) {
            self.send(world, at, call, next);
            return Ok(());
        }
        let outcome = match (answer, call.work) {
            (Some(_), Work::Put(pair)) => reader.note(at, &pair.key, Some(&pair.value)),
            (Some((value, _)), Work::Get { key }) => reader.note(at, &key, value.as_ref()),
            (None, work) => {
                reader.cache = RegionCache::new();
                if work.is_write() {
                    reader.own_key = own_key(self.rng.below(self.key_count), at, reader.last_number);
                }
                Ok(())
            }
            (Some(_), work) => unreachable!("no session begins {work:?}"),
        };
        self.pause(world, at);
        outcome
    }

    fn pause(&mut self, world: &mut World, at: usize) {
        let pause = self.rng.duration(Duration::from_micros(100), PAUSE_MAX);
        self.sessions[at].remind(world, at, pause);
    }
}

impl Reader {
    /// Returns the call for a piece of work, to a region that may be outdated.
    fn find_call(&mut self, world: &World, work: Work) -> Option<Call> {
        let (Work::Get { key } | Work::Put(Pair { key, .. })) = &work else { return None };
        let position = Position::At(key.clone());
        if self.cache.find(&position).is_none() {
            for region_id in world.client_regions() {
                let Some((_, status)) = world.leader_of(region_id) else { continue };
                let Some(region) = status.region else { continue };
                self.cache.insert((*region).clone(), status.leader);
            }
        }
        let route = self.cache.find(&position)?;
        let voter = || route.region.peers.iter().find(|peer| peer.role != PeerRole::Learner).copied();
        Some(Call { region: route.region.clone(), peer: route.leader.or_else(voter)?, work, stamp: None })
    }

    /// Checks the number that a key has, which the session has read or written.
    fn note(&mut self, at: usize, key: &Bytes, value: Option<&Bytes>) -> Result<(), Violation> {
        let text = value.map_or("0", |value| std::str::from_utf8(value).expect("numbers are text"));
        let shown: u64 = text.parse().expect("only numbers are written");
        let least = self.least.entry(key.clone()).or_default();
        if shown < *least {
            let key = String::from_utf8_lossy(key).into_owned();
            return Err(Violation::WentBack { session: at, key, least: *least, shown });
        }
        *least = shown;
        Ok(())
    }

    fn remind(&mut self, world: &mut World, at: usize, after: Duration) {
        self.last_alarm += 1;
        world.alarm(world.now() + after, Alarm::Client(FIRST_READER + at, self.last_alarm));
    }
}

/// Returns a key of a session. It lies behind one of the other clients' keys, and so between the places of splits.
fn own_key(place: u64, at: usize, number: u64) -> Bytes {
    let mut own = key(place).to_vec();
    own.extend_from_slice(format!("-session-{at}-{number}").as_bytes());
    own.into()
}
