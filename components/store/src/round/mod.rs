//! The raft worker: one round handles every region that has mail, and hands one batch to each of the next stages.
//!
//! A message, a log write and an fsync for each region would limit a store to a few busy regions. So a round first takes all
//! its mail, then visits the regions that the mail has touched, and gathers their output. The longer a round takes, the
//! larger the next batch is. Two rules fix the order of the steps: the views show a round's state before any of its messages
//! leaves, and a vote or an acknowledgement leaves only when the log batch is durable.

mod disputes;
mod operations;
mod other_stores;
mod timestamps;

use std::{collections::BTreeSet, sync::Arc};

use actor::{Now, Worker, give_back};
use raft::MessageBody;
use telemetry::names;
use types::{Index, Instant, LogPosition, RegionId, StoreId, Term, prefetch};

use self::disputes::Disputes;
pub(crate) use self::disputes::saved_disputes;
use crate::{
    admission::waiting::{drop_request, is_awaited},
    disk::{codec::ApplyState, space::Space},
    error::Error,
    health::{
        hand_over::HandOver,
        state::{other_stores::OtherStores, own::StoreTime},
    },
    lease::{self, LeaseClock, Support},
    limits::{
        CACHED_REGIONS_MAX, GATHER_PAUSE, LOG_STORE_KEPT_BYTES_MAX, LOG_STORE_LAG_BYTES_MAX,
        TERM_WARNING_INTERVAL,
    },
    mail::{AppliedNotice, LivenessMail, LogTask, RaftMail},
    message::{RaftEnvelope, StoreMessage},
    operation::{self, Context, Lifecycle},
    peer::{LogRoom, Peer, ProposedCounts},
    ports::{LeadChanges, Transport},
    region_map::RegionMap,
    replica::{Driven, Replica, RoundOutput},
    request::{Admitted, PendingRead, admin::Compaction, check::no_peer},
    shared::Shared,
};

/// Lends a worker's peers out. A method would borrow the whole worker, and so the mechanism that is to get them.
macro_rules! scope {
    ($worker:ident) => {
        &mut $crate::replica::Scope {
            shared: &$worker.shared,
            others: &$worker.others,
            peers: &mut $worker.peers,
            touched: &mut $worker.touched,
            out: &mut $worker.out,
        }
    };
}
use scope;

/// The actor that owns the peers of every n-th region.
pub(crate) struct RaftWorker {
    /// The place of this worker among the raft workers.
    at: usize,
    shared: Arc<Shared>,
    transport: Arc<dyn Transport>,
    peers: RegionMap<Peer>,
    lifecycle: Lifecycle,
    /// The times at which peers need a round. Some are out of date, and are skipped.
    timers: BTreeSet<(Instant, RegionId)>,
    /// Regions with a log that could be truncated, now or later.
    with_log: BTreeSet<RegionId>,
    disputes: Disputes,
    /// Regions with something to do in this round.
    touched: Vec<RegionId>,
    out: RoundOutput,
    lease_clock: LeaseClock,
    /// The store's time at the beginning of the round.
    time: StoreTime,
    timestamp_waits: timestamps::TimestampWaits,
    others: OtherStores,
    support: Support,
    held: HeldRegions,
    /// The time until which followers apply each entry at once, for a backup's cut.
    gathers_from: Instant,
    space: Space,
    hand_over: HandOver,
    /// Changes that the round's end reports to placement.
    leadership_changes: LeadChanges,
    placement_leader: ReportedLeader,
    /// The earliest time of the next warning of an implausible term.
    next_term_warning: Instant,
}

impl Worker for RaftWorker {
    type Mail = RaftMail;

