//! The read worker answers linearizable reads, so that the raft workers do not have to.
//!
//! By default a read notes its leader's commit index and supporters, and waits until a quorum of these has confirmed its support
//! ([`crate::lease::Confirmations`]). That index then has every write that was acknowledged before the read began. A leader that
//! no quorum fortifies uses Raft's read index.
//!
//! With `lease_reads`, a read under the lease first waits until the commit index of its arrival is applied. Then the worker takes an engine
//! snapshot, and only then reads the clock and checks that the lease still holds. So no other leader can have
//! acknowledged a write before this read began that the snapshot does not have.
//!
//! While a received snapshot is put in place, or the peer ends, the data of a region is between two states. The worker
//! answers a read only if the region's view shows, both before and after the engine snapshot, that neither was under
//! way.
//!
//! # Reads from any replica
//!
//! A read may name the state that its answer must include ([`types::Token`]), or bound the age of the answer. A replica
//! that has that state answers from its engine, and asks no other store: [`replica`].
//! A transactional read on a follower always involves the leader: [`follower`].
//!
//! # Reads that take long
//!
//! A read that does not finish in its first slice, or would wait for the disk, keeps its engine snapshot and goes to a disk
//! reader ([`long`]). It needs no second proof. A read may take effect at any moment between its request and its answer; this one takes effect when
//! its snapshot was taken, and the proof was checked for that moment. What happens afterwards (the lease ends, another
//! leader writes, the region is divided, replaced or removed) changes neither the snapshot nor that moment. For the
//! same reason the range of the region and the time by which values expire stay those of the first slice.

mod corruption;
mod dead_rows;
mod follower;
mod long;
mod misses;
mod replica;
mod unconfirmed;

use std::sync::{Arc, atomic::Ordering};

use actor::{Clock, Now, Worker};
use engine::{KvEngine, KvSnapshot, StoreIdent};
use kv::{
    RegionTime,
    read::{Budget, Expiries, ReadScope, Reading},
};
use metrics::{Counter, counter};
use telemetry::names;
use types::{Answer, Feature, Index, Instant, LogPosition, Region, RegionId, Token, txn::TxnAnswer};

pub(crate) use self::long::DiskReader;
use self::{
    dead_rows::report_dead_rows,
    follower::{Barriers, Target, find_follower_route},
    misses::Misses,
    replica::find_own_route,
    unconfirmed::Unconfirmed,
};
use crate::{
    admission::{
        policy::awaited_until,
        read_queue::ReadQueue,
        waiting::{drop_request, is_awaited},
    },
    background::Background,
    config::Config,
    disk::{codec::ApplyState, version::ActiveVersion},
    error::{Error, Result},
    error_handler::ErrorHandler,
    health::state::own::{OwnHealth, wall_lead_ms},
    lease::view::{LeaseView, Supporters},
    ledger::{Account, Ledger},
    limits::{
        LEASE_WALL_GAIN_MAX_MS, LONG_READ_TIME_MAX, READ_SLICE_BYTES, READS_PER_ROUND_MAX, SHORT_READ_BYTES,
    },
    load::{Loads, Tally},
    mail::{ApplyMail, LongRead, RaftMail},
    ports::Transport,
    request::{
        PendingRead, ReadRequest, RequestContext,
        check::{check_peer, check_term_and_epoch, no_peer},
        read::{ConfirmedRead, ReadMail, ReadProof, is_barrier},
    },
    router::Router,
    shared::{Shared, parts},
    size::{SplitLimit, Waypoints},
    txn::Txns,
    view::{RegionView, ViewState, Views},
};

parts! {
    background: Background,
    clock: dyn Clock,
    config: Config,
    error_handler: ErrorHandler,
    health: OwnHealth,
    kv: dyn KvEngine,
    ledger: Ledger,
    loads: Loads,
    router: Router,
    split_limit: SplitLimit,
    txns: Txns,
    version: ActiveVersion,
    views: Views,
}

pub(crate) struct ReadWorker {
    at: usize,
    parts: Parts,
    ident: StoreIdent,
    queue: ReadQueue,
    barriers: Barriers,
    unconfirmed: Unconfirmed,
    /// Reads of the round whose data is applied. They share one engine snapshot.
    ready: Vec<Ready>,
    /// Reads of the round that go to disk readers.
    long: Vec<LongRead>,
    misses: Misses,
    counters: Counters,
    load: Tally,
}

