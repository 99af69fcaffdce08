//! One request of the application under way.
//!
//! The driver passes [`Event`]s to [`Request::step`] and carries out the returned [`Action`]s. It must answer each action
//! with exactly one event, except for `Finish`, which is the last:
//!
//! | action | event |
//! | --- | --- |
//! | `Send` | `Answer`, within the call's [terms](Request::terms) |
//! | `LookUp` | `LookedUp`, after placement's answer is in the cache |
//! | `BeginSession` | `LookedUp`, after new ids are in the cache's sessions |
//! | `Wait` | `Wake` |
//!
//! No action may outlast [`Request::deadline`].
//!
//! A request is cut into parts, one for each region that it touches. The parts run concurrently, and each retries on its
//! own; only the pages of a scan follow one another. If a part's region has been split, the part is cut again.
//!
//! Each part of a write has a number of its own, under which the region applies it once. If a part that may have been applied
//! is cut again, its halves keep the number and are marked as parts of it: both regions know whether it was applied. When the
//! driver needs the answer no more, it calls [`Request::end`].
//!
//! Caveats: a batch over several regions is not atomic. If one part of a write has failed and another was applied, the
//! request reports the whole write as undetermined.

use std::collections::VecDeque;

use types::{Answer, Instant, PeerId, PeerIdentity, Region, RegionId, Scan, SessionStamp};

use super::{
    Call, CallError, CallTerms, Position, RegionCache, RegionError, Reply, RetryPolicy, Route, Work,
    gather::Gather,
    retry::{Budget, Next},
    work,
};
use crate::{
    Cause, Error, Result,
    limits::{CALLS_IN_FLIGHT_MAX, CHECKSUM_TIMEOUT_FACTOR, PAIRS_MAX},
};

mod answer;
#[cfg(test)]
mod tests;

/// The number of a part of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartId(usize);

/// An event for a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The request begins. This is the first event, and occurs once.
    Start,
    /// A call has been answered, or will not be.
    Answer { part: PartId, result: std::result::Result<Reply, CallError> },
    /// Placement has answered, and its answer is already in the cache.
    LookedUp {
        part: PartId,
        /// An error if placement did not answer.
        result: std::result::Result<(), String>,
    },
    /// The time of a `Wait` has come.
    Wake { part: PartId },
}

/// An action that a request asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send a call to the store `call.peer.store_id`.
    Send { part: PartId, call: Call },
    /// Ask placement for the region at a position, and insert it into the cache.
    LookUp {
        part: PartId,
        position: Position,
        /// No lookup is needed if [`RegionCache::is_newer`] for this generation: another request has already asked.
        newer_than: u64,
    },
    /// Ask placement for timestamps, and renew the cache's sessions with them. No call is needed if they have room again:
    /// another request has already asked.
    BeginSession { part: PartId },
    /// Send `Wake` at a later time.
    Wait { part: PartId, until: Instant },
    /// The request has ended, and expects no further event.
    Finish(Result<Reply>),
}

/// A request of the application in progress.
#[derive(Debug)]
pub struct Request {
    policy: RetryPolicy,
    /// The start, or the last success of a call.
    started: Instant,
    is_write: bool,
    has_session: bool,
    may_repeat: bool,
    /// True if a batch put is cut into the large calls of a bulk load.
    pub(crate) is_load: bool,
    parts: Vec<Part>,
    to_route: VecDeque<PartId>,
    calling_count: usize,
    open_count: usize,
    applied_count: usize,
    gather: Gather,
    failure: Option<Cause>,
    is_finished: bool,
}

/// The part of a request for one region.
#[derive(Debug)]
struct Part {
    work: Work,
    stage: PartStage,
    /// The number of a write in a session, from the first attempt on.
    stamp: Option<SessionStamp>,
    budget: Budget,
    /// The id of the call that has no reply yet, and all that decides its content.
    call: Option<(u64, Content)>,
    /// The most pairs that a read asks for in one call. A store refuses an answer that is too large, and does not cut
    /// it short.
    pairs_max: u32,
    /// The presumed leader at the last attempt.
    named: Option<PeerId>,
    /// Peers that did not help, oldest first. Each voter is asked once before any is asked again. Placement goes on
    /// naming the last leader as long as it knows no other, so only a different name is new information.
    refused: Vec<PeerId>,
    /// The highest version, among the regions that were known to hold the key, at the last retry without a delay.
    version_seen: u64,
    /// True if an attempt has left the client.
    is_sent: bool,
    /// True if an attempt may have been applied.
    is_unknown: bool,
    /// True if an attempt was applied.
    is_applied: bool,
}

