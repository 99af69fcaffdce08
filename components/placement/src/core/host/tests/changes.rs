//! Changes that operators request, and the ends of operations.

use std::time::Duration;

use types::{
    Epoch, LeaderReport, Peer, PeerId, PeerRole, Region, RegionId, RegionSize, StoreId, StoreLoad, StoreState,
};

use super::*;
use crate::core::{
    api::{ChangeRequest, OperationPicture, OperationState, RegionChange},
    ask::{Ask, CancelOperation, ChangeSettings, HostCall, ListOperations, SetStoreState},
    limits::{OPERATION_STALLED_AFTER, OPERATIONS_ENDED_KEPT, SCHEDULE_INTERVAL},
    operation::OVERTAKEN,
    protocol::{OrphanPeer, RegionGoal, StoreReport},
    rows::RowKey,
    testing::Group,
};

/// A cluster of four stores. The placement group and region 2 have voters on the first three, and the first one leads both. The
/// scheduler levels nothing unless a test switches that on.
pub(super) struct Cluster {
    pub(super) bench: Bench,
    group: Group,
    stores: Vec<StoreRecord>,
    pub(super) regions: Vec<Region>,
    pub(super) leaders: Vec<StoreId>,
    pub(super) load: StoreLoad,
    /// Stores that do not report.
    pub(super) silent: Vec<StoreId>,
    number: u64,
}

impl Cluster {
    pub(super) fn new() -> Cluster {
        let (mut bench, mut group) = begun();
        let mut stores = vec![record(1_000)];
        for (at, address) in ["b:1", "c:1", "d:1"].into_iter().enumerate() {
            let id = bench.register(&mut group, address, 7 + at as u64).unwrap();
            stores.push(StoreRecord { id, address: address.to_owned(), ..record(0) });
        }
        let load = StoreLoad { capacity_bytes: 1_000, available_bytes: 500, ..StoreLoad::default() };
        let leaders = vec![StoreId(1_000); 2];
        let mut cluster = Cluster {
            bench,
            group,
            stores,
            regions: Vec::new(),
            leaders,
            load,
            silent: Vec::new(),
            number: 0,
        };
        cluster.regions = [1, 2].map(|id| cluster.region(id)).to_vec();
        let off = ChangeSettings { is_balancing: Some(false), ..ChangeSettings::default() };
        assert_eq!(cluster.call(off), Ok(()));
        cluster.report();
        assert_eq!(cluster.bench.goals, [], "the cluster is at rest");
        cluster
    }

    fn region(&self, id: u64) -> Region {
        let peers = (0..3).map(|at| voter(id * 100 + at, self.store(at).0)).collect();
        Region { peers, epoch: Epoch { conf_version: 3, version: 1 }, ..first(id) }
    }

    pub(super) fn store(&self, at: u64) -> StoreId {
        self.stores[usize::try_from(at).unwrap()].id
    }

    pub(super) fn call<C: Ask + Into<HostCall>>(&mut self, call: C) -> Result<C::Answer, Error> {
        self.bench.call(&mut self.group, call)
    }

    pub(super) fn change(&mut self, region_id: u64, what: RegionChange) -> Result<u64, Error> {
        self.call(change(region_id, what))
    }

    /// Sends the reports of all stores, with the regions that they lead.
    pub(super) fn report(&mut self) {
        self.number += 1;
        let stores = self.stores.clone();
        for store in stores.iter().filter(|store| !self.silent.contains(&store.id)) {
            let leads = self.regions.iter().zip(&self.leaders).filter(|(_, leader)| **leader == store.id);
            let leads = leads.map(|(region, leader)| LeaderReport {
                region: region.clone(),
                leader: region.find_peer_on(*leader).unwrap(),
                term: Term(5 + self.number),
                down_peers: Vec::new(),
                pending_peers: Vec::new(),
                size: RegionSize::default(),
            });
            let report = StoreReport {
                record: store.clone(),
                number: self.number,
                is_full: self.number == 1,
                load: self.load,
                leads: leads.collect(),
                ..StoreReport::default()
            };
            self.bench.send(store.id.0, Request::Report(Box::new(report)));
            self.bench.settle(&mut self.group);
        }
    }

    /// Adds an empty store.
    pub(super) fn join(&mut self, address: &str) -> StoreId {
        let id = self.bench.register(&mut self.group, address, 50 + self.stores.len() as u64).unwrap();
        self.stores.push(StoreRecord { id, address: address.to_owned(), ..record(0) });
        self.report();
        id
    }

