//! The shell of one client: it carries out the actions of a request with the production queues, over the simulated network.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use client::{
    core::{Action, CallError, CallQueue, Event, Lookups, PartId, Position, Question, RegionCache, Request},
    limits::{PLACEMENT_TIMEOUT, SWEEP_INTERVAL},
};
use placement::{AllocateTimestamps, FindRegion};
use types::StoreId;

use crate::{
    clients::{SESSION_COUNT, begins_at, body_of, instant, learn, renew_sessions, reply_of},
    world::{Alarm, Answered, CallBody, CallId, HostId, Moment, Rng, World, network::Site},
};

/// The run of a request, and its part.
type Waiter = (u64, PartId);

#[derive(Default)]
pub(crate) struct Driver {
    number: usize,
    pub(crate) cache: RegionCache,
    /// The events for the present request.
    events: VecDeque<Event>,
    /// Counts the runs of requests. The calls of an earlier one stay in the queues.
    run: u64,
    queues: BTreeMap<StoreId, CallQueue<(HostId, CallBody), Waiter>>,
    lookups: Lookups<Waiter>,
    open_calls: BTreeMap<CallId, OpenCall>,
    reminders: BTreeMap<u64, Reminder>,
    last_reminder: u64,
}

enum OpenCall {
    /// A call to the presumed leader of a region, with its number in the queue.
    Request(StoreId, u64),
    /// A lookup in placement, through any store; with a key, of the region before that key.
    LookUp(Waiter, Option<Bytes>),
    BeginSession(Waiter),
}

enum Reminder {
    Wake(Waiter),
    /// The end of the time for a question to placement.
    Timeout(CallId),
    /// Time to sweep the queues, as long as this run lasts.
    Sweep(u64),
}

impl Driver {
    pub(crate) fn new(number: usize) -> Driver {
        Driver { number, ..Driver::default() }
    }

    /// Begins the run of a request.
    pub(crate) fn begin(&mut self, world: &mut World) {
        self.events.push_back(Event::Start);
        self.remind(world, world.now() + SWEEP_INTERVAL, Reminder::Sweep(self.run));
    }

    pub(crate) fn end(&mut self) {
        self.run += 1;
        self.events.clear();
    }

    pub(crate) fn perform(&mut self, world: &mut World, request: &Request, action: Action) {
        match action {
            Action::Send { part, call } => {
                let (store_id, terms) = (call.peer.store_id, request.terms(part, &call));
                let Some(host) = world.host_of(store_id) else {
                    let result = Err(CallError::NotSent("there is no such store".to_owned()));
                    return self.events.push_back(Event::Answer { part, result });
                };
                let queue = self.queues.entry(store_id).or_insert_with(|| CallQueue::new(store_id));
                queue.push(instant(world.now()), terms, (host, body_of(call)), (self.run, part));
            }
            Action::LookUp { part, position, newer_than } => {
                self.wait_for(part, Question::Region { position, newer_than })
            }
            Action::BeginSession { part } => self.wait_for(part, Question::Sessions),
            Action::Wait { part, until } => {
                self.remind(world, Moment(until.0), Reminder::Wake((self.run, part)))
            }
            Action::Finish(_) => unreachable!("it is taken out before"),
        }
    }

    fn wait_for(&mut self, part: PartId, question: Question) {
        if !self.lookups.push(&self.cache, question, (self.run, part)) {
            self.events.push_back(Event::LookedUp { part, result: Ok(()) });
        }
    }

