//! No leadership goes to a store that cannot answer, and no region waits for one. Either would stop the region's writes for an
//! election timeout.

use std::time::Duration;

use raft::MessageBody;
use store::{AdminAction, Error, StoreMessage};
use types::{Outcome, PeerId, PeerIdentity, RegionId, Split, StoreId};

use crate::{
    FIRST,
    cluster::{CHILD, Cluster, STORES, led_on, to_peers},
};

const SECOND: StoreId = StoreId(1_001);
const THIRD: StoreId = StoreId(1_002);

/// Returns a cluster whose first store leads three voters, a second after a fault.
fn after(store_count: u64, fault: impl FnOnce(&mut Cluster)) -> Cluster {
    let mut cluster = Cluster::with_stores(store_count);
    cluster.grow_to_three_voters();
    fault(&mut cluster);
    cluster.advance(Duration::from_secs(1));
    cluster
}

#[test]
fn a_transfer_to_a_store_that_is_dead_mute_or_deaf_is_refused_and_stops_no_write() {
    let faults: [fn(&mut Cluster); 3] = [
        |cluster| drop(cluster.kill(SECOND)),
        |cluster| cluster.cut_link(SECOND, FIRST),
        |cluster| cluster.cut_link(FIRST, SECOND),
    ];
    for (at, fault) in faults.into_iter().enumerate() {
        let mut cluster = after(3, fault);
        let refusal = cluster.admin(FIRST, led_on(SECOND));
        assert!(
            matches!(&refusal, Err(Error::Refused(text)) if text.contains("suspected")),
            "{at}: {refusal:?}"
        );
        let asked_at = cluster.now();
        assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done), "fault {at}");
        assert!(cluster.now().since(asked_at) < Duration::from_millis(50), "fault {at}");
    }
}

#[test]
fn a_store_that_is_back_gets_leaderships_again() {
    let mut cluster = after(3, |cluster| cluster.cut(SECOND));
    assert!(cluster.admin(FIRST, led_on(SECOND)).is_err());
    cluster.heal(SECOND);
    cluster.advance(Duration::from_secs(1));
    assert_eq!(cluster.admin(FIRST, led_on(SECOND)), Ok(()));
    cluster.advance(Duration::from_millis(100));
    assert_eq!(cluster.leader(RegionId::FIRST), Some(SECOND));
}

#[test]
fn a_region_that_is_younger_than_the_suspicion_knows_of_it() {
    let mut cluster = after(3, |cluster| drop(cluster.kill(SECOND)));
    let split = cluster.split_at(FIRST, "m", 2);
    assert_eq!(cluster.admin(FIRST, split), Ok(()));
    cluster.advance(Duration::from_millis(200));
    assert!(matches!(cluster.admin_of(FIRST, CHILD, led_on(SECOND)), Err(Error::Refused(_))));
    assert_eq!(cluster.admin_of(FIRST, CHILD, led_on(THIRD)), Ok(()));
}

#[test]
fn a_leader_that_leaves_its_region_chooses_a_live_transferee() {
    let mut cluster = after(4, |cluster| drop(cluster.kill(SECOND)));
    let mut goal = cluster.region(FIRST).peers.clone();
    let own = goal.remove(0);
    goal.push(PeerIdentity { id: PeerId(2_003), store_id: StoreId(1_003), ..own });
    assert_eq!(goal[0].store_id, SECOND, "the dead store is the first choice");
    assert_eq!(cluster.admin(FIRST, to_peers(goal, 2)), Ok(()));
    cluster.advance(Duration::from_secs(2));
    assert_eq!(cluster.leader(RegionId::FIRST), Some(THIRD));
}

/// The time from the death of a store to the end of the elections: its silence is evidence after 600 ms.
const FAILOVER: Duration = Duration::from_millis(750);

#[test]
fn a_child_whose_first_leader_dies_unheard_fails_over_like_any_region() {
    for born_after in [0, 300, 650].map(Duration::from_millis) {
        let mut cluster = Cluster::three_voters();
        let AdminAction::Split(split) = cluster.split_at(FIRST, "m", 2) else { unreachable!() };
        STORES.into_iter().for_each(|store| cluster.hang(store, "apply-0"));
        let _answer =
            cluster.start_admin(FIRST, AdminAction::Split(Split { leader_stores: vec![SECOND], ..split }));
        cluster.settle();
        drop(cluster.kill(SECOND));
        cluster.advance(born_after);
        [FIRST, THIRD].into_iter().for_each(|store| cluster.resume(store, "apply-0"));
        cluster.advance(FAILOVER - born_after);
        assert!(cluster.leader(CHILD).is_some(), "born {born_after:?} after the death");
    }
}

#[test]
fn regions_whose_elected_leader_dies_unheard_fail_over_like_any_region() {
    let mut cluster = Cluster::three_voters();
    let regions = cluster.split_into(FIRST, 20);
    cluster.lose(|from, _, message| {
        let StoreMessage::Raft(envelope) = message else { return false };
        from == SECOND && !matches!(envelope.message.body, MessageBody::VoteRequest { .. })
    });
    for region_id in &regions {
        assert_eq!(cluster.admin_of(FIRST, *region_id, led_on(SECOND)), Ok(()));
    }
    cluster.settle();
    assert!(regions.iter().all(|id| cluster.leader(*id) == Some(SECOND)));
    drop(cluster.kill(SECOND));
    cluster.advance(FAILOVER);
    let leaderless: Vec<_> = regions.iter().filter(|id| cluster.leader(**id).is_none()).collect();
    assert!(leaderless.is_empty(), "{leaderless:?}");
}
