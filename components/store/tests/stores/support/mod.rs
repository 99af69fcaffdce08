//! Support between stores. A forgotten fortification gives a stale read, and a forgotten release a region without a leader.

mod confirmations;
mod leases;
mod pace;
mod releases;
mod rest;
mod retries;
mod sleep;
mod stalls;

use std::{collections::BTreeMap, time::Duration};

use raft::MessageBody;
use store::{Lane, RaftEnvelope, RegionStatus, ReleaseStep, StoreMessage, SupportMessage};
use types::{Index, Outcome, RegionId, StoreId};

use crate::{
    FIRST,
    cluster::{Cluster, STORES},
    quarantine::three_voters,
};

const SECOND: StoreId = STORES[1];
const THIRD: StoreId = STORES[2];

const fn millis(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// Returns three stores whose region sleeps, led on the first, with the value 1 in key a. The next comparison of the followers is
/// nine seconds away.
fn fortified() -> Cluster {
    put_to_sleep(three_voters())
}

fn put_to_sleep(mut cluster: Cluster) -> Cluster {
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    cluster.pass(millis(14_000));
    assert!(STORES.iter().all(|store| status(&cluster, *store).is_asleep));
    cluster.sent.clear();
    cluster
}

fn status(cluster: &Cluster, store: StoreId) -> RegionStatus {
    cluster.status(store, RegionId::FIRST).expect("a peer lives there")
}

fn has_lease(cluster: &Cluster, store: StoreId, region_id: RegionId) -> bool {
    cluster.status(store, region_id).is_some_and(|status| status.lease_until > Some(cluster.now()))
}

fn envelope_of(message: &StoreMessage) -> Option<&RaftEnvelope> {
    if let StoreMessage::Raft(envelope) = message { Some(envelope) } else { None }
}

fn body_of(message: &StoreMessage) -> Option<&MessageBody> {
    envelope_of(message).map(|envelope| &envelope.message.body)
}

fn is_step(message: &StoreMessage, step: ReleaseStep) -> bool {
    matches!(message, StoreMessage::Support(SupportMessage::Release(sent, _)) if *sent == step)
}

fn sent_count(cluster: &Cluster, is_meant: impl Fn(&StoreMessage) -> bool) -> usize {
    cluster.sent.iter().filter(|(_, message)| is_meant(message)).count()
}

fn raft_count(cluster: &Cluster) -> usize {
    sent_count(cluster, |message| envelope_of(message).is_some())
}

/// Lets time pass, and checks at each millisecond that no lease outlives an election.
fn watch(cluster: &mut Cluster, time_ms: u64) {
    for _ in 0..time_ms {
        cluster.advance(millis(1));
        let mut holders =
            cluster.stores().into_iter().filter(|store| has_lease(cluster, *store, RegionId::FIRST));
        assert!(holders.all(|store| cluster.leader(RegionId::FIRST) == Some(store)));
    }
}

fn has_new_leader(cluster: &Cluster) -> bool {
    cluster.stores().into_iter().any(|store| store != FIRST && has_lease(cluster, store, RegionId::FIRST))
}

/// Returns a message of the second store's peer to the third's, in the next term.
fn of_next_term(cluster: &Cluster, body: MessageBody) -> RaftEnvelope {
    let mut envelope = envelope_of(&cluster.message(SECOND, THIRD, body)).expect("it is one").clone();
    envelope.message.term = envelope.message.term.next();
    envelope
}

fn vote_request(cluster: &Cluster) -> RaftEnvelope {
    let last_term = status(cluster, SECOND).term;
    of_next_term(
        cluster,
        MessageBody::VoteRequest {
            is_pre_vote: false,
            is_forced: false,
            last_index: Index(9_999),
            last_term,
        },
    )
}

fn is_granted(cluster: &mut Cluster, request: RaftEnvelope) -> bool {
    cluster.sent.clear();
    cluster.receive(request.to.store_id, SECOND, StoreMessage::Raft(request));
    sent_count(cluster, |it| {
        body_of(it) == Some(&MessageBody::VoteResponse { is_pre_vote: false, is_granted: true })
    }) > 0
}

/// Returns whether the third store's peer votes for a candidate with a long log.
fn third_votes(cluster: &mut Cluster) -> bool {
    is_granted(cluster, vote_request(cluster))
}

/// Returns five stores whose region has voters on the first `voter_count`, and is led on the first.
fn among_five(voter_count: usize) -> Cluster {
    let mut cluster = Cluster::with_stores(5);
    cluster.advance(millis(500));
    let ids = [status(&cluster, FIRST).peer.id.0, 2_001, 2_002, 2_003, 2_004];
    cluster.set_peers(FIRST, 1, &Vec::from_iter(ids.into_iter().zip(cluster.stores()).take(voter_count)));
    cluster.pass(millis(6_000));
    cluster
}

fn entry_bytes(message: &StoreMessage) -> usize {
    let Some(MessageBody::Append { entries, .. }) = body_of(message) else { return 0 };
    entries.iter().map(|entry| entry.payload.len()).sum()
}

/// Gives the links for which `is_faulty` holds a wrong MTU. An append of more than `bytes_max` blocks its lane for eight probes,
/// or 4 s. Then the lane has a new connection, which works until the next such append.
fn drop_large(
    cluster: &mut Cluster,
    bytes_max: usize,
    is_faulty: impl Fn(StoreId, StoreId) -> bool + 'static,
) {
    let mut probes_left = BTreeMap::new();
    cluster.lose(move |from, to, message| {
        let left: &mut u32 = probes_left.entry((from, to)).or_default();
        if *left == 0 && is_faulty(from, to) && entry_bytes(message) > bytes_max {
            *left = 8;
        }
        let is_probe = matches!(message, StoreMessage::Probe(probe) if probe.lane == Lane::Append);
        let is_append = matches!(
            body_of(message),
            Some(
                MessageBody::Append { .. }
                    | MessageBody::AppendAccepted { .. }
                    | MessageBody::AppendRejected { .. }
            )
        );
        let is_lost = *left > 0 && (is_probe || is_append);
        *left -= u32::from(is_lost && is_probe);
        is_lost
    });
}

fn cut_both_ways(cluster: &mut Cluster, one: StoreId, other: StoreId) {
    cluster.cut_link(one, other);
    cluster.cut_link(other, one);
}
