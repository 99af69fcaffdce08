//! The requests that this store answers, as rates for the placement leader, and the keys that would halve them.
//!
//! A region is *in use* while it is busy with other requests than those that pass through it. Only such a region gets a key
//! for a split, and only such a region is kept from merging. So no steady load causes splits and merges in turn.

use std::{cmp::Reverse, collections::BTreeMap};

use bytes::Bytes;
use types::{Instant, RegionId, Term, memcomparable::separator};

use crate::core::{
    api::protocol::{BusyRegion, Spread, Traffic},
    limits::{BUSY_RATE_MIN, BUSY_REGIONS_MAX, SPLIT_RATE_MIN, SPREAD_KEYS_MIN, TRAFFIC_INTERVAL},
    state::directory::first_page,
};

/// The requests to a region since the last measurement. Large ones count several times.
#[derive(Clone, Debug, Default)]
pub(crate) struct Requests {
    pub read_count: u64,
    pub write_count: u64,
    /// Those among them that only pass through the region.
    pub passing_count: u64,
    /// The keys of some of them.
    pub keys: Vec<Bytes>,
}

/// A leadership, and the version of the region's range. Requests from before a change of either say nothing about the time after.
type Tenure = (Term, u64);

#[derive(Debug, Default)]
pub(super) struct Gauge {
    measured_at: Instant,
    /// The regions that were led here and busy in the last interval, each with the key that halved its requests.
    last: BTreeMap<RegionId, (Tenure, Option<Bytes>)>,
}

impl Gauge {
    pub(super) fn is_due(&self, now: Instant) -> bool {
        // Heartbeats come a little late or early.
        now.since(self.measured_at) >= TRAFFIC_INTERVAL * 9 / 10
    }

    /// Ends an interval, and returns its traffic and the regions in use. `tenure_of` returns `None` for a region that is not led here.
    pub(super) fn measure(
        &mut self,
        now: Instant,
        mut regions: BTreeMap<RegionId, Requests>,
        tenure_of: impl Fn(RegionId) -> Option<Tenure>,
    ) -> (Traffic, Vec<RegionId>) {
        let millis = now.since(std::mem::replace(&mut self.measured_at, now)).as_millis().max(1);
        let rate = |count: u64| u64::try_from(u128::from(count) * 1_000 / millis).unwrap_or(u64::MAX);
        let (mut last, mut busy, mut other_count) = (std::mem::take(&mut self.last), Vec::new(), 0);
        for id in last.keys() {
            regions.entry(*id).or_default();
        }
        let mut used = Vec::new();
        for (region_id, Requests { read_count, write_count, passing_count, mut keys }) in regions {
            let own_count = (read_count + write_count).saturating_sub(passing_count);
            used.extend((rate(own_count) >= BUSY_RATE_MIN).then_some(region_id));
            let is_busy = rate(read_count + write_count) >= BUSY_RATE_MIN;
            let (tenure, before) = (tenure_of(region_id), last.remove(&region_id));
            keys.sort_unstable();
            if let Some(tenure) = tenure.filter(|_| is_busy) {
                self.last.insert(region_id, (tenure, find_middle(&keys).cloned()));
            }
            match before {
                Some((earlier, middle)) if tenure == Some(earlier) => {
                    let (read_rate, write_rate) = (rate(read_count), rate(write_count));
                    // One part of a split has to stay in use, or the two would merge again.
                    let middle = middle.filter(|_| rate(own_count) >= SPLIT_RATE_MIN);
                    busy.push(BusyRegion {
                        region_id,
                        read_rate,
                        write_rate,
                        spread: spread_of(&keys, middle),
                    });
                }
                // It has been busy here for a part of the interval. The placement leader still has its last whole one.
                _ if is_busy && (tenure.is_some() || write_count > 0 || before.is_some()) => {}
                _ => other_count += read_count + write_count,
            }
        }
        busy.sort_by_key(|region| Reverse(region.read_rate + region.write_rate));
        let key_bytes = |it: &&BusyRegion| {
            if let Spread::Middle(key) | Spread::OneKey(key) = &it.spread { key.len() } else { 0 }
        };
        let rest = busy.split_off(first_page(busy.iter(), BUSY_REGIONS_MAX, key_bytes).count());
        let rest_rate: u64 = rest.iter().map(|region| region.read_rate + region.write_rate).sum();
        (Traffic { regions: busy, other_rate: rate(other_count) + rest_rate }, used)
    }
}

