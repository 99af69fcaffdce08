//! Replicas that do not count: those that are silent, behind, diverged, or from an older directory.

use std::time::Duration;

use raft::MessageBody;
use store::{AdminAction, StoreMessage};
use types::{Outcome, PeerId, RegionId, StoreId};

use crate::{
    FIRST,
    cluster::{Cluster, to_peers},
    corruption::ended,
    get,
    logs::Lines,
    quarantine::{overwrite, three_voters},
};

const SECOND: StoreId = StoreId(1_001);
const THIRD: StoreId = StoreId(1_002);
const WHILE: Duration = Duration::from_secs(4);

#[test]
fn a_leader_drops_no_live_voter_beside_a_dead_one() {
    let mut cluster = three_voters();
    let (peers, disk) = (cluster.region(FIRST).peers.clone(), cluster.kill(THIRD));
    cluster.advance(Duration::from_millis(400));
    let last_index = cluster.last_index(FIRST);
    assert_eq!(cluster.admin(FIRST, to_peers(vec![peers[0], peers[2]], 9)), Ok(()));
    cluster.advance(WHILE);
    assert_eq!(cluster.last_index(FIRST), last_index);
    cluster.revive(THIRD, disk);
    cluster.advance(WHILE);
    assert_eq!(cluster.region(FIRST).peers, [peers[0], peers[2]]);
}

#[test]
fn a_leader_that_leaves_does_not_wait_for_an_unfit_transferee() {
    let mut cluster = three_voters();
    let goal = cluster.region(FIRST).peers[1..].to_vec();
    [SECOND, THIRD].into_iter().for_each(|id| cluster.set_free_bytes(id, 200 << 20));
    cluster.advance(WHILE);
    assert_eq!(cluster.admin(FIRST, to_peers(goal, 9)), Ok(()));
    cluster.advance(WHILE);
    assert_eq!(cluster.region(SECOND).configuration().voters.len(), 2);
}

fn reported_behind(cluster: &Cluster) -> Vec<PeerId> {
    let changes = cluster.placement.changes.lock().expect("no test panics here");
    let last = changes.iter().flat_map(|it| &it.leads).rfind(|it| it.region.id == RegionId::FIRST);
    last.expect("it has reported").pending_peers.clone()
}

#[test]
fn a_leader_that_cannot_commit_reports_the_followers_that_it_waits_for() {
    let mut cluster = three_voters();
    cluster.advance(WHILE);
    [SECOND, THIRD].into_iter().for_each(|id| cluster.hang(id, "log-writer"));
    let write = cluster.start_put(FIRST, "a", "2");
    cluster.advance(WHILE);
    assert_eq!(reported_behind(&cluster), [PeerId(2_001), PeerId(2_002)]);
    [SECOND, THIRD].into_iter().for_each(|id| cluster.resume(id, "log-writer"));
    cluster.advance(WHILE);
    assert_eq!((cluster.finish(write), reported_behind(&cluster)), (Ok(Outcome::Done), vec![]));
}

#[test]
fn both_ends_of_a_stuck_lane_call_the_other_unreachable() {
    let mut cluster = three_voters();
    let unreachable =
        |cluster: &Cluster| [FIRST, SECOND, THIRD].map(|id| cluster.store(id).condition().unreachable);
    cluster
        .lose(|from, to, message| (from, to) == (SECOND, THIRD) && matches!(message, StoreMessage::Probe(_)));
    cluster.advance(2 * WHILE);
    assert_eq!(unreachable(&cluster), [vec![], vec![THIRD], vec![SECOND]]);
    cluster.lose_nothing();
    cluster.advance(2 * WHILE);
    assert!(unreachable(&cluster).iter().all(Vec::is_empty));
}

#[test]
fn a_follower_that_answers_and_lacks_entries_is_reported_as_behind() {
    let mut cluster = three_voters();
    let pending_after_writes = |cluster: &mut Cluster| {
        for _ in 0..8 {
            assert_eq!(cluster.put(FIRST, "a", "2"), Ok(Outcome::Done));
            cluster.advance(WHILE / 8);
        }
        reported_behind(cluster)
    };
    cluster.hang(THIRD, "log-writer");
    assert_eq!(pending_after_writes(&mut cluster), [PeerId(2_002)]);
    cluster.resume(THIRD, "log-writer");
    assert_eq!(pending_after_writes(&mut cluster), []);
}

