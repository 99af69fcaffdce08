//! The memory that a sleeping peer takes (decision 0020).

use std::{
    alloc::{GlobalAlloc, Layout, System},
    cell::Cell,
    time::Duration,
};

use types::{Outcome, RegionId};

use crate::{
    FIRST,
    cluster::{Cluster, STORES},
};

/// An allocator that counts the bytes of each thread. A test runs in one thread with its stores.
struct Counting;

thread_local! {
    static HELD_BYTES: Cell<usize> = const { Cell::new(0) };
    static ALLOCATION_COUNT: Cell<usize> = const { Cell::new(0) };
}

fn count(change: impl FnOnce(usize) -> usize) {
    // A thread that is ending no longer has a counter.
    HELD_BYTES.try_with(|held| held.set(change(held.get()))).unwrap_or_default();
}

#[allow(unsafe_code, reason = "an allocator cannot be replaced without")]
// SAFETY: every call passes on to the system's allocator unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATION_COUNT.try_with(|count| count.set(count.get() + 1)).unwrap_or_default();
        count(|held| held.wrapping_add(layout.size()));
        // SAFETY: the caller's promises are the system allocator's conditions.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, at: *mut u8, layout: Layout) {
        count(|held| held.wrapping_sub(layout.size()));
        // SAFETY: as above.
        unsafe { System.dealloc(at, layout) }
    }
}

#[global_allocator]
static COUNTING: Counting = Counting;

/// Returns the bytes that this thread holds.
pub(crate) fn held_bytes() -> usize {
    HELD_BYTES.with(Cell::get)
}

/// Returns the number of allocations of this thread.
fn allocation_count() -> usize {
    ALLOCATION_COUNT.with(Cell::get)
}

/// The history of a region before it falls asleep.
#[derive(Clone, Copy)]
enum Past {
    /// A split has created it.
    Born,
    /// Its stores have restarted, it has elected another leader, and a client has written to it.
    Used,
}

/// Returns the bytes that each of three stores holds after region 2 is split into `count` more and all regions sleep.
fn held_by_stores(past: Past, count: u64) -> [usize; 3] {
    let mut cluster = Cluster::with_stores(3);
    cluster.is_forgetful = true;
    cluster.grow_to_three_voters();
    cluster.sent.clear();
    let regions = cluster.split_into(FIRST, count);
    // After this time the logs are empty.
    cluster.pass(Duration::from_secs(200));
    match past {
        Past::Born => {}
        Past::Used => {
            cluster.lose_power(&STORES, &STORES);
            cluster.pass(Duration::from_secs(10));
            cluster.put_to_each(&regions);
            cluster.pass(Duration::from_secs(200));
        }
    }
    // Further rounds shrink the buffers that rounds for thousands of regions have needed.
    for value in ["1", "2", "3"] {
        assert_eq!(cluster.put_to(RegionId::FIRST, "a", value), Ok(Outcome::Done));
    }
    cluster.pass(Duration::from_secs(20));
    for store in STORES {
        assert!(cluster.asleep_count(store) as u64 > count, "store {store}");
    }
    STORES.map(|store| cluster.end(store))
}

/// Returns the bytes of a sleeping peer. This is the mean over all stores, so some of the peers lead.
fn bytes_of_a_peer(past: Past) -> u64 {
    let (few, many) = (500, 2_000);
    let (with_few, with_many) = (held_by_stores(past, few), held_by_stores(past, many));
    let bytes = with_many.iter().sum::<usize>() - with_few.iter().sum::<usize>();
    bytes as u64 / (many - few) / STORES.len() as u64
}

/// The limit is 2 KiB.
#[test]
fn a_peer_that_sleeps_takes_little() {
    let [born, used] = [Past::Born, Past::Used].map(bytes_of_a_peer);
    println!("a peer that was born and slept takes {born} bytes, one that has worked {used}");
    assert!(born <= 2_048, "{born} bytes");
    assert!(used <= 2_048, "{used} bytes");
}

/// Sleeping regions need no timer, no round of a raft worker and no allocation.
#[test]
fn regions_that_sleep_make_no_work() {
    let taken = [100, 1_000].map(|count| {
        let mut cluster = Cluster::with_stores(3);
        cluster.is_forgetful = true;
        cluster.grow_to_three_voters();
        cluster.sent.clear();
        cluster.split_into(FIRST, count);
        cluster.pass(Duration::from_secs(200));
        for store in STORES {
            assert!(cluster.asleep_count(store) as u64 > count, "store {store}");
        }
        // The placement group sleeps too if it has one peer, so no raft worker has a deadline.
        assert_eq!(STORES.map(|store| cluster.deadline(store, "raft-0")), [None; 3]);
        let before = allocation_count();
        cluster.pass(Duration::from_secs(20));
        allocation_count() - before
    });
    let [few, many] = taken;
    assert!(many <= few + few / 10, "{few} allocations for 100 regions in 20 s, {many} for 1,000");
}

/// Each put is an entry of its own. The count covers three stores, their disks in memory, and the test's client.
#[test]
fn a_put_in_a_steady_round_makes_few_allocations() {
    let mut cluster = crate::quarantine::three_voters();
    cluster.is_forgetful = true;
    let regions = cluster.split_into(FIRST, 200);
    let mut count_rounds = || {
        let before = allocation_count();
        (0..5).for_each(|_| cluster.put_to_each(&regions));
        (allocation_count() - before) / (5 * regions.len())
    };
    let [_, steady] = [count_rounds(), count_rounds()];
    println!("{steady} allocations");
    assert!(steady <= 68, "a put makes {steady} allocations");
}
