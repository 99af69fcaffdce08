//! Watches on three stores: what they deliver, and what they cost.

mod backlog;
mod consumer;
mod expiries;
mod gates;
mod history;
mod idle;
mod schedules;

use std::time::Duration;

use kv::journal::Head;
use store::{AdminAction, Error, RequestContext, StoreMessage};
use types::{
    Command, CompareAndSwap, KeyRange, Outcome, Pair, PeerId, RegionId, SessionStamp, StoreId, WallTime,
    feed::{Feed, Feeds, WatchError},
    txn::{Commit, Mutation, MutationKind, Prewrite, Timestamp, TxnCommand},
};

use self::consumer::Consumer;
use crate::{
    CHILD, FIRST,
    cluster::{Cluster, Pending, STORES, led_on},
    merges::{merge_of, two_regions},
};

const FEED: u64 = 5;
const SECOND: Duration = Duration::from_secs(1);

/// Returns two regions, divided at "m" and led by different stores.
fn without_feed() -> Cluster {
    let cluster = two_regions(STORES[1]);
    set_time(&cluster, 0);
    cluster
}

fn with_feed(range: KeyRange) -> Cluster {
    let mut cluster = without_feed();
    set_feed(&cluster, range);
    cluster.advance(SECOND / 4);
    cluster
}

fn set_feed(cluster: &Cluster, range: KeyRange) {
    let feeds = Feeds { revision: FEED, list: vec![Feed { id: FEED, range, ..Feed::default() }] };
    cluster.stores().into_iter().for_each(|id| cluster.store(id).set_feeds(&feeds, None));
}

/// Sets the time in placement's timestamps.
fn set_time(cluster: &Cluster, minutes: u64) {
    *cluster.placement.last_timestamp.lock().expect("no test panics here") =
        Some(Timestamp::at(WallTime((1_000 + minutes) * 60_000)).0);
}

fn timestamp(cluster: &Cluster) -> Timestamp {
    Timestamp(cluster.placement.next_timestamp().expect("placement answers"))
}

fn start(cluster: &mut Cluster, region_id: RegionId, command: impl Into<Command>) -> Pending<Outcome> {
    let leader = cluster.leader(region_id).expect("it is led");
    cluster.start_submit(leader, RequestContext { region_id, ..RequestContext::default() }, command.into())
}

fn run(cluster: &mut Cluster, region_id: RegionId, command: impl Into<Command>) {
    let pending = start(cluster, region_id, command);
    cluster.finish(pending).expect("it is applied");
}

fn put(key: &str, value: &str) -> Command {
    Command::Put(Pair { key: key.to_owned().into(), value: value.to_owned().into(), ttl_seconds: 0 })
}

/// Locks a key, and returns the command that commits it at a timestamp of now.
fn prewrite(
    cluster: &mut Cluster,
    region_id: RegionId,
    key: &'static str,
    kind: MutationKind,
    value: &str,
) -> TxnCommand {
    let (start_ts, mutation) = (
        timestamp(cluster),
        Mutation { key: key.into(), kind, value: value.to_owned().into(), ..Mutation::default() },
    );
    run(
        cluster,
        region_id,
        TxnCommand::Prewrite(Prewrite {
            mutations: vec![mutation],
            primary: key.into(),
            start_ts,
            ..Prewrite::default()
        }),
    );
    TxnCommand::Commit(Commit { keys: vec![key.into()], start_ts, commit_ts: timestamp(cluster) })
}

fn lead(cluster: &mut Cluster, region_id: RegionId, id: StoreId) {
    let leader = cluster.leader(region_id).expect("it is led");
    assert_eq!(cluster.admin_of(leader, region_id, led_on(id)), Ok(()));
    cluster.pass(SECOND);
    assert_eq!(cluster.leader(region_id), Some(id));
}

fn merge(cluster: &mut Cluster) {
    assert_eq!(cluster.admin(FIRST, merge_of(cluster, 8).expect("both are led")), Ok(()));
}

/// Splits the first region, and lets the second store lead the new one.
fn split(cluster: &mut Cluster, key: &'static str) -> RegionId {
    let AdminAction::Split(mut split) = cluster.split_at(FIRST, key, 9) else { panic!("it is a split") };
    (split.leader_stores, split.children[0].region_id) = (vec![STORES[1]], RegionId(11));
    split.children[0].peer_ids.iter_mut().for_each(|id| *id = PeerId(id.0 + 1));
    assert_eq!(cluster.admin(FIRST, AdminAction::Split(split)), Ok(()));
    cluster.advance(SECOND / 4);
    RegionId(11)
}

