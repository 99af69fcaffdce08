//! The sleep of one peer (docs/internals/life-of-a-sleep.md): its offer or its agreement, and the time of the next offer.

use std::time::Duration;

use raft::SleepContract;
use types::{Incarnation, Instant, PeerId, StoreId, Term};

use crate::{
    config::Config,
    health::other::OtherHealth,
    limits::{AWAKE_MIN, AWAKE_PEERS_AMPLE, OFFER_RETRY_MAX, OFFER_RETRY_MIN},
    message::{SleepOffer, Sleeper},
    peer::Peer,
};

/// The sleep of a peer.
#[derive(Debug)]
pub(crate) struct Sleep {
    pub(crate) state: SleepState,
    /// Absent while the peer sleeps.
    times: Option<Box<Times>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Times {
    /// The time of the region's last request.
    requested_at: Instant,
    /// The last time at which the peer woke or changed its role. The cause may not be over, so the peer stays awake for
    /// a while.
    roused_at: Instant,
    /// The earliest time of the next offer, after a failed one.
    next_offer: Instant,
    /// Failed offers in a row.
    failed_count: u32,
    /// The time of the last message of a leader that is not about to sleep.
    leader_heard_at: Instant,
}

/// The state of a peer's sleep.
#[derive(Debug)]
pub(crate) enum SleepState {
    Awake,
    /// The peer leads, has offered sleep, and sends heartbeats until all peers have agreed.
    Offered(Box<Offered>),
    /// The peer sleeps, and leads.
    Leading(Box<LeadingSleep>),
    /// The peer sleeps, and follows.
    Following(Box<FollowingSleep>),
}

/// An offer that waits for agreements.
#[derive(Debug)]
pub(crate) struct Offered {
    number: u64,
    contract: SleepContract,
    /// The peers that have to agree.
    expected: Vec<(PeerId, StoreId)>,
    /// The peers that have agreed.
    agreed: Vec<(PeerId, StoreId)>,
    /// Stores that are down, and so cannot agree.
    absent: Vec<StoreId>,
    /// The time at which the offer is withdrawn.
    until: Instant,
}

/// The agreements on which a sleeping leader relies.
#[derive(Debug)]
pub(crate) struct LeadingSleep {
    pub(crate) sleeper: Sleeper,
    pub(crate) agreed: Box<[StoreId]>,
    /// Stores that were down, whose peers may lack entries: the leader wakes when one of them is back.
    pub(super) absent: Box<[StoreId]>,
}

/// The agreement on which a sleeping follower relies.
#[derive(Debug)]
pub(crate) struct FollowingSleep {
    pub(crate) sleeper: Sleeper,
    pub(crate) leader_store: StoreId,
    /// The run of that store in which it leads.
    pub(super) incarnation: Incarnation,
}

impl Sleep {
    /// Returns the state of a peer that begins or is loaded. Neither counts as a request.
    pub(crate) fn new(now: Instant) -> Sleep {
        Sleep {
            state: SleepState::Awake,
            times: Some(Box::new(Times { roused_at: now, ..Times::default() })),
        }
    }

    pub(crate) fn shrink(&mut self) {
        self.times = None;
    }

    fn times(&self) -> Times {
        self.times.as_deref().copied().unwrap_or_default()
    }

    fn times_mut(&mut self) -> &mut Times {
        self.times.get_or_insert_default()
    }

    /// Notes a request for the region, which keeps it awake.
    pub(crate) fn note_request(&mut self, now: Instant) {
        self.times_mut().requested_at = now;
        self.times_mut().failed_count = 0;
    }

    /// Notes a message of a leader that is not about to sleep.
    pub(crate) fn note_leader(&mut self, now: Instant) {
        self.times_mut().leader_heard_at = now;
    }

    /// Returns the stores that were down when this leader fell asleep; `None` if it is awake or follows.
    pub(crate) fn absent_stores(&self) -> Option<&[StoreId]> {
        match &self.state {
            SleepState::Leading(asleep) => Some(&asleep.absent),
            SleepState::Awake | SleepState::Offered(_) | SleepState::Following(_) => None,
        }
    }

