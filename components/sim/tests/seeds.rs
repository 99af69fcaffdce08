//! The first seeds. Each must be safe, live and linearizable, and the hundred of the full tier must contain enough faults of
//! every kind.

use script::by_tier;
use sim::{
    run::{Goal, Totals},
    runner::{self, run_seed},
};

#[test]
fn the_first_seeds_hold() {
    let goal = Goal::default();
    let mut totals = Totals::default();
    let (mut regions_most, mut short_seeds) = (0, Vec::new());
    runner::run_all(by_tier(1..17, 1..101), goal, 2, false, |end| {
        totals.add(&end.totals);
        regions_most = regions_most.max(end.totals.regions);
        match end.failure {
            Some(failure) => panic!("cargo sim --seed {}: {failure}", end.seed),
            None => {
                assert!(end.totals.time >= goal.time, "seed {} took {:?}", end.seed, end.totals.time);
                short_seeds.extend((end.totals.requests < goal.requests).then_some(end.seed));
                assert!(end.totals.faults >= goal.faults, "seed {}: {}", end.seed, end.totals);
            }
        }
    });
    println!("         {}\ntotal    {totals}\n{regions_most} regions at the most", Totals::HEADER);
    // A run has a time limit, and with few clients, many regions and frequent cuts it may reach that first.
    assert!(short_seeds.len() <= by_tier(0, 1), "these seeds have too few requests: {short_seeds:?}");
    assert!(totals.outages.probe_count > 500, "regions serve while faults last: {:?}", totals.outages);
    assert!(totals.succeeded * 2 > totals.requests, "most requests succeed in spite of everything");
    assert!(totals.backups > 25, "backups succeed too: {}", totals.backups);
    assert!(totals.transactions > 100, "and transactions: {}", totals.transactions);
    assert!(totals.changes > 1_000, "and watches: {}", totals.changes);
    if by_tier(false, true) {
        assert_covered(&totals, regions_most);
    }
}

fn assert_covered(totals: &Totals, regions_most: u64) {
    assert!(totals.follower_reads > 0, "followers answer sessions");
    assert_eq!(totals.overlaps.missing(), [], "all features meet:\n{}", totals.overlaps);
    assert!(totals.crashes > 0);
    assert!(totals.power_losses > 0);
    assert!(totals.pauses > 0);
    assert!(totals.partitions > 0);
    assert!(totals.transfers > 0);
    assert!(totals.moves > 0);
    assert!(totals.learners > 0);
    assert!(totals.splits > 0);
    assert!(totals.repeats > 0);
    assert!(totals.merges > 100);
    assert!(totals.divisions > 0);
    assert!(totals.scatters > 0);
    assert!(totals.upgrades > 0);
    assert!(totals.verifications > 0);
    assert!(totals.past_scans > 0);
    assert!(totals.regions > 400, "some runs begin with many regions");
    assert!(regions_most > 150, "some with as many as there may be: {regions_most}");
    assert_eq!(totals.by_kind.len(), 41, "every kind of fault: {:?}", totals.by_kind);
    assert!(totals.own_regions > 0);
    assert!(totals.returns > 0);
    assert!(totals.snapshots > 0);
    assert!(totals.sleeps > 0);
    assert!(totals.wakes > 0);
    assert!(totals.timestamps > 0);
    assert!(totals.refusals > 0, "some stores have little memory");
}

#[test]
fn a_seed_replays_byte_for_byte() {
    let goal = Goal { has_sparse_checks: true, ..Goal::default() };
    for seed in [3, 1_000_003] {
        let [one, other] = [(); 2].map(|()| run_seed(seed, goal, true));
        let (one_trace, other_trace) = (one.trace.expect("it was kept"), other.trace.expect("it was kept"));
        let difference = one_trace.lines().zip(other_trace.lines()).find(|(one, other)| one != other);
        assert_eq!(difference, None, "seed {seed}: the first line that differs");
        assert!(one_trace == other_trace, "seed {seed}: one run has more lines than the other");
        assert_eq!((one.digest, one.totals, one.failure), (other.digest, other.totals, other.failure));
    }
}

/// The leader's only follower is full and needs a snapshot, and its answers take longer than a heartbeat interval.
#[test]
fn a_distant_full_follower_causes_no_heartbeats() {
    let end = run_seed(1_799_548_549_043, Goal { has_sparse_checks: true, ..Goal::default() }, false);
    assert_eq!(end.failure, None);
}

/// Each region of a merge is in quarantine on the store that leads the other, and the third store's links are stuck.
#[test]
fn a_merge_that_cannot_go_on_causes_no_heartbeats() {
    let end = run_seed(1_799_492_216_058, Goal { has_sparse_checks: true, ..Goal::default() }, false);
    assert_eq!(end.failure, None);
}
