//! The proof of leadership that needs no clock, and no message about any region.
//!
//! A lease is valid only if the leader's clock has kept running, which no check on its own machine can show. So a worker asks the
//! stores that support its leaders for their present epochs. A follower votes for no other peer before its store has withdrawn
//! the epoch in which it fortifies the leader. So if a region's view names its [`Supporters`], and a quorum of them answers a
//! later question with the same epochs, no other leader existed when the view was read.
//!
//! All waiting requests share the questions, and a store has one open question at a time. Only the quickest quorum is asked, and
//! further stores when that is late. Times decide only whom to ask: an answer counts by its number.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use metrics::{Counter, counter};
use types::{Instant, StoreId};

use super::view::Supporters;
use crate::{
    limits::{CONFIRMATION_CHECK_INTERVAL, CONFIRMATION_REPEAT_AFTER, CONFIRMATION_WAIT_MAX},
    message::{Confirmation, Lane, Question, StoreMessage, SupportEpoch, SupportMessage},
    ports::Transport,
};

/// One worker's questions, and the items of type `T` that wait for the answers.
pub(crate) struct Confirmations<T> {
    transport: Arc<dyn Transport>,
    questions_sent: Counter,
    /// The next question.
    next: Question,
    answers: Answers,
    /// By the number of the first question that can confirm them.
    groups: BTreeMap<(u64, Arc<Supporters>), Group<T>>,
    waiting_count: usize,
    /// It outlasts the groups, because each earlier deadline wakes the worker's thread.
    check_at: Option<Instant>,
}

struct Group<T> {
    since: Instant,
    items: Vec<T>,
}

struct Answers {
    own_store: StoreId,
    stores: BTreeMap<StoreId, AskedStore>,
}

#[derive(Clone, Copy, Default)]
struct AskedStore {
    /// The highest question that it has answered, and its epoch then.
    answered: (u64, Option<SupportEpoch>),
    repeat_at: Instant,
    /// The time of the first question since its last answer.
    awaited_since: Option<Instant>,
    round_trip: Duration,
}

impl<T> Confirmations<T> {
    /// Returns the confirmations of the worker to which the router gives the answers for `asker`.
    pub(crate) fn new(own_store: StoreId, run: u64, asker: usize, transport: Arc<dyn Transport>) -> Self {
        Confirmations {
            transport,
            questions_sent: counter!(telemetry::names::READ_QUESTIONS),
            next: Question { run, asker: asker as u64, number: 1 },
            answers: Answers { own_store, stores: BTreeMap::new() },
            groups: BTreeMap::new(),
            waiting_count: 0,
            check_at: None,
        }
    }

    /// Returns the number of the first question that has not left yet.
    pub(crate) fn next_number(&self) -> u64 {
        self.next.number
    }

    /// Returns whether a quorum of the supporters has confirmed its epochs for the question `number`, or for later ones.
    pub(crate) fn confirms(&self, supporters: &Supporters, number: u64) -> bool {
        self.answers.missing_count(supporters, number) == 0
    }

    /// Lets an item wait for the next question.
    pub(crate) fn push(&mut self, now: Instant, supporters: Arc<Supporters>, item: T) {
        let group = self.groups.entry((self.next.number, supporters));
        group.or_insert_with(|| Group { since: now, items: Vec::new() }).items.push(item);
        self.waiting_count += 1;
    }

    pub(crate) fn waiting_count(&self) -> usize {
        self.waiting_count
    }

    pub(crate) fn on_answer(
        &mut self,
        now: Instant,
        from: StoreId,
        Confirmation { question, epoch, .. }: Confirmation,
    ) {
        if question.run == self.next.run
            && let Some(store) = self.answers.stores.get_mut(&from)
            && (store.answered.0 + 1..self.next.number).contains(&question.number)
        {
            store.answered = (question.number, epoch);
            store.round_trip = store.awaited_since.take().map_or(store.round_trip, |since| now.since(since));
        }
    }

    /// Hands out the items whose wait is over, and says whether they are confirmed. The others need another proof.
    pub(crate) fn settle(&mut self, now: Instant, mut end: impl FnMut(Vec<T>, bool)) {
        let answers = &self.answers;
        self.groups.retain(|(number, supporters), group| {
            let missing_count = answers.missing_count(supporters, *number);
            let is_waiting = (1..=answers.open(supporters, *number).count()).contains(&missing_count)
                && now.since(group.since) < CONFIRMATION_WAIT_MAX;
            if !is_waiting {
                self.waiting_count -= group.items.len();
                end(std::mem::take(&mut group.items), missing_count == 0);
            }
            is_waiting
        });
    }

    /// Sends the questions that the waiting items need now.
    pub(crate) fn ask(&mut self, now: Instant) {
        if self.check_at.is_none_or(|at| at <= now) {
            self.check_at = (!self.groups.is_empty()).then(|| now + CONFIRMATION_CHECK_INTERVAL);
        }
        let (mut open, mut asked_count) = (Vec::new(), 0);
        for (number, supporters) in self.groups.keys() {
            let missing_count = self.answers.missing_count(supporters, *number);
            open.extend(self.answers.open(supporters, *number).map(|(id, store)| (store.delay(now), id)));
            open.sort_unstable();
            for (rank, (_, id)) in open.drain(..).enumerate() {
                let store = self.answers.stores.entry(id).or_default();
                if store.repeat_at <= now || (rank < missing_count && store.awaited_since.is_none()) {
                    store.repeat_at = now + CONFIRMATION_REPEAT_AFTER;
                    store.awaited_since.get_or_insert(now);
                    let question = StoreMessage::Support(SupportMessage::Question(self.next));
                    self.transport.send(id, Lane::Liveness, vec![question]);
                    asked_count += 1;
                }
            }
        }
        if asked_count > 0 {
            self.next.number += 1;
            self.questions_sent.increment(asked_count);
        }
    }

    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.check_at
    }
}

impl Answers {
    /// Returns the number of stores that a quorum for the question `number` still lacks.
    fn missing_count(&self, supporters: &Supporters, number: u64) -> usize {
        let confirms = |(id, epoch): &&(StoreId, SupportEpoch)| {
            let answered = || self.stores.get(id).map(|store| store.answered);
            *id == self.own_store || answered().is_some_and(|it| it.0 >= number && it.1 == Some(*epoch))
        };
        supporters.needed_count.saturating_sub(supporters.epochs.iter().filter(confirms).count())
    }

    /// Returns the other supporters that have answered neither the question `number` nor a later one.
    fn open(&self, supporters: &Supporters, number: u64) -> impl Iterator<Item = (StoreId, AskedStore)> {
        let others = supporters.epochs.iter().filter(|(id, _)| *id != self.own_store);
        let stores = others.map(|(id, _)| (*id, self.stores.get(id).copied().unwrap_or_default()));
        stores.filter(move |(_, store)| store.answered.0 < number)
    }
}

impl AskedStore {
    /// Returns the time that its answer is expected to take.
    fn delay(self, now: Instant) -> Duration {
        self.awaited_since.map_or(self.round_trip, |since| self.round_trip.max(now.since(since)))
    }
}
