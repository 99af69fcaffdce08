//! Stores that fall silent, return or are retired. No region loses data that it needs.

use types::{Epoch, KeyRange, Peer, Region, RegionId, StoreId, StorePicture, StoreState};

use super::{changes::Cluster, *};
use crate::core::{
    api::RegionChange,
    ask::{ChangeSettings, GetStore, RegisterStore, SetStoreState},
    limits::{REPLACE_AFTER, STORE_LIVE_WITHIN, STORE_UNHEARD_KEPT, STORES_UNHEARD_MAX},
    need::has_live_majority,
};

fn set(store_id: StoreId, state: StoreState) -> SetStoreState {
    SetStoreState { store_id, state, author: "ada".into() }
}

fn refusal(result: Result<(), Error>) -> String {
    match result {
        Err(Error::Invalid(text)) => text,
        other => panic!("{other:?}"),
    }
}

impl Cluster {
    /// Makes eight regions of three copies. Each store lacks a peer of two of them.
    fn spread(&mut self) {
        let stores: Vec<StoreId> = (0..4).map(|at| self.store(at)).collect();
        let bound = |at: u64| if at.is_multiple_of(8) { Bytes::new() } else { Bytes::from(at.to_string()) };
        for at in 0..8 {
            let without = stores[usize::try_from(at).unwrap() % 4];
            let on = stores.iter().filter(|id| **id != without);
            let id = if at == 0 { 2 } else { 10 + at };
            let peers =
                (0..).zip(on).map(|(peer, id_of_store)| voter(id * 100 + peer, id_of_store.0)).collect();
            let range = KeyRange { start_key: bound(at), end_key: bound(at + 1) };
            let region =
                Region { id: RegionId(id), range, epoch: Epoch { conf_version: 3, version: 2 }, peers };
            self.regions.retain(|known| known.id != region.id);
            self.leaders.truncate(self.regions.len());
            self.leaders.push(region.peers[0].store_id);
            self.regions.push(region);
        }
        self.report();
        self.carry_out_all();
    }

    /// Makes these stores silent. Regions with a majority on other stores get another leader.
    fn silence(&mut self, silent: &[StoreId]) {
        self.silent = silent.to_vec();
        for (region, leader) in self.regions.iter().zip(&mut self.leaders) {
            let is_live = |peer: &&Peer| !silent.contains(&peer.store_id);
            let heir = region
                .peers
                .iter()
                .find(|peer| is_live(peer))
                .filter(|_| has_live_majority(region, |id| !silent.contains(&id)));
            *leader =
                heir.or_else(|| region.peers.iter().find(|peer| !is_live(peer))).expect("a peer").store_id;
        }
        self.report();
    }

    /// Lets seconds pass, in which regions reach their goals.
    fn work(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.pass_reporting(1);
            self.carry_out_all();
        }
    }

    fn picture(&mut self, id: StoreId) -> StorePicture {
        self.call(GetStore { store_id: id }).unwrap().expect("the store has no row")
    }

    fn has_peers_on(&self, id: StoreId) -> bool {
        self.regions.iter().any(|region| region.find_peer_on(id).is_some())
    }
}

/// Two of four services start before their disks are mounted, and run for a while in the empty directories below. After the disks
/// are mounted, the data in those directories are gone.
#[test]
fn two_disks_that_are_mounted_late_lose_nothing() {
    for first in 0..3 {
        let mut cluster = Cluster::new();
        let on = ChangeSettings { is_balancing: Some(true), ..ChangeSettings::default() };
        cluster.call(on).unwrap();
        cluster.spread();
        // The placement group has voters on the first three stores, and needs two of them.
        let late = [cluster.store(first), cluster.store(3)];
        let addresses = late.map(|id| cluster.picture(id).record.address);
        cluster.silence(&late);
        cluster.work(11);
        let temporary = addresses.each_ref().map(|address| cluster.join(address));
        cluster.work(120);
        for id in late {
            let text = refusal(cluster.call(set(id, StoreState::Removed)));
            assert!(text.contains("have no majority without it"), "{text}");
        }
        cluster.next_host();
        cluster.work(120);
        assert!(temporary.iter().any(|id| cluster.has_peers_on(*id)), "no temporary store gets copies");

        cluster.silence(&temporary);
        for region in &cluster.regions {
            assert!(has_live_majority(region, |id| !temporary.contains(&id)), "{region:?}");
        }
        cluster.work(5);
        for (id, address) in late.into_iter().zip(addresses) {
            let StorePicture { record, is_live, .. } = cluster.picture(id);
            assert_eq!((record.state, record.address, is_live), (StoreState::Up, address, true));
        }
        cluster.work(60);
        for id in temporary {
            assert!(!cluster.has_peers_on(id), "the peers of the temporary store are not replaced");
            cluster.call(set(id, StoreState::Removed)).unwrap();
        }
    }
}

