//! Sleeping regions: what they cost, and the failures of stores and links that they may not miss (docs/internals/life-of-a-sleep.md).

use types::{PeerId, PeerIdentity, PeerRole, Term};

use super::*;
use crate::cluster::to_peers;

/// Returns a cluster of three stores in which regions 1 and 2 and `count` others sleep.
fn sleeping(count: u64) -> (Cluster, Vec<RegionId>) {
    let mut cluster = Cluster::three_voters();
    let mut regions = cluster.split_into(FIRST, count);
    regions.push(RegionId::FIRST);
    cluster.advance(Duration::from_secs(6));
    for (store, expected) in STORES.iter().zip([count + 2, count + 1, count + 1]) {
        assert_eq!(cluster.asleep_count(*store) as u64, expected, "store {store}");
    }
    cluster.sent.clear();
    (cluster, regions)
}

fn terms(cluster: &Cluster, store: StoreId, regions: &[RegionId]) -> Vec<Term> {
    regions.iter().map(|id| cluster.status(store, *id).expect("it has a peer").term).collect()
}

#[test]
fn idle_regions_say_nothing_and_stores_say_no_more_for_many_than_for_one() {
    let mut message_counts = Vec::new();
    for count in [1, 60] {
        let (mut cluster, _) = sleeping(count);
        cluster.advance(Duration::from_secs(20));
        assert_eq!(raft_count(&cluster), 0, "a sleeping peer sends nothing");
        message_counts.push(cluster.sent.len());
    }
    assert_eq!(message_counts[0], message_counts[1], "store heartbeats and digests are of stores");
}

#[test]
fn a_store_at_rest_sends_heartbeats_half_as_often() {
    let (mut cluster, regions) = sleeping(1);
    let heartbeats_in_two_seconds = |cluster: &mut Cluster| {
        cluster.sent.clear();
        cluster.advance(Duration::from_secs(2));
        cluster.sent.iter().filter(|(_, message)| matches!(message, StoreMessage::Heartbeat(_))).count()
    };
    let at_rest = heartbeats_in_two_seconds(&mut cluster);
    cluster.put_to_each(&regions);
    // The liveness actor asks the raft workers for their work twice a second.
    cluster.advance(Duration::from_millis(700));
    let at_work = heartbeats_in_two_seconds(&mut cluster);
    assert!((57..=63).contains(&at_rest), "{at_rest} heartbeats of three stores to two others each");
    assert!((117..=123).contains(&at_work), "{at_work} heartbeats of three stores to two others each");
    // A store does not rest either while it waits for the return of another one.
    cluster.kill(THIRD);
    cluster.advance(Duration::from_secs(8));
    assert_ne!(cluster.asleep_count(FIRST), 0);
    let waiting = heartbeats_in_two_seconds(&mut cluster);
    assert!((77..=83).contains(&waiting), "{waiting} heartbeats of two stores to two others each");
}

#[test]
fn the_followers_of_a_leader_whose_store_dies_elect_another_at_once() {
    let (mut cluster, regions) = sleeping(20);
    cluster.kill(FIRST);
    cluster.advance(Duration::from_millis(1_200));
    for region in regions {
        assert_eq!(cluster.leaders(region).len(), 1, "region {region}");
    }
    cluster.advance(Duration::from_secs(6));
    for store in [SECOND, THIRD] {
        assert_eq!(cluster.asleep_count(store), 21, "a dead store keeps nobody awake: {store}");
    }
}

/// A learner never campaigns, so only its leader can notice what it lacks.
#[test]
fn a_voter_or_learner_that_has_missed_a_write_gets_it_when_its_store_is_back() {
    for role in [PeerRole::Voter, PeerRole::Learner] {
        let mut cluster = Cluster::with_stores(3);
        let mut peers = cluster.region(FIRST).peers.clone();
        for (store, role) in [(SECOND, PeerRole::Voter), (THIRD, role)] {
            peers.push(PeerIdentity { id: PeerId(store.0 + 1_000), store_id: store, role });
        }
        assert_eq!(cluster.admin(FIRST, to_peers(peers, 1)), Ok(()));
        cluster = put_to_sleep(cluster);
        // The store is cut off and not killed, so it comes back in the same run.
        cluster.cut(THIRD);
        cluster.advance(Duration::from_secs(1));
        assert_eq!(cluster.put(FIRST, "a", "2"), Ok(Outcome::Done));
        cluster.advance(Duration::from_secs(6));
        assert!(status(&cluster, FIRST).is_asleep, "it sleeps although the {role:?} lacks the write");
        cluster.heal(THIRD);
        cluster.advance(Duration::from_millis(1_500));
        assert_eq!(cluster.stored(THIRD, "a").as_deref(), Some(b"2".as_slice()), "{role:?}");
        cluster.advance(Duration::from_secs(8));
        assert!(STORES.iter().all(|store| status(&cluster, *store).is_asleep), "{role:?}");
    }
}

