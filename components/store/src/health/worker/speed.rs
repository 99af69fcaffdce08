//! The speed of this store's disk, or of its links, beside those of the others. A store is slow only if most others are much
//! faster: if all are slow, a hand-over would not help.

use types::Instant;

use crate::{
    health::state::waits::Waits,
    limits::{SLOW_AFTER_WINDOWS, SLOW_FACTOR, SYNC_WINDOW, WELL_AFTER_WINDOWS},
};

#[derive(Debug, Default)]
pub(super) struct Speed {
    /// A store that takes less is never slow.
    slow_micros_min: u32,
    window_from: Instant,
    /// The mean time in the last window, or that of its slow read. Zero: it had none.
    pub(super) mean_micros: u32,
    /// The same of the other stores' median.
    pub(super) usual_micros: u32,
    pub(super) is_slow: bool,
    /// The windows in a row that contradict `is_slow`.
    contrary_count: u32,
}

impl Speed {
    pub(super) fn new(slow_micros_min: u32) -> Speed {
        Speed { slow_micros_min, ..Speed::default() }
    }

    /// Ends the window, if it is over. One without an fsync lasts longer: a very slow one may be under way.
    pub(super) fn judge(
        &mut self,
        now: Instant,
        waits: &mut Waits,
        others_micros: impl Iterator<Item = u32>,
    ) {
        let is_empty = waits.count == 0 && waits.slow_read.is_zero();
        if now.since(self.window_from) < SYNC_WINDOW * if is_empty { 3 } else { 1 } {
            return;
        }
        let Waits { time, count, slow_read } = std::mem::take(waits);
        self.window_from = now;
        let (mean, previous_micros) = ((time / count.max(1)).max(slow_read), self.mean_micros);
        self.mean_micros = u32::try_from(mean.as_micros()).unwrap_or(u32::MAX).max(count.min(1));
        // A store that reports nothing may have slow fsyncs, but it has had no slow read.
        let mut others: Vec<u32> =
            others_micros.filter(|micros| *micros > 0 || !slow_read.is_zero()).collect();
        others.sort_unstable();
        self.usual_micros = others.get(others.len() / 2).copied().unwrap_or(u32::MAX);
        let bound = self.slow_micros_min.max(self.usual_micros.saturating_mul(SLOW_FACTOR));
        // The others' figures are a window late. So when all become slow, each store first sees only its own change.
        if !self.is_slow && previous_micros <= bound {
            self.contrary_count = 0;
        }
        let looks_slow = self.mean_micros > bound;
        self.contrary_count = if looks_slow == self.is_slow { 0 } else { self.contrary_count + 1 };
        if self.contrary_count >= if self.is_slow { WELL_AFTER_WINDOWS } else { SLOW_AFTER_WINDOWS } {
            (self.is_slow, self.contrary_count) = (looks_slow, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// Returns the judgement after each window, in which this store's fsyncs take these milliseconds.
    fn judge(own_millis: &[u64], others_millis: &[u32]) -> String {
        let (mut speed, mut now) = (Speed::new(crate::limits::SLOW_SYNC_MICROS_MIN), Instant::ZERO);
        let judge = |millis: &u64| {
            now += SYNC_WINDOW;
            let mut waits = Waits::default();
            waits.add(Duration::from_millis(*millis), 100);
            speed.judge(now, &mut waits, others_millis.iter().map(|millis| millis * 1_000));
            if speed.is_slow { 's' } else { '.' }
        };
        own_millis.iter().map(judge).collect()
    }

    #[test]
    fn a_disk_is_slow_while_most_others_are_much_faster() {
        assert_eq!(judge(&[200, 200, 200, 2, 200, 2, 2, 2, 2, 2], &[2, 3]), "..sssssss.");
        assert_eq!(judge(&[200, 200, 2, 200, 200], &[2, 3]), ".....");
        assert_eq!(judge(&[20; 4], &[1, 1]), "....");
        assert_eq!(judge(&[200; 4], &[2, 200]), "....");
        assert_eq!(judge(&[200; 4], &[0, 0]), "....");
    }

    #[test]
    fn a_window_is_judged_again_when_the_others_have_reported_it() {
        let mut speed = Speed::new(crate::limits::SLOW_SYNC_MICROS_MIN);
        for (second, own_millis, reported_millis) in [(1, 35, 1), (2, 100, 15), (3, 200, 30), (4, 200, 200)] {
            let mut waits = Waits::default();
            waits.add(Duration::from_millis(own_millis), 100);
            speed.judge(
                Instant::from_millis(second * 1_000),
                &mut waits,
                [reported_millis * 1_000; 2].into_iter(),
            );
            assert!(!speed.is_slow);
        }
    }

    #[test]
    fn slow_reads_count_unless_other_stores_have_them_too() {
        let is_slow = |read_millis, others_millis: &[u32]| {
            let mut speed = Speed::new(crate::limits::SLOW_SYNC_MICROS_MIN);
            for second in 1..=3 {
                let mut waits = Waits::default();
                waits.add_read(Duration::from_millis(read_millis));
                let others = others_millis.iter().map(|millis| millis * 1_000);
                speed.judge(Instant::from_millis(second * 1_000), &mut waits, others);
            }
            speed.is_slow
        };
        assert!(is_slow(900, &[0, 0]) && is_slow(900, &[2, 3]));
        assert!(!is_slow(400, &[2, 3]) && !is_slow(900, &[0, 800]) && !is_slow(900, &[]));
    }
}
