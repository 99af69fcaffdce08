//! Splits of regions that this store leads.

use std::sync::Arc;

use actor::Now;
use bytes::Bytes;
use types::{PeerRole, Region, RegionId, Split, SplitChild, StoreId};

use super::keys::settle_keys;
use crate::core::{
    agent::{
        Agent, Effect, Locals,
        split_state::{Ended, LedSplit, LedStage, check_request},
    },
    api::{
        Error, Result, SplitAt, SplitRequest,
        protocol::{Caller, Response},
        request::{RelayedChange, SplitRegions},
    },
    limits::{CALL_DEADLINE, SPLIT_FIND_DEADLINE, SPLITS_ENDED_KEPT, SPLITS_RUNNING_MAX},
};

impl Agent {
    /// Takes the request of an agent, which believes that this store leads the region.
    pub(crate) fn on_split_request(&mut self, now: Now, caller: Caller, request: SplitRequest) {
        self.now = now.monotonic;
        if !self.stores.contains_key(&caller.store_id) {
            let (change, error) = RelayedChange::refused(caller.store_id, request.into());
            self.effects.push(Effect::Record(change));
            return self.respond([caller], Err(error));
        }
        self.begin_split(request, Some(caller));
    }

    /// Splits a region that this store leads and finds too large. If that fails, the store repeats the request.
    pub(crate) fn on_split_wanted(&mut self, now: Now, request: SplitRequest) {
        self.now = now.monotonic;
        let is_same = |led: &LedSplit| led.request.region_id == request.region_id;
        if self.splits.running.values().any(is_same) {
            return;
        }
        let Some(local) = self.locals.find_by_id(request.region_id) else { return };
        let SplitAt::Keys(keys) = &request.at else { return };
        let keys = settle_keys(keys, self.settings.key_mode, &local.region);
        if !keys.is_empty()
            && let Some(change_id) = self.take_or_lease(1)
        {
            self.begin_split(SplitRequest { at: SplitAt::Keys(keys), change_id, ..request }, None);
        }
    }

    pub(crate) fn on_split_ended(&mut self, now: Now, change_id: u64, result: Result<()>) {
        self.now = now.monotonic;
        self.end_split(change_id, result);
    }

    /// Begins a split, or joins the one that runs or has ended under the same change id.
    fn begin_split(&mut self, request: SplitRequest, caller: Option<Caller>) {
        let SplitRequest { change_id, region_id, .. } = request;
        let check_same = |known_id| match known_id == region_id {
            true => Ok(()),
            false => Err(Error::Invalid(format!("change {change_id} is a split of region {known_id}"))),
        };
        if let Some(ended) = self.splits.ended.iter().find(|ended| ended.change_id == change_id) {
            let answer = check_same(ended.region_id).map(|()| answer_of(ended, &*self.locals));
            return self.respond(caller, answer);
        }
        if let Some(led) = self.splits.running.get_mut(&change_id) {
            if let Err(error) = check_same(led.request.region_id) {
                return self.respond(caller, Err(error));
            }
            led.callers.extend(caller.filter(|caller| !led.callers.contains(caller)));
            if matches!(led.stage, LedStage::Finding) {
                // This refusal shows the caller that the split goes on, so it waits on.
                let stage = "looking for split keys".to_owned();
                self.respond(caller, Err(Error::Changing { region_id, operation_id: change_id, stage }));
            }
            return;
        }
        if let Err(error) = self.check_begin(&request) {
            return self.respond(caller, Err(error));
        }
        let (stage, time) = match &request.at {
            SplitAt::Keys(keys) => (LedStage::Leasing(keys.clone()), CALL_DEADLINE),
            &SplitAt::Parts(part_count) => {
                self.effects.push(Effect::FindKeys { change_id, region_id, part_count });
                (LedStage::Finding, SPLIT_FIND_DEADLINE)
            }
        };
        let change = caller.map(|caller| RelayedChange::begun(caller.store_id, request.clone()));
        self.effects.extend(change.map(Effect::Record));
        let led =
            LedSplit { request, callers: caller.into_iter().collect(), stage, deadline: self.now + time };
        self.splits.running.insert(change_id, led);
        self.propose_split(change_id);
    }

    fn check_begin(&self, request: &SplitRequest) -> Result<()> {
        check_request(request, self.settings.key_mode)?;
        self.check_led(request)?;
        let new_count = match &request.at {
            SplitAt::Keys(keys) => keys.len(),
            SplitAt::Parts(count) => usize::try_from(*count).unwrap_or(usize::MAX).saturating_sub(1),
        };
        if new_count > self.locals.region_room() {
            let reason =
                "the leader's store has as many regions as its memory_limit allows: raise it, or add stores";
            return Err(Error::Busy { reason: reason.to_owned() });
        }
        if self.splits.running.len() >= SPLITS_RUNNING_MAX {
            return Err(Error::Busy { reason: format!("{SPLITS_RUNNING_MAX} splits run here") });
        }
        Ok(())
    }

