//! The log: appends, acknowledgements, commits, and the entries kept in memory.

use std::sync::Arc;

use raft::{LogReader, Message, MessageBody, NotInMemory, SnapshotMeta, SnapshotOutcome};
use types::{Chain, Entry, Index, LogPosition, PeerId, Term};

use super::{Solo, append, disk, entries, heartbeat};
use crate::{
    cluster::{configuration, first_position},
    disk::{Disk, DiskReader},
};

fn accepted(messages: &[Message]) -> Vec<u64> {
    let index = |message: &Message| match message.body {
        MessageBody::AppendAccepted { match_index, .. } => Some(match_index.0),
        _ => None,
    };
    messages.iter().filter_map(index).collect()
}

/// Raft, figure 8: an entry of an earlier term on a majority of peers is not committed by that. It is committed
/// together with a later entry of the present term.
#[test]
fn figure_8() {
    let mut solo = Solo::leader(&[1, 2, 3, 4, 5], &[1, 2]);
    assert_eq!(solo.group.last().index, Index(4));
    let echo = solo.last_echo();
    for peer in [2, 3, 4] {
        solo.accept(peer, Index(3), echo);
        assert_eq!(solo.group.commit_index(), Index(1), "entry 3 is of term 2, the leader's is 3");
    }
    solo.accept(2, Index(4), echo);
    solo.accept(3, Index(4), echo);
    assert_eq!(solo.group.commit_index(), Index(4));
}

/// The other peers of a group that ends may be gone, so that nothing could be committed any more.
#[test]
fn a_log_is_concluded_without_a_quorum() {
    let mut solo = Solo::leader(&[1, 2, 3], &[1, 1]);
    assert_eq!(solo.group.commit_index(), Index(1));
    assert!(!solo.group.conclude(solo.now, Index(9)), "the log is shorter");
    assert!(solo.group.conclude(solo.now, Index(3)));
    solo.settle();
    assert_eq!(solo.committed.iter().map(|entry| entry.index).collect::<Vec<_>>(), [Index(2), Index(3)]);
    assert_eq!(solo.group.role(), raft::Role::Follower);
}

#[test]
fn proposals_between_two_readies_share_an_append() {
    let mut solo = Solo::leader(&[1, 2, 3], &[1]);
    let echo = solo.last_echo();
    solo.accept(2, solo.group.last().index, echo);
    solo.accept(3, solo.group.last().index, echo);
    for _ in 0..100 {
        solo.propose("x");
    }
    let sent = solo.take_ready();
    let sizes = sent.iter().map(|message| match &message.body {
        MessageBody::Append { entries, .. } => entries.len(),
        other => panic!("{other:?}"),
    });
    assert_eq!(sizes.collect::<Vec<_>>(), [100, 100]);
}

/// The disks of two followers commit entries that the leader's own disk has not written. The leader does not hand them
/// out before its disk has.
#[test]
fn followers_commit_while_the_leaders_disk_hangs() {
    let mut solo = Solo::leader(&[1, 2, 3], &[1]);
    let echo = solo.last_echo();
    solo.accept(2, Index(3), echo);
    solo.accept(3, Index(3), echo);
    let index = solo.propose("x");
    assert_eq!(solo.take_ready().len(), 2, "appends leave before the own write");
    assert_eq!(solo.writes.len(), 1);
    let echo = solo.last_echo();
    let accept = MessageBody::AppendAccepted { match_index: index, echo };
    solo.step_only(2, 2, accept.clone());
    assert_eq!(solo.group.commit_index(), Index(3), "the own log counts as far as it is durable");
    solo.step_only(3, 2, accept);
    assert_eq!(solo.group.commit_index(), index);
    solo.take_ready();
    assert_eq!(solo.committed.last().map(|entry| entry.index), Some(Index(3)));
    solo.write_one();
    solo.take_ready();
    assert_eq!(solo.committed.last().map(|entry| entry.index), Some(index));
}