    /// Returns the term in which this leader sleeps by the agreement of a store.
    pub(crate) fn agreed_by(&self, store: StoreId) -> Option<Term> {
        let SleepState::Leading(asleep) = &self.state else { return None };
        asleep.agreed.contains(&store).then_some(asleep.sleeper.term)
    }

    /// Notes that the peer has woken.
    pub(crate) fn wake(&mut self, now: Instant) {
        self.state = SleepState::Awake;
        self.stay_awake(now);
    }

    /// Notes that the peer has another role, which keeps it awake for a while.
    pub(crate) fn stay_awake(&mut self, now: Instant) {
        self.times_mut().roused_at = now;
    }

    pub(crate) fn is_asleep(&self) -> bool {
        matches!(self.state, SleepState::Leading(_) | SleepState::Following(_))
    }

    /// Ends a failed offer, and delays the next one.
    fn fail(&mut self, now: Instant) {
        metrics::counter!(telemetry::names::SLEEP_OFFERS_FAILED).increment(1);
        let wait = OFFER_RETRY_MIN * 2_u32.saturating_pow(self.times().failed_count.min(8));
        self.times_mut().failed_count += 1;
        self.state = SleepState::Awake;
        self.times_mut().next_offer = now + wait.min(OFFER_RETRY_MAX);
    }

    /// Returns the earliest time of an offer.
    fn due(&self, awake_times: AwakeTimes) -> Instant {
        let unasked = self.times().requested_at + awake_times.without_request;
        unasked.max(self.times().roused_at + awake_times.once_roused).max(self.times().next_offer)
    }
}

/// The times for which an idle region stays awake.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AwakeTimes {
    /// After the last request.
    without_request: Duration,
    /// After it woke, or got another leader.
    once_roused: Duration,
}

impl AwakeTimes {
    /// Returns the times for a worker with this number of awake peers.
    pub(crate) fn among(awake: u32, config: &Config) -> AwakeTimes {
        let shorten = |time: Duration, min: Duration| {
            if awake <= AWAKE_PEERS_AMPLE {
                return time;
            }
            (time.saturating_mul(AWAKE_PEERS_AMPLE) / awake).max(min.min(time))
        };
        let once_roused = shorten(AWAKE_MIN, 2 * config.heartbeat_interval);
        AwakeTimes { without_request: shorten(config.sleep_after, once_roused), once_roused }
    }
}

impl LeadingSleep {
    fn ends_with_return_of(&self, store: StoreId, is_restarted: bool) -> bool {
        self.absent.contains(&store) || (is_restarted && self.agreed.contains(&store))
    }
}

impl Offered {
    /// Returns whether the return of a store, which may have restarted, makes the offer void.
    fn ends_with_return_of(&self, store: StoreId, is_restarted: bool) -> bool {
        self.absent.contains(&store)
            || (is_restarted && self.expected.iter().any(|(_, other)| *other == store))
    }

    fn is_complete(&self) -> bool {
        self.expected.len() == self.agreed.len()
    }
}

impl Peer {
    /// Returns the time at which this peer needs a round because of its sleep.
    pub(crate) fn sleep_deadline(&self, awake_times: AwakeTimes) -> Instant {
        match &self.sleep.state {
            SleepState::Awake if self.is_leader() => self.sleep.due(awake_times),
            SleepState::Offered(offered) => offered.until,
            SleepState::Awake | SleepState::Leading(_) | SleepState::Following(_) => Instant::MAX,
        }
    }