/// The disk is lost for good. Placement retires the store's id after the time in which a disk may return. Until then the new store
/// is provisional.
#[test]
fn a_store_that_lost_its_disk_is_replaced_and_retired() {
    let mut cluster = Cluster::new();
    cluster.spread();
    let lost = cluster.store(3);
    cluster.silence(&[lost]);
    cluster.work(11);
    let new = cluster.join("d:1");
    cluster.work(20);
    assert!(!cluster.has_peers_on(lost) && cluster.has_peers_on(new));
    assert_eq!(cluster.picture(lost).record.state, StoreState::Up, "the disk may still return");
    cluster.work(REPLACE_AFTER.as_secs());
    assert_eq!(cluster.picture(lost).record.state, StoreState::Removed);
}

/// A drained store starts again with an empty disk. Placement does not wait for the old disk.
#[test]
fn a_drained_store_that_begins_anew_is_retired_at_once() {
    let mut cluster = Cluster::new();
    let c = cluster.store(2);
    cluster.call(set(c, StoreState::Draining)).unwrap();
    cluster.work(10);
    cluster.silence(&[c]);
    cluster.work(11);
    cluster.join("c:1");
    cluster.work(2);
    assert_eq!(cluster.picture(c).record.state, StoreState::Removed);
}

/// An operator retires stores whose disks are healthy.
#[test]
fn stores_that_regions_need_are_not_forgotten() {
    let mut cluster = Cluster::new();
    cluster.spread();
    let [a, c, d] = [0, 2, 3].map(|at| cluster.store(at));
    let alive = refusal(cluster.call(set(a, StoreState::Removed)));
    assert!(alive.contains("is alive and has peers"), "{alive}");
    cluster.silence(&[c, d]);
    cluster.work(11);
    for id in [c, d] {
        let text = refusal(cluster.call(set(id, StoreState::Removed)));
        assert!(
            text.contains("needed by") && text.contains("4 of them have no majority without it"),
            "{text}"
        );
        let named = text.split(['(', ')']).nth(1).unwrap();
        assert!(
            named.ends_with(", ...") && named.matches(',').count() == 3,
            "three regions are named: {text}"
        );
    }
    cluster.silence(&[d]);
    cluster.work(11);
    let text = refusal(cluster.call(set(d, StoreState::Removed)));
    assert!(text.contains("copies are not replaced yet"), "{text}");
    // A new host retires no store before the others have reported.
    cluster.next_host();
    assert!(cluster.call(set(d, StoreState::Removed)).is_err());
}

/// An operator can drain a dead store, and cancel that. Once the store has no peers, it can be forgotten.
#[test]
fn a_dead_store_is_drained_and_forgotten() {
    let mut cluster = Cluster::new();
    cluster.spread();
    let dead = cluster.store(3);
    cluster.silence(&[dead]);
    cluster.work(11);
    cluster.load.available_bytes = 40;
    cluster.report();
    cluster.call(set(dead, StoreState::Draining)).unwrap();
    cluster.work(20);
    let obstacle = cluster.picture(dead).obstacle;
    assert!(obstacle.contains("6 regions keep a peer there") && obstacle.contains("is full"), "{obstacle}");
    cluster.call(set(dead, StoreState::Up)).unwrap();
    cluster.load.available_bytes = 500;
    cluster.work(20);
    assert!(cluster.has_peers_on(dead), "the drain goes on after it was cancelled");
    let new = cluster.join("e:1");
    cluster.call(set(dead, StoreState::Draining)).unwrap();
    cluster.work(30);
    assert!(!cluster.has_peers_on(dead) && cluster.has_peers_on(new));
    assert_eq!(cluster.call(set(dead, StoreState::Removed)), Ok(()));
}

#[test]
fn a_silent_store_is_replaced_after_the_time_that_the_settings_name() {
    let mut cluster = Cluster::new();
    cluster.join("e:1");
    cluster.spread();
    let silent = cluster.store(3);
    let after = |seconds: u64| {
        let replace_after = Some(std::time::Duration::from_secs(seconds));
        ChangeSettings { replace_after, ..ChangeSettings::default() }
    };
    assert!(
        refusal(cluster.call(after(STORE_LIVE_WITHIN.as_secs() - 1))).contains("cannot be replaced after 9s")
    );
    let session_life = Some(std::time::Duration::from_secs(60));
    let brief = ChangeSettings { session_life, ..ChangeSettings::default() };
    assert!(refusal(cluster.call(brief)).contains("cannot expire after 60s"));
    cluster.call(after(300)).unwrap();
    cluster.silence(&[silent]);
    cluster.work(295);
    assert!(cluster.has_peers_on(silent), "the store may still return");
    cluster.work(20);
    assert!(!cluster.has_peers_on(silent));
    assert_eq!(cluster.picture(silent).record.state, StoreState::Up, "the store is retired");
}

