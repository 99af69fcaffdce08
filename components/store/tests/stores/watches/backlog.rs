//! Old changes in many regions: the cost of reading them, and the pace at which they go.

use store::Responder;
use types::feed::{JournalCall, JournalStep};

use super::*;

fn with_regions(count: u64) -> (Cluster, Vec<RegionId>) {
    let mut cluster = Cluster::with_much_memory();
    let regions = cluster.split_into(FIRST, count);
    set_time(&cluster, 0);
    set_feed(&cluster, KeyRange::ALL);
    cluster.pass(3 * SECOND);
    (cluster, regions)
}

/// Writes to all regions in turn, and returns the changes.
fn write(cluster: &mut Cluster, regions: &[RegionId], round_count: usize) -> String {
    let mut changes = Vec::new();
    for round in 0..round_count {
        for id in regions {
            let (key, value) = (format!("k{:06}", id.0), format!("{round:03000}"));
            run(cluster, *id, put(&key, &value));
            changes.push(format!("{key}={value}"));
        }
        cluster.pass(SECOND / 4);
    }
    changes.join(" ")
}

#[test]
fn a_page_of_a_late_watch_does_not_scan_every_region() {
    let (mut cluster, regions) = with_regions(40);
    let mut consumers = [(); 2].map(|()| Consumer::begin(&mut cluster, KeyRange::ALL));
    let changes = write(&mut cluster, &regions, 12);
    let before = cluster.disk(FIRST).0.scan_count();
    // They take turns, and one is twice as fast.
    for at in [0, 0, 1].repeat(100) {
        consumers[at].watch(&mut cluster, |_, _, _| {});
    }
    for consumer in &mut consumers {
        assert!(consumer.drain(&mut cluster).unwrap() == changes);
    }
    // A scan of the heads, or of a journal, serves several pages.
    let (scan_count, page_count) = (cluster.disk(FIRST).0.scan_count() - before, 2 * 40 * 12);
    assert!(scan_count < page_count / 2, "{scan_count} scans for {page_count} pages");
}

#[test]
fn a_retry_for_fewer_keys_does_not_scan_the_heads_again() {
    let (mut cluster, regions) = with_regions(40);
    let mut consumer = Consumer::begin(&mut cluster, KeyRange::ALL);
    let changes = write(&mut cluster, &regions, 12);
    let (before, mut retry_count) = (cluster.disk(FIRST).0.scan_count(), 0);
    for _ in 0..200 {
        consumer.watch(&mut cluster, |cluster, id, call| {
            if call.step == JournalStep::Read {
                // The first page begins with a part of the regions, as on a store that gains leaders.
                let part = KeyRange::new(format!("k{:06}", regions[20].0), "");
                cluster.store(id).ask_journal(JournalCall { part, ..call.clone() }, Responder::new(drop));
                cluster.settle();
                retry_count += 1;
            }
        });
    }
    let scan_count = cluster.disk(FIRST).0.scan_count() - before;
    assert!(consumer.drain(&mut cluster).unwrap() == changes);
    assert!(scan_count < retry_count / 2, "{scan_count} scans for {retry_count} retries");
}

#[test]
fn a_store_frees_the_rows_of_a_watch_that_pauses() {
    let (mut cluster, regions) = with_regions(4);
    let mut consumer = Consumer::begin(&mut cluster, KeyRange::ALL);
    let changes = write(&mut cluster, &regions, 3);
    consumer.watch(&mut cluster, |_, _, _| {});
    let held_bytes = |cluster: &Cluster| cluster.store(FIRST).ledger().account_bytes(store::Account::Reread);
    assert!(held_bytes(&cluster) > 10 * 3_000);
    cluster.pass(12 * SECOND);
    assert_eq!(held_bytes(&cluster), 0);
    assert!(consumer.drain(&mut cluster).unwrap() == changes);
}

#[test]
fn a_watch_does_not_get_rows_that_were_read_for_other_keys() {
    let mut cluster = with_feed(KeyRange::ALL);
    let [mut narrow, mut wide] = ["x", ""].map(|end| Consumer::begin(&mut cluster, KeyRange::new("m", end)));
    for key in ["n", "o", "q"] {
        run(&mut cluster, CHILD, put(key, "1"));
    }
    let commit = prewrite(&mut cluster, CHILD, "z", MutationKind::Put, "late");
    cluster.pass(SECOND / 4);
    run(&mut cluster, CHILD, put("p", "1"));
    wide.watch(&mut cluster, |_, _, _| {});
    cluster.pass(12 * SECOND);
    // The lock does not hold this one back, so its store reads ahead past the commit timestamp.
    narrow.watch(&mut cluster, |_, _, _| {});
    run(&mut cluster, CHILD, commit);
    assert_eq!(wide.drain(&mut cluster).as_deref(), Ok("n=1 o=1 q=1 z=late p=1"));
}

#[test]
fn journals_of_the_same_age_are_not_trimmed_at_once() {
    let (mut cluster, regions) = with_regions(400);
    // A store trims by age only once it trusts its clock.
    cluster.pass(10 * SECOND);
    write(&mut cluster, &regions, 1);
    let size_bytes = journal_bytes(&cluster, FIRST);
    set_time(&cluster, 120);
    cluster.pass(2 * SECOND);
    assert!((size_bytes / 4..size_bytes).contains(&journal_bytes(&cluster, FIRST)));
    cluster.pass(4 * SECOND);
    assert_eq!(journal_bytes(&cluster, FIRST), 0);
}

#[test]
fn many_journals_are_surveyed_seldom_and_a_burst_or_a_full_disk_does_not_wait() {
    let (mut cluster, regions) = with_regions(1_300);
    cluster.is_forgetful = true;
    let free_bytes = cluster.store(FIRST).reserve_bytes() + (64 << 20);
    cluster.set_free_bytes(FIRST, free_bytes);
    write(&mut cluster, &regions, 1);
    cluster.pass(30 * SECOND);
    let before = cluster.disk(FIRST).0.scan_count();
    cluster.pass(20 * SECOND);
    assert_eq!(cluster.disk(FIRST).0.scan_count() - before, 4, "one survey in five seconds");

    let (key, value) = (format!("k{:06}", regions[0].0), "v".repeat(200_000));
    for _ in 0..3 {
        (0..free_bytes / 7 / 200_000).for_each(|_| run(&mut cluster, regions[0], put(&key, &value)));
        cluster.pass(SECOND + SECOND / 4);
        assert!((free_bytes / 12..free_bytes / 8).contains(&journal_bytes(&cluster, FIRST)));
    }
    cluster.set_free_bytes(FIRST, 1);
    cluster.pass(3 * SECOND);
    assert_eq!(journal_bytes(&cluster, FIRST), 0);
}
