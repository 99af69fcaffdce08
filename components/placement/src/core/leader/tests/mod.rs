//! A placement leader whose group is one map. The group carries out the leader's effects at once, or fails on purpose.

mod cluster;
mod directory;
mod leadership;
mod reports;
mod requests;
mod scale;
mod scheduling;
mod scripts;
mod scrub;
mod show;
mod timestamps;
mod upgrade;

use std::{collections::BTreeMap, time::Duration};

use types::{
    ClusterId, ClusterVersion, Epoch, Incarnation, KeyRange, LeaderReport, PeerId, PeerIdentity, PeerRole,
    RegionId, RegionRoute, RegionSize, StoreLoad, StoreRecord, WallTime,
};

use super::*;
use crate::core::{
    api::{
        Timestamp,
        protocol::{RegionGoal, ReportAnswer, StoreReport},
        request::{
            AllocateIds, AllocateTimestamps, Answer, FindRegion, GetAllStores, GetStore, LeaderAnswer,
            LeaderCall, LookUp, PlacementRequest, RegisterStore, ScanPage,
        },
    },
    limits::STORE_LIVE_WITHIN,
    state::rows::RowKey,
    testing::{Group, identity, record, record_at},
};

/// The store that begins each cluster, and makes the calls.
const FIRST_STORE: u64 = 1_000;

/// One placement leader with its clock, and the answers and messages that it has sent.
pub(super) struct Bench {
    pub(super) placement_leader: PlacementLeader,
    pub(super) now: Now,
    store_id: StoreId,
    /// The version with which the cluster and its stores begin.
    first_version: ClusterVersion,
    request_id: u64,
    answers: BTreeMap<u64, Response>,
    pub(super) goals: Vec<(StoreId, RegionGoal)>,
    pub(super) pushes: Vec<(StoreId, ReportAnswer)>,
    records: Vec<RelayedChange>,
    unreadable: Option<String>,
}

impl Bench {
    pub(super) fn new(store_id: u64) -> Bench {
        Bench::at_version(ClusterVersion::LATEST, store_id)
    }

    fn at_version(first_version: ClusterVersion, store_id: u64) -> Bench {
        Bench {
            placement_leader: PlacementLeader::new(identity(record_at(first_version, store_id), 3), u64::MAX),
            first_version,
            now: Now { monotonic: Instant::from_millis(1), wall: WallTime(1_000_000) },
            store_id: StoreId(store_id),
            request_id: 0,
            answers: BTreeMap::new(),
            goals: Vec::new(),
            pushes: Vec::new(),
            records: Vec::new(),
            unreadable: None,
        }
    }

    /// Makes this store lead the group, in the next term.
    pub(super) fn lead(&mut self, group: &mut Group) {
        group.term = group.term.next();
        self.placement_leader.on_leader(self.now, Some(self.store_id), Some(group.term));
        self.settle(group);
    }

    pub(super) fn pass(&mut self, time: Duration, group: &mut Group) {
        self.now.monotonic += time;
        self.now.wall.0 += u64::try_from(time.as_millis()).unwrap();
        self.settle(group);
    }

    /// Runs rounds until the placement leader has no further effect.
    pub(super) fn settle(&mut self, group: &mut Group) {
        for _ in 0..100 {
            let effects = self.placement_leader.end_round(self.now);
            self.placement_leader.check_invariants();
            if effects.is_empty() {
                return;
            }
            effects.into_iter().for_each(|effect| self.carry_out(effect, group));
        }
        panic!("the placement leader does not come to rest");
    }

    pub(super) fn carry_out(&mut self, effect: Effect, group: &mut Group) {
        match effect {
            Effect::ReadRows { tag, after } => {
                let is_led = tag.term == group.term && !group.is_unconfirmed;
                let page = if is_led { Ok(group.page(&after)) } else { Err("not led here".to_owned()) };
                self.placement_leader.on_rows(
                    self.now,
                    tag,
                    page,
                    &[first(1), first(2)],
                    &ClusterSettings::default(),
                );
            }
            Effect::Confirm(tag) => {
                self.placement_leader.on_confirmed(tag, tag.term == group.term && !group.is_unconfirmed);
            }
            Effect::Propose(tag, txn) => {
                let outcome = group.apply(&txn);
                self.placement_leader.on_proposed(self.now, tag, outcome);
            }
            Effect::Record(change) => self.records.push(*change),
            Effect::UnreadableRows(reason) => self.unreadable = reason,
            Effect::Respond(Caller { store_id, request_id }, response) => {
                self.take_goals(store_id, &response);
                if request_id != 0 {
                    let other = self.answers.insert(request_id, response);
                    assert!(other.is_none(), "request {request_id} has two answers");
                } else if let Response::Report(answer) = response {
                    self.pushes.push((store_id, *answer));
                }
            }
        }
    }

    pub(super) fn take_goals(&mut self, store_id: StoreId, response: &Response) {
        if let Response::Report(answer) = response {
            self.goals.extend(answer.goals.iter().map(|goal| (store_id, goal.clone())));
        }
    }