/// Judges ascending keys. A middle counts only if that of the interval before still divides the requests.
fn spread_of(keys: &[Bytes], earlier_middle: Option<Bytes>) -> Spread {
    if keys.len() < SPREAD_KEYS_MIN {
        return Spread::Unknown;
    }
    let median = &keys[keys.len() / 2];
    if keys.iter().filter(|key| *key == median).count() * 3 >= keys.len() * 2 {
        return Spread::OneKey(median.clone());
    }
    match (find_middle(keys), earlier_middle) {
        (Some(middle), Some(earlier)) if divides(keys, &earlier) => {
            Spread::Middle(separator(&keys[keys.partition_point(|key| key < middle) - 1], middle))
        }
        (Some(_), Some(earlier)) if earlier < keys[0] => Spread::Ascending,
        _ => Spread::Unknown,
    }
}

/// Returns the key that comes closest to halving ascending keys, if it divides them.
fn find_middle(keys: &[Bytes]) -> Option<&Bytes> {
    let firsts = (1..keys.len()).filter(|at| keys[at - 1] != keys[*at]);
    let middle = &keys[firsts.min_by_key(|at| (2 * at).abs_diff(keys.len()))?];
    divides(keys, middle).then_some(middle)
}

/// Returns whether each part of a split at `key` has at least a sixth of the ascending keys.
fn divides(keys: &[Bytes], key: &Bytes) -> bool {
    let below_count = keys.partition_point(|other| other < key);
    below_count.min(keys.len() - below_count) * 6 >= keys.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the traffic after intervals in each of which region 2 has 200 writes with these keys.
    fn measure(intervals: &[(u64, Vec<u32>)]) -> Traffic {
        let (mut gauge, mut now, mut traffic) = (Gauge::default(), Instant::ZERO, Traffic::default());
        for (term, keys) in intervals {
            now += TRAFFIC_INTERVAL;
            let keys = keys.iter().map(|key| Bytes::from(format!("{key:03}"))).collect();
            let requests = [(RegionId(2), Requests { write_count: 200, keys, ..Requests::default() })].into();
            traffic = gauge.measure(now, requests, |_| Some((Term(*term), 1))).0;
        }
        traffic
    }

    fn spread(first: impl IntoIterator<Item = u32>, second: impl IntoIterator<Item = u32>) -> Spread {
        measure(&[(1, first.into_iter().collect()), (1, second.into_iter().collect())])
            .regions
            .remove(0)
            .spread
    }

    #[test]
    fn only_a_key_that_goes_on_dividing_the_requests_is_a_middle() {
        assert_eq!(spread(0..20, 2..22), Spread::Middle("012".into()));
        assert_eq!(spread(0..20, 20..40), Spread::Ascending);
        assert_eq!(spread(20..40, 0..20), Spread::Unknown);
        assert_eq!(spread(0..20, (0..5).chain([7; 15])), Spread::OneKey("007".into()));
        assert_eq!(spread(0..20, (0..10).chain([10; 10])), Spread::Middle("01".into()));
        assert_eq!(spread(0..5, 0..5), Spread::Unknown);
    }

    #[test]
    fn requests_that_pass_through_neither_split_a_region_nor_keep_it_in_use() {
        for (own_count, is_used, is_divisible) in [(19, false, false), (20, true, false), (80, true, true)] {
            let keys = (0..20_u8).map(|key| Bytes::from(vec![key])).collect();
            let requests = Requests { read_count: 9_000, write_count: own_count, passing_count: 9_000, keys };
            let mut gauge = Gauge::default();
            let [_, (traffic, used)] = [1, 2].map(|number: u32| {
                let regions = [(RegionId(2), requests.clone())].into();
                gauge.measure(Instant::ZERO + TRAFFIC_INTERVAL * number, regions, |_| Some((Term(1), 1)))
            });
            assert_eq!(used == [RegionId(2)], is_used);
            assert_eq!(matches!(traffic.regions[0].spread, Spread::Middle(_)), is_divisible);
        }
    }

    #[test]
    fn a_region_counts_from_its_first_whole_interval_under_one_leader() {
        assert_eq!(measure(&[(1, vec![])]), Traffic::default());
        assert_eq!(measure(&[(1, vec![]), (2, vec![])]), Traffic::default());
        assert_eq!(measure(&[(1, vec![]), (2, vec![]), (2, vec![])]).regions[0].write_rate, 100);
    }
}