    /// One round: every peer that has mail or is due, one log batch, one hand-over to apply.
    fn round(&mut self, now: Now, mail: &mut Vec<RaftMail>) {
        self.lease_clock.note_wall_lead(now);
        self.time = self.shared.health.time(now.monotonic);
        let now = Now { wall: self.time.wall, ..now };
        // 1. Messages, proposals, completions, timers.
        for mail in mail.drain(..) {
            self.on_mail(now, mail);
        }
        self.fire_timers(now);
        self.support.tick(scope!(self), now.monotonic, &mut self.leadership_changes);
        self.follow_hold(now.monotonic);
        // 2. Propose; Ready → messages, log batch, committed entries.
        // 3. Views of the regions, before a message of this round can leave the store; timers.
        let touched = std::mem::take(&mut self.touched);
        self.visit(now, &touched);
        self.support.send(scope!(self), now.monotonic);
        // 4. Appends leave before the own fsync (thesis 10.2.1).
        self.out.messages.send(&*self.transport);
        // 5. One batch for all regions; its end comes back as mail.
        self.submit_log();
        // 6. Committed and locally durable entries, in order.
        self.submit_applies();
        // 7. Reports of the regions that this store leads.
        self.report();
        self.check_invariants(&touched);
    }

    fn deadline(&self) -> Option<Instant> {
        if !self.touched.is_empty() {
            return Some(Instant::ZERO);
        }
        let timer = self.timers.first().map(|(at, _)| *at);
        [timer, self.hand_over.deadline(), self.support.deadline(), self.held.deadline()]
            .into_iter()
            .flatten()
            .min()
    }
}

impl RaftWorker {
    pub(crate) fn new(
        at: usize,
        shared: Arc<Shared>,
        transport: Arc<dyn Transport>,
        peers: Vec<Peer>,
    ) -> RaftWorker {
        let mut worker = RaftWorker {
            at,
            time: shared.health.time(shared.clock.monotonic()),
            shared,
            transport,
            peers: RegionMap::new(),
            lifecycle: Lifecycle::default(),
            timers: BTreeSet::new(),
            with_log: BTreeSet::new(),
            disputes: Disputes::default(),
            touched: Vec::new(),
            out: RoundOutput::default(),
            lease_clock: LeaseClock::default(),
            timestamp_waits: timestamps::TimestampWaits::default(),
            others: OtherStores::default(),
            support: Support::default(),
            held: HeldRegions::default(),
            gathers_from: Instant::ZERO,
            space: Space::Ample,
            hand_over: HandOver::default(),
            leadership_changes: LeadChanges::default(),
            placement_leader: ReportedLeader::default(),
            next_term_warning: Instant::ZERO,
        };
        for peer in peers {
            let region_id = peer.region_id();
            worker.host().add_peer(peer);
            scope!(worker).touch(region_id);
        }
        worker
    }

    /// Loads the peers that a batch begins work for. They are still in the cache when its results come back.
    fn prefetch(&self, regions: impl Iterator<Item = RegionId>) {
        if self.peers.len() > CACHED_REGIONS_MAX {
            prefetch::all(regions.filter_map(|region_id| self.peers.get(&region_id)));
        }
    }

