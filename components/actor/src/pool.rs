//! A pool with one thread for each actor. A sender may run a short round of an idle actor itself (decision 0001).
#![allow(clippy::disallowed_methods, reason = "I/O shell: the only place of this crate with threads")]
#![allow(clippy::disallowed_types, reason = "I/O shell")]

use std::{
    cell::Cell,
    io,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::{self, JoinHandle, Thread},
    time::Duration,
};

use parking_lot::Mutex;
use types::Instant;

use crate::{ActorId, Clock, Runnable, Scheduler};

/// A round on a sender's thread that takes longer has probably waited for the disk, while the sender's sockets waited too.
const LENT_ROUND_MAX: Duration = Duration::from_millis(10);
/// The time for which an actor keeps to its own thread after a lent round has taken too long.
const LENDING_PAUSE: Duration = Duration::from_secs(1);

thread_local! {
    /// True while this thread runs the round of an actor that is not its own. It runs no further one within that round.
    static IS_LENT: Cell<bool> = const { Cell::new(false) };
}

/// The scheduler that wakes the threads of a [`Pool`]. It exists before the pool, because mailboxes are made before
/// actors.
pub struct ThreadScheduler {
    seats: Vec<Seat>,
    is_stopping: AtomicBool,
}

/// The place of one actor.
#[derive(Default)]
struct Seat {
    thread: OnceLock<Thread>,
    is_woken: AtomicBool,
    /// The instant before which no other thread runs the actor.
    lends_from: AtomicU64,
    /// The actor, while its thread is parked. The lock is held for a round on another thread.
    idle: Mutex<Option<Idle>>,
}

struct Idle {
    actor: Box<dyn Runnable>,
    clock: Arc<dyn Clock>,
    /// The time at which the actor's thread wakes by itself.
    until: Instant,
}

/// The running actors.
pub struct Pool {
    scheduler: Arc<ThreadScheduler>,
    threads: Vec<JoinHandle<()>>,
}

impl ThreadScheduler {
    /// Returns a scheduler for `actor_count` actors with the ids from zero on.
    #[must_use]
    pub fn new(actor_count: usize) -> Arc<ThreadScheduler> {
        let seats = (0..actor_count).map(|_| Seat::default()).collect();
        Arc::new(ThreadScheduler { seats, is_stopping: AtomicBool::new(false) })
    }
}

impl Scheduler for ThreadScheduler {
    fn wake(&self, actor: ActorId) {
        let seat = &self.seats[actor.0];
        // Only the first of several calls pays for a system call.
        if !seat.is_woken.swap(true, Ordering::AcqRel)
            && let Some(thread) = seat.thread.get()
        {
            thread.unpark();
        }
    }

    fn lend_thread(&self, actor: ActorId) {
        if IS_LENT.get() || !self.seats[actor.0].run_here() {
            self.wake(actor);
        }
    }
}

impl Seat {
    /// Runs a round on the calling thread, if the actor is idle. Returns whether its own thread may stay parked.
    fn run_here(&self) -> bool {
        let Some(mut idle) = self.idle.try_lock() else { return false };
        let Some(Idle { actor, clock, until }) = idle.as_mut() else { return false };
        let began = clock.monotonic();
        let is_paused = began.0 < self.lends_from.load(Ordering::Relaxed);
        // A round with other mail, or with timers that are due, may be long.
        if self.is_woken.load(Ordering::Acquire) || *until <= began || is_paused {
            return false;
        }
        if actor.take_mail(1) {
            IS_LENT.set(true);
            actor.run(clock.now());
            IS_LENT.set(false);
        }
        let ended = clock.monotonic();
        if ended.since(began) > LENT_ROUND_MAX {
            self.lends_from.store((ended + LENDING_PAUSE).0, Ordering::Relaxed);
        }
        !actor.has_mail() && actor.deadline().is_none_or(|deadline| deadline >= *until)
    }
}

impl Pool {
    /// Starts a thread for each actor; `actors[i]` has the id `i`.
    pub fn start(
        scheduler: Arc<ThreadScheduler>,
        clock: &Arc<dyn Clock>,
        actors: Vec<Box<dyn Runnable>>,
    ) -> io::Result<Pool> {
        let mut pool = Pool { scheduler, threads: Vec::new() };
        for (at, actor) in actors.into_iter().enumerate() {
            let scheduler = Arc::clone(&pool.scheduler);
            let clock = Arc::clone(clock);
            let builder = thread::Builder::new().name(actor.name().to_owned());
            pool.threads.push(builder.spawn(move || run(&scheduler, ActorId(at), &clock, actor))?);
        }
        Ok(pool)
    }

