//! Requests and their queue before a store of known capacity, on a virtual clock.

use std::{ops::Range, time::Duration};

use bytes::Bytes;
use types::{
    Answer, Epoch, KeyRange, Pair, PeerId, PeerIdentity, PeerRole, Region, RegionId,
    txn::{Prewrite, Rollback, Timestamp, TxnCommand},
};

use super::*;
use crate::{
    Cause, Error,
    core::{Action, Event, PartId, RegionCache, Request, RetryPolicy, Work},
    limits::SWEEP_INTERVAL,
};

/// A store that serves one call after the other. All times are milliseconds.
#[derive(Default)]
struct Store {
    service: u64,
    latency: u64,
    stall: Range<u64>,
    free_at: u64,
    answers: VecDeque<(u64, u64, Reply)>,
    call_count: usize,
}

/// The start, the end and the error of each request.
type Ends = Vec<(u64, u64, Option<Error>)>;

impl Store {
    fn take(&mut self, now: u64, number: u64, work: &Work) {
        self.call_count += 1;
        self.free_at = self.free_at.max(now) + self.service;
        if self.stall.contains(&self.free_at) {
            self.free_at = self.stall.end;
        }
        let reply =
            if work.is_write() { Reply::Written(Outcome::Done) } else { Reply::Read(Answer::Value(None)) };
        self.answers.push_back((self.free_at + self.latency, number, reply));
    }

    /// Begins a request at each of these times, and runs all to their end.
    fn run(&mut self, work: &Work, policy: RetryPolicy, starts: impl Iterator<Item = u64>) -> Ends {
        let peer = PeerIdentity { id: PeerId(1), store_id: StoreId(1), role: PeerRole::Voter };
        let region = Region { id: RegionId(2), range: KeyRange::ALL, epoch: Epoch::FIRST, peers: vec![peer] };
        let (mut cache, mut queue) =
            (RegionCache::new(), CallQueue::<Work, (usize, PartId)>::new(StoreId(1)));
        cache.sessions.renew(Instant::ZERO, 1..1_000);
        let mut requests: Vec<_> = starts.map(|start| (start, Request::new(work.clone(), policy))).collect();
        let mut events: BTreeMap<_, _> = requests
            .iter()
            .enumerate()
            .map(|(at, (start, _))| ((Instant::from_millis(*start), at), Event::Start))
            .collect();
        let (mut ends, mut actions) = (Vec::new(), Vec::new());
        for (millis, now) in (0..100_000).map(|millis| (millis, Instant::from_millis(millis))) {
            while let Some((_, number, reply)) = self.answers.pop_front_if(|(at, ..)| *at <= millis) {
                queue.on_answer(now, number, Ok((reply, None)));
            }
            if u128::from(millis).is_multiple_of(SWEEP_INTERVAL.as_millis()) {
                queue.sweep(now);
            }
            for ((at, part), result) in queue.take_ended() {
                events.insert((now, at), Event::Answer { part, result: result.map(|(reply, _)| reply) });
            }
            while let Some(due) = events.first_entry().filter(|first| first.key().0 <= now) {
                let ((_, at), event) = due.remove_entry();
                let (start, request) = &mut requests[at];
                request.step(now, &mut cache, event, &mut actions);
                match actions.pop().unwrap() {
                    Action::Send { part, call } => {
                        queue.push(now, request.terms(part, &call), call.work, (at, part))
                    }
                    Action::LookUp { part, .. } | Action::BeginSession { part } => {
                        cache.insert(region.clone(), Some(peer));
                        events.insert((now, at), Event::LookedUp { part, result: Ok(()) });
                    }
                    Action::Wait { part, until } => _ = events.insert((until, at), Event::Wake { part }),
                    Action::Finish(result) => {
                        assert!(
                            Duration::from_millis(millis - *start)
                                <= policy.operation_timeout + SWEEP_INTERVAL,
                            "{start}..{millis}"
                        );
                        request.end(&mut cache);
                        ends.push((*start, millis, result.err()));
                    }
                }
            }
            while let Some((number, _, work)) = queue.pop(now, |_| false) {
                self.take(millis, number, &work);
            }
        }
        assert_eq!(ends.len(), requests.len());
        ends
    }
}

