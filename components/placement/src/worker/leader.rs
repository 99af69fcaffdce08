//! The placement leader's requests to the store: it reads and writes the rows of the placement group like any client.

use actor::Now;
use bytes::Bytes;
use store::{Proposal, ReadRequest, RequestContext};
use types::{Answer, Command, Outcome, Query, Region, RegionId, Request, Term};

use super::{PlacementMail, PlacementWorker};
use crate::core::{
    leader::{Effect, Tag},
    state::rows::RowKey,
};

/// The store's answers to the placement leader.
#[derive(Debug)]
pub enum LeaderMail {
    /// A page of the placement group's rows, or the reason why it could not be read.
    Rows(Tag, Result<Vec<(Bytes, Bytes)>, String>),
    /// The end of a transaction: it is committed, or that is not certain, for this reason.
    Proposed(Tag, Result<(), String>),
    /// True if this store has shown that it still leads.
    Confirmed(Tag, bool),
}

impl PlacementWorker {
    pub(super) fn on_placement_leader_mail(&mut self, now: Now, mail: LeaderMail) {
        match mail {
            LeaderMail::Rows(tag, page) => {
                let local = |id| self.store.region(id)?.region.map(|region| Region::clone(&region));
                let local_regions: Vec<Region> =
                    [RegionId::PLACEMENT, RegionId::FIRST].into_iter().filter_map(local).collect();
                self.placement_leader.on_rows(now, tag, page, &local_regions, &self.events.known_settings());
            }
            LeaderMail::Proposed(tag, outcome) => self.placement_leader.on_proposed(now, tag, outcome),
            LeaderMail::Confirmed(tag, is_confirmed) => self.placement_leader.on_confirmed(tag, is_confirmed),
        }
    }

    /// Ends the placement leader's round, and carries out its effects.
    pub(super) fn placement_leader_turn(&mut self, now: Now) {
        for effect in self.placement_leader.end_round(now) {
            match effect {
                Effect::ReadRows { tag, after } => self.read_rows(tag, after),
                Effect::Confirm(tag) => self.confirm(tag),
                Effect::Propose(tag, txn) => self.propose(tag, Command::Placement(txn)),
                Effect::Respond(caller, response) => self.respond(now, caller, response),
                Effect::UnreadableRows(reason) => self.events.on_unreadable_rows(reason),
                Effect::Record(change) => self.record_change(*change),
            }
        }
        if cfg!(debug_assertions) {
            self.placement_leader.check_invariants();
        }
    }

    fn read_rows(&self, tag: Tag, after: Bytes) {
        let responder = self.mail_back(move |result| {
            let page = match result {
                Ok(Answer::Pairs(rows)) => Ok(rows),
                Ok(Answer::Value(_) | Answer::Ttl(_) | Answer::Checksum { .. } | Answer::Txn(_)) => {
                    Err("the store answered another query".to_owned())
                }
                Err(error) => Err(error.to_string()),
            };
            PlacementMail::Leader(LeaderMail::Rows(tag, page))
        });
        let query = Query::PlacementRows { prefix: Bytes::new(), after };
        self.store.read(vec![ReadRequest { context: context(tag.term), query, responder }]);
    }

    /// Reads a row. An answer in this term, whatever the row holds, shows that no other store leads.
    fn confirm(&self, tag: Tag) {
        let responder =
            self.mail_back(move |it| PlacementMail::Leader(LeaderMail::Confirmed(tag, it.is_ok())));
        let query = Query::PlacementRows { prefix: RowKey::Bound.encode(), after: Bytes::new() };
        self.store.read(vec![ReadRequest { context: context(tag.term), query, responder }]);
    }

    fn propose(&self, tag: Tag, command: Command) {
        let responder = self.mail_back(move |result| {
            let outcome = match result {
                Ok(Outcome::Placement { is_committed: true }) => Ok(()),
                Ok(Outcome::Placement { is_committed: false }) => {
                    Err("the group's rows are not those that this store has read".to_owned())
                }
                Ok(Outcome::Done | Outcome::Swapped { .. } | Outcome::Txn(_)) => {
                    Err("the store answered another command".to_owned())
                }
                Err(error) => Err(error.to_string()),
            };
            PlacementMail::Leader(LeaderMail::Proposed(tag, outcome))
        });
        let request = Request::from(command);
        self.store.submit(vec![Proposal { context: context(tag.term), request, responder }]);
    }
}

/// Returns the context of a request to the placement group, which this store must lead in this very term.
fn context(term: Term) -> RequestContext {
    RequestContext { region_id: RegionId::PLACEMENT, term: Some(term), ..RequestContext::default() }
}
