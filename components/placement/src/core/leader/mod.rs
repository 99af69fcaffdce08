//! The placement leader: the half of placement that decides and remembers, on the store that leads its group.
//!
//! ```text
//!  leadership ──► Idle ── leads, earlier entries applied ──► Loading ── rows read ──► Serving
//!                  ▲                                           ▲                        │
//!                  └──────────── leads no longer ──────────────┼── outcome unknown ◄────┘
//! ```
//!
//! Every input is an event with the time, and every output an [`Effect`], which the shell carries out. A serving placement
//! leader holds all rows and has at most one transaction under way. If the outcome of a transaction is unknown, the
//! placement leader reads its rows again: it never guesses them. Leaders, loads and the times of reports are reported state.
//! They survive that, and end with the leadership.
//!
//! | modules | subject |
//! | --- | --- |
//! | `serving`, with `calls`, `awaited`, `reports`, `writes`, `operations`, `view`, `transact` | takes events, and calls the parts below |
//! | `scrub`, `pins`, `scatter`, `timestamps` | mechanisms that own their state, and do not call each other |
//! | `cluster` | the committed rows and the reports, and the rules that need nothing else |
//! | `transaction`, `outbox`, `timers` | the outputs of a round: rows, messages, and the next deadline |

mod awaited;
mod calls;
mod cluster;
mod operations;
mod outbox;
mod pins;
mod reports;
mod scatter;
mod scrub;
mod serving;
mod timers;
mod timestamps;
mod transact;
mod transaction;
mod view;
mod writes;

use std::collections::VecDeque;

use actor::Now;
use bytes::Bytes;
use telemetry::names;
use types::{ClusterSettings, Instant, PlacementTxn, Region, StoreId, Term};

use self::serving::{Retained, Serving};
use super::{
    api::{
        Error,
        protocol::{Caller, Request, Response},
        request::RelayedChange,
    },
    limits::{
        PLACEMENT_LEADER_FAILURES_QUIET, PLACEMENT_LEADER_RELOAD_AFTER, PLACEMENT_LEADER_WAITING_MAX,
        TXN_BYTES_MAX, TXN_MEMORY_PART,
    },
    state::identity::Identity,
};

/// The name of a request to the store. The placement leader ignores answers to requests of an earlier leadership.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tag {
    /// The term in which the placement leader led.
    pub term: Term,
    /// Rises with each round of this placement leader. A round reads, proposes and asks for proof of leadership at most once.
    pub number: u64,
}

/// An action that the placement leader asks of its shell.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "most effects are responses, and a box would cost each")]
pub(crate) enum Effect {
    /// Read the next page of the placement group's rows, linearizably and in the tag's term. [`PlacementLeader::on_rows`]
    /// takes the answer.
    ReadRows {
        tag: Tag,
        /// The last key of the page before; empty for the first page.
        after: Bytes,
    },
    /// Show that this store still leads the placement group in the tag's term. [`PlacementLeader::on_confirmed`] takes
    /// the answer.
    Confirm(Tag),
    /// Propose a transaction to the placement group. [`PlacementLeader::on_proposed`] takes the answer.
    Propose(Tag, PlacementTxn),
    /// Answer a caller. A message with request id zero answers no request.
    Respond(Caller, Response),
    /// Record which store has asked for a change.
    Record(Box<RelayedChange>),
    /// Tell operators why the rows cannot be read, or with `None` that this has ended.
    UnreadableRows(Option<String>),
}

