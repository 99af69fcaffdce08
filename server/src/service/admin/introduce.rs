//! The repair of the address book by an operator.
//!
//! The book corrects itself while stores know at least one right address of each other. If all of them have moved, or a wrong
//! process answers at a store's old address, the operator names the right addresses.

use futures::future::join_all;
use proto::admin::{IntroduceResponse, StoreAddress};
use types::{Incarnation, StoreId};

use crate::state::{Running, State};

/// Says hello to each address, and writes down which store answers there.
pub(crate) async fn introduce(state: &State, running: &Running, addresses: &[String]) -> IntroduceResponse {
    let others = addresses.iter().filter(|address| **address != state.address);
    let results = join_all(others.map(async |address| {
        learn(state, running, address).await.map_err(|reason| format!("{address}: {reason}"))
    }));
    let failures = results.await.into_iter().filter_map(Result::err).collect();
    let book =
        state.book.addresses().into_iter().map(|(id, address)| StoreAddress { store_id: id.0, address });
    IntroduceResponse { store_id: running.ident.store_id.0, address_book: book.collect(), failures }
}

async fn learn(state: &State, Running { ident, .. }: &Running, address: &str) -> Result<(), String> {
    let answer = state.greet(address).await.map_err(|error| format!("no store answers: {error}"))?;
    let store_id = StoreId(answer.store_id);
    if answer.cluster_id != ident.cluster_id.0 {
        return Err(format!("the store there does not belong to cluster {}", ident.cluster_id));
    }
    if answer.address != address {
        return Err(format!("store {store_id} advertises the address {}: name that one", answer.address));
    }
    if store_id == ident.store_id {
        return Err(format!("a second process runs there as store {store_id}: stop one of them"));
    }
    let former = state.book.address_of(store_id).unwrap_or_default();
    state.book.correct(store_id, address, Incarnation(answer.incarnation));
    if state.book.address_of(store_id).is_none() {
        return Err(format!("store {store_id} answers, but placement does not list it"));
    }
    if former != address {
        tracing::info!(store = %store_id, address, wrong = former, "an operator has corrected the address of a store");
    }
    Ok(())
}