/// The counters of begun reads. The worker keeps them, because looking a counter up costs more than adding to it.
struct Counters {
    hits: Counter,
    misses: Counter,
    lease: Counter,
    support: Counter,
    read_index: Counter,
    applied: Counter,
    follower: Counter,
    barriers: Counter,
}

/// A read whose data is applied.
struct Ready {
    read: ConfirmedRead,
    view: Arc<RegionView>,
    /// The view's value before the engine snapshot was taken.
    installing_to: Index,
    /// Likewise.
    applied: Index,
    time: RegionTime,
}

/// The way of a client's read.
enum Route {
    /// Its data is applied: the worker answers it in this round.
    Now(ReadProof),
    /// The read waits until the region has applied this index.
    Behind(Index, ReadProof),
    /// These stores have to confirm their support. The index, if any, is committed and not applied yet.
    Confirm(Arc<Supporters>, Option<Index>),
    /// A quorum has to confirm the read.
    ReadIndex,
    /// The leader has to confirm a barrier for the read's timestamp.
    Barrier(Target),
}

impl Worker for ReadWorker {
    type Mail = ReadMail;

    fn round(&mut self, now: Now, mail: &mut Vec<ReadMail>) {
        // 1. Queue the new reads, and refuse those that have waited for too long.
        for mail in mail.drain(..) {
            match mail {
                ReadMail::Read { reads, arrived } => self.queue.push(reads, arrived),
                ReadMail::Applied(reads) => self.queue.push_confirmed(reads),
                ReadMail::Confirmation(from, answer) => {
                    self.unconfirmed.on_answer(now.monotonic, from, answer)
                }
                ReadMail::AnswerBarrier(to, response) => self.barriers.answer(to, response),
                ReadMail::BarriersAnswered(responses) => {
                    for response in responses {
                        self.queue.push_confirmed(self.barriers.on_response(response, &self.parts));
                    }
                }
            }
        }
        self.queue.expire(now.monotonic);
        self.barriers.expire(now.monotonic, &self.parts);
        self.unconfirmed.settle(now.monotonic, &mut self.queue, &self.parts);
        // 2. Route reads: through a confirmation, under the lease, behind an index, by read index, or through a barrier at the leader.
        self.take_batch(now);
        self.unconfirmed.ask(now.monotonic, &self.parts.router.unconfirmed_counts[self.at]);
        self.barriers.send(now.monotonic);
        let is_overloaded = self.queue.judge_overload(now.monotonic);
        self.parts.router.is_read_overloaded[self.at].store(is_overloaded, Ordering::Relaxed);
        // 3. Answer what memory can answer at once, and pass the rest on.
        if !self.ready.is_empty() {
            self.answer_ready();
        }
        if !self.long.is_empty() {
            self.parts.router.disk_readers.send(std::mem::take(&mut self.long));
        }
        self.load.hand_in(&self.parts.loads);
    }

    fn deadline(&self) -> Option<Instant> {
        let queued = (!self.queue.is_empty()).then_some(Instant::ZERO);
        [queued, self.barriers.deadline(), self.unconfirmed.deadline()].into_iter().flatten().min()
    }
}

impl ReadWorker {
    pub(crate) fn new(at: usize, shared: &Shared, transport: Arc<dyn Transport>) -> ReadWorker {
        let (queue, long) = (ReadQueue::default(), Vec::new());
        let counters = Counters {
            hits: counter!(names::READ_CACHE_HITS),
            misses: counter!(names::READ_CACHE_MISSES),
            lease: counter!(names::READ_LEASE),
            support: counter!(names::READ_CONFIRMED),
            read_index: counter!(names::READ_INDEX),
            applied: counter!(names::READ_APPLIED),
            follower: counter!(names::READ_FOLLOWER),
            barriers: counter!(names::READ_BARRIERS),
        };
        ReadWorker {
            at,
            parts: Parts::of(shared),
            ident: shared.ident,
            queue,
            unconfirmed: Unconfirmed::new(at, shared, Arc::clone(&transport)),
            barriers: Barriers::new(shared.run(), transport),
            ready: Vec::new(),
            long,
            misses: Misses::default(),
            counters,
            load: Tally::default(),
        }
    }