/// A newer Ready replaces entries of an older one that is still being written. The end of the older write says nothing
/// about the replacements.
#[test]
fn a_truncated_write_counts_for_what_is_left_of_it() {
    let mut solo = Solo::new(1, disk(&[1, 2, 3], &[1], 1));
    let old = entries(&[1, 1, 1, 1]);
    solo.step_only(2, 1, append(old[0].position(), &old[1..], 1));
    assert!(solo.take_ready().is_empty());
    let new = entries(&[1, 1, 2, 2]);
    solo.step_only(3, 2, append(new[1].position(), &new[2..], 1));
    assert!(solo.take_ready().is_empty());
    assert_eq!(solo.writes.len(), 2);
    assert_eq!(accepted(&solo.write_one()), [5], "what waits for the first write leaves with it");
    assert_eq!(solo.group.persisted_index(), Index(3));
    assert_eq!(accepted(&solo.write_one()), [5]);
    assert_eq!(solo.group.persisted_index(), Index(5));
}

/// One of five voters has a slow disk. A second leader replaces an entry, a third one restores it, and all three writes
/// are still in progress. The end of the first write says nothing about the last.
#[test]
fn an_entry_that_comes_back_is_durable_when_its_last_write_is() {
    let mut solo = Solo::new(3, disk(&[1, 2, 3, 4, 5], &[], 2));
    let (first, other) = (entries(&[2]), entries(&[3]));
    for (leader, term, log) in [(1, 2, &first), (2, 3, &other), (1, 4, &first)] {
        solo.step_only(leader, term, append(first_position(), log, 1));
        solo.take_ready();
    }
    assert_eq!(solo.writes.len(), 3);
    for persisted in [1, 1, 2] {
        solo.write_one();
        assert_eq!(solo.group.persisted_index(), Index(persisted));
    }
}

#[test]
fn acknowledgements_that_wait_for_one_write_are_one() {
    let mut solo = Solo::new(1, disk(&[1, 2, 3], &[1], 1));
    let log = entries(&[1, 1, 1]);
    solo.step_only(2, 1, append(log[0].position(), &log[1..2], 1));
    solo.step_only(2, 1, append(log[1].position(), &log[2..], 1));
    assert_eq!(accepted(&solo.settle()), [4]);
    // A durable entry is acknowledged without a write.
    solo.step_only(2, 1, append(log[1].position(), &log[2..], 1));
    assert_eq!(accepted(&solo.take_ready()), [4]);
    assert!(solo.writes.is_empty());
}

#[test]
fn a_commit_index_counts_only_up_to_what_the_message_verified() {
    let mut solo = Solo::new(1, disk(&[1, 2, 3], &[1, 1, 1], 1));
    let log = entries(&[1, 1, 1]);
    // Entry 4 may differ from the leader's, since this message does not verify it.
    solo.step(2, 2, append(log[0].position(), &log[1..2], 9));
    assert_eq!(solo.group.commit_index(), Index(3));
}

#[test]
fn a_bare_commit_index_costs_no_write() {
    let mut solo = Solo::new(1, disk(&[1, 2, 3], &[1, 1], 1));
    solo.step_only(2, 1, MessageBody::Heartbeat { commit: Index(3), echo: Default::default() });
    solo.take_ready();
    assert!(solo.writes.is_empty());
    assert_eq!(solo.committed.len(), 2);
    let log = entries(&[1, 1, 1]);
    solo.step_only(2, 1, append(log[1].position(), &log[2..], 3));
    solo.take_ready();
    let hard_state = solo.readies.last().and_then(|ready| ready.hard_state);
    assert_eq!(hard_state.map(|state| state.commit), Some(Index(3)));
    assert!(!solo.readies.last().is_some_and(|ready| ready.is_hard_state_urgent));
}

/// If a commit index advances and there are no other messages, the leader sends it to its followers at once.
#[test]
fn idle_followers_hear_of_a_commit_at_once() {
    let mut solo = Solo::leader(&[1, 2, 3], &[1]);
    let echo = solo.last_echo();
    let sent = solo.accept(2, Index(3), echo);
    assert!(sent.iter().any(|message| {
        message.to == PeerId(2) && matches!(message.body, MessageBody::Heartbeat { commit: Index(3), .. })
    }));
    assert!(sent.iter().all(|message| message.to != PeerId(3)), "it could make no use of it");
    let sent = solo.accept(3, Index(3), echo);
    assert!(matches!(
        sent[..],
        [Message { to: PeerId(3), body: MessageBody::Heartbeat { commit: Index(3), .. }, .. }]
    ));
}

