//! Backups, with the production code of the crate `backup` over the simulated network.
//!
//! One command runs at a time, and some are killed midway, so that the next one resumes. Each complete backup is restored into
//! a map, which enters the history as one read of all keys: at the instant before the cut's first `Confirm`, or during the
//! whole cut if that is one per region. The accounts of transactions enter theirs as one read at the backup's timestamp.

mod stores;

use std::{collections::BTreeMap, rc::Rc, time::Duration};

use backup::{
    CreateOptions, Error, Guarantee, Origin, Progress, Repository, RestoreOptions, Retention,
    mem::{MemCluster, MemObjects},
};
use bytes::Bytes;
use check::history::{self, TimePoint};
use futures::{
    FutureExt,
    channel::oneshot::Sender,
    future::{AbortHandle, Aborted, LocalBoxFuture, abortable},
    stream::FuturesUnordered,
};
use types::{CutStep, StoredPair, WallTime, txn::Timestamp};

use crate::{
    checks::Violation,
    clients::{Clients, instant},
    port::{Order, Port},
    txns::Txns,
    world::{Alarm, AnswerBody, Answered, CallBody, CallId, Rng, World, network::Site},
};

/// The name of the backups in the history.
const NAME: history::Client = history::Client(u64::MAX);

/// The number of the alarm for the next command. Higher numbers end a sleep, or kill a command.
const NEXT: u64 = 0;

/// The number of an alarm that only lets the command go on.
pub(crate) const POLL: u64 = u64::MAX;

/// A deliberate fault, which the checks must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortcut {
    /// The backup reads each region at a moment of its own, and claims one instant.
    NoInstant,
    /// The backup trusts every snapshot, as if the hold were a proof.
    NoProof,
}

/// The pairs of a restored backup.
struct Restored {
    guarantee: Guarantee,
    ts: Option<Timestamp>,
    pairs: BTreeMap<Bytes, StoredPair>,
}

/// The moments of one cut.
#[derive(Clone, Copy)]
struct CutTimes {
    /// The instant before the first `Confirm`, as two adjacent points.
    confirmed: [TimePoint; 2],
    released: Option<TimePoint>,
}

pub struct Backups {
    /// True if stores ignore the time of a hold.
    pub has_short_holds: bool,
    rng: Rng,
    shortcut: Option<Shortcut>,
    port: Rc<Port>,
    objects: MemObjects,
    /// At most one. The set polls it only when it is woken.
    commands: FuturesUnordered<LocalBoxFuture<'static, Result<backup::Result<Restored>, Aborted>>>,
    is_next_due: bool,
    is_stopped: bool,
    calls: BTreeMap<CallId, Sender<AnswerBody>>,
    alarms: BTreeMap<u64, Reminder>,
    last_alarm: u64,
    /// The moments of each cut, by its id, and the cut that was dropped last.
    cut_times: BTreeMap<u64, CutTimes>,
    last_id: u64,
    restored_count: u64,
}

enum Reminder {
    Wake(Sender<()>),
    Kill(AbortHandle),
}

impl Backups {
    /// Begins with the first backup, after the cluster has had time to form.
    pub fn begin(world: &mut World, seed: u64, shortcut: Option<Shortcut>) -> Backups {
        world.alarm(world.now() + Duration::from_secs(1), Alarm::Backup(NEXT));
        Backups {
            has_short_holds: false,
            rng: Rng::new(seed, "backups"),
            shortcut,
            port: Rc::default(),
            objects: MemObjects::default(),
            commands: FuturesUnordered::new(),
            is_next_due: false,
            is_stopped: false,
            calls: BTreeMap::new(),
            alarms: BTreeMap::new(),
            last_alarm: NEXT,
            cut_times: BTreeMap::new(),
            last_id: 0,
            restored_count: 0,
        }
    }

    /// Kills the command, and begins no other.
    pub fn stop(&mut self) {
        self.is_stopped = true;
        self.commands.clear();
    }

    #[must_use]
    pub fn restored_count(&self) -> u64 {
        self.restored_count
    }

    pub(crate) fn on_answer(&mut self, mut answered: Answered) {
        if let (Some(Shortcut::NoProof), AnswerBody::Cut(Ok(report))) = (self.shortcut, &mut answered.body) {
            report.log_ends.iter_mut().for_each(|end| end.last_index = types::Index(0));
        }
        if let Some(caller) = self.calls.remove(&answered.id) {
            drop(caller.send(answered.body));
        }
    }

    pub(crate) fn on_alarm(&mut self, number: u64) {
        match self.alarms.remove(&number) {
            Some(Reminder::Wake(sleeper)) => sleeper.send(()).unwrap_or_default(),
            Some(Reminder::Kill(command)) => command.abort(),
            None => self.is_next_due |= number == NEXT && !self.is_stopped,
        }
    }