    /// Sends what may leave, and returns the next event.
    pub(crate) fn next_event(&mut self, world: &mut World, rng: &mut Rng) -> Option<Event> {
        let present = self.run;
        let is_gone = |(run, _): &Waiter| *run != present;
        for (store_id, queue) in &mut self.queues {
            while let Some((number, _, (host, body))) = queue.pop(instant(world.now()), is_gone) {
                self.open_calls.insert(
                    world.call(Site::Client(self.number), host, body),
                    OpenCall::Request(*store_id, number),
                );
            }
            for ((_, part), result) in queue.take_ended().into_iter().filter(|(waiter, _)| !is_gone(waiter)) {
                self.events.push_back(Event::Answer { part, result: result.map(|(reply, _)| reply) });
            }
        }
        while let Some((question, waiter)) = self.lookups.pop(is_gone) {
            let Question::Region { position, .. } = question else {
                self.call(
                    world,
                    rng,
                    AllocateTimestamps { count: SESSION_COUNT }.into(),
                    OpenCall::BeginSession(waiter),
                );
                continue;
            };
            let (key, end) = keys_of(position);
            self.call(world, rng, FindRegion::ByKey(key).into(), OpenCall::LookUp(waiter, end));
        }
        self.events.pop_front()
    }

    pub(crate) fn on_alarm(&mut self, world: &mut World, number: u64) {
        match self.reminders.remove(&number) {
            Some(Reminder::Wake((run, part))) if run == self.run => {
                self.events.push_back(Event::Wake { part })
            }
            Some(Reminder::Sweep(run)) if run == self.run => {
                self.queues.values_mut().for_each(|queue| queue.sweep(instant(world.now())));
                self.remind(world, world.now() + SWEEP_INTERVAL, Reminder::Sweep(run));
            }
            Some(Reminder::Timeout(call)) => {
                if let Some(OpenCall::LookUp(waiter, _) | OpenCall::BeginSession(waiter)) =
                    self.open_calls.remove(&call)
                {
                    self.on_looked_up(waiter, &Err("its time has passed".to_owned()));
                }
            }
            Some(Reminder::Wake(_) | Reminder::Sweep(_)) | None => {}
        }
    }

    pub(crate) fn on_answer(
        &mut self,
        world: &mut World,
        rng: &mut Rng,
        Answered { id, body, .. }: Answered,
    ) {
        let now = instant(world.now());
        match self.open_calls.remove(&id) {
            Some(OpenCall::Request(store_id, number)) => {
                let result = reply_of(body).map(|reply| (reply, None));
                self.queues.entry(store_id).and_modify(|queue| queue.on_answer(now, number, result));
            }
            Some(OpenCall::LookUp(waiter, Some(end))) if begins_at(&body, &end) => {
                self.call(world, rng, FindRegion::BeforeKey(end).into(), OpenCall::LookUp(waiter, None))
            }
            Some(OpenCall::LookUp(waiter, _)) => {
                let result = learn(&mut self.cache, body);
                self.on_looked_up(waiter, &result);
            }
            Some(OpenCall::BeginSession(waiter)) => {
                let result = renew_sessions(&mut self.cache, now, body);
                self.on_looked_up(waiter, &result);
            }
            None => {}
        }
    }

    fn on_looked_up(&mut self, first: Waiter, result: &Result<(), String>) {
        let waiters = [first].into_iter().chain(self.lookups.on_end(&self.cache, result.is_err()));
        self.events.extend(
            waiters
                .filter(|(run, _)| *run == self.run)
                .map(|(_, part)| Event::LookedUp { part, result: result.clone() }),
        );
    }

    fn call(&mut self, world: &mut World, rng: &mut Rng, question: placement::Call, open: OpenCall) {
        let host = HostId(rng.place(world.hosts().count()));
        let call = world.call(Site::Client(self.number), host, CallBody::Placement(question));
        self.open_calls.insert(call, open);
        self.remind(world, world.now() + PLACEMENT_TIMEOUT, Reminder::Timeout(call));
    }

    fn remind(&mut self, world: &mut World, at: Moment, reminder: Reminder) {
        self.last_reminder += 1;
        self.reminders.insert(self.last_reminder, reminder);
        world.alarm(at, Alarm::Client(self.number, self.last_reminder));
    }
}

/// Returns the key to look up for a position, and the key at which the wanted region may end.
pub(crate) fn keys_of(position: Position) -> (Bytes, Option<Bytes>) {
    match position {
        Position::At(key) => (key, None),
        // No client uses a key as high as this one, so it lies in the last region.
        Position::Before(end) if end.is_empty() => (Bytes::from_static(&[0xff]), None),
        Position::Before(end) => (end.clone(), Some(end)),
    }
}
