//! The times of day that timestamps do not tell, because the cluster's clock has jumped around them. Those of an open restore count
//! too: they have no state that clients could see.

use crate::WallTime;

/// The most spans that are kept apart. Each store has them in its settings.
const SPANS_MAX: usize = 32;

/// Spans of time, ascending and apart. The first time of each still counts as dated, and so does its last.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Undated(Vec<(WallTime, WallTime)>);

impl Undated {
    /// The end of a span that still lasts.
    pub const OPEN: WallTime = WallTime(u64::MAX);

    #[must_use]
    pub fn spans(&self) -> &[(WallTime, WallTime)] {
        &self.0
    }

    #[must_use]
    pub fn is_open(&self) -> bool {
        self.0.last().is_some_and(|(_, to)| *to == Undated::OPEN)
    }

    /// Returns the span that has a time.
    #[must_use]
    pub fn find(&self, time: WallTime) -> Option<(WallTime, WallTime)> {
        self.0.iter().copied().find(|(from, to)| *from < time && time < *to)
    }

    /// Returns the dated parts of the times from `first` to `last`.
    pub fn dated(&self, first: WallTime, last: WallTime) -> impl Iterator<Item = (WallTime, WallTime)> {
        let froms = [first].into_iter().chain(self.0.iter().map(move |(_, to)| first.max(*to)));
        let tos = self.0.iter().map(move |(from, _)| last.min(*from)).chain([last]);
        froms.zip(tos).filter(|(from, to)| from <= to)
    }

    /// Adds a span. If there are too many, the two oldest become one.
    pub fn add(&mut self, from: WallTime, to: WallTime) {
        let spans = &mut self.0;
        spans.push((from, to.max(from)));
        spans.sort_unstable();
        spans.dedup_by(|next, joined| {
            let overlaps = next.0 <= joined.1;
            joined.1 = if overlaps { joined.1.max(next.1) } else { joined.1 };
            overlaps
        });
        if spans.len() > SPANS_MAX {
            spans[0].1 = spans.remove(1).1;
        }
    }

    /// Ends the open span, if there is one.
    pub fn close(&mut self, now: WallTime) {
        if let Some((from, to)) = self.0.last_mut().filter(|(_, to)| *to == Undated::OPEN) {
            *to = now.max(*from);
        }
    }
}

impl FromIterator<(WallTime, WallTime)> for Undated {
    fn from_iter<I: IntoIterator<Item = (WallTime, WallTime)>>(spans: I) -> Undated {
        let mut all = Undated::default();
        spans.into_iter().for_each(|(from, to)| all.add(from, to));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(spans: impl IntoIterator<Item = (u64, u64)>) -> Undated {
        spans.into_iter().map(|(from, to)| (WallTime(from), WallTime(to))).collect()
    }

    fn dated(undated: &Undated, first: u64, last: u64) -> Vec<(u64, u64)> {
        undated.dated(WallTime(first), WallTime(last)).map(|(from, to)| (from.0, to.0)).collect()
    }

    #[test]
    fn a_jump_back_joins_the_jump_ahead_that_it_corrects() {
        let mut undated = of([(10, 20), (100, 400), (105, u64::MAX)]);
        assert!(undated.is_open());
        assert_eq!(dated(&undated, 0, 900), [(0, 10), (20, 100)]);
        undated.close(WallTime(800));
        assert_eq!(dated(&undated, 15, 900), [(20, 100), (800, 900)]);
        assert_eq!(dated(&undated, 200, 300), []);
        assert_eq!([100, 101, 800].map(|time| undated.find(WallTime(time)).is_some()), [false, true, false]);
    }

    #[test]
    fn no_undated_time_is_forgotten_when_spans_are_too_many() {
        let starts = || (1..100).map(|number| number * 10);
        let undated = of(starts().map(|from| (from, from + 2)));
        assert_eq!(undated.spans().len(), SPANS_MAX);
        assert!(starts().all(|from| undated.find(WallTime(from + 1)).is_some()));
        assert!(undated.find(WallTime(983)).is_none(), "the newest gap stays");
    }
}