    /// Returns whether this leader may offer sleep: it has been idle for long enough. After `true`, the next offer has
    /// to wait.
    pub(crate) fn may_offer_sleep(&mut self, now: Instant, awake_times: AwakeTimes) -> bool {
        let is_awake_leader = matches!(self.sleep.state, SleepState::Awake) && self.is_leader();
        if !is_awake_leader || now < self.sleep.due(awake_times) {
            return false;
        }
        if self.view.update(|view| std::mem::take(&mut view.was_read)) {
            self.sleep.note_request(now);
            return false;
        }
        self.sleep.times_mut().next_offer = now + OFFER_RETRY_MIN;
        true
    }

    /// Offers sleep. Returns the offers for the other stores, which are void at `until` unless all of them have agreed.
    pub(crate) fn offer_sleep(
        &mut self,
        number: u64,
        until: Instant,
        health_of: impl Fn(StoreId) -> OtherHealth,
    ) -> Vec<(StoreId, SleepOffer)> {
        if !matches!(self.sleep.state, SleepState::Awake) {
            return Vec::new();
        }
        let Some(offered) = self.contract(number, until, health_of) else { return Vec::new() };
        let contract = offered.contract;
        let offer_of = |(follower, store): &(PeerId, StoreId)| {
            let offer = SleepOffer {
                region_id: self.region_id,
                leader: self.me.id,
                follower: *follower,
                term: contract.term,
                last_index: contract.last_index,
                number,
            };
            (*store, offer)
        };
        let offers = offered.expected.iter().map(offer_of).collect();
        self.sleep.state = SleepState::Offered(Box::new(offered));
        self.group.offer_sleep(contract);
        offers
    }

    /// Returns the agreements that this leader's region needs to sleep; `None`: it cannot sleep now.
    fn contract(
        &self,
        number: u64,
        until: Instant,
        health_of: impl Fn(StoreId) -> OtherHealth,
    ) -> Option<Offered> {
        if !self.is_leader() || self.has_work() {
            return None;
        }
        let others = self.group.configuration().peers().into_iter().filter(|id| *id != self.me.id);
        let others: Option<Vec<_>> = others.map(|id| self.find_store(id).map(|store| (id, store))).collect();
        let others = others?;
        let is_down = |store: StoreId| !health_of(store).is_live;
        // A live store that does not hear this one would not agree.
        if others.iter().any(|(_, store)| health_of(*store).is_live && !health_of(*store).is_confirming) {
            return None;
        }
        let store_of = |id: PeerId| others.iter().find(|(peer, _)| *peer == id).map(|(_, store)| *store);
        let contract = self.group.sleep_contract(|id| store_of(id).is_none_or(is_down)).ok()?;
        let (down, expected): (Vec<_>, Vec<_>) =
            others.iter().copied().partition(|(_, store)| is_down(*store));
        let absent = down.into_iter().map(|(_, store)| store).collect();
        Some(Offered { number, contract, expected, agreed: Vec::new(), absent, until })
    }

    fn withdraw_offer(&mut self, now: Instant) {
        self.group.withdraw_sleep();
        self.sleep.fail(now);
    }

    /// Takes the agreement of another store's peer, which sleeps from now on.
    pub(crate) fn on_agreed(&mut self, from: StoreId, offer: &SleepOffer) {
        let SleepState::Offered(offered) = &mut self.sleep.state else { return };
        let agreed = (offer.follower, from);
        // Equal terms and logs are not enough: a peer that agreed to an earlier offer may have woken since.
        if offer.leader == self.me.id
            && offer.number == offered.number
            && offered.expected.contains(&agreed)
            && !offered.agreed.contains(&agreed)
        {
            offered.agreed.push(agreed);
        }
    }

