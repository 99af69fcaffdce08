//! Proposals of clients: joined into entries, and answered once they are applied.
//!
//! While a Ready of this region is not durable, new proposals wait, and then share one entry. So the batches grow with
//! the time that the disk takes, and no timer or tuning is needed.

use std::{collections::VecDeque, iter::Peekable, vec};

use kv::session::ForgottenReset;
use raft::RaftGroup;
use types::{
    Command, Entry, Epoch, Index, Instant, LogCommand, Outcome, RegionId, Request, SizeEffect, WallTime,
    txn::{Timestamp, TxnCommand},
};

use super::{Peer, Requests};
use crate::{
    admission::{
        policy::Overload,
        write_queue::{Batch, QueuedWrite, WriteQueue},
    },
    disk::codec,
    error::{Error, Result, from_invalid, from_kv},
    lease,
    ledger::{Account, Reservation},
    limits::{ENTRY_JOINED_BYTES_MAX, LEDGER_PART, SETTLE_TIMEOUT},
    mail::InFlight,
    replica::Replica,
    request::{Admitted, Responder},
    shared::Shared,
    stages::StageTimes,
    txn::{Tenure, gates::range_to_gate},
};

/// The outcomes of proposals, as committed entries decide them.
#[derive(Default)]
struct Outcomes {
    /// Proposals whose entries they are, by index.
    committed: Vec<InFlight>,
    /// Proposals that will never happen.
    replaced: Vec<InFlight>,
}

#[derive(Default)]
pub(crate) struct Proposals {
    /// Not in the log yet: nothing has happened.
    pub(super) waiting: WriteQueue,
    /// In the log, by index, ascending; not handed to the applier yet.
    in_flight: VecDeque<InFlight>,
    /// Of a leadership that is lost. The next leader commits them or others in their place, and this peer mostly sees
    /// it soon.
    stale: Vec<InFlight>,
    /// The time at which the clients of the stale proposals get the answer "undetermined".
    settles_by: Option<Instant>,
    /// For the next entry, if the region still has this epoch then: a merge brings other forgotten sessions.
    forgotten_reset: Option<(ForgottenReset, Epoch)>,
}

/// Writes that share an entry.
struct Joined {
    requests: Vec<Request>,
    responders: Vec<Responder<Outcome>>,
    reservation: Reservation,
    /// The middle between the first and the last arrival.
    arrived: Instant,
}

/// The proposals of a round. The metrics get the sums, because looking a counter up costs more than adding to it.
#[derive(Default)]
pub(crate) struct ProposedCounts {
    request_count: u64,
    entry_count: u64,
}

impl ProposedCounts {
    pub(crate) fn publish(self) {
        if self.request_count > 0 {
            metrics::counter!(telemetry::names::PROPOSE_REQUESTS).increment(self.request_count);
            metrics::counter!(telemetry::names::PROPOSE_ENTRIES).increment(self.entry_count);
        }
    }
}

impl Proposals {
    pub(crate) fn has_any(&self) -> bool {
        !self.waiting.is_empty() || !self.in_flight.is_empty() || !self.stale.is_empty()
    }

    /// Takes the proposals that these committed entries decide. Only a committed entry in its place proves that a proposal
    /// will never happen. If the proposal's entry is merely gone from this log, another peer may still have it, be elected
    /// by peers that have neither, and commit it.
    fn take_committed(&mut self, entries: &[Entry]) -> Outcomes {
        let Some((first, last)) = entries.first().zip(entries.last()) else { return Outcomes::default() };
        let mut decided: Vec<_> =
            self.stale.extract_if(.., |proposal| proposal.index <= last.index).collect();
        decided.sort_by_key(|proposal| proposal.index);
        let is_there = |proposal: &InFlight| {
            assert!(proposal.index >= first.index, "a stale proposal's index is not passed over");
            let at = usize::try_from(proposal.index.0 - first.index.0).unwrap_or(usize::MAX);
            entries.get(at).is_some_and(|entry| entry.term == proposal.term)
        };
        let (mut committed, replaced): (Vec<_>, _) = decided.into_iter().partition(is_there);
        // An earlier leadership's entries lie below this one's.
        let count = self.in_flight.partition_point(|proposal| proposal.index <= last.index);
        committed.extend(self.in_flight.drain(..count));
        Outcomes { committed, replaced }
    }