    fn on_mail(&mut self, now: Now, mail: RaftMail) {
        match mail {
            RaftMail::Propose(admitted) => {
                self.prefetch(admitted.iter().map(|it| it.proposal.context.region_id));
                admitted.into_iter().for_each(|admitted| self.on_proposal(admitted));
            }
            RaftMail::Timestamp(timestamp) => self.on_timestamp(timestamp),
            RaftMail::Messages(mut messages) => {
                metrics::counter!(names::RAFT_MESSAGES_RECEIVED).increment(messages.len() as u64);
                self.prefetch(messages.iter().filter_map(StoreMessage::envelope).map(|it| it.region_id));
                lease::note_acknowledgements(&self.peers, &self.shared, now.monotonic, &messages);
                for envelope in messages.iter_mut().filter_map(StoreMessage::envelope_mut) {
                    self.on_message(now.monotonic, envelope);
                }
            }
            RaftMail::Persisted(persisted) => {
                for (region_id, number) in persisted {
                    self.complete(region_id, |peer, out| peer.on_persisted(now.monotonic, number, out));
                }
            }
            RaftMail::Recorded(sequences) => self.host().on_recorded(&sequences),
            RaftMail::Applied(notices) => notices.into_iter().for_each(|notice| self.on_applied(now, notice)),
            RaftMail::ReadIndex(read) => self.on_read(now.monotonic, read),
            RaftMail::ReplicaRead(region_id) => {
                scope!(self).with_peer(region_id, |peer| _ = peer.group_mut().announce_commits())
            }
            RaftMail::Operation(region_id, mail) => operation::step(&mut self.host(), now, region_id, mail),
            RaftMail::OtherHealth(store, health) => self.on_store_health(now.monotonic, store, health),
            RaftMail::OwnFitness(unfitness) => {
                self.hand_over.on_own_fitness(scope!(self), now.monotonic, unfitness)
            }
            RaftMail::Preference(preference) => self.hand_over.on_preference(scope!(self), preference),
            RaftMail::Pulse(number) => {
                self.disputes.expire(scope!(self));
                self.support.campaigns.forget_clients(now.monotonic);
                let is_at_rest = self.timers.is_empty() && !self.support.has_awake_peers();
                self.shared.router.liveness.send(LivenessMail::Pulse { at: self.at, number, is_at_rest });
            }
            RaftMail::Sleepers(from, list) => self.support.on_list(scope!(self), from, &list),
            RaftMail::Release(from, step, followers) => followers
                .into_iter()
                .for_each(|it| self.support.on_release(scope!(self), now.monotonic, from, step, it)),
            RaftMail::Misdirected(region_id) => {
                self.support.on_misdirected(scope!(self), now.monotonic, region_id)
            }
            RaftMail::ListSleepers(to) => lease::list_sleepers(scope!(self), self.at, to),
            RaftMail::StoreUnreachable(store) => self.on_unreachable(now.monotonic, store),
            RaftMail::Flushed => self.on_flushed(now.monotonic),
            RaftMail::Compact(Compaction { region_id, responder }) => {
                responder.reply(self.compact(region_id))
            }
            RaftMail::Space(space) => self.space = space,
            RaftMail::Relieve => self.relieve(),
            // Every round looks at the hold.
            RaftMail::Hold => {}
            RaftMail::CatchUp => self.catch_up(now.monotonic),
        }
    }

    pub(crate) fn on_proposal(&mut self, admitted: Admitted) {
        let (proposal, arrived) = (&admitted.proposal, admitted.arrived);
        let region_id = proposal.context.region_id;
        let Some(peer) = self.peers.get_mut(&region_id) else {
            let error = no_peer(self.shared.ident.store_id, &proposal.context);
            return admitted.proposal.responder.reply(Err(error));
        };
        let store_id = self.shared.ident.store_id;
        let check_time = |()| peer.region().map_or(Ok(()), |region| self.time.check(store_id, region));
        if let Err(error) = peer.check_context(store_id, &proposal.context).and_then(check_time) {
            self.support.on_misdirected(scope!(self), arrived, region_id);
            return admitted.proposal.responder.reply(Err(error));
        }
        let health_of = |store| self.others.health_of(store).unfitness;
        if (self.space != Space::Ample || self.others.has_full_store)
            && let Some(full) = peer.find_full_store(&proposal.request.command, self.space, health_of)
        {
            return admitted.proposal.responder.reply(Err(Error::DiskFull(full)));
        }
        if let Some(admitted) =
            self.timestamp_waits.pass(admitted, peer, self.time.wall, self.at, &self.shared)
        {
            peer.enqueue(admitted);
        }
        peer.touch(&mut self.touched);
    }

    fn on_message(&mut self, now: Instant, envelope: &mut RaftEnvelope) {
        let region_id = envelope.region_id;
        if self.space == Space::Out
            && region_id != RegionId::PLACEMENT
            && matches!(&envelope.message.body, MessageBody::Append { entries, .. } if !entries.is_empty())
        {
            // Refused, not lost: the leader repeats what is not acknowledged.
            metrics::counter!(names::RAFT_MESSAGES_REFUSED, "reason" => "disk_full").increment(1);
            return;
        }
        let mut found = self.peers.get_mut(&region_id);
        if found.is_none() {
            found = if operation::create_peer(&mut self.host(), now, envelope) {
                self.peers.get_mut(&region_id)
            } else {
                None
            };
        }
        let Some(peer) = found else {
            return metrics::counter!(names::RAFT_MESSAGES_REFUSED, "reason" => "no_peer").increment(1);
        };
        if peer.is_silenced(&self.shared) && envelope.to.id == peer.me().id {
            return;
        }
        if peer.is_premature(&self.others, envelope) {
            return metrics::counter!(names::RAFT_MESSAGES_REFUSED, "reason" => "asleep").increment(1);
        }
        let (from, term, refused_count) =
            (envelope.from, envelope.message.term, peer.group().rejected_count());
        self.support.deliver(now, peer, envelope, &self.others);
        peer.touch(&mut self.touched);
        if peer.group().rejected_count() == refused_count {
            return;
        }
        metrics::counter!(names::RAFT_MESSAGES_REFUSED, "reason" => "implausible").increment(1);
        let own_term = peer.group().term();
        if term > own_term && now >= self.next_term_warning {
            self.next_term_warning = now + TERM_WARNING_INTERVAL;
            tracing::warn!(
                region = region_id.0,
                store = from.store_id.0,
                peer = from.id.0,
                %term,
                %own_term,
                "ignoring an implausibly high term from another store: if this continues, its memory or disk may be \
                 faulty; move its replicas to another store"
            );
        }
    }