    fn take_batch(&mut self, now: Now) {
        for _ in 0..READS_PER_ROUND_MAX {
            if let Some(read) = self.queue.pop_confirmed() {
                self.admit(now, read);
            } else if let Some(read) = self.queue.pop(now.monotonic) {
                self.route(now, read);
            } else {
                return;
            }
        }
    }

    /// Begins the reads whose data is applied. Most of them also end here.
    fn answer_ready(&mut self) {
        counter!(names::READ_BATCHES).increment(1);
        // One engine snapshot for the round.
        let snapshot: Arc<dyn KvSnapshot> = self.parts.kv.snapshot().into();
        let mut round = RoundSnapshot::new(&snapshot);
        // The proof is checked after the snapshot, with a clock read of that moment.
        let now = self.parts.clock.now();
        let mut slice_bytes = READ_SLICE_BYTES;
        self.misses.begin_round(&self.parts.router.disk_readers);
        let mut batch = std::mem::take(&mut self.ready);
        for ready in batch.drain(..) {
            let (proven, applied, commit_index) = ready.view.read(|state| {
                let proven = check_proof(state, &ready.read, ready.installing_to, now, &self.parts.health);
                (proven, state.applied, state.commit_index)
            });
            match proven {
                // The follower counts the reads and their load.
                Ok(Some(region)) if is_barrier(&ready.read.request.query) => {
                    self.counters.barriers.increment(1);
                    let token = round.token(&region, applied, commit_index);
                    let nothing = Answer::Txn(TxnAnswer::Locks(Vec::new()));
                    ready.read.request.responder.reply_with(Ok(nothing), token);
                }
                Ok(Some(region)) => {
                    self.counters.of(ready.read.proof).increment(1);
                    let token = round.token(&region, applied, commit_index);
                    self.begin(now.monotonic, ready, region, token, &round, &mut slice_bytes);
                }
                // The lease has ended meanwhile.
                Ok(None) => request_read_index(ready.read.into(), &self.parts),
                Err(error) => ready.read.request.responder.reply(Err(error)),
            }
        }
        self.ready = batch;
    }

    /// Answers a read from this snapshot, or keeps it for a disk reader.
    fn begin(
        &mut self,
        now: Instant,
        ready: Ready,
        region: Arc<Region>,
        token: Option<Token>,
        round: &RoundSnapshot<'_>,
        slice_bytes: &mut usize,
    ) {
        let ConfirmedRead { request: ReadRequest { query, mut responder, .. }, arrived, .. } = ready.read;
        responder.marks().confirmed = now;
        if ready.view.may_be_closed(ready.applied)
            && let Err(error) = kv::command::fence::check_query(&query, &region, &**round.snapshot)
        {
            return responder.reply(Err(self.parts.error_handler.answer(error, &region)));
        }
        let (time, timeout) = (ready.time, ready.read.request.context.timeout);
        let scope = ReadScope { region_id: region.id, range: &region.range, time };
        let mut budget = Budget::new(SHORT_READ_BYTES.min(*slice_bytes));
        let expiries = || round.expiries(region.id, time);
        let begun = Reading::new(query.clone()).and_then(|mut reading| {
            reading.spare_values(expiries);
            let is_short = reading.is_short();
            let advanced = match is_short && self.misses.expects_one() {
                true => Err(engine::Error::WouldWait.into()),
                false => reading.advance(&scope, &*round.without_waiting, &mut budget),
            };
            let is_miss = matches!(advanced, Err(kv::Error::Engine(engine::Error::WouldWait)));
            self.misses.note(is_miss && is_short);
            if is_miss {
                self.counters.misses.increment(1);
                self.parts.router.disk_readers.missed_count.fetch_add(1, Ordering::Relaxed);
                reading = Reading::new(query)?;
                reading.spare_the_disk(expiries);
                return Ok((reading, None));
            }
            self.counters.hits.increment(1);
            Ok((reading, advanced?))
        });
        *slice_bytes -= budget.spent_bytes();
        match begun {
            Ok((reading, Some(answer))) => {
                report_dead_rows(region.id, &reading, &self.parts);
                self.load.count_read(region.id, &reading, &answer);
                responder.reply_with(Ok(answer), token);
            }
            Ok((reading, None)) => self.long.extend(LongRead::reserve(LongRead {
                reading,
                responder,
                room: self.parts.ledger.empty(Account::Answers),
                snapshot: Arc::clone(round.snapshot),
                token,
                region,
                time,
                awaited_until: awaited_until(arrived, timeout),
                ends_by: now + LONG_READ_TIME_MAX,
                waypoints: (!ready.read.request.context.can_page).then(Waypoints::default),
            })),
            Err(error) => responder.reply(Err(self.parts.error_handler.answer(error, &region))),
        }
    }