    /// Notes the time at which the entries up to `index` have become durable.
    pub(crate) fn on_durable(&mut self, now: Instant, index: Index) {
        for proposal in self.in_flight.iter_mut().take_while(|proposal| proposal.index <= index) {
            proposal.times.durable.get_or_insert(now);
        }
    }

    /// Refuses the proposals that are not in the log, and lets those that are wait for their outcome, for a while.
    pub(crate) fn on_leadership_lost(&mut self, now: Instant, not_leader: &Error) {
        self.waiting.fail_all(not_leader);
        if !self.in_flight.is_empty() {
            self.stale.extend(self.in_flight.drain(..));
            self.settles_by.get_or_insert(now + SETTLE_TIMEOUT);
        }
    }

    /// Answers every proposal of a peer that was removed.
    pub(crate) fn fail_all(&mut self, error: &Error) {
        self.waiting.fail_all(error);
        self.stale.extend(self.in_flight.drain(..));
        self.abandon_stale();
    }

    /// Answers every proposal of a region that ends, of which no further entry has an effect.
    pub(crate) fn refuse_all(&mut self, error: &Error) {
        self.waiting.fail_all(error);
        self.settles_by = None;
        self.in_flight.drain(..).chain(self.stale.drain(..)).for_each(|proposal| proposal.answer(error));
    }

    /// Returns the time at which a write has waited for too long, or the wait for the stale proposals' outcome ends.
    pub(crate) fn deadline(&self, region_id: RegionId) -> Instant {
        self.waiting.deadline(region_id).min(self.settles_by.unwrap_or(Instant::MAX))
    }

    /// Ends the wait for the outcome of the stale proposals, if it is time.
    pub(crate) fn expire(&mut self, now: Instant) {
        if self.settles_by.is_some_and(|settles_by| settles_by <= now) {
            self.abandon_stale();
        }
    }

    /// Answers the clients of the stale proposals that the outcome of their writes is unknown.
    pub(crate) fn abandon_stale(&mut self) {
        self.settles_by = None;
        for proposal in self.stale.drain(..) {
            proposal.answer(&Error::Undetermined("leadership was lost before the write was applied"));
        }
    }
}

impl Peer {
    /// Takes a proposal that has passed the checks of its context.
    pub(crate) fn enqueue(&mut self, mut admitted: Admitted) {
        if let Err(error) = self.check_request(&mut admitted.proposal.request) {
            return admitted.proposal.responder.reply(Err(error));
        }
        if admitted.proposal.context.wants_token {
            self.view.update(|view| view.has_replica_readers = true);
        }
        self.requests.get_or_insert_default().proposals.waiting.push(admitted);
    }

    /// Lets the next entry reset the highest forgotten client id, which the region had at `epoch`.
    pub(crate) fn plan_forgotten_reset(&mut self, reset: ForgottenReset, epoch: Epoch) {
        self.requests.get_or_insert_default().proposals.forgotten_reset = Some((reset, epoch));
    }

    /// Returns the present tenure. The view may show it only at the end of the round.
    pub(crate) fn tenure(&self) -> Option<Tenure> {
        self.region
            .as_ref()
            .filter(|_| self.is_leader())
            .map(|region| Tenure(self.group.term(), region.epoch.version))
    }

    /// Returns whether `max_ts` covers every read that any leader has answered for the region's keys.
    pub(crate) fn may_choose_commit_ts(&self) -> bool {
        self.tenure().is_some_and(|tenure| tenure.number() == self.max_ts_raised_in)
    }

