//! The operator. It adds stores to the cluster, asks for transfers of leaders, moves and splits, and checks placement's
//! timestamps.

mod bulk;
mod joining;
mod splits;
mod upgrade;

use std::{collections::BTreeMap, time::Duration};

use placement::{
    AllocateTimestamps, Answer, ChangeRequest, ChangeSettings, LeaderAnswer, PlacementRequest, RegionChange,
    Verdict, Verification, VerifyRegion,
    limits::{MERGE_AFTER_MIN, SCRUB_EVERY_MIN},
};
use store::AdminAction;
use types::{Goal, PeerIdentity, PeerRole, PinTime, RegionId, WallTime};

pub(crate) use self::splits::REGIONS_MAX;
use self::{
    bulk::{Bulk, Finished},
    joining::Joining,
    splits::Splits,
    upgrade::Upgrade,
};
use crate::checks::Violation;
use crate::world::{Alarm, AnswerBody, Answered, CallBody, CallId, HostId, Rng, World, network::Site};

/// The interval between two requests for timestamps.
const TIMESTAMP_INTERVAL: Duration = Duration::from_millis(100);

/// The number of the alarm for timestamps. Low numbers belong to machines.
const TIMESTAMP: u64 = u64::MAX;

/// The number of the alarm for the split into many regions at the beginning of a run.
const DIVISION: u64 = u64::MAX - 1;

pub struct Operator {
    rng: Rng,
    joining: Joining,
    bulk: Option<Bulk>,
    upgrade: Option<Upgrade>,
    transfers: BTreeMap<CallId, RegionId>,
    moves: BTreeMap<CallId, RegionChange>,
    splits: Splits,
    /// For each open request for a timestamp, the highest one that had been received before it.
    asked_behind: BTreeMap<CallId, u64>,
    last_timestamp: u64,
    /// The question that the operator repeats until it has a verdict.
    verifying: Option<VerifyRegion>,
    pub verification_count: u64,
    /// The number of received timestamps.
    pub timestamp_count: u64,
    /// The number of successful transfers of leaders.
    pub transfer_count: u64,
    /// The number of changes of peers that placement has accepted.
    pub move_count: u64,
    /// The number of these changes that add a learner or promote one.
    pub learner_count: u64,
    /// The number of finished calls that split at several keys.
    pub division_count: u64,
    /// The number of finished calls that scatter regions.
    pub scatter_count: u64,
    /// The number of upgrades that have reached every store.
    pub upgrade_count: u64,
}

impl Operator {
    /// Returns an operator that has not begun yet. At the beginning of the run it will split the keyspace, which holds
    /// `key_count` keys of clients, into `region_count` regions.
    #[must_use]
    pub fn new(seed: u64, key_count: u64, region_count: usize) -> Operator {
        Operator {
            rng: Rng::new(seed, "operator"),
            joining: Joining::default(),
            bulk: None,
            upgrade: None,
            transfers: BTreeMap::new(),
            moves: BTreeMap::new(),
            splits: Splits::new(seed, key_count, region_count),
            asked_behind: BTreeMap::new(),
            last_timestamp: 0,
            verifying: None,
            verification_count: 0,
            timestamp_count: 0,
            transfer_count: 0,
            move_count: 0,
            learner_count: 0,
            division_count: 0,
            scatter_count: 0,
            upgrade_count: 0,
        }
    }

    /// Makes a cluster on the first machine. The other machines ask to join it.
    pub fn begin(&mut self, world: &mut World) {
        self.joining.look(world, HostId(0));
        for host in world.hosts().skip(1) {
            let wait = self.rng.skewed(Duration::from_millis(1), Duration::from_millis(800));
            world.alarm(world.now() + wait, Alarm::Operator(host.0 as u64));
        }
        world.alarm(world.now() + TIMESTAMP_INTERVAL, Alarm::Operator(TIMESTAMP));
        world.alarm(world.now() + TIMESTAMP_INTERVAL, Alarm::Operator(DIVISION));
    }