/// A store returns while placement replaces its first peers. It keeps the others.
#[test]
fn a_store_that_returns_keeps_the_peers_that_are_left() {
    let mut cluster = Cluster::new();
    cluster.join("e:1");
    cluster.spread();
    let silent = cluster.store(3);
    cluster.silence(&[silent]);
    cluster.pass_reporting(REPLACE_AFTER.as_secs() + 2);
    let begun =
        cluster.bench.goals.iter().map(|(_, goal)| goal.region_id).collect::<std::collections::BTreeSet<_>>();
    assert!(!begun.is_empty());
    cluster.silence(&[]);
    cluster.bench.goals.clear();
    let before = cluster.regions.clone();
    cluster.work(60);
    for (old, new) in before.iter().zip(&cluster.regions) {
        assert!(begun.contains(&old.id) || old.peers == new.peers, "{old:?}, {new:?}");
    }
}

#[test]
fn a_drain_that_cannot_end_says_why() {
    let mut cluster = Cluster::new();
    let [b, d] = [1, 3].map(|at| cluster.store(at));
    cluster.silence(&[d]);
    cluster.work(11);
    cluster.call(set(b, StoreState::Draining)).unwrap();
    cluster.work(2);
    let obstacle = cluster.picture(b).obstacle;
    assert!(
        obstacle.contains("2 regions keep a peer there") && obstacle.contains("add a store"),
        "{obstacle}"
    );
    cluster.silence(&[]);
    cluster.work(5);
    assert_eq!(cluster.picture(b).obstacle, "");
    assert!(!cluster.has_peers_on(b));
}

/// With five stores the placement group has five voters. Then one store is drained.
#[test]
fn the_placement_group_shrinks_with_the_cluster() {
    let mut cluster = Cluster::new();
    let e = cluster.join("e:1");
    cluster.work(10);
    assert_eq!(cluster.voters(1).len(), 5);
    cluster.call(set(e, StoreState::Draining)).unwrap();
    cluster.work(10);
    assert!(cluster.voters(1).len() == 3 && !cluster.has_peers_on(e), "{:?}", cluster.voters(1));
    assert_eq!(cluster.call(set(e, StoreState::Removed)), Ok(()));
}

/// A store without its disk and the newcomer at its address count as one store, so the placement group does not grow.
#[test]
fn newcomers_at_the_addresses_of_silent_stores_do_not_count_twice() {
    let mut cluster = Cluster::new();
    let late = [2, 3].map(|at| cluster.store(at));
    let addresses = late.map(|id| cluster.picture(id).record.address);
    cluster.silence(&late);
    cluster.work(11);
    let temporary = addresses.map(|address| cluster.join(&address));
    cluster.work(20);
    assert_eq!(cluster.voters(1).len(), 3);
    cluster.silence(&temporary);
    for _ in 0..20 {
        cluster.work(1);
        assert_eq!(cluster.voters(1).len(), 3, "{:?}", cluster.voters(1));
    }
    assert!(temporary.iter().all(|id| !cluster.has_peers_on(*id)));
}

#[test]
fn operators_cannot_take_copies_away_or_rely_on_provisional_stores() {
    let mut cluster = Cluster::new();
    let [a, b, c, d] = [0, 1, 2, 3].map(|at| cluster.store(at));
    let one = cluster.change(2, RegionChange::SetStores(vec![a]));
    assert!(matches!(&one, Err(Error::Invalid(text)) if text.contains("should have 3 copies")), "{one:?}");
    let two = cluster.change(2, RegionChange::SetStores(vec![a, d]));
    assert!(matches!(two, Err(Error::Invalid(_))), "{two:?}");
    cluster.silence(&[c, d]);
    cluster.work(11);
    let temporary = ["c:1", "d:1"].map(|address| cluster.join(address));
    cluster.work(30);
    let [new, other] = temporary;
    let both = cluster.change(2, RegionChange::SetStores(vec![a, new, other]));
    assert!(matches!(&both, Err(Error::Invalid(text)) if text.contains("may vanish")), "{both:?}");
    assert!(cluster.voters(2).contains(&b));
}

/// A registered store may never start.
#[test]
fn stores_that_never_report_are_few_and_forgotten() {
    let mut cluster = Cluster::new();
    let register = |cluster: &mut Cluster, number: u64| {
        let address = format!("never-{number}:1");
        let record = StoreRecord { address, registration_nonce: 1_000 + number, ..StoreRecord::default() };
        Ok(cluster.call(RegisterStore { record })?.store_id)
    };
    let count = STORES_UNHEARD_MAX as u64;
    let ids: Vec<_> = (1..=count).map(|number| register(&mut cluster, number).unwrap()).collect();
    assert!(matches!(register(&mut cluster, count + 1), Err(Error::Busy { .. })));
    assert_eq!(register(&mut cluster, count), Ok(ids[ids.len() - 1]), "the store repeats its request");
    cluster.pass_reporting(STORE_UNHEARD_KEPT.as_secs() + 60);
    assert!(ids.iter().all(|id| cluster.picture(*id).record.state == StoreState::Removed));
    assert!(register(&mut cluster, count + 1).is_ok());
}