    fn on_applied(&mut self, now: Now, notice: AppliedNotice) {
        if notice.region.is_some() {
            self.lifecycle.on_data(notice.region_id);
            scope!(self).touch(notice.region_id);
        }
        self.complete(notice.region_id, |peer, out| peer.on_applied(now, notice, out));
    }

    /// Hands a peer a result of the log writer or of its applier. Most results leave the peer nothing to do, and then
    /// the round does not visit it.
    fn complete(&mut self, region_id: RegionId, act: impl FnOnce(&mut Peer, &mut RoundOutput)) {
        let Some(peer) = self.peers.get_mut(&region_id) else { return };
        let was_held_up = peer.is_held_up();
        act(peer, &mut self.out);
        // A count may end after the region has fallen asleep, and only a visit reports its result then.
        if was_held_up || peer.is_asleep() || peer.is_touched() || peer.group().has_ready() {
            return peer.touch(&mut self.touched);
        }
        peer.group_mut().release_entries(self.shared.ledger.is_tight());
        debug_assert!(!peer.is_held_up(), "only a new descriptor begins an operation");
    }

    fn on_read(&mut self, now: Instant, read: PendingRead) {
        let PendingRead { request, arrived } = &read;
        if !is_awaited(&request.responder, request.context.timeout, *arrived, now) {
            return drop_request(read.request.responder);
        }
        let region_id = request.context.region_id;
        let Some(peer) = self.peers.get_mut(&region_id) else {
            let error = no_peer(self.shared.ident.store_id, &request.context);
            return read.request.responder.reply(Err(error));
        };
        match peer.check_context(self.shared.ident.store_id, &request.context) {
            Ok(()) => peer.start_read(now, read),
            Err(error) => return read.request.responder.reply(Err(error)),
        }
        peer.touch(&mut self.touched);
    }

    fn on_unreachable(&mut self, now: Instant, store: StoreId) {
        scope!(self).for_each_peer(|peer| {
            // A peer that sleeps has sent nothing.
            if !peer.is_leader() || peer.is_asleep() {
                return false;
            }
            let lost = peer
                .group()
                .configuration()
                .peers()
                .into_iter()
                .filter(|id| peer.find_store(*id) == Some(store));
            let lost: Vec<_> = lost.collect();
            lost.iter().for_each(|id| peer.group_mut().report_unreachable(now, *id));
            !lost.is_empty()
        });
    }

    /// Frees the memory of all entries that can be read back from the disk.
    fn relieve(&mut self) {
        self.shared.ledger.on_relief();
        self.peers.values_mut().for_each(|peer| peer.group_mut().release_entries(true));
    }

    fn fire_timers(&mut self, now: Now) {
        self.prefetch(self.timers.iter().take_while(|(at, _)| *at <= now.monotonic).map(|(_, id)| *id));
        while let Some((at, region_id)) = self.timers.first().copied()
            && at <= now.monotonic
        {
            self.timers.pop_first();
            if let Some(peer) = self.peers.get_mut(&region_id)
                && peer.take_timer(at)
            {
                self.support.campaigns.postpone_if_futile(now.monotonic, peer, &self.others);
                peer.tick(now);
                peer.touch(&mut self.touched);
            }
        }
        self.hand_over.tick(scope!(self), now.monotonic, self.space);
    }