/// Returns the stores with a corrupt peer, after some followers have taken another value than their leader.
fn corrupt_after_divergence(followers: &'static [StoreId]) -> Vec<StoreId> {
    let mut cluster = three_voters();
    cluster.alter(move |message| {
        if let StoreMessage::Raft(envelope) = message
            && followers.contains(&envelope.to.store_id)
            && let MessageBody::Append { entries, .. } = &mut envelope.message.body
        {
            for entry in entries {
                if let Some(at) = entry.payload.windows(4).position(|bytes| bytes == b"1000") {
                    entry.payload = [&entry.payload[..at], b"9", &entry.payload[at + 1..]].concat().into();
                }
            }
        }
    });
    assert_eq!(cluster.put(FIRST, "a", "1000"), Ok(Outcome::Done));
    let _next = cluster.start_put(FIRST, "b", "1");
    cluster.advance(3 * WHILE);
    assert_eq!(cluster.put_to(RegionId::FIRST, "c", "1"), Ok(Outcome::Done));
    cluster.stores().into_iter().filter(|id| !cluster.store(*id).corrupt_peers().is_empty()).collect()
}

#[test]
fn the_log_that_differs_from_the_majority_is_the_corrupt_one_also_if_it_is_the_leaders() {
    assert_eq!(corrupt_after_divergence(&[THIRD]), [THIRD]);
    assert_eq!(corrupt_after_divergence(&[SECOND, THIRD]), [FIRST]);
}

#[test]
fn an_older_directory_waits_for_a_slow_witness_of_its_last_acknowledgement_and_ends() {
    for restarts_witness in [false, true] {
        let mut cluster = three_voters();
        cluster.advance(WHILE);
        let third = cluster.kill(THIRD);
        let image = cluster.disk(SECOND).0.image(&mut |_| 0);
        assert_eq!(cluster.put(FIRST, "a", "2"), Ok(Outcome::Done));
        cluster.kill(SECOND);
        cluster.advance(WHILE);
        if restarts_witness {
            let disk = cluster.kill(FIRST);
            cluster.revive(FIRST, disk);
        }
        cluster.cut(FIRST);
        cluster.revive(THIRD, third);
        cluster.revive(SECOND, image);
        cluster.advance(2 * WHILE);
        assert_eq!(cluster.leaders(RegionId::FIRST), []);
        cluster.heal(FIRST);
        let (_, reason) = ended(|| cluster.advance(WHILE));
        assert!(reason.contains("is an older copy: store 1000 knows"), "{reason}");
    }
}

#[test]
fn a_store_that_votes_without_a_witness_says_so_until_that_has_spoken() {
    let lines = Lines::of(|| {
        let mut cluster = three_voters();
        let missing_after = |cluster: &mut Cluster, time| {
            cluster.advance(time);
            cluster.store(SECOND).condition().missing_witnesses
        };
        assert_eq!(missing_after(&mut cluster, WHILE), []);
        let disk = cluster.kill(SECOND);
        cluster.cut(FIRST);
        cluster.revive(SECOND, disk);
        assert_eq!(missing_after(&mut cluster, 2 * WHILE), [], "it does not vote yet");
        assert_eq!(missing_after(&mut cluster, WHILE), [FIRST]);
        cluster.heal(FIRST);
        assert_eq!(missing_after(&mut cluster, WHILE), []);
    });
    let said = Vec::from_iter(lines.iter().filter(|line| line.contains("data directory")));
    assert!(
        matches!(said[..], [warning, end] if warning.contains("WARN") && warning.contains("witnesses=[1000]") && end.contains("no further confirmation")),
        "{said:#?}"
    );
}

#[test]
fn in_a_dispute_a_follower_catches_up_by_the_log() {
    for is_disputed in [false, true] {
        let mut cluster = three_voters();
        let (last_index, disk) = (cluster.last_index(THIRD), cluster.kill(THIRD));
        if is_disputed {
            assert_eq!(cluster.admin(FIRST, AdminAction::Dispute), Ok(()));
        }
        for _ in 0..300 {
            assert_eq!(cluster.put(FIRST, "a", &"2".repeat(1_000)), Ok(Outcome::Done));
        }
        cluster.advance(WHILE);
        assert_eq!(cluster.truncated(FIRST, RegionId::FIRST) <= last_index, is_disputed);
        // If the log is gone already, the follower keeps its data.
        assert_eq!(cluster.admin(FIRST, AdminAction::Dispute), Ok(()));
        cluster.revive(THIRD, disk);
        cluster.advance(WHILE);
        assert_eq!(cluster.stored(THIRD, "a") == cluster.stored(FIRST, "a"), is_disputed);
        // The recorded messages hold memory of their senders.
        cluster.sent.clear();
        // An operator removes it, also beside a corrupt replica.
        let goal = cluster.region(FIRST).peers[..2].to_vec();
        assert_eq!(cluster.admin(SECOND, AdminAction::Quarantine(goal[1].id)), Ok(()));
        assert_eq!(cluster.put(FIRST, "a", "3"), Ok(Outcome::Done));
        assert_eq!(cluster.admin(FIRST, to_peers(goal.clone(), 9)), Ok(()));
        cluster.advance(WHILE);
        assert_eq!(cluster.region(FIRST).peers, goal);
    }
}

