//! Load from several concurrent clients, whose history must be linearizable.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use check::history::{Client as Who, History, Outcome, Request};
use client::Client;
use tokio::task::JoinHandle;

/// Clients that put and get a few keys until they are stopped.
pub struct Load {
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<()>>,
}

struct Shared {
    client: Client,
    keys: Vec<String>,
    history: Mutex<History>,
    started: Instant,
    is_stopping: AtomicBool,
    /// True if the clients begin no new writes.
    is_read_only: AtomicBool,
    next_value: AtomicU64,
    done: AtomicU64,
    failed: AtomicU64,
    undetermined: AtomicU64,
    first_failure: Mutex<Option<String>>,
    /// The last successful write, and the longest time between two of them, over all clients.
    last_success: Mutex<(Instant, Duration)>,
}

/// The results of a load.
#[derive(Clone, Debug)]
pub struct Tally {
    /// Requests with a result.
    pub done: u64,
    /// Requests that did not happen.
    pub failed: u64,
    /// The reason of the first failure.
    pub first_failure: Option<String>,
    /// Writes that may have happened.
    pub undetermined: u64,
    /// The longest time in which no write of any client succeeded.
    pub longest_gap: Duration,
}

impl Load {
    /// Starts `count` clients that use `keys` different keys.
    #[must_use]
    pub fn start(client: Client, count: u64, keys: u64) -> Load {
        Load::over(client, count, (0..keys).map(|key| format!("key-{key}")).collect())
    }

    /// Starts `count` clients that use these keys.
    #[must_use]
    pub fn over(client: Client, count: u64, keys: Vec<String>) -> Load {
        let shared = Arc::new(Shared {
            client,
            keys,
            history: Mutex::new(History::new()),
            started: Instant::now(),
            is_stopping: AtomicBool::new(false),
            is_read_only: AtomicBool::new(false),
            next_value: AtomicU64::new(1),
            done: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            undetermined: AtomicU64::new(0),
            first_failure: Mutex::new(None),
            last_success: Mutex::new((Instant::now(), Duration::ZERO)),
        });
        let clients = (0..count).map(|id| tokio::spawn(drive(Arc::clone(&shared), id))).collect();
        Load { shared, clients }
    }

    /// Returns the number of requests with a result so far.
    #[must_use]
    pub fn done(&self) -> u64 {
        self.shared.done.load(Ordering::Relaxed)
    }

    /// Returns the number of writes so far that may have happened.
    #[must_use]
    pub fn undetermined(&self) -> u64 {
        self.shared.undetermined.load(Ordering::Relaxed)
    }

    /// Lets the load run until this many more requests are done.
    pub async fn run_for(&self, requests: u64) -> Result<()> {
        let goal = self.shared.done.load(Ordering::Relaxed) + requests;
        crate::eventually("the load to go on", Duration::from_secs(60), async || {
            let done = self.shared.done.load(Ordering::Relaxed);
            ensure!(done >= goal, "{} requests are missing", goal - done);
            Ok(())
        })
        .await
    }

    /// Sets whether the clients only read, so that no new write hides the outcome of the earlier ones.
    pub fn set_read_only(&self, is_read_only: bool) {
        self.shared.is_read_only.store(is_read_only, Ordering::Relaxed);
    }

    /// Stops the clients, reads every key once more, and checks the whole history.
    pub async fn finish(self) -> Result<Tally> {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.await.context("a client panicked")?;
        }
        let shared = &self.shared;
        for key in 0..shared.keys.len() as u64 {
            crate::eventually("the last reads", Duration::from_secs(60), async || {
                let read = operate(shared, u64::MAX, key, Request::Get).await;
                ensure!(read, "{} cannot be read", shared.keys[usize::try_from(key)?]);
                Ok(())
            })
            .await?;
        }
        let history = self.shared.history.lock().expect("no client panics under the lock");
        let summary = history.check()?;
        ensure!(summary.determined_count > 0, "nothing was checked");
        Ok(Tally {
            done: self.shared.done.load(Ordering::Relaxed),
            failed: self.shared.failed.load(Ordering::Relaxed),
            first_failure: shared.first_failure.lock().expect("no client panics under the lock").clone(),
            undetermined: self.shared.undetermined.load(Ordering::Relaxed),
            longest_gap: self.shared.last_success.lock().expect("no client panics under the lock").1,
        })
    }
}

async fn drive(shared: Arc<Shared>, id: u64) {
    let keys = shared.keys.len() as u64;
    let mut number = id;
    while !shared.is_stopping.load(Ordering::Relaxed) {
        // Each client follows a fixed sequence of keys with three writes to each read. Their interleaving depends on
        // the timing.
        number = number.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let key = (number >> 33) % keys;
        let is_read = (number >> 20).is_multiple_of(4) || shared.is_read_only.load(Ordering::Relaxed);
        let request = if is_read {
            Request::Get
        } else {
            let value = shared.next_value.fetch_add(1, Ordering::Relaxed);
            Request::Put { value: value.to_be_bytes().to_vec() }
        };
        operate(&shared, id, key, request).await;
    }
}

/// Carries out and records one request. Returns whether it has a result.
async fn operate(shared: &Shared, id: u64, key: u64, request: Request) -> bool {
    let name = shared.keys[usize::try_from(key).expect("keys are few")].clone();
    let is_write = request != Request::Get;
    let now = || types::Instant(u64::try_from(shared.started.elapsed().as_nanos()).unwrap_or(u64::MAX));
    let call = {
        let mut history = shared.history.lock().expect("no client panics under the lock");
        history.call(Who(id), name.as_bytes(), request.clone(), now())
    };
    let result = match request {
        Request::Put { value } => shared.client.put(name, value).await.map(|()| Outcome::Done),
        Request::Get | Request::Delete | Request::CompareAndSwap { .. } => shared
            .client
            .get(name)
            .await
            .map(|value: Option<Bytes>| Outcome::Value(value.map(|value| value.to_vec()))),
    };
    let (outcome, counter) = match result {
        Ok(outcome) => (outcome, &shared.done),
        Err(error) if error.is_undetermined() => (Outcome::Undetermined, &shared.undetermined),
        Err(error) => {
            let mut first = shared.first_failure.lock().expect("no client panics under the lock");
            first.get_or_insert_with(|| format!("{:?} after the start: {error:?}", shared.started.elapsed()));
            (Outcome::Failed, &shared.failed)
        }
    };
    counter.fetch_add(1, Ordering::Relaxed);
    if is_write && outcome == Outcome::Done {
        let mut last = shared.last_success.lock().expect("no client panics under the lock");
        last.1 = last.1.max(last.0.elapsed());
        last.0 = Instant::now();
    }
    let is_answered = !matches!(outcome, Outcome::Failed | Outcome::Undetermined);
    shared.history.lock().expect("no client panics under the lock").reply(call, outcome, now());
    is_answered
}
