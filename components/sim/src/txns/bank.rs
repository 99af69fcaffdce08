//! The work of the transactional clients: a bank whose balances sum to zero. An account with nothing in it has no key.

use std::{cell::RefMut, time::Duration};

use bytes::Bytes;
use check::txn::Record;
use client::core::txn::{Cluster, CommitMode, Patience, Transaction, TxnOptions, TxnResult, sweep};
use types::{KeyRange, txn::Timestamp};

use super::{Shared, client::SimClient, stock};
use crate::clients::key;

/// The beginning of keys that only one transaction writes.
pub(super) const RECEIPT: &[u8] = b"receipt/";

/// A transaction with its place in the book.
struct Recorded<'a> {
    txn: Transaction<SimClient>,
    shared: &'a Shared,
    place: usize,
}

/// Runs one transaction of a random kind.
pub(super) async fn transact(client: &SimClient, shared: &Shared) -> TxnResult<()> {
    if shared.happens(750) {
        return Recorded::begin(client, shared, None).await?.transfer(client).await;
    }
    if shared.happens(300) {
        return read_newest(client, shared).await;
    } else if client.is_like_rust() && shared.happens(500) {
        stock::collect_like_the_crate(client, shared).await;
        return Ok(());
    } else if shared.happens(200) {
        // As client-go's garbage collection does.
        return sweep(client, KeyRange::ALL, client.timestamp().await?, Patience::Waits(Duration::ZERO))
            .await;
    }
    let earlier: Vec<_> = shared
        .book
        .borrow()
        .records
        .iter()
        .rev()
        .take(200)
        .map(|record| record.start_ts)
        .filter(|ts| *ts != Timestamp::MAX)
        .collect();
    let start_ts = (!earlier.is_empty() && shared.happens(400)).then(|| shared.pick(&earlier));
    audit(client, shared, start_ts).await
}

/// Reads the newest value of an account, without a timestamp, as stock clients do for single keys.
async fn read_newest(client: &SimClient, shared: &Shared) -> TxnResult<()> {
    let key = key(shared.rng.borrow_mut().below(shared.key_count));
    let mut recorded = Recorded::begin(client, shared, Some(Timestamp::MAX)).await?;
    // Such a read does not raise `max_ts`, so the key may yet be committed below the acknowledged commits of other keys.
    let known_ts = shared.book.borrow().known_of_keys.get(&*key).copied();
    recorded.record().known_ts = known_ts.unwrap_or_default();
    recorded.read(&key, false).await.map(drop)
}

/// Reads all accounts, and checks their sum.
pub(super) async fn audit(client: &SimClient, shared: &Shared, start_ts: Option<Timestamp>) -> TxnResult<()> {
    let mut recorded = Recorded::begin(client, shared, start_ts).await?;
    let (txn, keys) = (&mut recorded.txn, (0..shared.key_count).map(key));
    let kind = shared.rng.borrow_mut().below(3);
    let pairs = match kind {
        0 => txn.scan(KeyRange::ALL, 1_000).await?,
        1 => txn.scan_reverse(KeyRange::ALL, 1_000).await?,
        _ => txn.batch_get(keys.clone()).await?,
    };
    let value_of =
        |key: &Bytes| pairs.iter().find(|(found, _)| found == key).map(|(_, value)| value.to_vec());
    recorded.record().reads.extend(keys.map(|key| (key.to_vec(), value_of(&key))));
    let sum: i64 = pairs.iter().map(|(_, value)| balance_of(Some(value))).sum();
    if sum != 0 {
        shared
            .book
            .borrow_mut()
            .fail(format!("the accounts sum to {sum} at {}: {pairs:?}", recorded.txn.start_ts()));
    }
    Ok(())
}

