//! Named scenarios of whole clusters.

use raft::{Message, MessageBody, Options, Role};
use types::{ConfigurationChange, Entry, EntryKind, HardState, Index, PeerId, PeerRole, Term};

use crate::{
    cluster::{Cluster, change_to, configuration, first_position, kind, peer},
    disk::Disk,
    solo,
};

fn cluster(peer_count: u64, voters: &[u64]) -> Cluster {
    Cluster::new(5, peer_count, voters, &[], &Options::new(PeerId(1), 0))
}

/// Replaces the durable state of a peer before the first event.
fn set_disk(cluster: &mut Cluster, id: u64, disk: Disk) {
    let now = cluster.now;
    let host = cluster.hosts.get_mut(&PeerId(id)).expect("it exists");
    host.crash(0);
    host.disk = disk;
    host.start(now, true);
}

/// Appends a configuration entry of this term to `disk`.
fn append_change(disk: &mut Disk, term: u64, change: &ConfigurationChange) {
    let prev = disk.last();
    let (index, term, kind, payload) =
        (prev.index.next(), Term(term), EntryKind::Configuration, change.encode());
    let chain = prev.chain.link(index, term, kind, &payload);
    disk.entries.insert(index, Entry { index, term, kind, payload, chain });
    disk.hard_state.term = disk.hard_state.term.max(term);
}

/// Raft, figure 7: whatever entries the followers have or lack, their logs become equal to the leader's.
#[test]
fn figure_7() {
    let mut cluster = cluster(7, &[1, 2, 3, 4, 5, 6, 7]);
    let leader = [1, 1, 1, 4, 4, 5, 5, 6, 6, 6];
    let logs: [&[u64]; 7] = [
        &leader,
        &[1, 1, 1, 4, 4, 5, 5, 6, 6],
        &[1, 1, 1, 4],
        &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6],
        &[1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7],
        &[1, 1, 1, 4, 4, 4, 4],
        &[1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3],
    ];
    for (id, log) in (1..).zip(logs) {
        set_disk(&mut cluster, id, solo::disk(&[1, 2, 3, 4, 5, 6, 7], log, 7));
    }
    cluster.elect(1);
    cluster.run(500);
    let last = cluster.group(1).last();
    assert_eq!((last.term, last.index), (Term(8), Index(12)));
    for id in 1..=7 {
        assert_eq!(cluster.host(id).disk.last(), last, "peer {id}");
        assert_eq!(cluster.group(id).commit_index(), last.index);
    }
}

/// Two leaders that each change the same configuration by one server could end with majorities that do not overlap. So
/// a leader refuses changes before it has committed an entry of its own term.
#[test]
fn two_leaders_cannot_build_on_different_configurations() {
    let mut cluster = cluster(5, &[1, 2, 3, 4]);
    cluster.elect(1);
    // Peer 1 appends a change that reaches only itself and peer 5.
    cluster.partition(&[&[1, 5], &[2, 3, 4]]);
    let first = cluster.change(1, &[1, 2, 3, 4, 5], &[]).expect("up").expect("it may");
    cluster.run(300);
    assert!(cluster.group(1).commit_index() < first);
    cluster.run_until(3_000, |cluster| cluster.leaders().iter().any(|id| *id != 1));
    let second = cluster.leader().expect("just seen");
    // The second leader has not committed anything yet.
    assert!(!cluster.group(second).has_committed_in_term());
    let refused = cluster.change(second, &[2, 3, 4], &[1]).expect("up");
    assert!(matches!(refused, Err(raft::Error::ChangeRefused(_))), "{refused:?}");
    cluster.run(100);
    cluster.change(second, &[2, 3, 4], &[1]).expect("up").expect("it may now");
    cluster.run(300);
    // The first leader returns with a log with which it cannot be elected any more.
    cluster.partition(&[&[1, 4, 5], &[2, 3]]);
    cluster.run(5_000);
    assert!(cluster.leaders().iter().all(|id| [2, 3].contains(id)), "{}", cluster.status());
    cluster.blocked.clear();
    cluster.run_until(5_000, |cluster| cluster.is_settled(&[2, 3, 4]));
}

