//! The loops against targets of known behaviour, in virtual time.

use client::core::{Reply, Work};
use tokio::time::sleep;

use super::*;
use crate::{
    record::Tally,
    workload::{Kind, Workload},
};

const MILLI: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// A target that takes a fixed time for each request, and ends none during its stall.
struct Fake {
    started: Instant,
    service: Duration,
    stall: std::ops::Range<Duration>,
}

impl Fake {
    fn new(service: Duration, stall: std::ops::Range<Duration>) -> Fake {
        Fake { started: Instant::now(), service, stall }
    }
}

impl Target for Fake {
    async fn execute(&self, _work: Work) -> client::Result<Reply> {
        sleep(self.service).await;
        if self.stall.contains(&self.started.elapsed()) {
            sleep_until(self.started + self.stall.end).await;
        }
        Ok(Reply::Written(types::Outcome::Done))
    }
}

fn generator() -> Generator {
    Generator::new(Workload::small(), Vec::new())
}

fn open(per_second: f64, in_flight_max: usize) -> Pace {
    Pace::Open { per_second, in_flight_max, has_pacer: false }
}

async fn drive(target: impl Target, pace: Pace, warmup: Duration, extent: Extent) -> Outcome {
    let load = Load { pace, warmup, extent };
    run(target, generator(), load, |_| {}, std::future::pending()).await
}

fn puts(outcome: &Outcome) -> &Tally {
    &outcome.recorder.tallies()[&Kind::Put]
}

fn throughput(outcome: &Outcome) -> f64 {
    crate::report::requests(outcome.recorder.tallies(), outcome.measured)["put"].per_second
}

/// A target that serves a hundred requests a second, one after the other, behind another one that delays them.
struct Limited {
    delay: Fake,
    free_at: Cell<Instant>,
}

impl Target for Limited {
    async fn execute(&self, work: Work) -> client::Result<Reply> {
        let reply = self.delay.execute(work).await;
        self.free_at.update(|at| at.max(Instant::now()) + 10 * MILLI);
        sleep_until(self.free_at.get()).await;
        reply
    }
}

#[tokio::test(start_paused = true)]
async fn throughput_is_what_a_target_of_known_capacity_has_served() {
    let (timed, closed) = (Extent::Duration(10 * SECOND), Pace::Closed { concurrency: 1_000 });
    // The load, the latency in milliseconds and the stall in seconds; then the throughput and the growth of the backlog.
    for (pace, extent, latency, stall, wanted, backlog) in [
        (open(80.0, 10_000), timed, 1, 0..0, 80.0, 0),
        (open(80.0, 10_000), timed, 900, 0..0, 80.0, 0),
        (open(50.0, 10_000), timed, 1, 4..6, 50.0, 0),
        (open(50.0, 10_000), timed, 1, 10..20, 40.0, 100),
        (open(105.0, 10_000), timed, 1, 0..0, 100.0, 50),
        (open(125.0, 10_000), timed, 1, 0..0, 100.0, 250),
        (open(3_000.0, 20), timed, 1, 0..0, 100.0, 29_000),
        (open(200.0, 10_000), Extent::Requests(1_000), 1, 0..0, 100.0, 500),
        (closed, timed, 1, 0..0, 100.0, 0),
        (closed, Extent::Requests(1_000), 1, 0..0, 100.0, 0),
        (Pace::Closed { concurrency: 4 }, timed, 90, 7..20, 20.0, 0),
    ] {
        let case = format!("{pace:?}, {extent:?}, {latency} ms, {stall:?}");
        let delay = Fake::new(latency * MILLI, stall.start * SECOND..stall.end * SECOND);
        let outcome =
            drive(Limited { delay, free_at: Cell::new(Instant::now()) }, pace, 2 * SECOND, extent).await;
        for found in [throughput(&outcome), outcome.recorder.series.last().unwrap().cumulative_per_second] {
            assert!((found - wanted).abs() < 0.5, "{case}: {found}");
        }
        assert!(
            outcome.backlog_growth.abs_diff(backlog) <= backlog.min(2),
            "{case}: {}",
            outcome.backlog_growth
        );
        assert!(puts(&outcome).response.quantile_of_few(0.5) >= (latency + 10) * MILLI, "{case}");
    }
}

