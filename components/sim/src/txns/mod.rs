//! Transactions, with the production code of `client::core::txn` over the simulated network, beside the raw clients.
//!
//! Clients of every commit mode move money, lock keys, die and freeze. Some commit as stock clients do, and one is faulty.
//! The stores' lock resolvers end expired locks, and raise the
//! safe points to a few seconds ago.

mod bank;
mod book;
mod client;
mod deletions;
mod faulty;
mod invariants;
mod lock_resolvers;
mod stock;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    ops::ControlFlow,
    pin::pin,
    rc::Rc,
    time::Duration,
};

use ::client::core::txn::{self, Cluster, Patience};
use bytes::Bytes;
use check::txn::Record;
use futures::{
    FutureExt,
    channel::oneshot::Sender,
    future::{LocalBoxFuture, select},
    stream::FuturesUnordered,
};
use kv::keys::TxnRow;
use placement::{ChangeSettings, MoveSafePoints};
use types::{KeyRange, StoredPair, feed::Position, memcomparable::encode_key, txn::Timestamp};

use self::{
    book::Book,
    client::SimClient,
    deletions::Deletions,
    invariants::{Answers, Watch},
    lock_resolvers::LockResolvers,
};
use crate::{
    backups::POLL,
    checks::Violation,
    clients::key,
    port::{Order, Port},
    world::{Alarm, AnswerBody, Answered, CallId, Rng, World, network::Site},
};

/// The number of the alarm at which the rows are checked. Higher numbers end a sleep.
const LOOK: u64 = 0;

const LOOK_INTERVAL: Duration = Duration::from_secs(1);

pub struct Txns {
    shared: Rc<Shared>,
    tasks: FuturesUnordered<LocalBoxFuture<'static, ()>>,
    calls: BTreeMap<CallId, Sender<AnswerBody>>,
    sleepers: BTreeMap<u64, Sender<()>>,
    watch: Watch,
    lock_resolvers: LockResolvers,
}

/// The state that all tasks share.
struct Shared {
    port: Rc<Port>,
    rng: RefCell<Rng>,
    key_count: u64,
    /// The longest pause of a client. With few requests, a `max_ts` that is too low stays so.
    pause_max: Duration,
    book: RefCell<Book>,
    answers: RefCell<Answers>,
    deletions: Deletions,
    unanswered_read_count: Cell<u64>,
    follower_read_count: Cell<u64>,
    has_rival_readers: Cell<bool>,
    spawned: RefCell<Vec<LocalBoxFuture<'static, ()>>>,
    working_count: Cell<usize>,
    is_stopping: Cell<bool>,
    /// True when every status is known, and every old version may go.
    is_swept: Cell<bool>,
    /// True if a backup has an answer that it has not seen.
    has_settled: Cell<bool>,
}

impl Txns {
    /// Begins with clients whose accounts lie between the raw keys. There must be four keys or more.
    pub fn begin(world: &mut World, seed: u64, key_count: u64) -> Txns {
        let mut rng = Rng::new(seed, "transactions");
        let (client_count, pause_max) = (2 + rng.place(4), Duration::from_millis(rng.pick(&[200, 3_000])));
        let shared = Rc::new(Shared {
            port: Rc::default(),
            rng: RefCell::new(rng),
            key_count,
            pause_max,
            book: RefCell::default(),
            answers: RefCell::default(),
            deletions: Deletions::default(),
            unanswered_read_count: Cell::new(0),
            follower_read_count: Cell::new(0),
            has_rival_readers: Cell::new(false),
            spawned: RefCell::default(),
            working_count: Cell::new(client_count + 1),
            is_stopping: Cell::new(false),
            is_swept: Cell::new(false),
            has_settled: Cell::new(false),
        });
        (0..client_count).for_each(|_| shared.spawn(work(Rc::clone(&shared))));
        shared.spawn(faulty::work(Rc::clone(&shared)));
        shared.spawn(await_sweep(Rc::clone(&shared)));
        world.alarm(world.now() + LOOK_INTERVAL, Alarm::Txn(LOOK));
        Txns {
            shared,
            tasks: FuturesUnordered::new(),
            calls: BTreeMap::new(),
            sleepers: BTreeMap::new(),
            watch: Watch::default(),
            lock_resolvers: LockResolvers::default(),
        }
    }

