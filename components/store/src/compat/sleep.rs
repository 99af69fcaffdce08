//! The sleep of one peer (docs/internals/life-of-a-sleep.md): its offer or its agreement, and the time of the next offer.
//!
//! Agreements arrive late, and the region may have changed since the offer. So each offer has a number, and is withdrawn as
//! soon as the log, the leadership or the set of live stores no longer fits it. After each round, a peer sleeps exactly if
//! its Raft group does.

use std::time::Duration;

use raft::SleepContract;
use types::{Feature, Incarnation, Instant, PeerId, StoreId, Term};

use super::SleepPeer;
use crate::{
    health::state::other::OtherHealth,
    limits::{AWAKE_MIN, AWAKE_PEERS_AMPLE, OFFER_RETRY_MAX, OFFER_RETRY_MIN},
    message::{SleepOffer, Sleeper},
    shared::Shared,
};

/// The sleep of a peer.
#[derive(Debug)]
pub(crate) struct Sleep {
    pub(super) state: SleepState,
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
pub(super) struct AwakeTimes {
    /// After the last request.
    without_request: Duration,
    /// After it woke, or got another leader.
    once_roused: Duration,
}

impl AwakeTimes {
    /// Returns the times for a worker with this number of awake peers: as configured while they are few, and less the more there are.
    /// An awake region pays as much for every heartbeat as for falling asleep, and waking delays no request. From cluster version 3
    /// on there are none, because no leader offers sleep.
    pub(super) fn among(awake: u32, shared: &Shared) -> Option<AwakeTimes> {
        if shared.version.get().has(Feature::Support) {
            return None;
        }
        let config = &shared.config;
        let shorten = |time: Duration, min: Duration| {
            if awake <= AWAKE_PEERS_AMPLE {
                return time;
            }
            (time.saturating_mul(AWAKE_PEERS_AMPLE) / awake).max(min.min(time))
        };
        let once_roused = shorten(AWAKE_MIN, 2 * config.heartbeat_interval);
        Some(AwakeTimes { without_request: shorten(config.sleep_after, once_roused), once_roused })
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

/// Returns the time at which this peer needs a round because of its sleep.
pub(super) fn deadline(peer: &impl SleepPeer, awake_times: AwakeTimes) -> Instant {
    match &peer.sleep().state {
        SleepState::Awake if peer.is_leader() => peer.sleep().due(awake_times),
        SleepState::Offered(offered) => offered.until,
        SleepState::Awake | SleepState::Leading(_) | SleepState::Following(_) => Instant::MAX,
    }
}

/// Returns whether this leader may offer sleep: it has been idle for long enough. After `true`, the next offer has
/// to wait.
pub(super) fn may_offer_sleep(peer: &mut impl SleepPeer, now: Instant, awake_times: AwakeTimes) -> bool {
    let is_awake_leader = matches!(peer.sleep().state, SleepState::Awake) && peer.is_leader();
    if !is_awake_leader || now < peer.sleep().due(awake_times) {
        return false;
    }
    if peer.view().update(|view| std::mem::take(&mut view.was_read)) {
        peer.sleep_mut().note_request(now);
        return false;
    }
    peer.sleep_mut().times_mut().next_offer = now + OFFER_RETRY_MIN;
    true
}

/// Offers sleep. Returns the offers for the other stores, which are void at `until` unless all of them have agreed.
pub(super) fn offer_sleep(
    peer: &mut impl SleepPeer,
    number: u64,
    until: Instant,
    health_of: impl Fn(StoreId) -> OtherHealth,
) -> Vec<(StoreId, SleepOffer)> {
    if !matches!(peer.sleep().state, SleepState::Awake) {
        return Vec::new();
    }
    let Some(offered) = contract(peer, number, until, health_of) else { return Vec::new() };
    let contract = offered.contract;
    let offer_of = |(follower, store): &(PeerId, StoreId)| {
        let offer = SleepOffer {
            region_id: peer.region_id(),
            leader: peer.me().id,
            follower: *follower,
            term: contract.term,
            last_index: contract.last_index,
            number,
        };
        (*store, offer)
    };
    let offers = offered.expected.iter().map(offer_of).collect();
    peer.sleep_mut().state = SleepState::Offered(Box::new(offered));
    peer.group_mut().offer_sleep(contract);
    offers
}

/// Returns the agreements that this leader's region needs to sleep; `None`: it cannot sleep now.
fn contract(
    peer: &impl SleepPeer,
    number: u64,
    until: Instant,
    health_of: impl Fn(StoreId) -> OtherHealth,
) -> Option<Offered> {
    if !peer.is_leader() || peer.has_work() {
        return None;
    }
    let others = peer.group().configuration().peers().into_iter().filter(|id| *id != peer.me().id);
    let others: Option<Vec<_>> = others.map(|id| peer.find_store(id).map(|store| (id, store))).collect();
    let others = others?;
    let is_down = |store: StoreId| !health_of(store).is_live;
    // A live store that does not hear this one would not agree.
    if others.iter().any(|(_, store)| health_of(*store).is_live && !health_of(*store).is_confirming) {
        return None;
    }
    let store_of = |id: PeerId| others.iter().find(|(member, _)| *member == id).map(|(_, store)| *store);
    let contract = peer.group().sleep_contract(|id| store_of(id).is_none_or(is_down)).ok()?;
    let (down, expected): (Vec<_>, Vec<_>) = others.iter().copied().partition(|(_, store)| is_down(*store));
    let absent = down.into_iter().map(|(_, store)| store).collect();
    Some(Offered { number, contract, expected, agreed: Vec::new(), absent, until })
}

fn withdraw_offer(peer: &mut impl SleepPeer, now: Instant) {
    peer.group_mut().withdraw_sleep();
    peer.sleep_mut().fail(now);
}

/// Takes the agreement of another store's peer, which sleeps from now on.
pub(super) fn on_agreed(peer: &mut impl SleepPeer, from: StoreId, offer: &SleepOffer) {
    let me = peer.me().id;
    let SleepState::Offered(offered) = &mut peer.sleep_mut().state else { return };
    let agreed = (offer.follower, from);
    // Equal terms and logs are not enough: a peer that agreed to an earlier offer may have woken since.
    if offer.leader == me
        && offer.number == offered.number
        && offered.expected.contains(&agreed)
        && !offered.agreed.contains(&agreed)
    {
        offered.agreed.push(agreed);
    }
}

/// Ends the pending offer if all peers have agreed or its time is over. Returns whether this leader sleeps now.
pub(super) fn settle_offer(
    peer: &mut impl SleepPeer,
    now: Instant,
    health_of: impl Fn(StoreId) -> OtherHealth,
) -> bool {
    let SleepState::Offered(offered) = &peer.sleep().state else { return false };
    let is_unchanged = peer.is_leader()
        && !peer.has_work()
        && peer.group().sleep_contract(|id| !offered.expected.iter().any(|(member, _)| *member == id))
            == Ok(offered.contract);
    // A store that went down after its agreement has lost it.
    let is_kept = offered.expected.iter().all(|(_, store)| health_of(*store).is_live);
    if !is_unchanged || !is_kept || now >= offered.until {
        withdraw_offer(peer, now);
        return false;
    }
    if !offered.is_complete() {
        return false;
    }
    let has_quorum = raft::quorum::joint(peer.group().configuration(), |id| {
        id == peer.me().id || offered.agreed.iter().any(|(member, _)| *member == id)
    });
    let contract = offered.contract;
    let sleeper = Sleeper { region_id: peer.region_id(), term: contract.term };
    let agreed = offered.agreed.iter().map(|(_, store)| *store).collect();
    let absent = offered.absent.iter().copied().collect();
    if !has_quorum || peer.group_mut().sleep(contract).is_err() {
        withdraw_offer(peer, now);
        return false;
    }
    peer.shrink();
    peer.sleep_mut().state = SleepState::Leading(Box::new(LeadingSleep { sleeper, agreed, absent }));

    true
}

/// Accepts the offer of a leader on another store, if this peer has the same term and log. Returns whether this
/// peer sleeps.
pub(super) fn accept_sleep(
    peer: &mut impl SleepPeer,
    from: StoreId,
    incarnation: Incarnation,
    offer: &SleepOffer,
) -> bool {
    let contract = SleepContract { term: offer.term, last_index: offer.last_index };
    let is_for_me = offer.follower == peer.me().id
        && peer.group().leader() == Some(offer.leader)
        && peer.find_store(offer.leader) == Some(from);
    if !is_for_me || peer.is_leader() || peer.group().is_fortifying() || peer.has_work() {
        return false;
    }
    if let SleepState::Following(asleep) = &peer.sleep().state {
        // The leader repeats its offer if the agreement was lost.
        let own = SleepContract { term: asleep.sleeper.term, last_index: peer.group().last().index };
        return peer.group().is_asleep() && asleep.incarnation == incarnation && own == contract;
    }
    if peer.group_mut().sleep(contract).is_err() {
        return false;
    }
    let sleeper = Sleeper { region_id: peer.region_id(), term: contract.term };
    let asleep = FollowingSleep { sleeper, leader_store: from, incarnation };
    peer.shrink();
    peer.sleep_mut().state = SleepState::Following(Box::new(asleep));
    true
}

/// Returns the time of the last message of a leader that is not about to sleep.
pub(super) fn leader_heard_at(peer: &impl SleepPeer) -> Instant {
    peer.sleep().times().leader_heard_at
}

/// Wakes this leader, or withdraws its offer, if it concerns a store that has returned: the peer there may lack
/// entries, or has forgotten its agreement in a restart. Returns whether it does.
pub(super) fn on_store_back(
    peer: &mut impl SleepPeer,
    now: Instant,
    store: StoreId,
    is_restarted: bool,
) -> bool {
    let is_concerned = match &peer.sleep().state {
        SleepState::Leading(asleep) => asleep.ends_with_return_of(store, is_restarted),
        SleepState::Offered(offered) => offered.ends_with_return_of(store, is_restarted),
        SleepState::Awake | SleepState::Following(_) => false,
    };
    if is_concerned {
        end_sleep(peer, now);
    }
    is_concerned
}

/// Wakes a follower that sleeps without its leader on this store. Returns whether it has.
pub(crate) fn wake_if_led_on(peer: &mut impl SleepPeer, now: Instant, store: StoreId) -> bool {
    let is_led_there =
        matches!(&peer.sleep().state, SleepState::Following(asleep) if asleep.leader_store == store);
    if is_led_there {
        tracing::info!(
            region = peer.region_id().0,
            store = store.0,
            "wake a follower: its leader does not sleep on the store that the follower relies on"
        );
        peer.group_mut().wake(now);
    }
    is_led_there
}

/// Wakes this leader, or withdraws its offer.
pub(super) fn end_sleep(peer: &mut impl SleepPeer, now: Instant) {
    if peer.group().is_asleep() {
        peer.group_mut().wake(now);
    } else if matches!(peer.sleep().state, SleepState::Offered(_)) {
        withdraw_offer(peer, now);
    }
}