fn journal_bytes(cluster: &Cluster, store: StoreId) -> u64 {
    let heads =
        Head::all_in(&KeyRange::ALL, &*cluster.disk(store).1.snapshot()).expect("memory does not fail");
    heads.iter().map(|head| head.size_bytes).sum()
}

#[test]
fn a_watch_gets_effects_and_not_requests() {
    let mut cluster = with_feed(KeyRange::new("n", "y"));
    let mut consumer = Consumer::begin(&mut cluster, KeyRange::new("o", "x"));
    run(&mut cluster, CHILD, put("z", "outside of the feed"));
    assert_eq!(journal_bytes(&cluster, STORES[1]), 0);
    let swap = Command::CompareAndSwap(CompareAndSwap {
        key: "p".into(),
        expected: None,
        replacement: Some("1".into()),
        ttl_seconds: 0,
    });
    let everything = Command::DeleteRange { range: KeyRange::new("m", "") };
    let expired = Command::RemoveExpired { range: KeyRange::new("m", ""), expired_by: WallTime(u64::MAX) };
    let brief = Command::Put(Pair { key: "t".into(), value: "brief".into(), ttl_seconds: 1 });
    for command in [
        put("n", "not watched"),
        swap.clone(),
        swap,
        Command::BatchDelete { keys: vec!["m".into(), "p".into(), "z".into()] },
        brief,
    ] {
        run(&mut cluster, CHILD, command);
    }
    cluster.pass(2 * SECOND);
    run(&mut cluster, CHILD, expired);
    assert_eq!(cluster.stored(STORES[1], "t"), None);
    let client_id = Timestamp::at(cluster.store(FIRST).now().wall).0;
    for (sequence, command) in
        [(1, put("q", "2")), (1, put("q", "2")), (2, everything.clone()), (2, everything)]
    {
        let stamp = SessionStamp { client_id, sequence, low_water_mark: 1, is_part: false, holder: 0 };
        let request = types::Request { session: Some(stamp), ..command.into() };
        let pending = cluster.start_request(
            STORES[1],
            RequestContext { region_id: CHILD, ..RequestContext::default() },
            request,
        );
        assert_eq!(cluster.finish(pending), Ok(Outcome::Done));
    }
    let large = "v".repeat(20_000);
    for (kind, value) in [(MutationKind::Put, &*large), (MutationKind::Keep, ""), (MutationKind::Delete, "")]
    {
        let commit = prewrite(&mut cluster, CHILD, "r", kind, value);
        (0..2).for_each(|_| run(&mut cluster, CHILD, commit.clone()));
    }
    let deletion = TxnCommand::DeleteRange(KeyRange::new("r", "s"));
    let gate = cluster.store(STORES[1]).close_gate(CHILD, &deletion.clone().into()).expect("the store leads");
    gate.on_settled();
    run(&mut cluster, CHILD, deletion);
    assert_eq!(consumer.drain(&mut cluster), Ok(format!("p=1 -p t=brief -t q=2 -o..x r={large} -r -r..s")));
}

#[test]
fn the_journal_outlives_a_snapshot_lost_power_and_a_split() {
    let mut cluster = Cluster::with_stores(3);
    set_time(&cluster, 0);
    set_feed(&cluster, KeyRange::ALL);
    let mut consumer = Consumer::begin(&mut cluster, KeyRange::new("x", ""));
    run(&mut cluster, RegionId::FIRST, put("z", "1"));
    cluster.grow_to_three_voters();
    let child = split(&mut cluster, "m");
    run(&mut cluster, child, put("z", "2"));
    cluster.lose_power(&STORES, &STORES[1..]);
    set_feed(&cluster, KeyRange::ALL);
    cluster.pass(15 * SECOND);
    assert_eq!(consumer.drain(&mut cluster).as_deref(), Ok("z=1 z=2"));
}