    /// Lets a replica read race with every later prewrite. By chance the two seldom meet.
    pub fn add_rival_readers(&mut self) {
        self.shared.has_rival_readers.set(true);
    }

    /// Lets leaders delete a range again and again, and further clients write into it. A feed must have all keys, and there must be eight.
    pub fn add_deletions(&mut self) {
        self.shared.deletions.is_on.set(true);
        for _ in 0..4 {
            self.shared.working_count.update(|count| count + 1);
            self.shared.spawn(deletions::write(Rc::clone(&self.shared)));
        }
    }

    /// Checks that those deletions have torn no transaction in the past. Returns the numbers of commits and of deletions.
    pub fn check_deletions(&self, world: &World) -> Result<(usize, usize), Violation> {
        let truth = world.truth.lock();
        let changes = truth.changes(&KeyRange::ALL, Position::default(), truth.newest());
        self.shared.deletions.check(&changes).map_err(Violation::Txn)
    }

    /// Lets the clients begin no further transaction.
    pub fn stop(&mut self) {
        self.shared.is_stopping.set(true);
    }

    #[must_use]
    pub fn committed_count(&self) -> u64 {
        self.shared.book.borrow().committed_count()
    }

    /// Returns the number of reads that their clients have abandoned.
    #[must_use]
    pub fn unanswered_read_count(&self) -> u64 {
        self.shared.unanswered_read_count.get()
    }

    /// Returns the number of reads that a peer has served which its client took for a follower.
    #[must_use]
    pub fn follower_read_count(&self) -> u64 {
        self.shared.follower_read_count.get()
    }

    /// Tells a backup its timestamp, once the locks up to it are gone.
    pub(crate) fn settle(&self, world: &mut World, caller: Sender<Option<Timestamp>>) {
        let (shared, (client, _)) =
            (Rc::clone(&self.shared), SimClient::new(&self.shared, &Rc::default(), u64::MAX));
        self.shared.spawn(async move {
            if let Ok(ts) = client.timestamp().await
                && txn::sweep(&client, KeyRange::ALL, ts, Patience::Waits(Duration::from_secs(10)))
                    .await
                    .is_ok()
            {
                caller.send(Some(ts)).unwrap_or_default();
            }
            shared.has_settled.set(true);
        });
        world.alarm(world.now(), Alarm::Txn(POLL));
    }

    /// Takes the accounts of a backup as a read.
    pub(crate) fn record_backup(&self, start_ts: Timestamp, pairs: &BTreeMap<Bytes, StoredPair>) {
        self.shared.deletions.on_restore(start_ts, pairs);
        let read = |key: Bytes| (key.to_vec(), pairs.get(&encode_key(&key)).map(|pair| pair.value.to_vec()));
        let reads = (0..self.shared.key_count).map(key).map(read).collect();
        self.shared.book.borrow_mut().records.push(Record { start_ts, reads, ..Record::default() });
    }

    /// Returns what is left of transactions, beside the newest versions, that should be gone after the clients have stopped.
    #[must_use]
    pub fn leftover(&self, world: &World) -> Option<String> {
        if !self.shared.is_swept.get() {
            return Some("the last sweep has not ended".to_owned());
        }
        world.client_regions().into_iter().find_map(|region_id| {
            let (host, status) = world.leader_of(region_id)?;
            let (snapshot, range) = (world.engines(host)?.1.snapshot(), &status.region?.range);
            let mut found = None;
            for rows in
                [TxnRow::Archived, TxnRow::Older, TxnRow::Lock, TxnRow::Mark].map(|kind| kind.range(range))
            {
                let mut visit = |key: &[u8], _: &[u8]| {
                    found = Some(format!("T26: region {region_id} still has the row {}", key.escape_ascii()));
                    ControlFlow::Break(())
                };
                snapshot.scan(&rows.start_key, &rows.end_key, false, &mut visit).ok()?;
            }
            found
        })
    }

    /// Checks the history. Returns the number of transactions that could be part of a write skew.
    pub fn check(&self) -> Result<usize, Violation> {
        check::txn::check(&self.shared.book.borrow().history())
            .map_err(|violation| Violation::Txn(violation.to_string()))
    }

    pub(crate) fn on_answer(&mut self, world: &mut World, answered: Answered) -> Result<(), Violation> {
        self.calls
            .remove(&answered.id)
            .into_iter()
            .for_each(|caller| drop(caller.send(answered.body.clone())));
        self.advance(world)
    }

