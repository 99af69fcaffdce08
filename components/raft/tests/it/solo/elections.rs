//! Votes, pre-votes and the promises that forbid them.

use raft::{Message, MessageBody, Role};
use types::{Index, Instant, LogPosition, PeerId, Term};

use super::{ELECTION, Solo, append, disk, entries, granted, heartbeat, options, vote_request};
use crate::{cluster::first_position, disk::Disk};

/// A leader commits an entry while a vote request of its own term arrives, from a candidate without that entry. The
/// leader must compare the request with its present log, and must step down before it votes.
#[test]
fn a_vote_is_compared_with_the_log_of_this_moment() {
    let mut solo = Solo::leader(&[1, 2, 3], &[1, 1]);
    let before = solo.group.last();
    solo.propose("late");
    solo.settle();
    let echo = solo.last_echo();
    solo.accept(3, solo.group.last().index, echo);
    assert_eq!(solo.group.commit_index(), solo.group.last().index);
    // A leader's own promise binds it.
    assert_eq!(granted(&solo.step(2, 3, vote_request(false, false, before))), None);
    assert_eq!(solo.group.role(), Role::Leader);
    assert_eq!(solo.group.term(), Term(2));
    // A vote request of a transfer is exempt from the promise, but not from the comparison of the logs.
    assert_eq!(granted(&solo.step(2, 3, vote_request(false, true, before))), Some(false));
    assert_eq!(solo.group.role(), Role::Follower);
    assert_eq!(solo.group.hard_state().vote, None);
}

#[test]
fn a_repeated_request_is_compared_again() {
    let mut solo = Solo::new(1, disk(&[1, 2, 3], &[1, 1], 1));
    let last = solo.group.last();
    assert_eq!(granted(&solo.step(2, 2, vote_request(false, false, last))), Some(true));
    assert_eq!(granted(&solo.step(2, 2, vote_request(false, false, last))), Some(true));
    let shorter = entries(&[1])[0].position();
    assert_eq!(granted(&solo.step(2, 2, vote_request(false, false, shorter))), Some(false));
    assert_eq!(granted(&solo.step(3, 2, vote_request(false, false, last))), Some(false));
}

/// A peer that acknowledges a leader votes for no other peer for the length of the promise, even if it suspects the
/// leader.
#[test]
fn a_promise_binds_until_it_ends() {
    let mut solo = Solo::new(1, disk(&[1, 2, 3], &[1], 1));
    let last = solo.group.last();
    solo.step(2, 1, heartbeat());
    solo.group.suspect_leader(solo.now);
    solo.wait(499);
    assert_eq!(granted(&solo.step(3, 2, vote_request(false, false, last))), None, "not even an answer");
    assert_eq!(granted(&solo.step(3, 2, vote_request(true, false, last))), Some(false));
    assert_eq!(solo.group.term(), Term(1), "a vote that is refused for a promise raises no term");
    solo.wait(1);
    assert_eq!(granted(&solo.step(3, 2, vote_request(true, false, last))), Some(true));
    assert_eq!(granted(&solo.step(3, 2, vote_request(false, false, last))), Some(true));
}

#[test]
fn an_append_binds_as_a_heartbeat_does_even_if_it_is_refused() {
    let mut solo = Solo::new(1, disk(&[1, 2, 3], &[1], 1));
    let unknown = LogPosition { index: Index(9), ..first_position() };
    let answers = solo.step(2, 1, append(unknown, &[], 0));
    assert!(matches!(answers[0].body, MessageBody::AppendRejected { .. }));
    solo.wait(499);
    assert_eq!(granted(&solo.step(3, 2, vote_request(false, false, solo.group.last()))), None);
}

#[test]
fn a_promise_binds_this_peers_own_campaign() {
    let mut solo = Solo::new(1, disk(&[1, 2, 3], &[1], 1));
    solo.step(2, 1, heartbeat());
    solo.group.suspect_leader(solo.now);
    solo.group.campaign(solo.now);
    solo.wait(499);
    assert!(solo.tick().is_empty());
    assert_eq!(solo.group.role(), Role::Follower);
    solo.wait(1 + 50);
    assert!(!solo.tick().is_empty());
    assert_eq!(solo.group.role(), Role::PreCandidate);
}

