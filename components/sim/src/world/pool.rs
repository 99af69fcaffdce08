//! The actors of one process, run one after the other.
//!
//! Each actor behaves as if it had a thread of its own. After a wake it takes its mail and reads the clock. Its round
//! *happens* at a single moment, but only after a random service time; then the actor looks into its mailbox again. So
//! mail piles up while an actor works, its `now` is old when it acts on it (as after a pause between two lines of
//! code), and the rounds of all actors interleave.

use std::{sync::Arc, time::Duration};

use actor::{ActorId, Clock, Now, Runnable, Scheduler};
use parking_lot::Mutex;
use types::Instant;

use super::{
    Rng,
    stall::{EngineCall, Progress, StalledRound},
};

/// The wakes of one process. The world takes them after each event.
#[derive(Default)]
pub struct Wakes {
    woken: Mutex<Vec<ActorId>>,
}

pub struct SimPool {
    slots: Vec<Slot>,
    wakes: Arc<Wakes>,
}

/// A step of an actor. Only the latest one of each actor is valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    pub actor: ActorId,
    number: u64,
}

/// The next step of an actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// The actor works, and its round happens after the service time.
    Works(Ticket),
    /// The actor sleeps until its clock shows this reading, or until it is woken.
    Sleeps(Ticket, Option<Instant>),
}

/// The kind of work in a round, which determines its length.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// Mostly a wait for a sync of the disk.
    Sync,
    /// Computation.
    Compute,
    /// Writes of data, which are fast until the engine stalls them.
    Apply,
}

struct Slot {
    name: String,
    /// The actor, unless its round stalls.
    actor: Option<Box<dyn Runnable>>,
    state: SlotState,
    ticket_number: u64,
}

enum SlotState {
    /// The actor waits for a wake, or for its deadline.
    Asleep,
    /// The actor was woken, and will look into its mailbox.
    Woken,
    /// The actor has taken its mail at this time.
    Working(Now),
    /// The actor waits inside an engine call.
    Stalled(StalledRound),
}

impl Scheduler for Wakes {
    fn wake(&self, actor: ActorId) {
        self.woken.lock().push(actor);
    }
}

impl SimPool {
    /// Returns a pool of actors; `actors[i]` has the id `i`.
    #[must_use]
    pub fn new(wakes: Arc<Wakes>, actors: Vec<Box<dyn Runnable>>) -> SimPool {
        let slot = |actor: Box<dyn Runnable>| Slot {
            name: actor.name().to_owned(),
            actor: Some(actor),
            state: SlotState::Asleep,
            ticket_number: 0,
        };
        SimPool { slots: actors.into_iter().map(slot).collect(), wakes }
    }

    /// Makes every actor look into its mailbox once, as threads do when they start.
    pub fn wake_all(&mut self) -> Vec<Ticket> {
        (0..self.slots.len()).filter_map(|at| self.wake(ActorId(at))).collect()
    }

    /// Returns the actors that were woken since the last call and did not work already, in the order of their wakes.
    pub fn take_woken(&mut self) -> Vec<Ticket> {
        let woken = std::mem::take(&mut *self.wakes.woken.lock());
        woken.into_iter().filter_map(|actor| self.wake(actor)).collect()
    }

    /// Makes an actor look into its mailbox, if the ticket is its latest one.
    pub fn look(&mut self, ticket: Ticket, mail_max: usize, clock: &dyn Clock) -> Option<Next> {
        let slot = self.find(ticket)?;
        let actor = slot.actor.as_mut()?;
        let has_mail = actor.take_mail(mail_max);
        let now = clock.now();
        let deadline = actor.deadline();
        if has_mail || deadline.is_some_and(|deadline| deadline <= now.monotonic) {
            slot.state = SlotState::Working(now);
            return Some(Next::Works(slot.next_ticket(ticket.actor)));
        }
        slot.state = SlotState::Asleep;
        Some(Next::Sleeps(slot.next_ticket(ticket.actor), deadline))
    }

    /// Runs the round of an actor, and returns the ticket for its next look into the mailbox.
    pub fn run(&mut self, ticket: Ticket) -> Option<Ticket> {
        let slot = self.find(ticket)?;
        let SlotState::Working(now) = slot.state else { return None };
        slot.actor.as_mut()?.run(now);
        slot.state = SlotState::Woken;
        Some(slot.next_ticket(ticket.actor))
    }