/// The region of a call with its version, the number of its write, and its most pairs.
type Content = (RegionId, u64, Option<SessionStamp>, u32);

/// The state of a part.
#[derive(Debug)]
enum PartStage {
    /// The part waits until it is routed.
    ToRoute,
    /// Placement has been asked.
    LookingUp,
    /// The part waits before its next attempt.
    Waiting,
    /// A store has been asked.
    Calling(Target),
    /// The part has ended, with or without a reply.
    Over,
}

/// The receiver of a call, and the route that led to it.
#[derive(Debug)]
struct Target {
    route: Route,
    peer: PeerIdentity,
    /// The requested page, if this is a scan.
    page: Option<Scan>,
}

impl Request {
    /// Returns a request, which begins with [`Event::Start`].
    #[must_use]
    pub fn new(mut work: Work, mut policy: RetryPolicy) -> Request {
        work.sort();
        if matches!(work, Work::Checksum { .. }) {
            policy.call_timeout = policy.call_timeout.saturating_mul(CHECKSUM_TIMEOUT_FACTOR);
            policy.operation_timeout = policy.operation_timeout.max(policy.call_timeout);
        }
        // A step of a transaction finds its own earlier attempt.
        let is_txn = matches!(work, Work::Txn(_));
        let mut request = Request {
            policy,
            started: Instant::ZERO,
            is_write: work.is_write(),
            has_session: work.is_write() && policy.has_sessions && !is_txn,
            may_repeat: is_txn || !work.is_write() || (policy.retry_idempotent && work.is_idempotent()),
            is_load: false,
            parts: Vec::with_capacity(1),
            to_route: VecDeque::with_capacity(1),
            calling_count: 0,
            open_count: 0,
            applied_count: 0,
            gather: Gather::new(&work),
            failure: None,
            is_finished: false,
        };
        if !work.is_empty() {
            request.add_part(Part::new(work));
        }
        request
    }

    /// Prepares another run of a write that has failed or was interrupted, which begins with [`Event::Start`]. The parts that
    /// were applied stay so. The others keep their numbers, so none is applied twice.
    pub fn run_again(&mut self) {
        assert!(self.has_session, "only a write with numbers can run again");
        self.to_route.clear();
        (self.calling_count, self.open_count) = (0, 0);
        (self.failure, self.is_finished) = (None, false);
        for (at, part) in self.parts.iter_mut().enumerate().filter(|(_, part)| !part.is_applied) {
            part.is_unknown |= matches!(part.stage, PartStage::Calling(_));
            (part.stage, part.budget) = (PartStage::ToRoute, Budget::default());
            part.refused.clear();
            self.to_route.push_back(PartId(at));
            self.open_count += 1;
        }
    }

    /// Gives the numbers of a write back, which must not run again. A write that succeeds does so by itself.
    pub fn end(&mut self, cache: &mut RegionCache) {
        for stamp in self.parts.iter_mut().filter_map(|part| part.stamp.take()) {
            cache.sessions.end(&stamp);
        }
    }

    /// Returns whether [`Request::end`] has anything to do.
    #[must_use]
    pub fn has_numbers(&self) -> bool {
        self.parts.iter().any(|part| part.stamp.is_some())
    }

    /// Returns the time at which the request ends, unless one of its calls succeeds before.
    #[must_use]
    pub fn deadline(&self) -> Instant {
        self.started + self.policy.request_time()
    }

    /// Returns the terms of the call in an [`Action::Send`].
    #[must_use]
    pub fn terms(&self, part: PartId, call: &Call) -> CallTerms {
        // A write without a number would happen again after the answer to its first attempt.
        let happens_once = !self.is_write || self.has_session || matches!(call.work, Work::Txn(_));
        let id = self.parts[part.0].call.filter(|_| happens_once).map(|(id, _)| id);
        CallTerms::new(id, &call.work, self.policy.call_timeout, self.deadline()).in_region(call.region.id)
    }

