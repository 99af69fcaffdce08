//! Writes that a client repeats under the same stamp: whatever has happened in between, each gets the first answer, and
//! happens once.

use std::time::Duration;

use store::{Error, Result, Store};
use types::{
    Answer, Command, CompareAndSwap, Outcome, Pair, Query, RegionId, RegionSize, SessionRefusal,
    SessionStamp, StoreId,
};

use crate::{
    CHILD, FIRST,
    cluster::{Cluster, led_on},
    merges::{merge_of, two_regions},
};

const SECOND: StoreId = StoreId(1_001);
const THIRD: StoreId = StoreId(1_002);
const FOURTH: StoreId = StoreId(1_003);

/// The id of a client whose session began this many milliseconds after 1970.
fn client_id(born: u64) -> u64 {
    born << 18
}

pub(crate) fn stamp(sequence: u64) -> SessionStamp {
    SessionStamp { client_id: client_id(1), sequence, low_water_mark: 1, is_part: false, holder: 0 }
}

fn put(value: &'static str) -> Command {
    Command::Put(Pair { key: "z".into(), value: value.into(), ttl_seconds: 0 })
}

fn swap(expected: Option<&'static str>, replacement: &'static str) -> Command {
    Command::CompareAndSwap(CompareAndSwap {
        key: "z".into(),
        expected: expected.map(Into::into),
        replacement: Some(replacement.into()),
        ttl_seconds: 0,
    })
}

fn swapped(is_swapped: bool, previous: Option<&'static str>) -> Result<Outcome> {
    Ok(Outcome::Swapped { is_swapped, previous: previous.map(Into::into) })
}

/// The commands of a client, with their answers.
fn writes() -> Vec<(Command, Result<Outcome>)> {
    vec![
        (swap(None, "1"), swapped(true, None)),
        (swap(None, "2"), swapped(false, Some("1"))),
        (put("3"), Ok(Outcome::Done)),
        (swap(Some("3"), "4"), swapped(true, Some("3"))),
    ]
}

/// Sends each write to the leader of a region, under its stamp.
fn send_all(cluster: &mut Cluster, region_id: RegionId) {
    for ((command, answer), sequence) in writes().into_iter().zip(1..) {
        assert_eq!(cluster.submit_as(region_id, stamp(sequence), command), answer, "write {sequence}");
    }
}

/// Writes through a session, overwrites the result, lets `happen` happen, and repeats all writes.
fn check_after(mut cluster: Cluster, region_id: RegionId, happen: impl FnOnce(&mut Cluster)) {
    cluster.grow_to_three_voters();
    send_all(&mut cluster, RegionId::FIRST);
    assert_eq!(cluster.put(FIRST, "z", "other"), Ok(Outcome::Done));
    happen(&mut cluster);
    send_all(&mut cluster, region_id);
    cluster.advance(Duration::from_secs(1));
    for store in cluster.stores() {
        if cluster.status(store, region_id).is_some() {
            assert_eq!(cluster.stored(store, "z").as_deref(), Some(&b"other"[..]), "store {store}");
        }
    }
}

fn lead_on(cluster: &mut Cluster, store: StoreId) {
    let leader = cluster.leader(RegionId::FIRST).expect("somebody leads");
    if leader != store {
        assert_eq!(cluster.admin(leader, led_on(store)), Ok(()));
        cluster.advance(Duration::from_secs(1));
    }
    assert_eq!(cluster.leader(RegionId::FIRST), Some(store));
}

#[test]
fn a_lost_answer_is_given_again() {
    check_after(Cluster::with_stores(3), RegionId::FIRST, |_| {});
}

#[test]
fn another_leader_gives_the_same_answers() {
    check_after(Cluster::with_stores(3), RegionId::FIRST, |cluster| lead_on(cluster, SECOND));
}

#[test]
fn answers_outlive_a_loss_of_power() {
    check_after(Cluster::with_stores(3), RegionId::FIRST, |cluster| {
        let stores = cluster.stores();
        cluster.lose_power(&stores, &stores);
        cluster.advance(Duration::from_secs(5));
    });
}

