//! Messages that only a faulty store sends. Other stores refuse them, and keep their state.

use std::time::Duration;

use bytes::Bytes;
use raft::{Echo, MessageBody};
use store::{RaftEnvelope, SnapshotHeader, StoreMessage};
use types::{
    Chain, Entry, EntryKind, Index, KeyRange, LogPosition, Outcome, PeerId, PeerIdentity, PeerRole, Region,
    RegionId, StoreId, Term,
};

use crate::{
    FIRST,
    cluster::Cluster,
    snapshots::{header_of, snapshot_of},
};

const SECOND: StoreId = StoreId(1_001);
const THIRD: StoreId = StoreId(1_002);
const FOURTH: StoreId = StoreId(1_003);

pub(crate) fn three_voters() -> Cluster {
    let mut cluster = Cluster::with_stores(4);
    cluster.grow_to_three_voters();
    assert_eq!(cluster.put(FIRST, "a", "1"), Ok(Outcome::Done));
    cluster.advance(Duration::from_millis(300));
    cluster
}

pub(crate) fn term(cluster: &Cluster, store: StoreId) -> Term {
    cluster.status(store, RegionId::FIRST).expect("a peer lives there").term
}

#[test]
fn a_message_in_the_name_of_another_stores_peer_is_refused() {
    let mut cluster = three_voters();
    let before = term(&cluster, THIRD);
    let StoreMessage::Raft(heartbeat) = cluster.late_heartbeat(FIRST, THIRD) else { panic!("it is one") };
    let mut of_later_term = heartbeat.clone();
    of_later_term.message.term = Term(before.0 + 1);
    // The sender names the first store, or claims that the first store's peer is on the second one.
    let moved = PeerIdentity { store_id: SECOND, ..heartbeat.from };
    for from in [heartbeat.from, moved] {
        let forged = StoreMessage::Raft(RaftEnvelope { from, ..of_later_term.clone() });
        cluster.receive(THIRD, SECOND, forged);
        assert_eq!(term(&cluster, THIRD), before);
    }
    let header = header_of(&cluster, FIRST, PeerIdentity { store_id: FOURTH, ..moved });
    for message in snapshot_of(header, &[("a", "forged")]) {
        cluster.receive(FOURTH, SECOND, message);
    }
    assert!(!cluster.has_remains(FOURTH));
    cluster.receive(THIRD, FIRST, StoreMessage::Raft(of_later_term));
    assert!(term(&cluster, THIRD) > before, "it is the sender that was wrong");
}

#[test]
fn a_snapshot_with_keys_that_are_not_the_regions_is_refused() {
    let mut cluster = three_voters();
    let newcomer = PeerIdentity { id: PeerId(2_003), store_id: FOURTH, role: PeerRole::Learner };
    let header = header_of(&cluster, FIRST, newcomer);
    let range = KeyRange::new("", "m");
    let region = Region { range, ..header.region.clone() };
    let narrow = SnapshotHeader { region, ..header.clone() };
    let stranger = PeerIdentity { id: PeerId(9_001), ..header.from };
    let cases: [(SnapshotHeader, &[(&str, &str)]); 3] = [
        (narrow, &[("a", "forged"), ("z", "forged")]),
        (header.clone(), &[("z", "forged"), ("a", "forged")]),
        (SnapshotHeader { from: stranger, ..header.clone() }, &[("a", "forged")]),
    ];
    for (id, (header, pairs)) in (1..).zip(cases) {
        for message in snapshot_of(SnapshotHeader { id, ..header }, pairs) {
            cluster.receive(FOURTH, FIRST, message);
        }
        assert!(!cluster.has_remains(FOURTH), "case {id}");
    }
    for message in snapshot_of(SnapshotHeader { id: 9, ..header }, &[("a", "1"), ("z", "1")]) {
        cluster.receive(FOURTH, FIRST, message);
    }
    assert_eq!(cluster.stored(FOURTH, "z").as_deref(), Some(b"1".as_slice()), "the keys were wrong");
}

/// If this entry were committed, every store that applied it would stop.
#[test]
fn an_entry_that_cannot_be_read_is_not_acknowledged() {
    let mut cluster = three_voters();
    let prev = cluster.status(FIRST, RegionId::FIRST).expect("it leads").last;
    let term = term(&cluster, FIRST);
    for kind in [EntryKind::Command, EntryKind::Region] {
        let payload = Bytes::from_static(b"\xff\xff\xff");
        let entry = Entry { index: prev.index.next(), term, kind, payload, chain: Chain::default() };
        let commit = Index(prev.index.0 + 1);
        let body = MessageBody::Append { prev, entries: vec![entry], commit, echo: Echo::default() };
        let append = cluster.message(FIRST, THIRD, body);
        cluster.receive(THIRD, FIRST, append);
        assert_eq!(cluster.status(THIRD, RegionId::FIRST).map(|status| status.last), Some(prev));
    }
    assert_eq!(cluster.put(FIRST, "a", "2"), Ok(Outcome::Done));
    cluster.advance(Duration::from_millis(300));
    assert_eq!(cluster.stored(THIRD, "a").as_deref(), Some(b"2".as_slice()));
}

#[test]
fn a_log_that_differs_from_its_leaders_is_counted_once() {
    let mut cluster = three_voters();
    let last = cluster.status(FIRST, RegionId::FIRST).expect("it leads").last;
    for _ in 0..2 {
        let prev = LogPosition { chain: Chain(1), ..last };
        let body =
            MessageBody::Append { prev, entries: Vec::new(), commit: last.index, echo: Echo::default() };
        let append = cluster.message(FIRST, THIRD, body);
        cluster.receive(THIRD, FIRST, append);
    }
    assert_eq!(cluster.store(THIRD).diverged_region_count(), 1);
    assert_eq!(cluster.store(SECOND).diverged_region_count(), 0);
}

#[test]
fn a_snapshot_ends_when_it_reaches_the_reserve_of_the_disk() {
    for (free_bytes, is_taken) in [(0, false), (1 << 40, true)] {
        let mut cluster = three_voters();
        let newcomer = PeerIdentity { id: PeerId(2_003), store_id: FOURTH, role: PeerRole::Learner };
        let [header, chunk] = snapshot_of(header_of(&cluster, FIRST, newcomer), &[("a", "1")]);
        cluster.receive(FOURTH, FIRST, header);
        cluster.set_free_bytes(FOURTH, free_bytes);
        cluster.pass(Duration::from_secs(2));
        cluster.receive(FOURTH, FIRST, chunk);
        assert_eq!(cluster.stored(FOURTH, "a").is_some(), is_taken);
    }
}

#[test]
fn a_peer_remembers_few_unknown_senders() {
    let memory_after = |sender_count: u64| {
        let mut cluster = three_voters();
        let body = MessageBody::AppendAccepted { match_index: Index(1), echo: Echo::default() };
        let StoreMessage::Raft(mut forged) = cluster.message(FIRST, THIRD, body) else { panic!("it is one") };
        let mut messages = (0..10_000).map(|number| {
            let id = PeerId(100_000 + number % sender_count);
            (forged.from, forged.message.from) = (PeerIdentity { id, store_id: SECOND, ..forged.from }, id);
            StoreMessage::Raft(forged.clone())
        });
        (0..100).for_each(|_| cluster.receive_all(THIRD, SECOND, messages.by_ref().take(100).collect()));
        cluster.end(THIRD)
    };
    let (few, many) = (memory_after(100), memory_after(10_000));
    assert!(many < few + 10_000, "{few} bytes after 100 senders, {many} after 10,000");
}
