//! The proof that this store's leaders may answer a watch's call, and the calls that wait for it.
//!
//! A deposed leader would let a progress mark pass the writes of its successor. So a quorum must have confirmed the leader since
//! the call came, unless `lease_reads` lets the store trust its clocks.

use std::{collections::BTreeSet, sync::Arc};

use actor::Now;
use types::{Feature, Instant};

use super::Parts;
use crate::{
    lease::Confirmations,
    limits::{JOURNAL_PAUSE, JOURNAL_WAIT_MAX},
    mail::JournalRequest,
    ports::Transport,
    read::valid_lease,
    shared::Shared,
    txn::Tenure,
    view::{RegionView, ViewState},
};

pub(super) struct Leadership {
    /// Each item is the `question` of a waiting call.
    pub(super) confirmations: Confirmations<u64>,
    /// Each call with the time of its next attempt, which a confirmation brings forward.
    waiting: Vec<(Instant, Call)>,
}

/// A call that the worker has taken from its mailbox.
pub(super) struct Call {
    pub(super) request: JournalRequest,
    /// The first question that has left after the call came.
    question: u64,
}

impl Leadership {
    pub(super) fn new(shared: &Shared, transport: Arc<dyn Transport>) -> Leadership {
        let (store_id, asker) = (shared.ident.store_id, shared.router.journal_asker());
        Leadership {
            confirmations: Confirmations::new(store_id, shared.run(), asker, transport),
            waiting: Vec::new(),
        }
    }

    pub(super) fn admit(&self, request: JournalRequest) -> Call {
        Call { request, question: self.confirmations.next_number() }
    }

    /// Returns the call if it need not wait for the proof of any of these leaders. Otherwise [`Leadership::take_due`] will.
    pub(super) fn pass(&mut self, call: Call, led: &[Arc<RegionView>], parts: &Parts) -> Option<Call> {
        let now = parts.clock.now();
        if parts.config.has_lease_reads || now.monotonic >= call.request.arrived + JOURNAL_WAIT_MAX {
            return Some(call);
        }
        let unproven = |state: &ViewState| {
            self.tenure(state, &call, now, parts).is_none().then(|| state.supporters.clone())
        };
        let lacking: BTreeSet<_> = led.iter().filter_map(|view| view.read(unproven)).collect();
        if lacking.is_empty() {
            return Some(call);
        }
        for supporters in lacking.into_iter().flatten() {
            if parts.version.get().has(Feature::Confirmations)
                && !self.confirmations.confirms(&supporters, call.question)
            {
                self.confirmations.push(now.monotonic, supporters, call.question);
            }
        }
        self.waiting.push((now.monotonic + JOURNAL_PAUSE, call));
        None
    }

    /// Returns the calls that are worth another attempt.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<Call> {
        let mut confirmed = None;
        self.confirmations.settle(now, |questions, is_confirmed| {
            confirmed = questions.into_iter().filter(|_| is_confirmed).max().max(confirmed);
        });
        let is_due = |(at, call): &mut (Instant, Call)| *at <= now || Some(call.question) <= confirmed;
        self.waiting.extract_if(.., is_due).map(|(_, call)| call).collect()
    }

    /// Returns the tenure of a leader that may answer the call.
    pub(super) fn tenure(&self, state: &ViewState, call: &Call, now: Now, parts: &Parts) -> Option<Tenure> {
        let leads = if parts.config.has_lease_reads {
            valid_lease(state, now, &parts.health).is_some()
        } else {
            let is_confirmed =
                state.supporters.as_ref().is_some_and(|it| self.confirmations.confirms(it, call.question));
            // A quorum's answers to heartbeats that were made after the call came serve as well. They need no fortification.
            let is_renewed = || {
                let lease = state.last_lease(&parts.health.support);
                lease.is_some_and(|it| it.term == state.term && it.until - raft::LEASE > call.request.arrived)
            };
            (is_confirmed || is_renewed()) && !state.is_changing()
        };
        Tenure::of(state).filter(|_| {
            leads && state.applied.term == state.term && !state.is_frozen() && !state.is_quarantined
        })
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.waiting.first().map(|(at, _)| *at).into_iter().chain(self.confirmations.deadline()).min()
    }
}