    /// Makes another host lead placement. It knows only rows and reports.
    pub(super) fn next_host(&mut self) {
        let mut next = Bench::new(1_000);
        next.now = self.bench.now;
        next.lead(&mut self.group);
        self.bench = next;
        self.number = 0;
        self.report();
    }

    pub(super) fn pass(&mut self, time: Duration) {
        self.bench.pass(time, &mut self.group);
    }

    /// Lets seconds pass. Every store that is not silent reports in each of them.
    pub(super) fn pass_reporting(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.pass(Duration::from_secs(1));
            self.report();
        }
    }

    /// Returns the last goal that the host has sent.
    fn goal(&mut self) -> RegionGoal {
        std::mem::take(&mut self.bench.goals).pop().expect("the host has sent no goal").1
    }

    /// Brings a region to its goal, as its leader would.
    fn carry_out(&mut self, goal: &RegionGoal) {
        let at = self.regions.iter().position(|region| region.id == goal.region_id).unwrap();
        let region = &mut self.regions[at];
        if region.epoch != goal.epoch {
            return;
        }
        if !goal.goal.peers.is_empty() {
            region.peers.clone_from(&goal.goal.peers);
            region.epoch.conf_version += 3;
        }
        let leader = &mut self.leaders[at];
        if let Some(store_id) = goal.goal.leader {
            *leader = region.find_peer_on(store_id).unwrap().store_id;
        } else if region.find_peer_on(*leader).is_none() {
            let heir = region.peers.iter().find(|peer| !self.silent.contains(&peer.store_id));
            *leader = heir.expect("a peer lives").store_id;
        }
        self.report();
    }

    /// Brings regions to their goals until the host sends no more.
    pub(super) fn carry_out_all(&mut self) {
        while !self.bench.goals.is_empty() {
            for (_, goal) in std::mem::take(&mut self.bench.goals) {
                self.carry_out(&goal);
            }
        }
    }

    fn operation(&mut self, id: u64) -> OperationPicture {
        let mut operations = self.call(ListOperations::default()).unwrap().into_iter();
        operations.find(|picture| picture.operation.id == id).expect("the host has forgotten it")
    }

    /// Returns the change that moves a region's voter from one store to another.
    pub(super) fn moving(&self, region_id: u64, from: StoreId, to: StoreId) -> RegionChange {
        let region = self.regions.iter().find(|region| region.id.0 == region_id).unwrap();
        let voters = region.peers.iter().filter(|peer| peer.role == PeerRole::Voter);
        let staying = voters.map(|peer| peer.store_id).filter(|id| *id != from);
        RegionChange::SetStores(staying.chain([to]).collect())
    }

    /// Splits a region at a key. The new region has peers on the same stores, and both leaders report.
    fn split(&mut self, region_id: u64, child_id: u64, key: &'static str) {
        let at = self.regions.iter().position(|region| region.id.0 == region_id).unwrap();
        let parent = &mut self.regions[at];
        parent.epoch.version += 1;
        let end_key = std::mem::replace(&mut parent.range.end_key, Bytes::from(key));
        let peers =
            (0..).zip(&parent.peers).map(|(at, peer)| Peer { id: PeerId(child_id * 100 + at), ..*peer });
        let child = Region {
            id: RegionId(child_id),
            range: types::KeyRange::new(key, end_key),
            peers: peers.collect(),
            epoch: parent.epoch,
        };
        self.regions.push(child);
        self.leaders.push(self.leaders[at]);
        self.report();
    }

    pub(super) fn voters(&self, region_id: u64) -> Vec<StoreId> {
        let region = self.regions.iter().find(|region| region.id.0 == region_id).unwrap();
        let mut stores: Vec<StoreId> = region.peers.iter().map(|peer| peer.store_id).collect();
        stores.sort_unstable();
        stores
    }
}

