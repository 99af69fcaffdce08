//! Ten thousand regions on three stores: the time and the cost until all of them have leaders again after the death of
//! one store, or a restart of all (decision 0020). The time is virtual; the cost of computation is measured with real
//! processes.

use std::{collections::BTreeSet, time::Duration};

use bytes::Bytes;
use placement::{AllocateIds, Answer, ChangeSettings, LeaderAnswer};
use sim::world::{AnswerBody, CallBody, HostId};
use store::{AdminAction, RegionStatus};
use types::{Goal, PeerId, RegionId, Split, SplitChild};

use super::{Cluster, LOOK_INTERVAL, is_bootstrapped};

/// The most children of one split.
const SPLIT_CHILDREN: usize = 1_000;

/// The most bytes of all keys in one split.
const SPLIT_KEYS_BYTES: usize = 256 << 10;

/// The time in which 99 of 100 regions of a dead store have a leader again, if there are a thousand.
const LED_AGAIN_P99: Duration = Duration::from_millis(1_200);

/// The time in which all of ten thousand regions have a leader again.
const LED_AGAIN_MAX: Duration = Duration::from_secs(2);

/// Machines with this many regions in addition to the first ones. All are asleep, and led from the first machine.
pub(super) struct Many {
    pub(super) cluster: Cluster,
    pub(super) regions: BTreeSet<RegionId>,
    /// The length of the keys at which regions begin.
    key_bytes: usize,
}

/// The effects of a fault.
struct Outage {
    /// The time for which each region had no serving leader, ascending.
    times: Vec<Duration>,
    /// The number of log syncs in that time, on all stores.
    sync_count: u64,
    /// The number of frames in that time, between all stores.
    frame_count: u64,
}

impl Many {
    fn new(seed: u64, count: usize) -> Many {
        Many::with_keys_of(6, 3, seed, count)
    }

    pub(super) fn with_keys_of(key_bytes: usize, host_count: usize, seed: u64, count: usize) -> Many {
        let cluster = Cluster::new(
            seed,
            host_count,
            store::Config { region_split_bytes: 0, ..store::Config::default() },
        );
        let mut many = Many { cluster, regions: BTreeSet::new(), key_bytes };
        many.bootstrap();
        many.divide(count);
        many.fall_asleep();
        many
    }

    fn bootstrap(&mut self) {
        let host_count = self.cluster.world.hosts().count();
        if host_count > 3 {
            self.cluster.advance(Duration::from_secs(20), |world| world.stores().len() == host_count);
            self.cluster.pass(Duration::from_secs(5));
            let call =
                ChangeSettings { voter_count: host_count.try_into().ok(), ..ChangeSettings::default() };
            self.cluster.call(HostId(0), CallBody::Placement(call.into()));
        }
        self.cluster.advance(Duration::from_secs(20), is_bootstrapped);
        let call = ChangeSettings { is_balancing: Some(false), ..ChangeSettings::default() };
        self.cluster.call(HostId(0), CallBody::Placement(call.into()));
        self.lead_from_first_host(RegionId::PLACEMENT);
        self.lead_from_first_host(RegionId::FIRST);
        self.regions = BTreeSet::from([RegionId::PLACEMENT, RegionId::FIRST]);
    }

    fn lead_from_first_host(&mut self, region_id: RegionId) {
        let (leader, _) = self.cluster.world.leader_of(region_id).expect("the region has a leader");
        if leader == HostId(0) {
            return;
        }
        let store = self.cluster.world.store(HostId(0)).expect("it runs").ident().store_id;
        let action = AdminAction::Goal { goal: Goal::Leader(store), epoch: None, change_id: 0 };
        self.cluster.call(leader, CallBody::Admin(region_id, action));
        self.cluster.advance(Duration::from_secs(2), |world| {
            world.leader_of(region_id).is_some_and(|(leader, _)| leader == HostId(0))
        });
    }

    /// Splits the last region repeatedly. The children's leaders are on the store of their parent's.
    fn divide(&mut self, count: usize) {
        let mut parent = RegionId::FIRST;
        let mut next_key = 0;
        while self.regions.len() < count + 2 {
            // A split is answered when it is applied, while a child begins to lead with the next round of its raft
            // worker.
            self.cluster.advance(Duration::from_secs(1), |world| world.leader_of(parent).is_some());
            let status = self.cluster.world.leader_of(parent).expect("the region has a leader").1;
            let region = status.region.expect("it has a descriptor");
            let children_max = SPLIT_CHILDREN.min(SPLIT_KEYS_BYTES / self.key_bytes);
            let children_count = children_max.min(count + 2 - self.regions.len());
            let call = AllocateIds { count: 4 * children_count as u64 + 1 };
            let body = self.cluster.call(HostId(0), CallBody::Placement(call.into()));
            let AnswerBody::Placement(Ok(Answer::Leader(LeaderAnswer::AllocateIds(first_id)))) = body else {
                panic!("no ids: {body:?}")
            };
            let mut ids = first_id..;
            let mut id = || ids.next().expect("ids do not end");
            let change_id = id();
            let children: Vec<_> = (next_key..next_key + children_count)
                .map(|key| SplitChild {
                    start_key: Bytes::from(format!("{key:06}{}", "x".repeat(self.key_bytes - 6))),
                    region_id: RegionId(id()),
                    peer_ids: region.peers.iter().map(|_| PeerId(id())).collect(),
                })
                .collect();
            next_key += children_count;
            self.regions.extend(children.iter().map(|child| child.region_id));
            let leader_stores = vec![status.peer.store_id];
            let split = Split { change_id, epoch: region.epoch, leader_stores, children };
            let next = split.children.last().expect("there are some").region_id;
            let body = self.cluster.call(HostId(0), CallBody::Admin(parent, AdminAction::Split(split)));
            assert_eq!(body, AnswerBody::Admin(Ok(())));
            parent = next;
        }
    }