    /// Runs the command until it waits for the world, and sends its calls.
    pub(crate) fn advance(
        &mut self,
        world: &mut World,
        clients: &mut Clients,
        txns: Option<&Txns>,
    ) -> Result<(), Violation> {
        if std::mem::take(&mut self.is_next_due) {
            self.start(world);
        }
        let ended = self.port.poll(world, &mut self.commands);
        for order in self.port.take_orders() {
            self.carry_out(world, clients, txns, order);
        }
        match ended {
            None => return Ok(()),
            Some(Ok(Ok(restored))) => {
                self.record(world, clients, &restored);
                txns.zip(restored.ts)
                    .into_iter()
                    .for_each(|(txns, ts)| txns.record_backup(ts, &restored.pairs));
            }
            Some(Ok(Err(
                error
                @ (Error::Port(_) | Error::Silent(_) | Error::NoCut { .. } | Error::SnapshotLost { .. }),
            ))) => {
                world.note(format_args!("the backup fails: {error:?}"));
            }
            Some(Ok(Err(error))) => return Err(Violation::Backup(format!("{error:?}"))),
            Some(Err(Aborted)) => world.note(format_args!("the backup is killed")),
        }
        let pause = self.rng.skewed(Duration::from_millis(50), Duration::from_secs(3));
        world.alarm(world.now() + pause, Alarm::Backup(NEXT));
        Ok(())
    }

    fn start(&mut self, world: &mut World) {
        let is_per_region =
            self.shortcut.map_or_else(|| self.rng.happens(200), |it| it == Shortcut::NoInstant);
        let options = CreateOptions {
            origin: Origin::default(),
            now: WallTime(world.now().0 / 1_000_000),
            guarantee: if is_per_region { Guarantee::PerRegion } else { Guarantee::OneInstant },
            // A slow backup meets more faults while it reads.
            bytes_per_second: self.rng.pick(&[0, 500, 5_000]),
            is_full: self.rng.happens(100),
        };
        world.note(format_args!("a backup begins: {options:?}"));
        let (command, handle) =
            abortable(take_and_restore(Rc::clone(&self.port), self.objects.clone(), options));
        self.commands.push(command.boxed_local());
        if self.rng.happens(300) {
            let life = self.rng.skewed(Duration::from_millis(1), Duration::from_secs(2));
            self.remind(world, life, Reminder::Kill(handle));
        }
    }

    fn carry_out(&mut self, world: &mut World, clients: &mut Clients, txns: Option<&Txns>, order: Order) {
        let (store_id, mut body, caller) = match order {
            Order::Sleep(time, sleeper) => return self.remind(world, time, Reminder::Wake(sleeper)),
            Order::Settle(caller) => {
                match txns {
                    Some(txns) => txns.settle(world, caller),
                    None => drop(caller.send(None)),
                }
                return world.alarm(world.now(), Alarm::Backup(POLL));
            }
            Order::Call(store_id, body, caller) => (store_id, *body, caller),
        };
        let mut time_point = || clients.history_mut().time_point(instant(world.now()));
        if let CallBody::Cut(step, cut_id) = body {
            match step {
                CutStep::Confirm => {
                    _ = self.cut_times.entry(cut_id).or_insert_with(|| CutTimes {
                        confirmed: [time_point(), time_point()],
                        released: None,
                    })
                }
                CutStep::Release => self
                    .cut_times
                    .get_mut(&cut_id)
                    .into_iter()
                    .for_each(|cut_times| _ = cut_times.released.get_or_insert_with(&mut time_point)),
                // A command drops its cut last.
                CutStep::Discard => self.last_id = cut_id,
                CutStep::Hold(_) if self.has_short_holds => {
                    body = CallBody::Cut(CutStep::Hold(CutStep::HOLD_MIN), cut_id)
                }
                CutStep::Look | CutStep::Hold(_) | CutStep::Snapshot => {}
            }
        }
        if let Some(host) = world.host_of(store_id) {
            self.calls.insert(world.call(Site::Backup, host, body), caller);
        }
    }

    fn remind(&mut self, world: &mut World, after: Duration, reminder: Reminder) {
        self.last_alarm += 1;
        self.alarms.insert(self.last_alarm, reminder);
        world.alarm(world.now() + after, Alarm::Backup(self.last_alarm));
    }

    fn record(&mut self, world: &mut World, clients: &mut Clients, restored: &Restored) {
        world.note(format_args!("the backup of cut {} has {} keys", self.last_id, restored.pairs.len()));
        let CutTimes { confirmed: [from, instant], released } = self.cut_times[&self.last_id];
        let claims_instant = restored.guarantee == Guarantee::OneInstant || self.shortcut.is_some();
        let to = released.filter(|_| !claims_instant).unwrap_or(instant);
        for key in clients.keys() {
            let value = restored.pairs.get(&key).map(|pair| pair.value.to_vec());
            clients.history_mut().record_get(NAME, &key, value, from, to);
        }
        self.restored_count += 1;
    }
}

async fn take_and_restore(
    port: Rc<Port>,
    objects: MemObjects,
    options: CreateOptions,
) -> backup::Result<Restored> {
    let (repository, progress, target) =
        (Repository::new(objects), Progress::default(), MemCluster::default());
    let id = repository.create(&*port, &options, &progress).await?.manifest.id;
    let retention = Retention { last_count: Some(1), ..Retention::default() };
    repository.prune(&repository.plan_pruning(retention, &progress).await?).await?;
    let options = RestoreOptions { id: Some(id), region_bytes: u64::MAX, ..RestoreOptions::default() };
    let restore = repository.restore(&target, options).await?;
    restore.run(&restore.facts(false, &progress).await?, &progress).await?;
    let manifest = restore.manifest;
    let ts = manifest.timestamp.and_then(|text| text.parse().ok()).map(Timestamp);
    Ok(Restored { guarantee: manifest.guarantee, ts, pairs: target.pairs.take() })
}