#[test]
fn every_change_is_an_operation_that_ends() {
    let mut cluster = Cluster::new();
    let [a, b, c, d] = [0, 1, 2, 3].map(|at| cluster.store(at));
    let steps = [
        (cluster.moving(2, b, d), vec![a, c, d]),
        (RegionChange::AddPeer(b), vec![a, b, c, d]),
        (RegionChange::RemovePeer(c), vec![a, b, d]),
        (RegionChange::SetStores(vec![d, c, a]), vec![a, c, d]),
    ];
    for (what, stores) in steps {
        let id = cluster.change(2, what.clone()).unwrap();
        assert_eq!(cluster.operation(id).state, OperationState::Running);
        let goal = cluster.goal();
        assert_eq!((goal.operation_id, goal.goal.leader), (id, None));
        cluster.carry_out(&goal);
        assert_eq!(cluster.voters(2), stores, "{what:?}");
        assert_eq!(cluster.operation(id).state, OperationState::Done);
    }
    let id = cluster.change(2, RegionChange::TransferLeader(c)).unwrap();
    let goal = cluster.goal();
    assert_eq!(goal.goal.leader, Some(c));
    assert!(goal.goal.peers.is_empty(), "the peers stay");
    cluster.carry_out(&goal);
    assert_eq!(cluster.operation(id).state, OperationState::Done);
    assert_eq!(cluster.bench.route(&mut cluster.group, "a").1, Some(c));
}

#[test]
fn a_learner_is_promoted() {
    let mut cluster = Cluster::new();
    let [a, d] = [0, 3].map(|at| cluster.store(at));
    assert!(matches!(cluster.change(2, RegionChange::PromoteLearner(a)), Err(Error::Invalid(_))));
    assert!(matches!(cluster.change(2, RegionChange::PromoteLearner(d)), Err(Error::Invalid(_))));
    let learner = Peer { id: PeerId(990), store_id: d, role: PeerRole::Learner };
    cluster.regions[1].peers.push(learner);
    cluster.regions[1].epoch.conf_version += 1;
    cluster.report();
    let id = cluster.change(2, RegionChange::PromoteLearner(d)).unwrap();
    let goal = cluster.goal();
    let voter = Peer { role: PeerRole::Voter, ..learner };
    assert_eq!((goal.operation_id, goal.goal.peers.contains(&voter)), (id, true), "{goal:?}");
    cluster.carry_out(&goal);
    assert_eq!(cluster.operation(id).state, OperationState::Done);
}

/// The learner stays through other changes of the region and of the placement leader, until it is promoted or removed.
#[test]
fn a_wanted_learner_stays() {
    let mut cluster = Cluster::new();
    let [a, b, c, d] = [0, 1, 2, 3].map(|at| cluster.store(at));
    let learners = |cluster: &Cluster| {
        let peers = &cluster.regions[1].peers;
        peers.iter().filter(|peer| peer.role == PeerRole::Learner).copied().collect::<Vec<_>>()
    };
    let done = |cluster: &mut Cluster, what: RegionChange| {
        let id = cluster.change(2, what.clone()).unwrap();
        let goal = cluster.goal();
        cluster.carry_out(&goal);
        assert_eq!(cluster.operation(id).state, OperationState::Done, "{what:?}");
        cluster.pass(SCHEDULE_INTERVAL);
        assert_eq!(cluster.bench.goals, [], "the scheduler leaves it alone");
    };
    done(&mut cluster, RegionChange::AddLearner(d));
    let learner = learners(&cluster)[0];
    assert_eq!((learner.store_id, learners(&cluster).len()), (d, 1));
    assert!(matches!(cluster.change(2, RegionChange::AddLearner(d)), Err(Error::Invalid(_))));
    assert!(matches!(cluster.change(2, RegionChange::AddLearner(a)), Err(Error::Invalid(_))));
    // The next host knows the learner from its rows, also after many operations have ended.
    for _ in 0..OPERATIONS_ENDED_KEPT + 5 {
        let id = cluster.change(1, cluster.moving(1, b, d)).unwrap();
        cluster.call(CancelOperation { operation_id: id }).unwrap();
    }
    cluster.bench.goals.clear();
    cluster.next_host();
    cluster.pass(SCHEDULE_INTERVAL);
    assert_eq!((cluster.bench.goals.len(), learners(&cluster)), (0, vec![learner]));
    // The learner stays while a voter moves. Once removed, it does not come back.
    let e = cluster.join("e:1");
    // The placement group gets five voters.
    while cluster.voters(1).len() < 5 {
        cluster.pass(SCHEDULE_INTERVAL);
        cluster.carry_out_all();
    }
    let to_e = cluster.moving(2, b, e);
    done(&mut cluster, to_e);
    assert_eq!((learners(&cluster), cluster.voters(2)), (vec![learner], vec![a, c, d, e]));
    done(&mut cluster, RegionChange::RemovePeer(d));
    assert_eq!(learners(&cluster), []);
    // After its promotion it is an ordinary voter.
    done(&mut cluster, RegionChange::AddLearner(d));
    done(&mut cluster, RegionChange::PromoteLearner(d));
    assert_eq!((learners(&cluster), cluster.voters(2)), (vec![], vec![a, c, d, e]));
    // A learner leaves a store that drains.
    done(&mut cluster, RegionChange::AddLearner(b));
    let drain = SetStoreState { store_id: b, state: StoreState::Draining, author: "ada".into() };
    assert_eq!(cluster.call(drain), Ok(()));
    cluster.carry_out_all();
    assert_eq!(learners(&cluster), []);
}