/// The placement leader of one store. Every store has one; it is idle where the placement group is not led.
#[derive(Debug)]
pub(crate) struct PlacementLeader {
    identity: Identity,
    /// The size of a transaction, which the store's memory has to take.
    txn_bytes_max: usize,
    /// The room of the next transaction. A failure halves it, and a full transaction doubles it. Sizes are estimates, and a store
    /// that has refused a transaction for its size would refuse the same again.
    txn_bytes: usize,
    phase: Phase,
    /// Empty while the placement leader serves: `Serving` has taken it over.
    retained: Retained,
    /// Requests that wait for the rows that answer them, at most [`PLACEMENT_LEADER_WAITING_MAX`].
    early: VecDeque<(Caller, Request)>,
    /// The store that leads the placement group, if this one knows it.
    leader: Option<StoreId>,
    number: u64,
    /// Failed reads and transactions since the last committed one.
    failure_count: u32,
    /// The reason why the rows cannot be read in this leadership.
    unreadable: Option<String>,
    effects: Vec<Effect>,
}

#[derive(Debug)]
enum Phase {
    /// This store does not lead the placement group.
    Idle,
    /// This store leads, and reads the rows.
    Loading(Loading),
    /// This store leads and has the rows.
    Serving(Box<Serving>),
}

/// Rows, read page by page. Each page shows anew that this store leads in `term`. Together the pages are the rows of one
/// moment: only the placement leader of a term changes rows in it, and this one proposes nothing while it reads.
#[derive(Debug)]
struct Loading {
    term: Term,
    rows: Vec<(Bytes, Bytes)>,
    /// The page that is being read; `None`: the placement leader asks for the next one at `retry_at`.
    reading: Option<Tag>,
    retry_at: Instant,
}

impl Loading {
    fn new(term: Term, retry_at: Instant) -> Loading {
        Loading { term, rows: Vec::new(), reading: None, retry_at }
    }
}

impl PlacementLeader {
    pub(crate) fn new(identity: Identity, memory_limit_bytes: u64) -> PlacementLeader {
        let memory_part = usize::try_from(memory_limit_bytes / TXN_MEMORY_PART).unwrap_or(usize::MAX);
        let txn_bytes_max = memory_part.min(TXN_BYTES_MAX);
        PlacementLeader {
            identity,
            txn_bytes_max,
            txn_bytes: txn_bytes_max,
            phase: Phase::Idle,
            retained: Retained::default(),
            early: VecDeque::new(),
            leader: None,
            number: 0,
            failure_count: 0,
            unreadable: None,
            effects: Vec::new(),
        }
    }

    /// Takes a change of the placement group's leader. `led_here` is the term in which this store leads, once it has applied
    /// all entries of earlier terms.
    pub(crate) fn on_leader(&mut self, now: Now, leader: Option<StoreId>, led_here: Option<Term>) {
        self.leader = leader;
        if led_here == self.term() {
            return;
        }
        self.abandon();
        self.retained = Retained::default();
        self.failure_count = 0;
        self.set_unreadable(None);
        if let Some(term) = led_here {
            self.retained.reported.led_since = now.monotonic;
            self.phase = Phase::Loading(Loading::new(term, now.monotonic));
        }
    }

    /// Takes the stores that this one suspects to be down.
    pub(crate) fn on_suspected(&mut self, now: Now, suspected: &[StoreId]) {
        if let Phase::Serving(serving) = &mut self.phase
            && serving.cluster.reported.suspected != suspected
        {
            serving.cluster.reported.suspected = suspected.to_vec();
            serving.timers.schedule_soon(now);
        }
    }

    /// Takes a request of an agent, on this store or another.
    pub(crate) fn on_request(&mut self, now: Now, caller: Caller, request: Request) {
        match &mut self.phase {
            Phase::Idle => {
                let error = Error::NotLeader { hint: self.leader };
                self.effects.push(Effect::Respond(caller, Response::Failed(error)));
            }
            Phase::Serving(serving) if serving.is_bootstrapped => {
                serving.cluster.now = now;
                serving.on_request(caller, request);
            }
            // Before the first rows are written, even the store that writes them is unknown.
            Phase::Loading(_) | Phase::Serving(_) if self.early.len() < PLACEMENT_LEADER_WAITING_MAX => {
                self.early.push_back((caller, request));
            }
            Phase::Loading(_) | Phase::Serving(_) => self.effects.push(not_ready(caller)),
        }
    }

