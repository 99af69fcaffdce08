//! Peers that have lost acknowledged entries (decision 0026), and leadership without a quorum.

use raft::{Echo, Error, MessageBody, Role};
use types::{Entry, EntryKind, Index, PeerId, Term};

use super::{Solo, disk, entries, granted, heartbeat, vote_request};
use crate::cluster::{configuration, first_position};

/// Returns a leader of three, 100 ms after its election, with every entry acknowledged by both followers.
fn leader() -> (Solo, Echo) {
    let mut solo = Solo::leader(&[1, 2, 3], &[1]);
    let before = solo.last_echo();
    solo.wait(10);
    for peer in [2, 3] {
        solo.accept(peer, Index(3), before);
    }
    solo.wait(100);
    solo.tick();
    (solo, before)
}

fn lost(solo: &mut Solo) -> Vec<PeerId> {
    solo.readies.iter_mut().flat_map(|ready| std::mem::take(&mut ready.memory_lost)).collect()
}

#[test]
fn a_peer_that_lost_what_it_acknowledged_is_reported() {
    let (mut solo, _) = leader();
    let echo = solo.last_echo();
    solo.step(2, 2, MessageBody::HeartbeatResponse { echo, last_index: Index(2) });
    assert_eq!(lost(&mut solo), [PeerId(2)]);
    assert_eq!(solo.group.status().peers[0].match_index, Index(0), "it counts for what it acknowledges anew");
    // A rejection also shows the loss.
    let (mut solo, _) = leader();
    let index = solo.propose("x");
    solo.settle();
    let echo = solo.last_echo();
    let hint = first_position();
    let reject = MessageBody::AppendRejected { prev_index: index.prev(), last_index: Index(2), hint, echo };
    solo.step(3, 2, reject);
    assert_eq!(lost(&mut solo), [PeerId(3)]);
}

#[test]
fn an_old_answer_proves_no_loss() {
    let (mut solo, before) = leader();
    solo.step(2, 2, MessageBody::HeartbeatResponse { echo: before, last_index: Index(2) });
    let hint = first_position();
    let (prev_index, last_index, echo) = (Index(3), Index(2), before);
    solo.step(2, 2, MessageBody::AppendRejected { prev_index, last_index, hint, echo });
    assert_eq!(lost(&mut solo), []);
    // A message made at the very moment of the acknowledgement may have been answered before it.
    let mut solo = Solo::leader(&[1, 2, 3], &[1]);
    let echo = solo.last_echo();
    solo.accept(2, Index(3), echo);
    solo.step(2, 2, MessageBody::HeartbeatResponse { echo, last_index: Index(2) });
    assert_eq!(lost(&mut solo), []);
    assert_eq!(solo.group.status().peers[0].match_index, Index(3));
}

/// A delayed acknowledgement from before the loss does not count any more.
#[test]
fn what_was_acknowledged_before_the_loss_counts_no_more() {
    let (mut solo, before) = leader();
    let echo = solo.last_echo();
    solo.step(2, 2, MessageBody::HeartbeatResponse { echo, last_index: Index(2) });
    solo.accept(2, Index(3), before);
    assert_eq!(solo.group.status().peers[0].match_index, Index(0));
    assert_eq!(solo.group.rejected_count(), 1);
    solo.wait(1);
    solo.tick();
    let echo = solo.last_echo();
    solo.accept(2, Index(3), echo);
    assert_eq!(solo.group.status().peers[0].match_index, Index(3));
}

/// Returns peer 1 of five voters. Three of them are lost for good, and peer 1 has the longest log of the other two.
fn survivor() -> Solo {
    Solo::new(1, disk(&[1, 2, 3, 4, 5], &[1, 1], 1))
}

const LOST: [PeerId; 3] = [PeerId(3), PeerId(4), PeerId(5)];

fn vote(is_granted: bool) -> MessageBody {
    MessageBody::VoteResponse { is_pre_vote: false, is_granted }
}

#[test]
fn leading_without_a_quorum_takes_every_survivor() {
    let mut solo = survivor();
    solo.group.force_leader(solo.now, &LOST, 77).expect("a quorum is lost");
    let asked: Vec<_> = solo.settle().iter().map(|message| message.to.0).collect();
    assert_eq!(asked, [2, 3, 4, 5], "the lost too: they may be alive");
    assert_eq!(solo.group.role(), Role::Candidate);
    solo.step(2, 2, vote(true));
    assert_eq!(solo.group.role(), Role::Leader);
    assert_eq!(solo.group.configuration().voters, [PeerId(1), PeerId(2)]);
    assert_eq!(solo.group.status().configuration.1.change_id, 77);
    let echo = solo.last_echo();
    assert!(!solo.group.has_committed_in_term());
    solo.accept(2, solo.group.last().index, echo);
    assert!(solo.group.has_committed_in_term(), "by the survivors' majority");
    assert!(!solo.group.is_forcing());
}

