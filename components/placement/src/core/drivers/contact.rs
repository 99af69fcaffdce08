//! The first contact of a store with the others, after each of its starts.
//!
//! A store says hello to every address that it knows, so that the others learn its address and it learns theirs. Afterwards it says
//! hello wherever a hint sends it. [`Contact`] decides to which addresses; it has no clock and no connection.
//!
//! Here a store also finds out that its data directory was moved to a place where it does not belong: if stores of another
//! cluster answer and none of its own, the process ends. One foreign address beside its own stores' is worth a warning only: an
//! address that another cluster has taken over must not keep a store from starting.
//!
//! An [`Introduction`] may also show that an address in the book is wrong, or that a recovery has declared this store lost.

use std::collections::BTreeSet;

use types::{ClusterId, StoreId};

use super::bootstrapping::{Greeting, Greetings, Member};

/// Rounds after which a store no longer looks for those that have never answered. They say hello to it when they start.
const ROUNDS_MAX: u32 = 600;

#[derive(Debug)]
pub struct Contact {
    /// This store. It does not greet itself.
    own: Member,
    /// Addresses at which a process has answered.
    greeted: BTreeSet<String>,
    /// Known addresses at which none had answered before this round.
    silent: BTreeSet<String>,
    has_met_own: bool,
    rounds_left: u32,
}

/// The next step after a round.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    /// Begin another round after an interval, or when there is a hint.
    Again,
    /// Begin another round when there is a hint.
    AwaitHint,
    /// End the process: the store belongs to the first cluster, and only stores of the second one answer.
    Fail(Misplaced),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the data directory belongs to cluster {own}, the store at {} to cluster {}", .other.address, .other.cluster_id)]
pub struct Misplaced {
    pub own: ClusterId,
    pub other: Member,
}

/// The words about itself with which a process answers a hello. Ids are zero while it belongs to no cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Introduction {
    pub cluster_id: ClusterId,
    pub store_id: StoreId,
    /// The address by which it calls itself.
    pub address: String,
    /// The stores that it has fenced.
    pub lost_stores: Vec<StoreId>,
}

/// The reason why a store must not run any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a recovery has declared store {own} lost permanently, says store {by}")]
pub struct Fenced {
    pub own: StoreId,
    pub by: StoreId,
}

impl Contact {
    /// Begins for a store of `cluster_id` that others reach at `address`.
    #[must_use]
    pub fn new(cluster_id: ClusterId, address: &str) -> Contact {
        Contact {
            own: Member { address: address.to_owned(), cluster_id },
            greeted: BTreeSet::new(),
            silent: BTreeSet::new(),
            has_met_own: false,
            rounds_left: ROUNDS_MAX,
        }
    }

    /// Begins a round. Returns the addresses to greet: `known` ones that have never answered, and all hints.
    pub fn begin_round(
        &mut self,
        known: impl IntoIterator<Item = String>,
        hints: BTreeSet<String>,
    ) -> BTreeSet<String> {
        let is_open = self.rounds_left > 0;
        self.rounds_left = self.rounds_left.saturating_sub(1);
        let is_silent =
            |address: &String| is_open && *address != self.own.address && !self.greeted.contains(address);
        self.silent = known.into_iter().filter(is_silent).collect();
        let others = hints.into_iter().filter(|address| *address != self.own.address);
        others.chain(self.silent.iter().cloned()).collect()
    }

    /// Ends a round with the answers that came.
    pub fn end_round(&mut self, greetings: Greetings) -> Next {
        let mut foreign = None;
        for (address, greeting) in greetings {
            match greeting {
                Greeting::Silent(_) => continue,
                Greeting::Starting | Greeting::Waiting { .. } => {}
                Greeting::Member(cluster_id) if cluster_id == self.own.cluster_id => self.has_met_own = true,
                Greeting::Member(cluster_id) => {
                    // Any store may give a hint, so a foreign store behind one means nothing.
                    if self.silent.contains(&address) {
                        tracing::warn!(address, own = %self.own.cluster_id, other = %cluster_id, "a store that --join names belongs to another cluster");
                        foreign = Some(Member { address: address.clone(), cluster_id });
                    }
                }
            }
            self.greeted.insert(address);
        }
        match foreign {
            Some(other) if !self.has_met_own => Next::Fail(Misplaced { own: self.own.cluster_id, other }),
            Some(_) | None if self.silent.is_empty() => Next::AwaitHint,
            Some(_) | None => Next::Again,
        }
    }
}

impl Introduction {
    /// Returns whether the book may learn from this answer at `address`. If the store calls itself by another address, that one
    /// is only a hint.
    #[must_use]
    pub fn is_at_home(&self, address: &str) -> bool {
        self.store_id != StoreId(0) && self.address == address
    }

    /// Returns whether this answer corrects the address that the book has for its store, where `there` has answered. It does
    /// unless the store is at home there as well.
    #[must_use]
    pub fn corrects(&self, booked: &str, there: Option<&Introduction>) -> bool {
        !there.is_some_and(|there| {
            (there.cluster_id, there.store_id) == (self.cluster_id, self.store_id) && there.address == booked
        })
    }