#[test]
fn a_store_that_starts_again_wakes_what_it_led_and_what_it_followed() {
    let (mut cluster, regions) = sleeping(10);
    for restarted in [SECOND, FIRST] {
        cluster.restart(restarted);
        cluster.advance(Duration::from_millis(2_000));
        for region in &regions {
            let leaders = cluster.leaders(*region);
            assert_eq!(leaders.len(), 1, "region {region}");
            let terms = STORES.map(|id| cluster.status(id, *region).expect("it has a peer").term);
            assert!(terms.iter().all(|term| *term == terms[0]), "region {region}: {terms:?}");
        }
        cluster.advance(Duration::from_secs(6));
        assert_eq!(cluster.asleep_count(SECOND), regions.len());
        assert_eq!(cluster.asleep_count(THIRD), regions.len());
    }
}

#[test]
fn a_restarted_follower_disturbs_no_leader() {
    let (mut cluster, regions) = sleeping(10);
    let before = terms(&cluster, FIRST, &regions);
    cluster.restart(SECOND);
    cluster.advance(Duration::from_secs(3));
    assert_eq!(terms(&cluster, FIRST, &regions), before);
}

#[test]
fn a_cluster_that_starts_again_is_led_soon() {
    let (mut cluster, regions) = sleeping(60);
    let disks = STORES.map(|id| cluster.kill(id));
    for (id, disk) in STORES.into_iter().zip(disks) {
        cluster.revive(id, disk);
    }
    cluster.advance(Duration::from_millis(2_000));
    for region in &regions {
        assert_eq!(cluster.leaders(*region).len(), 1, "region {region}");
    }
}

#[test]
fn a_sleeping_leader_that_no_quorum_confirms_steps_down() {
    let (mut cluster, regions) = sleeping(5);
    // The leader receives the messages of the other stores, but they do not receive its own.
    cluster.cut_link(FIRST, SECOND);
    cluster.cut_link(FIRST, THIRD);
    cluster.advance(Duration::from_millis(1_500));
    for region in &regions {
        let leaders = cluster.leaders(*region);
        assert!(!leaders.contains(&FIRST), "region {region} is led from {leaders:?}");
        assert_eq!(leaders.len(), 1, "region {region}");
    }
    cluster.heal_link(FIRST, SECOND);
    cluster.heal_link(FIRST, THIRD);
    cluster.advance(Duration::from_secs(10));
    assert_eq!(cluster.asleep_count(THIRD), regions.len());
}

#[test]
fn one_deaf_follower_deposes_no_leader() {
    let (mut cluster, regions) = sleeping(5);
    let before = terms(&cluster, FIRST, &regions);
    cluster.cut_link(FIRST, SECOND);
    cluster.advance(Duration::from_secs(10));
    cluster.heal_link(FIRST, SECOND);
    cluster.advance(Duration::from_secs(10));
    for (region, term) in regions.iter().zip(before) {
        assert_eq!(cluster.leaders(*region), [FIRST], "region {region}");
        assert_eq!(cluster.status(THIRD, *region).expect("it has a peer").term, term);
    }
    assert_eq!(cluster.asleep_count(SECOND), regions.len());
}

#[test]
fn a_late_heartbeat_deposes_no_sleeping_leader_and_keeps_no_peer_awake() {
    let mut cluster = three_voters();
    let late = cluster.sent.iter().filter_map(|(_, it)| envelope_of(it)).rfind(|it| {
        it.to.store_id == SECOND
            && matches!(it.message.body, MessageBody::Heartbeat { echo, .. } if echo != raft::Echo::default())
    });
    let late = late.expect("the leader has asked for an answer").clone();
    cluster = put_to_sleep(cluster);
    let term = status(&cluster, FIRST).term;
    cluster.receive(SECOND, FIRST, StoreMessage::Raft(late));
    assert_ne!(raft_count(&cluster), 0, "the follower answers");
    cluster.advance(Duration::from_secs(5));
    assert!(STORES.map(|store| status(&cluster, store)).iter().all(|it| it.term == term && it.is_asleep));
}

#[test]
fn a_store_that_was_stalled_itself_suspects_nobody() {
    let (mut cluster, regions) = sleeping(4);
    let before = terms(&cluster, FIRST, &regions);
    // The pause is long enough for the other stores to suspect this one, but only for a moment.
    cluster.stall(SECOND, Duration::from_millis(550));
    cluster.advance(Duration::from_secs(5));
    cluster.stall(SECOND, Duration::from_millis(3_000));
    cluster.advance(Duration::from_secs(15));
    assert_eq!(terms(&cluster, FIRST, &regions), before);
    assert_eq!(cluster.asleep_count(SECOND), regions.len());
}

#[test]
fn a_flapping_link_does_not_wake_regions_with_every_flap() {
    let (mut cluster, regions) = sleeping(4);
    cluster.cut(THIRD);
    cluster.advance(Duration::from_secs(5));
    // The link works for 300 ms and fails for 700. After some repetitions, the other stores trust the store only once
    // the link works for longer.
    let flap = |cluster: &mut Cluster| {
        cluster.heal(THIRD);
        cluster.advance(Duration::from_millis(300));
        cluster.cut(THIRD);
        cluster.advance(Duration::from_millis(700));
    };
    (0..6).for_each(|_| flap(&mut cluster));
    cluster.advance(Duration::from_secs(4));
    for _ in 0..6 {
        flap(&mut cluster);
        assert_eq!(
            [FIRST, SECOND].map(|store| cluster.asleep_count(store)),
            [regions.len() + 1, regions.len()]
        );
    }
}