#[test]
fn a_survivor_that_refuses_stops_it() {
    let mut solo = survivor();
    solo.group.force_leader(solo.now, &LOST[1..], 77).expect_err("three of five are a quorum");
    solo.group.force_leader(solo.now, &LOST, 77).expect("a quorum is lost");
    solo.settle();
    solo.step(2, 2, vote(false));
    assert_eq!(solo.group.role(), Role::Follower);
    // The peer retries for a while and then stops.
    assert!(solo.group.is_forcing());
    for _ in 0..200 {
        solo.wait(100);
        solo.tick();
    }
    assert!(!solo.group.is_forcing());
    assert_ne!(solo.group.role(), Role::Leader);
}

#[test]
fn a_sign_of_life_of_the_lost_stops_it() {
    let mut solo = survivor();
    solo.group.force_leader(solo.now, &LOST, 77).expect("a quorum is lost");
    solo.settle();
    solo.step(4, 1, MessageBody::VoteResponse { is_pre_vote: true, is_granted: false });
    assert!(!solo.group.is_forcing());
    solo.step(2, 2, vote(true));
    assert_eq!(solo.group.role(), Role::Follower);
    // A message from a leader stops it, too.
    let mut solo = survivor();
    solo.group.force_leader(solo.now, &LOST, 77).expect("a quorum is lost");
    solo.settle();
    solo.step(2, 2, heartbeat());
    assert!(!solo.group.is_forcing());
}

#[test]
fn leading_without_a_quorum_is_refused_where_it_may_be_wrong() {
    let mut solo = survivor();
    let now = solo.now;
    assert_eq!(solo.group.force_leader(now, &[PeerId(9)], 1), Err(Error::UnknownPeer(PeerId(9))));
    assert_eq!(solo.group.force_leader(now, &[PeerId(1)], 1), Err(Error::UnknownPeer(PeerId(1))));
    assert!(matches!(solo.group.force_leader(now, &[], 1), Err(Error::ForceRefused(_))));
    solo.step(2, 1, heartbeat());
    assert!(matches!(solo.group.force_leader(now, &LOST, 1), Err(Error::ForceRefused(_))), "a leader lives");
    solo.group.quorum_lost(now);
    assert_eq!(solo.group.term(), Term(1));
    let mut stranger = Solo::new(9, disk(&[1, 2, 3], &[1], 1));
    assert!(matches!(
        stranger.group.force_leader(now, &[PeerId(2), PeerId(3)], 1),
        Err(Error::ForceRefused(_))
    ));
}

/// The other survivor votes only for a log that is at least as long as its own.
#[test]
fn the_longest_log_of_the_survivors_lives() {
    let mut other = Solo::new(2, disk(&[1, 2, 3, 4, 5], &[1, 1, 1], 1));
    let shorter = entries(&[1, 1])[1].position();
    assert_eq!(granted(&other.step(1, 2, vote_request(false, false, shorter))), Some(false));
    let equal = other.group.last();
    assert_eq!(granted(&other.step(1, 3, vote_request(false, false, equal))), Some(true));
}

/// A learner counts as a survivor: its log may be the longest, and then it leads and votes.
#[test]
fn a_learner_is_asked_and_may_win() {
    let with_learner = |id| {
        let mut disk = disk(&[1, 2, 3], &[1], 1);
        disk.base_configuration = Some((Index::FIRST, configuration(&[1, 2, 3], &[4])));
        Solo::new(id, disk)
    };
    let lost = [PeerId(2), PeerId(3)];
    let mut voter = with_learner(1);
    voter.group.force_leader(voter.now, &lost, 77).expect("a quorum is lost");
    voter.settle();
    assert_eq!(voter.group.role(), Role::Candidate, "the learner has not voted");
    voter.step(4, 2, vote(true));
    assert_eq!(voter.group.role(), Role::Leader);
    assert_eq!(voter.group.configuration().learners, [PeerId(4)]);
    let mut learner = with_learner(4);
    learner.group.force_leader(learner.now, &lost, 77).expect("a quorum is lost");
    learner.settle();
    learner.step(1, 2, vote(true));
    assert_eq!(learner.group.role(), Role::Leader);
    assert_eq!(learner.group.configuration().voters, [PeerId(1), PeerId(4)]);
}

#[test]
fn a_peer_whose_log_ends_with_its_removal_may_win() {
    let mut disk = disk(&[1, 2, 3], &[], 1);
    disk.base_configuration = Some((Index::FIRST, configuration(&[1, 2, 3], &[4])));
    let (index, term, kind) = (Index(2), Term(1), EntryKind::Configuration);
    let payload = configuration(&[1, 2, 3], &[]).encode();
    let chain = first_position().chain.link(index, term, kind, &payload);
    disk.entries.insert(index, Entry { index, term, kind, payload, chain });
    let mut solo = Solo::new(4, disk);
    solo.group.force_leader(solo.now, &[1, 2, 3].map(PeerId), 77).expect("a quorum is lost");
    solo.settle();
    assert_eq!(solo.group.role(), Role::Leader);
    assert_eq!(solo.group.configuration().voters, [PeerId(4)]);
}