/// Region 2 is split while its learner is there, and again before the learner's own operation has ended.
#[test]
fn both_parts_of_a_split_keep_a_wanted_learner() {
    let mut cluster = Cluster::new();
    let d = cluster.store(3);
    let has_learner = |cluster: &Cluster, region_id: u64| {
        let region = cluster.regions.iter().find(|region| region.id.0 == region_id).unwrap();
        region.find_peer_on(d).is_some_and(|peer| peer.role == PeerRole::Learner)
    };
    cluster.change(2, RegionChange::AddLearner(d)).unwrap();
    let goal = cluster.goal();
    // The region gets the learner, and is split, before its leader reports either.
    cluster.regions[1].peers.clone_from(&goal.goal.peers);
    cluster.regions[1].epoch.conf_version += 1;
    cluster.split(2, 50, "m");
    cluster.split(50, 60, "t");
    cluster.next_host();
    cluster.pass(SCHEDULE_INTERVAL);
    assert_eq!(cluster.bench.goals, [], "the scheduler removes no learner");
    assert!([2, 50, 60].iter().all(|id| has_learner(&cluster, *id)));
    // One part loses its learner, and the others keep theirs.
    cluster.change(50, RegionChange::RemovePeer(d)).unwrap();
    cluster.carry_out_all();
    cluster.pass(SCHEDULE_INTERVAL);
    assert_eq!([2, 50, 60].map(|id| has_learner(&cluster, id)), [true, false, true]);
}

#[test]
fn a_silent_learner_stays_and_holds_up_no_other_change() {
    let mut cluster = Cluster::new();
    let [a, b, c, d] = [0, 1, 2, 3].map(|at| cluster.store(at));
    cluster.change(2, RegionChange::AddLearner(d)).unwrap();
    let goal = cluster.goal();
    cluster.carry_out(&goal);
    cluster.silent = vec![d];
    cluster.pass_reporting(60);
    assert_eq!(cluster.bench.goals, []);
    let id = cluster.change(2, RegionChange::RemovePeer(b)).unwrap();
    let goal = cluster.goal();
    cluster.carry_out(&goal);
    assert_eq!((cluster.operation(id).state, cluster.voters(2)), (OperationState::Done, vec![a, c]));
}

#[test]
fn invalid_changes_are_refused() {
    let mut cluster = Cluster::new();
    let [a, b, d] = [0, 1, 3].map(|at| cluster.store(at));
    let unknown = StoreId(77_777);
    let invalid = [
        RegionChange::SetStores(Vec::new()),
        RegionChange::SetStores(vec![a, a]),
        RegionChange::AddPeer(b),
        RegionChange::RemovePeer(d),
        RegionChange::TransferLeader(d),
    ];
    for what in invalid {
        let result = cluster.change(2, what.clone());
        assert!(matches!(result, Err(Error::Invalid(_))), "{what:?}: {result:?}");
    }
    for what in [RegionChange::AddPeer(unknown), RegionChange::SetStores(vec![a, b, unknown])] {
        assert_eq!(cluster.change(2, what), Err(Error::StoreNotFound(unknown)));
    }
    assert_eq!(cluster.change(3, RegionChange::AddPeer(d)), Err(Error::RegionNotFound(RegionId(3))));
    let mut stale = ChangeRequest::new(RegionId(2), RegionChange::AddPeer(d));
    stale.epoch = Some(Epoch { conf_version: 9, version: 9 });
    let current = cluster.regions[1].epoch;
    let refused = cluster.call(stale.clone());
    assert_eq!(refused, Err(Error::EpochNotMatch { region_id: RegionId(2), current }));
    let unnamed = ChangeRequest { epoch: None, change_id: 1 << 40, ..stale };
    assert!(matches!(cluster.call(unnamed), Err(Error::Invalid(_))));
    // No peer can move to a store that is full, drains or is silent.
    cluster.load.available_bytes = 40;
    cluster.report();
    assert!(
        matches!(cluster.change(2, RegionChange::AddPeer(d)), Err(Error::Invalid(text)) if text.contains("full"))
    );
    cluster.load.available_bytes = 500;
    cluster.report();
    let drain = SetStoreState { store_id: d, state: StoreState::Draining, author: "ada".into() };
    assert_eq!(cluster.call(drain), Ok(()));
    assert!(
        matches!(cluster.change(2, RegionChange::AddPeer(d)), Err(Error::Invalid(text)) if text.contains("drain"))
    );
    let up = SetStoreState { store_id: d, state: StoreState::Up, author: "ada".into() };
    assert_eq!(cluster.call(up), Ok(()));
    cluster.silent = vec![d];
    cluster.pass_reporting(11);
    assert!(
        matches!(cluster.change(2, RegionChange::AddPeer(d)), Err(Error::Invalid(text)) if text.contains("not reported"))
    );
    assert_eq!(cluster.bench.goals, []);
}

