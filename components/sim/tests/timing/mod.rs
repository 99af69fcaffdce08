//! The virtual time that splits and elections take on a good network.

mod counts;
mod many;
mod splits;

use std::time::Duration;

use sim::{
    operator::Operator,
    world::{
        Alarm, AnswerBody, CallBody, HostId, Moment, Step, Trace, World,
        network::{Rates, Site},
    },
};
use types::RegionId;

const CALLER: Site = Site::Client(0);

/// The interval of the checks for leaders, and so the greatest error of the measured times.
const LOOK_INTERVAL: Duration = Duration::from_millis(10);

/// Machines without clients. Unlike a `Scene`, the cluster checks no invariants.
struct Cluster {
    world: World,
    operator: Operator,
}

impl Cluster {
    /// Returns machines that have begun to bootstrap a cluster.
    fn new(seed: u64, host_count: usize, config: store::Config) -> Cluster {
        let mut world =
            World::new(seed, host_count, store::Config { reserve_bytes: 1, ..config }, Trace::new(false));
        world.network().set_rates(Rates::GOOD);
        let mut operator = Operator::new(seed, 1, 1);
        operator.begin(&mut world);
        Cluster { world, operator }
    }

    /// Sends a call, and waits for the answer.
    fn call(&mut self, host: HostId, body: CallBody) -> AnswerBody {
        let call = self.world.call(CALLER, host, body);
        let end = self.world.now() + Duration::from_secs(10);
        loop {
            match self.step(end) {
                Some(Step::Answer(answered)) if answered.id == call => return answered.body,
                Some(_) => {}
                None => panic!("no answer in ten seconds"),
            }
        }
    }

    fn advance(&mut self, longest: Duration, is_reached: impl Fn(&World) -> bool) {
        let end = self.world.now() + longest;
        while !is_reached(&self.world) {
            assert!(self.world.now() < end, "it is reached in time");
            self.pass(LOOK_INTERVAL);
        }
    }

    fn pass(&mut self, duration: Duration) {
        let end = self.world.now() + duration;
        // The alarm makes the world reach this time even without other events.
        self.world.alarm(end, Alarm::Client(0, 0));
        while self.step(end).is_some() {}
    }

    fn step(&mut self, end: Moment) -> Option<Step> {
        let step = self.world.step(end)?;
        match &step {
            Step::Answer(answered) if answered.to == Site::Operator => {
                let answered = (**answered).clone();
                self.operator.on_answer(&mut self.world, answered).expect("the operator is content");
            }
            Step::Alarm(Alarm::Operator(number)) => self.operator.on_alarm(&mut self.world, *number),
            Step::Stopped(host, reason) => panic!("host {} stopped by itself: {reason}", host.0),
            Step::Host(_) | Step::Still(_) | Step::Answer(_) | Step::Alarm(_) | Step::Started(_) => {}
        }
        Some(step)
    }
}

/// Returns whether the placement group and the first region have a voter on each machine.
fn is_bootstrapped(world: &World) -> bool {
    [RegionId::PLACEMENT, RegionId::FIRST].into_iter().all(|region_id| {
        let region = world.leader_of(region_id).and_then(|(_, status)| status.region);
        region.is_some_and(|region| {
            region.configuration().voters.len() == world.hosts().count() && !region.is_joint()
        })
    })
}