    pub(super) fn send(&mut self, store_id: u64, request: Request) -> u64 {
        self.request_id += 1;
        let caller = Caller { store_id: StoreId(store_id), request_id: self.request_id };
        self.placement_leader.on_request(self.now, caller, request);
        self.request_id
    }

    pub(super) fn call<C: PlacementRequest + Into<LeaderCall>>(
        &mut self,
        group: &mut Group,
        call: C,
    ) -> Result<C::Answer, Error> {
        let id = self.send(FIRST_STORE, Request::Call(call.into()));
        self.settle(group);
        match self.answers.remove(&id).expect("the call has no answer") {
            Response::Answer(answer) => C::unwrap(Answer::Leader(answer)),
            Response::Failed(error) => Err(error),
            other @ (Response::Split(_) | Response::Report(_)) => panic!("{other:?} answers no call"),
        }
    }

    pub(super) fn tso(&mut self, group: &mut Group, count: u32) -> Result<Timestamp, Error> {
        self.call(group, AllocateTimestamps { count })
    }

    pub(super) fn ids(&mut self, group: &mut Group, count: u64) -> u64 {
        self.call(group, AllocateIds { count }).unwrap()
    }

    pub(super) fn register(
        &mut self,
        group: &mut Group,
        address: &str,
        nonce: u64,
    ) -> Result<StoreId, Error> {
        let record = StoreRecord {
            id: StoreId(0),
            address: address.to_owned(),
            registration_nonce: nonce,
            ..record_at(self.first_version, 0)
        };
        let registered = self.call(group, RegisterStore { record })?;
        assert!(registered.stores.iter().any(|store| store.id == registered.store_id));
        Ok(registered.store_id)
    }

    pub(super) fn route(&mut self, group: &mut Group, key: &'static str) -> (Region, Option<StoreId>) {
        let route = self.look_up(group, key);
        (route.region, route.leader.map(|leader| leader.store_id))
    }

    fn look_up(&mut self, group: &mut Group, key: &'static str) -> RegionRoute {
        let find = FindRegion::ByKey(Bytes::from(key));
        self.call(group, LookUp(find)).unwrap().route.expect("the key has no region")
    }

    /// Returns the answer to a request, if there is one by now.
    pub(super) fn take(&mut self, request_id: u64) -> Option<Response> {
        self.answers.remove(&request_id)
    }

    pub(super) fn report_answer(&mut self, id: u64) -> ReportAnswer {
        match self.answers.remove(&id) {
            Some(Response::Report(answer)) => *answer,
            other => panic!("{other:?} answers no report"),
        }
    }

    /// Sends the report of a store, and returns the placement leader's answer.
    pub(super) fn report(
        &mut self,
        group: &mut Group,
        record: &StoreRecord,
        number: u64,
        regions: &[Region],
    ) -> Result<ReportAnswer, Error> {
        let leads = regions
            .iter()
            .map(|region| LeaderReport {
                leader: region.find_peer_on(record.id).unwrap(),
                region: region.clone(),
                term: Term(5),
                down_peers: Vec::new(),
                pending_peers: Vec::new(),
                size: RegionSize::default(),
            })
            .collect();
        let report = StoreReport {
            record: record.clone(),
            number,
            follows: number - 1,
            is_full: number == 1,
            load: StoreLoad { region_count: 2, ..StoreLoad::default() },
            leads,
            ..StoreReport::default()
        };
        let id = self.send(record.id.0, Request::Report(Box::new(report)));
        self.settle(group);
        match self.answers.remove(&id).expect("the report has no answer") {
            Response::Report(answer) => Ok(*answer),
            Response::Failed(error) => Err(error),
            other @ (Response::Answer(_) | Response::Split(_)) => panic!("{other:?} answers no report"),
        }
    }
}

pub(super) fn voter(id: u64, store_id: u64) -> PeerIdentity {
    PeerIdentity { id: PeerId(id), store_id: StoreId(store_id), role: PeerRole::Voter }
}

/// Returns a region as `init` makes it on store 1000.
pub(super) fn first(id: u64) -> Region {
    Region {
        id: RegionId(id),
        range: KeyRange::ALL,
        epoch: Epoch::FIRST,
        peers: vec![voter(1_000 + id, 1_000)],
    }
}

pub(super) fn with(region: &Region, start_key: &'static str, end_key: &'static str, version: u64) -> Region {
    let epoch = Epoch { version, ..region.epoch };
    Region { range: KeyRange::new(start_key, end_key), epoch, ..region.clone() }
}

/// Returns a placement leader that has begun a cluster.
pub(super) fn begun() -> (Bench, Group) {
    begun_at(ClusterVersion::LATEST)
}

fn begun_at(version: ClusterVersion) -> (Bench, Group) {
    let (mut bench, mut group) = (Bench::at_version(version, 1_000), Group::default());
    bench.lead(&mut group);
    (bench, group)
}