#[test]
fn a_change_has_one_name_and_one_outcome() {
    let mut cluster = Cluster::new();
    let [b, d] = [1, 3].map(|at| cluster.store(at));
    let change_id = cluster.bench.ids(&mut cluster.group, 1);
    let request = ChangeRequest {
        change_id,
        epoch: Some(cluster.regions[1].epoch),
        ..ChangeRequest::new(RegionId(2), cluster.moving(2, b, d))
    };
    let asked = request;
    let started = Ok(change_id);
    assert_eq!(cluster.call(asked.clone()), started);
    assert_eq!(cluster.call(asked.clone()), started, "the request came twice");
    match cluster.change(2, RegionChange::AddPeer(d)) {
        Err(Error::Changing { region_id: RegionId(2), operation_id, stage }) => {
            assert_eq!((operation_id, stage.as_str()), (change_id, "new peers are being added"));
        }
        other => panic!("{other:?}"),
    }
    let goal = cluster.goal();
    cluster.carry_out(&goal);
    cluster.bench.goals.clear();
    assert_eq!(cluster.call(asked.clone()), started, "the request comes after the change");
    assert_eq!(cluster.bench.goals, []);
    // The next host knows the change too.
    let mut next = Bench::new(1_000);
    next.now = cluster.bench.now;
    next.lead(&mut cluster.group);
    assert_eq!(next.call(&mut cluster.group, asked), started);
    let last = ListOperations { region_id: Some(RegionId(2)) };
    let operation = next.call(&mut cluster.group, last).unwrap().pop().expect("the host has forgotten it");
    assert_eq!((operation.operation.id, operation.state), (change_id, OperationState::Done));
}

#[test]
fn a_cancelled_change_stops() {
    let mut cluster = Cluster::new();
    let [b, d] = [1, 3].map(|at| cluster.store(at));
    let id = cluster.change(2, cluster.moving(2, b, d)).unwrap();
    let first = cluster.goal();
    assert_eq!(cluster.call(CancelOperation { operation_id: id }), Ok(()));
    let stop = cluster.goal();
    assert_eq!((stop.operation_id, &stop.goal.peers), (id, &cluster.regions[1].peers), "the goal is to stay");
    assert_ne!(stop.goal.peers, first.goal.peers);
    // The leader has made another step meanwhile, so the host repeats the goal for the new epoch.
    cluster.regions[1].epoch.conf_version += 1;
    cluster.report();
    let again = cluster.goal();
    assert_eq!((again.operation_id, again.epoch), (id, cluster.regions[1].epoch));
    assert_eq!(cluster.operation(id).state, OperationState::Cancelled);
    let twice = cluster.call(CancelOperation { operation_id: id });
    assert_eq!(twice, Err(Error::OperationNotFound(id)));
}

