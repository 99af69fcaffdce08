//! The reaction to the result of a call, with the table of errors.

use std::time::Duration;

use bytes::Bytes;
use types::{Region, SessionRefusal};

use super::{
    Action, Answer, CallError, Cause, Instant, Next, PartId, PartStage, RegionCache, Reply, Request, Target,
    Work, work,
};
use crate::{
    core::RegionError,
    limits::{PAGE_BYTES, PAIRS_MAX},
};

/// The consequence of an error for a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Consequence {
    /// Nothing was applied. Retry at once.
    Now,
    /// Nothing was applied, and the store has returned the region's present state. Retry at once.
    Learnt,
    /// The same, and the region that holds the key is newer than any before. Retry at once, and do not count the
    /// attempt.
    Newer,
    /// Nothing was applied. Retry after a delay of at least this length.
    Later(Duration),
    /// The call may have been applied. Retry after a delay, if that is allowed.
    Unknown,
    /// The region does not know the session any more, and applied nothing this time. If no earlier attempt may have been
    /// applied, retry at once under a new number.
    Expired,
    /// An earlier attempt of a compare-and-swap changed nothing. Retry at once under a new number.
    Unchanged,
    /// The call did not leave a full queue. Retry only if the request has done work that would be lost.
    Overload,
    /// Nothing was applied, and a retry would not help.
    Final,
}

impl Request {
    pub(super) fn on_answer(
        &mut self,
        now: Instant,
        cache: &mut RegionCache,
        id: PartId,
        result: Result<Reply, CallError>,
        actions: &mut Vec<Action>,
    ) {
        let part = &mut self.parts[id.0];
        let PartStage::Calling(target) = std::mem::replace(&mut part.stage, PartStage::Over) else {
            panic!("the part has called a store");
        };
        self.calling_count -= 1;
        part.is_sent |= !matches!(result, Err(CallError::NotSent(_)));
        match result {
            Ok(reply) => {
                (self.started, part.call) = (now, None);
                self.on_reply(cache, id, &target, reply);
            }
            Err(error) => {
                let mut consequence = judge(cache, &target, &error);
                if let (Consequence::Expired | Consequence::Unchanged, Some(stamp)) =
                    (consequence, &part.stamp)
                {
                    cache.sessions.end(stamp);
                    if consequence == Consequence::Expired {
                        cache.sessions.expire(stamp.client_id);
                    }
                }
                if consequence == Consequence::Learnt && part.has_newer_region(cache, &target) {
                    consequence = Consequence::Newer;
                }
                part.note_refusal(&target, &error);
                if matches!(error, CallError::Region(RegionError::Other(_))) {
                    // The protocol has no error for an answer that is too large, so this may have been the reason.
                    part.pairs_max = (part.pairs_max / 4).max(1);
                }
                self.on_error(now, id, consequence, Cause::from(error), actions);
            }
        }
    }

    fn on_reply(&mut self, cache: &mut RegionCache, id: PartId, target: &Target, reply: Reply) {
        if target.route.leader != Some(target.peer) {
            cache.set_leader(target.route.region.id, target.peer);
        }
        let part = &mut self.parts[id.0];
        let is_over = match (&mut part.work, &target.page, &reply) {
            (Work::Scan(scan), Some(page), Reply::Read(Answer::Pairs(pairs))) => {
                let last_key = pairs.last().map(|(key, _)| key);
                let count = u32::try_from(pairs.len()).unwrap_or(u32::MAX);
                // If a key outside of the page moved the cursor, the scan might never end.
                if count > page.limit || last_key.is_some_and(|key| !page.range.contains_key(key)) {
                    return self.fail(id, Cause::Malformed("it has pairs that the request did not ask for"));
                }
                part.pairs_max = pairs_of_size(pairs).unwrap_or(part.pairs_max);
                !work::advance(scan, page, count, last_key)
            }
            _ => true,
        };
        if let Err(cause) = self.gather.add(&part.work, &target.route.region.range, reply) {
            part.is_unknown = true;
            return self.fail(id, cause);
        }
        (part.is_unknown, part.is_applied) = (false, is_over);
        if is_over || self.failure.is_some() {
            self.applied_count += 1;
            self.end_part(id);
        } else {
            part.budget = super::Budget::default();
            part.refused.clear();
            part.version_seen = 0;
            self.route_later(id);
        }
    }

