//! Range deletions in a feed, beside transactions that each write one key of that range and two other keys.
//!
//! No other transaction writes these keys, so the clients' own history tells what the past must have: all three keys of an acknowledged
//! commit, or of any other all or none. Only a deletion that overlaps the time since then may have taken the one in the range.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    pin::pin,
    rc::Rc,
    task::Poll,
    time::Duration,
};

use bytes::Bytes;
use client::core::txn::{Cluster, CommitMode, Transaction, TxnOptions, end_prewritten};
use futures::future::select;
use store::{RequestContext, Store};
use types::{
    KeyRange, RegionId, Request, StoredPair,
    feed::{Change, Edit},
    memcomparable::{encode_key, encode_range},
    txn::{Timestamp, TxnCommand},
};

use super::{Shared, client::SimClient};
use crate::world::{AnswerBody, CallBody};

/// The keys of more transactions would not fit into the scan of an audit.
const TXNS_MAX: usize = 250;

const DOOMED: &str = "key-03/doomed/";

#[derive(Default)]
pub(super) struct Deletions {
    pub(super) is_on: Cell<bool>,
    txns: RefCell<Vec<Written>>,
    /// For each deletion that was sent, a timestamp before it, and one after its answer or the highest.
    spans: RefCell<Vec<(Timestamp, Timestamp)>>,
    restores: RefCell<Vec<(Timestamp, BTreeSet<Bytes>)>>,
}

struct Written {
    start_ts: Timestamp,
    /// In their stored form. The first lies in the deleted range.
    keys: [Bytes; 3],
    /// The highest timestamp unless the commit was acknowledged.
    commit_ts: Timestamp,
}

/// Runs the transactions of one client, life after life.
pub(super) async fn write(shared: Rc<Shared>) {
    let cache = Rc::default();
    while !shared.is_stopping.get() && shared.deletions.txns.borrow().len() < TXNS_MAX {
        let call_count = if shared.happens(300) { shared.rng.borrow_mut().below(8) } else { u64::MAX };
        let (client, death) = SimClient::new(&shared, &cache, call_count);
        select(pin!(transact(&client, &shared)), death).await;
        shared.port.pass(shared.skewed(Duration::from_secs(1))).await;
    }
    shared.working_count.update(|count| count - 1);
}

async fn transact(client: &SimClient, shared: &Shared) -> Option<()> {
    let commit_mode = shared.pick(&[CommitMode::TwoPhase, CommitMode::Async, CommitMode::OnePhase]);
    let options = TxnOptions { commit_mode, timeout: Duration::from_secs(4), ..TxnOptions::default() };
    let mut txn = Transaction::begin(client.clone(), options).await.ok()?;
    let start_ts = txn.start_ts();
    // The least key is the primary.
    let keys = [DOOMED, shared.pick(&["key-00/kept/", "key-05/kept/"]), "key-07/kept/"]
        .map(|prefix| Bytes::from(format!("{prefix}{start_ts}")));
    keys.iter().for_each(|key| txn.set(key.clone(), Some("written".into())));
    let (txns, keys) = (&shared.deletions.txns, keys.map(|key| encode_key(&key)));
    let place = txns.borrow().len();
    txns.borrow_mut().push(Written { start_ts, keys, commit_ts: Timestamp::MAX });
    let commit_ts = txn.commit().await.ok()?;
    txns.borrow_mut()[place].commit_ts = commit_ts;
    Some(())
}

/// Deletes the range again and again where a store leads it. It waits without a timer until the deletions are on, so its caller
/// must poll it now and then.
pub(super) async fn delete(store: &Store, client: &SimClient, shared: &Shared) {
    poll_fn(|_| if shared.deletions.is_on.get() { Poll::Ready(()) } else { Poll::Pending }).await;
    let mut range = KeyRange::with_prefix(DOOMED.as_bytes());
    encode_range(&mut range);
    while !shared.is_stopping.get() {
        for (region_id, part) in store.led_parts(&range) {
            delete_part(store, client, shared, region_id, part).await;
        }
        client.sleep(shared.skewed(Duration::from_secs(2))).await;
    }
}

/// Takes the steps of the server's guard. Some requests come without them, like one that has passed the guard before its store led.
async fn delete_part(
    store: &Store,
    client: &SimClient,
    shared: &Shared,
    region_id: RegionId,
    part: KeyRange,
) -> Option<()> {
    let send = async |request: Request| {
        let body = CallBody::Write(RequestContext { region_id, ..RequestContext::default() }, request);
        let answer = shared.port.call_briefly(store.ident().store_id, body).await?;
        matches!(answer, AnswerBody::Written(Ok(_))).then_some(())
    };
    let request = Request::from(TxnCommand::DeleteRange(part));
    let Some(gate) = store.close_gate(region_id, &request).filter(|_| shared.happens(800)) else {
        return send(request).await;
    };
    send(gate.barrier()).await?;
    end_prewritten(client, gate.range().clone()).await.ok()?;
    let mut rest = Some(gate.range().clone());
    while let Some(part) = rest {
        let (request, behind) = store.find_statuses(&gate, &part).ok()?;
        if let Some(request) = request {
            send(request).await?;
        }
        rest = behind;
    }
    let (spans, before) = (&shared.deletions.spans, client.timestamp().await.ok()?);
    let place = spans.borrow().len();
    spans.borrow_mut().push((before, Timestamp::MAX));
    gate.on_settled();
    send(request).await?;
    drop(gate);
    let after = client.timestamp().await.ok()?;
    spans.borrow_mut()[place].1 = after;
    Some(())
}

impl Deletions {
    pub(super) fn on_restore(&self, ts: Timestamp, pairs: &BTreeMap<Bytes, StoredPair>) {
        if self.is_on.get() {
            self.restores.borrow_mut().push((ts, pairs.keys().cloned().collect()));
        }
    }

    /// Checks the changes of a watch, and the restores. Returns the numbers of acknowledged commits and of deletions.
    pub(super) fn check(&self, changes: &[Change]) -> Result<(usize, usize), String> {
        let mut first_puts = BTreeMap::new();
        for change in changes {
            if let Edit::Put { key, .. } = &change.edit {
                first_puts.entry(key).or_insert(change.ts);
            }
        }
        let (txns, spans) = (self.txns.borrow(), self.spans.borrow());
        for Written { start_ts, keys, commit_ts } in txns.iter() {
            let put_at = keys.each_ref().map(|key| first_puts.get(key).copied().unwrap_or(Timestamp::MAX));
            if put_at.iter().any(|ts| *ts != put_at[0] || ts > commit_ts) {
                return Err(format!(
                    "a watch has {keys:?} at {put_at:?}, and their client was told {commit_ts}"
                ));
            }
            for (ts, restored) in self.restores.borrow().iter() {
                let [has_doomed, has_one, has_other] = keys.each_ref().map(|key| restored.contains(key));
                let may_be_gone = spans.iter().any(|(before, after)| before <= ts && after > start_ts);
                let is_whole = has_one && has_other && (has_doomed || may_be_gone);
                if !is_whole && (commit_ts <= ts || has_doomed || has_one || has_other) {
                    let found = [has_doomed, has_one, has_other];
                    return Err(format!(
                        "a restore to {ts} has {found:?} of {keys:?}, committed at {commit_ts}"
                    ));
                }
            }
        }
        let acknowledged_count = txns.iter().filter(|txn| txn.commit_ts != Timestamp::MAX).count();
        Ok((acknowledged_count, spans.iter().filter(|(_, after)| *after != Timestamp::MAX).count()))
    }
}