/// An entry with equal index and term but other contents is neither overwritten nor acknowledged.
#[test]
fn another_content_at_equal_index_and_term_is_refused() {
    let mut solo = Solo::new(1, disk(&[1, 2, 3], &[1, 1], 1));
    let before = solo.group.last();
    let mut prev = before;
    prev.chain = Chain(1);
    let next = Entry { index: Index(4), term: Term(1), ..Entry::default() };
    assert!(solo.step(2, 1, append(prev, std::slice::from_ref(&next), 1)).is_empty());
    // The same holds for an entry within a message.
    let log = entries(&[1]);
    let mut other = entries(&[1, 1])[1].clone();
    other.payload = bytes::Bytes::from_static(b"another");
    assert!(solo.step(2, 1, append(log[0].position(), &[other, next], 1)).is_empty());
    let reports: Vec<_> = solo.readies.iter().filter_map(|ready| ready.diverged_from).collect();
    assert_eq!(reports, [PeerId(2)], "one report is enough");
    assert_eq!(solo.group.last(), before);
}

#[test]
fn an_empty_peer_refuses_every_append() {
    let mut solo = Solo::new(4, Disk::default());
    let zero = Default::default();
    let entry = Entry { index: Index(1), term: Term(1), ..Entry::default() };
    for body in [append(zero, &[entry], 1), append(zero, &[], 0), append(first_position(), &entries(&[1]), 1)]
    {
        let sent = solo.step(1, 1, body);
        assert!(matches!(
            sent[..],
            [Message { body: MessageBody::AppendRejected { last_index: Index(0), .. }, .. }]
        ));
    }
    assert_eq!(solo.group.last().index, Index(0));
}

#[test]
fn a_leader_asks_once_for_a_snapshot_and_then_waits() {
    let mut solo = Solo::leader(&[1, 2, 3], &[1]);
    let echo = solo.last_echo();
    let reject = MessageBody::AppendRejected {
        prev_index: Index(2),
        last_index: Index(0),
        hint: Default::default(),
        echo,
    };
    let wanted = |solo: &mut Solo| {
        let wanted = solo.readies.iter_mut().flat_map(|ready| std::mem::take(&mut ready.snapshot_wanted));
        wanted.collect::<Vec<_>>()
    };
    solo.step(3, 2, reject.clone());
    solo.step(3, 2, reject.clone());
    assert_eq!(wanted(&mut solo), [PeerId(3)]);
    solo.propose("x");
    assert!(solo.settle().iter().all(|message| message.to != PeerId(3)));
    // The leader does not ask again after a failure until the peer answers.
    solo.group.report_snapshot(solo.now, PeerId(3), SnapshotOutcome::Failed);
    solo.settle();
    assert!(wanted(&mut solo).is_empty());
    solo.answer_heartbeat(3, echo);
    assert_eq!(wanted(&mut solo), [PeerId(3)]);
    solo.group.report_snapshot(solo.now, PeerId(3), SnapshotOutcome::Sent(Index(3)));
}

#[test]
fn a_snapshot_is_acknowledged_when_durable_and_applied_before_anything_behind_it() {
    let mut solo = Solo::new(4, Disk::default());
    let log = entries(&[1, 1, 1]);
    let position = log[1].position();
    let meta = SnapshotMeta { position, configuration: (Index(1), configuration(&[1, 2, 3], &[4])) };
    solo.step_only(1, 1, MessageBody::Snapshot { meta: meta.clone() });
    solo.step_only(1, 1, append(position, &log[2..], 4));
    assert!(accepted(&solo.take_ready()).is_empty());
    assert_eq!(solo.readies.last().and_then(|ready| ready.snapshot.clone()), Some(meta.clone()));
    assert_eq!(accepted(&solo.write_one()), [4]);
    solo.take_ready();
    assert!(solo.committed.is_empty());
    solo.group.advance(solo.now, Index(3));
    solo.settle();
    assert_eq!(solo.committed.iter().map(|entry| entry.index.0).collect::<Vec<_>>(), [4]);
    // A snapshot without new entries only reports the end of the log.
    assert_eq!(accepted(&solo.step(1, 1, MessageBody::Snapshot { meta })), [4]);
    assert_eq!(solo.group.truncated(), position);
    assert_eq!(solo.group.last().index, Index(4));
}