    /// Proposes the splits that have ids now, and ends those that are late.
    pub(super) fn drive_led_splits(&mut self) {
        let late =
            self.splits.running.extract_if(.., |_, led| !led.is_proposed() && led.deadline <= self.now);
        for (_, LedSplit { callers, stage, .. }) in late.collect::<Vec<_>>() {
            let reason = match stage {
                LedStage::Finding => format!("no keys were found within {SPLIT_FIND_DEADLINE:?}"),
                LedStage::Leasing(_) | LedStage::Proposed(_) => {
                    "there are no ids for the new regions".to_owned()
                }
            };
            self.respond(callers, Err(Error::Unavailable { reason }));
        }
        let change_ids: Vec<u64> = self.splits.running.keys().copied().collect();
        change_ids.into_iter().for_each(|change_id| self.propose_split(change_id));
    }

    /// Has the store propose a split that waits for ids, if there are enough.
    pub(super) fn propose_split(&mut self, change_id: u64) {
        let Some(led) = self.splits.running.get(&change_id) else { return };
        let LedStage::Leasing(keys) = &led.stage else { return };
        let (request, keys) = (led.request.clone(), keys.clone());
        let region = match self.check_led(&request) {
            Ok(region) => region,
            Err(error) => return self.end_split(change_id, Err(error)),
        };
        let ids_per_child = 1 + region.peers.len();
        let Some(first_id) = self.take_or_lease((keys.len() * ids_per_child) as u64) else { return };
        let first_leader = request.first_leader.filter(|id| !self.suspected.contains(id));
        let leader_stores = match (first_leader, &request.at) {
            (Some(id), _) => vec![id],
            (None, SplitAt::Parts(_)) if keys.len() > 1 => self.turns(&region),
            (None, SplitAt::Keys(_) | SplitAt::Parts(_)) => vec![self.record.id],
        };
        let child = |(start_key, region_id): (&Bytes, u64)| SplitChild {
            start_key: start_key.clone(),
            region_id: RegionId(region_id),
            peer_ids: (region_id + 1..)
                .take(region.peers.len())
                .map(|number| self.settings.cluster_id.peer_id(number))
                .collect(),
        };
        let children = keys.iter().zip((first_id..).step_by(ids_per_child)).map(child).collect();
        let epoch = request.epoch.unwrap_or(region.epoch);
        let split = Split { change_id, epoch, leader_stores, children };
        self.effects.push(Effect::Split { region_id: region.id, split });
        if let Some(led) = self.splits.running.get_mut(&change_id) {
            led.stage = LedStage::Proposed(keys);
        }
    }

    /// Returns the region if it is led here. The store checks epoch and keys, because it knows whether this very change has
    /// divided the region already.
    fn check_led(&self, request: &SplitRequest) -> Result<Arc<Region>> {
        let local = self.locals.find_by_id(request.region_id).ok_or(Error::NotLeader { hint: None })?;
        let (region, hint) = (local.region, local.leader.map(|leader| leader.store_id));
        if hint != Some(self.record.id) {
            return Err(Error::NotLeader { hint });
        }
        let first_leader = request.first_leader.unwrap_or(self.record.id);
        if region.find_peer_on(first_leader).is_none_or(|peer| peer.role != PeerRole::Voter) {
            return Err(Error::Invalid(format!("region {} has no voter on store {first_leader}", region.id)));
        }
        Ok(region)
    }

    /// Returns the stores whose voters lead the new regions in turns: those on which the region's leader counts. This store is
    /// the last one, because it leads the first part already.
    fn turns(&self, region: &Region) -> Vec<StoreId> {
        let own = self.record.id;
        let voters = region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
        let voters = voters.filter(|peer| peer.store_id == own || self.reports.counts_on(region.id, peer.id));
        let mut store_ids: Vec<StoreId> = voters.map(|peer| peer.store_id).collect();
        store_ids.retain(|id| !self.suspected.contains(id));
        store_ids.sort_unstable();
        let count = store_ids.partition_point(|id| *id <= own);
        store_ids.rotate_left(count);
        store_ids
    }

    /// Ends a split, remembers it if it has happened, and answers its callers.
    pub(super) fn end_split(&mut self, change_id: u64, result: Result<()>) {
        let Some(LedSplit { request, callers, stage, .. }) = self.splits.running.remove(&change_id) else {
            return;
        };
        let answer = result.map(|()| {
            let keys = match stage {
                LedStage::Finding => Vec::new(),
                LedStage::Leasing(keys) | LedStage::Proposed(keys) => keys,
            };
            let ended = Ended { change_id, region_id: request.region_id, keys };
            let answer = answer_of(&ended, &*self.locals);
            self.splits.ended.push_back(ended);
            if self.splits.ended.len() > SPLITS_ENDED_KEPT {
                self.splits.ended.pop_front();
            }
            answer
        });
        self.respond(callers, answer);
    }

    fn respond(&mut self, callers: impl IntoIterator<Item = Caller>, result: Result<SplitRegions>) {
        let response = result.map_or_else(Response::Failed, Response::Split);
        self.effects.extend(callers.into_iter().map(|caller| Effect::Respond(caller, response.clone())));
    }
}

/// Returns the parts of a region that was split, as they are now, with the parent first.
fn answer_of(ended: &Ended, locals: &dyn Locals) -> SplitRegions {
    let parent = locals.find_by_id(ended.region_id).map(|local| local.region);
    let children = ended.keys.iter().filter_map(|key| {
        locals.find(key).map(|local| local.region).filter(|region| region.range.start_key == *key)
    });
    let regions = parent.into_iter().chain(children).map(|region| Region::clone(&region)).collect();
    SplitRegions { change_id: ended.change_id, regions }
}