    /// Lets the cluster begin with old binaries, and upgrades it. It must come before [`Operator::begin`].
    pub fn begin_upgrade(&mut self, world: &mut World, seed: u64) {
        self.upgrade = Some(Upgrade::begin(world, seed));
    }

    /// Leaves an upgrade as it is.
    pub fn end_upgrade(&mut self) {
        self.upgrade = None;
    }

    /// Ends the splits, and the wait for a verdict.
    pub fn end_divisions(&mut self) {
        self.splits.end_division();
        (self.bulk, self.verifying) = (None, None);
    }

    /// Returns the number of finished splits.
    #[must_use]
    pub fn split_count(&self) -> u64 {
        self.splits.split_count
    }

    /// Returns the number of repeated requests for splits.
    #[must_use]
    pub fn repeat_count(&self) -> u64 {
        self.splits.repeat_count
    }

    /// Returns the number of regions that no operator has asked for.
    pub fn own_region_count(&self, world: &World) -> u64 {
        self.splits.own_count(&world.client_regions())
    }

    /// Checks the answers to splits against the regions that the cluster has ever had.
    pub fn check_splits(&self, regions: &[RegionId]) -> Result<(), Violation> {
        self.splits.check(regions)
    }

    /// Asks for a split, which may be valid or not.
    pub fn split(&mut self, world: &mut World) {
        self.splits.act(world);
    }

    /// Asks for a timestamp, or makes a machine without a store ask for an id.
    pub fn on_alarm(&mut self, world: &mut World, number: u64) {
        if number == TIMESTAMP {
            self.verifying.into_iter().for_each(|request| self.request(world, request));
            // These are a client's requests: a store retries each for as long as its caller waits.
            if !world.network().are_clients_cut_off {
                self.ask_timestamp(world);
            }
            return world.alarm(world.now() + TIMESTAMP_INTERVAL, Alarm::Operator(TIMESTAMP));
        }
        if number == DIVISION {
            return self.splits.divide(world, DIVISION);
        }
        if number == upgrade::STEP && self.upgrade.take_if(|upgrade| !upgrade.step(world)).is_some() {
            self.upgrade_count += 1;
        }
        if number == bulk::PAUSE {
            let finished = self.bulk.as_mut().and_then(|bulk| bulk.on_alarm(world));
            return self.on_bulk(finished);
        }
        if let Some(host) = world.hosts().find(|host| host.0 as u64 == number) {
            self.joining.look(world, host);
        }
    }

    /// Lets regions begin at a few keys, whichever regions hold them.
    pub fn divide(&mut self, world: &mut World) {
        let keys = (0..self.rng.between(1, 5)).map(|_| self.splits.draw_key()).collect();
        let host = self.any_host(world);
        self.bulk = Some(Bulk::divide(world, host, keys));
    }

    /// Spreads a few regions over the stores.
    pub fn scatter(&mut self, world: &mut World) {
        let mut regions = world.client_regions();
        self.rng.shuffle(&mut regions);
        let host = self.any_host(world);
        self.bulk = Some(Bulk::scatter(world, host, regions.into_iter().take(6).collect()));
    }

    /// Asks for the merge of a few pairs of neighbours, which may overlap. If there are none, it makes some.
    pub fn merge(&mut self, world: &mut World) {
        let led = world.client_regions().into_iter().filter_map(|id| world.leader_of(id)?.1.region);
        let mut regions: Vec<_> = led.collect();
        if regions.len() < 2 {
            return self.divide(world);
        }
        regions.sort_by(|one, other| one.range.start_key.cmp(&other.range.start_key));
        for _ in 0..self.rng.between(1, 6) {
            let at = self.rng.place(regions.len() - 1);
            self.request(world, ChangeRequest::new(regions[at].id, RegionChange::Merge(regions[at + 1].id)));
        }
    }