    pub(crate) fn on_alarm(&mut self, world: &mut World, number: u64) -> Result<(), Violation> {
        if let Some(sleeper) = self.sleepers.remove(&number) {
            sleeper.send(()).unwrap_or_default();
        } else if number == LOOK && !self.shared.is_swept.get() {
            self.watch.look(world, &mut self.shared.book.borrow_mut());
            world.alarm(world.now() + LOOK_INTERVAL, Alarm::Txn(LOOK));
        }
        self.advance(world)
    }

    /// Runs the tasks until all wait for the world, and carries out their orders.
    fn advance(&mut self, world: &mut World) -> Result<(), Violation> {
        self.lock_resolvers.follow(world, &self.shared);
        let Shared { port, spawned, book, .. } = &*self.shared;
        while port.poll(world, &mut self.tasks).is_some() || !spawned.borrow().is_empty() {
            self.tasks.extend(spawned.take());
        }
        if self.shared.has_settled.take() {
            world.alarm(world.now(), Alarm::Backup(POLL));
        }
        for order in port.take_orders() {
            match order {
                Order::Settle(_) => unreachable!("only a backup asks for that"),
                Order::Sleep(time, sleeper) => {
                    let number = port.new_id();
                    self.sleepers.insert(number, sleeper);
                    world.alarm(world.now() + time, Alarm::Txn(number));
                }
                Order::Call(store_id, body, caller) => match world.host_of(store_id) {
                    Some(host) => drop(self.calls.insert(world.call(Site::Txns, host, *body), caller)),
                    None => {
                        // The caller learns of the refusal with the next event.
                        drop(caller);
                        world.alarm(world.now() + Duration::from_millis(1), Alarm::Txn(POLL));
                    }
                },
            }
        }
        book.borrow_mut().violation.take().map_or(Ok(()), |text| Err(Violation::Txn(text)))
    }
}

impl Drop for Txns {
    /// Drops the tasks, which share what holds them.
    fn drop(&mut self) {
        self.tasks.clear();
        while !self.shared.spawned.take().is_empty() {}
    }
}

impl Shared {
    fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.spawned.borrow_mut().push(task.boxed_local());
    }

    fn happens(&self, permille: u64) -> bool {
        self.rng.borrow_mut().happens(permille)
    }

    fn pick<T: Copy>(&self, items: &[T]) -> T {
        self.rng.borrow_mut().pick(items)
    }

    fn skewed(&self, max: Duration) -> Duration {
        self.rng.borrow_mut().skewed(Duration::from_millis(1), max)
    }
}

/// Runs the transactions of one client, life after life.
async fn work(shared: Rc<Shared>) {
    let cache = Rc::default();
    while !shared.is_stopping.get() {
        let call_count = if shared.happens(80) { shared.rng.borrow_mut().below(16) } else { u64::MAX };
        let (client, death) = SimClient::new(&shared, &cache, call_count);
        select(pin!(bank::transact(&client, &shared)), death).await;
        shared.port.pass(shared.skewed(shared.pause_max)).await;
    }
    shared.working_count.update(|count| count - 1);
}

/// Gives versions a short life. After the clients have stopped, waits until the lock resolvers have done away with all that they left.
async fn await_sweep(shared: Rc<Shared>) {
    let (client, _) = SimClient::new(&shared, &Rc::default(), u64::MAX);
    let version_life = Some(Duration::from_secs(shared.pick(&[5, 5, 8])));
    while client.request(ChangeSettings { version_life, ..ChangeSettings::default() }).await.is_none() {
        client.sleep(LOOK_INTERVAL).await;
    }
    while shared.working_count.get() > 0 {
        client.sleep(LOOK_INTERVAL).await;
    }
    // Their late requests come.
    client.sleep(8 * LOOK_INTERVAL).await;
    let end = loop {
        if let Ok(ts) = client.timestamp().await
            && txn::sweep(&client, KeyRange::ALL, ts, Patience::Waits(Duration::ZERO)).await.is_ok()
            && bank::audit(&client, &shared, None).await.is_ok()
            && let Ok(ts) = client.timestamp().await
        {
            break ts;
        }
        client.sleep(LOOK_INTERVAL).await;
    };
    while client.request(MoveSafePoints::default()).await.is_none_or(|points| points.gc < end) {
        client.sleep(LOOK_INTERVAL).await;
    }
    shared.is_swept.set(true);
}
