//! The two kinds of load. In a closed loop, each of N workers sends a request when its last one has ended. In an
//! open loop, requests are due at a fixed rate, whether or not earlier ones have ended.

mod request;

use std::{
    cell::{Cell, RefCell},
    ops::Range,
    pin::pin,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::{FutureExt, future::join_all};
use tokio::{
    sync::{Notify, mpsc},
    task::{LocalSet, spawn_local},
    time::{Instant, MissedTickBehavior, interval_at, sleep_until},
};

use crate::{
    figures::{float, whole},
    limits::{BACKLOG_SHARE_MIN, BACKLOG_TIME_MIN, DRAIN_MAX, PACER_TICK_MAX, PACER_TICK_MIN, RAMP_UP},
    record::{Ended, Recorder, Second},
    target::Target,
    workload::{Generator, Request},
};

/// The shape of the load.
#[derive(Clone, Debug)]
pub(crate) struct Load {
    pub(crate) pace: Pace,
    pub(crate) warmup: Duration,
    pub(crate) extent: Extent,
}

/// The pace at which requests are sent.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Pace {
    /// A fixed number of requests in flight.
    Closed { concurrency: usize },
    /// A fixed number of requests per second.
    Open { per_second: f64, in_flight_max: usize, has_pacer: bool },
}

/// The length of the measurement, without the warm-up.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Extent {
    Duration(Duration),
    Requests(u64),
}

/// The result of a run.
pub(crate) struct Outcome {
    pub(crate) recorder: Recorder,
    /// The time from the end of the warm-up to the end of the run.
    pub(crate) measured: Duration,
    /// Requests that were due but not sent before [`DRAIN_MAX`] had passed.
    pub(crate) unsent_count: u64,
    /// The requests by which an open loop has fallen behind its rate.
    pub(crate) backlog_growth: u64,
    pub(crate) was_interrupted: bool,
}

struct Run<T> {
    target: T,
    load: Load,
    dispatcher: Rc<Dispatcher>,
    generator: RefCell<Generator>,
    recorder: RefCell<Recorder>,
    /// Requests that a closed loop has sent since the warm-up.
    given_count: Cell<u64>,
    backlog: Option<Backlog>,
}

/// The clock of a run, and the pacing of an open loop. It knows neither the requests nor their results.
struct Dispatcher {
    started: Instant,
    in_flight: Cell<usize>,
    is_stopped: Cell<bool>,
    /// Wakes the dispatcher of an open loop.
    wake: Arc<Notify>,
    /// The time at which the dispatcher has its next request to send.
    next_due: Cell<Duration>,
}

/// Drives the load and calls `on_second` once a second. Ends early when `interrupt` does.
pub(crate) async fn run<T: Target>(
    target: T,
    generator: Generator,
    load: Load,
    mut on_second: impl FnMut(&Second),
    interrupt: impl Future<Output = ()>,
) -> Outcome {
    let end = match load.extent {
        Extent::Duration(length) => Some(load.warmup + length),
        Extent::Requests(_) => None,
    };
    let backlog = match load.pace {
        Pace::Open { per_second, .. } => {
            Some(Backlog::new(&Schedule::new(per_second, load.warmup, load.extent), load.warmup))
        }
        Pace::Closed { .. } => None,
    };
    let run = Rc::new(Run {
        target,
        dispatcher: Dispatcher::start(),
        generator: RefCell::new(generator),
        recorder: RefCell::new(Recorder::new(load.warmup, end)),
        load,
        given_count: Cell::new(0),
        backlog,
    });
    let unsent_count = drive_and_watch(&run, &mut on_second, interrupt).await;
    let ended = run.now();
    on_second(run.recorder.borrow_mut().on_second(ended));
    let was_interrupted = run.dispatcher.is_stopped.get();
    let run = Rc::into_inner(run).expect("the tasks that shared it are gone");
    let recorder = run.recorder.into_inner();
    Outcome {
        measured: recorder.measured_until(if was_interrupted { ended } else { end.unwrap_or(ended) }),
        recorder,
        unsent_count,
        backlog_growth: run.backlog.filter(|_| !was_interrupted).map_or(0, |backlog| backlog.growth()),
        was_interrupted,
    }
}

/// Runs all tasks to their end, reports each second, and stops at an interrupt.
async fn drive_and_watch<T: Target>(
    run: &Rc<Run<T>>,
    on_second: &mut impl FnMut(&Second),
    interrupt: impl Future<Output = ()>,
) -> u64 {
    let tasks = LocalSet::new();
    let mut everything = pin!(tasks.run_until(run.clone().drive()));
    let mut interrupt = pin!(interrupt);
    let second = Duration::from_secs(1);
    let mut ticks = interval_at(run.dispatcher.started + second, second);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            unsent_count = &mut everything => return unsent_count,
            _ = ticks.tick() => on_second(run.recorder.borrow_mut().on_second(run.now())),
            () = &mut interrupt, if !run.dispatcher.is_stopped.get() => {
                run.dispatcher.is_stopped.set(true);
                run.dispatcher.wake.notify_one();
            }
        }
    }
}