    /// Returns the fence that this answer at `address` puts up against the store `own`. Lost stores that return together are a
    /// majority of their old regions, so the word of one survivor has to end them. It counts only from an address that was
    /// `known` when the store started.
    #[must_use]
    pub fn find_fence(
        &self,
        address: &str,
        known: &[(StoreId, String)],
        cluster_id: ClusterId,
        own: StoreId,
    ) -> Option<Fenced> {
        let is_known = self.cluster_id == cluster_id && known.contains(&(self.store_id, address.to_owned()));
        (is_known && self.lost_stores.contains(&own)).then_some(Fenced { own, by: self.store_id })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Greeting = Greeting::Member(ClusterId(1));
    const FOREIGN: Greeting = Greeting::Member(ClusterId(2));

    fn set(addresses: &[&str]) -> BTreeSet<String> {
        addresses.iter().map(|&address| address.to_owned()).collect()
    }

    /// Plays a round. Returns the addresses that were greeted, and the next step.
    fn round(
        contact: &mut Contact,
        known: &[&str],
        hints: &[&str],
        answers: &[(&str, Greeting)],
    ) -> (String, Next) {
        let greeted = contact.begin_round(set(known), set(hints));
        let answer = |address: &String| {
            let answer = answers.iter().find(|(at, _)| at == address).map(|(_, greeting)| greeting.clone());
            (address.clone(), answer.unwrap_or_else(|| Greeting::Silent("refused".to_owned())))
        };
        let greetings = greeted.iter().map(answer).collect();
        (greeted.into_iter().collect::<Vec<_>>().join(" "), contact.end_round(greetings))
    }

    #[test]
    fn each_known_store_is_greeted_until_it_answers() {
        let mut contact = Contact::new(ClusterId(1), "a:1");
        let known = ["a:1", "b:1", "c:1"];
        assert_eq!(round(&mut contact, &known, &[], &[("b:1", OWN)]), ("b:1 c:1".to_owned(), Next::Again));
        assert_eq!(round(&mut contact, &known, &["a:1", "b:1"], &[]), ("b:1 c:1".to_owned(), Next::Again));
        assert_eq!(round(&mut contact, &known, &[], &[("c:1", OWN)]), ("c:1".to_owned(), Next::Again));
        assert_eq!(round(&mut contact, &known, &[], &[]), (String::new(), Next::AwaitHint));
        let mut contact = Contact::new(ClusterId(1), "a:1");
        let rounds = (0..).take_while(|_| round(&mut contact, &known, &[], &[]).1 == Next::Again);
        assert_eq!(rounds.count(), ROUNDS_MAX as usize);
    }

    #[test]
    fn a_store_among_strangers_only_is_misplaced() {
        let mut contact = Contact::new(ClusterId(1), "a:1");
        let (_, next) = round(&mut contact, &["b:1"], &["x:1"], &[("x:1", FOREIGN)]);
        assert_eq!(next, Next::Again, "a hint proves nothing");
        let (_, next) = round(&mut contact, &["b:1"], &[], &[("b:1", FOREIGN)]);
        let Next::Fail(misplaced) = next else { panic!("{next:?}") };
        assert_eq!(
            misplaced.to_string(),
            "the data directory belongs to cluster 1, the store at b:1 to cluster 2"
        );
        let mut contact = Contact::new(ClusterId(1), "a:1");
        let (_, next) = round(&mut contact, &["b:1", "c:1"], &[], &[("b:1", FOREIGN), ("c:1", OWN)]);
        assert_eq!(next, Next::Again, "it has met a store of its own");
    }

    fn introduction(cluster_id: u64, store_id: u64, address: &str) -> Introduction {
        let (cluster_id, store_id) = (ClusterId(cluster_id), StoreId(store_id));
        Introduction { cluster_id, store_id, address: address.to_owned(), lost_stores: vec![StoreId(1)] }
    }

    #[test]
    fn only_a_known_store_at_its_known_address_fences_this_one() {
        let known = [(StoreId(2), "b:1".to_owned()), (StoreId(3), "c:1".to_owned())];
        let fence = |answer: Introduction, address, own| {
            answer.find_fence(address, &known, ClusterId(9), StoreId(own))
        };
        assert_eq!(
            fence(introduction(9, 2, "b:1"), "b:1", 1),
            Some(Fenced { own: StoreId(1), by: StoreId(2) })
        );
        assert_eq!(fence(introduction(9, 2, "b:1"), "b:1", 4), None, "another store is lost");
        assert_eq!(fence(introduction(8, 2, "b:1"), "b:1", 1), None, "a store of another cluster");
        assert_eq!(fence(introduction(9, 2, "b:1"), "x:1", 1), None, "an address from a hint");
        assert_eq!(fence(introduction(9, 2, "c:1"), "c:1", 1), None, "the address of another store");
    }

    #[test]
    fn an_address_in_the_book_stays_only_while_its_store_is_at_home_there() {
        let answer = introduction(9, 2, "new:1");
        assert!(!answer.corrects("old:1", Some(&introduction(9, 2, "old:1"))));
        assert!(answer.corrects("old:1", None));
        for there in [introduction(8, 2, "old:1"), introduction(9, 3, "old:1"), introduction(9, 2, "new:1")] {
            assert!(answer.corrects("old:1", Some(&there)), "{there:?}");
        }
    }

    #[test]
    fn a_store_is_at_home_only_with_an_id_and_at_the_address_that_it_names() {
        assert!(introduction(9, 2, "b:1").is_at_home("b:1"));
        assert!(!introduction(9, 2, "b:1").is_at_home("alias:1"));
        assert!(!introduction(9, 0, "b:1").is_at_home("b:1"));
    }
}