/// A caller changes the peers at the region's leader, not through placement. The operation must not bring back a peer that its
/// store has destroyed for good.
#[test]
fn an_operation_ends_when_another_caller_changes_the_peers() {
    let mut cluster = Cluster::new();
    let [b, c, d] = [1, 2, 3].map(|at| cluster.store(at));
    let bump = |cluster: &mut Cluster, by: u64| {
        cluster.regions[1].epoch.conf_version += by;
        cluster.report();
    };
    // The caller removes the new peer.
    let id = cluster.change(2, cluster.moving(2, b, d)).unwrap();
    let first = cluster.goal();
    let new = first.goal.peers.iter().copied().find(|peer| peer.store_id == d).unwrap();
    cluster.regions[1].peers.push(Peer { role: PeerRole::Learner, ..new });
    bump(&mut cluster, 1);
    assert_eq!(cluster.operation(id).state, OperationState::Running, "the region is on its way");
    assert_eq!(cluster.goal().goal.peers, first.goal.peers);
    cluster.bench.goals.clear();
    cluster.regions[1].peers.retain(|peer| peer.id != new.id);
    bump(&mut cluster, 1);
    let ended = cluster.operation(id);
    assert_eq!((ended.state, ended.reason.as_str()), (OperationState::Failed, OVERTAKEN));
    let goals = std::mem::take(&mut cluster.bench.goals);
    let names_it = |goal: &RegionGoal| goal.goal.peers.iter().any(|peer| peer.id == new.id);
    assert!(!goals.iter().any(|(_, goal)| names_it(goal)), "{goals:?}");
    let (_, stop) = goals.last().expect("the host does not stop the leader");
    assert_eq!((stop.operation_id, &stop.goal.peers), (id, &cluster.regions[1].peers));
    // The caller removes a peer that would stay, before the first step.
    let id = cluster.change(2, cluster.moving(2, b, d)).unwrap();
    cluster.bench.goals.clear();
    cluster.regions[1].peers.retain(|peer| peer.store_id != c);
    bump(&mut cluster, 1);
    assert_eq!(cluster.operation(id).state, OperationState::Failed);
    // Repair begins another operation, with a new peer.
    let repair = cluster.goal();
    assert!(repair.operation_id > id && repair.goal.peers.len() == 3 && !names_it(&repair), "{repair:?}");
    cluster.carry_out(&repair);
    assert_eq!(cluster.operation(repair.operation_id).state, OperationState::Done);
}

/// The store of a voter that stays falls silent during the change. The change ends without it.
#[test]
fn an_operation_goes_on_while_a_voter_that_stays_is_silent() {
    let mut cluster = Cluster::new();
    let [b, d] = [1, 3].map(|at| cluster.store(at));
    let id = cluster.change(2, RegionChange::AddPeer(d)).unwrap();
    let first = cluster.goal();
    let new = first.goal.peers.iter().copied().find(|peer| peer.store_id == d).unwrap();
    cluster.regions[1].peers.push(Peer { role: PeerRole::Learner, ..new });
    cluster.regions[1].epoch.conf_version += 1;
    cluster.silent = vec![b];
    cluster.pass_reporting(11);
    cluster.bench.goals.clear();
    cluster.pass_reporting(11);
    let again = cluster.goal();
    assert_eq!((again.operation_id, &again.goal.peers), (id, &first.goal.peers));
    cluster.carry_out(&again);
    assert_eq!(cluster.operation(id).state, OperationState::Done);
}

/// One of the two voters that would remain falls silent. The region then keeps the voter that it would lose.
#[test]
fn an_operation_ends_when_the_region_would_lose_its_majority() {
    let mut cluster = Cluster::new();
    let [b, c] = [1, 2].map(|at| cluster.store(at));
    let id = cluster.change(2, RegionChange::RemovePeer(c)).unwrap();
    cluster.bench.goals.clear();
    cluster.silent = vec![b];
    cluster.pass_reporting(11);
    let ended = cluster.operation(id);
    assert_eq!(ended.state, OperationState::Failed);
    assert!(ended.reason.contains(&format!("store {b} has not reported")), "{}", ended.reason);
}

#[test]
fn an_operation_fails_at_its_deadline_and_when_it_stalls() {
    let mut cluster = Cluster::new();
    let [b, d] = [1, 3].map(|at| cluster.store(at));
    let pass = |cluster: &mut Cluster, time: Duration| {
        for _ in 0..time.as_secs() {
            cluster.pass(Duration::from_secs(1));
            cluster.report();
        }
    };
    let mut request = ChangeRequest::new(RegionId(2), cluster.moving(2, b, d));
    request.deadline = Some(Duration::from_secs(5));
    let operation_id = cluster.call(request).unwrap();
    pass(&mut cluster, Duration::from_secs(4));
    assert_eq!(cluster.operation(operation_id).state, OperationState::Running);
    pass(&mut cluster, Duration::from_secs(2));
    let ended = cluster.operation(operation_id);
    assert_eq!(ended.state, OperationState::Failed);
    assert_eq!(ended.reason, "it has timed out: new peers are being added");
    let stalled = cluster.change(2, cluster.moving(2, b, d)).unwrap();
    pass(&mut cluster, OPERATION_STALLED_AFTER - Duration::from_secs(2));
    assert_eq!(cluster.operation(stalled).state, OperationState::Running);
    pass(&mut cluster, Duration::from_secs(4));
    let ended = cluster.operation(stalled);
    assert_eq!(ended.state, OperationState::Failed);
    assert!(ended.reason.starts_with("it has made no progress for"), "{}", ended.reason);
}