#[test]
fn a_forced_vote_is_exempt() {
    let mut solo = Solo::new(1, disk(&[1, 2, 3], &[1], 1));
    solo.step(2, 1, heartbeat());
    assert_eq!(granted(&solo.step(3, 2, vote_request(false, true, solo.group.last()))), Some(true));
    assert_eq!(solo.group.term(), Term(2));
}

#[test]
fn a_restarted_peer_keeps_the_promises_that_it_may_have_given() {
    let not_before = Instant::from_millis(501);
    let mut solo = Solo::start(options(1), disk(&[1, 2, 3], &[1], 1), not_before);
    let last = solo.group.last();
    solo.group.campaign(solo.now);
    assert_eq!(solo.group.role(), Role::Follower);
    solo.now = Instant::from_millis(500);
    assert_eq!(granted(&solo.step(3, 2, vote_request(false, false, last))), None);
    assert_eq!(granted(&solo.step(3, 2, vote_request(true, false, last))), Some(false));
    solo.now = not_before;
    assert_eq!(granted(&solo.step(3, 2, vote_request(false, false, last))), Some(true));
}

/// Groups that start together return to their earlier leaders: the peer that led campaigns at once, and the others let
/// it.
#[test]
fn who_voted_for_itself_last_asks_first_after_a_restart() {
    let not_before = Instant::from_millis(501);
    let deadline = |vote: Option<u64>| {
        let mut remembered = disk(&[1, 2, 3], &[1], 1);
        remembered.hard_state.vote = vote.map(PeerId);
        Solo::start(options(1), remembered, not_before).group.deadline()
    };
    let own = deadline(Some(1));
    assert!(not_before <= own && own <= not_before + std::time::Duration::from_millis(50));
    assert!(deadline(Some(2)) >= Instant::from_millis(1_201), "it gives the other one a timeout more");
    assert!((601..=1_201).contains(&(deadline(None).0 / 1_000_000)));
}

/// If votes arrive late, a candidate that repeats its requests only adds to the load that delays them.
#[test]
fn a_candidate_waits_longer_each_time_that_it_came_to_nothing() {
    let mut solo = Solo::new(1, disk(&[1, 2, 3], &[1], 1));
    let mut waits = Vec::new();
    for _ in 0..6 {
        solo.now = solo.group.deadline();
        solo.tick();
        solo.step(
            2,
            solo.group.term().next().0,
            MessageBody::VoteResponse { is_pre_vote: true, is_granted: true },
        );
        assert_eq!(solo.group.role(), Role::Candidate);
        waits.push(solo.group.deadline().since(solo.now).as_millis());
    }
    assert!((300..=600).contains(&waits[0]), "{waits:?}");
    assert!((600..=1_200).contains(&waits[1]), "{waits:?}");
    assert!(waits[2..].iter().all(|wait| (1_200..=2_400).contains(wait)), "{waits:?}");
}

#[test]
fn the_only_voter_elects_itself_at_once() {
    let mut solo = Solo::start(options(1), disk(&[1], &[1, 1], 1), Instant::from_millis(501));
    // Once the configuration with a single voter is committed, no other leader can rely on this voter's promises.
    solo.tick();
    assert_eq!(solo.group.role(), Role::Leader);
    assert_eq!(solo.group.commit_index(), Index(4));
    assert!(solo.group.lease(solo.now).is_some());
}

/// The leader that made this peer the only voter may rely on its promise, until it knows that this configuration is
/// committed.
#[test]
fn the_only_voter_waits_if_it_cannot_know_that_it_is() {
    let mut solo_disk = disk(&[1, 2], &[], 1);
    let alone = crate::cluster::configuration(&[1], &[2]);
    let mut entry = types::Entry { index: Index(2), term: Term(1), ..types::Entry::default() };
    entry.kind = types::EntryKind::Configuration;
    entry.payload = alone.encode();
    entry.chain = first_position().chain.link(entry.index, entry.term, entry.kind, &entry.payload);
    solo_disk.entries.insert(entry.index, entry);
    let mut solo = Solo::start(options(1), solo_disk, Instant::from_millis(501));
    solo.tick();
    assert_eq!(solo.group.role(), Role::Follower);
    solo.now = Instant::from_millis(560);
    solo.tick();
    assert_eq!(solo.group.role(), Role::Leader);
}

