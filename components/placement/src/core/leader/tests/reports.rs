//! The order of reports, and the processes that send them.

use super::*;

#[test]
fn a_report_refreshes_the_row_and_brings_the_address_book() {
    let (mut bench, mut group) = begun();
    let moved =
        StoreRecord { address: "elsewhere:1".to_owned(), incarnation: Incarnation(2), ..record(1_000) };
    bench.report(&mut group, &moved, 1, &[first(2)]).unwrap();
    let answer = bench.report(&mut group, &moved, 2, &[]).unwrap();
    assert_eq!(answer.stores, std::slice::from_ref(&moved));
    assert_eq!(answer.settings.map(|settings| settings.cluster_id), Some(ClusterId(9)));
    assert_eq!(bench.route(&mut group, "").1, Some(StoreId(1_000)));
    // The report of an earlier start is refused.
    assert!(matches!(bench.report(&mut group, &record(1_000), 3, &[]), Err(Error::Invalid(_))));
    assert!(matches!(bench.report(&mut group, &record(4_444), 1, &[]), Err(Error::StoreNotFound(_))));
}

#[test]
fn a_gap_in_the_reports_asks_for_everything() {
    let (mut bench, mut group) = begun();
    let store = record(1_000);
    assert!(
        bench.report(&mut group, &store, 5, &[]).unwrap().is_full_wanted,
        "a new placement leader knows nothing"
    );
    assert!(!bench.report(&mut group, &store, 1, &[first(2)]).unwrap().is_full_wanted);
    assert!(!bench.report(&mut group, &store, 2, &[]).unwrap().is_full_wanted);
    assert!(!bench.report(&mut group, &store, 2, &[]).unwrap().is_full_wanted, "it came twice");
    assert!(
        bench.report(&mut group, &store, 4, &[]).unwrap().is_full_wanted,
        "the report before it never came"
    );
}

/// The network delays a report until after the next one.
#[test]
fn a_late_report_changes_nothing() {
    let (mut bench, mut group) = begun();
    let store = record(1_000);
    bench.report(&mut group, &store, 1, &[]).unwrap();
    let newer = StoreReport {
        record: store.clone(),
        number: 3,
        follows: 1,
        leads_no_longer: vec![RegionId(2)],
        ..StoreReport::default()
    };
    let id = bench.send(1_000, Request::Report(Box::new(newer)));
    bench.settle(&mut group);
    assert_eq!(bench.report_answer(id).number, 3);
    assert_eq!(
        bench.report(&mut group, &store, 2, &[first(2)]).unwrap().number,
        2,
        "the placement leader acknowledges it"
    );
    assert_eq!(bench.route(&mut group, "k").1, None, "the late report names a leader");
    bench.report(&mut group, &store, 4, &[first(2)]).unwrap();
    assert_eq!(bench.route(&mut group, "k").1, Some(StoreId(1_000)));
    // After a restart the store's reports count from one again.
    let restarted = StoreRecord { incarnation: Incarnation(2), ..store.clone() };
    assert!(!bench.report(&mut group, &restarted, 1, &[first(2)]).unwrap().is_full_wanted);
    assert!(bench.report(&mut group, &store, 5, &[]).is_err(), "the process before it has ended");
}

#[test]
fn of_two_processes_with_one_data_directory_one_counts() {
    let (mut bench, mut group) = begun();
    let id = bench.register(&mut group, "a:1", 7).unwrap();
    let run = |incarnation: u64, started: u64, address: &str| StoreRecord {
        address: address.to_owned(),
        incarnation: Incarnation(incarnation),
        started: WallTime(started),
        ..record(id.0)
    };
    let mut is_taken = |bench: &mut Bench, run: &StoreRecord, number: u64| {
        bench.report(&mut group, run, number, &[]).is_ok()
    };
    let (first, copy) = (run(4, 10, "a:1"), run(4, 11, "b:1"));
    assert!(is_taken(&mut bench, &first, 1));
    assert!(!is_taken(&mut bench, &copy, 1), "the copy has the same incarnation");
    // A restart is no copy, also at another address. The placement leader refuses late reports of the process before it.
    let restarted = run(5, 12, "c:1");
    assert!(is_taken(&mut bench, &restarted, 1));
    assert!(!is_taken(&mut bench, &first, 2));
    assert!(is_taken(&mut bench, &restarted, 2));
    // A forged incarnation keeps the store out for a short time only.
    assert!(is_taken(&mut bench, &run(u64::MAX, 13, "d:1"), 1));
    assert!(!is_taken(&mut bench, &run(6, 14, "c:1"), 1));
    bench.now.monotonic += STORE_LIVE_WITHIN;
    assert!(is_taken(&mut bench, &run(6, 14, "c:1"), 1));
}

#[test]
fn only_a_store_with_another_address_book_gets_one() {
    let (mut bench, mut group) = begun();
    let book = bench.report(&mut group, &record(1_000), 1, &[first(2)]).unwrap().stores;
    let book_hash = crate::core::codec::hash_book(book.iter());
    for (number, count) in [(2, 0), (3, 2)] {
        let report = StoreReport { record: record(1_000), number, book_hash, ..StoreReport::default() };
        let id = bench.send(1_000, Request::Report(Box::new(report)));
        bench.settle(&mut group);
        assert_eq!(bench.report_answer(id).stores.len(), count);
        bench.register(&mut group, "new:1", 1).unwrap();
    }
}