#[test]
fn a_snapshot_within_the_log_only_commits() {
    let mut solo = Solo::new(1, disk(&[1, 2, 3], &[1, 1, 1], 1));
    // The entry is in memory, so that its position can be compared.
    let log = entries(&[1, 1, 1, 1]);
    solo.step(2, 1, append(log[2].position(), &log[3..], 1));
    let meta = SnapshotMeta {
        position: log[3].position(),
        configuration: (Index(1), configuration(&[1, 2, 3], &[])),
    };
    assert_eq!(accepted(&solo.step(2, 1, MessageBody::Snapshot { meta })), [5]);
    assert_eq!(solo.group.commit_index(), Index(5));
    assert_eq!(solo.group.truncated(), first_position());
    assert_eq!(solo.committed.len(), 4);
}

/// A restarted peer cannot know without a read whether its log contains the snapshot's position. If it does, the
/// entries above may have been acknowledged and counted.
#[test]
fn a_snapshot_within_the_log_of_a_restarted_peer_drops_nothing() {
    let mut solo = Solo::new(1, disk(&[1, 2, 3], &[1, 1, 1, 1], 1));
    let position = entries(&[1, 1])[1].position();
    let meta = SnapshotMeta { position, configuration: (Index(1), configuration(&[1, 2, 3], &[])) };
    assert_eq!(accepted(&solo.step(2, 1, MessageBody::Snapshot { meta })), [3]);
    assert_eq!(solo.group.last().index, Index(5));
    assert_eq!(solo.group.truncated(), first_position());
    // A different log at the same index is replaced as a whole.
    let mut solo = Solo::new(1, disk(&[1, 2, 3], &[1, 1, 1, 1], 1));
    let position = entries(&[1, 2])[1].position();
    let meta = SnapshotMeta { position, configuration: (Index(1), configuration(&[1, 2, 3], &[])) };
    assert_eq!(accepted(&solo.step(2, 2, MessageBody::Snapshot { meta })), [3]);
    assert_eq!((solo.group.last(), solo.group.truncated()), (position, position));
}

/// The peer must read its log before it can decide about the snapshot. By then the sender may have lost the leadership.
#[test]
fn a_snapshot_that_waits_for_the_log_makes_no_leader_of_its_sender() {
    let mut solo = Solo::new(1, disk(&[1, 2, 3], &[1, 1, 1, 1], 4));
    let meta = SnapshotMeta {
        position: entries(&[1, 1])[1].position(),
        configuration: (Index(1), configuration(&[1, 2, 3], &[])),
    };
    solo.step(2, 3, MessageBody::Snapshot { meta });
    assert_eq!((solo.group.commit_index(), solo.group.leader()), (Index(3), None));
}

/// A comparison skips divergent entries a term at a time, whether the leader has its log in memory or must read it. The
/// leader skips where its terms are higher, and the follower where its own are.
#[test]
fn divergent_logs_meet_within_a_round_trip_per_term() {
    for (leader_terms, follower_terms) in [
        ([1, 4, 6, 8, 10], [1, 3, 5, 7, 9]),
        ([1, 2, 2, 2, 10], [1, 3, 4, 5, 6]),
        ([1, 7, 8, 9, 10], [1, 2, 2, 2, 6]),
    ] {
        let stretch = |terms: &[u64]| terms.iter().flat_map(|term| [*term; 2_000]).collect::<Vec<_>>();
        let voters = [1, 2, 3];
        let mut in_memory = Solo::new(1, disk(&voters, &[], 10));
        in_memory.step(3, 10, append(first_position(), &entries(&stretch(&leader_terms)), 1));
        in_memory.wait(1_200);
        in_memory.elect(&voters);
        for leader in [Solo::leader(&voters, &stretch(&leader_terms)), in_memory] {
            let follower = Solo::new(2, disk(&voters, &stretch(&follower_terms), 10));
            let round_trips = round_trips_until_they_meet(leader, follower);
            assert!(round_trips <= follower_terms.len() + 2, "{round_trips}");
        }
    }
}

