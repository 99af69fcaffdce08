//! A load: the leader sends the pairs of a large batch put, or of a commit in one phase, to every peer as files, and then
//! proposes only their names.
//!
//! So restores and imports pass no log, memtable or flush. The files travel like snapshots, also to the leader's own store. A batch
//! that cannot go this way goes through the log, with the same effect and the same answer.
//!
//! **Invariant:** every peer that applies a load has its file. The leader proposes it only when all peers of the region's state at one
//! index have synced the file, and it takes effect only as the next entry. Any later peer begins with a snapshot behind that entry.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet, VecDeque},
    slice::from_ref,
    sync::Arc,
};

use kv::command::load::Form;
use types::{
    Command, Feature, Instant, Load, Outcome, Pair, Region, RegionId, Request, Token,
    txn::{Prewrite, Timestamp, TxnCommand, TxnOutcome},
};

use super::{
    SnapshotWorker,
    load_files::CLEARING,
    send::read_header,
    source::{Batch, Source},
};
use crate::{
    apply::load::overtaken,
    disk::has_no_rows,
    error::{Error, Result},
    limits::{LOAD_BYTES_MIN, LOAD_HOLD_MAX, LOAD_LOOK_INTERVAL, LOAD_PAUSE, LOAD_WAIT_MAX, LOADS_SENT_MAX},
    mail::{RaftMail, SnapshotMail, Wanted},
    message::SnapshotHeader,
    request::{Admitted, Proposal, Responder},
    txn::{Tenure, max_ts::Claim},
    view::ViewState,
};

/// The loads of the regions that a store leads. Each region has one at a time, for a second one would need the same index.
#[derive(Default)]
pub(super) struct Loads {
    pub(super) waiting: VecDeque<Admitted>,
    sent: BTreeMap<RegionId, Sent>,
    /// The regions whose load, or its batch, is on its way through the log.
    proposed: BTreeSet<RegionId>,
    /// No file is offered before this time, because a store has asked for patience.
    paused_until: Instant,
    pub(super) next_look: Option<Instant>,
}

/// A load whose file is on its way to the peers.
struct Sent {
    batch: Admitted,
    load: Load,
    /// The commit timestamp of a transaction. Reads of its keys at or above it wait until the claim ends.
    commit: Option<(Timestamp, Claim)>,
    /// The transfers that have not ended.
    transfers: BTreeSet<u64>,
    /// Those that their receivers have accepted.
    accepted: BTreeSet<u64>,
}

/// A load that can begin.
struct Plan {
    header: SnapshotHeader,
    /// It has no ids yet.
    load: Load,
    commit: Option<(Timestamp, Claim)>,
    files: Vec<Batch>,
}

impl Loads {
    /// Returns the transfers that may begin, now that a peer has accepted one. None does before all are accepted, because one
    /// refusal would leave useless files on the other stores.
    pub(super) fn on_accepted(&mut self, region_id: RegionId, transfer: u64) -> BTreeSet<u64> {
        let Some(sent) = self.sent.get_mut(&region_id) else { return BTreeSet::new() };
        sent.accepted.insert(transfer);
        if sent.accepted == sent.transfers { sent.transfers.clone() } else { BTreeSet::new() }
    }
}

impl SnapshotWorker {
    pub(super) fn start_loads(&mut self, now: Instant) {
        self.loads.next_look = Some(self.loads.paused_until).filter(|until| now < *until);
        for batch in std::mem::take(&mut self.loads.waiting) {
            let (loads, region_id) = (&mut self.loads, batch.proposal.context.region_id);
            let sent_max = if self.parts.ledger.is_tight() { 1 } else { LOADS_SENT_MAX };
            let is_small = batch.size_bytes < self.parts.ledger.slice_bytes(LOAD_BYTES_MIN);
            let has_turn = (is_small || (loads.sent.len() < sent_max && loads.paused_until <= now))
                && !loads.sent.contains_key(&region_id)
                && !loads.proposed.contains(&region_id);
            let is_applying = |state: &ViewState| state.applied.index < state.last.index;
            if !has_turn {
                loads.waiting.push_back(batch);
            } else if is_small {
                // Out of turn it would take the index of a file.
                self.propose_batch(now, batch);
            } else if now < batch.arrived + LOAD_WAIT_MAX
                && self.parts.views.find(region_id).is_some_and(|view| view.read(is_applying))
            {
                loads.next_look = Some(now + LOAD_LOOK_INTERVAL);
                loads.waiting.push_back(batch);
            } else if let Some(plan) = self.prepare(now, &batch) {
                self.send_files(now, batch, plan);
            } else {
                self.log_instead(now, batch);
            }
        }
    }

