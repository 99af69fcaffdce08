//! Calls by the owner of a group besides messages and time: sleep, campaigns, a hanging disk.

use raft::{Echo, MessageBody, Role, SleepContract};
use types::{Index, Instant, PeerId, Term};

use super::{ELECTION, Solo, disk, granted, heartbeat, vote_request};
use crate::cluster::change_to;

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
    solo.step(
        2,
        1,
        MessageBody::Heartbeat { commit: Index(2), echo: Default::default(), offers_sleep: false },
    );
    solo
}

#[test]
fn a_group_sleeps_when_nothing_is_open() {
    let mut leader = Solo::leader(&[1, 2, 3], &[1]);
    let echo = leader.last_echo();
    leader.accept(2, Index(3), echo);
    assert!(leader.group.sleep_contract(|_| false).is_err(), "3 has not acknowledged");
    let contract = leader.group.sleep_contract(|peer| peer == PeerId(3)).expect("3 is down");
    assert_eq!(contract, SleepContract { term: Term(2), last_index: Index(3) });
    leader.accept(3, Index(3), echo);
    assert_eq!(leader.group.sleep_contract(|_| false), Ok(contract));
    leader.group.sleep(contract).expect("nothing is open");
    assert!(leader.group.is_asleep());
    assert_eq!(leader.group.deadline(), Instant::MAX);
    leader.wait(100_000);
    assert!(leader.tick().is_empty(), "no heartbeat, and no quorum missed");
    assert_eq!(leader.group.role(), Role::Leader);
    assert_eq!(leader.group.lease(leader.now), None);
    let mut follower = idle_follower();
    let other = SleepContract { term: Term(1), last_index: Index(3) };
    assert!(follower.group.sleep(other).is_err(), "its log ends elsewhere");
    let own = SleepContract { term: Term(1), last_index: Index(2) };
    follower.group.sleep(own).expect("nothing is open");
    follower.wait(100_000);
    assert!(follower.tick().is_empty());
    assert_eq!(follower.group.leader(), Some(PeerId(2)));
}

#[test]
fn what_is_open_forbids_sleep() {
    let refuse = |solo: &Solo| {
        let result = solo.group.sleep_contract(|_| false);
        assert!(matches!(result, Err(raft::Error::Awake(_))), "{result:?}");
    };
    let mut solo = idle_leader();
    solo.propose("x");
    refuse(&solo);
    let mut solo = idle_leader();
    solo.group.read_index(solo.now, 7);
    refuse(&solo);
    let mut solo = idle_leader();
    solo.group.transfer_leader(solo.now, PeerId(2)).expect("it may");
    refuse(&solo);
    let mut solo = idle_leader();
    let change = change_to(&solo.group.status().configuration.1, &[1, 4], &[]);
    solo.group.propose_conf_change(solo.now, change).expect("it may");
    refuse(&solo);
    // All peers have every entry, but this one has not applied them all.
    let mut solo = idle_leader();
    let index = solo.propose("x");
    solo.settle();
    let echo = solo.last_echo();
    for peer in [2, 3] {
        solo.step_only(peer, 2, MessageBody::AppendAccepted { match_index: index, echo });
    }
    refuse(&solo);
    assert_eq!(idle_follower().group.sleep_contract(|_| false), Err(raft::Error::NotLeader));
    let mut solo = idle_follower();
    solo.group.read_index(solo.now, 7);
    let own = SleepContract { term: Term(1), last_index: Index(2) };
    assert!(solo.group.sleep(own).is_err());
}

fn sleeping(mut solo: Solo) -> Solo {
    let last_index = solo.group.last().index;
    solo.group.sleep(SleepContract { term: solo.group.term(), last_index }).expect("nothing is open");
    solo.wait(100_000);
    solo
}