#[test]
fn a_snapshot_has_the_answers() {
    let mut cluster = Cluster::with_stores(3);
    cluster.cut(THIRD);
    cluster.heal(THIRD);
    check_after(cluster, RegionId::FIRST, |cluster| {
        cluster.cut(THIRD);
        for _ in 0..200 {
            assert_eq!(cluster.put(FIRST, "a", "later"), Ok(Outcome::Done));
        }
        cluster.advance(Duration::from_secs(1));
        cluster.sent.clear();
        cluster.heal(THIRD);
        cluster.advance(Duration::from_secs(3));
        let is_snapshot = |(lane, _): &(store::Lane, _)| *lane == store::Lane::Snapshot;
        assert!(cluster.sent.iter().any(is_snapshot), "the log did not help any more");
        lead_on(cluster, THIRD);
    });
}

#[test]
fn a_replica_that_was_added_later_gives_the_same_answers() {
    check_after(Cluster::with_stores(4), RegionId::FIRST, |cluster| {
        let peers = [(1_000, FIRST), (2_001, SECOND), (2_003, FOURTH)];
        let own = cluster.region(FIRST).find_peer_on(FIRST).expect("it leads").id.0;
        cluster.move_region(RegionId::FIRST, 9, &[(own, FIRST), peers[1], peers[2]]);
        lead_on(cluster, FOURTH);
    });
}

#[test]
fn a_child_of_a_split_gives_the_answers_of_its_parent() {
    check_after(Cluster::with_stores(3), CHILD, |cluster| {
        let split = cluster.split_at(FIRST, "m", 7);
        assert_eq!(cluster.admin(FIRST, split), Ok(()));
        cluster.advance(Duration::from_millis(200));
        // The parent has the rows, but not the key.
        let repeated = cluster.submit_as(RegionId::FIRST, stamp(1), swap(None, "1"));
        assert!(matches!(repeated, Err(Error::KeyNotInRegion { .. })), "{repeated:?}");
    });
}

/// The session has written to both regions, and only the source has the answers for its own key.
#[test]
fn a_merged_region_gives_the_answers_of_target_and_source() {
    let mut cluster = two_regions(SECOND);
    let of_target = Command::Put(Pair { key: "a".into(), value: "first".into(), ttl_seconds: 0 });
    assert_eq!(cluster.submit_as(CHILD, stamp(8), Command::Delete { key: "z".into() }), Ok(Outcome::Done));
    assert_eq!(cluster.submit_as(RegionId::FIRST, stamp(9), of_target.clone()), Ok(Outcome::Done));
    send_all(&mut cluster, CHILD);
    assert_eq!(cluster.put_to(RegionId::FIRST, "a", "other"), Ok(Outcome::Done));
    assert_eq!(cluster.put_to(CHILD, "z", "other"), Ok(Outcome::Done));
    let merge = merge_of(&cluster, 8).expect("both are led");
    assert_eq!(cluster.admin(FIRST, merge), Ok(()));
    let stores = cluster.stores();
    for _ in 0..2 {
        send_all(&mut cluster, RegionId::FIRST);
        assert_eq!(cluster.submit_as(RegionId::FIRST, stamp(9), of_target.clone()), Ok(Outcome::Done));
        cluster.advance(Duration::from_secs(1));
        for (store, key) in stores.iter().flat_map(|store| [(*store, "a"), (*store, "z")]) {
            assert_eq!(cluster.stored(store, key).as_deref(), Some(&b"other"[..]), "{key} on {store}");
        }
        cluster.lose_power(&stores, &stores);
        cluster.advance(Duration::from_secs(5));
    }
}

/// The split's record is durable, and its effect is not flushed: the replay copies the sessions.
#[test]
fn a_split_that_is_replayed_keeps_the_answers() {
    check_after(Cluster::with_stores(3), CHILD, |cluster| {
        let split = cluster.split_at(FIRST, "m", 7);
        cluster.stores().into_iter().for_each(|store| cluster.hang(store, "upkeep"));
        assert_eq!(cluster.admin(FIRST, split), Ok(()));
        cluster.advance(Duration::from_millis(200));
        let stores = cluster.stores();
        cluster.lose_power(&stores, &stores);
        stores.into_iter().for_each(|store| cluster.resume(store, "upkeep"));
        cluster.advance(Duration::from_secs(5));
    });
}