/// Every voter but one is replaced, and the leader is among the removed ones.
#[test]
fn a_leader_removes_itself_and_hands_over() {
    let mut cluster = cluster(5, &[1, 2, 3]);
    cluster.elect(2);
    cluster.change(2, &[1, 4, 5], &[]).expect("up").expect("it may");
    cluster.run_until(2_000, |cluster| cluster.is_settled(&[1, 4, 5]));
    assert_eq!(cluster.group(2).role(), Role::Follower);
    // The removed peers learn of their removal, because they are learners now.
    cluster.run(300);
    assert_eq!(cluster.group(2).configuration().learners, [PeerId(2), PeerId(3)]);
    assert_eq!(cluster.group(3).configuration().learners, [PeerId(2), PeerId(3)]);
}

/// The trap of braft I#407: C_new has reached only the voters that it removes, and all peers restart. Only the removed
/// voters have logs that can win an election, so they must be allowed to campaign.
#[test]
fn who_is_removed_may_campaign_until_that_is_committed() {
    let mut cluster = cluster(5, &[1, 2, 3]);
    let present = configuration(&[1, 2, 3], &[]);
    let joint = change_to(&present, &[1, 4, 5], &[]);
    for id in 1..=5 {
        let mut disk = Disk::first(&present, first_position());
        append_change(&mut disk, 2, &joint);
        if [2, 3].contains(&id) {
            append_change(&mut disk, 2, &joint.leave_joint());
        }
        disk.hard_state = HardState { term: Term(2), vote: None, commit: Index(1) };
        set_disk(&mut cluster, id, disk);
    }
    cluster.run_until(20_000, |cluster| cluster.is_settled(&[1, 4, 5]));
}

/// A voter must not refuse its vote because the candidate is missing in its own configuration. Peer 3 does not know
/// peer 4 and must elect it.
#[test]
fn a_voter_elects_a_candidate_that_it_does_not_know() {
    let mut cluster = cluster(5, &[1, 2, 3]);
    let present = configuration(&[1, 2, 3], &[]);
    let joint = change_to(&present, &[1, 4, 5], &[]);
    for id in [1, 2, 4, 5] {
        let mut disk = Disk::first(&present, first_position());
        append_change(&mut disk, 2, &joint);
        if id == 4 {
            append_change(&mut disk, 2, &joint.leave_joint());
            disk.entries.pop_last();
            let prev = disk.last();
            let (index, term, kind) = (prev.index.next(), Term(2), EntryKind::Command);
            let chain = prev.chain.link(index, term, kind, b"more");
            let payload = bytes::Bytes::from_static(b"more");
            disk.entries.insert(index, Entry { index, term, kind, payload, chain });
        }
        disk.hard_state = HardState { term: Term(2), vote: None, commit: Index(1) };
        set_disk(&mut cluster, id, disk);
    }
    cluster.crash(1);
    cluster.run_until(20_000, |cluster| cluster.leader() == Some(4));
}

/// A peer that was cut off returns without disturbing the others.
#[test]
fn who_returns_disturbs_nobody() {
    for seed in 0..30 {
        let mut cluster = Cluster::new(seed, 3, &[1, 2, 3], &[], &Options::new(PeerId(1), 0));
        cluster.elect(1);
        let term = cluster.group(1).term();
        cluster.partition(&[&[1, 2], &[3]]);
        cluster.run(5_000 + seed * 37);
        cluster.blocked.clear();
        cluster.run(2_000);
        assert_eq!(cluster.leader(), Some(1));
        assert_eq!(cluster.group(3).term(), term);
        assert_eq!(cluster.group(3).leader(), Some(PeerId(1)));
    }
}

