//! Tests of the kinds of rows, and of the walks over them.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use engine::{KvEngine, KvSnapshot, Visit};
use types::{KeyRange, RegionId, WallTime};

use super::{RegionRows, Walk};
use crate::{
    Error, RegionTime,
    read::Budget,
    testing::{engine_with, put},
};

const SESSION_KEY: &str = "c\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0";
const MERGE_KEY: &str = "r\0\0\0\0\0\0\0\x02m";
const EXPIRES_AT_10: &[u8] = b"\x01\0\0\0\0\0\0\0\x0avalue";

fn at(millis: u64) -> RegionTime {
    RegionTime::new(WallTime(millis), WallTime(millis))
}

fn engine() -> Arc<dyn KvEngine> {
    engine_with([
        (SESSION_KEY.as_bytes(), &b"session"[..]),
        (b"r\0\0\0\0\0\0\0\x02a", b"applied"),
        (MERGE_KEY.as_bytes(), b"merge"),
        (b"r\0\0\0\0\0\0\0\x02s", b"state"),
        (b"s1", b"row"),
        (b"s2", b"row"),
        (b"u", b"\0value"),
        (b"ub", b"\0value"),
        (b"ubb", EXPIRES_AT_10),
        (b"uc", b"\0value"),
        (b"ud", b"\0value"),
    ])
}

fn rows(region_id: u64, start_key: &'static str, end_key: &'static str) -> RegionRows {
    RegionRows::new(RegionId(region_id), &KeyRange::new(start_key, end_key))
}

fn text(key: &[u8]) -> String {
    String::from_utf8(key.to_vec()).unwrap()
}

/// Returns the keys of each slice.
fn slices(mut walk: Walk, engine: &dyn KvEngine, bytes_max: usize) -> Vec<Vec<String>> {
    let snapshot = engine.snapshot();
    let mut slices = Vec::new();
    while !walk.is_done() {
        let slice = walk.read(&*snapshot, bytes_max).unwrap();
        slices.push(slice.pairs.iter().map(|(key, _)| text(key)).collect());
    }
    slices
}

/// Returns the keys of a walk, which must be the same for slices of any size.
fn keys(walk: &Walk) -> Vec<String> {
    let engine = engine();
    let whole = slices(walk.clone(), &*engine, usize::MAX).concat();
    for bytes_max in 0..80 {
        assert_eq!(slices(walk.clone(), &*engine, bytes_max).concat(), whole, "slices of {bytes_max} bytes");
    }
    whole
}

fn sizes(rows: RegionRows, time: RegionTime) -> Vec<(String, u64)> {
    let (snapshot, mut walk, mut sizes) = (engine().snapshot(), rows.walk_sizes(time), Vec::new());
    while !walk.is_done() {
        walk.advance(&*snapshot, &mut Budget::new(1), |key, size| sizes.push((text(key), size))).unwrap();
    }
    sizes
}

#[test]
fn a_region_holds_its_own_rows_and_its_live_pairs() {
    assert_eq!(keys(&rows(2, "b", "d").walk_live(at(9))), [SESSION_KEY, MERGE_KEY, "ub", "ubb", "uc"]);
    assert_eq!(keys(&rows(3, "b", "d").walk_live(at(10))), ["ub", "uc"]);
    assert_eq!(keys(&rows(3, "", "").walk_live(at(10))), ["u", "ub", "uc", "ud"]);
    assert!(keys(&rows(3, "x", "y").walk_live(at(0))).is_empty());
}

#[test]
fn the_placement_group_holds_its_rows() {
    let rows = RegionRows::new(RegionId::PLACEMENT, &KeyRange::new("b", "d"));
    assert_eq!(keys(&rows.clone().walk_live(at(0))), ["s1", "s2"]);
    assert_eq!(sizes(rows, at(0)), [("1".to_owned(), 5), ("2".to_owned(), 5)]);
}

