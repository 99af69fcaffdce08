//! Watches and a continuous backup, with the production code of the crates `watch` and `backup` over the simulated network.
//!
//! | invariant | checked |
//! | --- | --- |
//! | **W1** Up to its cursor a consumer has exactly the applied changes of its keys, in each key's order, across its restarts. | at each answer, and at each write of an engine |
//! | **W2** No replica applies a new change at or below a mark for its key. | at each write of an engine |
//! | **W3** Replicas write equal rows. A consumer falls behind only if a row after its cursor was trimmed. | at each write, and at each such error |
//! | **W4** A backup that is rolled forward is one read of all accounts. | at each restore |
//! | **W5** Without faults, marks pass every write. Journals go with their feeds. | at the end |
//! | **W6** A restore to a time that the repository offers is a state that a reader could have seen then, but for the error of the clocks. | at each restore, by the clients' history |
//! | **W7** A watch shows a put before all that began after its answer. | at each change, likewise |
//! | **W8** A standby whose command dies at any step is promoted to such a state, or not at all. | after each life of the continuous backup, like W6 |

mod outside;
mod tasks;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

use backup::mem::Pairs;
use futures::{FutureExt, channel::oneshot::Sender, future::LocalBoxFuture, stream::FuturesUnordered};
use kv::journal::Head;
use parking_lot::Mutex;
use types::{
    Instant, KeyRange,
    feed::{self, Edit, Position, Undated},
    txn::Timestamp,
};

use crate::{
    checks::Violation,
    clients::{Clients, instant, key},
    port::{Order, Port},
    txns::Txns,
    world::{Alarm, AnswerBody, Answered, CallId, Moment, Rng, World, network::Site, truth::Truth},
};

/// The number of an alarm that ends no sleep.
const POLL: u64 = 0;

/// The error of a store's time beside that of the wall clocks: it keeps its time by a clock that drifts while its own is wrong.
const DRIFT_MAX: Duration = Duration::from_millis(500);

pub struct Feeds {
    shared: Rc<Shared>,
    tasks: FuturesUnordered<LocalBoxFuture<'static, ()>>,
    calls: BTreeMap<CallId, Sender<AnswerBody>>,
    sleepers: BTreeMap<u64, Sender<()>>,
    /// For each consumer, the latest beginning of a put that it has got.
    latest: [Instant; 2],
}

/// The things that the checks have seen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FeedCounts {
    pub changes: u64,
    pub falls: u64,
    pub restores: u64,
    pub promotions: u64,
}

/// The state that all tasks share.
struct Shared {
    port: Port,
    rng: RefCell<Rng>,
    truth: Arc<Mutex<Truth>>,
    /// The newest list that a store knows.
    feeds: RefCell<feed::Feeds>,
    /// Likewise the undated times, behind the revision of their settings.
    undated: RefCell<(u64, Undated)>,
    /// The position of each consumer.
    reached: RefCell<Vec<Position>>,
    /// The restored keys that the transactions have not checked yet.
    restored: RefCell<Vec<(Timestamp, Pairs)>>,
    /// Likewise the changes that each consumer has got.
    delivered: RefCell<Vec<(usize, Edit)>>,
    counts: Cell<FeedCounts>,
}

impl Feeds {
    /// Begins with an operator and two consumers. With `has_backup` the feed has all keys, and a continuous backup.
    pub fn begin(world: &mut World, seed: u64, key_count: u64, has_backup: bool) -> Feeds {
        let mut rng = Rng::new(seed, "feeds");
        let range = if has_backup { KeyRange::ALL } else { KeyRange::new(key(1), key(key_count - 1)) };
        let first = 1 + rng.below(key_count - 2);
        let narrow = KeyRange::new(key(first), key(first + 1));
        let shared = Rc::new(Shared {
            // Its pins must differ from those of the other backups.
            port: Port::with_ids_from(1 << 40),
            rng: RefCell::new(rng),
            truth: Arc::clone(&world.truth),
            feeds: RefCell::default(),
            undated: RefCell::default(),
            reached: RefCell::new(vec![Position::default(); 2]),
            restored: RefCell::default(),
            delivered: RefCell::default(),
            counts: Cell::default(),
        });
        shared.truth.lock().is_on = true;
        let tasks = FuturesUnordered::new();
        tasks.push(tasks::operate(Rc::clone(&shared), range.clone()).boxed_local());
        for (number, keys) in [range, narrow].into_iter().enumerate() {
            tasks.push(tasks::consume(Rc::clone(&shared), number, keys).boxed_local());
        }
        if has_backup {
            tasks.push(tasks::back_up(Rc::clone(&shared)).boxed_local());
        }
        world.alarm(world.now() + Duration::from_secs(1), Alarm::Feed(POLL));
        Feeds { shared, tasks, calls: BTreeMap::new(), sleepers: BTreeMap::new(), latest: [Instant::ZERO; 2] }
    }