fn round_trips_until_they_meet(mut leader: Solo, mut follower: Solo) -> usize {
    let mut requests: Vec<Message> = leader.sent.clone();
    for round_trips in 0..100 {
        if leader.group.status().peers[0].match_index > Index(2_001) {
            return round_trips;
        }
        requests
            .retain(|message| message.to == PeerId(2) && matches!(message.body, MessageBody::Append { .. }));
        let mut answers = Vec::new();
        for request in std::mem::take(&mut requests) {
            answers.extend(follower.step(1, request.term.0, request.body));
        }
        for answer in answers {
            requests.extend(leader.step(2, answer.term.0, answer.body));
        }
    }
    100
}

/// A restarted peer has no entries in memory. It reads back the ones that a message refers to.
#[test]
fn a_restarted_peer_reads_its_tail_back_when_asked_about_it() {
    let mut solo = Solo::new(1, disk(&[1, 2, 3], &[1, 1, 1, 1], 1));
    let new = entries(&[1, 1, 2]);
    solo.step_only(2, 2, append(new[1].position(), &new[2..], 1));
    assert_eq!(solo.group.last().index, Index(5), "not decided yet");
    assert!(solo.group.has_ready());
    // The reader has no answer yet, so there is no Ready until the retry is due.
    let ready = solo.group.ready(solo.now, &mut raft::NoLog);
    assert!(ready.messages.is_empty());
    let deadline = solo.group.deadline();
    assert!(deadline <= solo.now + std::time::Duration::from_millis(10));
    solo.now = deadline;
    assert_eq!(accepted(&solo.tick()), [4]);
    assert_eq!(solo.group.last().term, Term(2));
}

#[test]
fn committed_entries_come_in_pages_that_need_not_be_applied_first() {
    let mut options = super::options(1);
    Arc::make_mut(&mut options.behaviour).committed_bytes_max = 150;
    let mut solo = Solo::start(options, disk(&[1, 2, 3], &[1; 8], 1), types::Instant::ZERO);
    solo.step_only(2, 1, MessageBody::Heartbeat { commit: Index(9), echo: Default::default() });
    let mut pages = Vec::new();
    while solo.group.has_ready() {
        let before = solo.committed.len();
        solo.take_ready();
        pages.push(solo.committed.len() - before);
    }
    assert_eq!(solo.committed.len(), 8);
    assert!(pages.len() > 2, "{pages:?}");
    assert_eq!(solo.group.applied_index(), Index(1));
    solo.group.advance(solo.now, Index(9));
}

#[test]
fn released_entries_commit_and_do_not_count_twice() {
    let mut solo = Solo::leader(&[1, 2, 3], &[1]);
    solo.propose("x");
    solo.settle();
    let (released, echo) = (solo.group.last().index, solo.last_echo());
    solo.group.release_uncommitted();
    assert_eq!((solo.group.entry_bytes(), solo.group.uncommitted_bytes()), (0, 0));
    solo.propose("y");
    solo.settle();
    solo.accept(2, released, echo);
    assert_eq!(solo.group.commit_index(), released);
    assert_eq!(solo.group.uncommitted_bytes(), 1 + types::Entry::OVERHEAD_BYTES);
}

#[test]
fn an_idle_peer_holds_no_entries() {
    let mut solo = Solo::leader(&[1, 2, 3], &[1]);
    solo.propose("x");
    solo.settle();
    let echo = solo.last_echo();
    for peer in [2, 3] {
        solo.accept(peer, solo.group.last().index, echo);
    }
    solo.propose("y");
    solo.settle();
    assert!(solo.group.entry_bytes() > 0);
    assert!(solo.group.uncommitted_bytes() > 0);
    let echo = solo.last_echo();
    for peer in [2, 3] {
        solo.accept(peer, solo.group.last().index, echo);
    }
    solo.step(2, 2, MessageBody::HeartbeatResponse { echo, last_index: solo.group.last().index });
    solo.wait(200);
    solo.tick();
    assert_eq!(solo.group.uncommitted_bytes(), 0);
    assert_eq!(solo.group.entry_bytes(), 0);
    println!("{} bytes", std::mem::size_of::<raft::RaftGroup>());
    assert!(std::mem::size_of::<raft::RaftGroup>() <= 768);
}