    /// Returns the load for a batch, if it can be one. The log's way finds the error of a batch that is wrong.
    fn prepare(&self, now: Instant, batch: &Admitted) -> Option<Plan> {
        let Proposal { context, request: request @ Request { command, .. }, .. } = &batch.proposal;
        let (pairs, prewrite) = match (command, command.txn()) {
            (Command::BatchPut { pairs }, _) => (Cow::from(pairs), None),
            (_, Some(TxnCommand::Prewrite(it))) => (kv::txn::load::pairs_of(it)?.into(), Some(it)),
            _ => return None,
        };
        let (parts, region_id) = (&self.parts, context.region_id);
        let view = parts.views.find(region_id).filter(|_| parts.version.get().has(Feature::Loads))?;
        let (me, last, journal, raised_in) =
            view.read(|state| (state.peer, state.last, state.journal.clone(), state.max_ts_raised_in));
        let wanted = Wanted { region_id, from: me, to: me, term: view.led_term()?, is_repair: false };
        let (snapshot, time) = (parts.kv.bulk_snapshot(), parts.health.time(now));
        let header = read_header(0, &wanted, &*snapshot).ok()??;
        let (range, size, first_expiry) = kv::command::load::describe(&pairs, time.wall)?;
        let region = &header.region;
        let can_load = header.position == last
            && kv::command::check(command).is_ok()
            && kv::command::bounds(command).check_within(region_id, &region.range).is_ok()
            && time.check(self.store_id, region).is_ok()
            && journal.is_none_or(|it| it.feeds.overlapping(&region.range).next().is_none())
            && self.are_all_ready(region);
        if !can_load {
            return None;
        }
        let start_ts = prewrite.map_or(Timestamp::ZERO, |it| it.start_ts);
        let file = |pairs: &[Pair], form| Batch::new(pairs, form, self.chunk_bytes());
        let (commit, files) = if let Some(prewrite) = prewrite {
            let may_choose = Tenure(wanted.term, region.epoch.version).number() == raised_in;
            if !(may_choose && kv::txn::load::is_free(&range, start_ts, &*snapshot)) {
                return None;
            }
            let (commit_ts, claim) = self.choose_commit_ts(region_id, request, prewrite)?;
            let apart = Vec::from_iter(pairs.iter().filter(|it| kv::txn::load::is_apart(it)).cloned());
            let mut files = vec![file(&pairs, Form::Versions { start_ts, commit_ts })];
            files.extend((!apart.is_empty()).then(|| file(&apart, Form::Values { start_ts })));
            (Some((commit_ts, claim)), files)
        } else {
            // Over other keys, a file would have to be compacted like a flushed one.
            let (start_key, end_key) = kv::keys::user_range(&range);
            has_no_rows(&start_key, &end_key, &*snapshot)
                .then(|| (None, vec![file(&pairs, Form::Raw(time.wall))]))?
        };
        let (term, index) = (wanted.term, last.index.next());
        let load = Load { range, term, index, ids: Vec::new(), start_ts, size, first_expiry };
        Some(Plan { header: SnapshotHeader { size_bytes: size.size_bytes, ..header }, load, commit, files })
    }

    /// Chooses as an entry's proposal does, but before the transfers, because the rows have the timestamp.
    fn choose_commit_ts(
        &self,
        region_id: RegionId,
        request: &Request,
        prewrite: &Prewrite,
    ) -> Option<(Timestamp, Claim)> {
        let reader = &self.parts.router.read[self.parts.router.read_at(region_id)];
        let (least_ts, claim) =
            self.parts.txns.max_ts.on_entry(region_id, from_ref(request), None, reader)?;
        let commit_ts = least_ts.max(prewrite.start_ts.next()).max(prewrite.min_commit_ts);
        (prewrite.max_commit_ts.is_zero() || commit_ts <= prewrite.max_commit_ts)
            .then_some((commit_ts, claim))
    }

    /// Returns whether all stores of a region are likely to take a file at once. The log needs only a majority of them.
    fn are_all_ready(&self, region: &Region) -> bool {
        let condition = self.parts.health.condition.lock();
        let unfit = condition.unfit_stores.iter().map(|(id, _)| id);
        let stuck = condition.delays.iter().filter(|delay| delay.is_stuck).map(|delay| &delay.to);
        let mut doubtful = condition.suspected.iter().chain(&condition.unreachable).chain(unfit).chain(stuck);
        doubtful.all(|id| region.find_peer_on(*id).is_none())
    }