/// The leader never learns that its entry is committed, and says so. The next leader has the entry.
#[test]
fn a_write_of_unknown_outcome_is_settled_by_its_repetition() {
    let mut cluster = Cluster::three_voters();
    assert_eq!(cluster.put(FIRST, "z", "0"), Ok(Outcome::Done));
    [SECOND, THIRD].into_iter().for_each(|store| cluster.cut_link(store, FIRST));
    let first = cluster.start_submit_as(RegionId::FIRST, stamp(1), swap(Some("0"), "1"));
    cluster.advance(Duration::from_millis(50));
    cluster.cut(FIRST);
    cluster.advance(Duration::from_secs(3));
    assert!(matches!(cluster.finish(first), Err(Error::Undetermined(_))));
    let repeated = cluster.submit_as(RegionId::FIRST, stamp(1), swap(Some("0"), "1"));
    assert_eq!(repeated, swapped(true, Some("0")));
    let leader = cluster.leader(RegionId::FIRST).expect("another store leads");
    assert_ne!(leader, FIRST);
    let value = cluster.read(leader, Query::Get { key: "z".into() });
    assert_eq!(value, Ok(Answer::Value(Some("1".into()))));
}

#[test]
fn an_idle_session_ends_and_its_late_repetition_is_refused() {
    let mut cluster = Cluster::three_voters();
    let life = |store: &Store| store.set_session_life(Duration::from_secs(20));
    cluster.stores().into_iter().for_each(|id| life(cluster.store(id)));
    send_all(&mut cluster, RegionId::FIRST);
    cluster.pass(Duration::from_secs(15));
    send_all(&mut cluster, RegionId::FIRST);
    cluster.pass(Duration::from_secs(10));
    // The session of another client brings the region to look for idle ones.
    let now = cluster.store(FIRST).now().wall.0;
    let other =
        SessionStamp { client_id: client_id(now), sequence: 1, low_water_mark: 1, is_part: false, holder: 0 };
    assert_eq!(cluster.submit_as(RegionId::FIRST, other, put("other")), Ok(Outcome::Done));
    for (sequence, (command, _)) in (1..).zip(writes()) {
        let repeated = cluster.submit_as(RegionId::FIRST, stamp(sequence), command);
        assert_eq!(repeated, Err(Error::Session(SessionRefusal::Expired)));
    }
    assert_eq!(cluster.stored(FIRST, "z").as_deref(), Some(&b"other"[..]));
}

#[test]
fn a_number_outside_of_the_window_is_refused() {
    let mut cluster = Cluster::with_stores(1);
    for (sequence, low_water_mark) in [(0, 0), (1, 2), (1_025, 1), (u64::MAX, u64::MAX)] {
        let stamp = SessionStamp { sequence, low_water_mark, ..stamp(1) };
        let refused = cluster.submit_as(RegionId::FIRST, stamp, put("1"));
        assert_eq!(refused, Err(Error::Session(SessionRefusal::OutsideWindow)), "{stamp:?}");
    }
    assert_eq!(cluster.stored(FIRST, "z"), None);
}

const DAY_MS: u64 = 86_400_000;

/// Returns the first stamp of a session whose id is ahead of the stores' time.
fn stamp_ahead(cluster: &Cluster, lead_ms: u64) -> SessionStamp {
    SessionStamp { client_id: client_id(cluster.store(FIRST).now().wall.0 + lead_ms), ..stamp(1) }
}

/// Answers the one question for a timestamp that is open.
fn give_timestamp(cluster: &mut Cluster, timestamp: Result<u64>) {
    let mut questions = std::mem::take(&mut *cluster.placement.timestamp_questions.lock().expect("no panic"));
    assert_eq!(questions.len(), 1);
    questions.remove(0).reply(timestamp);
    cluster.settle();
}

#[test]
fn an_id_ahead_of_the_time_is_taken_only_if_placement_has_given_it_out() {
    let mut cluster = Cluster::with_stores(1);
    let [given, made_up, newer] = [1, 30, 2].map(|days| stamp_ahead(&cluster, days * DAY_MS));
    let unchecked = cluster.start_submit_as(RegionId::FIRST, given, put("1"));
    let answers = [given, made_up].map(|stamp| cluster.start_submit_as(RegionId::FIRST, stamp, put("2")));
    give_timestamp(&mut cluster, Err(Error::Stopping));
    assert!(matches!(cluster.finish(unchecked), Err(Error::Busy { .. })));

    // This id is newer than the answer to the open question, and waits for the next one.
    let late = cluster.start_submit_as(RegionId::FIRST, newer, put("3"));
    give_timestamp(&mut cluster, Ok(given.client_id));
    let expected = [Ok(Outcome::Done), Err(Error::Session(SessionRefusal::Expired))];
    assert_eq!(answers.map(|answer| cluster.finish(answer)), expected);
    give_timestamp(&mut cluster, Ok(newer.client_id + 1));
    assert_eq!(cluster.finish(late), Ok(Outcome::Done));

    let next = SessionStamp { sequence: 2, ..newer };
    assert_eq!(cluster.submit_as(RegionId::FIRST, next, put("4")), Ok(Outcome::Done), "it needs no question");
    assert!(cluster.store(FIRST).clock_leads().timestamp_ms > DAY_MS);
}