/// A lost append is noticed within two heartbeats, even without other messages.
#[test]
fn a_lost_append_is_sent_again() {
    let mut solo = Solo::leader(&[1, 2, 3], &[1]);
    let echo = solo.last_echo();
    solo.accept(2, Index(3), echo);
    solo.propose("lost");
    solo.settle();
    let mut nudged = Vec::new();
    for _ in 0..2 {
        solo.wait(100);
        solo.tick();
        let echo = solo.last_echo();
        nudged = solo.step(2, 2, MessageBody::HeartbeatResponse { echo, last_index: Index(3) });
    }
    let MessageBody::Append { prev, .. } = &nudged[0].body else { panic!("{nudged:?}") };
    assert_eq!(prev.index, Index(4));
    let echo = solo.last_echo();
    let hint = solo.group.position(Index(3)).expect("in memory");
    let reject = MessageBody::AppendRejected { prev_index: Index(4), last_index: Index(3), hint, echo };
    let sent = solo.step(2, 2, reject);
    assert!(
        matches!(&sent[0].body, MessageBody::Append { prev, entries, .. } if prev.index == Index(3) && entries.len() == 1)
    );
}

#[test]
fn heartbeats_are_sent_only_to_who_was_sent_nothing() {
    let mut solo = Solo::leader(&[1, 2, 3], &[1]);
    let echo = solo.last_echo();
    solo.accept(2, Index(3), echo);
    solo.wait(60);
    solo.propose("x");
    solo.settle();
    let echo = solo.last_echo();
    solo.accept(2, Index(4), echo);
    solo.wait(40);
    let sent = solo.tick();
    assert_eq!(sent.len(), 1);
    assert_eq!(sent[0].to, PeerId(3));
    let silent = solo.step(3, 2, heartbeat());
    assert!(silent.is_empty(), "a second leader in one term is refused");
    assert_eq!(solo.group.rejected_count(), 1);
}

/// Pipelined appends stop at the limit of bytes in flight, and continue with each acknowledgement.
#[test]
fn a_window_of_bytes_bounds_what_is_under_way() {
    let mut options = super::options(1);
    Arc::make_mut(&mut options.behaviour).append_bytes_max = 200;
    Arc::make_mut(&mut options.behaviour).inflight_bytes_max = 600;
    let mut solo = Solo::start(options, disk(&[1, 2, 3], &[1], 1), types::Instant::ZERO);
    solo.elect(&[1, 2, 3]);
    let echo = solo.last_echo();
    solo.accept(2, Index(3), echo);
    for _ in 0..40 {
        solo.propose("0123456789012345678901234567890123456789012345678901");
    }
    let to_two = |messages: &[Message]| {
        let size = |message: &Message| match &message.body {
            MessageBody::Append { entries, .. } if message.to == PeerId(2) => {
                Some(entries.iter().map(Entry::size_bytes).sum::<usize>())
            }
            _ => None,
        };
        messages.iter().filter_map(size).collect::<Vec<_>>()
    };
    let sent = to_two(&solo.settle());
    assert_eq!(sent, [200, 200, 200]);
    assert_eq!(solo.group.status().peers[0].inflight_bytes, 600);
    let echo = solo.last_echo();
    assert_eq!(to_two(&solo.accept(2, Index(5), echo)), [200]);
    // A message that cannot be delivered ends the pipelining. The next one is a probe after the last acknowledged
    // entry.
    solo.group.report_unreachable(solo.now, PeerId(2));
    let probes = solo.settle();
    assert_eq!(to_two(&probes).len(), 1);
    assert_eq!(solo.group.status().peers[0].replication, raft::Replication::Probe);
}

/// A leader with too many uncommitted bytes drops proposals, but one always fits.
#[test]
fn uncommitted_bytes_are_bounded() {
    let mut options = super::options(1);
    Arc::make_mut(&mut options.behaviour).uncommitted_bytes_max = 200;
    let mut solo = Solo::start(options, disk(&[1, 2, 3], &[1], 1), types::Instant::ZERO);
    solo.elect(&[1, 2, 3]);
    let echo = solo.last_echo();
    solo.accept(2, Index(3), echo);
    assert_eq!(solo.group.uncommitted_bytes(), 0);
    let large = bytes::Bytes::from(vec![0; 500]);
    assert!(solo.group.propose(solo.now, large).is_ok());
    let refused = solo.group.propose(solo.now, bytes::Bytes::from_static(b"x"));
    assert!(matches!(refused, Err(raft::Error::ProposalDropped(_))));
    solo.settle();
    let echo = solo.last_echo();
    solo.accept(2, Index(4), echo);
    assert!(solo.group.propose(solo.now, bytes::Bytes::from_static(b"x")).is_ok());
}