    /// Names another zone that should lead or another number of replicas, or lets placement merge regions.
    pub fn change_settings(&mut self, world: &mut World) {
        let mut change = ChangeSettings::default();
        match world.zone_of(self.any_host(world)) {
            Some(zone) if self.rng.happens(700) => change.leader_zones = Some(vec![zone]),
            Some(_) | None if self.rng.happens(300) => change.voter_count = Some(self.rng.pick(&[3, 5])),
            Some(_) | None => change.merge_after = Some(MERGE_AFTER_MIN),
        }
        self.request(world, change);
    }

    /// Has the replicas of a region compared, and sometimes those of all regions.
    pub fn verify(&mut self, world: &mut World, region_id: RegionId) {
        self.verifying = Some(VerifyRegion { region_id, since: WallTime(0) });
        if self.rng.happens(300) {
            self.request(
                world,
                ChangeSettings { scrub_every: Some(SCRUB_EVERY_MIN), ..ChangeSettings::default() },
            );
        }
    }

    fn on_verification(&mut self, world: &World, found: &Verification) -> Result<(), Violation> {
        let is_pending = found.verdict == Verdict::Pending;
        self.verifying = self
            .verifying
            .filter(|_| is_pending)
            .map(|request| VerifyRegion { since: found.since, ..request });
        self.verification_count += u64::from(found.verdict == Verdict::Sound);
        let is_alarm = [Verdict::Corrupt, Verdict::Disputed].contains(&found.verdict);
        match is_alarm && !world.has_had_any_corruption() {
            true => Err(Violation::Misinformed(found.text.clone())),
            false => Ok(()),
        }
    }

    /// Sends a request to placement on any store, and ignores the answer.
    pub fn request(&mut self, world: &mut World, request: impl PlacementRequest) {
        world.call(Site::Operator, self.any_host(world), CallBody::Placement(request.into()));
    }

    fn on_bulk(&mut self, finished: Option<Finished>) {
        match finished {
            Some(Finished::Divided(born)) => {
                self.division_count += 1;
                self.splits.divided.extend(born);
            }
            Some(Finished::Scattered) => self.scatter_count += 1,
            None => {}
        }
    }

    fn any_host(&mut self, world: &World) -> HostId {
        self.rng.pick(&world.hosts().collect::<Vec<_>>())
    }

    fn ask_timestamp(&mut self, world: &mut World) {
        let count = u32::try_from(self.rng.between(1, 10)).unwrap_or(1);
        let body = CallBody::Placement(AllocateTimestamps { count }.into());
        let call = world.call(Site::Operator, self.any_host(world), body);
        self.asked_behind.insert(call, self.last_timestamp);
    }

    /// Asks the leader of a region to transfer the leadership to another voter.
    pub fn transfer(&mut self, world: &mut World, region_id: RegionId) {
        let Some((leader, status)) = world.leader_of(region_id) else { return };
        let Some(region) = &status.region else { return };
        let others: Vec<_> =
            region.configuration().voters.into_iter().filter(|peer| *peer != status.peer.id).collect();
        if others.is_empty() {
            return;
        }
        let Some(transferee) = region.find_peer(self.rng.pick(&others)) else { return };
        let action = AdminAction::Goal { goal: Goal::Leader(transferee.store_id), epoch: None, change_id: 0 };
        let call = world.call(Site::Operator, leader, CallBody::Admin(region_id, action));
        self.transfers.insert(call, region_id);
    }

