//! The replicated pairs of a region, as the engine stores them. Snapshots, the trash and digests of the state
//! (decision 0026) read them.

use std::ops::ControlFlow;

use bytes::Bytes;
use engine::{KvSnapshot, Visit};
use types::{KeyRange, RegionId};

use crate::{
    Error, RegionTime, Result,
    keys::{self, EngineRange},
    value,
};

/// The pairs to visit.
#[derive(Clone, Copy, Debug)]
pub struct Extent<'a> {
    pub region_id: RegionId,
    /// The keys of the region. For the placement group it is ignored, and every row is visited.
    pub range: &'a KeyRange,
    /// Pairs that have expired by this time are left out.
    pub time: RegionTime,
}

/// Consecutive pairs of a region, as engine keys and engine values.
#[derive(Debug, Default)]
pub struct Slice {
    pub pairs: Vec<(Bytes, Bytes)>,
    pub size_bytes: usize,
    /// The engine key at which the next slice begins. `None`: this is the last slice.
    pub resume_key: Option<Vec<u8>>,
}

/// Returns the region's pairs from `resume_key` on, up to the pair with which they reach `bytes_max`.
pub fn read(
    extent: &Extent<'_>,
    resume_key: Option<&[u8]>,
    snapshot: &dyn KvSnapshot,
    bytes_max: usize,
) -> Result<Slice> {
    let mut slice = Slice::default();
    slice.resume_key = visit(extent, resume_key, snapshot, &mut |key, value| {
        slice.size_bytes += key.len() + value.len();
        slice.pairs.push((Bytes::copy_from_slice(key), Bytes::copy_from_slice(value)));
        if slice.size_bytes >= bytes_max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(slice)
}

/// Visits the region's pairs, as engine keys and engine values, in order of key. `resume_key` is the engine key to begin with,
/// if one is given. If the visitor breaks off, the answer is the key to resume from, right behind the last pair that it saw.
/// `None`: every pair has been visited.
pub fn visit(
    extent: &Extent<'_>,
    resume_key: Option<&[u8]>,
    snapshot: &dyn KvSnapshot,
    visitor: Visit<'_>,
) -> Result<Option<Vec<u8>>> {
    let ranges = keys::replicated_ranges(extent.region_id, extent.range);
    visit_ranges(extent, &ranges, resume_key, snapshot, visitor)
}

fn visit_ranges(
    extent: &Extent<'_>,
    ranges: &[EngineRange],
    resume_key: Option<&[u8]>,
    snapshot: &dyn KvSnapshot,
    visitor: Visit<'_>,
) -> Result<Option<Vec<u8>>> {
    for range in ranges {
        let first_key = range.start_key.as_slice();
        let start_key = resume_key.map_or(first_key, |resume_key| resume_key.max(first_key));
        if start_key >= range.end_key.as_slice() {
            continue;
        }
        let mut failure = None;
        let mut resume_next = None;
        snapshot.scan(
            start_key,
            &range.end_key,
            false,
            &mut |key, bytes| match is_live(extent, key, bytes) {
                Ok(false) => ControlFlow::Continue(()),
                Ok(true) => {
                    let flow = visitor(key, bytes);
                    if flow.is_break() {
                        resume_next = Some([key, &[0]].concat());
                    }
                    flow
                }
                Err(error) => {
                    failure = Some(error);
                    ControlFlow::Break(())
                }
            },
        )?;
        if let Some(failure) = failure {
            return Err(failure);
        }
        if resume_next.is_some() {
            return Ok(resume_next);
        }
    }
    Ok(None)
}

fn is_live(extent: &Extent<'_>, key: &[u8], bytes: &[u8]) -> Result<bool> {
    // Placement's rows have no header and do not expire.
    let Some(user_key) = keys::parse_user(key) else {
        return Ok(true);
    };
    let stored =
        value::decode(bytes).map_err(|malformed| Error::corruption(extent.region_id, user_key, malformed))?;
    Ok(extent.time.is_live(&stored))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use engine::KvEngine;
    use types::WallTime;

    use super::*;
    use crate::testing::{engine_with, put};

    type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

    fn at(millis: u64) -> RegionTime {
        RegionTime::new(WallTime(millis), WallTime(millis))
    }

    fn engine() -> Arc<dyn KvEngine> {
        engine_with([
            (&b"r\0\0\0\0\0\0\0\x02a"[..], &b"applied"[..]),
            (b"s1", b"row"),
            (b"s2", b"row"),
            (b"ua", b"\0value"),
            (b"ub", b"\0value"),
            (b"ubb", b"\x01\0\0\0\0\0\0\0\x0avalue"),
            (b"uc", b"\0value"),
            (b"ud", b"\0value"),
            (b"ue", b"\0value"),
        ])
    }

    /// Returns all visited pairs if the visitor stops after every `count` pairs.
    fn visited(region_id: RegionId, range: &KeyRange, clock: u64, count: usize) -> Pairs {
        let snapshot = engine().snapshot();
        let extent = Extent { region_id, range, time: at(clock) };
        let mut pairs = Pairs::new();
        let mut resume_key = None;
        loop {
            let enough = pairs.len() + count;
            let next = visit(&extent, resume_key.as_deref(), snapshot.as_ref(), &mut |key, bytes| {
                pairs.push((key.to_vec(), bytes.to_vec()));
                if pairs.len() == enough { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            });
            resume_key = next.unwrap();
            if resume_key.is_none() {
                return pairs;
            }
        }
    }

    fn visited_keys(region_id: RegionId, range: &KeyRange, clock: u64) -> Vec<String> {
        let whole = visited(region_id, range, clock, usize::MAX - 100);
        for count in 1..5 {
            assert_eq!(visited(region_id, range, clock, count), whole, "resumed behind every {count} pairs");
        }
        whole.into_iter().map(|(key, _)| String::from_utf8(key).unwrap()).collect()
    }

    #[test]
    fn a_region_holds_its_live_pairs() {
        let range = KeyRange::new("b", "d");
        assert_eq!(visited_keys(RegionId(2), &range, 9), ["ub", "ubb", "uc"]);
        assert_eq!(visited_keys(RegionId(2), &range, 10), ["ub", "uc"]);
        assert_eq!(visited_keys(RegionId(2), &KeyRange::ALL, 10), ["ua", "ub", "uc", "ud", "ue"]);
        assert!(visited_keys(RegionId(2), &KeyRange::new("x", "y"), 0).is_empty());
    }

    #[test]
    fn the_placement_group_holds_its_rows() {
        assert_eq!(visited_keys(RegionId::PLACEMENT, &KeyRange::new("b", "d"), 0), ["s1", "s2"]);
    }

    #[test]
    fn several_ranges_are_visited_one_after_the_other() {
        let range =
            |start: &[u8], end: &[u8]| EngineRange { start_key: start.to_vec(), end_key: end.to_vec() };
        let ranges = [range(b"s1", b"s2"), range(b"t", b"t"), range(b"ub", b"ud")];
        let extent = Extent { region_id: RegionId(2), range: &KeyRange::ALL, time: at(10) };
        let snapshot = engine().snapshot();
        let (mut visited, mut resume_key) = (Vec::new(), None);
        loop {
            // One pair at a time: each range is left and entered by its resume key.
            let next =
                visit_ranges(&extent, &ranges, resume_key.as_deref(), snapshot.as_ref(), &mut |key, _| {
                    visited.push(key.to_vec());
                    ControlFlow::Break(())
                });
            resume_key = next.unwrap();
            if resume_key.is_none() {
                break;
            }
        }
        assert_eq!(visited, [&b"s1"[..], b"ub", b"uc"]);
    }

    #[test]
    fn a_damaged_value_is_reported() {
        let engine = engine();
        put(engine.as_ref(), b"ub", b"");
        let extent = Extent { region_id: RegionId(2), range: &KeyRange::ALL, time: at(0) };
        let snapshot = engine.snapshot();
        let error =
            visit(&extent, None, snapshot.as_ref(), &mut |_, _| ControlFlow::Continue(())).unwrap_err();
        assert!(matches!(error, Error::Corruption { key, .. } if key == "b"));
    }
}
