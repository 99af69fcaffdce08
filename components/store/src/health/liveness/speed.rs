//! The speed of this store's disk beside those of the others. A disk is slow only if most others are much faster: if all are
//! slow, a hand-over would not help.

use std::time::Duration;

use types::Instant;

use crate::limits::{
    SLOW_AFTER_WINDOWS, SLOW_SYNC_FACTOR, SLOW_SYNC_MICROS_MIN, SYNC_WINDOW, WELL_AFTER_WINDOWS,
};

/// The fsyncs of the log since the last judgement.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Syncs {
    time: Duration,
    count: u32,
}

#[derive(Debug, Default)]
pub(super) struct Speed {
    window_from: Instant,
    /// The mean time of an fsync in the last window. Zero: it had none.
    pub(super) sync_micros: u32,
    /// The same of the other stores' median.
    pub(super) usual_micros: u32,
    pub(super) is_slow: bool,
    /// The windows in a row that contradict `is_slow`.
    contrary_count: u32,
}

impl Syncs {
    /// Counts an fsync. A large one counts once more for each mebibyte.
    pub(crate) fn add(&mut self, time: Duration, size_bytes: usize) {
        self.time += time;
        self.count = self.count.saturating_add(1 + u32::try_from(size_bytes >> 20).unwrap_or(0));
    }
}

impl Speed {
    /// Ends the window, if it is over. One without an fsync lasts longer: a very slow one may be under way.
    pub(super) fn judge(
        &mut self,
        now: Instant,
        syncs: &mut Syncs,
        others_micros: impl Iterator<Item = u32>,
    ) {
        if now.since(self.window_from) < SYNC_WINDOW * if syncs.count == 0 { 3 } else { 1 } {
            return;
        }
        let Syncs { time, count } = std::mem::take(syncs);
        self.window_from = now;
        self.sync_micros =
            u32::try_from((time / count.max(1)).as_micros()).unwrap_or(u32::MAX).max(count.min(1));
        let mut others: Vec<u32> = others_micros.filter(|micros| *micros > 0).collect();
        others.sort_unstable();
        self.usual_micros = others.get(others.len() / 2).copied().unwrap_or(u32::MAX);
        let looks_slow =
            self.sync_micros > SLOW_SYNC_MICROS_MIN.max(self.usual_micros.saturating_mul(SLOW_SYNC_FACTOR));
        self.contrary_count = if looks_slow == self.is_slow { 0 } else { self.contrary_count + 1 };
        if self.contrary_count >= if self.is_slow { WELL_AFTER_WINDOWS } else { SLOW_AFTER_WINDOWS } {
            (self.is_slow, self.contrary_count) = (looks_slow, 0);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the judgement after each window, in which this store's fsyncs take these milliseconds.
    fn judge(own_millis: &[u64], others_millis: &[u32]) -> String {
        let (mut speed, mut now) = (Speed::default(), Instant::ZERO);
        let judge = |millis: &u64| {
            now += SYNC_WINDOW;
            let mut syncs = Syncs::default();
            syncs.add(Duration::from_millis(*millis), 100);
            speed.judge(now, &mut syncs, others_millis.iter().map(|millis| millis * 1_000));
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
}