    fn route(&mut self, now: Now, mut read: PendingRead) {
        if read.request.query.txn().is_none() || self.may_use_barrier(&read.request.context) {
            return self.route_by_view(now, read);
        }
        // The read raises only this store's `max_ts`, so it must fail if the peer is a follower, or becomes one.
        read.request.context.replica_read = None;
        if let Some(read) = self.parts.txns.max_ts.pass(read) {
            self.route_by_view(now, read);
        }
    }

    fn may_use_barrier(&self, context: &RequestContext) -> bool {
        context.replica_read.is_some()
            && self.parts.views.find(context.region_id).is_some_and(|view| !view.is_leader())
    }

    fn route_by_view(&mut self, now: Now, mut read: PendingRead) {
        read.request.responder.marks().taken = now.monotonic;
        let arrived = read.arrived;
        self.parts.background.note_wait(now.monotonic, now.monotonic.since(arrived));
        if !is_awaited(&read.request.responder, read.request.context.timeout, arrived, now.monotonic) {
            return drop_request(read.request.responder);
        }
        let region_id = read.request.context.region_id;
        self.load.sample(region_id, || read.request.query.first_key());
        let store_id = self.ident.store_id;
        let Some(view) = self.parts.views.find(region_id) else {
            let error = no_peer(store_id, &read.request.context);
            return read.request.responder.reply(Err(error));
        };
        let mut is_first_replica_read = false;
        let route = view.update(|state| {
            check_peer(store_id, state.peer, &read.request.context)?;
            let route = match needs_barrier(&read.request) {
                true => find_follower_route(state, &read.request.context)?,
                false => find_route(state, &read.request.context, now, &self.parts)?,
            };
            state.was_read |= route.relies_on_promises();
            if read.request.context.replica_read.is_some() || is_barrier(&read.request.query) {
                is_first_replica_read = !std::mem::replace(&mut state.has_replica_readers, true);
            }
            Ok(route)
        });
        if is_first_replica_read {
            self.parts.router.send_raft(region_id, RaftMail::ReplicaRead(region_id));
        }
        let route = match route {
            Ok(route) => route,
            Err(error) => {
                if matches!(error, Error::NotLeader { .. }) {
                    self.parts.router.send_raft(region_id, RaftMail::Misdirected(region_id));
                }
                return read.request.responder.reply(Err(error));
            }
        };
        match route {
            Route::Now(proof) => {
                self.make_ready(now, ConfirmedRead { request: read.request, arrived, proof }, view)
            }
            Route::Behind(index, proof) => {
                let read = Box::new(ConfirmedRead { request: read.request, arrived, proof });
                self.parts.router.send_apply(region_id, ApplyMail::Await { region_id, index, read });
            }
            Route::Confirm(supporters, index) => {
                self.unconfirmed.push(now.monotonic, supporters, index, read)
            }
            Route::ReadIndex => request_read_index(read, &self.parts),
            Route::Barrier(target) => self.barriers.push(target, read),
        }
    }

    fn admit(&mut self, now: Now, read: ConfirmedRead) {
        if read.proof == ReadProof::Applied {
            // The region's range may have changed while the read waited.
            return self.route(now, read.into());
        }
        if !is_awaited(&read.request.responder, read.request.context.timeout, read.arrived, now.monotonic) {
            return drop_request(read.request.responder);
        }
        let region_id = read.request.context.region_id;
        match self.parts.views.find(region_id) {
            Some(view) => self.make_ready(now, read, view),
            None => read.request.responder.reply(Err(Error::RegionNotFound(region_id))),
        }
    }