#[test]
fn a_pre_vote_changes_nothing_on_either_side() {
    let mut candidate = Solo::new(1, disk(&[1, 2, 3], &[1], 1));
    let before = candidate.group.hard_state();
    candidate.group.campaign(candidate.now);
    let requests = candidate.settle();
    assert_eq!(requests.len(), 2);
    assert!(requests.iter().all(|request| request.term == Term(2)));
    assert_eq!(candidate.group.hard_state(), before);
    assert!(candidate.readies.iter().all(|ready| !ready.must_persist()));
    let mut voter = Solo::new(2, disk(&[1, 2, 3], &[1], 1));
    let before = voter.group.hard_state();
    let answers = voter.step(1, 2, requests[0].body.clone());
    assert_eq!(granted(&answers), Some(true));
    assert_eq!(voter.group.hard_state(), before);
    assert!(voter.readies.iter().all(|ready| !ready.must_persist()));
}

#[test]
fn a_pre_vote_is_refused_while_a_leader_is_believed_alive() {
    let mut solo = Solo::new(1, disk(&[1, 2, 3], &[1], 1));
    let last = solo.group.last();
    solo.step(2, 1, heartbeat());
    solo.wait(599);
    assert_eq!(granted(&solo.step(3, 2, vote_request(true, false, last))), Some(false));
    solo.group.suspect_leader(solo.now);
    assert_eq!(granted(&solo.step(3, 2, vote_request(true, false, last))), Some(true));
    let mut leader = Solo::leader(&[1, 2, 3], &[1]);
    leader.wait(2_000);
    assert_eq!(granted(&leader.step(3, 9, vote_request(true, false, last))), Some(false));
    assert_eq!(leader.group.role(), Role::Leader);
}

/// A refused pre-vote tells a pre-candidate of a later term, but does not depose a leader.
#[test]
fn a_late_refusal_of_a_pre_vote_deposes_nobody() {
    let mut leader = Solo::leader(&[1, 2, 3], &[1]);
    leader.step(3, 9, MessageBody::VoteResponse { is_pre_vote: true, is_granted: false });
    assert_eq!(leader.group.role(), Role::Leader);
    let mut candidate = Solo::new(1, disk(&[1, 2, 3], &[1], 1));
    candidate.group.campaign(candidate.now);
    candidate.step(3, 9, MessageBody::VoteResponse { is_pre_vote: true, is_granted: false });
    assert_eq!(candidate.group.term(), Term(9));
    assert_eq!(candidate.group.role(), Role::Follower);
}

/// The own vote counts only when it is durable, and only then do the requests leave.
#[test]
fn the_own_vote_is_durable_before_anyone_hears_of_it() {
    let mut solo = Solo::new(1, disk(&[1, 2, 3], &[1], 1));
    solo.group.campaign(solo.now);
    solo.settle();
    solo.step_only(2, 2, MessageBody::VoteResponse { is_pre_vote: true, is_granted: true });
    assert_eq!(solo.group.role(), Role::Candidate);
    assert!(solo.take_ready().is_empty());
    // A vote of another peer may arrive before the disk reports the own vote as durable.
    solo.step_only(2, 2, MessageBody::VoteResponse { is_pre_vote: false, is_granted: true });
    assert_eq!(solo.group.role(), Role::Candidate);
    let requests = solo.write_one();
    assert_eq!(requests.len(), 2);
    assert_eq!(solo.group.role(), Role::Leader);
}

#[test]
fn a_vote_leaves_when_it_is_durable() {
    let mut solo = Solo::new(1, disk(&[1, 2, 3], &[1], 1));
    solo.step_only(2, 2, vote_request(false, false, solo.group.last()));
    assert!(solo.take_ready().is_empty());
    assert_eq!(solo.disk.hard_state.vote, None);
    let answers = solo.write_one();
    assert_eq!(granted(&answers), Some(true));
    assert_eq!(solo.disk.hard_state.vote, Some(PeerId(2)));
}

