//! The check that only one process runs as a store. Two processes with copies of one data directory would vote twice, and acknowledge
//! writes that only one of them has.
//!
//! If the first one answers, the second one does not start. If both have started unseen, each other store accepts the lanes of one
//! and refuses those of the other. Placement accepts reports of one of them, and writes its address into every store's book. The
//! other one finds that address there, and ends.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use engine::StoreIdent;
use futures::future::join_all;
use proto::raft::Hello;
use tokio::time::{sleep, timeout};

use super::open::{Engines, blocking};
use crate::{
    book::LocalRows,
    failure::{Code, Failure, Result},
    state::State,
};

/// The longest wait for another process. Live ones answer within milliseconds.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(300);

/// The interval between two searches for another process.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// Fails if another process answers as this store: at the store's last address, or at the one that other stores have for it.
pub(super) async fn check(state: &State, engines: &Engines) -> Result<()> {
    let log = Arc::clone(&engines.log);
    let read = blocking(move || Ok::<_, engine::Error>((log.ident()?, LocalRows::read(&*log)?))).await?;
    let (ident, rows) =
        read.map_err(|error| Failure::new(Code::Failed, "read the store's identity").because(&error))?;
    let Some(ident) = ident else { return Ok(()) };
    let (own, others): (Vec<_>, Vec<_>) =
        rows.records.into_iter().partition(|record| record.id == ident.store_id);
    let others = others.into_iter().map(|record| record.address).collect();
    let own = own.into_iter().map(|record| record.address);
    let places = own.chain(known_elsewhere(state, ident, others).await).collect();
    find_twin(state, ident, places).await.map_or(Ok(()), Err)
}

/// Returns the reason why this process must end, once another one has taken its place. More than half of the other stores must know
/// this store at another address, and it must answer there.
pub(super) async fn watch(state: &State) -> Failure {
    loop {
        state.twin_heard.notified().await;
        if let Some(ident) = state.ident() {
            let others = state.book.addresses().into_iter().filter(|(id, _)| *id != ident.store_id);
            let others = others.map(|(_, address)| address).collect();
            let places = known_elsewhere(state, ident, others).await.into_iter().collect();
            if let Some(failure) = find_twin(state, ident, places).await {
                return failure;
            }
        }
        sleep(LOOK_INTERVAL).await;
    }
}

/// Returns the address that more than half of the stores at `others` have for this one.
async fn known_elsewhere(state: &State, own: StoreIdent, others: BTreeSet<String>) -> Option<String> {
    let other_count = others.len();
    let mut named: BTreeMap<String, usize> = BTreeMap::new();
    for (_, answer) in ask_all(state, others).await {
        let entry = answer.address_book.into_iter().find(|entry| entry.store_id == own.store_id.0);
        *named.entry(entry.map(|entry| entry.address).unwrap_or_default()).or_default() += 1;
    }
    named.into_iter().find(|(_, count)| 2 * count > other_count).map(|(address, _)| address)
}

async fn find_twin(state: &State, own: StoreIdent, places: BTreeSet<String>) -> Option<Failure> {
    let answers = ask_all(state, places).await.into_iter();
    let mut twins = answers
        .filter(|(_, answer)| (answer.cluster_id, answer.store_id) == (own.cluster_id.0, own.store_id.0));
    twins.next().map(|(other, _)| {
        let text = format!(
            "store {} runs at {other}; this process, at {}, has a copy of its data directory",
            own.store_id, state.address
        );
        Failure::new(Code::Refused, text)
            .hint("let one of the two run; a further store needs a data directory of its own, not a copy")
    })
}

/// Returns the answers from these addresses. This process does not ask itself.
async fn ask_all(state: &State, addresses: BTreeSet<String>) -> Vec<(String, Hello)> {
    let others = addresses.into_iter().filter(|address| !address.is_empty() && *address != state.address);
    let answers = others.map(|address| async move {
        let answer = timeout(ANSWER_TIMEOUT, state.greet(&address)).await;
        Some((address, answer.ok()?.ok()?))
    });
    join_all(answers).await.into_iter().flatten().collect()
}
