//! The leaders' reports to placement. A leader reports each change once, and sends nothing while nothing changes.

use std::time::Duration;

use store::LeadChanges;
use types::{PeerId, RegionId, StoreId};

use super::{
    FIRST,
    cluster::{Cluster, led_on, to_peers},
};

/// A report about region 2: its leader's store, its number of peers and the peers that are down, or the end of the
/// leadership.
type Said = Result<(StoreId, usize, Vec<PeerId>), RegionId>;

/// Returns the reports about region 2 since the last call.
fn said(cluster: &Cluster) -> Vec<Said> {
    let changes = std::mem::take(&mut *cluster.placement.changes.lock().expect("no test panics here"));
    let each = changes.into_iter().flat_map(|LeadChanges { leads, leads_no_longer }| {
        let leads = leads.into_iter().filter(|lead| lead.region.id == RegionId::FIRST);
        let leads = leads.map(|lead| Ok((lead.leader.store_id, lead.region.peers.len(), lead.down_peers)));
        let lost = leads_no_longer.into_iter().filter(|id| *id == RegionId::FIRST).map(Err);
        leads.chain(lost).collect::<Vec<_>>()
    });
    each.collect()
}

#[test]
fn a_leader_says_what_changes_and_nothing_twice() {
    let mut cluster = Cluster::with_stores(3);
    assert_eq!(said(&cluster), [Ok((FIRST, 1, Vec::new()))], "it leads");
    cluster.grow_to_three_voters();
    let grown = said(&cluster);
    assert_eq!(grown.last(), Some(&Ok((FIRST, 3, Vec::new()))));
    assert!(grown.len() < 12, "one for each step, and for learners that catch up: {grown:?}");
    // Neither writes nor the passing of time cause a report.
    for _ in 0..60 {
        cluster.put(FIRST, "a", "1").expect("it serves");
        cluster.advance(Duration::from_millis(500));
    }
    assert_eq!(said(&cluster), []);
    // The leader reports once that a store misses a write, and once that it is back.
    cluster.cut(StoreId(1_002));
    cluster.put(FIRST, "a", "1").expect("it serves");
    cluster.advance(Duration::from_secs(20));
    let heard = said(&cluster);
    assert_eq!(heard.last(), Some(&Ok((FIRST, 3, vec![PeerId(2_002)]))));
    assert!(heard.len() <= 2, "that it lags, that it is down: {heard:?}");
    cluster.heal(StoreId(1_002));
    cluster.advance(Duration::from_secs(20));
    assert_eq!(said(&cluster).last(), Some(&Ok((FIRST, 3, Vec::new()))));
    // Both the old and the new leader report a transfer.
    cluster.admin(FIRST, led_on(StoreId(1_001))).expect("it is begun");
    cluster.advance(Duration::from_secs(3));
    let mut moved = said(&cluster);
    moved.sort_by_key(Result::is_ok);
    assert_eq!(moved, [Err(RegionId::FIRST), Ok((StoreId(1_001), 3, Vec::new()))]);
}

/// A leader that is removed reports the end of its leadership.
#[test]
fn a_leader_that_is_removed_leads_no_longer() {
    let mut cluster = Cluster::three_voters();
    let peers = cluster.region(FIRST).peers.iter().filter(|peer| peer.store_id != FIRST).copied().collect();
    said(&cluster);
    cluster.admin(FIRST, to_peers(peers, 2)).expect("the leader takes it on");
    cluster.advance(Duration::from_secs(5));
    let said = said(&cluster);
    assert_eq!(said.iter().filter(|said| said.is_err()).count(), 1, "{said:?}");
    let led_by = |said: &Said| said.as_ref().ok().map(|lead| lead.0);
    let last = said.iter().filter_map(led_by).next_back();
    assert!(last.is_some_and(|store| store != FIRST), "{said:?}");
}

#[test]
fn a_sleeping_leader_reports_the_size_that_a_late_count_finds() {
    let mut cluster = crate::quarantine::three_voters();
    for key in ["a", "b", "c"] {
        cluster.put(FIRST, key, "1").unwrap();
    }
    // A new leader reports its size however small it is.
    let leader = StoreId(1_001);
    cluster.admin(FIRST, led_on(leader)).unwrap();
    cluster.advance(Duration::from_secs(1));
    cluster.hang(leader, "sizer");
    let context = store::RequestContext { region_id: RegionId::FIRST, ..store::RequestContext::default() };
    cluster
        .submit(leader, context, types::Command::DeleteRange { range: types::KeyRange::new("a", "z") })
        .unwrap();
    cluster.pass(Duration::from_secs(10));
    assert!(cluster.status(leader, RegionId::FIRST).unwrap().is_asleep);
    said(&cluster);
    cluster.resume(leader, "sizer");
    cluster.pass(Duration::from_secs(1));
    assert_eq!(said(&cluster), [Ok((leader, 3, Vec::new()))]);
}
