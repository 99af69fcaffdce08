//! The reads of a transaction, and the writes that it keeps until its commit.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use types::{
    Instant, KeyMode, KeyRange, Scan,
    memcomparable::{decode_in_place, encode_key, encode_range, next_key},
    txn::{
        Guard, Heartbeat, KeyError, KeyState, LockKeys, Locking, Mutation, MutationKind, ReadAt, Targets,
        Timestamp, TxnAnswer, TxnCommand, TxnOutcome, TxnQuery, TxnScan, Unlock,
    },
};

use super::{
    Cluster, OTHER_KIND, Retries, TxnError, TxnResult, error_of, millis, read, resolve::resolve, write_one,
};
use crate::limits::{LOCK_TTL, LOCK_WAIT, PAGE_BYTES, PAIRS_MAX, REQUEST_TIMEOUT};

/// The options of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TxnOptions {
    pub commit_mode: CommitMode,
    /// The timestamp of the snapshot. `None`: a new one.
    pub start_ts: Option<Timestamp>,
    /// The number of the keyspace, in a cluster that has keyspaces. `None`: keys begin with their kind and keyspace.
    pub keyspace: Option<u32>,
    /// The longest wait for other transactions' locks, and the time for which `transact` repeats after conflicts.
    pub timeout: Duration,
    /// The time within which a region may choose the commit timestamp. After it the commit takes two phases.
    pub commit_window: Duration,
    /// True if a commit returns only when its locks are gone. A program that ends at once should set it.
    pub awaits_cleanup: bool,
}

/// The fastest way of committing that a transaction may take. Each falls back to the slower ones by itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum CommitMode {
    /// Two round trips: all locks, then the primary's commit.
    TwoPhase,
    /// One round trip. The locks go in the background.
    Async,
    /// One round trip without locks, if one region has all keys.
    #[default]
    OnePhase,
}

/// A transaction with snapshot isolation. It reads the state at its start, and its own writes. Nobody sees these before
/// [`Transaction::commit`], which fails if another transaction has written one of their keys meanwhile. Dropping it rolls it back.
pub struct Transaction<C: Cluster> {
    pub(super) cluster: C,
    pub(super) options: TxnOptions,
    pub(super) start_ts: Timestamp,
    began: Instant,
    /// True if the application has asked for the commit before the start timestamp was taken.
    pub(crate) is_one_call: bool,
    /// The bytes before each key of the application.
    prefix: Bytes,
    /// By stored key.
    pub(super) mutations: BTreeMap<Bytes, Mutation>,
    /// The first key with a pessimistic lock, and the timestamp of the last one.
    pub(super) locking: Option<(Bytes, Timestamp)>,
    heart: Option<C::Heart>,
    /// Transactions whose locks reads pass.
    passed: Vec<Timestamp>,
    /// The error after which the transaction cannot commit.
    pub(super) failure: Option<TxnError>,
}

impl Default for TxnOptions {
    fn default() -> TxnOptions {
        TxnOptions {
            commit_mode: CommitMode::default(),
            start_ts: None,
            keyspace: Some(0),
            timeout: REQUEST_TIMEOUT,
            commit_window: Duration::from_secs(2),
            awaits_cleanup: false,
        }
    }
}

impl<C: Cluster> Transaction<C> {
    pub async fn begin(cluster: C, options: TxnOptions) -> TxnResult<Transaction<C>> {
        let start_ts = match options.start_ts {
            Some(start_ts) => start_ts,
            None => cluster.timestamp().await?,
        };
        let prefix = match options.keyspace.filter(|_| cluster.has_keyspaces()).map(u32::to_be_bytes) {
            Some([0, high, middle, low]) => Bytes::copy_from_slice(&[KeyMode::TXN_PREFIX, high, middle, low]),
            Some(_) => {
                return Err(KeyError::Abort("the number of a keyspace has at most 24 bits".to_owned()).into());
            }
            None => Bytes::new(),
        };
        let (began, mutations, passed) = (cluster.now(), BTreeMap::new(), Vec::new());
        Ok(Transaction {
            cluster,
            options,
            start_ts,
            began,
            is_one_call: false,
            prefix,
            mutations,
            locking: None,
            heart: None,
            passed,
            failure: None,
        })
    }