    fn on_error(
        &mut self,
        now: Instant,
        id: PartId,
        consequence: Consequence,
        cause: Cause,
        actions: &mut Vec<Action>,
    ) {
        let part = &mut self.parts[id.0];
        let (policy, started) = (&self.policy, self.started);
        part.is_unknown =
            (part.is_unknown || consequence == Consequence::Unknown) && consequence != Consequence::Unchanged;
        part.extend_budget(policy);
        let next = match consequence {
            Consequence::Now | Consequence::Learnt => part.budget.immediately(policy, started, now),
            Consequence::Newer => part.budget.after_progress(policy, started, now),
            Consequence::Later(delay) => part.budget.after_delay(policy, started, now, delay),
            Consequence::Unknown => {
                if self.may_repeat || part.stamp.is_some() {
                    part.budget.after_delay(policy, started, now, Duration::ZERO)
                } else {
                    Next::Stop
                }
            }
            Consequence::Expired if part.is_unknown => Next::Stop,
            Consequence::Expired | Consequence::Unchanged => {
                part.stamp = None;
                part.budget.immediately(policy, started, now)
            }
            Consequence::Overload if part.is_unknown || self.applied_count > 0 => {
                part.budget.after_delay(policy, started, now, Duration::ZERO)
            }
            Consequence::Overload | Consequence::Final => Next::Stop,
        };
        self.try_again(now, id, next, cause, actions);
    }
}

/// Returns the number of pairs of this size that make a page.
fn pairs_of_size(pairs: &[(Bytes, Bytes)]) -> Option<u32> {
    let size_bytes: usize = pairs.iter().map(|(key, value)| key.len() + value.len()).sum();
    let count = PAGE_BYTES.checked_mul(pairs.len())?.checked_div(size_bytes)?;
    Some(u32::try_from(count).unwrap_or(u32::MAX).clamp(1, PAIRS_MAX))
}

/// Updates the cache with the information in an error, and returns the consequence for the call.
fn judge(cache: &mut RegionCache, target: &Target, error: &CallError) -> Consequence {
    let (id, generation) = (target.route.region.id, target.route.generation);
    match error {
        CallError::Region(error) => judge_region_error(cache, target, error),
        CallError::Refused(_) => Consequence::Final,
        CallError::NotSent(reason) if reason == CallError::OVERLOAD => Consequence::Overload,
        CallError::NotSent(_) => {
            cache.doubt(id, generation);
            Consequence::Later(Duration::ZERO)
        }
        CallError::Unanswered(_) => {
            cache.doubt(id, generation);
            Consequence::Unknown
        }
    }
}

fn judge_region_error(cache: &mut RegionCache, target: &Target, error: &RegionError) -> Consequence {
    let (id, generation) = (target.route.region.id, target.route.generation);
    match error {
        RegionError::NotLeader { leader: Some(leader) } => {
            // The cached descriptor lacks this leader, so it is older than a change of the region's peers.
            if !cache.set_leader(id, *leader) {
                cache.forget(id, generation);
            }
            Consequence::Now
        }
        RegionError::NotLeader { leader: None } => {
            cache.doubt(id, generation);
            Consequence::Later(Duration::ZERO)
        }
        RegionError::EpochNotMatch { current } => learn_epoch(cache, target, current),
        RegionError::StoreNotMatch
        | RegionError::RegionNotFound
        | RegionError::PeerMismatch
        | RegionError::NotInitialized
        | RegionError::StaleTerm
        | RegionError::KeyNotInRegion
        | RegionError::Other(_) => {
            cache.forget(id, generation);
            Consequence::Later(Duration::ZERO)
        }
        RegionError::Busy { retry_after, .. } => Consequence::Later(*retry_after),
        RegionError::DiskFull | RegionError::ReadIndexNotReady | RegionError::DataNotReady => {
            Consequence::Later(Duration::ZERO)
        }
        RegionError::Session(SessionRefusal::Expired) => Consequence::Expired,
        RegionError::Session(SessionRefusal::ValueNotKept) => Consequence::Unchanged,
        RegionError::EntryTooLarge { .. }
        | RegionError::Session(SessionRefusal::Acknowledged | SessionRefusal::OutsideWindow) => {
            Consequence::Final
        }
        RegionError::Undetermined(_) => Consequence::Unknown,
    }
}

/// Stores the new descriptors of the region and its siblings.
fn learn_epoch(cache: &mut RegionCache, target: &Target, current: &[Region]) -> Consequence {
    let known = &target.route.region;
    let is_behind = |region: &Region| region.id == known.id && !region.epoch.covers(known.epoch);
    if current.iter().any(is_behind) {
        // The peer has not yet applied a change that this client has seen elsewhere. It needs time, and not a new
        // descriptor.
        return Consequence::Later(Duration::ZERO);
    }
    cache.forget(known.id, target.route.generation);
    for region in current {
        // The first leader of a split's child is a peer on the store that proposed the split, which has just answered.
        cache.insert(region.clone(), region.find_peer_on(target.peer.store_id));
    }
    Consequence::Learnt
}

impl From<CallError> for Cause {
    fn from(error: CallError) -> Cause {
        match error {
            CallError::Region(error) => Cause::Region(error),
            CallError::Refused(reason) => Cause::Refused(reason),
            CallError::NotSent(reason) => Cause::NotSent(reason),
            CallError::Unanswered(reason) => Cause::Unanswered(reason),
        }
    }
}