#[test]
fn a_leader_backs_off_from_a_withheld_snapshot_that_its_majority_needs() {
    let mut cluster = three_voters();
    let disk = cluster.kill(THIRD);
    assert!(!keeps_log(&mut cluster, "z"));
    assert_eq!(cluster.admin(FIRST, AdminAction::Dispute), Ok(()));
    cluster.revive(THIRD, disk);
    cluster.advance(WHILE);
    cluster.sent.clear();
    cluster.kill(SECOND);
    cluster.advance(4 * WHILE);
    cluster.sent.clear();
    cluster.advance(WHILE);
    let count = cluster.sent.iter().filter(|(.., message)| matches!(message, StoreMessage::Raft(_))).count();
    assert!(count <= 8, "{count} messages in {WHILE:?}");
    assert_eq!((cluster.leader(RegionId::FIRST), cluster.stored(THIRD, "z")), (Some(FIRST), None));

    // The dispute expires.
    for _ in 0..35 {
        cluster.store(FIRST).note_placement_answer();
        cluster.advance(Duration::from_secs(1));
    }
    assert_eq!(cluster.put(FIRST, "a", "3"), Ok(Outcome::Done));
}

/// Writes enough to truncate a region's log. Returns whether the first store has kept all of it.
pub(crate) fn keeps_log(cluster: &mut Cluster, key: &str) -> bool {
    let region_id = cluster.find_region(FIRST, key).expect("it has the key");
    let last_index = cluster.status(FIRST, region_id).expect("it has a peer").last.index;
    for _ in 0..300 {
        assert_eq!(cluster.put_to(region_id, key, &"2".repeat(1_000)), Ok(Outcome::Done));
    }
    cluster.advance(WHILE);
    cluster.sent.clear();
    cluster.truncated(FIRST, region_id) <= last_index
}

#[test]
fn a_dispute_outlives_a_split_a_restart_and_the_silence_of_placement() {
    let mut cluster = three_voters();
    assert_eq!(cluster.admin(FIRST, AdminAction::Dispute), Ok(()));
    assert_eq!(cluster.admin(FIRST, cluster.split_at(FIRST, "m", 7)), Ok(()));
    cluster.advance(WHILE);
    cluster.sent.clear();
    cluster.restart(FIRST);
    cluster.pass(10 * WHILE);
    cluster.kill(THIRD);
    cluster.advance(WHILE);
    assert!(keeps_log(&mut cluster, "a") && keeps_log(&mut cluster, "z"));

    for _ in 0..25 {
        cluster.store(FIRST).note_placement_answer();
        cluster.pass(Duration::from_secs(1));
    }
    assert!(!keeps_log(&mut cluster, "a"));
    cluster.restart(FIRST);
    cluster.advance(4 * WHILE);
    assert!(!keeps_log(&mut cluster, "z"));
}

#[test]
fn a_disputed_region_sleeps_and_splits_only_with_all_of_its_voters() {
    let mut cluster = three_voters();
    let disk = cluster.kill(THIRD);
    for _ in 0..10 {
        assert_eq!(cluster.admin(FIRST, AdminAction::Dispute), Ok(()));
        cluster.advance(Duration::from_secs(1));
    }
    assert_eq!(cluster.asleep_count(FIRST), cluster.peer_count(FIRST));
    let refusal = cluster.admin(FIRST, cluster.split_at(FIRST, "m", 7)).expect_err("a voter is down");
    assert!(refusal.to_string().contains("on store 1002"), "{refusal}");
    cluster.revive(THIRD, disk);
    cluster.advance(WHILE);
    assert_eq!(cluster.admin(FIRST, cluster.split_at(FIRST, "m", 7)), Ok(()));
}

#[test]
fn a_replica_that_has_found_itself_corrupt_keeps_the_log_for_a_follower() {
    let mut cluster = three_voters();
    cluster.kill(THIRD);
    overwrite(&cluster, FIRST, "a", b"\xff");
    assert!(cluster.read(FIRST, get("a")).is_err());
    cluster.advance(WHILE);
    assert!(keeps_log(&mut cluster, "z"));
}

#[test]
fn a_store_takes_no_snapshot_while_it_waits_for_a_witness() {
    let mut cluster = three_voters();
    cluster.cut(THIRD);
    assert!(!keeps_log(&mut cluster, "z"));
    cluster.lose(|_, _, message| matches!(message, StoreMessage::Snapshot(_)));
    cluster.heal(THIRD);
    cluster.advance(Duration::from_secs(1));
    cluster.sent.clear();
    cluster.cut_link(SECOND, THIRD);
    cluster.restart(THIRD);
    cluster.lose_nothing();
    cluster.advance(Duration::from_millis(2_900));
    assert_eq!(cluster.stored(THIRD, "z"), None);
    cluster.advance(3 * WHILE);
    assert_eq!(cluster.stored(THIRD, "z"), cluster.stored(FIRST, "z"));
}