fn put(size_bytes: usize) -> Work {
    Work::Put(Pair { key: "k".into(), value: Bytes::from(vec![0; size_bytes]), ttl_seconds: 0 })
}

fn for_a_minute(per_second: u64) -> impl Iterator<Item = u64> {
    (0..60 * per_second).map(move |number| number * 1_000 / per_second)
}

fn success_count(ends: &Ends, time: Range<u64>) -> usize {
    ends.iter().filter(|(_, end, error)| time.contains(end) && error.is_none()).count()
}

#[test]
fn an_overloaded_store_keeps_its_throughput_and_the_excess_is_not_sent() {
    let excess = Error::TimedOutBeforeSending(Cause::NotSent(CallError::OVERLOAD.to_owned()));
    for work in [put(10), put(10_000), Work::Get { key: "k".into() }] {
        for (per_second, seconds) in [(130, 20), (1_000, 20), (130, 1), (1_000, 1)] {
            let policy =
                RetryPolicy { operation_timeout: Duration::from_secs(seconds), ..RetryPolicy::default() };
            let ends = Store { service: 10, latency: 20, ..Store::default() }.run(
                &work,
                policy,
                for_a_minute(per_second),
            );
            assert_eq!(
                success_count(&ends, 10_000..60_000),
                5_000,
                "{per_second} a second, within {seconds} s"
            );
            let errors: Vec<_> =
                ends.iter().filter(|(start, ..)| *start > 10_000).flat_map(|(.., error)| error).collect();
            assert!(
                !errors.is_empty() && errors.iter().all(|error| **error == excess),
                "{per_second} {seconds}"
            );
        }
    }
}

#[test]
fn a_burst_is_served_in_order_and_sent_once() {
    let mut store = Store { service: 10, ..Store::default() };
    let ends = store.run(&put(10_000), RetryPolicy::default(), 0..900);
    assert_eq!((success_count(&ends, 0..10_000), store.call_count), (900, 900));
    assert!(ends.is_sorted_by_key(|(start, ..)| *start));
}

#[test]
fn a_value_that_takes_longer_than_a_timeout_is_sent_once() {
    let mut store = Store { service: 2_500, ..Store::default() };
    let ends = store.run(&put(2_500_000), RetryPolicy::default(), (0..5).map(|at| at * 2_600));
    assert_eq!((success_count(&ends, 0..13_000), store.call_count), (5, 5));
}

#[test]
fn a_store_whose_every_answer_is_late_serves_all() {
    let ends =
        Store { latency: 3_000, ..Store::default() }.run(&put(10), RetryPolicy::default(), for_a_minute(100));
    assert_eq!(success_count(&ends, 0..100_000), 6_000);
}

#[test]
fn no_request_waits_much_longer_than_a_stall_or_its_deadline() {
    let run = |stall| {
        Store { latency: 5, stall, ..Store::default() }.run(
            &put(10),
            RetryPolicy::default(),
            (0..10_000).map(|it| it / 10),
        )
    };
    assert_eq!(success_count(&run(100..5_000), 0..6_000), 10_000);
    assert_eq!(success_count(&run(0..90_000), 0..100_000), 0);
}