    /// Lets every actor handle the mail that it has, and then ends the threads.
    pub fn stop(self) {
        self.scheduler.is_stopping.store(true, Ordering::Release);
        for at in 0..self.scheduler.seats.len() {
            self.scheduler.wake(ActorId(at));
        }
        for thread in self.threads {
            // If the actor panicked, the process has already aborted, or the hook of a test has reported it.
            drop(thread.join());
        }
    }
}

fn run(scheduler: &ThreadScheduler, id: ActorId, clock: &Arc<dyn Clock>, mut actor: Box<dyn Runnable>) {
    let seat = &scheduler.seats[id.0];
    drop(seat.thread.set(thread::current()));
    loop {
        // The flag is cleared before the mail is taken, so that a later sender wakes this thread again. It is a swap
        // and not a store because a store could move behind the check of the mailbox.
        seat.is_woken.swap(false, Ordering::SeqCst);
        let has_mail = actor.take_mail(usize::MAX);
        let now = clock.now();
        let until = actor.deadline().unwrap_or(Instant::MAX);
        if has_mail || until <= now.monotonic {
            actor.run(now);
            continue;
        }
        if scheduler.is_stopping.load(Ordering::Acquire) {
            return;
        }
        *seat.idle.lock() = Some(Idle { actor, clock: Arc::clone(clock), until });
        if !seat.is_woken.load(Ordering::Acquire) {
            thread::park_timeout(until.since(now.monotonic));
        }
        actor = seat.idle.lock().take().expect("only this thread takes its actor").actor;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use types::WallTime;

    use super::*;
    use crate::{Actor, Mailbox, Now, Worker};

    struct Zero;

    impl Clock for Zero {
        fn monotonic(&self) -> Instant {
            Instant::ZERO
        }

        fn wall(&self) -> WallTime {
            WallTime(0)
        }
    }

    struct Counter(Arc<AtomicUsize>);

    impl Worker for Counter {
        type Mail = usize;

        fn round(&mut self, _: Now, mail: &mut Vec<usize>) {
            self.0.fetch_add(mail.drain(..).sum::<usize>(), Ordering::Relaxed);
        }

        fn deadline(&self) -> Option<Instant> {
            None
        }
    }

    #[test]
    fn every_piece_of_mail_is_handled_before_the_pool_stops() {
        let scheduler = ThreadScheduler::new(1);
        let total = Arc::new(AtomicUsize::new(0));
        let mailbox = Mailbox::new(ActorId(0), Arc::clone(&scheduler) as Arc<dyn Scheduler>);
        let actor = Actor::new("counter", Arc::clone(&mailbox), Counter(Arc::clone(&total)));
        let clock: Arc<dyn Clock> = Arc::new(Zero);
        let pool = Pool::start(scheduler, &clock, vec![Box::new(actor)]).expect("threads start");
        let senders: Vec<_> = (0..4)
            .map(|_| {
                let mailbox = Arc::clone(&mailbox);
                thread::spawn(move || (0..10_000).for_each(|at| mailbox.send_or_run(at % 8, 1)))
            })
            .collect();
        senders.into_iter().for_each(|sender| sender.join().expect("senders do not panic"));
        pool.stop();
        assert_eq!(total.load(Ordering::Relaxed), 40_000);
    }

    /// A worker that reports the thread of each round, and wants a second round after each piece of mail.
    struct Recorder {
        threads: std::sync::mpsc::Sender<thread::ThreadId>,
        is_due: bool,
    }

    impl Worker for Recorder {
        type Mail = ();

        fn round(&mut self, _: Now, mail: &mut Vec<()>) {
            self.is_due = mail.pop().is_some();
            self.threads.send(thread::current().id()).expect("the test listens");
        }

        fn deadline(&self) -> Option<Instant> {
            self.is_due.then_some(Instant::ZERO)
        }
    }

    #[test]
    fn a_sender_runs_one_round_of_an_idle_actor_and_leaves_the_next_to_its_thread() {
        let scheduler = ThreadScheduler::new(1);
        let mailbox = Mailbox::new(ActorId(0), Arc::clone(&scheduler) as Arc<dyn Scheduler>);
        let (threads, seen) = std::sync::mpsc::channel();
        let actor = Actor::new("recorder", Arc::clone(&mailbox), Recorder { threads, is_due: false });
        let clock: Arc<dyn Clock> = Arc::new(Zero);
        let pool = Pool::start(Arc::clone(&scheduler), &clock, vec![Box::new(actor)]).expect("threads start");
        while scheduler.seats[0].idle.lock().is_none() {
            thread::yield_now();
        }

        mailbox.send_or_run(1, ());
        assert_eq!(seen.try_recv(), Ok(thread::current().id()));
        assert_eq!(seen.recv_timeout(Duration::from_secs(60)), Ok(pool.threads[0].thread().id()));
        pool.stop();
    }
}