#[test]
fn ended_operations_are_forgotten_one_by_one() {
    let mut cluster = Cluster::new();
    let [b, d] = [1, 3].map(|at| cluster.store(at));
    for _ in 0..OPERATIONS_ENDED_KEPT + 5 {
        let id = cluster.change(2, cluster.moving(2, b, d)).unwrap();
        assert_eq!(cluster.call(CancelOperation { operation_id: id }), Ok(()));
    }
    let is_operation = |key: &&Bytes| matches!(RowKey::decode(key), Some(RowKey::Operation(_)));
    assert_eq!(cluster.group.rows.keys().filter(is_operation).count(), OPERATIONS_ENDED_KEPT);
}

#[test]
fn a_store_that_drains_is_emptied_and_may_go() {
    let mut cluster = Cluster::new();
    let [a, b] = [0, 1].map(|at| cluster.store(at));
    let set = |store_id: StoreId, state: StoreState| SetStoreState { store_id, state, author: "ada".into() };
    assert!(
        matches!(cluster.call(set(b, StoreState::Removed)), Err(Error::Invalid(_))),
        "the store has peers"
    );
    assert_eq!(cluster.call(set(b, StoreState::Draining)), Ok(()));
    cluster.carry_out_all();
    assert!(!cluster.voters(1).contains(&b) && !cluster.voters(2).contains(&b), "the store still has peers");
    assert_eq!(cluster.call(set(b, StoreState::Removed)), Ok(()));
    assert_eq!(cluster.call(set(b, StoreState::Removed)), Ok(()), "the store was removed before");
    assert_eq!(cluster.call(set(b, StoreState::Up)), Err(Error::StoreRemoved(b)));
    assert_eq!(cluster.call(set(StoreId(5), StoreState::Up)), Err(Error::StoreNotFound(StoreId(5))));
    // Another store can take its address.
    let next = cluster.bench.register(&mut cluster.group, "b:1", 99).unwrap();
    assert!(next != b && next != a);
}

/// A store returns at its address with an empty disk. Placement replaces its peers without a command.
#[test]
fn a_store_that_lost_its_disk_is_replaced() {
    let mut cluster = Cluster::new();
    let lost = cluster.store(2);
    cluster.silent = vec![lost];
    cluster.pass_reporting(11);
    cluster.bench.goals.clear();
    let id = cluster.join("c:1");
    assert_ne!(id, lost);
    cluster.carry_out_all();
    for region_id in [1, 2] {
        let voters = cluster.voters(region_id);
        assert!(voters.len() == 3 && !voters.contains(&lost), "{voters:?}");
    }
}

#[test]
fn balancing_is_switched_off_and_on_and_then_everything_is_still() {
    let mut cluster = Cluster::new();
    let range = |start: u64, end: u64| {
        let bound =
            |at: u64| if at == 0 || at == 40 { Bytes::new() } else { Bytes::from(format!("{at:02}")) };
        types::KeyRange::new(bound(start), bound(end))
    };
    let epoch = Epoch { conf_version: 3, version: 2 };
    for at in 0..40 {
        let id = if at == 0 { 2 } else { 3 + at };
        let region = Region { range: range(at, at + 1), epoch, ..cluster.region(id) };
        if at == 0 {
            cluster.regions[1] = region;
        } else {
            cluster.regions.push(region);
            cluster.leaders.push(StoreId(1_000));
        }
    }
    cluster.report();
    cluster.pass(SCHEDULE_INTERVAL);
    assert_eq!(cluster.bench.goals, [], "balancing is off");
    let on = ChangeSettings { is_balancing: Some(true), ..ChangeSettings::default() };
    assert_eq!(cluster.call(on), Ok(()));
    let mut goal_count = 0;
    while !cluster.bench.goals.is_empty() {
        for (_, goal) in std::mem::take(&mut cluster.bench.goals) {
            let at = cluster.regions.iter().position(|region| region.id == goal.region_id).unwrap();
            let region = &mut cluster.regions[at];
            if region.epoch != goal.epoch {
                continue;
            }
            goal_count += 1;
            if !goal.goal.peers.is_empty() {
                region.peers = goal.goal.peers;
                region.epoch.conf_version += 3;
                if region.find_peer_on(cluster.leaders[at]).is_none() {
                    cluster.leaders[at] = region.peers[0].store_id;
                }
            }
            if let Some(leader) = goal.goal.leader {
                cluster.leaders[at] = leader;
            }
        }
        cluster.report();
    }
    assert!((30..=150).contains(&goal_count), "{goal_count} goals for 30 peers and 30 leaders");
    for store in &cluster.stores {
        let peers = cluster.regions.iter().filter(|region| region.find_peer_on(store.id).is_some()).count();
        let leaders = cluster.leaders[1..].iter().filter(|leader| **leader == store.id).count();
        assert!((30..=31).contains(&peers), "store {}: {peers} peers", store.id);
        assert!((9..=11).contains(&leaders), "store {}: {leaders} leaders", store.id);
    }
    for _ in 0..60 {
        cluster.pass(Duration::from_secs(1));
        cluster.report();
    }
    assert_eq!(cluster.bench.goals, [], "the cluster is at rest for a minute");
}

