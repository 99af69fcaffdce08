//! The last day of this store in bounded memory: its figures for charts, and its load by keys for the heat map (decision 0036).
//!
//! Each period enters four tiers of equally many slots. So the last ten minutes are kept in steps of five seconds, and the last
//! day in steps of twelve minutes.

mod file;
mod ranges;

use bytes::Bytes;
use proto::admin::{Period, Rate, RegionLoad, Requests, Slot, StoreHistory};
use types::{KeyRange, WallTime};

pub(crate) use self::file::{keep, load, save};

/// The step of each tier. The first one is the length of a period.
const STEPS_MILLIS: [u64; 4] = [5_000, 30_000, 180_000, 720_000];

const SLOTS_MAX: usize = 120;

/// The tiers, the finest one first.
pub(crate) struct History([StoreHistory; STEPS_MILLIS.len()]);

impl Default for History {
    fn default() -> History {
        History(STEPS_MILLIS.map(|step_millis| StoreHistory { step_millis, ..StoreHistory::default() }))
    }
}

/// Returns a period that has just ended as a slot, with the rates of the regions that were used in it.
pub(crate) fn slot_of(period: &Period, loads: impl Iterator<Item = (KeyRange, RegionLoad)>) -> Slot {
    let rate = |requests: Option<Requests>| {
        let Requests { per_second, p50_seconds, p99_seconds, .. } = requests?;
        Some(Rate { per_second, p50_seconds, p99_seconds, by_range: Vec::new() })
    };
    Slot {
        start_millis: period.end_millis.saturating_sub(STEPS_MILLIS[0]),
        period_count: 1,
        writes: rate(period.writes),
        reads: rate(period.reads),
        errors_per_second: period.errors_per_second,
        used_bytes: period.used_bytes,
        free_bytes: period.free_bytes,
        pending_compaction_bytes: period.pending_compaction_bytes,
        ranges: ranges::of_regions(loads),
    }
}

impl History {
    pub(crate) fn add(&mut self, period: &Slot) {
        for StoreHistory { step_millis, slots, .. } in &mut self.0 {
            let start_millis = period.start_millis - period.start_millis % *step_millis;
            match slots.binary_search_by_key(&start_millis, |slot| slot.start_millis) {
                Ok(at) => join(&mut slots[at], period),
                Err(at) => slots.insert(at, Slot { start_millis, ..period.clone() }),
            }
            if slots.len() > SLOTS_MAX {
                // The last slot is the farthest one if a clock was ahead, or is behind now.
                let distance = |at: &usize| slots[*at].start_millis.abs_diff(start_millis);
                slots.remove(std::cmp::max_by_key(0, SLOTS_MAX, distance));
            }
        }
    }

    /// Returns the last time from the finest tier that covers it, with the load of the ranges that begin at these keys. `None`:
    /// no tier does.
    pub(crate) fn last(&self, span_millis: u64, start_keys: &[Bytes], now: WallTime) -> Option<StoreHistory> {
        let tier = self.0.iter().find(|tier| tier.step_millis * SLOTS_MAX as u64 >= span_millis)?;
        let answer = |slot: &Slot| {
            let [writes, reads] = ranges::spread(slot, start_keys);
            let rate = |rate: &Option<Rate>, by_range| Some(Rate { by_range, ..rate.clone()? });
            Slot {
                writes: rate(&slot.writes, writes),
                reads: rate(&slot.reads, reads),
                ranges: Vec::new(),
                ..*slot
            }
        };
        let slots = tier
            .slots
            .iter()
            .filter(|slot| (now.0.saturating_sub(span_millis)..=now.0).contains(&slot.start_millis));
        Some(StoreHistory { slots: slots.map(answer).collect(), ..*tier })
    }
}