#[test]
fn an_empty_peer_answers_votes_but_not_in_term_one() {
    let mut solo = Solo::new(4, Disk::default());
    assert_eq!(solo.group.deadline(), Instant::MAX);
    assert_eq!(granted(&solo.step(2, 1, vote_request(false, false, first_position()))), Some(false));
    assert_eq!(granted(&solo.step(2, 2, vote_request(true, false, first_position()))), Some(true));
    assert_eq!(granted(&solo.step(2, 2, vote_request(false, false, first_position()))), Some(true));
    solo.group.campaign(solo.now);
    assert_eq!(solo.group.role(), Role::Follower);
}

#[test]
fn a_leader_without_a_quorum_steps_down() {
    let mut solo = Solo::leader(&[1, 2, 3], &[1]);
    let echo = solo.last_echo();
    solo.wait(100);
    solo.answer_heartbeat(2, echo);
    // Ticks whenever one is due, as a store does.
    let silent_since = solo.now;
    while solo.group.role() == Role::Leader {
        solo.now = solo.group.deadline().max(solo.now);
        solo.tick();
    }
    assert_eq!(solo.now, silent_since + ELECTION);
}

/// A process that was paused has missed all answers, which does not mean that the other peers are silent.
#[test]
fn a_leader_that_slept_asks_before_it_steps_down() {
    let mut solo = Solo::leader(&[1, 2, 3], &[1]);
    solo.wait(5_000);
    let asked = solo.tick();
    assert_eq!(asked.len(), 2);
    assert_eq!(solo.group.role(), Role::Leader);
    let echo = solo.last_echo();
    solo.wait(2);
    solo.answer_heartbeat(3, echo);
    solo.wait(590);
    solo.tick();
    assert_eq!(solo.group.role(), Role::Leader);
    solo.wait(2_000);
    solo.tick();
    solo.wait(200);
    solo.tick();
    assert_eq!(solo.group.role(), Role::Follower, "once only");
}

/// Two pre-candidates with equal logs would each grant the other's request and split the vote.
#[test]
fn of_two_equal_rivals_one_gives_way() {
    let call = |id: u64, rival: u64| {
        let mut solo = Solo::new(id, disk(&[1, 2, 3], &[1], 1));
        solo.group.campaign(solo.now);
        solo.settle();
        granted(&solo.step(rival, 2, vote_request(true, false, solo.group.last())))
    };
    assert_eq!((call(1, 2), call(2, 1)), (Some(true), Some(false)));
}

#[test]
fn a_split_names_a_leader_that_leads_at_once() {
    let mut first = disk(&[1, 2, 3], &[], 1);
    first.hard_state.vote = Some(PeerId(1));
    let mut solo = Solo::new(1, first);
    solo.group.lead_at_birth(solo.now);
    let sent = solo.settle();
    assert_eq!(solo.group.role(), Role::Leader);
    assert_eq!(solo.group.term(), Term(1));
    assert_eq!(sent.len(), 2);
    let echo = solo.last_echo();
    solo.accept(2, Index(2), echo);
    assert_eq!(solo.group.commit_index(), Index(2));
}

/// The leader's first messages are lost, because the other peer does not exist yet.
#[test]
fn who_begins_after_the_leaders_first_entry_gets_it_at_once() {
    let born = |id| {
        let mut first = disk(&[1, 2, 3], &[], 1);
        first.hard_state.vote = Some(PeerId(1));
        Solo::new(id, first)
    };
    let mut leader = born(1);
    leader.group.lead_at_birth(leader.now);
    let lost = leader.settle();
    leader.wait(20);
    assert!(leader.tick().is_empty(), "it waits for an answer");
    let mut late = born(2);
    late.group.greet_at_birth();
    let greeting = late.settle().pop().expect("it says that it is there");
    let sent = leader.step(2, 1, greeting.body);
    let appends = |messages: &[Message]| {
        let append = |message: &Message| match &message.body {
            MessageBody::Append { prev, entries, .. } => (message.to.0, prev.index.0, entries.len()),
            other => panic!("{other:?}"),
        };
        messages.iter().map(append).collect::<Vec<_>>()
    };
    assert_eq!((appends(&lost), appends(&sent)), (vec![(2, 1, 1), (3, 1, 1)], vec![(2, 1, 1)]));
    // The leader itself has no leader to greet, and a peer that has entered a later term does not return to this one.
    let mut first = born(1);
    first.group.greet_at_birth();
    let mut moved = disk(&[1, 2, 3], &[], 1);
    (moved.hard_state.term, moved.hard_state.vote) = (Term(2), Some(PeerId(3)));
    let mut moved = Solo::new(2, moved);
    moved.group.greet_at_birth();
    assert!(first.settle().is_empty() && moved.settle().is_empty());
}

