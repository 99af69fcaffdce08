//! Named scenarios about the choice of the leader: priorities, transfers, and the time that elections take.

use std::time::Duration;

use raft::{Options, Role};
use types::PeerId;

use crate::cluster::{Cluster, Faults};

fn cluster(seed: u64, peer_count: u64) -> Cluster {
    let voters: Vec<u64> = (1..=peer_count).collect();
    let mut cluster = Cluster::new(seed, peer_count, &voters, &[], &Options::new(PeerId(1), 0));
    cluster.elect(1);
    cluster
}

fn prefer(cluster: &mut Cluster, preferred: u64) {
    for id in 1..=3 {
        let priority = if id == preferred { 0 } else { -10 };
        cluster.with(id, |group, _| group.set_priority(priority));
    }
    // Timeouts that run already do not use the new priority.
    cluster.run(500);
}

/// The peer with the highest priority wins the next election, with or without a suspicion.
#[test]
fn the_preferred_peer_leads_next() {
    for seed in 0..40 {
        let mut cluster = cluster(seed, 3);
        prefer(&mut cluster, 3);
        cluster.crash(1);
        if seed % 2 == 0 {
            cluster.run(5);
            for id in [2, 3] {
                cluster.with(id, |group, now| group.suspect_leader(now));
            }
        }
        cluster.run_until(3_000, |cluster| cluster.leader().is_some());
        assert_eq!(cluster.leader(), Some(3), "seed {seed}");
    }
}

/// A peer with a high priority that is down, or lacks committed entries, blocks no election and is not elected.
#[test]
fn a_preference_never_blocks_an_election() {
    for seed in 0..40 {
        let mut cluster = cluster(seed, 3);
        prefer(&mut cluster, 3);
        if seed % 2 == 0 {
            cluster.crash(3);
            cluster.crash(1);
            cluster.run(50);
            cluster.restart(1);
        } else {
            cluster.partition(&[&[1, 2], &[3]]);
            cluster.propose(1, "3 lacks this").expect("up").expect("leads");
            cluster.run(50);
            cluster.crash(1);
            cluster.blocked.clear();
        }
        cluster.run_until(4_000, |cluster| cluster.leader().is_some());
        assert_ne!(cluster.leader(), Some(3), "seed {seed}");
    }
}

/// A new leader commits the entries of earlier leaders within a round trip and a write after its election.
#[test]
fn what_is_inherited_is_committed_at_once() {
    let mut cluster = cluster(7, 3);
    // Both followers receive the entry, but their acknowledgements are lost.
    cluster.blocked.insert((PeerId(2), PeerId(1)));
    cluster.blocked.insert((PeerId(3), PeerId(1)));
    let (inherited, _) = cluster.propose(1, "not committed").expect("up").expect("leads");
    cluster.run(20);
    cluster.crash(1);
    cluster.blocked.clear();
    cluster.run_until(3_000, |cluster| cluster.leader().is_some());
    let (leader, elected_at) = (cluster.leader().expect("just seen"), cluster.now);
    assert!(cluster.group(leader).commit_index() < inherited);
    cluster.run_until(100, |cluster| cluster.group(leader).commit_index() > inherited);
    // A message takes a millisecond, and a write half a millisecond.
    assert!(cluster.now.since(elected_at) <= Duration::from_micros(2_600));
}

/// A leader that is cut off during a transfer does not accept proposals again, because it has no quorum to commit them.
#[test]
fn a_transfer_is_not_resumed_without_a_quorum() {
    let mut cluster = cluster(7, 3);
    cluster.run(300);
    cluster.with(1, |group, now| group.transfer_leader(now, PeerId(3))).expect("up").expect("it may");
    // TimeoutNow is on its way, and no answer will arrive.
    cluster.blocked.insert((PeerId(2), PeerId(1)));
    cluster.blocked.insert((PeerId(3), PeerId(1)));
    cluster.run(590);
    assert_eq!(cluster.leader(), Some(3));
    assert_eq!(
        cluster.group(1).role(),
        Role::Follower,
        "the new leader's message or a timeout ends its leadership"
    );
    assert!(matches!(cluster.propose(1, "x"), Some(Err(raft::Error::NotLeader))));
}

#[test]
fn a_transfer_under_way_ends_with_the_quorum() {
    let mut cluster = cluster(7, 3);
    cluster.run(300);
    cluster.partition(&[&[1], &[2, 3]]);
    cluster.with(1, |group, now| group.transfer_leader(now, PeerId(3))).expect("up").expect("it may");
    while cluster.group(1).role() == Role::Leader {
        assert!(cluster.propose(1, "x").expect("up").is_err(), "it is not resumed without a quorum");
        cluster.run(10);
    }
}

/// Five peers with 10 ms between them elect a leader in few rounds: in 99 of 100 cases at most three.
#[test]
fn few_rounds_elect_a_leader() {
    let mut rounds = Vec::new();
    for seed in 0..200 {
        let mut cluster = cluster(seed, 5);
        cluster.run(1_000);
        cluster.faults = Faults {
            delay_min: Duration::from_millis(4),
            delay_max: Duration::from_millis(6),
            ..Faults::NONE
        };
        cluster.run(1_000);
        cluster.trace.clear();
        cluster.crash(1);
        cluster.run_until(20_000, |cluster| cluster.leader().is_some());
        let is_round = |line: &&String| line.contains("PreCandidate") || line.contains(": Candidate");
        let per_peer = (2..=5).map(|id| {
            let of_peer = |line: &&String| is_round(line) && line.starts_with(&format!("{id}:"));
            cluster.trace.iter().filter(of_peer).count()
        });
        // A round is a pre-vote and a vote.
        rounds.push(per_peer.max().unwrap_or(0).div_ceil(2));
    }
    rounds.sort_unstable();
    println!("rounds: median {}, most {}", rounds[100], rounds[199]);
    assert!(rounds[197] <= 3, "{rounds:?}");
}
