//! Callers that wait for a region. A client that knows of a split before the directory does asks too early for a new region:
//! the report that brings the region answers it.

use types::{Epoch, Instant, RegionId};

use super::serving::Serving;
use crate::core::{
    api::{
        Error,
        protocol::{Caller, Response},
        request::{LeaderAnswer, RouteAnswer},
    },
    limits::REGION_AWAITED_MAX,
};

/// A caller, and the region that it waits for.
#[derive(Debug)]
pub(super) struct Awaited {
    pub(super) caller: Caller,
    region_id: RegionId,
    epoch: Option<Epoch>,
    /// The caller receives what is known by then.
    pub(super) until: Instant,
}

impl Serving {
    /// Lets a caller wait for a region with a leader, at this epoch or a later one.
    pub(super) fn await_region(
        &mut self,
        caller: Caller,
        region_id: RegionId,
        epoch: Option<Epoch>,
    ) -> Result<(), Error> {
        // A repeated request goes on waiting.
        if self.awaited.iter().any(|awaited| awaited.caller == caller) {
            return Ok(());
        }
        super::check_room(self.awaited.len())?;
        let until = self.cluster.now.monotonic + REGION_AWAITED_MAX;
        self.awaited.push(Awaited { caller, region_id, epoch, until });
        Ok(())
    }

    /// Answers the callers whose region is known by now, and those that have waited long enough.
    pub(super) fn answer_awaited(&mut self) {
        let mut awaited = std::mem::take(&mut self.awaited);
        awaited.retain(|Awaited { caller, region_id, epoch, until }| {
            let route = self.cluster.directory.find_by_id(*region_id).map(|region| self.route(region));
            let is_here = route.as_ref().is_some_and(|route| route.is_as_awaited(*epoch));
            let is_over = is_here || *until <= self.cluster.now.monotonic;
            if is_over {
                let answer =
                    Response::Answer(LeaderAnswer::LookUp(Box::new(RouteAnswer { route, next: None })));
                self.outbox.respond(*caller, answer);
            }
            !is_over
        });
        self.awaited = awaited;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use types::{Region, RegionRoute, StoreId};

    use super::*;
    use crate::core::{
        api::{
            protocol::Request,
            request::{FindRegion, LookUp},
        },
        leader::tests::{begun, first, voter, with},
        testing::record,
    };

    fn wait_for(region_id: u64, version: Option<u64>) -> Request {
        let epoch = version.map(|version| Epoch { conf_version: 1, version });
        Request::Call(LookUp(FindRegion::Awaited { region_id: RegionId(region_id), epoch }).into())
    }

    fn found(response: Option<Response>) -> Option<(RegionId, u64, Option<StoreId>)> {
        let Some(Response::Answer(LeaderAnswer::LookUp(found))) = response else { panic!("{response:?}") };
        found.route.map(|RegionRoute { region, leader, .. }| {
            (region.id, region.epoch.version, leader.map(|leader| leader.store_id))
        })
    }

    #[test]
    fn the_report_that_brings_a_region_answers_its_callers() {
        let (mut bench, mut group) = begun();
        let store = record(1_000);
        bench.report(&mut group, &store, 1, &[first(2)]).unwrap();
        let left = with(&first(2), "", "m", 2);
        let right = Region { id: RegionId(77), peers: vec![voter(78, 1_000)], ..with(&first(2), "m", "", 2) };
        let child = bench.send(1, wait_for(77, None));
        let parent = bench.send(2, wait_for(2, Some(2)));
        let known = bench.send(3, wait_for(2, Some(1)));
        bench.settle(&mut group);
        let led_by = Some(StoreId(1_000));
        assert_eq!(
            found(bench.take(known)),
            Some((RegionId(2), 1, led_by)),
            "the placement leader has the region at this epoch"
        );
        assert_eq!((bench.take(child), bench.take(parent)), (None, None));
        bench.report(&mut group, &store, 2, &[left, right]).unwrap();
        assert_eq!(found(bench.take(child)), Some((RegionId(77), 2, led_by)));
        assert_eq!(found(bench.take(parent)), Some((RegionId(2), 2, led_by)));
    }

    #[test]
    fn a_caller_that_waits_in_vain_gets_the_known_route() {
        let (mut bench, mut group) = begun();
        let unknown = bench.send(1, wait_for(77, None));
        let unled = bench.send(2, wait_for(2, None));
        bench.pass(REGION_AWAITED_MAX - Duration::from_millis(1), &mut group);
        assert_eq!((bench.take(unknown), bench.take(unled)), (None, None));
        assert!(bench.placement_leader.deadline() <= Some(bench.now.monotonic + Duration::from_millis(1)));
        bench.pass(Duration::from_millis(1), &mut group);
        assert_eq!(found(bench.take(unknown)), None);
        assert_eq!(found(bench.take(unled)), Some((RegionId(2), 1, None)));
        // The placement leader loses its leadership, and the callers have to ask again.
        let caller = bench.send(1, wait_for(77, None));
        bench.settle(&mut group);
        bench.placement_leader.on_leader(bench.now, None, None);
        bench.settle(&mut group);
        assert!(matches!(bench.take(caller), Some(Response::Failed(Error::Unavailable { .. }))));
    }
}