    /// Asks placement for a change of a region. It removes a voter and either adds one on another store, or leaves the
    /// region with one peer less until placement repairs it. Or it adds, removes or promotes a learner, or changes the
    /// leader.
    pub fn move_peer(&mut self, world: &mut World, region_id: RegionId) {
        let Some((_, status)) = world.leader_of(region_id) else { return };
        let Some(region) = &status.region else { return };
        if region.peers.len() < 3 {
            return;
        }
        let (learners, voters): (Vec<&PeerIdentity>, Vec<&PeerIdentity>) =
            region.peers.iter().partition(|peer| peer.role == PeerRole::Learner);
        let others: Vec<_> =
            world.stores().into_iter().filter(|id| region.find_peer_on(*id).is_none()).collect();
        let change = match learners.first() {
            Some(_) | None if self.rng.happens(200) => {
                RegionChange::TransferLeader(self.rng.pick(&voters).store_id)
            }
            Some(learner) if self.rng.happens(300) => RegionChange::PromoteLearner(learner.store_id),
            Some(learner) if self.rng.happens(300) => RegionChange::RemovePeer(learner.store_id),
            None if !others.is_empty() && self.rng.happens(300) => {
                RegionChange::AddLearner(self.rng.pick(&others))
            }
            Some(_) | None => {
                let mut store_ids: Vec<_> = voters.iter().map(|peer| peer.store_id).collect();
                let leaves = self.rng.pick(&store_ids);
                store_ids.retain(|id| *id != leaves);
                if !others.is_empty() && self.rng.happens(700) {
                    store_ids.push(self.rng.pick(&others));
                    RegionChange::SetStores(store_ids)
                } else {
                    RegionChange::RemovePeer(leaves)
                }
            }
        };

        // In a dispute that would name the wrong replica at random.
        if world.has_had_wrong_value && matches!(change, RegionChange::RemovePeer(_)) {
            return;
        }
        let pin = self.rng.pick(&[PinTime::Default, PinTime::NONE, PinTime::For(Duration::from_secs(5))]);
        let request = ChangeRequest { pin, ..ChangeRequest::new(region_id, change.clone()) };
        let body = CallBody::Placement(request.into());
        let call = world.call(Site::Operator, self.any_host(world), body);
        self.moves.insert(call, change);
    }

    /// Handles an answer.
    pub fn on_answer(&mut self, world: &mut World, answered: Answered) -> Result<(), Violation> {
        if let Some(before) = self.asked_behind.remove(&answered.id) {
            return self.on_timestamp(before, &answered.body);
        }
        if let AnswerBody::Placement(Ok(Answer::Leader(LeaderAnswer::VerifyRegion(found)))) = &answered.body {
            return self.on_verification(world, found);
        }
        if self.transfers.remove(&answered.id).is_some() {
            self.transfer_count += u64::from(answered.body == AnswerBody::Admin(Ok(())));
            return Ok(());
        }
        if let Some(change) = self.moves.remove(&answered.id) {
            let is_begun = matches!(
                answered.body,
                AnswerBody::Placement(Ok(Answer::Leader(LeaderAnswer::ChangeRegion(_))))
            );
            self.move_count += u64::from(is_begun);
            let is_learner = matches!(change, RegionChange::AddLearner(_) | RegionChange::PromoteLearner(_));
            self.learner_count += u64::from(is_begun && is_learner);
            return Ok(());
        }
        if self.splits.on_answer(world, answered.id, &answered.body)? {
            return Ok(());
        }
        let finished = self.bulk.as_mut().and_then(|bulk| bulk.on_answer(world, &answered));
        self.on_bulk(finished);
        self.joining.on_answer(world, answered);
        Ok(())
    }

    /// Checks that a timestamp is higher than every one that was received before the request.
    fn on_timestamp(&mut self, before: u64, body: &AnswerBody) -> Result<(), Violation> {
        let AnswerBody::Placement(Ok(Answer::Leader(LeaderAnswer::AllocateTimestamps(timestamp)))) = body
        else {
            return Ok(());
        };
        let after = timestamp.version();
        if after <= before {
            return Err(Violation::TimestampWentBack { before, after });
        }
        self.last_timestamp = self.last_timestamp.max(after);
        self.timestamp_count += 1;
        Ok(())
    }
}
