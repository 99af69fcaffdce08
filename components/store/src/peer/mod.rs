//! One peer: a region's replica on this store, as its raft worker sees it.
//!
//! `proposals.rs` takes writes, `reads.rs` takes reads, and `ready.rs` carries out what Raft
//! decides. Only this folder can name the fields of a peer. Other mechanisms keep their state in one of them, and act through
//! [traits](crate::replica), which `operations.rs` and `leases.rs` implement.

mod compaction;
mod divergence;
mod leases;
mod log_age;
mod operations;
mod proposals;
mod reads;
mod ready;
mod replicas;
mod report;
mod space;
mod strangers;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use actor::Now;
use raft::{MessageBody, RaftGroup};
use telemetry::names;
use types::{Index, Instant, KeyRange, PeerId, PeerIdentity, Region, RegionId, StoreId, Term};

pub(crate) use self::{compaction::LogRoom, proposals::ProposedCounts};
use self::{log_age::LogAge, proposals::Proposals, reads::WaitingReads, report::Reported};
use crate::{
    error::{Error, Result},
    health::state::other_stores::AvoidedStores,
    lease::{FortifyState, IdleState},
    limits::{CONTACTS_MAX, STRANGER_WAIT},
    mail::AppliedNotice,
    message::RaftEnvelope,
    operation::{self, Context, Notes, Operations},
    replica::{Driven, LastHeard, PeerStart, Replica, RoundOutput},
    request::{
        RequestContext,
        check::{check_peer, check_term_and_epoch},
    },
    view::RegionView,
};

/// A peer. Its raft worker owns it; others see its [`RegionView`].
///
/// A store holds tens of thousands of them, most of which sleep. So parts that few peers need at any time are in boxes.
pub(crate) struct Peer {
    region_id: RegionId,
    /// This store's peer, with the role in the last configuration of its log.
    me: PeerIdentity,
    group: RaftGroup,
    view: Arc<RegionView>,
    /// The applied descriptor; `None` before the first snapshot.
    region: Option<Arc<Region>>,
    /// Peers that have shown a log in this run, so that messages to them need not name the region's range.
    answered: Box<[PeerId]>,
    avoided: Arc<AvoidedStores>,
    hints: Option<Box<Hints>>,
    /// The term of the last applied entry.
    applied_term: Term,
    /// The last index that was written to the log engine.
    written_index: Index,
    /// Absent while this run has written no entry that is still in the log.
    log_age: Option<Box<LogAge>>,
    /// The index up to which every peer has the log, as leaders have told.
    replicated_index: Index,
    /// True while the worker has this peer among those with a log to truncate.
    is_log_noted: bool,
    requests: Option<Box<Requests>>,
    /// The number of the tenure in which `max_ts` was raised to a new timestamp of placement. It outlasts a sleep.
    max_ts_raised_in: u64,
    operations: Operations,
    contact: LastHeard,
    /// The last report of this leadership to placement.
    reported: Option<Box<Reported>>,
    fortify: FortifyState,
    idle: IdleState,
    /// True if the peer is corrupt. It keeps a log, and neither applies nor serves.
    is_quarantined: bool,
    /// True while this peer is in the round's list.
    is_touched: bool,
    /// The time at which the worker's timers have this peer.
    scheduled: Instant,
}

/// Facts about the region that messages have named and the log does not hold.
#[derive(Default)]
struct Hints {
    /// Peers that no configuration of the log names (such as a leader that this log does not know yet), by their
    /// stores.
    contacts: BTreeMap<StoreId, PeerIdentity>,
    /// The peers whose stores need the range to create them.
    range_requests: BTreeSet<PeerId>,
    /// The other peers that are in quarantine.
    quarantined: Vec<PeerId>,
    /// The leader whose log differs from this one, with its term.
    diverged_from: Option<(PeerId, Term)>,
    /// True if that leader lacks an entry which is committed here.
    is_contradicted: bool,
    is_disputed: bool,
    /// The peers without data, by their last answers in a dispute.
    empty_peers: Vec<PeerId>,
    /// The keys of the region, as the messages that created this peer named them; used until the peer has a descriptor.
    range: Option<KeyRange>,
    notes: Notes,
    /// The peers that get a snapshot or catch up behind one, each with the index behind which it needs the log.
    catching_up: BTreeMap<PeerId, Index>,
}

/// The pending requests of clients. Allocated with the first request; it stays until the peer sleeps.
#[derive(Default)]
struct Requests {
    proposals: Proposals,
    reads: WaitingReads,
}

impl Requests {
    pub(crate) fn has_any(&self) -> bool {
        self.proposals.has_any() || self.reads.has_any()
    }

    fn deadline(&self, region_id: RegionId) -> Instant {
        self.proposals.deadline(region_id).min(self.reads.deadline())
    }
}