    /// Returns whether one of these requests needs a timestamp for the journal.
    pub(crate) fn has_raw_changes(&self, requests: &[Request]) -> bool {
        let journal = self.view.read(|view| view.journal.clone());
        journal.is_some_and(|it| {
            requests.iter().any(|request| kv::journal::needs_timestamp(&request.command, &it.feeds))
        })
    }

    /// Notes that `max_ts` covers a timestamp that was asked for in this tenure.
    pub(crate) fn on_max_ts_raised(&mut self, tenure: Tenure) {
        self.max_ts_raised_in = tenure.number();
        self.view.update(|view| view.max_ts_raised_in = tenure.number());
    }

    /// Returns the reset that the next entry carries.
    pub(crate) fn forgotten_reset(&self) -> Option<ForgottenReset> {
        let (reset, epoch) = self.requests.as_ref()?.proposals.forgotten_reset?;
        (self.region.as_ref()?.epoch == epoch).then_some(reset)
    }

    /// Refuses a request that could not be applied, and cuts the range of a deletion to the region's. No later stage
    /// checks a command again.
    fn check_request(&self, request: &mut Request) -> Result<()> {
        let Some(region) = &self.region else { return Err(Error::NotInitialized(self.region_id)) };
        if let Some(stamp) = &request.session {
            stamp.check().map_err(Error::Session)?;
        }
        let command = &mut request.command;
        kv::command::check(command).map_err(|invalid| from_invalid(&invalid, self.region_id))?;
        kv::command::clip(command, &region.range);
        kv::command::bounds(command)
            .check_within(self.region_id, &region.range)
            .map_err(|error| from_kv(error, region))
    }

    /// Proposes the waiting writes, joined into entries, unless earlier entries are still on their way to the disk.
    ///
    /// The writes also wait while a merge has frozen the region, and while this peer hands over the leadership. The next
    /// leader takes them, or this one if the transfer fails. The answer "busy" would instead reach the users of the clients.
    /// But a leader that has stalled while memory is short refuses them in any case, to release their memory.
    pub(crate) fn propose_waiting(&mut self, now: actor::Now, shared: &Shared, counts: &mut ProposedCounts) {
        let Some(Requests { proposals, .. }) = self.requests.as_deref_mut() else { return };
        let queue = &mut proposals.waiting;
        if queue.is_empty() {
            return;
        }
        let stalled_for = queue.stalled_for(now.monotonic, self.group.commit_index());
        if lease::must_free_memory(shared, self.region_id, stalled_for) {
            return queue.refuse_waiting(&why_late(&self.group, self.region_id, now.monotonic));
        }
        if self.group.is_transferring() || self.operations.holds_writes() {
            return queue.pause(now.monotonic);
        }
        if queue.deadline(self.region_id) <= now.monotonic {
            let error = why_late(&self.group, self.region_id, now.monotonic);
            queue.expire(now.monotonic, self.region_id, &error);
        }
        let is_disk_busy = self.group.persisted_index() < self.group.last().index;
        if is_disk_busy {
            return;
        }
        let batch = self.take_batch(now.monotonic, shared);
        let (write_count, size_bytes) = (batch.len(), batch.iter().map(|write| write.size_bytes).sum());
        let mut batch = batch.into_iter().peekable();
        let index_before = self.group.last().index;
        let part = usize::try_from(shared.ledger.limit_bytes() / LEDGER_PART).unwrap_or(usize::MAX);
        let joined_bytes_max = ENTRY_JOINED_BYTES_MAX.min(part);
        while let Some(first) = batch.next() {
            let joined = join(first, &mut batch, joined_bytes_max);
            self.propose(now, joined, shared);
        }
        let last_index = self.group.last().index;
        counts.request_count += write_count as u64;
        counts.entry_count += last_index.since(index_before);
        if let Some(Requests { proposals, .. }) = self.requests.as_deref_mut()
            && last_index > index_before
        {
            proposals.waiting.on_proposed(Batch {
                last_index,
                proposed_at: now.monotonic,
                write_count,
                size_bytes,
            });
        }
    }