/// C_new is appended when both halves have committed the joint configuration itself, not with any earlier commit.
#[test]
fn a_joint_configuration_is_left_only_when_it_is_committed() {
    let mut solo = Solo::leader(&[1, 2, 3], &[1]);
    let echo = solo.last_echo();
    solo.accept(2, Index(3), echo);
    solo.propose("x");
    let change = crate::cluster::change_to(&solo.group.status().configuration.1, &[1, 4, 5], &[]);
    solo.group.propose_conf_change(solo.now, change).expect("it may");
    solo.settle();
    let echo = solo.last_echo();
    solo.accept(2, Index(4), echo);
    assert_eq!(solo.group.commit_index(), Index(3), "one half does not decide");
    solo.accept(4, Index(4), echo);
    assert_eq!(solo.group.commit_index(), Index(4));
    assert!(solo.group.configuration().is_joint());
    solo.accept(4, Index(5), echo);
    assert!(solo.group.configuration().is_joint());
    solo.accept(3, Index(5), echo);
    assert_eq!(solo.group.last().index, Index(6));
    assert_eq!(solo.group.configuration().voters, [PeerId(1), PeerId(4), PeerId(5)]);
    assert_eq!(solo.group.configuration().learners, [PeerId(2), PeerId(3)]);
}

/// An acknowledgement that waits for the disk is dropped at the end of its term, because its entries may never be
/// written.
#[test]
fn an_acknowledgement_ends_with_its_term() {
    let mut solo = Solo::new(1, disk(&[1, 2, 3], &[1], 1));
    let old = entries(&[1, 1]);
    solo.step_only(2, 1, append(old[0].position(), &old[1..], 1));
    let new = entries(&[1, 2, 2]);
    solo.step_only(3, 2, append(new[0].position(), &new[1..], 1));
    let sent = solo.settle();
    assert_eq!(accepted(&sent), [4]);
    assert!(sent.iter().all(|message| message.term == Term(2) && message.to == PeerId(3)));
}

/// A leader of an earlier term learns of the later one from the answer, and steps down.
#[test]
fn a_leader_of_an_earlier_term_is_told() {
    let mut follower = Solo::new(2, disk(&[1, 2, 3], &[1], 7));
    let mut leader = Solo::leader(&[1, 2, 3], &[1]);
    for body in [heartbeat(), append(first_position(), &[], 1)] {
        let answers = follower.step(1, 2, body);
        assert_eq!(answers[0].term, Term(7));
        leader.group.step(leader.now, answers[0].clone());
    }
    assert_eq!(leader.group.role(), raft::Role::Follower);
    assert_eq!(leader.group.term(), Term(7));
    assert_eq!(follower.group.leader(), None);
}

/// A disk, with room in memory for a few of its entries.
struct LittleRoom<'a> {
    disk: DiskReader<'a>,
    left: usize,
}

impl LogReader for LittleRoom<'_> {
    fn read_entries(
        &mut self,
        first: Index,
        last: Index,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, NotInMemory> {
        let entries = self.disk.read_entries(first, last, bytes_max)?;
        self.left = self.left.checked_sub(entries.len()).ok_or(NotInMemory)?;
        Ok(entries)
    }

    fn read_position(&mut self, index: Index) -> Result<LogPosition, NotInMemory> {
        self.disk.read_position(index)
    }
}

/// The uncommitted entries may exceed the memory, while an append near their end is the one that lets them be
/// committed.
#[test]
fn an_append_needs_no_more_of_the_log_than_it_asks_about() {
    let all = entries(&[1; 30]);
    let mut solo = Solo::new(2, disk(&[1, 2, 3], &[1; 30], 1));
    let (before, sent) = (&all[26], &all[27..28]);
    solo.step_only(1, 1, append(before.position(), sent, sent[0].index.0));
    assert_eq!(solo.group.commit_index(), Index::FIRST, "the log must be read back first");
    let mut never = || false;
    let mut reader = LittleRoom { disk: DiskReader { disk: &solo.disk, refuse: &mut never }, left: 3 };
    let ready = solo.group.ready(solo.now, &mut reader);
    assert_eq!(solo.group.commit_index(), sent[0].index);
    assert_eq!(accepted(&ready.messages), [sent[0].index.0]);
    solo.group.check_invariants();
}