    /// Gives a read its time, and lets it wait for the round's engine snapshot.
    fn make_ready(&mut self, now: Now, read: ConfirmedRead, view: Arc<RegionView>) {
        assert_eq!(
            needs_barrier(&read.request),
            read.proof == ReadProof::Barrier,
            "T28: a follower serves a transaction only behind a barrier"
        );
        // Values expire by the store's time, whatever its wall clock shows.
        let by_store = self.parts.health.time(now.monotonic);
        let taken = view.update(|state| {
            if let Some(region) = &state.region {
                by_store.check(self.ident.store_id, region)?;
            }
            Ok((
                state.installing_to,
                state.applied.index,
                state.time_of_read(Now { wall: by_store.wall, ..now }),
            ))
        });
        match taken {
            Ok((installing_to, applied, time)) => {
                self.ready.push(Ready { read, view, installing_to, applied, time })
            }
            Err(error) => read.request.responder.reply(Err(error)),
        }
    }
}

fn request_read_index(read: PendingRead, parts: &Parts) {
    parts.router.send_raft(read.request.context.region_id, RaftMail::ReadIndex(read));
}

/// Returns the reads if the region has applied `index`. Otherwise they wait at its applier.
fn await_index(
    region_id: RegionId,
    index: Index,
    reads: impl IntoIterator<Item = ConfirmedRead>,
    parts: &Parts,
) -> impl Iterator<Item = ConfirmedRead> {
    let mut reads = reads.into_iter();
    if parts.views.find(region_id).is_none_or(|view| view.read(|state| state.applied.index < index)) {
        let mail = reads.by_ref().map(|read| ApplyMail::Await { region_id, index, read: Box::new(read) });
        parts.router.apply[parts.router.apply_at(region_id)].send_all(mail);
    }
    reads
}

impl Route {
    /// Returns whether the answer rests on the followers' promises.
    fn relies_on_promises(&self) -> bool {
        match self {
            Route::Now(proof) | Route::Behind(_, proof) => {
                matches!(proof, ReadProof::Lease(_) | ReadProof::Support)
            }
            Route::Confirm(..) => true,
            Route::ReadIndex | Route::Barrier(_) => false,
        }
    }
}

/// Returns whether a routed read is of a transaction, and has not passed this store's `max_ts`.
fn needs_barrier(request: &ReadRequest) -> bool {
    request.context.replica_read.is_some() && request.query.txn().is_some()
}

/// Sends the clients of a peer in quarantine elsewhere.
fn check_sound(state: &ViewState) -> Result<()> {
    if state.is_quarantined {
        Err(Error::NotLeader { region_id: state.region_id, leader: None })
    } else {
        Ok(())
    }
}

fn find_route(state: &ViewState, context: &RequestContext, now: Now, parts: &Parts) -> Result<Route> {
    check_sound(state)?;
    if let Some(read) = &context.replica_read
        && let Some(route) =
            find_own_route(state, context, read, parts.config.has_lease_reads.then_some(now.monotonic))?
    {
        return Ok(route);
    }
    let is_leader = state.leader.is_some_and(|leader| leader.id == state.peer.id);
    if !is_leader {
        let not_leader = Error::NotLeader { region_id: state.region_id, leader: state.leader };
        return if context.replica_read.is_some() { Ok(Route::ReadIndex) } else { Err(not_leader) };
    }
    let Some(region) = &state.region else { return Err(Error::NotInitialized(state.region_id)) };
    check_term_and_epoch(state.term, region, context)?;
    if state.is_frozen() {
        return Err(Error::ReadIndexNotReady(state.region_id));
    }
    let unapplied = (state.applied.index < state.commit_index).then_some(state.commit_index);
    let proven_by = |proof| unapplied.map_or(Route::Now(proof), |index| Route::Behind(index, proof));
    if parts.config.has_lease_reads
        && let Some(lease) = valid_lease(state, now, &parts.health)
    {
        return Ok(proven_by(ReadProof::Lease(lease.term)));
    }
    Ok(match state.supporters.as_ref().filter(|_| !state.is_changing()) {
        Some(supporters) if supporters.need_only(state.peer.store_id) => proven_by(ReadProof::Support),
        Some(supporters) if parts.version.get().has(Feature::Confirmations) => {
            Route::Confirm(Arc::clone(supporters), unapplied)
        }
        Some(_) | None => Route::ReadIndex,
    })
}

