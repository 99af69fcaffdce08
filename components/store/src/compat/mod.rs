//! Sleep by agreement, for clusters below version 3 (docs/internals/life-of-a-sleep.md). Later ones have [`super::support`].
//!
//! The leader offers sleep, every other peer agrees, and then all of them sleep under the heartbeats of their stores. This file
//! has a raft worker's part, and `peer/sleep.rs` a peer's. No other file makes an offer, agrees to one, or sends a wake list.
//!
//! The worker sends one message to each other store in a round, whatever the number of regions.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use telemetry::names;
use types::{Incarnation, Instant, RegionId, StoreId};

use super::support::DigestChanges;
use crate::{
    health::other::OtherHealth,
    limits::{OFFER_TIMEOUTS, SLEEP_ITEMS_MAX},
    message::{Lane, SleepDigest, SleepMessage, SleepOffer, Sleeper, StoreMessage},
    peer::{
        Peer,
        other_stores::OtherStores,
        sleep::{AwakeTimes, Sleep, SleepState},
    },
    round::RaftWorker,
};

/// A raft worker's state for all its sleeping peers together.
#[derive(Default)]
pub(crate) struct Sleepers {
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

    /// Settles the sleep of a peer after its round: it may have fallen asleep, have woken, or be idle.
    pub(crate) fn settle(
        &mut self,
        now: Instant,
        heartbeat_interval: Duration,
        awake_times: Option<AwakeTimes>,
        peer: &mut Peer,
        others: &OtherStores,
        digests: &mut DigestChanges,
    ) {
        if peer.sleep.is_asleep() && peer.group.is_asleep() && peer.has_work() {
            peer.group.wake(now);
        }
        match &peer.sleep.state {
            SleepState::Awake => {
                if awake_times.is_some_and(|times| peer.may_offer_sleep(now, times)) {
                    self.candidates.insert(peer.region_id);
                    self.offer_at.get_or_insert(now + heartbeat_interval);
                }
            }
            SleepState::Offered(_) => {
                if peer.settle_offer(now, |store| others.health_of(store)) {
                    digests.add(&peer.sleep.state);
                }
            }
            SleepState::Leading(_) | SleepState::Following(_) => {
                if !peer.group.is_asleep() {
                    digests.remove(&peer.sleep);
                    if matches!(peer.sleep.state, SleepState::Following(_)) {
                        self.request_wake(now, heartbeat_interval, peer);
                    }
                    peer.sleep.wake(now);
                }
            }
        }
    }

    /// Requests that the leader of a follower that has woken wakes as well, unless the leader sends heartbeats by
    /// itself. Without this request the follower would campaign against a leader that merely sleeps.
    fn request_wake(&mut self, now: Instant, heartbeat_interval: Duration, peer: &Peer) {
        let due = if peer.leader_heard_at() >= now { now + 2 * heartbeat_interval } else { now };
        self.wakes.insert(peer.region_id, WakeRequest { since: now, due });
        let at = self.wakes_at.get_or_insert(due);
        *at = due.min(*at);
    }
}

impl RaftWorker {
    fn offer(&mut self, now: Instant, region_id: RegionId) {
        let until = now + OFFER_TIMEOUTS * self.shared.config.election_timeout;
        let Some(peer) = self.peers.get_mut(&region_id) else { return };
        self.sleepers.offer_count += 1;
        let number = self.sleepers.offer_count;
        for (store, offer) in peer.offer_sleep(number, until, |store| self.others.health_of(store)) {
            self.sleepers.offers.entry(store).or_default().push(offer);
        }
        self.touch(region_id);
    }

    /// Answers the offers of other stores, and sends this worker's offers and wake requests. This comes after
    /// [`Sleepers::settle`] for all peers of the round, for a peer with pending messages does not sleep.
    pub(crate) fn settle_sleep(&mut self, now: Instant) {
        for (from, incarnation, offers) in std::mem::take(&mut self.sleepers.offered) {
            self.on_offers(from, incarnation, &offers);
        }
        if self.sleepers.offer_at.is_some_and(|at| at <= now) {
            self.sleepers.offer_at = None;
            for region_id in std::mem::take(&mut self.sleepers.candidates) {
                self.offer(now, region_id);
            }
        }
        if self.sleepers.wakes_at.is_some_and(|at| at <= now) {
            self.repeat_wake_requests(now);
        }
        self.send_offers();
    }

    fn send_offers(&mut self) {
        let incarnation = self.shared.ident.incarnation;
        for (store, offers) in std::mem::take(&mut self.sleepers.offers) {
            for offers in offers.chunks(SLEEP_ITEMS_MAX) {
                let offers = offers.to_vec();
                self.tell(store, SleepMessage::Offer { incarnation, offers });
            }
        }
    }