/// A reader whose memory holds no entry.
struct OnlyPositions<'a>(&'a Disk);

impl LogReader for OnlyPositions<'_> {
    fn read_entries(&mut self, _: Index, _: Index, _: usize) -> Result<Vec<Entry>, NotInMemory> {
        Err(NotInMemory)
    }

    fn read_position(&mut self, index: Index) -> Result<LogPosition, NotInMemory> {
        self.0.position(index).ok_or(NotInMemory)
    }
}

#[test]
fn a_follower_compares_and_replaces_a_tail_that_memory_cannot_hold() {
    let (own, theirs) = ([[1; 500], [3; 500]].concat(), entries(&[[1; 500], [2; 500]].concat()));
    let mut solo = Solo::new(1, disk(&[1, 2, 3], &own, 4));
    let mut send = |first: usize, count: usize| {
        solo.step_only(2, 4, append(theirs[first - 1].position(), &theirs[first..first + count], 1));
        solo.group.ready(solo.now, &mut OnlyPositions(&solo.disk))
    };
    assert_eq!(accepted(&send(10, 5).messages), [theirs[14].index.0]);
    let refusal = &send(900, 1).messages[0].body;
    assert!(
        matches!(refusal, MessageBody::AppendRejected { hint, .. } if *hint == theirs[499].position()),
        "{refusal:?}"
    );
    assert_eq!(send(490, 20).entries, theirs[500..510]);
    assert_eq!(solo.group.last(), theirs[509].position());
}

#[test]
fn a_leader_that_lacks_a_committed_entry_is_reported() {
    let (own, theirs) = (entries(&[1, 1]), entries(&[1, 2]));
    let mut solo = Solo::new(1, disk(&[1, 2, 3], &[1, 1], 1));
    solo.step(2, 1, append(own[1].position(), &[], own[1].index.0));
    assert_eq!(solo.step(3, 2, append(theirs[1].position(), &[], 1)), []);
    assert_eq!(Vec::from_iter(solo.readies.iter().filter_map(|ready| ready.contradicted_by)), [PeerId(3)]);
}

/// Appends the entries one by one to a follower that may gather them, each with the commit of those before it. Returns the number of
/// entries that it has handed out after each.
fn gather(log: &[Entry]) -> (Solo, Vec<usize>) {
    let (mut solo, mut prev) = (Solo::new(2, disk(&[1, 2, 3], &[], 2)), first_position());
    let mut counts = Vec::new();
    for entry in log {
        solo.step_only(1, 2, append(prev, std::slice::from_ref(entry), prev.index.0));
        solo.group.gather_committed(true);
        assert_eq!(accepted(&solo.settle()), [entry.index.0], "acknowledgements do not wait");
        counts.push(solo.committed.len());
        prev = entry.position();
    }
    (solo, counts)
}

#[test]
fn a_follower_gathers_a_bounded_number_of_committed_entries_while_more_follow() {
    let log = entries(&[2; 20]);
    let (mut solo, counts) = gather(&log);
    assert_eq!(counts, [[0; 16].as_slice(), &[16; 4]].concat());

    // No further message need follow this one, so nothing may wait behind it.
    let more = entries(&[2; 21]);
    solo.step_only(1, 2, append(more[19].position(), &more[20..], more[20].index.0));
    solo.group.gather_committed(true);
    solo.settle();
    assert_eq!(solo.committed, more);

    let (mut solo, _) = gather(&log[..3]);
    solo.step_only(1, 2, heartbeat());
    solo.group.gather_committed(true);
    solo.settle();
    assert_eq!(solo.committed, log[..2], "an input without entries ends the wait");
}

#[test]
fn a_follower_gathers_neither_large_entries_nor_other_kinds_than_commands() {
    for (kind, payload_bytes) in [(types::EntryKind::Region, 1), (types::EntryKind::Command, 20 << 10)] {
        let mut log = entries(&[2; 3]);
        let payload = bytes::Bytes::from(vec![7; payload_bytes]);
        let chain = log[1].chain.link(log[2].index, Term(2), kind, &payload);
        log[2] = Entry { kind, payload, chain, ..log[2].clone() };
        assert_eq!(gather(&log).1, [0, 0, 2], "{kind:?}");
    }
}