#[test]
fn idle_regions_stay_idle_and_without_a_feed_there_is_no_timer_or_row() {
    let mut cluster = without_feed();
    let has_timer = |cluster: &Cluster| STORES.iter().any(|id| cluster.deadline(*id, "journal").is_some());
    let state_key = kv::keys::journal_state_key(CHILD);
    assert!(!has_timer(&cluster) && cluster.disk(FIRST).1.get(&state_key).unwrap().is_none());
    set_feed(&cluster, KeyRange::ALL);
    let mut consumer = Consumer::begin(&mut cluster, KeyRange::ALL);
    run(&mut cluster, CHILD, put("z", "2"));
    cluster.pass(30 * SECOND);
    cluster.sent.clear();
    assert_eq!(consumer.drain(&mut cluster).as_deref(), Ok("z=2"));
    set_time(&cluster, 120);
    cluster.pass(2 * SECOND);
    assert_eq!(STORES.map(|id| journal_bytes(&cluster, id)), [0; 3]);
    assert_eq!(consumer.drain(&mut cluster).as_deref(), Ok(""), "an old cursor of idle keys stays valid");
    assert!(!cluster.sent.iter().any(|(_, message)| matches!(message, StoreMessage::Raft(_))));

    // Each raw write needs a timestamp from after its arrival.
    *cluster.placement.last_timestamp.lock().unwrap() = None;
    let write = start(&mut cluster, CHILD, put("z", "3"));
    cluster.pass(SECOND);
    assert!(write.lock().unwrap().is_none());
    STORES
        .iter()
        .for_each(|id| cluster.store(*id).set_feeds(&Feeds { revision: FEED + 1, list: Vec::new() }, None));
    cluster.pass(4 * SECOND);
    run(&mut cluster, CHILD, put("z", "4"));
    assert!(!has_timer(&cluster) && journal_bytes(&cluster, STORES[1]) == 0);
}

#[test]
fn journals_keep_to_their_part_of_the_disk_and_go_when_it_is_full() {
    let mut cluster = with_feed(KeyRange::ALL);
    cluster.is_forgetful = true;
    let [mut quiet, mut busy] =
        [("", "m"), ("m", "")].map(|(start, end)| Consumer::begin(&mut cluster, KeyRange::new(start, end)));
    run(&mut cluster, RegionId::FIRST, put("a", "quiet"));
    let (value, free_bytes) = ("v".repeat(200_000), cluster.store(FIRST).reserve_bytes() + (64 << 20));
    STORES.iter().for_each(|id| cluster.set_free_bytes(*id, free_bytes));
    for _ in 0..free_bytes / 7 / 200_000 {
        run(&mut cluster, CHILD, put("z", &value));
        cluster.pass(SECOND / 8);
    }
    cluster.pass(2 * SECOND);
    assert!((free_bytes / 12..free_bytes / 8).contains(&journal_bytes(&cluster, FIRST)));
    assert!(matches!(busy.drain(&mut cluster), Err(WatchError::FellBehind(_))));
    assert_eq!(quiet.drain(&mut cluster).as_deref(), Ok("a=quiet"));

    // After a merge the small anchor has both the oldest row and the newest.
    merge(&mut cluster);
    let mut recent = Consumer::begin(&mut cluster, KeyRange::ALL);
    run(&mut cluster, RegionId::FIRST, put("a", "recent"));
    let size_bytes = journal_bytes(&cluster, FIRST);
    cluster.set_free_bytes(FIRST, free_bytes - (32 << 20));
    cluster.pass(2 * SECOND);
    assert!(journal_bytes(&cluster, FIRST) < size_bytes);
    assert_eq!(recent.drain(&mut cluster).as_deref(), Ok("a=recent"));
    cluster.set_free_bytes(STORES[2], 1);
    cluster.pass(3 * SECOND);
    assert_eq!(journal_bytes(&cluster, STORES[2]), 0);
}

#[test]
fn a_feed_gets_every_pair_of_a_load_even_if_it_comes_while_the_file_is_sent() {
    for is_late in [false, true] {
        let mut cluster = if is_late { without_feed() } else { with_feed(KeyRange::ALL) };
        let ingest_count = cluster.disk(FIRST).0.counters().kv_ingests;
        cluster.hang(STORES[2], "snapshot");
        let pending =
            crate::loads::start_load(&mut cluster, Command::BatchPut { pairs: crate::loads::pairs("a") });
        set_feed(&cluster, KeyRange::ALL);
        cluster.advance(SECOND / 4);
        cluster.resume(STORES[2], "snapshot");
        assert_eq!(cluster.finish(pending), Ok(Outcome::Done));
        let heads =
            Head::all_in(&KeyRange::ALL, &*cluster.disk(FIRST).1.snapshot()).expect("memory does not fail");
        assert!(heads.iter().map(|head| head.size_bytes).sum::<u64>() > 40 << 10, "{is_late}");
        assert_eq!(cluster.disk(FIRST).0.counters().kv_ingests, ingest_count);
    }
}