    /// Repeats the wake requests at the interval of heartbeats, until each leader has sent one.
    fn repeat_wake_requests(&mut self, now: Instant) {
        let mut requests: BTreeMap<StoreId, Vec<Sleeper>> = BTreeMap::new();
        let (peers, sleepers) = (&self.peers, &mut self.sleepers);

        sleepers.wakes.retain(|region_id, request| {
            let Some(peer) = peers.get(region_id) else { return false };
            let Some(leader) = peer.leader_identity().filter(|leader| leader.id != peer.me.id) else {
                return false;
            };
            let is_live = self.others.health_of(leader.store_id).is_live;
            if peer.group.is_asleep()
                || peer.group.is_fortifying()
                || peer.leader_heard_at() > request.since
                || !is_live
            {
                return false;
            }
            if request.due <= now {
                let sleeper = Sleeper { region_id: *region_id, term: peer.group.term() };
                requests.entry(leader.store_id).or_default().push(sleeper);
            }
            true
        });
        let next = sleepers.wakes.values().map(|request| request.due).min();
        sleepers.wakes_at = next.map(|due| due.max(now + self.shared.config.heartbeat_interval));
        for (store, requests) in requests {
            for requests in requests.chunks(SLEEP_ITEMS_MAX) {
                self.tell(store, SleepMessage::Wake(requests.to_vec()));
            }
        }
    }

    fn tell(&mut self, store: StoreId, message: SleepMessage) {
        self.out.messages.push(store, Lane::Liveness, StoreMessage::Sleep(message));
    }

    /// Takes another store's message about sleeping regions.
    pub(crate) fn on_sleep(&mut self, now: Instant, from: StoreId, message: SleepMessage) {
        match message {
            SleepMessage::Offer { incarnation, offers } => {
                self.sleepers.offered.push((from, incarnation, offers));
            }
            SleepMessage::Agreed { leader_incarnation, follower_incarnation, offers } => {
                let is_of_these_runs = leader_incarnation == self.shared.ident.incarnation
                    && follower_incarnation == self.others.health_of(from).incarnation;
                if is_of_these_runs {
                    offers.iter().for_each(|offer| self.on_agreed(from, offer));
                }
            }
            SleepMessage::Wake(requests) => self.on_wake(now, from, requests),
            SleepMessage::NotLed(sleepers) => {
                sleepers.into_iter().for_each(|sleeper| self.on_not_led(now, from, sleeper));
            }
            SleepMessage::Sleepers(list) => self.on_list(now, from, &list),
            SleepMessage::Digest(_) | SleepMessage::Compare => {}
        }
    }

    /// Answers the offers of a store whose peers lead.
    fn on_offers(&mut self, from: StoreId, incarnation: Incarnation, offers: &[SleepOffer]) {
        // A follower relies on the store of its leader, so that store must be live, and the offer from its present run.
        let health = self.others.health_of(from);
        if !health.is_live || health.incarnation != incarnation {
            return;
        }
        let mut agreed = Vec::new();
        for offer in offers {
            let Some(peer) = self.peers.get_mut(&offer.region_id) else { continue };
            let was_asleep = peer.sleep.is_asleep();
            if peer.accept_sleep(from, incarnation, offer) {
                agreed.push(*offer);
                if !was_asleep {
                    self.support.digests.add(&peer.sleep.state);
                    self.touch(offer.region_id);
                }
            }
        }
        if !agreed.is_empty() {
            let follower_incarnation = self.shared.ident.incarnation;
            let answer = SleepMessage::Agreed {
                leader_incarnation: incarnation,
                follower_incarnation,
                offers: agreed,
            };
            self.tell(from, answer);
        }
    }

    fn on_agreed(&mut self, from: StoreId, offer: &SleepOffer) {
        if let Some(peer) = self.peers.get_mut(&offer.region_id) {
            peer.on_agreed(from, offer);
            self.touch(offer.region_id);
        }
    }

    /// Wakes leaders whose followers on another store are awake.
    fn on_wake(&mut self, now: Instant, from: StoreId, requests: Vec<Sleeper>) {
        let mut not_led = Vec::new();
        for request in requests {
            match self.peers.get_mut(&request.region_id) {
                Some(peer) if peer.is_leader() && peer.group.term() == request.term => {
                    peer.end_sleep(now);
                    self.touch(request.region_id);
                }
                Some(_) | None => not_led.push(request),
            }
        }
        if !not_led.is_empty() {
            self.tell(from, SleepMessage::NotLed(not_led));
        }
    }

    /// Lets a region elect a leader: the store that this peer took for the leader's does not lead it.
    fn on_not_led(&mut self, now: Instant, from: StoreId, sleeper: Sleeper) {
        let Some(peer) = self.peers.get_mut(&sleeper.region_id) else { return };
        let is_led_there = peer.leader_identity().is_some_and(|leader| leader.store_id == from);
        if is_led_there && !peer.is_leader() && peer.group.term() == sleeper.term {
            peer.group.suspect_leader(now);
            self.touch(sleeper.region_id);
        }
    }

    /// Wakes the leaders that a returned store concerns, and makes those step down that no quorum of stores confirms any more.
    pub(crate) fn on_sleepers_store(
        &mut self,
        now: Instant,
        store: StoreId,
        before: OtherHealth,
        is_restarted: bool,
    ) {
        let health = self.others.health_of(store);
        if health.is_live && (is_restarted || !before.is_live) {
            self.for_each_peer(|peer| peer.on_store_back(now, store, is_restarted));
        }
        if before.confirms() && !health.confirms() {
            for peer in self.peers.values_mut() {
                if matches!(peer.sleep.state, SleepState::Leading(_)) && !peer.has_quorum_of(&self.others) {
                    peer.group.quorum_lost(now);
                    peer.touch(&mut self.touched);
                }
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
    pub(crate) fn remove(&mut self, sleep: &Sleep) {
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