/// Returns whether a message shows that its sender has a log. A peer without a log has nothing durable: after a restart
/// of its store it does not exist, and a message has to create it once more.
fn shows_log(body: &MessageBody) -> bool {
    match body {
        MessageBody::AppendRejected { last_index, .. }
        | MessageBody::HeartbeatResponse { last_index, .. }
        | MessageBody::VoteRequest { last_index, .. } => *last_index > Index(0),
        MessageBody::Append { .. }
        | MessageBody::AppendAccepted { .. }
        | MessageBody::Heartbeat { .. }
        | MessageBody::TimeoutNow
        | MessageBody::ReadIndexResponse { .. } => true,
        MessageBody::VoteResponse { .. }
        | MessageBody::Snapshot { .. }
        | MessageBody::ReadIndexRequest { .. } => false,
    }
}

impl Peer {
    pub(crate) fn new(now: Instant, start: PeerStart) -> Peer {
        let written_index = start.group.last().index;
        let hints = start.announced_range.map(|range| Hints { range: Some(range), ..Hints::default() });
        Peer {
            region_id: start.region_id,
            me: start.me,
            group: start.group,
            view: start.view,
            region: start.region,
            answered: Box::default(),
            avoided: Arc::default(),
            hints: hints.map(Box::new),
            applied_term: start.applied_term,
            written_index,
            log_age: None,
            replicated_index: Index(0),
            is_log_noted: false,
            requests: None,
            max_ts_raised_in: 0,
            operations: Operations::new(start.last_command),
            contact: LastHeard::new(now),
            reported: None,
            fortify: FortifyState::Free,
            idle: IdleState::Unchecked,
            is_quarantined: false,
            is_touched: false,
            scheduled: Instant::MAX,
        }
    }

    /// Returns whether an operation or a queued write may be waiting for the log writer or the applier.
    pub(crate) fn is_held_up(&self) -> bool {
        self.operations.has_work()
            || self.requests.as_ref().is_some_and(|requests| !requests.proposals.waiting.is_empty())
    }

    /// Returns the time at which this peer needs a round even without mail.
    pub(crate) fn deadline(&self) -> Instant {
        if self.is_quarantined {
            return operation::question_due(self).min(self.group.deadline());
        }
        let question = if self.expects_silence() { Instant::MAX } else { operation::question_due(self) };
        let requests =
            self.requests.as_ref().map_or(Instant::MAX, |requests| requests.deadline(self.region_id));
        let soonest = self.group.deadline().min(self.operations.deadline()).min(requests);
        soonest.min(question)
    }

    /// Does the work that is due at `now`.
    pub(crate) fn tick(&mut self, now: Now) {
        self.group.tick(now.monotonic);
        if let Some(requests) = &mut self.requests {
            requests.reads.expire(now.monotonic, self.region_id);
            requests.proposals.expire(now.monotonic);
        }
        operation::tick(self, now.monotonic);
    }

    /// Takes a message from another store's peer. Returns whether the Raft group has got it.
    pub(crate) fn on_message(&mut self, now: Instant, envelope: &mut RaftEnvelope) -> bool {
        if envelope.to.id != self.me.id {
            tracing::debug!(to = envelope.to.id.0, "drop a message for another replica of this store");
            // A sender that wants to have another peer here may know that this one was removed.
            self.note_sender(envelope.from);
            self.contact.hasten_question(now);
            return false;
        }
        if self.has_diverged_from(envelope.from.id)
            || envelope.message.from != envelope.from.id
            || envelope.message.to != self.me.id
        {
            return false;
        }
        match self.find_named(envelope.from.id) {
            Some(known) if known.store_id != envelope.from.store_id => {
                metrics::counter!(names::RAFT_MESSAGES_REFUSED, "reason" => "sender").increment(1);
                return false;
            }
            Some(_) => {}
            None if self.believes(now, envelope.from.store_id) => self.note_sender(envelope.from),
            None => {
                metrics::counter!(names::RAFT_MESSAGES_REFUSED, "reason" => "stranger").increment(1);
                return false;
            }
        }
        if !self.has_answered(envelope.from.id) && shows_log(&envelope.message.body) {
            // The next messages to forgotten peers name the region's range once more, which does no harm.
            let kept = if self.answered.len() < CONTACTS_MAX { &*self.answered } else { &[] };
            self.answered = [kept, &[envelope.from.id]].concat().into();
        }
        self.note_empty_peer(&envelope.message);
        if let (None, Some(range)) = (&self.region, &envelope.range) {
            self.hints.get_or_insert_default().range = Some(range.clone());
        }
        if matches!(envelope.message.body, MessageBody::Snapshot { .. }) {
            // Only this store's own snapshot worker may say that a snapshot is here.
            return false;
        }
        self.replicated_index = self.replicated_index.max(envelope.replicated_index);
        self.note_contact(now, &envelope.message);
        self.note_quarantine(envelope.from.id, envelope.is_quarantined);
        self.group.step(now, envelope.take_message());
        true
    }

    /// Takes the result of an apply worker's round.
    pub(crate) fn on_applied(&mut self, now: Now, notice: AppliedNotice, out: &mut RoundOutput) {
        self.applied_term = notice.position.term;
        self.group.advance(now.monotonic, notice.position.index);
        if let Some(requests) = &mut self.requests {
            requests.proposals.waiting.on_applied(notice.position.index);
        }
        operation::on_applied(self, now.monotonic, notice, out);
    }