#[test]
fn a_call_that_is_stuck_times_out_while_later_ones_are_answered() {
    let mut queue = CallQueue::new(StoreId(1));
    let mut errors = Vec::new();
    for second in 0..5 {
        let now = Instant::from_millis(1_000 * second);
        queue.push(
            now,
            CallTerms::new(None, &put(900_000), Duration::from_secs(2), Instant::MAX),
            (),
            second,
        );
        let (number, ..) = queue.pop(now, |_| false).unwrap();
        if second > 0 {
            queue.on_answer(now, number, Ok((Reply::Written(Outcome::Done), None)));
        }
        queue.sweep(now);
        errors.extend(
            queue.take_ended().iter().filter(|(_, result)| result.is_err()).map(|(call, _)| (*call, second)),
        );
    }
    assert_eq!(errors, [(0, 2)]);
}

#[test]
fn only_the_end_of_a_transaction_passes_other_calls() {
    let rollback =
        Work::from(TxnCommand::Rollback(Rollback { keys: vec!["k".into()], start_ts: Timestamp(1) }));
    let (mut queue, prewrite) =
        (CallQueue::new(StoreId(1)), Work::from(TxnCommand::Prewrite(Prewrite::default())));
    for (at, work) in [&prewrite, &rollback, &put(1), &rollback].into_iter().enumerate() {
        queue.push(Instant::ZERO, CallTerms::new(None, work, REQUEST_TIMEOUT, Instant::MAX), at, ());
    }
    assert_eq!([0, 250].map(|millis| queue.has_backlog(Instant::from_millis(millis))), [false, true]);
    assert!(std::iter::from_fn(|| Some(queue.pop(Instant::ZERO, |()| false)?.2)).eq([1, 3, 0, 2]));
}

#[test]
fn a_message_that_takes_long_shrinks_the_window() {
    let (mut queue, later) = (CallQueue::new(StoreId(1)), Instant::from_millis(4_000));
    let terms = CallTerms::new(None, &put(10_000), Duration::from_secs(2), Instant::MAX);
    (0..1_000).for_each(|_| queue.push(Instant::ZERO, terms, (), ()));
    let first = Vec::from_iter(std::iter::from_fn(|| queue.pop(Instant::ZERO, |()| false)));
    first
        .iter()
        .for_each(|(number, ..)| queue.on_answer(later, *number, Ok((Reply::Written(Outcome::Done), None))));
    assert!(std::iter::from_fn(|| queue.pop(later, |()| false)).count() < first.len() / 2);
}

#[test]
fn a_call_waits_while_the_bytes_of_a_large_answer_arrive() {
    let mut queue = CallQueue::new(StoreId(1));
    queue.push(Instant::ZERO, CallTerms::new(None, &put(10), Duration::from_secs(2), Instant::MAX), (), ());
    assert!(queue.pop(Instant::ZERO, |()| false).is_some());
    // Two megabits a second come for six seconds, and then only pings.
    let times_out = |second: &u64| {
        let now = Instant::from_millis(second * 1_000);
        queue.on_received(now, 250_000 * second.min(&6) + 17 * second);
        queue.sweep(now);
        !queue.take_ended().is_empty()
    };
    assert_eq!((1..20).find(times_out), Some(8));
}

#[test]
fn a_call_waits_while_its_own_bytes_leave_and_only_a_deadline_ends_it_sooner() {
    let timeout_second = |terms| {
        let mut queue = CallQueue::new(StoreId(1));
        queue.push(Instant::ZERO, terms, (), ());
        assert!(queue.pop(Instant::ZERO, |()| false).is_some());
        // Two megabits a second leave for ever, and the store answers nothing.
        (1..200).find(|second| {
            let now = Instant::from_millis(second * 1_000);
            queue.on_written(now, 250_000 * second);
            queue.sweep(now);
            !queue.take_ended().is_empty()
        })
    };
    let terms =
        |bytes| CallTerms::new(None, &put(bytes), Duration::from_secs(2), Instant::from_millis(20_000));
    let all = [terms(10), terms(990_000), terms(5_990_000), terms(5_990_000).without_deadline()];
    assert_eq!(all.map(timeout_second), [2, 4 + 2, 20, 24 + 60 + 2].map(Some));
}