/// If the others know that the leader's store is down, they elect a new leader when their promises end, and do not wait
/// for the election timeout.
#[test]
fn suspicion_makes_failover_quick() {
    let mut worst = 0;
    for seed in 0..100 {
        let mut cluster = Cluster::new(seed, 3, &[1, 2, 3], &[], &Options::new(PeerId(1), 0));
        cluster.elect(1);
        cluster.run(1_000 + seed);
        cluster.crash(1);
        let crashed_at = cluster.now;
        cluster.run(5);
        for id in [2, 3] {
            cluster.with(id, |group, now| group.suspect_leader(now));
        }
        cluster.run_until(3_000, |cluster| {
            cluster.leader().is_some_and(|id| id != 1 && cluster.group(id).has_committed_in_term())
        });
        worst = worst.max(cluster.now.since(crashed_at).as_millis());
    }
    println!("slowest failover {worst} ms");
    assert!(worst <= 1_100, "{worst} ms");
}

/// Few rounds suffice, even if all peers campaign at the same moment.
#[test]
fn simultaneous_campaigns_are_decided_soon() {
    let mut worst = 0;
    for seed in 0..100 {
        let mut cluster = Cluster::new(seed, 5, &[1, 2, 3, 4, 5], &[], &Options::new(PeerId(1), 0));
        for id in 1..=5 {
            cluster.with(id, |group, now| group.campaign(now));
        }
        let started_at = cluster.now;
        cluster.run_until(5_000, |cluster| cluster.leader().is_some());
        worst = worst.max(cluster.now.since(started_at).as_millis());
    }
    println!("slowest election {worst} ms");
    assert!(worst <= 1_500, "{worst} ms");
}

/// A learner that has lost its data catches up in a group without new proposals.
#[test]
fn a_wiped_learner_catches_up_in_an_idle_group() {
    let mut cluster = Cluster::new(5, 4, &[1, 2, 3], &[4], &Options::new(PeerId(1), 0));
    cluster.elect(1);
    cluster.propose(1, "x").expect("up").expect("leads");
    cluster.run(500);
    let last = cluster.group(1).last();
    assert_eq!(cluster.group(4).commit_index(), last.index);
    let host = cluster.hosts.get_mut(&PeerId(4)).expect("it exists");
    host.flushed = (Index(0), Default::default());
    set_disk(&mut cluster, 4, Disk::default());
    cluster.run(1_000);
    assert_eq!(cluster.group(4).last(), last);
    assert_eq!(cluster.group(4).truncated().index, last.index, "by a snapshot");
}

/// A voter returns without the end of its log. The leader reports it, and sends the entries again.
#[test]
fn a_voter_that_forgot_is_reported() {
    let mut cluster = cluster(3, &[1, 2, 3]);
    cluster.elect(1);
    for payload in ["a", "b", "c"] {
        cluster.propose(1, payload).expect("up").expect("leads");
        cluster.run(50);
    }
    let last = cluster.group(1).last();
    cluster.crash(3);
    let host = cluster.hosts.get_mut(&PeerId(3)).expect("it exists");
    host.disk.entries.retain(|index, _| *index < last.index.prev());
    host.disk.hard_state.commit = Index::FIRST;
    assert!(cluster.memory_lost.is_empty(), "it is only down");
    cluster.restart(3);
    cluster.run(1_000);
    assert_eq!(cluster.memory_lost, [(PeerId(1), PeerId(3))]);
    assert_eq!(cluster.group(3).last(), last);
    // A peer that was only down, or cut off, has lost nothing.
    cluster.crash(2);
    cluster.run(300);
    cluster.restart(2);
    cluster.partition(&[&[1, 3], &[2]]);
    cluster.propose(1, "d").expect("up").expect("leads");
    cluster.run(2_000);
    cluster.blocked.clear();
    cluster.run(1_000);
    assert_eq!(cluster.memory_lost.len(), 1);
}