    /// Takes the writes to propose next, and refuses those that a gate stops. No earlier check would do: an overloaded queue changes
    /// the order of its writes.
    fn take_batch(&mut self, now: Instant, shared: &Shared) -> Vec<QueuedWrite> {
        loop {
            let queue = &mut self.requests.get_or_insert_default().proposals.waiting;
            let mut batch = queue.take_batch(now, self.region_id);
            if batch.iter().all(|write| write.request.command.txn().is_none()) {
                return batch;
            }
            let (gates, version) =
                (shared.txns.gates.of(self.region_id, self.tenure()), shared.version.get());
            let refusal = |QueuedWrite { request, .. }: &QueuedWrite| {
                gates.refusal(request, range_to_gate(request, version))
            };
            let mut errors = Vec::new();
            let refused = Vec::from_iter(
                batch.extract_if(.., |write| refusal(write).map(|it| errors.push(it)).is_some()),
            );
            refused.into_iter().zip(errors).for_each(|(write, error)| write.responder.reply(Err(error)));
            if !batch.is_empty() {
                return batch;
            }
        }
    }

    /// Notes that the waiting writes wait for another reason than load. Returns false if there are none.
    pub(crate) fn pause_writes(&mut self, now: Instant) -> bool {
        let queue = self.requests.as_deref_mut().map(|requests| &mut requests.proposals.waiting);
        queue.filter(|queue| !queue.is_empty()).map(|queue| queue.pause(now)).is_some()
    }

    pub(crate) fn judge_overload(&mut self, now: Instant) -> Overload {
        let requests = self.requests.as_deref_mut();
        requests
            .map_or(Overload::None, |requests| requests.proposals.waiting.judge_overload(now, self.region_id))
    }

    /// Takes the proposals that these entries commit. If another entry has the index of a proposal, the
    /// proposal did not happen, and its clients get an error.
    pub(crate) fn take_committed(&mut self, now: Instant, entries: &[Entry]) -> Vec<InFlight> {
        let Some(requests) = self.requests.as_deref_mut() else { return Vec::new() };
        let Outcomes { mut committed, replaced } = requests.proposals.take_committed(entries);
        committed.iter_mut().for_each(|proposal| proposal.times.committed = now);
        replaced.into_iter().for_each(|proposal| proposal.answer(&self.not_leader()));
        committed
    }