impl<T: Target> Run<T> {
    fn now(&self) -> Duration {
        self.dispatcher.started.elapsed()
    }

    /// Sends all requests. Returns the number of those that were due and not sent.
    async fn drive(self: Rc<Self>) -> u64 {
        match self.load.pace {
            Pace::Closed { concurrency } => {
                let workers = (0..concurrency).map(|_| spawn_local(self.clone().work()));
                for worker in join_all(workers).await {
                    worker.expect("workers do not panic");
                }
                0
            }
            Pace::Open { per_second, in_flight_max, has_pacer } => {
                let _pacer = has_pacer.then(|| Pacer::start(per_second, self.dispatcher.wake.clone()));
                let schedule = Schedule::new(per_second, self.load.warmup, self.load.extent);
                let send = |_, due, now| {
                    let (run, request) = (self.clone(), self.begin(now));
                    self.recorder.borrow_mut().on_due(due, now);
                    async move { run.carry_out(request, due, now).await }
                };
                self.dispatcher.dispatch(schedule, in_flight_max, send).await
            }
        }
    }

    /// Runs one worker of a closed loop.
    async fn work(self: Rc<Self>) {
        let mut now = self.now();
        while self.may_send(now) {
            now = self.carry_out(self.begin(now), now, now).await;
        }
    }

    /// Returns whether a worker may send another request, and counts it.
    fn may_send(&self, now: Duration) -> bool {
        if self.dispatcher.is_stopped.get() {
            return false;
        }
        match self.load.extent {
            Extent::Duration(length) => now < self.load.warmup + length,
            Extent::Requests(count) => {
                let given_count = self.given_count.get();
                if now >= self.load.warmup {
                    self.given_count.set(given_count + 1);
                }
                given_count < count
            }
        }
    }

    /// Returns the next request, and counts it as in flight.
    fn begin(&self, now: Duration) -> Request {
        let request = self.generator.borrow_mut().next();
        self.recorder.borrow_mut().on_sent(request.part, now);
        request
    }

    /// Carries out one request and returns the time at which it ended.
    async fn carry_out(&self, request: Request, due: Duration, sent: Duration) -> Duration {
        let Request { kind, size_bytes, part, .. } = request;
        let result = request::perform(&self.target, request).await;
        let ended = self.now();
        let mut recorder = self.recorder.borrow_mut();
        let outcome = result.unwrap_or_else(|error| {
            if recorder.is_measured(due, ended) {
                recorder.first_error.get_or_insert_with(|| error.to_string());
            }
            request::outcome_of(kind, &error)
        });
        self.backlog.iter().for_each(|backlog| backlog.on_ended(ended));
        recorder.on_ended(Ended { kind, size_bytes, part, due, sent, ended, outcome });
        ended
    }
}

impl Dispatcher {
    fn start() -> Rc<Dispatcher> {
        let (in_flight, is_stopped, wake) = Default::default();
        let (started, next_due) = (Instant::now(), Cell::new(Duration::MAX));
        Rc::new(Dispatcher { started, in_flight, is_stopped, wake, next_due })
    }

    /// Sends each request when it is due, or as soon after as `in_flight_max` allows, and waits for all of them.
    /// Returns the number of requests that it did not send.
    /// `send` gets a request's number, its due time and the present time, and yields the time of its end.
    async fn dispatch<F: Future<Output = Duration> + 'static>(
        self: &Rc<Self>,
        schedule: Schedule,
        in_flight_max: usize,
        mut send: impl FnMut(u64, Duration, Duration) -> F,
    ) -> u64 {
        let drain_end = schedule.end.saturating_add(DRAIN_MAX);
        let mut next = 0;
        while next < schedule.count && !self.is_stopped.get() {
            let now = self.started.elapsed();
            if now >= drain_end {
                break;
            }
            let due = schedule.due(next);
            let has_room = self.in_flight.get() < in_flight_max;
            if due <= now && has_room {
                self.clone().spawn(send(next, due, now));
                next += 1;
                continue;
            }
            self.next_due.set(due);
            // A request that ends wakes the dispatcher only if the next one is overdue.
            let until = self.started + if due > now { due } else { drain_end };
            tokio::select! {
                () = self.wake.notified() => {}
                () = sleep_until(until) => {}
            }
        }
        let unsent_count = if self.is_stopped.get() { 0 } else { schedule.count - next };
        self.next_due.set(Duration::ZERO);
        while self.in_flight.get() > 0 {
            // Each request wakes the dispatcher when it ends, and the client ends every request in time.
            self.wake.notified().await;
        }
        unsent_count
    }

    fn spawn(self: Rc<Self>, request: impl Future<Output = Duration> + 'static) {
        self.in_flight.update(|count| count + 1);
        spawn_local(request.map(move |ended| {
            self.in_flight.update(|count| count - 1);
            if self.next_due.get() <= ended {
                self.wake.notify_one();
            }
        }));
    }
}

