//! The callers that wait for timestamps.
//!
//! A deposed placement leader could give out timestamps below those of its successor. So the leader takes timestamps for a
//! batch of callers, then proves that it still leads, and only then answers. One proof is under way at a time, and later
//! callers form the next batch.

use actor::Now;
use telemetry::names;

use super::{Effect, Tag, check_room, outbox::Outbox, transaction::Transaction};
use crate::core::{
    api::{
        Error, Result, Timestamp, check_count,
        protocol::{Caller, Response},
        request::LeaderAnswer,
    },
    limits::TSO_BATCH_MAX,
    state::{
        rows::Row,
        tso::{NotNow, Tso},
    },
};

/// The source of timestamps, and the callers that wait.
#[derive(Debug)]
pub(super) struct Timestamps {
    pub(super) tso: Tso,
    waiting: Vec<(Caller, u32)>,
    /// Timestamps that wait for proof of leadership.
    confirming: Option<(Tag, Vec<(Caller, Timestamp)>)>,
    /// True if calls have come since the bound was raised last. Without any the bound stays, so that an idle cluster sleeps.
    is_used: bool,
}

impl Timestamps {
    pub(super) fn new(tso: Tso) -> Timestamps {
        Timestamps { tso, waiting: Vec::new(), confirming: None, is_used: false }
    }

    pub(super) fn add(&mut self, caller: Caller, count: u32) -> Result<()> {
        check_count(u64::from(count), u64::from(TSO_BATCH_MAX), "timestamps")?;
        check_room(self.waiting.len())?;
        self.waiting.push((caller, count));
        self.is_used = true;
        Ok(())
    }

    /// Takes timestamps for all waiting callers, as far as the bound allows, and asks for proof of leadership *after* that:
    /// the proof shows that no later leader had begun when they were taken.
    pub(super) fn give(&mut self, now: Now, tag: Tag, outbox: &mut Outbox) {
        if self.confirming.is_some() || self.waiting.is_empty() {
            return;
        }
        let mut given = Vec::new();
        self.waiting.retain(|(caller, count)| match self.tso.take(now, *count) {
            Ok(timestamp) => {
                given.push((*caller, timestamp));
                false
            }
            Err(NotNow::Bound) => true,
            Err(NotNow::TooFast) => {
                let reason = "callers ask for timestamps faster than time passes".to_owned();
                outbox.respond(*caller, Response::Failed(Error::Busy { reason }));
                false
            }
        });
        if !given.is_empty() {
            metrics::counter!(names::PLACEMENT_TIMESTAMPS).increment(given.len() as u64);
            self.confirming = Some((tag, given));
            outbox.effects.push(Effect::Confirm(tag));
        }
    }

    /// Gives the timestamps taken under `tag`, if this store has shown that it still leads.
    pub(super) fn on_confirmed(&mut self, tag: Tag, is_confirmed: bool, outbox: &mut Outbox) {
        let Some((_, given)) = self.confirming.take_if(|(awaited, _)| *awaited == tag) else {
            return;
        };
        for (caller, timestamp) in given {
            let response = if is_confirmed {
                Response::Answer(LeaderAnswer::AllocateTimestamps(timestamp))
            } else {
                // The timestamps are lost. The caller looks for the next leader.
                Response::Failed(Error::NotLeader { hint: None })
            };
            outbox.respond(caller, response);
        }
    }

    pub(super) fn draft_bound(&mut self, now: Now, txn: &mut Transaction) {
        let is_used = self.is_used || !self.waiting.is_empty();
        if let Some(bound_ms) = self.tso.wanted_bound(now).filter(|_| is_used) {
            txn.add(Row::Bound(bound_ms));
        }
    }

    pub(super) fn on_bound_committed(&mut self) {
        self.is_used = false;
    }

    pub(super) fn callers(&self) -> impl Iterator<Item = Caller> {
        let given = self.confirming.iter().flat_map(|(_, given)| given).map(|(caller, _)| *caller);
        self.waiting.iter().map(|(caller, _)| *caller).chain(given)
    }
}
