//! Sleep by agreement, for clusters below version 3 (docs/internals/life-of-a-sleep.md). Later ones have [`crate::lease`].
//!
//! Older binaries know no support, and a large cluster cannot afford heartbeats for all regions until its upgrade is
//! finalized. So an idle leader offers sleep, every other live peer agrees, and then all of them sleep under the heartbeats
//! of their stores. A leader sleeps only if a quorum has agreed to the same term and log, and a follower that wakes asks its
//! leader to wake too. Offers and requests to one store share their messages.
//!
//! A peer and a raft worker each hold this protocol in one field, `compat`. The worker changes it only through
//! [`Sleepers::step`], and otherwise only asks for its deadlines.

mod sleep;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use telemetry::names;
use types::{Incarnation, Instant, RegionId, StoreId};

use self::sleep::{
    AwakeTimes, SleepState, accept_sleep, end_sleep, leader_heard_at, may_offer_sleep, offer_sleep,
    on_agreed, on_store_back, settle_offer,
};
pub(crate) use self::sleep::{Sleep, wake_if_led_on};
use crate::{
    health::state::{other::OtherHealth, other_stores::OtherStores},
    lease::{DigestChanges, LeasePeer},
    limits::{OFFER_TIMEOUTS, SLEEP_ITEMS_MAX},
    message::{Lane, SleepDigest, SleepMessage, SleepOffer, Sleeper, StoreMessage},
    replica::{RoundOutput, Scope},
    shared::Shared,
};

/// A peer as this protocol sees it.
pub(crate) trait SleepPeer: LeasePeer {
    fn sleep(&self) -> &Sleep;
    fn sleep_mut(&mut self) -> &mut Sleep;
}

