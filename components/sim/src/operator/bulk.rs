//! Calls of clients about many regions at once, decided by the same [`Division`] and [`Scattering`] as in the server.
//!
//! A call whose question or answer is lost stays unfinished, like one whose client has timed out. The next one replaces it.

use std::collections::BTreeSet;

use bytes::Bytes;
use placement::{
    Division, FindRegion, PlacementRequest, ScanRegions, ScatterRequest, Scattering, SplitRequest,
    core::{division, scattering},
};
use types::{KeyMode, RegionId};

use crate::world::{Alarm, AnswerBody, Answered, CallBody, CallId, HostId, Moment, World, network::Site};

/// The number of the alarm that ends a driver's pause.
pub(super) const PAUSE: u64 = u64::MAX - 2;

/// One call, at one store.
pub(super) struct Bulk {
    host: HostId,
    driver: Driver,
    pending: BTreeSet<CallId>,
    paused_until: Option<Moment>,
}

enum Driver {
    /// A division, with the function that makes an event of each pending answer.
    Division(Division, fn(placement::Result<placement::Answer>) -> division::Event),
    Scattering(Scattering),
}

/// The result of a call that has done all that was asked.
pub(super) enum Finished {
    /// The regions that a division has made.
    Divided(Vec<RegionId>),
    Scattered,
}

impl Bulk {
    pub(super) fn divide(world: &mut World, host: HostId, keys: Vec<Bytes>) -> Bulk {
        let division = Division::new(KeyMode::Raw, keys, 0).expect("the keys are few");
        Bulk::begin(world, host, Driver::Division(division, |_| division::Event::Continue))
    }

    pub(super) fn scatter(world: &mut World, host: HostId, regions: BTreeSet<RegionId>) -> Bulk {
        let scattering = Scattering::new(regions, String::new(), 0).expect("the regions are few");
        Bulk::begin(world, host, Driver::Scattering(scattering))
    }

    fn begin(world: &mut World, host: HostId, driver: Driver) -> Bulk {
        let mut bulk = Bulk { host, driver, pending: BTreeSet::new(), paused_until: None };
        bulk.pause(world, world.now());
        bulk
    }

    pub(super) fn on_alarm(&mut self, world: &mut World) -> Option<Finished> {
        self.paused_until.take_if(|until| *until <= world.now())?;
        self.step(world, None)
    }

    pub(super) fn on_answer(&mut self, world: &mut World, answered: &Answered) -> Option<Finished> {
        let AnswerBody::Placement(answer) = &answered.body else { return None };
        self.pending.take(&answered.id)?;
        self.step(world, Some(answer.clone()))
    }

    fn step(
        &mut self,
        world: &mut World,
        answer: Option<placement::Result<placement::Answer>>,
    ) -> Option<Finished> {
        match &mut self.driver {
            Driver::Division(division, event_of) => {
                use division::{Action, Event};
                let event = answer.map_or(Event::Continue, *event_of);
                if matches!(event, Event::Continue) && !self.pending.is_empty() {
                    return None;
                }
                match division.on(event) {
                    Action::Scan(range) => {
                        *event_of = |answer| Event::Scanned(answer.and_then(ScanRegions::unwrap));
                        self.call(world, ScanRegions::of(range));
                    }
                    Action::Split(requests) => {
                        *event_of = |answer| {
                            Event::Split(answer.and_then(SplitRequest::unwrap).map(|split| split.regions))
                        };
                        requests.into_iter().for_each(|request| self.call(world, request));
                    }
                    Action::AwaitRegions(regions) => {
                        *event_of = |_| Event::Continue;
                        for (region_id, epoch) in regions {
                            self.call(world, FindRegion::Awaited { region_id, epoch: Some(epoch) });
                        }
                    }
                    Action::Wait(time) => self.pause(world, world.now() + time),
                    Action::Finish(Ok(outcome)) if outcome.finished_percent == 100 => {
                        return Some(Finished::Divided(outcome.born));
                    }
                    Action::None | Action::Finish(_) => {}
                }
            }
            Driver::Scattering(scattering) => {
                use scattering::{Action, Event};
                let answer = answer.map(|answer| answer.and_then(ScatterRequest::unwrap));
                match scattering.on(answer.map_or(Event::Continue, Event::Scattered)) {
                    Action::Scatter(request) => self.call(world, request),
                    Action::Wait(time) => self.pause(world, world.now() + time),
                    Action::Finish(Ok(outcome)) if outcome.finished_percent == 100 => {
                        return Some(Finished::Scattered);
                    }
                    Action::Finish(_) => {}
                }
            }
        }
        None
    }

    fn call(&mut self, world: &mut World, request: impl PlacementRequest) {
        self.pending.insert(world.call(Site::Operator, self.host, CallBody::Placement(request.into())));
    }

    fn pause(&mut self, world: &mut World, until: Moment) {
        self.paused_until = Some(until);
        world.alarm(until, Alarm::Operator(PAUSE));
    }
}