    /// Proposes the waiting writes of the touched peers, collects what these have to send, write and apply, and publishes
    /// their new state. Each peer gets one visit: with thousands of them, a peer has left the processor's cache before a
    /// second one. Removed peers that have nothing under way end here.
    fn visit(&mut self, now: Now, touched: &[RegionId]) {
        metrics::counter!(names::RAFT_ROUNDS).increment(1);
        metrics::counter!(names::RAFT_ROUND_REGIONS).increment(touched.len() as u64);
        self.out.expect(touched.len());
        let mut proposed = ProposedCounts::default();
        let (mut ready, mut ended) = (raft::Ready::default(), Vec::new());
        let may_gather = now.monotonic >= self.gathers_from && self.shared.ledger.has_room_to_gather();
        for region_id in touched {
            let Some(peer) = self.peers.get_mut(region_id) else { continue };
            if !self.held.keeps(now.monotonic, peer) {
                peer.propose_waiting(now, &self.shared, &mut proposed);
            }
            peer.gather_committed(may_gather);
            peer.collect_ready(now, &self.shared, &self.others, &mut ready, &mut self.out);
            peer.note_log(&mut self.with_log);
            self.support.settle(now.monotonic, peer, &self.others, &self.shared);
            peer.publish(now.monotonic, |sent_at| self.lease_clock.lead_at(sent_at));
            if operation::can_end(peer) {
                ended.push(*region_id);
                continue;
            }
            peer.report(now.monotonic, &mut self.leadership_changes);
            peer.schedule(peer.deadline(), &mut self.timers);
        }
        proposed.publish();
        ended
            .into_iter()
            .for_each(|region_id| operation::end_peer(&mut self.host(), now.monotonic, region_id));
        for region_id in std::mem::take(&mut self.out.unfinished) {
            scope!(self).touch(region_id);
        }
    }

    fn submit_log(&mut self) {
        let out = &mut self.out;
        if out.batch.is_empty() && out.persisted.is_empty() && out.recorded.is_empty() {
            assert!(
                out.messages_after_persist.is_empty(),
                "messages wait only for Readies that are persisted"
            );
            return;
        }
        self.shared.router.log_writer.send(LogTask {
            worker: self.at,
            batch: std::mem::take(&mut out.batch),
            is_synced: std::mem::take(&mut out.is_synced),
            persisted: std::mem::take(&mut out.persisted),
            recorded: std::mem::take(&mut out.recorded),
            messages: std::mem::take(&mut out.messages_after_persist),
        });
    }

    fn submit_applies(&mut self) {
        let router = &self.shared.router;
        let count = self.out.applies.len();
        let mut batches: Vec<_> =
            router.apply.iter().map(|_| Vec::with_capacity(count / router.apply.len())).collect();
        for (region_id, mail) in self.out.applies.drain(..) {
            batches[router.apply_at(region_id)].push(mail);
        }
        give_back(&mut self.out.applies, count);
        for (mailbox, batch) in router.apply.iter().zip(batches) {
            mailbox.send_all(batch);
        }
        self.out.operations.send(router);
    }

    fn report(&mut self) {
        if let Some(peer) = self.peers.get(&RegionId::PLACEMENT) {
            let leader = peer.leader_identity().map(|leader| leader.store_id);
            let led_here = peer.settled_term();
            self.placement_leader.report(&self.shared, leader, led_here);
        }
        if self.leadership_changes != LeadChanges::default() {
            self.shared.placement.report(std::mem::take(&mut self.leadership_changes));
        }
    }

    fn check_invariants(&self, touched: &[RegionId]) {
        if cfg!(debug_assertions) {
            touched.iter().filter_map(|id| self.peers.get(id)).for_each(|peer| peer.check_invariants());
        }
    }
}

/// The last report of the placement group's leader, with its term if this store leads.
#[derive(Default)]
struct ReportedLeader(Option<(Option<StoreId>, Option<Term>)>);

impl ReportedLeader {
    /// Reports the leader, if it has changed.
    fn report(&mut self, shared: &Shared, leader: Option<StoreId>, led_here: Option<Term>) {
        if self.0.replace((leader, led_here)) != Some((leader, led_here)) {
            shared.placement.on_placement_leader(leader, led_here);
        }
    }
}

