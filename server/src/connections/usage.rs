//! The activity of one connection, and the memory of its host and of its store.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use store::{Account, Ledger};
use tokio::sync::watch;

/// The state that a connection's calls share with the table of connections.
pub(crate) struct Usage {
    pub(crate) host: Arc<HostMemory>,
    /// The number of connections that its host had when it came.
    pub(crate) earlier_count: usize,
    /// Its requests for keys that have no answer yet.
    pub(crate) pending_count: AtomicUsize,
    /// Its calls whose response has not begun. An open stream is none of them: a leaked client keeps its streams.
    call_count: AtomicUsize,
    used_at: Mutex<Instant>,
    is_evicted: watch::Sender<bool>,
}

/// A call whose response has not begun, until this is dropped.
pub(crate) struct OpenCall(Arc<Usage>);

/// The memory of all connections from one IP address.
#[derive(Default)]
pub(crate) struct HostMemory {
    request_bytes: AtomicU64,
    answer_bytes: AtomicU64,
    /// Its streams that wait for memory. Each may have a full window of unread bytes.
    pub(crate) stalled_count: AtomicU64,
    /// The last time at which its part had no room for a request.
    pub(crate) shortage: LastTime,
}

/// The memory that all connections share.
#[derive(Default)]
pub(crate) struct StoreMemory {
    /// It is set once the store runs. Before that, requests are small.
    pub(crate) ledger: OnceLock<Arc<Ledger>>,
    /// The last time at which the ledger had no room for a request.
    pub(crate) shortage: LastTime,
}

/// The last time at which something has happened.
#[derive(Default)]
pub(crate) struct LastTime(Mutex<Option<tokio::time::Instant>>);

impl Usage {
    pub(crate) fn new(host: Arc<HostMemory>, earlier_count: usize) -> Arc<Usage> {
        Arc::new(Usage {
            host,
            earlier_count,
            pending_count: AtomicUsize::new(0),
            call_count: AtomicUsize::new(0),
            used_at: Mutex::new(Instant::now()),
            is_evicted: watch::Sender::new(false),
        })
    }

    pub(crate) fn begin_call(self: &Arc<Self>) -> OpenCall {
        self.call_count.fetch_add(1, Ordering::AcqRel);
        OpenCall(Arc::clone(self))
    }

    /// Notes that a part of an answer leaves.
    pub(crate) fn on_answer(&self) {
        *self.used_at.lock() = Instant::now();
    }

    /// Returns whether the client waits for an answer.
    pub(crate) fn is_busy(&self) -> bool {
        self.call_count.load(Ordering::Acquire) + self.pending_count.load(Ordering::Acquire) > 0
    }

    /// Returns the time since the last answer; `None` while the connection is busy.
    pub(super) fn idle_for(&self, now: Instant) -> Option<Duration> {
        (!self.is_busy()).then(|| now.saturating_duration_since(*self.used_at.lock()))
    }

    pub(super) fn evict(&self) {
        self.is_evicted.send_replace(true);
    }

    /// Returns when the connection must close, because another one has got its place.
    pub(crate) fn evicted(&self) -> impl Future<Output = ()> + use<> {
        let mut is_evicted = self.is_evicted.subscribe();
        async move { drop(is_evicted.wait_for(|is| *is).await) }
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.0.call_count.fetch_sub(1, Ordering::AcqRel);
    }
}

impl LastTime {
    pub(crate) fn note(&self) {
        *self.0.lock() = Some(tokio::time::Instant::now());
    }

    pub(crate) fn is_within(&self, time: Duration) -> bool {
        self.0.lock().is_some_and(|at| at.elapsed() < time)
    }
}

impl HostMemory {
    /// Returns the bytes that the host has reserved in one of the two accounts that connections use.
    pub(crate) fn reserved(&self, account: Account) -> &AtomicU64 {
        if account == Account::Requests { &self.request_bytes } else { &self.answer_bytes }
    }

    pub(super) fn reserved_bytes(&self) -> u64 {
        self.request_bytes.load(Ordering::Acquire) + self.answer_bytes.load(Ordering::Acquire)
    }
}