    #[must_use]
    pub fn start_ts(&self) -> Timestamp {
        self.start_ts
    }

    /// Returns whether a request has failed because of another transaction, so that only a new one can go on.
    #[must_use]
    pub fn has_conflict(&self) -> bool {
        matches!(self.failure, Some(TxnError::Conflict(_)))
    }

    /// Returns the value of a key, or `None` if it does not exist.
    pub async fn get(&mut self, key: impl Into<Bytes>) -> TxnResult<Option<Bytes>> {
        Ok(self.batch_get([key.into()]).await?.pop().map(|(_, value)| value))
    }

    /// Returns the pairs of those keys that exist, in order of the keys.
    pub async fn batch_get(
        &mut self,
        keys: impl IntoIterator<Item = impl Into<Bytes>>,
    ) -> TxnResult<Vec<(Bytes, Bytes)>> {
        let keys: Vec<_> = keys.into_iter().map(|key| self.stored(&key.into())).collect();
        let (own, others): (Vec<_>, _) = keys.into_iter().partition(|key| self.own_value(key).is_some());
        let read = self.read_keys(others).await;
        let mut pairs = self.checked(read)?;
        pairs.extend(own.into_iter().filter_map(|key| self.own_value(&key)?.map(|value| (key, value))));
        Ok(pairs.into_iter().map(|(key, value)| (self.plain(key), value)).collect())
    }

    /// Returns the first `limit` pairs of a range, in order of the keys.
    pub async fn scan(&mut self, range: KeyRange, limit: u32) -> TxnResult<Vec<(Bytes, Bytes)>> {
        self.scan_with(Scan { range, limit, is_key_only: false, is_reverse: false }).await
    }

    /// Returns the last `limit` pairs of a range, the last one first.
    pub async fn scan_reverse(&mut self, range: KeyRange, limit: u32) -> TxnResult<Vec<(Bytes, Bytes)>> {
        self.scan_with(Scan { range, limit, is_key_only: false, is_reverse: true }).await
    }

    /// Returns the first `limit` keys of a range, in order.
    pub async fn scan_keys(&mut self, range: KeyRange, limit: u32) -> TxnResult<Vec<Bytes>> {
        let pairs = self.scan_with(Scan { range, limit, is_key_only: true, is_reverse: false }).await?;
        Ok(pairs.into_iter().map(|(key, _)| key).collect())
    }

