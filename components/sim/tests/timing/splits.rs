//! Consecutive splits, each of a region that the last one has made or left. A split is answered as soon as it is
//! applied, whichever store is asked, and no step waits for a clock.

use std::time::Duration;

use bytes::Bytes;
use placement::{ChangeSettings, PlacementRequest, SplitRequest};
use sim::world::{AnswerBody, CallBody, HostId, Moment, Rng};
use types::{Region, RegionId};

use super::{Cluster, is_bootstrapped};

const SPLIT_COUNT: usize = 300;

/// The longest time from the request for a split to its answer. Messages take up to 2 ms, and about six of them follow
/// one another.
const ANSWERED_WITHIN: Duration = Duration::from_millis(40);

struct Caller {
    cluster: Cluster,
    rng: Rng,
}

impl Caller {
    fn new(seed: u64) -> Caller {
        let mut cluster = Cluster::new(seed, 3, store::Config::default());
        let end = cluster.world.now() + Duration::from_secs(20);
        while cluster.world.stores().len() < 3 || !is_bootstrapped(&cluster.world) {
            cluster.step(end).expect("the cluster is bootstrapped in time");
        }
        let mut caller = Caller { cluster, rng: Rng::new(seed, "asker") };
        caller.call(ChangeSettings { is_balancing: Some(false), ..ChangeSettings::default() });
        caller
    }

    /// Sends a call to some store, and waits for the answer.
    fn call<C: PlacementRequest>(&mut self, call: C) -> C::Answer {
        let host = HostId(self.rng.place(3));
        let body = self.cluster.call(host, CallBody::Placement(call.into()));
        let AnswerBody::Placement(Ok(answer)) = body else { panic!("{body:?}") };
        C::unwrap(answer).expect("it is the answer to this")
    }

    /// Splits a region. Returns the parts and the time that it took.
    fn split(&mut self, region_id: RegionId, at: Bytes) -> (Vec<Region>, Duration) {
        let asked: Moment = self.cluster.world.now();
        let regions = self.call(SplitRequest::new(region_id, vec![at])).regions;
        assert_eq!(regions.len(), 2);
        (regions, self.cluster.world.now().since(asked))
    }
}

fn check(mut took: Vec<Duration>) {
    let slow = took.iter().filter(|took| **took > ANSWERED_WITHIN).count();
    took.sort_unstable();
    println!("{:?} (median), {:?} (longest), {slow} slow", took[took.len() / 2], took[took.len() - 1]);
    assert_eq!(slow, 0, "{took:?}");
}

#[test]
fn a_region_that_is_split_again_and_again_is_split_at_once() {
    let mut caller = Caller::new(3);
    let took = (0..SPLIT_COUNT).rev().map(|at| {
        let (_, took) = caller.split(RegionId::FIRST, Bytes::from(format!("k{at:04}")));
        took
    });
    check(took.collect());
}

#[test]
fn a_region_that_a_split_has_made_is_split_at_once() {
    let mut caller = Caller::new(4);
    let mut last = RegionId::FIRST;
    let took = (0..SPLIT_COUNT).map(|at| {
        let (regions, took) = caller.split(last, Bytes::from(format!("k{at:04}")));
        last = regions[1].id;
        took
    });
    check(took.collect());
}