    /// Checks the address of a client's request, in the order of [`Error`]'s variants.
    pub(crate) fn check_context(&self, store_id: StoreId, context: &RequestContext) -> Result<()> {
        check_peer(store_id, self.me, context)?;
        if self.is_quarantined || (!self.is_leader() && context.replica_read.is_none()) {
            return Err(self.not_leader());
        }
        let Some(region) = &self.region else { return Err(Error::NotInitialized(self.region_id)) };
        check_term_and_epoch(self.group.term(), region, context)
    }

    /// Returns a peer of the region by the newest configuration of the log that names it.
    fn find_named(&self, id: PeerId) -> Option<PeerIdentity> {
        let configurations = self.group.configurations();
        let mut peers = configurations.iter().rev().flat_map(|(_, change)| &change.peers);
        peers.find(|peer| peer.id == id).copied()
    }

    pub(crate) fn has_answered(&self, id: PeerId) -> bool {
        self.answered.contains(&id)
    }

    /// Returns the applied range, or without data the one that a message has named.
    pub(crate) fn range(&self) -> KeyRange {
        match (&self.region, &self.hints) {
            (Some(region), _) => region.range.clone(),
            (None, Some(hints)) => hints.range.clone().unwrap_or_default(),
            (None, None) => KeyRange::default(),
        }
    }

    pub(crate) fn check_invariants(&self) {
        self.group.check_invariants();
        assert_eq!(
            self.group.is_fortifying(),
            self.fortify.is_following(),
            "a withdrawal finds each fortifying peer"
        );
        if self.is_asleep() {
            assert!(!self.has_work(), "a sleeping peer has no work");
        }
        assert!(self.group.applied_index() <= self.group.commit_index(), "applied entries are committed");
        assert!(self.written_index >= self.group.persisted_index(), "durable entries were written");
        if let Some(region) = &self.region {
            assert_eq!(region.id, self.region_id, "a peer keeps its region");
        }
    }

    pub(crate) fn is_asleep(&self) -> bool {
        matches!(self.idle, IdleState::Asleep)
    }

    pub(crate) fn is_touched(&self) -> bool {
        self.is_touched
    }

    /// Moves this peer's timer. One that fires once in vain costs less than one that moves with each message, so only an earlier
    /// deadline moves it.
    pub(crate) fn schedule(&mut self, deadline: Instant, timers: &mut BTreeSet<(Instant, RegionId)>) {
        if deadline < self.scheduled {
            timers.remove(&(self.scheduled, self.region_id));
            self.scheduled = deadline;
            timers.insert((deadline, self.region_id));
        }
    }

    /// Takes a timer that has fired. Returns false if it is out of date.
    pub(crate) fn take_timer(&mut self, at: Instant) -> bool {
        let is_current = self.scheduled == at;
        if is_current {
            self.scheduled = Instant::MAX;
        }
        is_current
    }

    /// Takes the stores that should get no leadership.
    pub(crate) fn avoid(&mut self, stores: &Arc<AvoidedStores>) {
        self.avoided = Arc::clone(stores);
    }
}

impl Replica for Peer {
    fn region_id(&self) -> RegionId {
        self.region_id
    }

    fn me(&self) -> PeerIdentity {
        self.me
    }

    fn group(&self) -> &RaftGroup {
        &self.group
    }

    fn view(&self) -> &RegionView {
        &self.view
    }

    fn contact(&self) -> &LastHeard {
        &self.contact
    }

    fn is_quarantined(&self) -> bool {
        self.is_quarantined
    }

    fn region(&self) -> Option<&Region> {
        self.region.as_deref()
    }

    fn find_identity(&self, id: PeerId) -> Option<PeerIdentity> {
        if id == self.me.id {
            return Some(self.me);
        }
        self.find_named(id).or_else(|| self.senders().find(|peer| peer.id == id).copied())
    }

    fn settled_term(&self) -> Option<Term> {
        (self.is_leader() && !self.is_quarantined && self.applied_term == self.group.term())
            .then(|| self.group.term())
    }

    fn has_work(&self) -> bool {
        self.operations.has_work()
            || self.is_quarantined
            || self.region.is_none()
            || self.requests.as_ref().is_some_and(|requests| requests.has_any())
    }

    fn believes(&self, now: Instant, store: StoreId) -> bool {
        let mut members = self.group.configurations().iter().flat_map(|(_, change)| &change.peers);
        members.any(|member| member.store_id == store)
            || self.region.is_none()
            || self.leader_identity().is_some_and(|leader| leader.store_id == store)
            || self.time_without_leader(now) >= STRANGER_WAIT
    }
}

impl Driven for Peer {
    fn group_mut(&mut self) -> &mut RaftGroup {
        &mut self.group
    }

    fn touch(&mut self, touched: &mut Vec<RegionId>) {
        if !std::mem::replace(&mut self.is_touched, true) {
            touched.push(self.region_id);
        }
    }
}

types::prefetch! {
    Peer { group, view, answered, log_age, requests, reported, fortify }
    Requests { proposals }
}
