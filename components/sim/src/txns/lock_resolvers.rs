//! The lock resolver of each simulated process. It begins and ends with its process, and does not run while that is paused.
//!
//! Before versions may go, the simulator asks the primaries for all statuses, which must be those that clients were told.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::poll_fn,
    rc::Rc,
    task::Poll,
    time::Duration,
};

use client::core::txn::{
    Cluster,
    lock_resolver::{self, Failure, OwnStore},
};
use futures::{future::join, task::AtomicWaker};
use placement::MoveSafePoints;
use store::Store;
use types::{
    ClusterSettings, KeyRange, RegionId, WallTime,
    txn::{CheckStatus, Lock, SafePoints, Status, Timestamp, TxnCommand, TxnOutcome},
};

use super::{Shared, client::SimClient, deletions};
use crate::world::{HostId, KnownSettings, World};

/// The lock resolvers, by machine and its number of starts.
#[derive(Default)]
pub(super) struct LockResolvers(BTreeMap<(HostId, u64), Rc<Switch>>);

#[derive(Default)]
struct Switch {
    is_paused: Cell<bool>,
    has_ended: Cell<bool>,
    waker: AtomicWaker,
}

struct Process {
    store: Store,
    settings: KnownSettings,
    client: SimClient,
    shared: Rc<Shared>,
    last_points: RefCell<SafePoints>,
}

impl LockResolvers {
    /// Lets the lock resolvers share the state of their processes.
    pub(super) fn follow(&mut self, world: &World, shared: &Rc<Shared>) {
        self.0.retain(|&(host, generation), switch| {
            let has_ended =
                world.store(host).is_none() || world.generation(host) != generation || shared.is_swept.get();
            let is_paused = !world.is_awake(host);
            switch.has_ended.set(has_ended);
            if switch.is_paused.replace(is_paused) != is_paused || has_ended {
                switch.waker.wake();
            }
            !has_ended
        });
        for host in world.hosts().filter(|host| world.is_awake(*host) && !shared.is_swept.get()) {
            let Some((store, settings)) = world.store(host).zip(world.settings(host)) else { continue };
            self.0.entry((host, world.generation(host))).or_insert_with(|| {
                let (client, _) = SimClient::new(shared, &Rc::default(), u64::MAX);
                let (store, last_points) = (store.clone(), RefCell::default());
                Process { store, settings, client, shared: Rc::clone(shared), last_points }.start()
            });
        }
    }
}

impl Process {
    fn start(self) -> Rc<Switch> {
        let (shared, switch) = (Rc::clone(&self.shared), Rc::<Switch>::default());
        let own = Rc::clone(&switch);
        let mut work = Box::pin(async move {
            let deletions = deletions::delete(&self.store, &self.client, &self.shared);
            join(lock_resolver::run(&self, KeyRange::ALL), deletions).await;
        });
        shared.spawn(poll_fn(move |context| {
            own.waker.register(context.waker());
            match (own.has_ended.get(), own.is_paused.get()) {
                (true, _) => Poll::Ready(()),
                (false, true) => Poll::Pending,
                (false, false) => work.as_mut().poll(context),
            }
        }));
        switch
    }

    async fn record_statuses(&self, up_to: Timestamp) -> Option<()> {
        loop {
            let Some((start_ts, primary)) = self.shared.book.borrow().find_open(up_to) else {
                return Some(());
            };
            let request = CheckStatus {
                primary,
                start_ts,
                current_ts: Timestamp::MAX,
                rolls_back_absent: true,
                ..CheckStatus::default()
            };
            let TxnOutcome::Status(status) =
                self.client.send(TxnCommand::CheckStatus(request)).await?.pop()?
            else {
                return None;
            };
            let commit_ts = match status {
                Status::Committed(commit_ts) => commit_ts,
                Status::RolledBack | Status::Expired | Status::Abandoned => Timestamp::ZERO,
                Status::Locked { .. } | Status::Unlocked | Status::NotLocked => return None,
            };
            self.shared.book.borrow_mut().on_status(start_ts, commit_ts);
        }
    }
}

impl OwnStore for Process {
    type Client = SimClient;

    async fn client(&self) -> Result<&SimClient, Failure> {
        Ok(&self.client)
    }

    async fn sleep(&self, time: Duration) {
        self.client.sleep(time).await;
    }

    fn wall(&self) -> WallTime {
        self.store.now().wall
    }

    fn are_timestamps_ahead(&self) -> bool {
        self.store.newest_timestamp().time() > self.wall()
    }

    async fn find_locks(&self, range: KeyRange) -> Result<(Vec<Lock>, Option<KeyRange>), Failure> {
        let (mut locks, rest) = self.store.find_locks(&range)?;
        // A real page holds a mebibyte, which no run has.
        let next = locks.drain(locks.len().min(2)..).next();
        Ok((locks, next.map(|lock| KeyRange::new(lock.key, range.end_key)).or(rest)))
    }

    fn settings_if_leading(&self) -> Option<ClusterSettings> {
        self.store
            .region(RegionId::PLACEMENT)
            .filter(|group| crate::status::is_leader(group) && self.store.check_time_for_timestamps().is_ok())
            .map(|_| self.settings.lock().clone())
    }

    /// The faulty client commits secondaries before their primaries, which breaks what a push promises to any reader.
    fn is_watched(&self, lock: &Lock) -> bool {
        self.store.is_in_feed(&lock.key) && !self.shared.book.borrow().faulty.contains(&lock.start_ts)
    }

    fn on_pushed(&self, lock: &Lock, ts: Timestamp) {
        self.store.on_pushed(lock, ts);
    }

    async fn move_safe_points(&self, txn: Timestamp, gc: Timestamp) -> Result<SafePoints, Failure> {
        self.record_statuses(gc).await.ok_or("a status is not known")?;
        let new = self
            .client
            .request(MoveSafePoints { txn, gc, ..MoveSafePoints::default() })
            .await
            .ok_or("no answer")?;
        let old = self.last_points.replace(new.clone());
        // A placement leader that has been replaced knows older safe points, and moves none.
        let is_moved = new.gc > old.gc || new.txn > old.txn;
        if new.gc > new.txn || (is_moved && (new.txn < old.txn || new.gc < old.gc)) {
            self.shared.book.borrow_mut().fail(format!("T24: the safe points go from {old:?} to {new:?}"));
        }
        Ok(new)
    }
}
