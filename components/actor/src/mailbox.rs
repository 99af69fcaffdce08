//! Mailboxes with many senders and one receiving worker.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering},
};

use parking_lot::Mutex;

/// The most items for which a sender runs the receiver's round. More are worth a thread that works beside the sender.
const LENT_ITEMS_MAX: usize = 4;

/// The number of an actor, by which its scheduler knows it. Numbers begin at zero and have no gaps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ActorId(pub usize);

/// The receiver of notices that an actor has work. In production it wakes a thread; a simulator notes a possible next
/// step.
pub trait Scheduler: Send + Sync {
    /// Called when the actor's mailbox was empty and has received mail.
    fn wake(&self, actor: ActorId);

    /// Like [`Scheduler::wake`], but the caller offers its own thread for the actor's round.
    fn lend_thread(&self, actor: ActorId) {
        self.wake(actor);
    }
}

/// The mail for one actor. Batches form here: all mail that arrives during a round belongs to the next one.
///
/// The mailbox itself is unbounded. The byte ledger has admitted every piece of mail, or the request that it answers.
pub struct Mailbox<M> {
    actor: ActorId,
    scheduler: Arc<dyn Scheduler>,
    mail: Mutex<Vec<M>>,
    is_in_round: AtomicBool,
    step_count: Arc<AtomicU64>,
}

impl<M> Mailbox<M> {
    /// Returns an empty mailbox of `actor`.
    #[must_use]
    pub fn new(actor: ActorId, scheduler: Arc<dyn Scheduler>) -> Arc<Mailbox<M>> {
        let (is_in_round, step_count) = Default::default();
        Arc::new(Mailbox { actor, scheduler, mail: Mutex::new(Vec::new()), is_in_round, step_count })
    }

    pub fn send(&self, mail: M) {
        if self.push(mail) {
            self.scheduler.wake(self.actor);
        }
    }

    /// Sends mail with `item_count` requests or messages. For a few of them a wake-up costs more than the work, so an idle
    /// actor may run its round within this call. The caller must hold no lock.
    pub fn send_or_run(&self, item_count: usize, mail: M) {
        if item_count > LENT_ITEMS_MAX {
            self.send(mail);
        } else if self.push(mail) {
            self.scheduler.lend_thread(self.actor);
        }
    }

    /// Returns whether the mailbox was empty.
    fn push(&self, mail: M) -> bool {
        let mut queue = self.mail.lock();
        queue.push(mail);
        queue.len() == 1
    }

    /// Adds several pieces of mail at once, in order.
    pub fn send_all(&self, mail: impl IntoIterator<Item = M>) {
        let was_empty = {
            let mut queue = self.mail.lock();
            let was_empty = queue.is_empty();
            queue.extend(mail);
            was_empty && !queue.is_empty()
        };
        if was_empty {
            self.scheduler.wake(self.actor);
        }
    }

    /// Returns whether there is mail.
    #[must_use]
    pub fn has_mail(&self) -> bool {
        !self.mail.lock().is_empty()
    }

    /// Returns the number of the actor's rounds and steps so far, or `None` if it has no work. It stays the same while the actor hangs.
    #[must_use]
    pub fn progress(&self) -> Option<u64> {
        let has_work = self.is_in_round.load(Ordering::Relaxed) || self.has_mail();
        has_work.then(|| self.step_count.load(Ordering::Relaxed))
    }

    /// Counts progress within a long round.
    pub fn note_step(&self) {
        self.step_count.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the counter of [`Mailbox::note_step`], for code that knows no mailbox.
    #[must_use]
    pub fn step_counter(&self) -> Arc<AtomicU64> {
        Arc::clone(&self.step_count)
    }

    pub(crate) fn begin_round(&self) {
        self.is_in_round.store(true, Ordering::Relaxed);
    }

    pub(crate) fn end_round(&self) {
        self.note_step();
        self.is_in_round.store(false, Ordering::Relaxed);
    }

    /// Moves at most `count_max` pieces of mail into `batch`, oldest first. `batch` must be empty.
    pub fn take(&self, batch: &mut Vec<M>, count_max: usize) {
        debug_assert!(batch.is_empty());
        let mut queue = self.mail.lock();
        if queue.is_empty() {
            // Without mail the buffers are not exchanged, so that each of them passes the place where its memory is
            // released.
            return;
        }
        self.begin_round();
        if queue.len() <= count_max {
            std::mem::swap(&mut *queue, batch);
        } else {
            batch.extend(queue.drain(..count_max));
        }
    }
}
