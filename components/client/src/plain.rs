//! The requests of [`Client`] for single keys and ranges, carried out as transactions.

use bytes::Bytes;
use futures::{StreamExt, stream};
use types::{Answer, CompareAndSwap, KeyRange, Outcome, Pair};

use crate::{
    Cause, Client, Error, Result, Transaction, TxnError, TxnOptions, TxnResult,
    checksum::ScannedSum,
    core::{
        Reply, Work,
        work::{behind, even_part, keep_last},
    },
    limits::{
        BATCH_BYTES_MAX, BATCH_KEYS_MAX, CALL_TIME_MAX, DELETED_KEYS_MAX, LOAD_BYTES_MAX, LOAD_TXN_KEYS_MAX,
        PAIRS_MAX, PLAIN_TXNS_MAX,
    },
};

/// A key with its new value, or without one.
type Change = (Bytes, Option<Bytes>);

impl Client {
    /// Carries out work in one transaction, or in several if it has many keys.
    pub(crate) async fn run_as_transactions(&self, work: Work, mut options: TxnOptions) -> Result<Reply> {
        if !self.driver.has_deadlines {
            // A prewrite that misses its window leaves locks, which have expired on a narrow link.
            options.commit_window = CALL_TIME_MAX;
        }
        let changes = match work {
            Work::Put(Pair { ttl_seconds: 1.., .. })
            | Work::CompareAndSwap(CompareAndSwap { ttl_seconds: 1.., .. }) => {
                return Err(no_ttl());
            }
            Work::BatchPut { pairs } if pairs.iter().any(|pair| pair.ttl_seconds > 0) => return Err(no_ttl()),
            Work::Put(pair) => vec![(pair.key, Some(pair.value))],
            Work::BatchPut { pairs } => pairs.into_iter().map(|pair| (pair.key, Some(pair.value))).collect(),
            Work::Delete { key } => vec![(key, None)],
            Work::BatchDelete { keys } => keys.into_iter().map(|key| (key, None)).collect(),
            Work::DeleteRange { range } => return self.delete_pages(range, options).await,
            Work::CompareAndSwap(swap) => return Ok(self.swap(swap, options).await?),
            Work::Get { .. }
            | Work::BatchGet { .. }
            | Work::Scan(_)
            | Work::KeyTtl { .. }
            | Work::Checksum { .. }
            | Work::Txn(_) => {
                return Ok(Reply::Read(read(self.begin_transaction(options).await?, work).await?));
            }
        };
        self.change(changes, options).await
    }

    async fn change(&self, mut changes: Vec<Change>, options: TxnOptions) -> Result<Reply> {
        keep_last(&mut changes, |change| &change.0);
        let mut batches = match self.driver.is_loading {
            true => {
                let pair_bytes = changes.iter().map(size_of_change).sum::<usize>() / changes.len().max(1);
                let keys_max = (LOAD_BYTES_MAX / (pair_bytes + 1)).clamp(1, LOAD_TXN_KEYS_MAX);
                let keys_max = even_part(changes.len(), keys_max);
                batches(changes, keys_max, LOAD_BYTES_MAX)
            }
            false => batches(changes, BATCH_KEYS_MAX, BATCH_BYTES_MAX),
        };
        if batches.len() == 1 {
            Box::pin(self.commit_batch(batches.remove(0), options)).await?;
            return Ok(Reply::Written(Outcome::Done));
        }
        let commits: Vec<_> = batches.into_iter().map(|batch| self.commit_batch(batch, options)).collect();
        let mut commits = stream::iter(commits).buffer_unordered(PLAIN_TXNS_MAX);
        while let Some(committed) = commits.next().await {
            committed.map_err(|error| partial(&Error::from(error)))?;
        }
        Ok(Reply::Written(Outcome::Done))
    }

    async fn commit_batch(&self, batch: Vec<Change>, options: TxnOptions) -> TxnResult<()> {
        let body = async move |txn: &mut Transaction| {
            txn.is_one_call = true;
            batch.iter().cloned().for_each(|(key, value)| txn.set(key, value));
            Ok(())
        };
        self.transact(options, body).await
    }