#[test]
fn only_peers_that_were_removed_end() {
    let mut cluster = Cluster::new();
    let region = cluster.regions[1].clone();
    let peer = region.peers[1].id;
    let ask = |cluster: &mut Cluster, orphan: OrphanPeer| {
        cluster.number += 1;
        let store = cluster.stores[1].clone();
        let report = StoreReport {
            record: store.clone(),
            number: cluster.number,
            load: cluster.load,
            orphan_peers: vec![orphan],
            ..StoreReport::default()
        };
        let id = cluster.bench.send(store.id.0, Request::Report(Box::new(report)));
        cluster.bench.settle(&mut cluster.group);
        cluster.bench.report_answer(id).destroys
    };
    let epoch = |conf_version: u64| Epoch { conf_version, version: 1 };
    let orphan = OrphanPeer { region_id: RegionId(2), peer_id: peer, epoch: epoch(1) };
    let stranger = OrphanPeer { peer_id: PeerId(999), ..orphan };
    assert_eq!(ask(&mut cluster, orphan), [], "the peer belongs to the region");
    assert_eq!(ask(&mut cluster, stranger), std::slice::from_ref(&region));
    assert_eq!(
        ask(&mut cluster, OrphanPeer { epoch: region.epoch, ..stranger }),
        [],
        "the row may be as old as the peer"
    );
    assert_eq!(
        ask(&mut cluster, OrphanPeer { epoch: epoch(9), ..stranger }),
        [],
        "the row is older than the peer"
    );
    assert_eq!(
        ask(&mut cluster, OrphanPeer { region_id: RegionId(66), ..stranger }),
        [],
        "the region is unknown"
    );
    let group = OrphanPeer { region_id: RegionId::PLACEMENT, ..stranger };
    assert_eq!(ask(&mut cluster, group), [cluster.regions[0].clone()]);
    // An operation may have added a peer without data, and the row does not name it yet.
    let id = cluster.change(2, cluster.moving(2, region.peers[2].store_id, cluster.store(3)));
    let goal = cluster.goal();
    let new = goal.goal.peers.iter().find(|peer| region.find_peer(peer.id).is_none()).expect("a new peer").id;
    let empty = OrphanPeer { peer_id: new, epoch: Epoch::default(), ..stranger };
    assert_eq!(ask(&mut cluster, empty), [], "an operation runs on its region");
    assert_eq!(ask(&mut cluster, stranger), std::slice::from_ref(&region), "this peer has data");
    cluster.carry_out(&goal);
    assert_eq!(cluster.operation(id.unwrap()).state, OperationState::Done);
    assert_eq!(ask(&mut cluster, empty), [], "the row names it");
    let gone = OrphanPeer { peer_id: PeerId(998), ..empty };
    assert_eq!(
        ask(&mut cluster, gone),
        [cluster.regions[1].clone()],
        "no operation runs that could have added it"
    );
}

#[test]
fn an_operation_of_the_scheduler_is_named_too() {
    let (mut bench, mut group, stores) = three_stores();
    let b = stores[1].id;
    match bench.call(&mut group, change(2, RegionChange::SetStores(vec![b]))) {
        Err(Error::Changing { region_id: RegionId(2), operation_id, .. }) => {
            let cancel = CancelOperation { operation_id };
            assert_eq!(bench.call(&mut group, cancel), Ok(()));
        }
        other => panic!("{other:?}"),
    }
}