/// Returns the lease, if it allows a read at `now`.
pub(crate) fn valid_lease(state: &ViewState, now: Now, health: &OwnHealth) -> Option<LeaseView> {
    let lease = state.last_lease(&health.support)?;
    // If the monotonic clock missed time (a suspended machine), the wall clock has gained on it.
    let wall_gain_ms = u64::try_from(wall_lead_ms(now) - lease.wall_lead_ms).unwrap_or(0);
    let is_valid = now.monotonic < lease.until
        && wall_gain_ms <= LEASE_WALL_GAIN_MAX_MS
        && health.trusts_lease(lease.until)
        && lease.term == state.term
        && !state.is_changing();
    is_valid.then_some(lease)
}

/// Returns the region if a snapshot taken just before `now` can answer the read; `None`: the read needs a quorum after
/// all. `installing_to` is the view's value before that snapshot.
fn check_proof(
    state: &ViewState,
    read: &ConfirmedRead,
    installing_to: Index,
    now: Now,
    health: &OwnHealth,
) -> Result<Option<Arc<Region>>> {
    check_sound(state)?;
    // The neighbour that absorbs a frozen region may have taken writes that this data lacks.
    if state.is_installing() || state.installing_to != installing_to || state.is_frozen() {
        return Err(Error::ReadIndexNotReady(state.region_id));
    }
    let Some(region) = &state.region else { return Err(Error::NotInitialized(state.region_id)) };
    // The epoch once more: the descriptor may have changed while the read waited.
    let context = RequestContext { term: None, ..read.request.context };
    check_term_and_epoch(state.term, region, &context)?;
    let is_proven = match read.proof {
        ReadProof::Support | ReadProof::ReadIndex | ReadProof::Applied | ReadProof::Barrier => true,
        ReadProof::Lease(term) => valid_lease(state, now, health).is_some_and(|lease| lease.term == term),
    };
    Ok(is_proven.then(|| Arc::clone(region)))
}

impl Counters {
    fn of(&self, proof: ReadProof) -> &Counter {
        match proof {
            ReadProof::Lease(_) => &self.lease,
            ReadProof::Support => &self.support,
            ReadProof::ReadIndex => &self.read_index,
            ReadProof::Applied => &self.applied,
            ReadProof::Barrier => &self.follower,
        }
    }
}

/// An engine snapshot that serves all reads of a round.
///
/// Taking a snapshot for each read would cost too much, so the reads of a round share one. It may be ahead of the views,
/// because appliers write before they publish. A token must cover all that its answer shows, so its position comes from the
/// snapshot itself unless the region has nothing left to apply.
struct RoundSnapshot<'a> {
    snapshot: &'a Arc<dyn KvSnapshot>,
    without_waiting: Box<dyn KvSnapshot + 'a>,
    /// The region whose position was read last, since most reads of a round are of few regions.
    last: Option<(RegionId, LogPosition)>,
}

impl<'a> RoundSnapshot<'a> {
    fn new(snapshot: &'a Arc<dyn KvSnapshot>) -> RoundSnapshot<'a> {
        RoundSnapshot { snapshot, without_waiting: snapshot.without_waiting(), last: None }
    }

    /// Returns the expiries of a region's values. Its estimate is in the same batch as its data.
    fn expiries(&self, region_id: RegionId, time: RegionTime) -> Expiries {
        let state = ApplyState::read(region_id, |key| self.snapshot.get(key)).ok().flatten();
        state.map_or(Expiries::Any, |state| state.size.expiring.at(time.clock.max(time.present)))
    }

    /// Returns the state of a region that the snapshot shows. The indexes are those of the region's view after the
    /// snapshot was taken. `None`: it cannot be read, and the client must not rely on it.
    fn token(&mut self, region: &Region, applied: LogPosition, commit_index: Index) -> Option<Token> {
        // An entry is published as committed before it is applied, and as applied afterwards. So if the two indexes are
        // equal, the snapshot shows nothing behind them.
        if applied.index >= commit_index {
            return Some(Token::new(region, applied));
        }
        if let Some((_, position)) = self.last.filter(|(region_id, _)| *region_id == region.id) {
            return Some(Token::new(region, position));
        }
        let row = ApplyState::read(region.id, |key| self.snapshot.get(key));
        let position = row.ok()??.position;
        self.last = Some((region.id, position));
        Some(Token::new(region, position))
    }
}

#[cfg(test)]
mod tests {
    use types::{LogPosition, PeerId, PeerIdentity, PeerRole, StoreId, WallTime};