    #[must_use]
    pub fn counts(&self) -> FeedCounts {
        self.shared.counts.get()
    }

    #[must_use]
    pub fn undated(&self) -> Undated {
        self.shared.undated.borrow().1.clone()
    }

    /// Returns whether the consumers have passed every change so far, or there has been no feed.
    pub(crate) fn have_caught_up(&self, newest: Position) -> bool {
        self.shared.feeds.borrow().revision == 0 || self.shared.reached.borrow().iter().all(|it| *it > newest)
    }

    /// Returns the number of rows after the position of the slowest consumer.
    pub(crate) fn unread_row_count(&self) -> u32 {
        let slowest = self.shared.reached.borrow().iter().copied().min().unwrap_or_default();
        u32::try_from(self.shared.truth.lock().row_count_after(slowest)).expect("a run is short")
    }

    /// Ends the consumers, and drops the feeds.
    pub(crate) fn stop(&mut self, world: &mut World) {
        self.tasks.clear();
        self.shared.truth.lock().is_on = false;
        self.tasks.push(tasks::drop_all(Rc::clone(&self.shared)).boxed_local());
        world.alarm(world.now(), Alarm::Feed(POLL));
    }

    pub(crate) fn are_gone(&self, world: &World) -> bool {
        let has_rows = |host| {
            let Some((store, (_, kv))) = world.store(host).zip(world.engines(host)) else { return false };
            let heads = Head::all_in(&KeyRange::ALL, &*kv.snapshot()).unwrap_or_default();
            heads.iter().any(|head| store.find_region(&head.anchor).is_some())
        };
        self.shared.feeds.borrow().list.is_empty() && !world.hosts().any(has_rows)
    }

    pub(crate) fn on_answer(&mut self, answered: Answered) {
        if let Some(caller) = self.calls.remove(&answered.id) {
            drop(caller.send(answered.body));
        }
    }

    pub(crate) fn on_alarm(&mut self, number: u64) {
        self.sleepers.remove(&number).into_iter().for_each(|sleeper| sleeper.send(()).unwrap_or_default());
    }

    /// Runs the tasks until all wait for the world, and carries out their orders.
    pub(crate) fn advance(
        &mut self,
        world: &mut World,
        clients: &Clients,
        txns: Option<&Txns>,
    ) -> Result<(), Violation> {
        let Shared { port, feeds, undated, .. } = &*self.shared;
        for settings in world.hosts().filter_map(|host| world.settings(host)) {
            let known = settings.lock();
            if known.feeds.revision > feeds.borrow().revision {
                feeds.replace((*known.feeds).clone());
            }
            if known.revision > undated.borrow().0 {
                undated.replace((known.revision, known.undated.clone()));
            }
        }
        while port.poll(world, &mut self.tasks).is_some() {}
        for order in port.take_orders() {
            match order {
                Order::Sleep(time, sleeper) => {
                    let number = port.new_id();
                    self.sleepers.insert(number, sleeper);
                    world.alarm(world.now() + time, Alarm::Feed(number));
                }
                // The callers of these two go on with the next event.
                Order::Settle(caller) => match txns {
                    Some(txns) => txns.settle(world, caller),
                    None => drop(caller.send(None)),
                },
                Order::Call(store_id, body, caller) => {
                    self.calls.extend(
                        world.host_of(store_id).map(|host| (world.call(Site::Feeds, host, *body), caller)),
                    );
                }
            }
        }
        self.check(world, clients, txns).map_err(Violation::Feed)
    }

    fn check(&mut self, world: &World, clients: &Clients, txns: Option<&Txns>) -> Result<(), String> {
        let records = clients.history().records();
        for (ts, pairs) in self.shared.restored.take() {
            txns.into_iter().for_each(|txns| txns.record_backup(ts, &pairs));
            let errors = world.hosts().map(|host| world.clock(host).error_max());
            let error = errors.max().unwrap_or_default() + DRIFT_MAX;
            let at = instant(
                Moment::ZERO
                    + Duration::from_millis(ts.next().time().0.saturating_sub(Moment::ZERO.wall().0)),
            );
            outside::check_restore(records, clients.keys(), &pairs, &(at - error..=at + error))?;
        }
        for (number, edit) in self.shared.delivered.take() {
            if let Edit::Put { key, value, .. } = edit {
                outside::check_order(records, &key, &value, &mut self.latest[number])?;
            }
        }
        self.shared.truth.lock().violation.take().map_or(Ok(()), Err)
    }
}