    /// Waits until every peer of every region with keys sleeps.
    fn fall_asleep(&mut self) {
        let count = self.regions.len() - 1;
        self.cluster.pass(Duration::from_secs(4));
        self.cluster.advance(Duration::from_secs(60), |world| {
            let asleep = |host| {
                let statuses = world.store(host).map(|store| store.regions()).unwrap_or_default();
                let sleepers =
                    statuses.iter().filter(|peer| peer.is_asleep && peer.id != RegionId::PLACEMENT);
                sleepers.count()
            };
            world.hosts().all(|host| asleep(host) == count)
        });
    }

    /// Waits until every region has a serving leader.
    fn wait_until_led(&mut self) -> Outage {
        let began = self.cluster.world.now();
        let (sync_count, frame_count) = (self.sync_count(), self.cluster.world.counters().frames);
        let mut waiting = self.regions.clone();
        let mut times = Vec::new();
        while !waiting.is_empty() {
            let passed = self.cluster.world.now().since(began);
            assert!(passed < Duration::from_secs(10), "{} of {} are led", times.len(), self.regions.len());
            self.cluster.pass(LOOK_INTERVAL);
            let passed = self.cluster.world.now().since(began);
            let stores = self.cluster.world.hosts().filter_map(|host| self.cluster.world.store(host));
            for status in stores.flat_map(|store| store.regions()) {
                if serves(&status) && waiting.remove(&status.id) {
                    times.push(passed);
                }
            }
        }
        times.sort_unstable();
        Outage {
            times,
            sync_count: self.sync_count() - sync_count,
            frame_count: self.cluster.world.counters().frames - frame_count,
        }
    }

    fn sync_count(&self) -> u64 {
        self.cluster.world.hosts().map(|host| self.cluster.world.disk(host).counters().log_syncs).sum()
    }
}

impl Outage {
    fn p99(&self) -> Duration {
        self.times[self.times.len() * 99 / 100]
    }

    fn longest(&self) -> Duration {
        self.times[self.times.len() - 1]
    }
}

/// Returns whether a peer leads and has committed an entry in its term.
fn serves(status: &RegionStatus) -> bool {
    status.leader.is_some_and(|leader| leader.id == status.peer.id)
        && status.last.term == status.term
        && status.commit_index == status.last.index
}

fn tell(what: &str, outage: &Outage) {
    println!(
        "{what}: {} regions led again after {:?} (median), {:?} (p99), {:?} (longest); {} syncs, {} frames",
        outage.times.len(),
        outage.times[outage.times.len() / 2],
        outage.p99(),
        outage.longest(),
        outage.sync_count,
        outage.frame_count
    );
}

#[test]
fn a_thousand_regions_of_a_store_that_is_killed_are_led_again_soon() {
    let mut many = Many::new(3, 1_000);
    many.cluster.world.crash(HostId(0), Duration::from_secs(3_600));
    let outage = many.wait_until_led();
    tell("killed", &outage);
    assert!(outage.p99() <= LED_AGAIN_P99, "{:?}", outage.p99());
}

/// The votes and first entries of all regions share frames and syncs. On its own, each region would need 14 frames and
/// 5 syncs.
#[test]
fn ten_thousand_regions_are_led_again_soon_by_few_frames_and_syncs() {
    let mut many = Many::new(5, 10_000);
    let count = many.regions.len() as u64;
    // The other stores get no notice of the loss of power, and must detect the silence.
    many.cluster.world.power_loss(&[HostId(0)], Duration::from_secs(10));
    let outage = many.wait_until_led();
    tell("without power", &outage);
    assert!(outage.longest() <= LED_AGAIN_MAX, "{:?}", outage.longest());
    assert!(outage.frame_count < count, "{} frames", outage.frame_count);
    assert!(outage.sync_count < count / 40, "{} syncs", outage.sync_count);

    // A store that starts waits for a silent witness, but not for one whose machine refuses the connection.
    many.fall_asleep();
    many.cluster.world.crash(HostId(0), Duration::from_secs(10));
    let all: Vec<_> = many.cluster.world.hosts().collect();
    many.cluster.world.power_loss(&all[1..], Duration::from_millis(100));
    let outage = many.wait_until_led();
    tell("started again", &outage);
    // A machine takes up to 600 ms to start.
    assert!(outage.longest() <= Duration::from_millis(600) + LED_AGAIN_MAX, "{:?}", outage.longest());
    assert!(outage.frame_count < 2 * count, "{} frames", outage.frame_count);
    assert!(outage.sync_count < count / 4, "{} syncs", outage.sync_count);

    // The store returns and gets the missing entries, and all regions fall asleep again.
    assert!(many.cluster.world.store(HostId(0)).is_none());
    many.fall_asleep();
}

/// Placement's rows fill several pages when the store with its leader dies. The new leader reads them all, and gives
/// out ids again.
#[test]
fn a_new_placement_leader_reads_many_pages_of_rows() {
    let mut many = Many::with_keys_of(8_000, 3, 11, 800);
    many.cluster.world.crash(HostId(0), Duration::from_secs(3_600));
    let end = many.cluster.world.now() + Duration::from_secs(10);
    let allocate = || CallBody::Placement(AllocateIds { count: 1 }.into());
    while !matches!(
        many.cluster.call(HostId(1), allocate()),
        AnswerBody::Placement(Ok(Answer::Leader(LeaderAnswer::AllocateIds(_))))
    ) {
        assert!(many.cluster.world.now() < end, "no ids ten seconds after placement has lost its leader");
        many.cluster.pass(LOOK_INTERVAL);
    }
}
