//! The messages that a request costs among ten thousand regions.

use std::time::Duration;

use bytes::Bytes;
use sim::world::{Alarm, AnswerBody, CallBody, HostId, Step, network::Site};
use store::RequestContext;
use types::{Command, Pair, Query, RegionId};

use super::{CALLER, many::Many};

const REGION_COUNT: usize = 10_000;

/// The time after which a request has had all its effects: it covers a sleep and a comparison of the followers.
const AFTERMATH: Duration = Duration::from_secs(11);

fn put(context: RequestContext, key: Bytes) -> CallBody {
    CallBody::Write(context, Command::Put(Pair { key, value: "value".into(), ttl_seconds: 0 }).into())
}

fn get(context: RequestContext, key: Bytes) -> CallBody {
    CallBody::Read(context, Query::Get { key })
}

impl Many {
    /// Sends two requests to each of `count` regions, `interval` apart. Returns the messages of regions for each request.
    fn cost_of(
        &mut self,
        request: fn(RequestContext, Bytes) -> CallBody,
        count: usize,
        interval: Duration,
    ) -> f64 {
        let leaders = self
            .regions
            .iter()
            .filter(|id| **id > RegionId::FIRST)
            .take(count)
            .filter_map(|id| self.cluster.world.leader_of(*id));
        let regions: Vec<_> = leaders.filter_map(|(host, status)| Some((host, status.region?))).collect();
        let (before, mut done_count) = (self.cluster.world.counters().region_messages, 0);
        for (host, region) in regions.iter().chain(&regions) {
            let context = RequestContext { region_id: region.id, ..RequestContext::default() };
            self.cluster.world.call(CALLER, *host, request(context, region.range.start_key.clone()));
            done_count += self.count_answers(interval.div_f64(count as f64));
        }
        assert_eq!(done_count + self.count_answers(AFTERMATH), 2 * count);
        (self.cluster.world.counters().region_messages - before) as f64 / (2 * count) as f64
    }

    /// Lets time pass, and returns the number of requests that have succeeded in it.
    fn count_answers(&mut self, time: Duration) -> usize {
        let end = self.cluster.world.now() + time;
        self.cluster.world.alarm(end, Alarm::Client(0, 0));
        let mut count = 0;
        while let Some(step) = self.cluster.step(end) {
            if let Step::Answer(answer) = step
                && answer.to == CALLER
            {
                assert!(
                    matches!(answer.body, AnswerBody::Written(Ok(_)) | AnswerBody::Read(Ok(_))),
                    "{answer:?}"
                );
                count += 1;
            }
        }
        count
    }
}

fn check_counts(replicas: usize, round_trip: Duration, put_messages_max: f64) {
    let mut many = Many::with_keys_of(6, replicas, 7, REGION_COUNT);
    let world = &mut many.cluster.world;
    for (from, to) in (0..replicas).flat_map(|from| (0..replicas).map(move |to| (HostId(from), HostId(to)))) {
        world.network().slow_down(Site::Host(from), Site::Host(to), round_trip / 2);
    }
    many.cluster.pass(AFTERMATH);

    let before = many.cluster.world.counters();
    many.cluster.pass(AFTERMATH);
    let (world, idle) = (&many.cluster.world, many.cluster.world.counters());
    assert_eq!(idle.region_messages, before.region_messages);
    for region_id in many.regions.range(RegionId::FIRST..) {
        let (host, status) = world.leader_of(*region_id).expect("the region is led");
        assert!(
            status.is_asleep && status.lease_until > world.store(host).map(|store| store.now().monotonic),
            "{status:?}"
        );
    }

    assert_eq!(many.cost_of(get, REGION_COUNT, Duration::from_secs(1)), 0.0);
    for interval in [60_000, 3_500, 1_000, 400, 100].map(Duration::from_millis) {
        let cost = many.cost_of(put, script::by_tier(500, REGION_COUNT), interval);
        println!(
            "{replicas} copies, round trip {round_trip:?}, a put every {interval:?}: {cost:.3} messages"
        );
        assert!(cost > 0.0 && cost <= put_messages_max, "{cost} messages for a put every {interval:?}");
    }
}

#[test]
fn a_get_costs_no_message_and_a_put_six() {
    check_counts(3, Duration::ZERO, 6.0);
}

#[test]
fn with_five_replicas_a_put_costs_twelve() {
    check_counts(5, Duration::ZERO, 12.0);
}

#[test]
fn a_long_round_trip_costs_no_more() {
    check_counts(3, Duration::from_millis(100), 6.0);
}