    /// Runs the round of an actor up to its next engine call. Returns the ticket for the rest of the round and that call, or the
    /// ticket for the next look if the round has ended.
    pub(super) fn run_to_call(&mut self, ticket: Ticket) -> Option<(Ticket, Option<EngineCall>)> {
        let slot = self.find(ticket)?;
        let progress = match std::mem::replace(&mut slot.state, SlotState::Woken) {
            SlotState::Working(now) => StalledRound::begin(slot.actor.take()?, now),
            SlotState::Stalled(round) => round.resume(),
            SlotState::Asleep | SlotState::Woken => unreachable!("only a round has a ticket to run"),
        };
        let call = match progress {
            Progress::Stalls(round, call) => {
                slot.state = SlotState::Stalled(round);
                Some(call)
            }
            Progress::Ended(actor) => {
                slot.actor = Some(actor);
                None
            }
        };
        Some((slot.next_ticket(ticket.actor), call))
    }

    pub(super) fn is_stalled(&self, actor: ActorId) -> bool {
        self.slots[actor.0].actor.is_none()
    }

    pub(super) fn has_stalled(&self) -> bool {
        self.slots.iter().any(|slot| slot.actor.is_none())
    }

    #[must_use]
    pub fn name(&self, actor: ActorId) -> &str {
        self.slots.get(actor.0).map_or("?", |slot| &slot.name)
    }

    /// Returns the kind of an actor's work.
    #[must_use]
    pub fn work(&self, actor: ActorId) -> Work {
        match self.name(actor) {
            "log-writer" => Work::Sync,
            name if name.starts_with("apply") => Work::Apply,
            _ => Work::Compute,
        }
    }

    /// Returns an actor that sleeps although it has mail, which means that a wake was lost. There must be none after
    /// the wakes were taken.
    #[must_use]
    pub fn find_forgotten(&self) -> Option<&str> {
        let is_forgotten = |slot: &&Slot| {
            matches!(slot.state, SlotState::Asleep)
                && slot.actor.as_ref().is_some_and(|actor| actor.has_mail())
        };
        self.slots.iter().find(is_forgotten).map(|slot| slot.name.as_str())
    }

    fn wake(&mut self, actor: ActorId) -> Option<Ticket> {
        let slot = self.slots.get_mut(actor.0)?;
        matches!(slot.state, SlotState::Asleep).then(|| {
            slot.state = SlotState::Woken;
            slot.next_ticket(actor)
        })
    }

    fn find(&mut self, ticket: Ticket) -> Option<&mut Slot> {
        self.slots.get_mut(ticket.actor.0).filter(|slot| slot.ticket_number == ticket.number)
    }
}

impl Slot {
    fn next_ticket(&mut self, actor: ActorId) -> Ticket {
        self.ticket_number += 1;
        Ticket { actor, number: self.ticket_number }
    }
}

/// Returns the most mail that an actor takes at once. Usually this is everything, as for threads, and sometimes very
/// little.
pub fn draw_mail_max(rng: &mut Rng) -> usize {
    match rng.below(10) {
        0 => 1,
        1 | 2 => 1 + rng.place(8),
        _ => usize::MAX,
    }
}

/// Returns the time from the wake of a thread until it looks into its mailbox.
pub fn draw_wake_delay(rng: &mut Rng) -> Duration {
    let longest_micros = if rng.happens(10) { 5_000 } else { 60 };
    rng.skewed(Duration::from_micros(1), Duration::from_micros(longest_micros))
}

