//! The check of a run's answers: every written key is read back, and each key's history must be linearizable.
//!
//! # Caveats
//!
//! A write that is lost shows only if some read comes before the next write of its key. Nothing else may write the keys
//! meanwhile.

mod log;

use std::{cell::RefCell, rc::Rc};

use check::history::Violation;
use client::core::{Reply, Work};
use futures::{StreamExt, stream};
use serde::{Deserialize, Serialize};
use tokio::{sync::Notify, task::yield_now};

use self::log::Log;
pub(crate) use self::log::STAMP_BYTES;
use crate::{
    limits::{BULK_CONCURRENCY, CLUSTER_WAIT_MAX, HISTORY_LEN_MAX},
    target::Target,
    wait::poll_for,
};

/// The number of keys after which the check lets a signal through.
const KEYS_PER_YIELD: usize = 1_024;

/// The result of `--verify`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Verification {
    /// Requests on single keys. A batch or a scan counts for each of its keys.
    pub(crate) request_count: u64,
    pub(crate) acknowledged_write_count: u64,
    pub(crate) undetermined_write_count: u64,
    pub(crate) key_count: u64,
    pub(crate) read_back_count: u64,
    /// The error with which the reading back has ended early.
    pub(crate) read_back_error: Option<String>,
    /// Keys for which the search has reached its limit.
    pub(crate) undecided_key_count: u64,
    /// Keys whose history is not linearizable.
    pub(crate) wrong_key_count: u64,
    /// The first of them.
    pub(crate) wrong_key: Option<String>,
    /// The fewest requests that show it, one on each line.
    pub(crate) smallest_history: Vec<String>,
    /// True if the load has ended early, because the history had no more room.
    pub(crate) is_history_full: bool,
}

/// A target that can record all requests. It then gives each write a value of its own.
#[derive(Clone)]
pub(crate) struct Recording<T> {
    target: T,
    history: Option<Rc<(RefCell<Log>, Notify)>>,
}

impl<T: Target> Target for Recording<T> {
    fn client(&self) -> Option<&client::Client> {
        self.target.client()
    }

    async fn execute(&self, mut work: Work) -> client::Result<Reply> {
        let call = self.history.as_deref().map(|(log, _)| Box::new(log.borrow_mut().call(&mut work)));
        let result = self.target.execute(work).await;
        if let (Some((log, full)), Some(call)) = (self.history.as_deref(), call) {
            log.borrow_mut().reply(*call, &result);
            if log.borrow().len() >= HISTORY_LEN_MAX {
                full.notify_one();
            }
        }
        result
    }
}

impl<T: Target> Recording<T> {
    /// Returns a target that records if `is_on`. With `may_have_keys`, a key may have one unknown value at first.
    pub(crate) fn new(target: T, is_on: bool, may_have_keys: bool) -> Recording<T> {
        Recording {
            target,
            history: is_on.then(|| Rc::new((RefCell::new(Log::new(may_have_keys)), Notify::new()))),
        }
    }

    /// Lets the times of the history count from this moment, which is the start of the run.
    pub(crate) fn mark_start(&self) {
        self.history.iter().for_each(|history| history.0.borrow_mut().mark_start());
    }

    /// Waits until the history has no more room.
    pub(crate) async fn until_full(&self) {
        match self.history.as_deref() {
            Some((_, full)) => full.notified().await,
            None => std::future::pending().await,
        }
    }

    /// Reads every written key in batches of `batch_keys`, and checks all histories.
    pub(crate) async fn verify(&self, batch_keys: usize) -> Option<Verification> {
        let (log, _) = self.history.as_deref()?;
        let is_history_full = log.borrow().len() >= HISTORY_LEN_MAX;
        let mut result = Verification { is_history_full, ..Verification::default() };
        let keys = log.borrow().written_keys();
        let read = async |keys: &[bytes::Bytes]| {
            let attempt = async || Ok(self.execute(Work::BatchGet { keys: keys.to_vec() }).await?);
            poll_for(CLUSTER_WAIT_MAX, attempt).await.map(|_| keys.len() as u64)
        };
        let mut reads = stream::iter(keys.chunks(batch_keys).map(read)).buffer_unordered(BULK_CONCURRENCY);
        while result.read_back_error.is_none()
            && let Some(count) = reads.next().await
        {
            match count {
                Ok(count) => result.read_back_count += count,
                Err(error) => result.read_back_error = Some(error.to_string()),
            }
        }
        drop(reads);
        check(log.replace(Log::new(false)), &mut result).await;
        Some(result)
    }
}

async fn check(mut log: Log, result: &mut Verification) {
    result.request_count = log.len();
    (result.acknowledged_write_count, result.undetermined_write_count) = log.write_counts();
    for (at, (key, history)) in log.histories().enumerate() {
        result.key_count += 1;
        match history.check() {
            Ok(_) => {}
            Err(Violation::Undecided { .. }) => result.undecided_key_count += 1,
            Err(Violation::NotLinearizable(_)) => {
                result.wrong_key_count += 1;
                if result.wrong_key.is_none() {
                    result.wrong_key = Some(key.escape_ascii().to_string());
                    result.smallest_history =
                        history.smallest_violation(key).iter().map(ToString::to_string).collect();
                }
            }
        }
        if at.is_multiple_of(KEYS_PER_YIELD) {
            yield_now().await;
        }
    }
}

#[cfg(test)]
mod tests;