/// An empty new peer gets a snapshot, although the leader's log still has every entry.
#[test]
fn a_new_peer_is_started_by_a_snapshot() {
    let mut cluster = cluster(4, &[1, 2, 3]);
    cluster.elect(1);
    cluster.change(1, &[1, 2, 3], &[4]).expect("up").expect("it may");
    cluster.run(500);
    assert_eq!(cluster.delivered.get("snapshot"), Some(&1));
    assert_eq!(cluster.group(4).last(), cluster.group(1).last());
    cluster.change(1, &[1, 2, 3, 4], &[]).expect("up").expect("it may");
    cluster.run_until(1_000, |cluster| cluster.is_settled(&[1, 2, 3, 4]));
}

#[test]
fn a_transfer_takes_two_round_trips() {
    let mut cluster = cluster(3, &[1, 2, 3]);
    cluster.elect(1);
    cluster.run(300);
    let started_at = cluster.now;
    cluster.with(1, |group, now| group.transfer_leader(now, PeerId(3))).expect("up").expect("it may");
    cluster.run_until(100, |cluster| cluster.leader() == Some(3));
    assert!(cluster.now.since(started_at).as_millis() <= 5);
}

/// A transfer to a dead peer times out, and the leader accepts proposals again.
#[test]
fn a_transfer_to_a_dead_peer_times_out() {
    let mut cluster = cluster(3, &[1, 2, 3]);
    cluster.elect(1);
    cluster.crash(3);
    cluster.propose(1, "3 lacks this").expect("up").expect("leads");
    cluster.with(1, |group, now| group.transfer_leader(now, PeerId(3))).expect("up").expect("it may");
    assert!(cluster.propose(1, "dropped").expect("up").is_err());
    cluster.run(700);
    cluster.propose(1, "taken").expect("up").expect("leads");
    assert_eq!(cluster.leader(), Some(1));
    assert!(
        cluster.group(1).lease(cluster.host(1).clock(cluster.now)).is_some(),
        "the target was not told to campaign"
    );
}

/// An idle group exchanges only heartbeats.
#[test]
fn an_idle_group_says_little() {
    let mut cluster = cluster(3, &[1, 2, 3]);
    cluster.elect(1);
    cluster.run(500);
    cluster.delivered.clear();
    cluster.run(1_000);
    let kinds: Vec<_> = cluster.delivered.iter().map(|(kind, count)| (*kind, *count)).collect();
    assert!(matches!(kinds[..], [("alive", 18..=20), ("heartbeat", 18..=20)]), "{kinds:?}");
}

/// Prompt commit: with a single client and no other traffic, a follower learns of a commit one message after the
/// leader.
#[test]
fn a_follower_applies_a_trip_after_the_leader() {
    let mut cluster = cluster(3, &[1, 2, 3]);
    cluster.elect(1);
    cluster.run(500);
    let (index, _) = cluster.propose(1, "x").expect("up").expect("leads");
    cluster.run_until(50, |cluster| cluster.group(1).commit_index() >= index);
    let committed_at = cluster.now;
    cluster.run_until(50, |cluster| (2..=3).all(|id| cluster.group(id).commit_index() >= index));
    assert!(cluster.now.since(committed_at).as_millis() <= 2);
}

/// A peer that cannot hear the leader, but can send to it, must neither depose it nor block the others.
#[test]
fn a_deaf_peer_is_harmless() {
    let mut cluster = cluster(3, &[1, 2, 3]);
    cluster.elect(1);
    cluster.blocked.insert((PeerId(1), PeerId(3)));
    cluster.run(5_000);
    assert_eq!(cluster.leader(), Some(1));
    assert!(cluster.group(1).lease(cluster.host(1).clock(cluster.now)).is_some());
}

/// Learners and new peers never campaign.
#[test]
fn a_learner_never_campaigns() {
    let mut cluster = Cluster::new(5, 4, &[1, 2, 3], &[4], &Options::new(PeerId(1), 0));
    cluster.elect(1);
    for id in 1..=3 {
        cluster.crash(id);
    }
    cluster.filter = Some(|message: &Message| {
        assert!(message.from != PeerId(4) || !kind(&message.body).contains('?'), "{message:?}");
        false
    });
    cluster.with(4, |group, now| group.campaign(now));
    cluster.run(5_000);
    assert_eq!(cluster.group(4).role(), Role::Follower);
}