impl<'a> Recorded<'a> {
    async fn begin(
        client: &SimClient,
        shared: &'a Shared,
        start_ts: Option<Timestamp>,
    ) -> TxnResult<Recorded<'a>> {
        let options = TxnOptions {
            commit_mode: shared.pick(&[CommitMode::TwoPhase, CommitMode::Async, CommitMode::OnePhase]),
            start_ts,
            timeout: Duration::from_secs(4),
            // With a short window, some regions of a commit fall back to two phases.
            commit_window: Duration::from_millis(if shared.happens(200) { 3 } else { 2_000 }),
            ..TxnOptions::default()
        };
        let known_ts = if start_ts.is_some() { Timestamp::ZERO } else { shared.book.borrow().known_ts };
        let txn = Transaction::begin(client.clone(), options).await?;
        let records = &mut shared.book.borrow_mut().records;
        records.push(Record { start_ts: txn.start_ts(), known_ts, ..Record::default() });
        Ok(Recorded { txn, shared, place: records.len() - 1 })
    }

    fn record(&self) -> RefMut<'_, Record> {
        RefMut::map(self.shared.book.borrow_mut(), |book| &mut book.records[self.place])
    }

    /// Moves money between two or three accounts, and looks at another one.
    async fn transfer(mut self, client: &SimClient) -> TxnResult<()> {
        let (shared, start_ts) = (self.shared, self.txn.start_ts());
        let mut keys: Vec<_> = (0..shared.key_count).map(key).collect();
        shared.rng.borrow_mut().shuffle(&mut keys);
        let amounts: &[i64] = if shared.happens(700) { &[1, -1] } else { &[2, -1, -1] };
        let locking_permille = shared.pick(&[0, 0, 500, 1_000]);
        self.read(&keys[amounts.len()], shared.happens(locking_permille / 2)).await?;
        for (key, amount) in keys.iter().zip(amounts) {
            let balance =
                balance_of(self.read(key, shared.happens(locking_permille)).await?.as_ref()) + amount;
            let value = (balance != 0).then(|| sized(shared, format!("{balance} by {start_ts}")));
            self.record().writes.insert(key.to_vec(), value.clone().map(Into::into));
            self.txn.set(key.clone(), value.map(Into::into));
        }
        // As an index entry, it needs no lock of its own. It leaves no value.
        if shared.happens(300) {
            self.txn.delete(format!("{}{start_ts}", RECEIPT.escape_ascii()));
        }
        // Meanwhile others read these keys at later timestamps, leaders change, and regions fall asleep.
        if shared.happens(300) {
            shared.port.pass(shared.skewed(shared.pause_max.max(Duration::from_millis(500)))).await;
        }
        if locking_permille == 0 && shared.happens(400) {
            stock::commit(client, shared, self.place).await;
            return Ok(());
        }
        let result = self.txn.commit().await;
        let book = &mut shared.book.borrow_mut();
        match &result {
            Ok(commit_ts) => book.on_acknowledged(self.place, *commit_ts),
            Err(error) if error.is_undetermined() => {}
            Err(_) => book.on_final_status(start_ts, Timestamp::ZERO),
        }
        result.map(drop)
    }

    async fn read(&mut self, key: &Bytes, locks: bool) -> TxnResult<Option<Bytes>> {
        let value = if locks {
            self.txn.get_for_update(key.clone()).await?
        } else {
            self.txn.get(key.clone()).await?
        };
        let (mut record, seen) =
            (self.record(), [(key.to_vec(), value.as_ref().map(|value| value.to_vec()))]);
        if locks {
            record.locked.extend(seen)
        } else {
            record.reads.extend(seen)
        }
        Ok(value)
    }
}

/// Makes some values so long that they get rows of their own.
pub(super) fn sized(shared: &Shared, value: String) -> String {
    if shared.happens(100) { value + &" ".repeat(kv::limits::INLINE_VALUE_BYTES_MAX) } else { value }
}

fn balance_of(value: Option<&Bytes>) -> i64 {
    value.and_then(|value| str::from_utf8(value).ok()?.split(' ').next()?.parse().ok()).unwrap_or(0)
}