    /// Locks a key until the transaction ends, and returns its newest value, which may be newer than the snapshot. It waits for
    /// other transactions, and a write of this key then has no conflict.
    pub async fn get_for_update(&mut self, key: impl Into<Bytes>) -> TxnResult<Option<Bytes>> {
        let key = self.stored(&key.into());
        let locked = self.lock(&key).await;
        let value = self.checked(locked)?;
        Ok(self.own_value(&key).unwrap_or(value))
    }

    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.change(&key.into(), MutationKind::Put, value.into());
    }

    /// Sets a key that must not exist: the commit fails if it does.
    pub fn insert(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        let key = key.into();
        let is_deleted = self.own_value(&self.stored(&key)) == Some(None);
        self.change(&key, if is_deleted { MutationKind::Put } else { MutationKind::Insert }, value.into());
    }

    pub fn delete(&mut self, key: impl Into<Bytes>) {
        self.change(&key.into(), MutationKind::Delete, Bytes::new());
    }

    /// Sets a key, or deletes it.
    pub fn set(&mut self, key: impl Into<Bytes>, value: Option<Bytes>) {
        match value {
            Some(value) => self.put(key, value),
            None => self.delete(key),
        }
    }

    /// Returns the life of new locks.
    pub(super) fn ttl_ms(&self) -> u64 {
        millis(self.cluster.now().since(self.began) + LOCK_TTL + self.cluster.queue_time_max())
    }

    pub(super) fn start_heart(&mut self, primary: &Bytes) {
        let first = Heartbeat { primary: primary.clone(), start_ts: self.start_ts, ttl_ms: self.ttl_ms() };
        self.heart.get_or_insert_with(|| self.cluster.start_heart(first));
    }

    /// Gives an error the application's keys, and keeps it for the commit.
    pub(super) fn checked<T>(&mut self, result: TxnResult<T>) -> TxnResult<T> {
        result.map_err(|mut error| {
            if let TxnError::Conflict(error) | TxnError::Refused(error) = &mut error {
                error.change_keys(&|key| *key = self.plain(key.clone()));
            }
            self.failure.insert(error).clone()
        })
    }

    fn change(&mut self, key: &[u8], kind: MutationKind, value: Bytes) {
        let mutation = self.mutation_of(self.stored(key));
        let keeps_check = mutation.kind == MutationKind::Insert && kind == MutationKind::Put;
        (mutation.kind, mutation.value) = (if keeps_check { MutationKind::Insert } else { kind }, value);
    }

    fn mutation_of(&mut self, key: Bytes) -> &mut Mutation {
        self.mutations.entry(key.clone()).or_insert_with(|| Mutation {
            kind: MutationKind::Keep,
            key,
            ..Mutation::default()
        })
    }

    /// Returns the state that this transaction has given a key, if it has written it.
    fn own_value(&self, key: &Bytes) -> Option<Option<Bytes>> {
        let mutation = self.mutations.get(key).filter(|mutation| mutation.kind != MutationKind::Keep)?;
        Some((mutation.kind != MutationKind::Delete).then(|| mutation.value.clone()))
    }

    async fn lock(&mut self, key: &Bytes) -> TxnResult<Option<Bytes>> {
        let (is_first, retries) = (self.locking.is_none(), Retries::new(&self.cluster, self.options.timeout));
        self.mutation_of(key.clone()).guard = Guard::Locked;
        loop {
            let for_update_ts = self.cluster.timestamp().await?;
            let primary = self.locking.take().map_or_else(|| key.clone(), |(primary, _)| primary);
            self.locking = Some((primary.clone(), for_update_ts));
            self.start_heart(&primary);
            let request = LockKeys {
                mutations: vec![Mutation { key: key.clone(), ..Mutation::default() }],
                primary,
                start_ts: self.start_ts,
                ttl_ms: self.ttl_ms(),
                for_update_ts,
                min_commit_ts: for_update_ts.next(),
                wait: LOCK_WAIT,
                is_first,
                wants_values: true,
                ..LockKeys::default()
            };
            let outcome = write_one(&self.cluster, TxnCommand::LockKeys(request)).await?;
            let error = if let TxnOutcome::Locking(Locking { result, .. }) = outcome {
                match result {
                    Ok(mut values) => return values.pop().ok_or(OTHER_KIND),
                    Err(error) => error.into(),
                }
            } else {
                error_of(outcome)
            };
            match error {
                _ if retries.is_over(&self.cluster) => return Err(error),
                TxnError::Conflict(KeyError::Conflict(_)) => {}
                // The store has waited already.
                TxnError::Conflict(KeyError::Locked(lock)) => {
                    drop(resolve(&self.cluster, vec![*lock], Timestamp::ZERO).await?)
                }
                TxnError::Conflict(_) | TxnError::Refused(_) | TxnError::Request(_) => return Err(error),
            }
        }
    }

    fn read_at(&self) -> ReadAt {
        ReadAt { ts: self.start_ts, passed: self.passed.clone(), ..ReadAt::default() }
    }

    async fn read_keys(&mut self, keys: Vec<Bytes>) -> TxnResult<BTreeMap<Bytes, Bytes>> {
        let found = self.find(keys).await?;
        self.settle(found).await
    }

    async fn find(&mut self, keys: Vec<Bytes>) -> TxnResult<Vec<(Bytes, KeyState)>> {
        let mut found = Vec::new();
        for (_, answer) in read(&self.cluster, TxnQuery::Get { at: self.read_at(), keys }).await? {
            let TxnAnswer::Pairs(pairs) = answer else { return Err(OTHER_KIND) };
            found.extend(pairs);
        }
        Ok(found)
    }

    /// Returns the values of keys that a read has found, some of them behind locks.
    async fn settle(&mut self, mut found: Vec<(Bytes, KeyState)>) -> TxnResult<BTreeMap<Bytes, Bytes>> {
        let (mut values, mut retries) = (BTreeMap::new(), Retries::new(&self.cluster, self.options.timeout));
        loop {
            let mut locks = Vec::new();
            for (key, found) in found.drain(..) {
                match found {
                    KeyState::Value { value, .. } => drop(values.insert(key, value)),
                    KeyState::Locked(lock) => locks.push(*lock),
                }
            }
            let Some(first) = locks.first().cloned() else { return Ok(values) };
            let keys = locks.iter().map(|lock| lock.key.clone()).collect();
            let resolved = resolve(&self.cluster, locks, self.start_ts).await?;
            self.passed.extend(resolved.passable);
            if !resolved.alive.is_empty() && !retries.pause(&self.cluster, self.start_ts).await {
                return Err(KeyError::Locked(Box::new(first)).into());
            }
            found = self.find(keys).await?;
        }
    }

    pub(crate) async fn scan_with(&mut self, scan: Scan) -> TxnResult<Vec<(Bytes, Bytes)>> {
        let Scan { range, limit, is_key_only, is_reverse } = scan;
        let whole = KeyRange::with_prefix(&self.prefix);
        let bound = |key: &Bytes, open: Bytes| {
            if key.is_empty() { open } else { [&self.prefix[..], key].concat().into() }
        };
        let mut range = KeyRange {
            start_key: bound(&range.start_key, whole.start_key),
            end_key: bound(&range.end_key, whole.end_key),
        };
        encode_range(&mut range);
        if range.is_empty() {
            return Ok(Vec::new());
        }
        let own = self.mutations.keys().filter(|key| range.contains_key(key));
        let own: Vec<_> = own.filter_map(|key| Some((key.clone(), self.own_value(key)?))).collect();
        // Each own deletion may hide a pair.
        let count = limit as usize + own.iter().filter(|(_, value)| value.is_none()).count();
        let read = self.read_range(range, count, is_key_only, is_reverse).await;
        let mut pairs = self.checked(read)?;
        for (key, value) in own {
            pairs.remove(&key);
            pairs.extend(value.map(|value| (key, value)));
        }
        let mut pairs: Vec<_> = pairs.into_iter().map(|(key, value)| (self.plain(key), value)).collect();
        if is_reverse {
            pairs.reverse();
        }
        pairs.truncate(limit as usize);
        Ok(pairs)
    }

    async fn read_range(
        &mut self,
        mut range: KeyRange,
        count: usize,
        is_key_only: bool,
        is_reverse: bool,
    ) -> TxnResult<BTreeMap<Bytes, Bytes>> {
        // The first page is small, because the size of the pairs is not known.
        let (mut pairs, mut page_max) = (BTreeMap::new(), 16);
        while pairs.len() < count {
            let limit = u32::try_from(count - pairs.len()).unwrap_or(u32::MAX).min(page_max);
            let scan =
                TxnScan { at: self.read_at(), ranges: vec![range.clone()], limit, is_key_only, is_reverse };
            let Some((region, answer)) = read(&self.cluster, TxnQuery::Scan(scan)).await?.pop() else {
                break;
            };
            let size_bytes = answer.size_bytes();
            let TxnAnswer::Pairs(page) = answer else { return Err(OTHER_KIND) };
            if let Some(fitting) = (PAGE_BYTES * page.len()).checked_div(size_bytes) {
                page_max = u32::try_from(fitting).unwrap_or(u32::MAX).clamp(1, PAIRS_MAX);
            }
            let last = page.last().filter(|_| page.len() >= limit as usize).map(|(key, _)| key);
            let bound = if is_reverse { &mut range.end_key } else { &mut range.start_key };
            *bound = match (last, is_reverse) {
                (Some(last), true) => last.clone(),
                (Some(last), false) => next_key(last),
                (None, true) => region.start_key,
                (None, false) => region.end_key,
            };
            let is_over = bound.is_empty();
            // A key behind a lock has come with its value, and a slice of that answer would keep all of it in memory.
            pairs.extend(self.settle(page).await?.into_iter().map(|(key, value)| {
                if is_key_only && !value.is_empty() {
                    (Bytes::copy_from_slice(&key), Bytes::new())
                } else {
                    (key, value)
                }
            }));
            if is_over {
                break;
            }
        }
        Ok(pairs)
    }

    fn stored(&self, key: &[u8]) -> Bytes {
        if self.prefix.is_empty() { encode_key(key) } else { encode_key(&[&self.prefix, key].concat()) }
    }

    fn plain(&self, mut key: Bytes) -> Bytes {
        decode_in_place(&mut key);
        if key.starts_with(&self.prefix) { key.slice(self.prefix.len()..) } else { key }
    }
}