#[test]
fn only_live_pairs_count_in_the_size_of_a_region() {
    assert_eq!(sizes(rows(2, "", "c"), at(10)), [(String::new(), 7), ("b".to_owned(), 8)]);
}

#[test]
fn expired_rows_spend_the_budget() {
    let engine = engine_with([(&b"ua"[..], EXPIRES_AT_10), (b"ub", EXPIRES_AT_10), (b"uc", b"\0")]);
    let slices = |millis| slices(rows(2, "", "").walk_live(at(millis)), &*engine, 20);
    assert_eq!(slices(9), [vec!["ua", "ub"], vec!["uc"]]);
    assert_eq!(slices(10), [vec![], vec!["uc"]]);
}

#[test]
fn a_corrupt_value_ends_a_walk_over_live_rows_only() {
    let engine = engine();
    put(&*engine, b"ub", b"");
    let error = rows(3, "b", "c").walk_live(at(0)).read(&*engine.snapshot(), usize::MAX).unwrap_err();
    assert!(matches!(error, Error::Corruption { key, .. } if key == "b"));
    assert_eq!(slices(rows(3, "b", "c").walk_stored(), &*engine, usize::MAX), [["ub", "ubb"]]);
}

/// A snapshot whose scans leave all values out, with the number of its gets.
struct KeysOnly(Box<dyn KvSnapshot>, AtomicU64);

impl KvSnapshot for KeysOnly {
    fn get(&self, key: &[u8]) -> engine::Result<Option<bytes::Bytes>> {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.get(key)
    }

    fn scan(
        &self,
        start_key: &[u8],
        end_key: &[u8],
        is_reverse: bool,
        visit: Visit<'_>,
    ) -> engine::Result<()> {
        self.0.scan(start_key, end_key, is_reverse, &mut |key, _| visit(key, &[]))
    }

    fn without_waiting(&self) -> Box<dyn KvSnapshot + '_> {
        self.0.without_waiting()
    }
}

#[test]
fn a_sample_of_the_large_values_gives_the_size_whatever_their_pattern() {
    let values = [vec![0; 1_000], vec![0; 7_000], [EXPIRES_AT_10, &[0; 4_000]].concat(), vec![0; 4_000]];
    let keys = Vec::from_iter((0..40_000).map(|number| format!("u{number:05}")));
    let engine = engine_with(keys.iter().map(String::as_bytes).zip(values.iter().map(Vec::as_slice).cycle()));
    let snapshot = KeysOnly(engine.snapshot(), AtomicU64::new(0));
    let (mut walk, mut size_bytes) = (rows(2, "", "").walk_sizes(at(20)), 0);
    while !walk.is_done() {
        walk.advance(&snapshot, &mut Budget::new(1 << 20), |_, bytes| size_bytes += bytes).unwrap();
    }
    assert!(size_bytes.abs_diff(120_000_000) < 6_000_000, "{size_bytes}");
    assert!(snapshot.1.into_inner() < 5_000);
}

#[test]
fn a_rare_huge_value_is_not_counted_for_its_neighbours() {
    let (keys, value) =
        (Vec::from_iter((0..20_000).map(|number| format!("u{number:05}"))), vec![0; 1_000_000]);
    let lens = (1..).map(|number| if number % 1_000 == 0 { value.len() } else { 1_000 });
    let engine = engine_with(keys.iter().map(String::as_bytes).zip(lens.map(|len| &value[..len])));
    let snapshot = KeysOnly(engine.snapshot(), AtomicU64::new(0));
    for seed in 0..10 {
        let (mut walk, mut size_bytes) = (rows(2, "", "").walk_sizes(at(seed)), 0);
        walk.advance(&snapshot, &mut Budget::new(usize::MAX), |_, bytes| size_bytes += bytes).unwrap();
        assert!(size_bytes.abs_diff(40_000_000) < 8_000_000, "{size_bytes}");
    }
}
