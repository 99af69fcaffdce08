//! The load of a slot by keys. Quiet neighbours share a range, so a hot region keeps its own among any number of regions.

use bytes::Bytes;
use proto::admin::{RangeLoad, RegionLoad, Slot};
use types::{EndKey, KeyRange};

/// The most ranges of a slot, and the most bytes of their keys. All slots together then have 9 MB at most.
const RANGES_MAX: usize = 64;
const KEY_BYTES_MAX: usize = 128;

pub(super) fn of_regions(loads: impl Iterator<Item = (KeyRange, RegionLoad)>) -> Vec<RangeLoad> {
    let range_of = |(range, load): (KeyRange, RegionLoad)| RangeLoad {
        range: Some(range.into()),
        writes: load.writes as f32,
        reads: load.reads as f32,
    };
    let mut loads = bounded(loads.map(range_of).collect());
    for range in loads.iter_mut().filter_map(|load| load.range.as_mut()) {
        for key in [&mut range.start_key, &mut range.end_key] {
            // A slice would keep the whole buffer of the key alive.
            *key = Bytes::copy_from_slice(shortened(key));
        }
    }
    loads
}

/// Adds up the loads of equal ranges, and joins quiet neighbours if there are too many.
pub(super) fn bounded(mut loads: Vec<RangeLoad>) -> Vec<RangeLoad> {
    loads.sort_unstable_by(|one, other| bounds(one).cmp(&bounds(other)));
    loads.dedup_by(|next, kept| join_if(next.range == kept.range, kept, next));
    if loads.len() > RANGES_MAX {
        // Writes and reads weigh the same, or many reads would blur a hot spot of writes.
        let [writes, reads] = [|it: &RangeLoad| it.writes, |it: &RangeLoad| it.reads]
            .map(|part| loads.iter().map(part).sum::<f32>().max(1.0));
        let weight = |load: &RangeLoad| load.writes / writes + load.reads / reads;
        // Any two neighbours that remain weigh more than this together.
        let joined_max = loads.iter().map(weight).sum::<f32>() / (RANGES_MAX / 2) as f32;
        loads.dedup_by(|next, kept| join_if(weight(kept) + weight(next) <= joined_max, kept, next));
    }
    loads.shrink_to_fit();
    loads
}

/// Returns the writes and the reads per second in the ranges that begin at these keys. The load of a slot's range is spread
/// evenly over those that it overlaps.
pub(super) fn spread(slot: &Slot, start_keys: &[Bytes]) -> [Vec<f32>; 2] {
    let mut rates = [vec![0.0; start_keys.len()], vec![0.0; start_keys.len()]];
    for load in slot.ranges.iter().filter(|_| !start_keys.is_empty()) {
        let (start_key, end) = bounds(load);
        let first = start_keys.partition_point(|key| shortened(key) <= start_key).saturating_sub(1);
        let behind = start_keys.partition_point(|key| end.is_behind(shortened(key))).max(first + 1);
        let parts = (behind - first) as f32 * slot.period_count.max(1) as f32;
        for (rates, sum) in rates.iter_mut().zip([load.writes, load.reads]) {
            rates[first..behind].iter_mut().for_each(|rate| *rate += sum / parts);
        }
    }
    rates
}

fn shortened(key: &[u8]) -> &[u8] {
    &key[..key.len().min(KEY_BYTES_MAX)]
}

fn bounds(load: &RangeLoad) -> (&[u8], EndKey<'_>) {
    load.range.as_ref().map_or((&[], EndKey(&[])), |range| (&range.start_key, EndKey(&range.end_key)))
}

/// Adds `next`, which does not begin earlier, to `kept` if `is_due`. Returns `is_due`.
fn join_if(is_due: bool, kept: &mut RangeLoad, next: &RangeLoad) -> bool {
    if is_due {
        if bounds(next).1 > bounds(kept).1 {
            kept.range.get_or_insert_default().end_key = next.range.clone().unwrap_or_default().end_key;
        }
        (kept.writes, kept.reads) = (kept.writes + next.writes, kept.reads + next.reads);
    }
    is_due
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hot_spot_of_writes_stays_sharp_among_many_regions_with_more_reads() {
        let key = |number: u64| Bytes::from(format!("{number:06}"));
        let load = |at| RegionLoad { writes: u64::from(at == 54_321), reads: 100, ..RegionLoad::default() };
        let ranges = of_regions((0..100_000).rev().map(|at| (KeyRange::new(key(at), key(at + 1)), load(at))));
        assert!(ranges.len() <= RANGES_MAX, "{}", ranges.len());
        let slot = Slot { period_count: 1, ranges, ..Slot::default() };
        assert_eq!(spread(&slot, &[0, 54_321, 54_322].map(key))[0], [0.0, 1.0, 0.0]);
    }

    #[test]
    fn a_region_that_was_split_since_is_spread_over_its_parts() {
        let load = RegionLoad { reads: 6, ..RegionLoad::default() };
        let slot =
            Slot { ranges: of_regions([(KeyRange::new("g", ""), load)].into_iter()), ..Slot::default() };
        assert_eq!(spread(&slot, &["", "g", "m", "t"].map(Bytes::from))[1], [0.0, 2.0, 2.0, 2.0]);
        assert_eq!(spread(&slot, &[]), [[0.0; 0]; 2]);
    }
}
