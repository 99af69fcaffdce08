//! Hellos to the other stores, from the start of a run on. A store that has a new address makes it known in this way, and learns the
//! addresses of the others.
//!
//! [`placement::core::contact`] decides to which addresses hellos go, which addresses are wrong, and whether this store is where it belongs.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use engine::StoreIdent;
use futures::future::join_all;
use placement::core::contact::{Contact, Fenced, Introduction, Misplaced, Next};
use proto::raft::Hello;
use tokio::time::{sleep, timeout};
use transport::HelloError;
use types::{ClusterId, Incarnation, StoreId};

use super::bootstrap::greeting_of;
use crate::{
    book::AddressBook,
    failure::{Code, Failure},
    state::State,
};

/// The interval between two rounds of hellos to stores that have not answered.
const ROUND_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after each round, so that a flood of hints costs little.
const HINTS_PAUSE: Duration = Duration::from_millis(50);

/// Says hello to each store once, and then wherever a hint sends this process. Returns only if this store is not where it belongs.
pub(super) async fn greet(state: Arc<State>, ident: StoreIdent) -> Failure {
    let state = &state;
    let known = state.book.addresses();
    let mut contact = Contact::new(ident.cluster_id, &state.address);
    loop {
        let book = state.book.addresses().into_iter().map(|(_, address)| address);
        let addresses = contact.begin_round(book.chain(state.settings.join.clone()), state.book.take_hints());
        let visits = addresses.into_iter().map(|address| async move {
            let answer = visit(state, ident, &address).await;
            (address, answer)
        });
        let answers = join_all(visits).await;
        let fence = answers.iter().find_map(|(address, answer)| {
            introduction_of(answer.as_ref().ok()?).find_fence(
                address,
                &known,
                ident.cluster_id,
                ident.store_id,
            )
        });
        if let Some(fenced) = fence {
            return fenced_failure(fenced);
        }
        let greetings = answers.into_iter().map(|(address, answer)| (address, greeting_of(answer)));
        match contact.end_round(greetings.collect()) {
            Next::Again => drop(timeout(ROUND_INTERVAL, state.book.hinted()).await),
            Next::AwaitHint => state.book.hinted().await,
            Next::Fail(misplaced) => return misplaced_failure(&misplaced),
        }
        sleep(HINTS_PAUSE).await;
    }
}

/// Says hello to an address, and writes down which store answers there. If the book has another address for that store, from a start
/// that does not fit this one, this process asks there too. So a wrong address in the book ends when the store itself answers.
async fn visit(state: &State, own: StoreIdent, address: &str) -> Result<Hello, HelloError> {
    let answer = request_hello(state, address).await?;
    if answer.cluster_id == own.cluster_id.0 && answer.store_id != own.store_id.0 {
        state.on_hello(&answer);
        if let Some(other) = note(&state.book, address, &answer) {
            let there = request_hello(state, &other).await.ok();
            correct(&state.book, &answer, &other, there.as_ref());
        }
    }
    Ok(answer)
}

/// Returns the answers from these addresses. This process does not ask itself.
pub(super) async fn greet_all(
    state: &State,
    addresses: BTreeSet<String>,
    wait: Duration,
) -> Vec<(String, Hello)> {
    let others = addresses.into_iter().filter(|address| !address.is_empty() && *address != state.address);
    let answers = others.map(|address| async move {
        let answer = timeout(wait, state.greet(&address)).await;
        Some((address, answer.ok()?.ok()?))
    });
    join_all(answers).await.into_iter().flatten().collect()
}

async fn request_hello(state: &State, address: &str) -> Result<Hello, HelloError> {
    let answer = state.greet(address).await;
    answer.inspect_err(|error| tracing::debug!(address, %error, "no answer to a hello"))
}

/// Writes down that a store has answered at an address. Returns its address in the book, if it may answer there too.
fn note(book: &AddressBook, address: &str, answer: &Hello) -> Option<String> {
    introduction_of(answer)
        .is_at_home(address)
        .then(|| book.learn(StoreId(answer.store_id), address, Incarnation(answer.incarnation)))
        .flatten()
}

/// Corrects the address of a store that has answered, unless it has answered at the other one as well.
fn correct(book: &AddressBook, answer: &Hello, other: &str, there: Option<&Hello>) {
    if introduction_of(answer).corrects(other, there.map(introduction_of).as_ref()) {
        let (store_id, address) = (StoreId(answer.store_id), &answer.address);
        tracing::info!(store = %store_id, address, wrong = other, "the address of a store is corrected");
        book.correct(store_id, address, Incarnation(answer.incarnation));
    }
}

fn introduction_of(hello: &Hello) -> Introduction {
    Introduction {
        cluster_id: ClusterId(hello.cluster_id),
        store_id: StoreId(hello.store_id),
        address: hello.address.clone(),
        lost_stores: hello.lost_store_ids.iter().copied().map(StoreId).collect(),
    }
}

fn fenced_failure(fenced: Fenced) -> Failure {
    let hint = "keep this directory, which may hold writes that the cluster has lost; \
                start a new store with another one";
    Failure::new(Code::Refused, fenced.to_string()).hint(hint)
}

fn misplaced_failure(misplaced: &Misplaced) -> Failure {
    Failure::new(Code::Refused, "this store is of another cluster than those that --join names")
        .because(misplaced)
        .hint("name stores of its own cluster with --join; or, if another directory belongs here, name that one with --data-dir")
}

#[cfg(test)]
mod tests {

    use types::StoreRecord;

    use super::*;

    fn hello_of(store_id: u64, address: &str, incarnation: u64) -> Hello {
        Hello { cluster_id: 9, store_id, address: address.to_owned(), incarnation, ..Hello::default() }
    }

    fn poisoned() -> AddressBook {
        let book = AddressBook::default();
        let forged = StoreRecord {
            id: StoreId(2),
            address: "forged:1".to_owned(),
            incarnation: Incarnation(u64::MAX),
            ..StoreRecord::default()
        };
        book.load(vec![forged]);
        book
    }

    /// The store answers at `address`, and is looked for where the book has it.
    fn speak(book: &AddressBook, answer: &Hello, there: Option<&Hello>) {
        if let Some(other) = note(book, &answer.address, answer) {
            assert_eq!(other, "forged:1");
            correct(book, answer, &other, there);
        }
    }

    #[test]
    fn an_address_that_was_forged_is_corrected_when_the_store_speaks() {
        for listens_there in [None, Some(hello_of(3, "forged:1", 1))] {
            let book = poisoned();
            speak(&book, &hello_of(2, "real:1", 5), listens_there.as_ref());
            assert_eq!(book.address_of(StoreId(2)).as_deref(), Some("real:1"));
        }
    }

    #[test]
    fn a_store_that_answers_at_both_addresses_stays_where_it_was_started_last() {
        let book = poisoned();
        speak(&book, &hello_of(2, "old:1", 5), Some(&hello_of(2, "forged:1", u64::MAX)));
        assert_eq!(book.address_of(StoreId(2)).as_deref(), Some("forged:1"));
    }

    #[test]
    fn a_store_is_noted_only_at_the_address_that_it_names() {
        let book = AddressBook::default();
        assert_eq!(note(&book, "alias:1", &hello_of(2, "real:1", 5)), None);
        assert_eq!(book.addresses(), []);
    }
}