/// Returns the length of a round on a healthy machine.
pub fn draw_service_time(rng: &mut Rng, work: Work) -> Duration {
    match work {
        Work::Sync => rng.skewed(Duration::from_micros(50), Duration::from_millis(5)),
        Work::Compute | Work::Apply => rng.skewed(Duration::from_micros(2), Duration::from_micros(400)),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use actor::{Actor, Mailbox, Worker};

    use super::*;
    use crate::world::{Moment, clock::MachineClock};

    /// An actor that adds up its mail, and forwards each number above zero, reduced by one.
    struct Countdown {
        target: Arc<Mailbox<u64>>,
        rounds: Arc<Mutex<Vec<(Now, u64)>>>,
        deadline: Option<Instant>,
    }

    impl Worker for Countdown {
        type Mail = u64;

        fn round(&mut self, now: Now, mail: &mut Vec<u64>) {
            let total = mail.drain(..).sum::<u64>();
            if total > 0 {
                self.target.send(total - 1);
            }
            self.deadline = None;
            self.rounds.lock().push((now, total));
        }

        fn deadline(&self) -> Option<Instant> {
            self.deadline
        }
    }

    struct Pair {
        pool: SimPool,
        mailboxes: Vec<Arc<Mailbox<u64>>>,
        rounds: Arc<Mutex<Vec<(Now, u64)>>>,
        clock: Arc<MachineClock>,
    }

    fn pair(deadline: Option<Instant>) -> Pair {
        let wakes = Arc::new(Wakes::default());
        let mailbox = |at| Mailbox::new(ActorId(at), Arc::clone(&wakes) as Arc<dyn Scheduler>);
        let mailboxes = vec![mailbox(0), mailbox(1)];
        let rounds = Arc::new(Mutex::new(Vec::new()));
        let actor = |at: usize| {
            let target = Arc::clone(&mailboxes[1 - at]);
            let worker = Countdown { target, rounds: Arc::clone(&rounds), deadline };
            Box::new(Actor::new("countdown", Arc::clone(&mailboxes[at]), worker)) as Box<dyn Runnable>
        };
        let pool = SimPool::new(wakes, vec![actor(0), actor(1)]);
        Pair { pool, mailboxes, rounds, clock: MachineClock::new(&mut Rng::new(1, "clock")) }
    }

    /// Runs all actors that have work, without service times.
    fn settle(pair: &mut Pair, mut tickets: VecDeque<Ticket>) -> Vec<Option<Instant>> {
        let mut sleeps = Vec::new();
        while let Some(ticket) = tickets.pop_front() {
            match pair.pool.look(ticket, usize::MAX, &*pair.clock) {
                Some(Next::Works(ticket)) => tickets.extend(pair.pool.run(ticket)),
                Some(Next::Sleeps(_, deadline)) => sleeps.push(deadline),
                None => {}
            }
            tickets.extend(pair.pool.take_woken());
        }
        sleeps
    }

    #[test]
    fn mail_wakes_and_is_handled_until_none_is_left() {
        let mut pair = pair(None);
        pair.mailboxes[0].send(5);
        assert_eq!(pair.pool.find_forgotten(), Some("countdown"));
        let woken = pair.pool.take_woken();
        assert_eq!(woken.len(), 1);
        settle(&mut pair, woken.into());
        assert_eq!(pair.pool.find_forgotten(), None);
        let totals: Vec<_> = pair.rounds.lock().iter().map(|(_, total)| *total).collect();
        assert_eq!(totals, [5, 4, 3, 2, 1, 0]);
    }

    #[test]
    fn a_round_sees_the_time_at_which_it_took_its_mail_and_not_later_mail() {
        let mut pair = pair(None);
        pair.mailboxes[0].send(0);
        let ticket = pair.pool.take_woken()[0];
        let taken_at = pair.clock.now();
        let Some(Next::Works(ticket)) = pair.pool.look(ticket, usize::MAX, &*pair.clock) else {
            panic!("it has mail")
        };
        pair.clock.set_true_now(Moment(3_000_000_000));
        pair.mailboxes[0].send(7);
        assert_eq!(pair.pool.take_woken(), []);
        let again = pair.pool.run(ticket).expect("the ticket is the newest");
        assert_eq!(*pair.rounds.lock(), [(taken_at, 0)]);
        assert_eq!(pair.pool.run(ticket), None, "a ticket is good for one step");
        assert!(matches!(pair.pool.look(again, usize::MAX, &*pair.clock), Some(Next::Works(_))));
    }

    #[test]
    fn a_deadline_is_waited_for_and_then_kept() {
        let deadline = Instant::from_millis(50);
        let mut pair = pair(Some(deadline));
        pair.clock.restart();
        let tickets = pair.pool.wake_all();
        assert_eq!(settle(&mut pair, tickets.into()), [Some(deadline), Some(deadline)]);
        pair.clock.set_true_now(pair.clock.moment_of(deadline));
        let woken: Vec<_> = (0..2).filter_map(|at| pair.pool.wake(ActorId(at))).collect();
        settle(&mut pair, woken.into());
        assert_eq!(pair.rounds.lock().len(), 2);
    }
}