impl<C: Cluster> Drop for Transaction<C> {
    fn drop(&mut self) {
        if let Some((_, for_update_ts)) = self.locking {
            let locked = self.mutations.values().filter(|mutation| mutation.guard == Guard::Locked);
            let targets = Targets::Keys(locked.map(|mutation| mutation.key.clone()).collect());
            self.cluster.detach(TxnCommand::Unlock(Unlock {
                targets,
                start_ts: self.start_ts,
                for_update_ts,
            }));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use types::{
        Answer, Outcome,
        txn::{Lock, Status},
    };

    use super::*;
    use crate::core::{
        Reply, Work,
        txn::{TxnWork, fake::Fake},
    };

    /// A cluster with one key, which has the lock of a committed transaction.
    struct LeftLock;

    impl Fake for LeftLock {
        fn latest_ts(&self) -> Timestamp {
            Timestamp(20)
        }

        fn answer(&self, work: Work) -> crate::Result<Reply> {
            let key = encode_key(b"k");
            let lock = Lock { key: key.clone(), primary: encode_key(b"p"), ..Lock::default() };
            let found = |state| Reply::Read(Answer::Txn(TxnAnswer::Pairs(vec![(key, state)])));
            let written = |outcome| Reply::Written(Outcome::Txn(Box::new(outcome)));
            let Work::Txn(work) = work else { panic!("{work:?}") };
            let reply = match work {
                TxnWork::Read(query) if matches!(*query, TxnQuery::Scan(_)) => {
                    found(KeyState::Locked(Box::new(lock)))
                }
                TxnWork::Read(_) => found(KeyState::Value { value: "v".into(), commit_ts: Timestamp::ZERO }),
                TxnWork::Write(command) if matches!(*command, TxnCommand::CheckStatus(_)) => {
                    written(TxnOutcome::Status(Status::Committed(Timestamp(10))))
                }
                TxnWork::Write(_) => written(TxnOutcome::Done),
            };
            Ok(Reply::Parts(vec![(KeyRange::ALL, reply)]))
        }
    }

    #[test]
    fn a_scan_of_keys_keeps_no_value_that_it_has_read_behind_a_lock() {
        for (is_key_only, value) in [(false, "v"), (true, "")] {
            let mut txn =
                Transaction::begin(LeftLock, TxnOptions::default()).now_or_never().unwrap().unwrap();
            let scan = Scan { range: KeyRange::ALL, limit: 9, is_key_only, is_reverse: false };
            assert_eq!(txn.scan_with(scan).now_or_never().unwrap().unwrap(), [("k".into(), value.into())]);
        }
    }
}