    fn propose(&mut self, now: actor::Now, joined: Joined, shared: &Shared) {
        assert!(!self.is_quarantined, "a peer in quarantine proposes no write");
        let Joined { requests, responders, mut reservation, arrived } = joined;
        let index = self.group.last().index.next();
        let needs_max_ts =
            requests.iter().any(|request| request.command.txn().is_some_and(TxnCommand::needs_max_ts));
        let newest_ts = self.has_raw_changes(&requests).then(|| Timestamp(shared.health.newest_timestamp()));
        if needs_max_ts || newest_ts.is_some() {
            if !self.may_choose_commit_ts() {
                // A split or a merge has come while they waited. Every client repeats its request after this error.
                return responders.into_iter().for_each(|responder| responder.reply(Err(Error::StaleTerm)));
            }
            shared
                .txns
                .max_ts
                .check_invariants(self.region_id, || Timestamp(shared.health.newest_timestamp()));
        }
        let has_swap = requests.iter().any(|request| matches!(request.command, Command::CompareAndSwap(_)));
        // Followers can drop the deleted keys, as the files of a restore need, only once they have applied the entry.
        let removes_range = requests.iter().any(|it| it.command.size_effect() == SizeEffect::RemovesRange);
        let swap = has_swap.then(|| (self.group.term(), index));
        let (wall, has_replica_readers) =
            self.view.update(|view| (view.time.begin_entry(now, swap), view.has_replica_readers));
        let reader = &shared.router.read[shared.router.read_at(self.region_id)];
        let (min_commit_ts, claim) =
            shared.txns.max_ts.on_entry(self.region_id, &requests, newest_ts, reader).unzip();
        let command = self.command_of(requests, wall, min_commit_ts.unwrap_or_default(), shared);
        let payload = codec::encode_command(command);
        // The entry takes over the reservation of its requests, and keeps it as long as it is in memory. The
        // reservation is large enough, except for a batch of thousands of tiny pairs.
        let entry_bytes = (payload.len() + Entry::OVERHEAD_BYTES) as u64;
        let missing_bytes = entry_bytes.saturating_sub(reservation.bytes());
        if !reservation.grow(usize::try_from(missing_bytes).unwrap_or(usize::MAX)) {
            let error = Error::busy("too many bytes are in flight on this store");
            return self.refuse_entry(index, responders, &error);
        }
        reservation.move_to(Account::Entries);
        reservation.shrink_to(entry_bytes);
        let payload = reservation.hold(payload);
        let proposed = match has_replica_readers || removes_range {
            true => self.group.propose(now.monotonic, payload),
            false => self.group.propose_quietly(now.monotonic, payload),
        };
        match proposed {
            Ok((index, term)) => {
                let times = StageTimes { arrived, proposed: now.monotonic, ..StageTimes::default() };
                self.track(InFlight { index, term, responders, times, claim });
            }
            Err(error) => {
                let error = match error {
                    raft::Error::ProposalDropped(reason) => Error::busy(reason),
                    raft::Error::NotLeader
                    | raft::Error::UnknownPeer(_)
                    | raft::Error::ChangeRefused(_)
                    | raft::Error::ForceRefused(_)
                    | raft::Error::Malformed(_) => self.not_leader(),
                };
                self.refuse_entry(index, responders, &error);
            }
        }
    }

    fn command_of(
        &mut self,
        requests: Vec<Request>,
        wall: WallTime,
        min_commit_ts: Timestamp,
        shared: &Shared,
    ) -> LogCommand {
        let has_session = requests.iter().any(|request| request.session.is_some());
        let session_horizon = if has_session { shared.session_life.horizon(wall) } else { WallTime(0) };
        let forgotten_reset = self.forgotten_reset().map(|reset| (reset.wrong_id, reset.new_id));
        self.requests.get_or_insert_default().proposals.forgotten_reset = None;
        LogCommand {
            version: shared.version.get(),
            wall,
            session_horizon,
            forgotten_reset,
            min_commit_ts,
            requests,
        }
    }

    /// Answers the writes of an entry that did not enter the log.
    fn refuse_entry(&self, index: Index, responders: Vec<Responder<Outcome>>, error: &Error) {
        self.view.update(|view| view.time.cancel_entry(index));
        responders.into_iter().for_each(|responder| responder.reply(Err(error.clone())));
    }

    fn track(&mut self, proposal: InFlight) {
        let in_flight = &mut self.requests.get_or_insert_default().proposals.in_flight;
        assert!(
            in_flight.back().is_none_or(|last| last.index < proposal.index),
            "proposals get ascending indexes"
        );
        in_flight.push_back(proposal);
    }
}

/// Returns the error for writes that have waited for too long. A leader that hears no quorum is not busy: its clients
/// should look for the next leader.
fn why_late(group: &RaftGroup, region_id: RegionId, now: Instant) -> Error {
    if !group.hears_quorum(now) {
        return Error::NotLeader { region_id, leader: None };
    }
    Error::late("the write waited for too long to be proposed")
}