/// A peer of low priority waits longer, but can still be elected.
#[test]
fn priority_delays_and_never_blocks() {
    let deadline = |priority| {
        let mut options = options(1);
        options.priority = priority;
        Solo::start(options, disk(&[1, 2, 3], &[1], 1), Instant::ZERO).group.deadline()
    };
    assert!(deadline(-10) >= Instant::from_millis(1_201));
    assert!(deadline(-100) == deadline(-10));
    assert!(deadline(10) <= Instant::from_millis(656));
    assert!((601..1_201).contains(&(deadline(0).0 / 1_000_000)));
}

/// A pre-candidate that votes for another peer ends its own pre-vote.
#[test]
fn a_pre_candidate_that_votes_for_another_ends_its_campaign() {
    let mut start = disk(&[1, 2, 3], &[1], 1);
    start.hard_state.term = Term(2);
    let mut solo = Solo::new(1, start);
    solo.group.campaign(solo.now);
    solo.settle();
    assert_eq!(granted(&solo.step(3, 2, vote_request(false, false, solo.group.last()))), Some(true));
    solo.step(2, 3, MessageBody::VoteResponse { is_pre_vote: true, is_granted: true });
    assert_eq!(solo.group.role(), Role::Follower);
}

/// Any message of a later term makes its receiver a follower, whatever it says. Exceptions are pre-votes, which change
/// no state, and vote requests that a promise forbids. A message of an earlier term changes nothing, but the sender may
/// get an answer.
#[test]
fn terms_decide_before_anything_else() {
    let echo = raft::Echo::default();
    let position = LogPosition::default();
    let bodies = [
        append(first_position(), &entries(&[1]), 9),
        MessageBody::AppendAccepted { match_index: Index(2), echo },
        MessageBody::AppendRejected { prev_index: Index(2), last_index: Index(1), hint: position, echo },
        heartbeat(),
        MessageBody::HeartbeatResponse { echo, last_index: Index(2) },
        vote_request(true, false, first_position()),
        vote_request(false, true, first_position()),
        MessageBody::VoteResponse { is_pre_vote: true, is_granted: true },
        MessageBody::VoteResponse { is_pre_vote: false, is_granted: true },
        MessageBody::TimeoutNow,
        MessageBody::ReadIndexRequest { id: 1 },
        MessageBody::ReadIndexResponse { id: 1, index: Some(Index(9)) },
    ];
    for body in &bodies {
        let mut leader = Solo::leader(&[1, 2, 3], &[4]);
        leader.settle();
        let before = (leader.group.hard_state(), leader.group.last());
        leader.step(2, 3, body.clone());
        assert_eq!((leader.group.hard_state(), leader.group.last()), before, "{body:?}");
        assert_eq!(leader.group.role(), Role::Leader, "{body:?}");
        leader.step(2, 8, body.clone());
        let is_pre_vote = matches!(
            body,
            MessageBody::VoteRequest { is_pre_vote: true, .. }
                | MessageBody::VoteResponse { is_pre_vote: true, .. }
        );
        if is_pre_vote {
            assert_eq!((leader.group.role(), leader.group.term()), (Role::Leader, Term(5)), "{body:?}");
        } else {
            assert_ne!(leader.group.role(), Role::Leader, "{body:?}");
            // TimeoutNow of a later term makes the receiver campaign in the term after it.
            assert!(leader.group.term() >= Term(8), "{body:?}");
        }
    }
}