    use super::*;
    use types::Term;

    fn at(monotonic_ms: u64, wall_ms: u64) -> Now {
        Now { monotonic: Instant::from_millis(monotonic_ms), wall: WallTime(wall_ms) }
    }

    fn trusting() -> OwnHealth {
        OwnHealth::new(at(0, 1_000))
    }

    fn leader() -> ViewState {
        let peer = PeerIdentity { id: PeerId(1), store_id: StoreId(1), role: PeerRole::Voter };
        let mut state = ViewState::new(RegionId(2), peer);
        state.leader = Some(peer);
        state.term = Term(3);
        state.commit_index = Index(10);
        state.applied = LogPosition { index: Index(10), ..LogPosition::default() };
        state.lease =
            Some(LeaseView { term: Term(3), until: Instant::from_millis(400), wall_lead_ms: 1_000 });
        state
    }

    #[test]
    fn a_lease_ends_at_its_instant() {
        assert!(valid_lease(&leader(), at(399, 1_399), &trusting()).is_some());
        assert!(valid_lease(&leader(), at(400, 1_400), &trusting()).is_none());
    }

    #[test]
    fn a_wall_clock_that_gains_on_the_monotonic_one_refuses_the_lease() {
        assert!(valid_lease(&leader(), at(100, 1_150), &trusting()).is_some());
        assert!(valid_lease(&leader(), at(100, 1_151), &trusting()).is_none());
        assert!(
            valid_lease(&leader(), at(100, 500), &trusting()).is_some(),
            "a wall clock that falls behind says nothing"
        );
    }

    #[test]
    fn a_lease_is_trusted_if_it_rests_on_messages_made_since_the_clocks_missed_time() {
        let health = trusting();
        health.distrust_leases(Instant::from_millis(0));
        assert!(valid_lease(&leader(), at(1, 1_001), &health).is_none());
        let lease = LeaseView { term: Term(3), until: Instant::from_millis(401), wall_lead_ms: 1_000 };
        let state = ViewState { lease: Some(lease), ..leader() };
        assert!(valid_lease(&state, at(2, 1_002), &health).is_some());
    }

    #[test]
    fn a_lease_of_another_term_does_not_count() {
        let state = ViewState { term: Term(4), ..leader() };
        assert!(valid_lease(&state, at(1, 1_001), &trusting()).is_none());
    }

    fn confirmed() -> ConfirmedRead {
        let context = RequestContext { region_id: RegionId(2), ..RequestContext::default() };
        let query = types::Query::Get { key: bytes::Bytes::from_static(b"a") };
        let responder = crate::request::Responder::new(drop);
        let request = ReadRequest { context, query, responder };
        ConfirmedRead { request, arrived: Instant::ZERO, proof: ReadProof::ReadIndex }
    }

    /// The engine snapshot may show it half done, however done it is when the view is looked at.
    #[test]
    fn a_snapshot_that_was_put_in_place_around_the_engine_snapshot_is_noticed() {
        let region = types::Region {
            id: RegionId(2),
            range: types::KeyRange::ALL,
            epoch: types::Epoch::FIRST,
            peers: Vec::new(),
        };
        let state = ViewState { region: Some(Arc::new(region)), installing_to: Index(7), ..leader() };
        assert_eq!(
            check_proof(&state, &confirmed(), Index(7), at(1, 1_001), &trusting()),
            Ok(state.region.clone())
        );
        let refused = check_proof(&state, &confirmed(), Index(0), at(1, 1_001), &trusting());
        assert_eq!(refused, Err(Error::ReadIndexNotReady(RegionId(2))), "it was not there before");
        let state = ViewState { installing_to: Index(11), ..state };
        let refused = check_proof(&state, &confirmed(), Index(11), at(1, 1_001), &trusting());
        assert_eq!(refused, Err(Error::ReadIndexNotReady(RegionId(2))), "it is not there yet");
    }

    #[test]
    fn a_committed_change_of_peers_that_is_not_applied_blocks_the_lease() {
        let state = ViewState { lease_blocked_to: Index(11), ..leader() };
        assert!(valid_lease(&state, at(1, 1_001), &trusting()).is_none());
    }
}