    /// Takes the next page of rows, or the reason why it could not be read. An empty page is the last. `local_regions`
    /// are this store's descriptors of the placement group and of the first region, of which the first placement leader
    /// makes its rows. `known` are the settings that this store keeps, which a recovery may have left ahead of the rows.
    pub(crate) fn on_rows(
        &mut self,
        now: Now,
        tag: Tag,
        page: Result<Vec<(Bytes, Bytes)>, String>,
        local_regions: &[Region],
        known: &ClusterSettings,
    ) {
        let Phase::Loading(loading) = &mut self.phase else { return };
        if loading.reading.take_if(|awaited| *awaited == tag).is_none() {
            return;
        }
        loading.retry_at = now.monotonic + PLACEMENT_LEADER_RELOAD_AFTER;
        let rows = match page {
            Err(reason) => return self.on_failure(tag.term, "its rows cannot be read", &reason),
            Ok(page) if page.is_empty() => std::mem::take(&mut loading.rows),
            Ok(page) => {
                loading.retry_at = now.monotonic;
                return loading.rows.extend(page);
            }
        };
        let loaded = Serving::load(&self.identity, self.txn_bytes, tag.term, now, rows, local_regions, known);
        self.set_unreadable(loaded.as_ref().err().map(ToString::to_string));
        match loaded {
            Ok(mut serving) => {
                serving.resume(std::mem::take(&mut self.retained));
                self.phase = Phase::Serving(Box::new(serving));
                self.begin_serving(now);
            }
            Err(error) => self.on_failure(tag.term, "its rows are malformed", &error.to_string()),
        }
    }

    /// Notes that a transaction is committed, or takes the reason why that is not certain.
    pub(crate) fn on_proposed(&mut self, now: Now, tag: Tag, outcome: Result<(), String>) {
        let Phase::Serving(serving) = &mut self.phase else { return };
        if serving.in_flight.as_ref().is_none_or(|txn| txn.tag != Some(tag)) {
            return;
        }
        if let Err(reason) = outcome {
            self.txn_bytes = self.txn_bytes.div_ceil(2);
            self.on_failure(tag.term, "its rows cannot be changed", &reason);
            self.abandon();
            // The directory that the placement leader reads anew lacks the descriptors that did not tile yet.
            self.retained.reported.want_full_reports();
            self.phase =
                Phase::Loading(Loading::new(tag.term, now.monotonic + PLACEMENT_LEADER_RELOAD_AFTER));
            return;
        }
        self.failure_count = 0;
        if serving.in_flight.as_ref().is_some_and(|txn| !txn.has_room()) {
            self.txn_bytes = self.txn_bytes_max.min(2 * self.txn_bytes);
            serving.txn_bytes_max = self.txn_bytes;
        }
        let was_bootstrapped = serving.is_bootstrapped;
        serving.cluster.now = now;
        serving.on_committed();
        if !was_bootstrapped {
            // The rows that answer early requests are there now.
            self.begin_serving(now);
        }
    }

    /// Takes the proof of leadership that timestamps wait for, or its absence.
    pub(crate) fn on_confirmed(&mut self, tag: Tag, is_confirmed: bool) {
        if let Phase::Serving(serving) = &mut self.phase {
            serving.timestamps.on_confirmed(tag, is_confirmed, &mut serving.outbox);
        }
    }

    /// Ends a round: starts the next reads and writes, and returns all effects of the round.
    pub(crate) fn end_round(&mut self, now: Now) -> Vec<Effect> {
        self.number += 1;
        let tag = Tag { term: self.term().unwrap_or_default(), number: self.number };
        match &mut self.phase {
            Phase::Idle => {}
            Phase::Loading(loading) => {
                if loading.reading.is_none() && loading.retry_at <= now.monotonic {
                    loading.reading = Some(tag);
                    let after = loading.rows.last().map(|(key, _)| key.clone()).unwrap_or_default();
                    self.effects.push(Effect::ReadRows { tag, after });
                }
            }
            Phase::Serving(serving) => {
                serving.cluster.now = now;
                serving.end_round(tag);
                self.effects.append(&mut serving.outbox.effects);
            }
        }
        std::mem::take(&mut self.effects)
    }

