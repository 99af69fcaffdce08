//! The workload `bank`: transfers between accounts, and the audits that `--verify` makes meanwhile.
//!
//! An account has its balance and the number of its transfers. Any other value counts as an empty account. In every snapshot the
//! balances must have the same sum, and at the end the accounts must know of every acknowledged transfer.

use std::{cell::RefCell, convert::Infallible};

use anyhow::{Context, Result};
use bytes::Bytes;
use client::{Client, KeyRange, Pair, Transaction, TxnOptions, TxnResult};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::{
    limits::{AUDIT_INTERVAL, CLUSTER_WAIT_MAX},
    record::RequestOutcome,
    wait::poll_for,
    workload::Workload,
};

/// The result of `--verify` for a bank.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Audits {
    /// Snapshots of all accounts.
    pub(crate) snapshot_count: u64,
    pub(crate) acknowledged_transfer_count: u64,
    /// The first breach of the rules.
    pub(crate) violation: Option<String>,
    /// The error of the last audit.
    pub(crate) error: Option<String>,
}

/// The audits of one run.
pub(crate) struct Auditor {
    client: Client,
    range: KeyRange,
    page_keys: u32,
    first: Account,
    audits: RefCell<Audits>,
}

/// One account, or the sum of all.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Account {
    balance: i64,
    transfer_count: u64,
}

/// Moves money from the first key to the second. The pairs' values fill the accounts to their size.
pub(crate) async fn transfer(
    client: &Client,
    pairs: &[Pair],
    is_locking: bool,
) -> client::Result<RequestOutcome> {
    let (mut attempt_count, mut read_bytes) = (0, 0);
    let mut changes: Vec<_> = pairs.iter().zip([-1, 1]).collect();
    // Locks in one order make no deadlock.
    changes.sort_by_key(|(pair, _)| &pair.key);
    let body = async |txn: &mut Transaction| -> TxnResult<()> {
        attempt_count += 1;
        for (Pair { key, value: filling, .. }, amount) in &changes {
            let value =
                if is_locking { txn.get_for_update(key.clone()).await } else { txn.get(key.clone()).await };
            let value = value?.unwrap_or_default();
            read_bytes += value.len() as u64;
            txn.put(
                key.clone(),
                Account::of(&value).plus(Account { balance: *amount, transfer_count: 1 }).value(filling),
            );
        }
        Ok(())
    };
    client.transact(TxnOptions::default(), body).await?;
    Ok(if attempt_count > 1 { RequestOutcome::Conflict } else { RequestOutcome::Done { read_bytes } })
}

impl Auditor {
    /// Makes the first audit.
    pub(crate) async fn begin(client: &Client, workload: &Workload) -> Result<Auditor> {
        let mut auditor = Auditor {
            client: client.clone(),
            range: workload.range(),
            page_keys: u32::try_from(workload.bulk_keys()).unwrap_or(u32::MAX),
            first: Account::default(),
            audits: RefCell::default(),
        };
        auditor.first = auditor.sum().await.context("read the accounts before the run")?;
        Ok(auditor)
    }

    /// Audits until it is dropped. An audit that a fault prevents does not count.
    pub(crate) async fn watch(&self) -> Infallible {
        loop {
            sleep(AUDIT_INTERVAL).await;
            drop(self.audit(0).await);
        }
    }

    /// Makes the last audit.
    pub(crate) async fn finish(&self, acknowledged_transfer_count: u64) -> Audits {
        let last =
            poll_for(CLUSTER_WAIT_MAX, async || Ok(self.audit(acknowledged_transfer_count).await?)).await;
        Audits {
            acknowledged_transfer_count,
            error: last.err().map(|error| error.to_string()),
            ..self.audits.take()
        }
    }

    async fn audit(&self, acknowledged_count: u64) -> TxnResult<()> {
        let violation = self.first.judge(self.sum().await?, acknowledged_count);
        let mut audits = self.audits.borrow_mut();
        audits.snapshot_count += 1;
        audits.violation = audits.violation.take().or(violation);
        Ok(())
    }

    async fn sum(&self) -> TxnResult<Account> {
        let mut txn = self.client.begin_transaction(TxnOptions::default()).await?;
        let (mut sum, mut range) = (Account::default(), self.range.clone());
        loop {
            let pairs = txn.scan(range.clone(), self.page_keys).await?;
            let Some((last, _)) = pairs.last() else { return Ok(sum) };
            range.start_key = [&last[..], &[0]].concat().into();
            sum = pairs.iter().fold(sum, |sum, (_, value)| sum.plus(Account::of(value)));
        }
    }
}

impl Account {
    fn of(value: &[u8]) -> Account {
        let read = || {
            let mut words = value.strip_prefix(b"account ")?.split(|byte| *byte == b' ').map(str::from_utf8);
            Some(Account {
                balance: words.next()?.ok()?.parse().ok()?,
                transfer_count: words.next()?.ok()?.parse().ok()?,
            })
        };
        read().unwrap_or_default()
    }

    fn value(self, filling: &[u8]) -> Bytes {
        let head = format!("account {} {} ", self.balance, self.transfer_count);
        [head.as_bytes(), filling.get(head.len()..).unwrap_or_default()].concat().into()
    }

    fn plus(self, other: Account) -> Account {
        Account {
            balance: self.balance.wrapping_add(other.balance),
            transfer_count: self.transfer_count.wrapping_add(other.transfer_count),
        }
    }

    /// Returns the breach of the rules that leads from this sum to a later one.
    fn judge(self, later: Account, acknowledged_count: u64) -> Option<String> {
        // Each transfer counts in two accounts.
        let found_count = later.transfer_count.saturating_sub(self.transfer_count) / 2;
        if later.balance != self.balance {
            Some(format!("the balances sum to {}, and at first to {}", later.balance, self.balance))
        } else if found_count < acknowledged_count {
            Some(format!("the accounts reflect {found_count} of {acknowledged_count} acknowledged transfers"))
        } else {
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_audit_finds_half_a_transfer_and_a_lost_one() {
        let sum =
            |balance, transfer_count| Account::of(&Account { balance, transfer_count }.value(&[0xff; 40]));
        assert_eq!(Account::of(b"\xff other"), Account::default());
        assert_eq!(sum(-7, 10).judge(sum(-7, 16), 3), None);
        assert!(sum(-7, 10).judge(sum(-8, 17), 3).unwrap().contains("sum to -8"));
        assert!(sum(-7, 10).judge(sum(-7, 14), 3).unwrap().contains("2 of 3"));
    }
}