/// Adds a further period to a slot.
fn join(slot: &mut Slot, period: &Slot) {
    let count = f64::from(slot.period_count);
    let mean = |old: f64, new: f64| (count * old + new) / (count + 1.0);
    for (sum, new) in [(&mut slot.writes, &period.writes), (&mut slot.reads, &period.reads)] {
        let (sum, new) = (sum.get_or_insert_default(), new.clone().unwrap_or_default());
        if new.per_second > 0.0 {
            let share = new.per_second / (count * sum.per_second + new.per_second);
            sum.p50_seconds += share * (new.p50_seconds - sum.p50_seconds);
        }
        sum.p99_seconds = sum.p99_seconds.max(new.p99_seconds);
        sum.per_second = mean(sum.per_second, new.per_second);
    }
    slot.period_count += 1;
    slot.errors_per_second = mean(slot.errors_per_second, period.errors_per_second);
    (slot.used_bytes, slot.free_bytes) = (period.used_bytes, period.free_bytes);
    slot.pending_compaction_bytes = slot.pending_compaction_bytes.max(period.pending_compaction_bytes);
    slot.ranges = ranges::bounded([&slot.ranges[..], &period.ranges].concat());
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    const DAY_MILLIS: u64 = 86_400_000;

    fn key(number: u64) -> Bytes {
        format!("{number:04}{}", "-".repeat(500)).into()
    }

    /// Returns a period in which each of 100 regions takes one write a second, and one of them 1,000 more.
    pub(super) fn period(end_millis: u64, hot: u64) -> Slot {
        let load = |at| RegionLoad { writes: if at == hot { 1_001 } else { 1 }, ..RegionLoad::default() };
        let writes = Some(Requests { per_second: 1_100.0, ..Requests::default() });
        let loads = (0..100).map(|at| (KeyRange::new(key(at), key(at + 1)), load(at)));
        slot_of(&Period { end_millis, writes, ..Period::default() }, loads)
    }

    #[test]
    fn days_of_a_moving_hot_spot_fit_into_bounded_memory_and_show_in_every_tier() {
        let (mut history, now) = (History::default(), 2 * DAY_MILLIS);
        let hot_at = |millis: u64| millis / 720_000 % 100;
        (0..now).step_by(5_000).for_each(|start| history.add(&period(start + 5_000, hot_at(start))));
        assert!(history.0.iter().map(Message::encoded_len).sum::<usize>() < 9 << 20);

        let start_keys: Vec<_> = (0..100).map(key).collect();
        for (span_millis, slot_count) in [(300_000, 60), (3_600_000, 120), (DAY_MILLIS, 120)] {
            let slots = history.last(span_millis, &start_keys, WallTime(now)).expect("it is kept").slots;
            assert_eq!(slots.len(), slot_count);
            for slot in slots {
                let rates = slot.writes.expect("there are writes").by_range;
                let hot = usize::try_from(hot_at(slot.start_millis)).expect("it is small");
                assert!((rates[hot] - 1_001.0).abs() < 1.0, "{span_millis}: {rates:?}");
                assert!((rates.iter().sum::<f32>() - 1_100.0).abs() < 1.0, "{span_millis}: {rates:?}");
            }
        }
        assert!(history.last(DAY_MILLIS + 1, &[], WallTime(now)).is_none());
    }

    #[test]
    fn a_slot_has_the_mean_rate_the_weighted_median_and_the_worst_tail() {
        let mut history = History::default();
        for (end_millis, per_second, seconds) in
            [(5_000, 300.0, 1.0), (10_000, 0.0, 0.0), (15_000, 100.0, 5.0)]
        {
            let reads = Requests {
                per_second,
                p50_seconds: seconds,
                p99_seconds: 2.0 * seconds,
                ..Requests::default()
            };
            history.add(&slot_of(
                &Period { end_millis, reads: Some(reads), ..Period::default() },
                std::iter::empty(),
            ));
        }
        let slots = history.last(3_600_000, &[], WallTime(15_000)).expect("it is kept").slots;
        let reads =
            Rate { per_second: 400.0 / 3.0, p50_seconds: 2.0, p99_seconds: 10.0, by_range: Vec::new() };
        assert_eq!(slots.into_iter().map(|slot| slot.reads).collect::<Vec<_>>(), [Some(reads)]);
    }

    #[test]
    fn a_clock_that_was_wrong_for_a_moment_costs_one_slot_at_most() {
        for wrong_millis in [5_000, 9 * DAY_MILLIS] {
            let mut history = History::default();
            let ends = |periods: std::ops::Range<u64>| periods.map(|at| DAY_MILLIS + 5_000 * at);
            ends(0..150)
                .chain([wrong_millis])
                .chain(ends(150..160))
                .for_each(|end| history.add(&period(end, 0)));
            let slots =
                history.last(600_000, &[], WallTime(DAY_MILLIS + 5_000 * 159)).expect("it is kept").slots;
            assert!(slots.len() >= SLOTS_MAX - 1, "{wrong_millis}: {}", slots.len());
            assert_eq!(slots.last().map(|slot| slot.start_millis), ends(158..159).next());
        }
    }
}