/// Invalid changes are refused, each for its reason.
#[test]
fn malformed_changes_are_refused() {
    let mut cluster = cluster(5, &[1, 2, 3]);
    cluster.elect(1);
    let mut refuse = |peers: &[(u64, PeerRole)]| {
        let peers = peers.iter().map(|(id, role)| peer(*id, *role)).collect();
        let change = ConfigurationChange { peers, change_id: 3 };
        let result = cluster.with(1, |group, now| group.propose_conf_change(now, change)).expect("up");
        assert!(result.is_err(), "{result:?}");
    };
    use PeerRole::{DemotingVoter, IncomingVoter, Learner, Voter};
    refuse(&[(1, Voter), (2, Voter), (3, Voter)]);
    refuse(&[(1, Voter), (2, Voter), (3, Voter), (4, Voter)]);
    refuse(&[(1, Voter), (2, Voter)]);
    refuse(&[(1, Voter), (2, Voter), (3, Learner)]);
    refuse(&[(1, Voter), (2, Voter), (4, IncomingVoter)]);
    refuse(&[(1, Voter), (2, IncomingVoter), (3, Voter)]);
    refuse(&[(1, Voter), (2, Voter), (3, DemotingVoter), (4, DemotingVoter)]);
    refuse(&[(1, DemotingVoter), (2, DemotingVoter), (3, DemotingVoter)]);
    refuse(&[(2, Voter), (1, Voter), (3, Voter), (4, Learner)]);
    cluster.change(1, &[1, 2, 3], &[4]).expect("up").expect("it may");
    let again = cluster.change(1, &[1, 2, 3], &[4, 5]).expect("up");
    assert!(matches!(again, Err(raft::Error::ChangeRefused(_))), "one at a time");
    cluster.run(100);
    cluster.change(1, &[1, 2, 3], &[4, 5]).expect("up").expect("it may");
    assert!(matches!(cluster.change(2, &[1, 2], &[]), Some(Err(raft::Error::NotLeader))));
}

/// A leader that has been replaced never answers a read with an index.
#[test]
fn a_deposed_leader_confirms_no_read() {
    let mut cluster = cluster(3, &[1, 2, 3]);
    cluster.elect(1);
    cluster.partition(&[&[1], &[2, 3]]);
    cluster.run_until(3_000, |cluster| {
        cluster.leader().is_some_and(|id| id != 1 && cluster.group(id).has_committed_in_term())
    });
    // The old leader has stepped down long ago; the danger would be an earlier heartbeat whose answer is still on its
    // way.
    cluster.read(1, 1);
    cluster.run(1_000);
    assert_eq!(cluster.host(1).answers, [(1, None)]);
    let late = MessageBody::HeartbeatResponse { echo: Default::default(), last_index: Index(2) };
    let message = Message { from: PeerId(2), to: PeerId(1), term: Term(2), body: late };
    cluster.with(1, |group, now| group.step(now, message));
}

/// Runs `run`, and returns the messages that match `is_late` without delivering them.
fn keep_back(
    cluster: &mut Cluster,
    is_late: fn(&Message) -> bool,
    run: impl FnOnce(&mut Cluster),
) -> Vec<Message> {
    cluster.is_late = Some(is_late);
    run(cluster);
    cluster.is_late = None;
    std::mem::take(&mut cluster.late)
}