    async fn swap(&self, swap: CompareAndSwap, options: TxnOptions) -> TxnResult<Reply> {
        let body = async move |txn: &mut Transaction| {
            let previous = txn.get(swap.key.clone()).await?;
            let is_swapped = previous == swap.expected;
            if is_swapped {
                txn.set(swap.key.clone(), swap.replacement.clone());
            }
            Ok(Reply::Written(Outcome::Swapped { is_swapped, previous }))
        };
        self.transact(options, body).await
    }

    async fn delete_pages(&self, mut range: KeyRange, options: TxnOptions) -> Result<Reply> {
        self.driver.record_deletion(&range).await?;
        let mut has_deleted = false;
        loop {
            // The first page is one transaction, so that its refusal can say that nothing was deleted.
            let limit = if has_deleted { DELETED_KEYS_MAX } else { PAIRS_MAX };
            let deleted = async {
                let keys = self.begin_transaction(options).await?.scan_keys(range.clone(), limit).await?;
                let last = keys.last().cloned();
                self.change(keys.into_iter().map(|key| (key, None)).collect(), options).await?;
                Ok(last)
            };
            let last = deleted.await.map_err(|error| if has_deleted { partial(&error) } else { error })?;
            let Some(last) = last else { return Ok(Reply::Written(Outcome::Done)) };
            (range.start_key, has_deleted) = (behind(&last), true);
        }
    }
}

impl From<TxnError> for Error {
    fn from(error: TxnError) -> Error {
        match error {
            TxnError::Conflict(error) => Error::Failed(Cause::conflict(&error)),
            TxnError::Refused(error) => Error::Failed(Cause::Refused(error.to_string())),
            TxnError::Request(error) => error,
        }
    }
}

async fn read(mut txn: Transaction, work: Work) -> TxnResult<Answer> {
    Ok(match work {
        Work::Get { key } => Answer::Value(txn.get(key).await?),
        Work::BatchGet { keys } => Answer::Pairs(txn.batch_get(keys).await?),
        Work::Scan(scan) => Answer::Pairs(txn.scan_with(scan).await?),
        Work::KeyTtl { key } => Answer::Ttl(txn.get(key).await?.map(|_| 0)),
        Work::Checksum { range } => checksum(txn, range).await?,
        Work::Put(_)
        | Work::BatchPut { .. }
        | Work::Delete { .. }
        | Work::BatchDelete { .. }
        | Work::DeleteRange { .. }
        | Work::CompareAndSwap(_)
        | Work::Txn(_) => unreachable!("the work is a plain read"),
    })
}

async fn checksum(mut txn: Transaction, range: KeyRange) -> TxnResult<Answer> {
    let mut sum = ScannedSum::new(range);
    loop {
        if let Some(answer) = sum.add(&[], &txn.scan_with(sum.next.clone()).await?) {
            return Ok(answer);
        }
    }
}

/// Divides changes into transactions of the size of a batch.
fn batches(changes: Vec<Change>, keys_max: usize, bytes_max: usize) -> Vec<Vec<Change>> {
    let (mut batches, mut bytes) = (Vec::<Vec<Change>>::new(), 0);
    for change in changes {
        let size = size_of_change(&change);
        bytes += size;
        match batches.last_mut().filter(|last| last.len() < keys_max && bytes <= bytes_max) {
            Some(last) => last.push(change),
            None => {
                batches.push(vec![change]);
                bytes = size;
            }
        }
    }
    batches
}

fn size_of_change((key, value): &Change) -> usize {
    key.len() + value.as_ref().map_or(0, Bytes::len)
}

/// Returns the error of one transaction as that of work whose other transactions may be committed.
fn partial(error: &Error) -> Error {
    Error::Undetermined(error.cause().clone())
}

fn no_ttl() -> Error {
    Error::Failed(Cause::Refused("the keys of transactions have no TTL".to_owned()))
}