#[test]
fn a_region_that_has_forgotten_a_made_up_id_takes_sessions_again() {
    let expired = Err(Error::Session(SessionRefusal::Expired));
    let mut cluster = Cluster::three_voters();
    cluster.store(FIRST).set_session_life(Duration::from_secs(5));
    let early = stamp_ahead(&cluster, 0);
    assert_eq!(cluster.submit_as(RegionId::FIRST, early, put("early")), Ok(Outcome::Done));
    // This leader takes the id as one without the check would, and its successor knows nothing of that.
    let made_up = stamp_ahead(&cluster, 30 * DAY_MS);
    cluster.store(FIRST).note_timestamp(made_up.client_id);
    assert_eq!(cluster.submit_as(RegionId::FIRST, made_up, put("made up")), Ok(Outcome::Done));
    cluster.pass(Duration::from_secs(7));
    assert_eq!(cluster.submit_as(RegionId::FIRST, stamp_ahead(&cluster, 0), put("last")), Ok(Outcome::Done));
    lead_on(&mut cluster, SECOND);
    // A leader reads the forgotten id when it applies its first write of a session.
    assert_eq!(cluster.submit_as(RegionId::FIRST, stamp_ahead(&cluster, 0), put("refused")), expired);

    let repeated = cluster.start_submit_as(RegionId::FIRST, early, put("early"));
    let timestamp = stamp_ahead(&cluster, 0).client_id;
    give_timestamp(&mut cluster, Ok(timestamp));
    assert_eq!(cluster.finish(repeated), expired, "a forgotten session stays forgotten");
    for (store, value) in [(SECOND, "second"), (THIRD, "third")] {
        lead_on(&mut cluster, store);
        assert_eq!(
            cluster.submit_as(RegionId::FIRST, stamp_ahead(&cluster, 1), put(value)),
            Ok(Outcome::Done)
        );
        cluster.advance(Duration::from_secs(1));
        assert_eq!(cluster.stored(FIRST, "z").as_deref(), Some(value.as_bytes()));
    }
}

#[test]
fn the_sessions_in_a_snapshot_do_not_count_in_the_size_of_the_region() {
    let mut cluster = Cluster::with_stores(3);
    send_all(&mut cluster, RegionId::FIRST);
    cluster.grow_to_three_voters();
    cluster.advance(Duration::from_secs(1));
    let size = cluster.status(SECOND, RegionId::FIRST).expect("the region lives here").size;
    // One pair: a kind byte, the key, a flags byte and the value.
    assert_eq!(size, RegionSize { size_bytes: 4, key_count: 1 });
}

#[test]
fn a_follower_that_fails_amid_gathered_entries_keeps_no_write_without_its_answer() {
    let mut cluster = Cluster::three_voters();
    cluster.advance(crate::COMMIT_WAIT);
    crate::quarantine::overwrite(&cluster, THIRD, "z", b"\xff");
    let first = Command::Put(Pair { key: "y".into(), value: "1".into(), ttl_seconds: 0 });
    for (command, sequence) in [first, swap(None, "2")].into_iter().zip(1..) {
        assert!(cluster.submit_as(RegionId::FIRST, stamp(sequence), command).is_ok());
    }
    cluster.advance(Duration::from_secs(1));
    assert!(cluster.status(THIRD, RegionId::FIRST).is_some_and(|status| status.is_quarantined));
    let row = kv::keys::SessionRow { client_id: client_id(1), sequence: 0, holder: 0 };
    let has = |store| {
        let answers = cluster.disk(store).1.get(&kv::keys::session_key(RegionId::FIRST, row));
        (cluster.stored(store, "y").is_some(), answers.expect("memory does not fail").is_some())
    };
    assert_eq!([has(SECOND), has(THIRD)], [(true, true), (false, false)]);
}