/// A heartbeat from a leader's earlier term arrives late, and so does its answer. The leader must not take this answer
/// for one to a heartbeat of its present term, because another peer has led in between and has committed more.
#[test]
fn a_late_heartbeat_of_an_earlier_term_confirms_no_read() {
    let mut cluster = cluster(3, &[1, 2, 3]);
    cluster.elect(1);
    cluster.run(50);
    let asks_2 = |message: &Message| {
        message.to == PeerId(2)
            && matches!(&message.body, MessageBody::Heartbeat { echo, .. } if echo.nonce == 1)
    };
    let questions = keep_back(&mut cluster, asks_2, |cluster| {
        cluster.read(1, 1);
        cluster.run(5);
    });
    assert_eq!(cluster.host(1).answers.len(), 1, "peer 3 has confirmed it");
    for (from, to) in [(1, 3), (3, 1)] {
        cluster
            .with(from, |group, now| group.transfer_leader(now, PeerId(to)))
            .expect("up")
            .expect("it leads");
        cluster.run_until(100, |cluster| cluster.group(to).has_committed_in_term());
        cluster.run(20);
    }
    let term = cluster.group(1).term();
    // Peer 1 is cut off, and the promises to it end. Then its late heartbeat arrives.
    cluster.blocked.extend([(PeerId(1), PeerId(2)), (PeerId(1), PeerId(3))]);
    cluster.run(480);
    let is_to_1 = |message: &Message| message.to == PeerId(1);
    let answers = keep_back(&mut cluster, is_to_1, |cluster| {
        questions.into_iter().for_each(|question| cluster.deliver(question));
        cluster.run(1);
    });
    assert_eq!(answers.len(), 1);
    cluster.partition(&[&[1], &[2, 3]]);
    cluster.with(2, |group, now| group.suspect_leader(now));
    cluster.with(3, |group, now| group.suspect_leader(now));
    cluster.with(3, |group, now| group.campaign(now));
    cluster.run_until(100, |cluster| {
        cluster.leader().is_some_and(|id| id != 1 && cluster.group(id).has_committed_in_term())
    });
    assert!(cluster.leaders().contains(&1) && cluster.group(1).term() == term, "peer 1 knows nothing of it");
    // The cluster checks that each read returns at least the index that was committed before it.
    cluster.read(1, 2);
    cluster.run(1);
    answers.into_iter().for_each(|answer| cluster.deliver(answer));
    cluster.run(1_000);
    assert_eq!(cluster.host(1).answers[1..], [(2, None)]);
}

/// A group has had millions of elections while a peer was away, and then adds a new peer. Both must follow, although
/// such a term is implausible to them.
#[test]
fn peers_far_behind_reach_a_term_of_millions() {
    let mut cluster = cluster(4, &[1, 2, 3]);
    for id in [1, 2] {
        set_disk(&mut cluster, id, solo::disk(&[1, 2, 3], &[1, 9_000_000], 9_000_000));
    }
    cluster.run_until(3_000, |cluster| {
        cluster.leader().is_some_and(|id| cluster.group(id).configuration().voters.len() == 3)
            && cluster.host(3).disk.last() == cluster.host(1).disk.last()
    });
    let leader = cluster.leader().expect("just seen");
    cluster.change(leader, &[1, 2, 4], &[]).expect("up").expect("it may");
    cluster.run_until(3_000, |cluster| {
        cluster.is_settled(&[1, 2, 4]) && cluster.host(4).disk.last() == cluster.host(leader).disk.last()
    });
}

/// One peer sends absurd terms to all others without pause, even during their elections.
#[test]
fn a_peer_that_claims_absurd_terms_does_not_end_elections() {
    let mut cluster = cluster(3, &[1, 2, 3]);
    for round in 0..50 {
        let term = Term(u64::MAX / 2 - 1 - round);
        for to in [1, 2] {
            let body = MessageBody::Heartbeat { commit: Index(1), echo: Default::default() };
            cluster.deliver(Message { from: PeerId(3), to: PeerId(to), term, body });
        }
        cluster.run(20);
    }
    cluster.crash(3);
    cluster.run_until(3_000, |cluster| cluster.leader().is_some());
    let leader = cluster.leader().expect("just seen");
    cluster
        .with(leader, |group, now| group.transfer_leader(now, PeerId(3 - leader)))
        .expect("up")
        .expect("it leads");
    cluster.run_until(1_000, |cluster| cluster.leader() == Some(3 - leader));
    assert!(cluster.group(leader).term() < Term(100));
}