    /// Returns whether the request has returned `Finish`.
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.is_finished
    }

    /// Handles an event, and appends the requested actions to `actions`.
    ///
    /// # Panics
    ///
    /// If no action expects this event.
    pub fn step(&mut self, now: Instant, cache: &mut RegionCache, event: Event, actions: &mut Vec<Action>) {
        assert!(!self.is_finished, "the request is finished");
        match event {
            Event::Start => self.started = now,
            Event::Answer { part, result } => self.on_answer(now, cache, part, result, actions),
            Event::LookedUp { part, result } => self.on_looked_up(now, part, result, actions),
            Event::Wake { part } => {
                assert!(matches!(self.parts[part.0].stage, PartStage::Waiting), "the part waits");
                self.route_later(part);
            }
        }
        self.route_parts(cache, actions);
        self.finish_if_over(cache, actions);
    }

    fn on_looked_up(
        &mut self,
        now: Instant,
        id: PartId,
        result: std::result::Result<(), String>,
        actions: &mut Vec<Action>,
    ) {
        assert!(matches!(self.parts[id.0].stage, PartStage::LookingUp), "the part has asked placement");
        match result {
            Ok(()) if now >= self.deadline() => {
                self.fail(id, Cause::Placement("the answer came too late".to_owned()))
            }
            Ok(()) => self.route_later(id),
            Err(reason) => {
                let part = &mut self.parts[id.0];
                part.extend_budget(&self.policy);
                let next =
                    part.budget.after_delay(&self.policy, self.started, now, std::time::Duration::ZERO);
                self.try_again(now, id, next, Cause::Placement(reason), actions);
            }
        }
    }

    /// Retries a part, or ends the request if the part's budget is spent.
    fn try_again(&mut self, now: Instant, id: PartId, next: Next, cause: Cause, actions: &mut Vec<Action>) {
        match next {
            _ if self.failure.is_some() => self.end_part(id),
            Next::Now if now >= self.deadline() => self.fail(id, cause),
            Next::Now => self.route_later(id),
            Next::At(until) => {
                self.parts[id.0].stage = PartStage::Waiting;
                actions.push(Action::Wait { part: id, until });
            }
            Next::Stop => self.fail(id, cause),
        }
    }

    /// Ends the request after a failure. It still waits for calls in flight, because they decide whether a write may
    /// have happened.
    fn fail(&mut self, id: PartId, cause: Cause) {
        self.end_part(id);
        self.failure.get_or_insert(cause);
    }

    fn end_part(&mut self, id: PartId) {
        self.parts[id.0].stage = PartStage::Over;
        self.open_count -= 1;
    }

    fn add_part(&mut self, part: Part) {
        let id = PartId(self.parts.len());
        self.parts.push(part);
        self.open_count += 1;
        self.to_route.push_back(id);
    }

    fn route_later(&mut self, id: PartId) {
        self.parts[id.0].stage = PartStage::ToRoute;
        self.to_route.push_back(id);
    }

    fn route_parts(&mut self, cache: &mut RegionCache, actions: &mut Vec<Action>) {
        while self.failure.is_none() && self.calling_count < CALLS_IN_FLIGHT_MAX {
            let Some(id) = self.to_route.pop_front() else { return };
            self.route(id, cache, actions);
        }
    }

    /// Sends a part to the presumed leader of its region, or looks up the region.
    fn route(&mut self, id: PartId, cache: &mut RegionCache, actions: &mut Vec<Action>) {
        let part = &mut self.parts[id.0];
        if self.has_session && part.stamp.is_none() {
            part.stamp = cache.sessions.stamp();
            if part.stamp.is_none() {
                part.stage = PartStage::LookingUp;
                return actions.push(Action::BeginSession { part: id });
            }
        }
        let position = part.work.position();
        let route = cache.find(&position).filter(|route| !route.is_stale);
        let Some((route, peer)) = route.and_then(|route| Some((route, part.choose_peer(route)?))) else {
            part.stage = PartStage::LookingUp;
            actions.push(Action::LookUp { part: id, position, newer_than: cache.last_generation() });
            return;
        };
        let rest = part.work.cut(&route.region.range, part.pairs_max, self.is_load);
        if let Some(stamp) = &mut part.stamp {
            stamp.is_part |= rest.is_some() && part.is_unknown;
        }
        let content = (route.region.id, route.region.epoch.version, part.stamp, part.pairs_max);
        let work = part.work.page(&route.region.range, part.pairs_max);
        let page = if let Work::Scan(scan) = &work { Some(scan.clone()) } else { None };
        part.stage = PartStage::Calling(Target { route: route.clone(), peer, page });
        let call = Call { region: route.region.clone(), peer, work, stamp: part.stamp };
        if part.call.is_none_or(|(_, earlier)| earlier != content) {
            part.call = Some((cache.next_call_id(), content));
        }
        actions.push(Action::Send { part: id, call });
        self.calling_count += 1;
        if let Some(rest) = rest {
            // If an earlier attempt may have applied the whole part, it may have applied each half.
            let Part { budget, pairs_max, is_unknown, stamp, .. } = self.parts[id.0];
            let stamp = stamp.filter(|_| is_unknown);
            let half = Part { budget, pairs_max, is_unknown, stamp, ..Part::new(rest) };
            self.add_part(half);
        }
    }

    fn finish_if_over(&mut self, cache: &mut RegionCache, actions: &mut Vec<Action>) {
        let result = match self.failure.take() {
            Some(cause) if self.calling_count > 0 => {
                self.failure = Some(cause);
                return;
            }
            Some(cause) => Err(self.classify(cause)),
            None if self.open_count > 0 => return,
            None => self.gather.finish().map_err(|cause| self.classify(cause)),
        };
        self.is_finished = true;
        if result.is_ok() {
            self.end(cache);
        }
        actions.push(Action::Finish(result));
    }

    /// Returns the error for a cause, depending on whether the request may have taken effect.
    fn classify(&self, cause: Cause) -> Error {
        let is_unknown = self.parts.iter().any(|part| part.is_unknown);
        if self.is_write && (is_unknown || self.applied_count > 0) {
            return Error::Undetermined(cause);
        }
        if self.parts.iter().any(|part| part.is_sent) {
            return Error::Failed(cause);
        }
        Error::TimedOutBeforeSending(cause)
    }
}