    /// Ends the pending offer if all peers have agreed or its time is over. Returns whether this leader sleeps now.
    pub(crate) fn settle_offer(&mut self, now: Instant, health_of: impl Fn(StoreId) -> OtherHealth) -> bool {
        let SleepState::Offered(offered) = &self.sleep.state else { return false };
        let is_unchanged = self.is_leader()
            && !self.has_work()
            && self.group.sleep_contract(|id| !offered.expected.iter().any(|(peer, _)| *peer == id))
                == Ok(offered.contract);
        // A store that went down after its agreement has lost it.
        let is_kept = offered.expected.iter().all(|(_, store)| health_of(*store).is_live);
        if !is_unchanged || !is_kept || now >= offered.until {
            self.withdraw_offer(now);
            return false;
        }
        if !offered.is_complete() {
            return false;
        }
        let has_quorum = raft::quorum::joint(self.group.configuration(), |id| {
            id == self.me.id || offered.agreed.iter().any(|(peer, _)| *peer == id)
        });
        let contract = offered.contract;
        let sleeper = Sleeper { region_id: self.region_id, term: contract.term };
        let agreed = offered.agreed.iter().map(|(_, store)| *store).collect();
        let absent = offered.absent.iter().copied().collect();
        if !has_quorum || self.group.sleep(contract).is_err() {
            self.withdraw_offer(now);
            return false;
        }
        self.shrink();
        self.sleep.state = SleepState::Leading(Box::new(LeadingSleep { sleeper, agreed, absent }));

        true
    }

    /// Accepts the offer of a leader on another store, if this peer has the same term and log. Returns whether this
    /// peer sleeps.
    pub(crate) fn accept_sleep(
        &mut self,
        from: StoreId,
        incarnation: Incarnation,
        offer: &SleepOffer,
    ) -> bool {
        let contract = SleepContract { term: offer.term, last_index: offer.last_index };
        let is_for_me = offer.follower == self.me.id
            && self.group.leader() == Some(offer.leader)
            && self.find_store(offer.leader) == Some(from);
        if !is_for_me || self.is_leader() || self.group.is_fortifying() || self.has_work() {
            return false;
        }
        if let SleepState::Following(asleep) = &self.sleep.state {
            // The leader repeats its offer if the agreement was lost.
            let own = SleepContract { term: asleep.sleeper.term, last_index: self.group.last().index };
            return self.group.is_asleep() && asleep.incarnation == incarnation && own == contract;
        }
        if self.group.sleep(contract).is_err() {
            return false;
        }
        let sleeper = Sleeper { region_id: self.region_id, term: contract.term };
        let asleep = FollowingSleep { sleeper, leader_store: from, incarnation };
        self.shrink();
        self.sleep.state = SleepState::Following(Box::new(asleep));
        true
    }

    /// Returns the time of the last message of a leader that is not about to sleep.
    pub(crate) fn leader_heard_at(&self) -> Instant {
        self.sleep.times().leader_heard_at
    }

    /// Wakes this leader, or withdraws its offer, if it concerns a store that has returned: the peer there may lack
    /// entries, or has forgotten its agreement in a restart. Returns whether it does.
    pub(crate) fn on_store_back(&mut self, now: Instant, store: StoreId, is_restarted: bool) -> bool {
        let is_concerned = match &self.sleep.state {
            SleepState::Leading(asleep) => asleep.ends_with_return_of(store, is_restarted),
            SleepState::Offered(offered) => offered.ends_with_return_of(store, is_restarted),
            SleepState::Awake | SleepState::Following(_) => false,
        };
        if is_concerned {
            self.end_sleep(now);
        }
        is_concerned
    }

    /// Wakes a follower that sleeps without its leader on this store. Returns whether it has.
    pub(crate) fn wake_if_led_on(&mut self, now: Instant, store: StoreId) -> bool {
        let is_led_there =
            matches!(&self.sleep.state, SleepState::Following(asleep) if asleep.leader_store == store);
        if is_led_there {
            tracing::info!(
                region = self.region_id.0,
                store = store.0,
                "wake a follower: its leader does not sleep on the store that the follower relies on"
            );
            self.group.wake(now);
        }
        is_led_there
    }

    /// Wakes this leader, or withdraws its offer.
    pub(crate) fn end_sleep(&mut self, now: Instant) {
        if self.group.is_asleep() {
            self.group.wake(now);
        } else if matches!(self.sleep.state, SleepState::Offered(_)) {
            self.withdraw_offer(now);
        }
    }
}