/// The events of a raft worker that concern this protocol.
pub(crate) enum Event<'a, 's, P> {
    Message(&'a mut Scope<'s, P>, StoreId, SleepMessage),
    /// The health of another store has changed.
    Health {
        scope: &'a mut Scope<'s, P>,
        store: StoreId,
        before: OtherHealth,
        is_restarted: bool,
    },
    /// The round begins to visit its peers.
    Collecting {
        shared: &'a Shared,
        awake_count: u32,
    },
    /// A peer is about to propose its writes.
    Visiting(&'a mut P),
    /// A peer has handed over its output.
    Visited(&'a mut P, &'a OtherStores, &'a Shared),
    /// The round has visited all its peers.
    Collected(&'a mut Scope<'s, P>),
    /// A peer leaves the worker.
    Retired(&'a P),
}

/// A raft worker's state for all its sleeping peers together.
#[derive(Default)]
pub(crate) struct Sleepers {
    /// The times for this round; none from cluster version 3 on.
    awake_times: Option<AwakeTimes>,
    /// Idle leaders that will offer sleep together.
    candidates: BTreeSet<RegionId>,
    /// The time of their offers.
    offer_at: Option<Instant>,
    /// The number of the last offer in this run.
    offer_count: u64,
    /// Followers that have woken and wait for a sign of their leader.
    wakes: BTreeMap<RegionId, WakeRequest>,
    /// The time at which the wake requests are repeated.
    wakes_at: Option<Instant>,
    /// Offers to other stores, sent at the end of the round.
    offers: BTreeMap<StoreId, Vec<SleepOffer>>,
    /// Offers of other stores in this round. They are answered after the round's peers have sent everything else.
    offered: Vec<(StoreId, Incarnation, Vec<SleepOffer>)>,
}

/// A follower's request that its leader wakes.
#[derive(Clone, Copy, Debug)]
struct WakeRequest {
    since: Instant,
    /// The time of the first message. A leader that has itself woken its followers sends a heartbeat before that.
    due: Instant,
}

impl Sleepers {
    /// Returns the time at which the worker has to send offers or wake requests.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        [self.offer_at, self.wakes_at].into_iter().flatten().min()
    }

    /// Returns the time at which a peer needs a round because of its sleep.
    pub(crate) fn deadline_of(&self, peer: &impl SleepPeer) -> Instant {
        self.awake_times.map_or(Instant::MAX, |times| sleep::deadline(peer, times))
    }

    /// Takes an event of the worker.
    #[inline]
    pub(crate) fn step(
        &mut self,
        now: Instant,
        digests: &mut DigestChanges,
        event: Event<'_, '_, impl SleepPeer>,
    ) {
        match event {
            Event::Message(scope, from, message) => self.on_sleep(scope, now, from, message),
            Event::Health { scope, store, before, is_restarted } => {
                on_sleepers_store(scope, now, store, before, is_restarted)
            }
            Event::Collecting { shared, awake_count } => {
                self.awake_times = AwakeTimes::among(awake_count, shared)
            }
            Event::Visiting(peer) => {
                // The version may have risen during a sleep. Only a leader that is awake asks to be fortified.
                if self.awake_times.is_none() && peer.is_leader() {
                    end_sleep(peer, now);
                }
            }
            Event::Visited(peer, others, shared) => {
                self.settle(now, shared.config.heartbeat_interval, peer, others, digests)
            }
            Event::Collected(scope) => self.settle_sleep(scope, digests, now),
            Event::Retired(peer) => digests.remove(peer.sleep()),
        }
    }

    /// Settles the sleep of a peer after its round: it may have fallen asleep, have woken, or be idle.
    fn settle(
        &mut self,
        now: Instant,
        heartbeat_interval: Duration,
        peer: &mut impl SleepPeer,
        others: &OtherStores,
        digests: &mut DigestChanges,
    ) {
        if peer.sleep().is_asleep() && peer.group().is_asleep() && peer.has_work() {
            peer.group_mut().wake(now);
        }
        match &peer.sleep().state {
            SleepState::Awake => {
                if self.awake_times.is_some_and(|times| may_offer_sleep(peer, now, times)) {
                    self.candidates.insert(peer.region_id());
                    self.offer_at.get_or_insert(now + heartbeat_interval);
                }
            }
            SleepState::Offered(_) => {
                if settle_offer(peer, now, |store| others.health_of(store)) {
                    digests.add(&peer.sleep().state);
                }
            }
            SleepState::Leading(_) | SleepState::Following(_) => {
                if !peer.group().is_asleep() {
                    digests.remove(peer.sleep());
                    if matches!(peer.sleep().state, SleepState::Following(_)) {
                        self.request_wake(now, heartbeat_interval, peer);
                    }
                    peer.sleep_mut().wake(now);
                }
            }
        }
    }

    /// Requests that the leader of a follower that has woken wakes as well, unless the leader sends heartbeats by
    /// itself. Without this request the follower would campaign against a leader that merely sleeps.
    fn request_wake(&mut self, now: Instant, heartbeat_interval: Duration, peer: &impl SleepPeer) {
        let due = if leader_heard_at(peer) >= now { now + 2 * heartbeat_interval } else { now };
        self.wakes.insert(peer.region_id(), WakeRequest { since: now, due });
        let at = self.wakes_at.get_or_insert(due);
        *at = due.min(*at);
    }

    fn offer(&mut self, scope: &mut Scope<'_, impl SleepPeer>, now: Instant, region_id: RegionId) {
        let until = now + OFFER_TIMEOUTS * scope.shared.config.election_timeout;
        let Some(peer) = scope.peers.get_mut(&region_id) else { return };
        self.offer_count += 1;
        let number = self.offer_count;
        for (store, offer) in offer_sleep(peer, number, until, |store| scope.others.health_of(store)) {
            self.offers.entry(store).or_default().push(offer);
        }
        scope.touch(region_id);
    }

    /// Answers the offers of other stores, and sends this worker's offers and wake requests. This comes after
    /// [`Sleepers::settle`] for all peers of the round, for a peer with pending messages does not sleep.
    fn settle_sleep(
        &mut self,
        scope: &mut Scope<'_, impl SleepPeer>,
        digests: &mut DigestChanges,
        now: Instant,
    ) {
        for (from, incarnation, offers) in std::mem::take(&mut self.offered) {
            on_offers(scope, digests, from, incarnation, &offers);
        }
        if self.offer_at.is_some_and(|at| at <= now) {
            self.offer_at = None;
            for region_id in std::mem::take(&mut self.candidates) {
                self.offer(scope, now, region_id);
            }
        }
        if self.wakes_at.is_some_and(|at| at <= now) {
            self.repeat_wake_requests(scope, now);
        }
        self.send_offers(scope);
    }

    fn send_offers(&mut self, scope: &mut Scope<'_, impl SleepPeer>) {
        let incarnation = scope.shared.ident.incarnation;
        for (store, offers) in std::mem::take(&mut self.offers) {
            for offers in offers.chunks(SLEEP_ITEMS_MAX) {
                let offers = offers.to_vec();
                tell(scope.out, store, SleepMessage::Offer { incarnation, offers });
            }
        }
    }

    /// Repeats the wake requests at the interval of heartbeats, until each leader has sent one.
    fn repeat_wake_requests(&mut self, scope: &mut Scope<'_, impl SleepPeer>, now: Instant) {
        let mut requests: BTreeMap<StoreId, Vec<Sleeper>> = BTreeMap::new();
        self.wakes.retain(|region_id, request| {
            let Some(peer) = scope.peers.get(region_id) else { return false };
            let Some(leader) = peer.leader_identity().filter(|leader| leader.id != peer.me().id) else {
                return false;
            };
            let is_live = scope.others.health_of(leader.store_id).is_live;
            if peer.group().is_asleep()
                || peer.group().is_fortifying()
                || leader_heard_at(peer) > request.since
                || !is_live
            {
                return false;
            }
            if request.due <= now {
                let sleeper = Sleeper { region_id: *region_id, term: peer.group().term() };
                requests.entry(leader.store_id).or_default().push(sleeper);
            }
            true
        });
        let next = self.wakes.values().map(|request| request.due).min();
        self.wakes_at = next.map(|due| due.max(now + scope.shared.config.heartbeat_interval));
        for (store, requests) in requests {
            for requests in requests.chunks(SLEEP_ITEMS_MAX) {
                tell(scope.out, store, SleepMessage::Wake(requests.to_vec()));
            }
        }
    }

    /// Takes another store's message about sleeping regions.
    fn on_sleep(
        &mut self,
        scope: &mut Scope<'_, impl SleepPeer>,
        now: Instant,
        from: StoreId,
        message: SleepMessage,
    ) {
        match message {
            SleepMessage::Offer { incarnation, offers } => {
                self.offered.push((from, incarnation, offers));
            }
            SleepMessage::Agreed { leader_incarnation, follower_incarnation, offers } => {
                let is_of_these_runs = leader_incarnation == scope.shared.ident.incarnation
                    && follower_incarnation == scope.others.health_of(from).incarnation;
                if is_of_these_runs {
                    for offer in &offers {
                        scope.with_peer(offer.region_id, |peer| on_agreed(peer, from, offer));
                    }
                }
            }
            SleepMessage::Wake(requests) => on_wake(scope, now, from, requests),
            SleepMessage::NotLed(sleepers) => {
                sleepers.into_iter().for_each(|sleeper| on_not_led(scope, now, from, sleeper));
            }
            // The comparison serves both protocols, and belongs to the leases.
            SleepMessage::Sleepers(_) | SleepMessage::Digest(_) | SleepMessage::Compare => {}
        }
    }
}

/// Answers the offers of a store whose peers lead.
fn on_offers(
    scope: &mut Scope<'_, impl SleepPeer>,
    digests: &mut DigestChanges,
    from: StoreId,
    incarnation: Incarnation,
    offers: &[SleepOffer],
) {
    // A follower relies on the store of its leader, so that store must be live, and the offer from its present run.
    let health = scope.others.health_of(from);
    if !health.is_live || health.incarnation != incarnation {
        return;
    }
    let mut agreed = Vec::new();
    for offer in offers {
        let Some(peer) = scope.peers.get_mut(&offer.region_id) else { continue };
        let was_asleep = peer.sleep().is_asleep();
        if accept_sleep(peer, from, incarnation, offer) {
            agreed.push(*offer);
            if !was_asleep {
                digests.add(&peer.sleep().state);
                scope.touch(offer.region_id);
            }
        }
    }
    if !agreed.is_empty() {
        let follower_incarnation = scope.shared.ident.incarnation;
        let answer =
            SleepMessage::Agreed { leader_incarnation: incarnation, follower_incarnation, offers: agreed };
        tell(scope.out, from, answer);
    }
}

/// Wakes leaders whose followers on another store are awake.
fn on_wake(scope: &mut Scope<'_, impl SleepPeer>, now: Instant, from: StoreId, requests: Vec<Sleeper>) {
    let mut not_led = Vec::new();
    for request in requests {
        match scope.peers.get_mut(&request.region_id) {
            Some(peer) if peer.is_leader() && peer.group().term() == request.term => {
                end_sleep(peer, now);
                scope.touch(request.region_id);
            }
            Some(_) | None => not_led.push(request),
        }
    }
    if !not_led.is_empty() {
        tell(scope.out, from, SleepMessage::NotLed(not_led));
    }
}

/// Lets a region elect a leader: the store that this peer took for the leader's does not lead it.
fn on_not_led(scope: &mut Scope<'_, impl SleepPeer>, now: Instant, from: StoreId, sleeper: Sleeper) {
    let Some(peer) = scope.peers.get_mut(&sleeper.region_id) else { return };
    let is_led_there = peer.leader_identity().is_some_and(|leader| leader.store_id == from);
    if is_led_there && !peer.is_leader() && peer.group().term() == sleeper.term {
        peer.group_mut().suspect_leader(now);
        scope.touch(sleeper.region_id);
    }
}

/// Wakes the leaders that a returned store concerns, and makes those step down that no quorum of stores confirms any more.
fn on_sleepers_store(
    scope: &mut Scope<'_, impl SleepPeer>,
    now: Instant,
    store: StoreId,
    before: OtherHealth,
    is_restarted: bool,
) {
    let health = scope.others.health_of(store);
    if health.is_live && (is_restarted || !before.is_live) {
        scope.for_each_peer(|peer| on_store_back(peer, now, store, is_restarted));
    }
    if before.confirms() && !health.confirms() {
        for peer in scope.peers.values_mut() {
            if matches!(peer.sleep().state, SleepState::Leading(_)) && !peer.has_quorum_of(scope.others) {
                peer.group_mut().quorum_lost(now);
                peer.touch(scope.touched);
            }
        }
    }
}

impl DigestChanges {
    /// Counts a peer that has fallen asleep.
    fn add(&mut self, state: &SleepState) {
        metrics::counter!(names::SLEEPS).increment(1);
        metrics::gauge!(names::SLEEPING_PEERS).increment(1.0);
        self.count(state, SleepDigest::add);
    }

    /// Uncounts a peer that has woken or ended.
    fn remove(&mut self, sleep: &Sleep) {
        if sleep.is_asleep() {
            metrics::counter!(names::WAKES).increment(1);
            metrics::gauge!(names::SLEEPING_PEERS).decrement(1.0);
            self.count(&sleep.state, SleepDigest::remove);
        }
    }

    fn count(&mut self, state: &SleepState, count: impl Fn(&mut SleepDigest, Sleeper)) {
        match state {
            SleepState::Leading(asleep) => {
                for store in &asleep.agreed {
                    count(&mut self.of(*store).leading, asleep.sleeper);
                }
            }
            SleepState::Following(asleep) => {
                let change = self.of(asleep.leader_store);
                count(&mut change.following, asleep.sleeper);
            }
            SleepState::Awake | SleepState::Offered(_) => {}
        }
    }
}

fn tell(out: &mut RoundOutput, store: StoreId, message: SleepMessage) {
    out.messages.push(store, Lane::Liveness, StoreMessage::Sleep(message));
}
