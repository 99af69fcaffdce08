//! Calls by the owner of a group besides messages and time: rest, campaigns, a hanging disk.

use raft::{Fortification, MessageBody, Role};
use types::{Index, PeerId, Term};

use super::{ELECTION, Solo, disk, granted, heartbeat, vote_request};

/// Returns a leader of three whose entries are all acknowledged, committed everywhere, and applied.
fn idle_leader() -> Solo {
    let mut solo = Solo::leader(&[1, 2, 3], &[1]);
    let echo = solo.last_echo();
    for peer in [2, 3] {
        solo.accept(peer, Index(3), echo);
    }
    solo.settle();
    solo
}

fn idle_follower() -> Solo {
    let mut solo = Solo::new(1, disk(&[1, 2, 3], &[1], 1));
    solo.step(2, 1, heartbeat());
    solo.step(2, 1, MessageBody::Heartbeat { commit: Index(2), echo: Default::default() });
    solo
}

#[test]
fn a_fortified_group_is_at_rest_until_it_has_work() {
    let mut leader = idle_leader();
    assert!(!leader.group.is_at_rest(), "it needs heartbeats");
    for peer in [2, 3] {
        leader.group.set_fortification(leader.now, PeerId(peer), Fortification::Given);
    }
    leader.settle();
    assert!(leader.group.is_at_rest());
    leader.group.shrink();
    leader.wait(100_000);
    assert!(leader.tick().is_empty(), "no heartbeat, and no quorum missed");
    leader.group.propose(leader.now, "x".into()).expect("it still leads");
    assert!(!leader.group.is_at_rest());

    let mut follower = idle_follower();
    assert!(!follower.group.is_at_rest(), "it needs an election timer");
    assert!(follower.group.fortify(PeerId(2), Term(1)));
    assert!(follower.group.is_at_rest());
    follower.group.read_index(follower.now, 7);
    follower.settle();
    assert!(!follower.group.is_at_rest(), "its read has no answer yet");
}

/// A peer that knows of the leader's end grants a pre-vote to another peer, but its promise still forbids the vote.
#[test]
fn a_campaign_for_a_leader_that_is_gone() {
    let mut solo = idle_follower();
    let last = solo.group.last();
    solo.wait(510);
    assert_eq!(granted(&solo.step(3, 2, vote_request(true, false, last))), Some(false));
    solo.group.suspect_leader(solo.now);
    solo.group.campaign(solo.now);
    assert_eq!(solo.group.role(), Role::PreCandidate);
    let mut solo = idle_follower();
    solo.group.suspect_leader(solo.now);
    solo.group.campaign(solo.now);
    assert_eq!(solo.group.role(), Role::Follower, "it has promised");
    solo.wait(501);
    assert_eq!(granted(&solo.step(3, 2, vote_request(true, false, last))), Some(true));
}

/// An answer from outside of the configuration is refused and counted.
#[test]
fn an_answer_of_an_unknown_peer_is_refused() {
    let mut solo = Solo::leader(&[1, 2, 3], &[1]);
    let (refused_count, term) = (solo.group.rejected_count(), solo.group.term());
    solo.step(9, term.0, MessageBody::AppendAccepted { match_index: Index(2), echo: Default::default() });
    assert_eq!(solo.group.rejected_count(), refused_count + 1);
}

/// A leader whose disk hangs transfers the leadership to a voter with a longer durable log.
#[test]
fn a_leader_whose_disk_hangs_hands_over() {
    let mut solo = idle_leader();
    let index = solo.propose("x");
    solo.take_ready();
    let echo = solo.last_echo();
    // The leader's disk hangs; the disks of the others work.
    for peer in [2, 3] {
        let body = MessageBody::AppendAccepted { match_index: index, echo };
        solo.step_only(peer, 2, body);
    }
    assert_eq!(solo.group.commit_index(), index);
    let hung_since = solo.now;
    let mut sent = Vec::new();
    while !sent.iter().any(|message: &raft::Message| message.body == MessageBody::TimeoutNow) {
        assert!(solo.group.deadline() > solo.now, "time goes on");
        solo.now = solo.group.deadline();
        assert!(solo.now <= hung_since + 2 * ELECTION, "at the latest");
        solo.group.tick(solo.now);
        sent = solo.take_ready();
        let echo = solo.last_echo();
        for peer in [2, 3] {
            solo.step_only(peer, 2, MessageBody::HeartbeatResponse { echo, last_index: index });
        }
    }
    assert_eq!(solo.now, hung_since + 2 * ELECTION);
    assert!(solo.group.is_transferring());
}

/// The leader stays if no other voter has a longer durable log, since a transfer would not help.
#[test]
fn a_leader_whose_disk_hangs_stays_if_nobody_is_better() {
    let mut solo = idle_leader();
    solo.propose("x");
    solo.take_ready();
    for _ in 0..60 {
        solo.wait(100);
        solo.group.tick(solo.now);
        let sent = solo.take_ready();
        assert!(sent.iter().all(|message| message.body != MessageBody::TimeoutNow));
        let echo = solo.last_echo();
        for peer in [2, 3] {
            solo.step_only(peer, 2, MessageBody::HeartbeatResponse { echo, last_index: Index(4) });
        }
        assert!(solo.group.deadline() > solo.now, "it does not spin");
    }
    assert_eq!(solo.group.role(), Role::Leader);
    assert!(!solo.group.is_transferring());
}
