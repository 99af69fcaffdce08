//! The check that only one process runs as a store. Two processes with copies of one data directory would vote twice, and
//! acknowledge writes that only one of them has.
//!
//! If the first one answers, the second one does not start. If both have started unseen, each other store accepts the lanes
//! of one and refuses those of the other. Placement accepts reports of one of them, and writes its address into every
//! store's book. The other one finds that address there, and ends. A copy from before the store's last start is refused too.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use engine::StoreIdent;
use proto::raft::{Hello, StoreAddress};
use tokio::time::sleep;

use super::{
    greet::greet_all,
    open::{Engines, blocking},
};
use crate::{
    book::STARTS_MAX,
    failure::{Code, Failure, OLDER_COPY, Result},
    local_rows::LocalRows,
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
    let others: BTreeSet<_> = others.into_iter().map(|record| record.address).collect();
    let (other_count, entries) = (others.len(), entries_of(state, ident, others).await);
    let places =
        own.into_iter().map(|record| record.address).chain(known_elsewhere(&entries, other_count)).collect();
    find_twin(state, ident, places)
        .await
        .or_else(|| find_later_start(state, ident, &entries))
        .map_or(Ok(()), Err)
}

/// Returns the refusal of a directory that lacks a start of its store, as most of the stores that answer remember it.
fn find_later_start(state: &State, own: StoreIdent, entries: &[StoreAddress]) -> Option<Failure> {
    let is_later = |entry: &&StoreAddress| {
        (1..=STARTS_MAX).contains(&entry.incarnation.saturating_sub(own.incarnation.0))
    };
    (2 * entries.iter().filter(is_later).count() > entries.len()).then(|| {
        let text = format!(
            "{} is an older copy: store {} has run since; writes that it acknowledged may be lost, so it must not vote again",
            state.data_dir.path().display(),
            own.store_id
        );
        Failure::new(Code::Refused, text).hint(OLDER_COPY)
    })
}

/// Returns the reason why this process must end, once another one has taken its place. More than half of the other stores
/// must know this store at another address, and it must answer there.
pub(super) async fn watch(state: &State) -> Failure {
    loop {
        state.twin_heard.notified().await;
        if let Some(ident) = state.ident() {
            let others = state.book.addresses().into_iter().filter(|(id, _)| *id != ident.store_id);
            let others: BTreeSet<_> = others.map(|(_, address)| address).collect();
            let (other_count, entries) = (others.len(), entries_of(state, ident, others).await);
            let places = known_elsewhere(&entries, other_count).into_iter().collect();
            if let Some(failure) = find_twin(state, ident, places).await {
                return failure;
            }
        }
        sleep(LOOK_INTERVAL).await;
    }
}

/// Returns this store's entry in the address book of each store of its cluster that answers at one of these addresses.
async fn entries_of(state: &State, own: StoreIdent, addresses: BTreeSet<String>) -> Vec<StoreAddress> {
    let answers = greet_all(state, addresses, ANSWER_TIMEOUT)
        .await
        .into_iter()
        .filter(|(_, answer)| answer.cluster_id == own.cluster_id.0);
    let entry_of =
        |answer: Hello| answer.address_book.into_iter().find(|entry| entry.store_id == own.store_id.0);
    answers.map(|(_, answer)| entry_of(answer).unwrap_or_default()).collect()
}

/// Returns the address that more than half of the other stores have for this one.
fn known_elsewhere(entries: &[StoreAddress], other_count: usize) -> Option<String> {
    let count = |address: &str| entries.iter().filter(|entry| entry.address == address).count();
    entries.iter().find(|entry| 2 * count(&entry.address) > other_count).map(|entry| entry.address.clone())
}

async fn find_twin(state: &State, own: StoreIdent, places: BTreeSet<String>) -> Option<Failure> {
    let answers = greet_all(state, places, ANSWER_TIMEOUT).await.into_iter();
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