impl Part {
    fn new(work: Work) -> Part {
        Part {
            work,
            stage: PartStage::ToRoute,
            call: None,
            stamp: None,
            budget: Budget::default(),
            pairs_max: PAIRS_MAX,
            named: None,
            refused: Vec::new(),
            version_seen: 0,
            is_sent: false,
            is_unknown: false,
            is_applied: false,
        }
    }

    /// Lets only the deadline end the retries of a write that may have been applied, because a region can still tell.
    fn extend_budget(&mut self, policy: &RetryPolicy) {
        if self.is_unknown && self.stamp.is_some() {
            self.budget.extend(policy);
        }
    }

    /// Returns the leader. If it is not known, or did not help before and is named again, returns the first voter that
    /// was not asked: a peer that does not lead names the leader if it knows it.
    fn choose_peer(&mut self, route: &Route) -> Option<PeerIdentity> {
        let named = route.leader.map(|leader| leader.id);
        let is_news = named != std::mem::replace(&mut self.named, named);
        let is_unasked = |peer: &PeerIdentity| !self.refused.contains(&peer.id);
        let voters = || route.region.peers.iter().copied().filter(is_voter);
        let leader = route.leader.filter(|leader| is_news || is_unasked(leader));
        let voter = || voters().find(is_unasked).or_else(|| voters().next());
        leader.or_else(voter).or_else(|| route.region.peers.first().copied())
    }

    /// Returns whether the known region of the key has a higher version than any before. This cannot happen for ever,
    /// because the region must be split again each time.
    fn has_newer_region(&mut self, cache: &RegionCache, target: &Target) -> bool {
        let seen = self.version_seen.max(target.route.region.epoch.version);
        let found = cache.find(&self.work.position()).map_or(0, |route| route.region.epoch.version);
        self.version_seen = seen.max(found);
        found > seen
    }

    /// Records the information in an error about the peers that may lead.
    fn note_refusal(&mut self, target: &Target, error: &CallError) {
        let asked = target.peer.id;
        match error {
            CallError::NotSent(reason) if reason == CallError::OVERLOAD => {}
            CallError::NotSent(_) | CallError::Unanswered(_) => self.refuse(asked, &target.route.region),
            CallError::Region(RegionError::NotLeader { leader }) => {
                self.refuse(asked, &target.route.region);
                self.refused.retain(|refused| leader.is_none_or(|leader| leader.id != *refused));
            }
            CallError::Region(_) | CallError::Refused(_) => self.refused.clear(),
        }
    }

    /// Records that a peer did not help. When no voter is left, all except for this one may be asked again.
    fn refuse(&mut self, asked: PeerId, region: &Region) {
        let mut voters = region.peers.iter().filter(|peer| is_voter(peer));
        if voters.all(|peer| peer.id == asked || self.refused.contains(&peer.id)) {
            self.refused.clear();
        }
        self.refused.push(asked);
    }
}

fn is_voter(peer: &PeerIdentity) -> bool {
    peer.role != types::PeerRole::Learner
}