/// The times at which the requests of an open loop are due.
#[derive(Clone, Copy)]
pub struct Schedule {
    per_second: f64,
    pub count: u64,
    /// The time at which the last request is due.
    pub end: Duration,
}

impl Schedule {
    /// Returns a schedule without a warm-up.
    pub fn lasting(per_second: f64, length: Duration) -> Schedule {
        Schedule::new(per_second, Duration::ZERO, Extent::Duration(length))
    }

    /// Runs an open loop of the caller's requests. `send` gets the number of each, and its lag behind the schedule.
    /// The first error ends the loop, and cancels the requests in flight.
    pub async fn run<F: Future<Output = anyhow::Result<()>> + 'static>(
        self,
        in_flight_max: usize,
        mut send: impl FnMut(u64, Duration) -> F,
    ) -> anyhow::Result<()> {
        let (dispatcher, tasks) = (Dispatcher::start(), LocalSet::new());
        let (failed, mut errors) = mpsc::unbounded_channel::<anyhow::Error>();
        let all = dispatcher.dispatch(self, in_flight_max, |number, due, now| {
            let (request, failed, started) = (send(number, now - due), failed.clone(), dispatcher.started);
            async move {
                if let Err(error) = request.await {
                    failed.send(error).expect("requests run only while the loop does");
                }
                started.elapsed()
            }
        });
        tokio::select! {
            Some(error) = errors.recv() => Err(error),
            _ = tasks.run_until(all) => errors.try_recv().map_or(Ok(()), Err),
        }
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::cast_precision_loss,
        reason = "a rate by a duration is a number of requests, far below 2^53"
    )]
    fn new(per_second: f64, warmup: Duration, extent: Extent) -> Schedule {
        let warmup_count = (warmup.as_secs_f64() * per_second).ceil() as u64;
        let count = match extent {
            Extent::Duration(length) => ((warmup + length).as_secs_f64() * per_second).ceil() as u64,
            Extent::Requests(count) => warmup_count + count,
        };
        Schedule { per_second, count, end: Duration::from_secs_f64(count as f64 / per_second) }
    }

    #[expect(clippy::cast_precision_loss, reason = "numbers of requests are far below 2^53")]
    pub fn due(&self, number: u64) -> Duration {
        Duration::from_secs_f64(number as f64 / self.per_second)
    }
}

/// A thread that wakes the dispatcher more often than the runtime's timer can, whose resolution is a millisecond.
struct Pacer {
    is_stopped: Arc<AtomicBool>,
}

impl Pacer {
    fn start(per_second: f64, wake: Arc<Notify>) -> Pacer {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let stop = is_stopped.clone();
        let tick = Duration::from_secs_f64(1.0 / per_second).clamp(PACER_TICK_MIN, PACER_TICK_MAX);
        std::thread::spawn(move || {
            while !stop.load(Ordering::Relaxed) {
                std::thread::sleep(tick);
                wake.notify_one();
            }
        });
        Pacer { is_stopped }
    }
}

impl Drop for Pacer {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
    }
}

/// The backlog of an open loop: the requests that are due and have not ended, whether or not they were sent.
struct Backlog {
    per_second: f64,
    /// The time in which as many requests should end as become due.
    steady: Range<Duration>,
    ended_count: Cell<u64>,
}

impl Backlog {
    fn new(schedule: &Schedule, warmup: Duration) -> Backlog {
        let steady = warmup.max(RAMP_UP.min(schedule.end / 2))..schedule.end;
        Backlog { per_second: schedule.per_second, steady, ended_count: Cell::new(0) }
    }

    fn on_ended(&self, now: Duration) {
        self.ended_count.update(|count| count + u64::from(self.steady.contains(&now)));
    }

    /// Returns the requests by which it has grown in a whole run; zero if that is noise.
    fn growth(&self) -> u64 {
        let due_count = self.per_second * self.steady.end.saturating_sub(self.steady.start).as_secs_f64();
        let growth = due_count - float(self.ended_count.get());
        let noise =
            1.0 + (self.per_second * BACKLOG_TIME_MIN.as_secs_f64()).max(due_count * BACKLOG_SHARE_MIN);
        if growth > noise { whole(growth) } else { 0 }
    }
}

#[cfg(test)]
mod tests;