/// Joins requests into one entry: at least one, and up to the size beyond which a larger entry saves nothing.
fn join(first: QueuedWrite, others: &mut Peekable<vec::IntoIter<QueuedWrite>>, bytes_max: usize) -> Joined {
    let (mut requests, mut responders) =
        (Vec::with_capacity(others.len() + 1), Vec::with_capacity(others.len() + 1));
    let mut size_bytes = first.size_bytes;
    let mut reservation = first.reservation;
    let mut arrived = first.arrived;
    requests.push(first.request);
    responders.push(first.responder);
    let mut fits = |other: &QueuedWrite| {
        size_bytes += other.size_bytes;
        size_bytes <= bytes_max
    };
    while let Some(other) = others.next_if(|other| fits(other)) {
        reservation.absorb(other.reservation);
        arrived = Instant(first.arrived.0.midpoint(other.arrived.0));
        requests.push(other.request);
        responders.push(other.responder);
    }
    Joined { requests, responders, reservation, arrived }
}

types::prefetch! { Proposals { waiting, in_flight } }

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use types::Term;

    use super::*;

    const NOT_LEADER: Error = Error::NotLeader { region_id: RegionId::FIRST, leader: None };

    type Answer = Arc<Mutex<Option<Result<Outcome>>>>;

    fn proposal(index: u64, term: u64) -> (InFlight, Answer) {
        let answer = Answer::default();
        let answered = Arc::clone(&answer);
        let responder = Responder::new(move |result| *answered.lock().unwrap() = Some(result));
        (
            InFlight {
                claim: None,
                index: Index(index),
                term: Term(term),
                responders: vec![responder],
                times: StageTimes::default(),
            },
            answer,
        )
    }

    fn entries(terms: &[(u64, u64)]) -> Vec<Entry> {
        let entry = |(index, term)| Entry { index: Index(index), term: Term(term), ..Entry::default() };
        terms.iter().copied().map(entry).collect()
    }

    /// Proposed at 5, 6 and 7 in term 2, which is lost; and at 7 in term 4, which is led again with a shorter log.
    fn led_twice() -> (Proposals, Vec<Answer>) {
        let mut proposals = Proposals::default();
        let (first, mut answers): (Vec<_>, Vec<_>) =
            [5, 6, 7].map(|index| proposal(index, 2)).into_iter().unzip();
        proposals.in_flight.extend(first);
        proposals.on_leadership_lost(Instant::from_millis(0), &NOT_LEADER);
        let (again, answer) = proposal(7, 4);
        proposals.in_flight.push_back(again);
        answers.push(answer);
        (proposals, answers)
    }

    fn places(proposals: &[InFlight]) -> Vec<(u64, u64)> {
        proposals.iter().map(|proposal| (proposal.index.0, proposal.term.0)).collect()
    }

    #[test]
    fn only_what_is_committed_decides() {
        let (mut proposals, _) = led_twice();
        let outcomes = proposals.take_committed(&entries(&[(3, 1), (4, 2), (5, 2)]));
        assert_eq!((places(&outcomes.committed), outcomes.replaced.len()), (vec![(5, 2)], 0));
        let outcomes = proposals.take_committed(&entries(&[(6, 4), (7, 4)]));
        assert_eq!(places(&outcomes.committed), [(7, 4)]);
        assert_eq!(places(&outcomes.replaced), [(6, 2), (7, 2)]);
        assert!(!proposals.has_any());
    }

    #[test]
    fn stale_proposals_time_out_and_present_ones_do_not() {
        let (mut proposals, answers) = led_twice();
        proposals.expire(Instant::from_millis(999));
        assert!(answers.iter().all(|answer| answer.lock().unwrap().is_none()));
        proposals.expire(Instant::from_millis(1_000));
        let answered: Vec<_> = answers.iter().map(|answer| answer.lock().unwrap().take()).collect();
        assert!(
            answered[..3].iter().all(|answered| matches!(answered, Some(Err(Error::Undetermined(_))))),
            "{answered:?}"
        );
        assert_eq!(answered[3], None);
        assert_eq!(proposals.deadline(RegionId::FIRST), Instant::MAX);
    }
}