    /// Returns the time at which the placement leader needs a round even without an event.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        match &self.phase {
            Phase::Idle => None,
            Phase::Loading(loading) => loading.reading.is_none().then_some(loading.retry_at),
            Phase::Serving(serving) => serving.deadline(),
        }
    }

    /// Returns the term in which this store leads placement.
    #[must_use]
    fn term(&self) -> Option<Term> {
        match &self.phase {
            Phase::Idle => None,
            Phase::Loading(loading) => Some(loading.term),
            Phase::Serving(serving) => Some(serving.outbox.term),
        }
    }

    /// Checks the invariants of a round's end; for debug builds and the simulator.
    pub(crate) fn check_invariants(&self) {
        let Phase::Serving(serving) = &self.phase else { return };
        assert_eq!(serving.cluster.directory.check_tiling(), Ok(()), "the directory has no gap");
        serving.pins.check_invariants(&serving.cluster);
        for operation in serving.cluster.operations.running() {
            assert!(operation.id < serving.ids.next_row, "operations have ids that were given out");
        }
    }

    /// Announces this placement leader to every store, and takes the early requests. They go on waiting while the first
    /// rows are being written.
    fn begin_serving(&mut self, now: Now) {
        if let Phase::Serving(serving) = &mut self.phase
            && serving.is_bootstrapped
        {
            serving.announce();
        }
        for (caller, request) in std::mem::take(&mut self.early) {
            self.on_request(now, caller, request);
        }
    }

    fn set_unreadable(&mut self, reason: Option<String>) {
        if reason != self.unreadable {
            self.unreadable.clone_from(&reason);
            self.effects.push(Effect::UnreadableRows(reason));
        }
    }

    /// Counts a failure. One is ordinary while leadership moves; many in a row mean that the cluster has no placement, and an
    /// operator has to know.
    fn on_failure(&mut self, term: Term, what: &str, reason: &str) {
        self.failure_count = self.failure_count.saturating_add(1);
        let attempts = self.failure_count;
        if attempts >= PLACEMENT_LEADER_FAILURES_QUIET && attempts.is_power_of_two() {
            tracing::warn!(%term, attempts, reason, "the placement leader is here and makes no progress: {what}");
        } else {
            tracing::debug!(%term, attempts, reason, "the placement leader retries: {what}");
        }
    }

    /// Answers all waiting callers, which ask again: this store, or the next leader.
    fn abandon(&mut self) {
        let mut callers: Vec<Caller> = self.early.drain(..).map(|(caller, _)| caller).collect();
        if let Phase::Serving(mut serving) = std::mem::replace(&mut self.phase, Phase::Idle) {
            self.effects.append(&mut serving.outbox.effects);
            for name in [
                names::PLACEMENT_OPERATIONS_RUNNING,
                names::PLACEMENT_DISPUTED,
                names::PLACEMENT_OVERDUE,
                names::PLACEMENT_HOT_SPOTS,
            ] {
                metrics::gauge!(name).set(0.0);
            }
            callers.extend(serving.waiting());
            self.retained = serving.into_retained();
        }
        self.effects.extend(callers.into_iter().map(not_ready));
    }
}

fn check_room(waiting_count: usize) -> Result<(), Error> {
    if waiting_count < PLACEMENT_LEADER_WAITING_MAX {
        return Ok(());
    }
    Err(Error::Busy { reason: format!("{waiting_count} requests wait at the placement leader") })
}

/// Answers a caller for whom no leader serves. `Busy` would pass for a refusal, though the call may have taken effect.
fn not_ready(caller: Caller) -> Effect {
    let reason = "the placement leader is reading its rows; retry".to_owned();
    Effect::Respond(caller, Response::Failed(Error::Unavailable { reason }))
}

#[cfg(test)]
mod tests;