/// Every input that needs an awake group wakes it, and all timeouts begin anew.
#[test]
fn a_sleeping_group_wakes_by_itself() {
    let mut leader = sleeping(idle_leader());
    leader.propose("x");
    assert!(!leader.group.is_asleep());
    leader.tick();
    assert_eq!(leader.group.role(), Role::Leader, "it asks before it steps down");
    let mut leader = sleeping(idle_leader());
    leader.step(3, 2, MessageBody::ReadIndexRequest { id: 4 });
    assert!(!leader.group.is_asleep());
    let mut leader = sleeping(idle_leader());
    let echo = leader.last_echo();
    leader.answer_heartbeat(2, echo);
    assert!(leader.group.is_asleep(), "a late answer is no reason");
    // A peer that woke alone sends a request, and the leader answers with heartbeats to all.
    let last = leader.group.last();
    let sent = leader.step(3, 3, vote_request(true, false, last));
    assert_eq!(granted(&sent), Some(false));
    let is_woken = |peer| {
        let reaches_peer = |message: &raft::Message| {
            message.to == PeerId(peer) && matches!(message.body, MessageBody::Heartbeat { .. })
        };
        sent.iter().any(reaches_peer)
    };
    assert!(is_woken(2) && is_woken(3));
    let mut follower = sleeping(idle_follower());
    follower.step(2, 1, heartbeat());
    assert!(!follower.group.is_asleep());
    let mut follower = sleeping(idle_follower());
    follower.group.suspect_leader(follower.now);
    assert!(follower.group.deadline() <= follower.now + std::time::Duration::from_millis(50));
    let mut leader = sleeping(idle_leader());
    leader.group.quorum_lost(leader.now);
    assert_eq!(leader.group.role(), Role::Follower);
    assert!(!leader.group.is_asleep());
}

/// While a leader waits for the last peer to agree to sleep, it keeps that peer awake and lets the others sleep. When
/// the offer is withdrawn, or there is a new entry, it wakes them all.
#[test]
fn a_leader_that_waits_for_agreement_wakes_nobody_who_has_agreed() {
    let offers = |sent: &[raft::Message]| {
        let flags = sent.iter().filter_map(|message| match &message.body {
            MessageBody::Heartbeat { offers_sleep, .. } => Some(*offers_sleep),
            _ => None,
        });
        flags.collect::<Vec<_>>()
    };
    let mut leader = idle_leader();
    let contract = leader.group.sleep_contract(|_| false).expect("nothing is open");
    leader.group.offer_sleep(contract);
    leader.wait(100);
    assert_eq!(offers(&leader.tick()), [true, true]);
    leader.group.withdraw_sleep();
    leader.wait(100);
    assert_eq!(offers(&leader.tick()), [false, false]);
    leader.group.offer_sleep(contract);
    leader.propose("x");
    leader.wait(100);
    assert!(offers(&leader.tick()).iter().all(|offers_sleep| !offers_sleep), "its log ends elsewhere now");

    let heartbeat = |commit| MessageBody::Heartbeat { commit, echo: Echo::default(), offers_sleep: true };
    let mut follower = sleeping(idle_follower());
    let answered = follower.step(2, 1, heartbeat(follower.group.commit_index()));
    assert!(matches!(answered[..], [raft::Message { body: MessageBody::HeartbeatResponse { .. }, .. }]));
    assert!(follower.group.is_asleep(), "it has agreed");
    let last = follower.group.last();
    assert_eq!(granted(&follower.step(3, 2, vote_request(false, false, last))), None, "it has promised");
    let mut follower = sleeping(idle_follower());
    follower.step(2, 2, heartbeat(follower.group.commit_index()));
    assert!(!follower.group.is_asleep(), "a later term is another leader's");
}

/// The first tick after a sleep finds no timeout overdue.
#[test]
fn waking_counts_from_now() {
    let mut follower = sleeping(idle_follower());
    follower.group.wake(follower.now);
    assert!(follower.tick().is_empty());
    assert!(follower.group.deadline() >= follower.now + ELECTION);
    let mut leader = sleeping(idle_leader());
    leader.group.wake(leader.now);
    assert_eq!(leader.tick().len(), 2);
    assert!(leader.group.lease(leader.now).is_none(), "until it is answered");
    let echo = leader.last_echo();
    leader.answer_heartbeat(2, echo);
    assert!(leader.group.lease(leader.now).is_some());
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