    fn send_files(&mut self, now: Instant, batch: Admitted, Plan { header, load, commit, files }: Plan) {
        let mut sent = Sent { batch, load, commit, transfers: BTreeSet::new(), accepted: BTreeSet::new() };
        for file in files {
            let load_id = self.next_id + 1;
            sent.load.ids.push(load_id);
            for to in &header.region.peers {
                self.next_id += 1;
                sent.transfers.insert(self.next_id);
                let header = SnapshotHeader { id: self.next_id, to: *to, load_id, ..header.clone() };
                self.offer(now, header, Source::Batch(file.clone()), false);
            }
        }
        self.loads.sent.insert(header.region.id, sent);
    }

    /// Notes that a peer has the file, and proposes the load if it was the last one.
    pub(super) fn on_file_staged(&mut self, now: Instant, region_id: RegionId, transfer: u64) {
        let Some(sent) = self.loads.sent.get_mut(&region_id) else { return };
        sent.transfers.remove(&transfer);
        if sent.transfers.is_empty()
            && let Some(sent) = self.loads.sent.remove(&region_id)
        {
            self.propose_load(now, sent);
        }
    }

    /// Ends the other transfers of a file that one peer cannot take.
    pub(super) fn on_file_failed(&mut self, region_id: RegionId, reason: &str) {
        let Some(Sent { batch, transfers, .. }) = self.loads.sent.remove(&region_id) else { return };
        self.sending.retain(|id, _| !transfers.contains(id));
        let now = self.parts.clock.monotonic();
        if reason == CLEARING && now < batch.arrived + LOAD_HOLD_MAX {
            self.loads.paused_until = now + LOAD_PAUSE;
            self.loads.next_look = Some(self.loads.paused_until);
            return self.loads.waiting.push_front(batch);
        } else if reason == CLEARING {
            return batch.proposal.responder.reply(Err(Error::busy(CLEARING)));
        }
        tracing::debug!(region = region_id.0, reason, "a load goes through the log");
        self.log_instead(now, batch);
    }

    pub(super) fn on_loaded(&mut self, now: Instant, region_id: RegionId, overtaken: Option<Box<Admitted>>) {
        self.loads.proposed.remove(&region_id);
        if let Some(batch) = overtaken {
            self.log_instead(now, *batch);
        }
    }

    fn propose_load(&mut self, now: Instant, Sent { batch, load, commit, .. }: Sent) {
        let (context, Request { session, owner, .. }) = (batch.proposal.context, &batch.proposal.request);
        let request = Request { session: *session, owner: *owner, command: Command::Load(Box::new(load)) };
        let mailbox = Arc::clone(&self.parts.router.snapshot);
        let answer = move |batch: Admitted, result: Result<Outcome>, token: Option<Token>| {
            if result == Err(overtaken()) {
                return mailbox.send(SnapshotMail::Loaded(context.region_id, Some(Box::new(batch))));
            }
            let committed = commit
                .map(|(commit_ts, _)| TxnOutcome::Prewritten { min_commit_ts: Timestamp::ZERO, commit_ts });
            batch
                .proposal
                .responder
                .reply_with(result.map(|done| committed.map_or(done, Outcome::from)), token);
            mailbox.send(SnapshotMail::Loaded(context.region_id, None));
        };
        let responder = Responder::for_client(batch, |_| false, answer);
        self.loads.proposed.insert(context.region_id);
        if let Some(admitted) = (Proposal { context, request, responder }).admit(now, &self.parts.ledger) {
            self.parts.router.send_raft(context.region_id, RaftMail::Propose(vec![admitted]));
        }
    }

    /// Its entry also takes the index of a file that some peers have staged in vain, which lets them delete it.
    fn log_instead(&mut self, now: Instant, batch: Admitted) {
        metrics::counter!(telemetry::names::LOADS_LOGGED).increment(1);
        self.propose_batch(now, batch);
    }

    fn propose_batch(&mut self, now: Instant, mut batch: Admitted) {
        let (region_id, mailbox) =
            (batch.proposal.context.region_id, Arc::clone(&self.parts.router.snapshot));
        let answer = move |client: Responder<Outcome>, result, token| {
            client.reply_with(result, token);
            mailbox.send(SnapshotMail::Loaded(region_id, None));
        };
        batch.proposal.responder =
            Responder::for_client(batch.proposal.responder, Responder::has_left, answer);
        self.loads.proposed.insert(region_id);
        self.parts.router.send_raft(region_id, RaftMail::Propose(vec![Admitted { arrived: now, ..batch }]));
    }
}