/// A thousand requests are due in the second of the stall. If only a few may be in flight, the others wait to be
/// sent. Their service time does not show the wait; their response time must.
#[tokio::test(start_paused = true)]
async fn a_stall_is_seen_by_every_request_that_was_due_in_it() {
    for in_flight_max in [10, 100_000] {
        let fake = Fake::new(MILLI, SECOND..2 * SECOND);
        let outcome =
            drive(fake, open(1_000.0, in_flight_max), Duration::ZERO, Extent::Duration(3 * SECOND)).await;
        let tally = puts(&outcome);
        assert_eq!(tally.done_count, 3_000);
        assert_eq!(outcome.unsent_count, 0);
        for (at_least, wanted) in [(900, 100), (500, 500), (100, 900)] {
            let count = tally.response.count_from(at_least * MILLI);
            // If only ten may be in flight, a few more requests wait for earlier ones after the stall.
            let spare = if in_flight_max == 10 { 150 } else { 5 };
            assert!(
                (wanted..=wanted + spare).contains(&count),
                "{count} of {wanted} took {at_least} ms at least"
            );
        }
        let gaps = outcome.recorder.series.iter().filter_map(|second| second.longest_gap);
        let gap = gaps.max_by(|one, other| one.seconds.total_cmp(&other.seconds)).unwrap();
        assert!((gap.at_seconds - 1.0).abs() < 0.01 && (gap.seconds - 1.0).abs() < 0.01, "{gap:?}");
        let late = tally.service.count_from(100 * MILLI);
        if in_flight_max == 10 {
            assert_eq!(late, 10, "a closed view of the same run sees ten slow requests");
            assert!(outcome.recorder.lag.max() > 900 * MILLI);
        } else {
            assert!((900..=905).contains(&late));
            assert!(outcome.recorder.lag.max() <= 2 * MILLI);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_open_loop_keeps_its_rate_and_leaves_the_warm_up_out() {
    let fake = Fake::new(10 * MILLI, Duration::ZERO..Duration::ZERO);
    let outcome = drive(fake, open(500.0, 1_000), 2 * SECOND, Extent::Duration(4 * SECOND)).await;
    assert_eq!((puts(&outcome).timely_count, puts(&outcome).done_count), (2_000, 2_004));
    assert_eq!(outcome.measured, 4 * SECOND);
    assert_eq!(outcome.recorder.series.iter().map(|second| second.done_count).sum::<u64>(), 3_000);
    assert!(outcome.recorder.series[0].is_warmup);
    assert!(!outcome.recorder.series[3].is_warmup);
    let fake = Fake::new(10 * MILLI, Duration::ZERO..Duration::ZERO);
    let outcome = drive(fake, open(500.0, 1_000), SECOND, Extent::Requests(700)).await;
    assert_eq!(puts(&outcome).done_count, 700);
}

/// At twice the rate that the target can serve, the backlog grows without end. Requests that are not sent in time
/// must be reported.
#[tokio::test(start_paused = true)]
async fn a_rate_that_cannot_be_kept_leaves_a_backlog() {
    let fake = Fake::new(10 * MILLI, Duration::ZERO..Duration::ZERO);
    let outcome = drive(fake, open(200.0, 1), Duration::ZERO, Extent::Duration(60 * SECOND)).await;
    let done_count = puts(&outcome).done_count;
    assert_eq!(done_count + outcome.unsent_count, 12_000);
    // A hundred per second for sixty seconds, and for the ten that are allowed for the backlog. The timer's resolution
    // may add a little to each.
    assert!((6_000..=7_000).contains(&done_count), "{done_count}");
    assert!((90.0..=100.0).contains(&throughput(&outcome)));
    assert!(puts(&outcome).response.max() > 30 * SECOND);
    assert!(puts(&outcome).service.max() < 20 * MILLI);
}

#[tokio::test(start_paused = true)]
async fn a_closed_loop_keeps_its_number_of_requests_in_progress() {
    let fake = Fake::new(10 * MILLI, Duration::ZERO..Duration::ZERO);
    let outcome = drive(fake, Pace::Closed { concurrency: 8 }, SECOND, Extent::Duration(2 * SECOND)).await;
    let tally = puts(&outcome);
    // 8 / 10 ms. The timer's resolution may add one millisecond to the ten.
    assert!((1_440..=1_600).contains(&tally.done_count), "{}", tally.done_count);
    assert!(tally.service.max() <= 12 * MILLI);
    assert_eq!(outcome.recorder.in_flight, 0);
    let fake = Fake::new(10 * MILLI, Duration::ZERO..Duration::ZERO);
    let outcome = drive(fake, Pace::Closed { concurrency: 8 }, Duration::ZERO, Extent::Requests(100)).await;
    assert_eq!(puts(&outcome).done_count, 100);
}

#[tokio::test(start_paused = true)]
async fn an_interrupt_ends_a_run_early() {
    for pace in [Pace::Closed { concurrency: 4 }, open(100.0, 1_000)] {
        let fake = Fake::new(10 * MILLI, Duration::ZERO..Duration::ZERO);
        let load = Load { pace, warmup: Duration::ZERO, extent: Extent::Duration(60 * SECOND) };
        let outcome = run(fake, generator(), load, |_| {}, sleep(2 * SECOND)).await;
        assert!(outcome.was_interrupted);
        assert!(outcome.measured >= 2 * SECOND);
        assert!(outcome.measured < 3 * SECOND);
        assert_eq!(outcome.unsent_count, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_schedule_ends_at_the_first_error_even_of_its_last_request() {
    for (wrong, millis) in [(3_u64, 300_u32), (9, 900)] {
        let began = Instant::now();
        let request = |number: u64, _| async move {
            anyhow::ensure!(number < wrong, "{number}");
            Ok(())
        };
        let error = Schedule::lasting(10.0, SECOND).run(1, request).await.unwrap_err();
        assert_eq!(error.to_string(), wrong.to_string());
        assert!(began.elapsed().abs_diff(millis * MILLI) <= MILLI);
    }
}