/// One raft worker's part in the hold of a backup's cut.
#[derive(Default)]
struct HeldRegions {
    /// The end of the hold, while there is one.
    until: Option<Instant>,
    /// The regions with writes that wait for it.
    regions: BTreeSet<RegionId>,
}

impl HeldRegions {
    /// Returns whether the hold keeps writes of this peer waiting.
    fn keeps(&mut self, now: Instant, peer: &mut Peer) -> bool {
        let is_kept =
            self.until.is_some() && peer.region_id() != RegionId::PLACEMENT && peer.pause_writes(now);
        if is_kept {
            self.regions.insert(peer.region_id());
        }
        is_kept
    }

    fn deadline(&self) -> Option<Instant> {
        self.until
    }
}

impl RaftWorker {
    /// Lets followers reach their leaders' state, so that they can stand in for a store that dies during a backup.
    fn catch_up(&mut self, now: Instant) {
        self.gathers_from = now + GATHER_PAUSE;
        scope!(self).for_each_peer(|peer| {
            peer.group_mut().announce_commits() || peer.group().applied_index() < peer.group().commit_index()
        });
    }

    /// Notes whether the store holds its writes. At the end of a hold the round proposes those that have waited.
    fn follow_hold(&mut self, now: Instant) {
        let until = self.shared.hold.until(now);
        match (std::mem::replace(&mut self.held.until, until), until) {
            (None, Some(_)) => self.catch_up(now),
            (Some(_), None) => {
                for region_id in std::mem::take(&mut self.held.regions) {
                    scope!(self).with_peer(region_id, |peer| _ = peer.pause_writes(now));
                }
            }
            (None, None) | (Some(_), Some(_)) => {}
        }
        assert!(until.is_some() || self.held.regions.is_empty(), "no write waits for a hold that has ended");
    }

    /// Truncates logs after a flush. A log is the redo log of the KV engine, so only flushed entries may go. Regions without a
    /// log are not visited.
    fn on_flushed(&mut self, now: Instant) {
        let with_log = std::mem::take(&mut self.with_log);
        let peers = with_log.iter().filter_map(|region_id| self.peers.get(region_id));
        let (mut log_bytes, mut catch_up_bytes) = (0, 0);
        for peer in peers {
            *if peer.keeps_log_for_snapshot() { &mut catch_up_bytes } else { &mut log_bytes } +=
                peer.log_bytes();
        }
        let worker_count = self.shared.config.raft_worker_count as u64;
        let room = LogRoom {
            kept_bytes: LOG_STORE_KEPT_BYTES_MAX / worker_count / with_log.len().max(1) as u64,
            may_wait: self.space == Space::Ample && log_bytes <= LOG_STORE_LAG_BYTES_MAX / worker_count,
            // A store sends few snapshots at a time, and one may need more than its worker's share.
            may_catch_up: self.space == Space::Ample && catch_up_bytes <= LOG_STORE_LAG_BYTES_MAX,
        };
        for region_id in with_log {
            let Some(peer) = self.peers.get_mut(&region_id) else { continue };
            let Some(position) = flushed_position(&self.shared, region_id) else { return };
            if position.index > Index(0) {
                peer.truncate_log(now, &self.shared, position, room, &mut self.out);
            }
            peer.note_log_again(&mut self.with_log);
        }
    }

    fn compact(&mut self, region_id: RegionId) -> Result<u64, Error> {
        let peer = self.peers.get_mut(&region_id).ok_or(Error::RegionNotFound(region_id))?;
        let flushed = flushed_position(&self.shared, region_id).ok_or(Error::Stopping)?;
        Ok(peer.compact_log(&self.shared, flushed, &mut self.out))
    }
}

/// Returns the last entry of a region whose effect is flushed; `None` if the engine has failed.
fn flushed_position(shared: &Shared, region_id: RegionId) -> Option<LogPosition> {
    let flushed = ApplyState::read(region_id, |key| shared.kv.get_flushed(key));
    Some(
        shared
            .error_handler
            .or_fail_peer(region_id, "read the flushed apply state", flushed)?
            .unwrap_or_default()
            .position,
    )
}
