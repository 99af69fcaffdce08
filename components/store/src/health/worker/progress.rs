//! The one rule for threads and lanes: work that exists and does not move is stuck.

use std::time::Duration;

use types::Instant;

/// The time for which the oldest work of a thread or a lane has not moved.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Progress {
    /// The last mark, and the time at which it appeared. `None` without work.
    waiting: Option<(u64, Instant)>,
}

impl Progress {
    /// Takes a number that changes with each step of the work, or `None` if there is no work. Returns the time since the last step.
    pub(super) fn note(&mut self, now: Instant, mark: Option<u64>) -> Duration {
        let since = self.waiting.filter(|(known, _)| Some(*known) == mark).map_or(now, |(_, since)| since);
        self.waiting = mark.map(|mark| (mark, since));
        now.since(since)
    }

    /// Excuses a delay of the whole store, which is no evidence against one of its parts.
    pub(super) fn forgive(&mut self, lateness: Duration) {
        self.waiting.iter_mut().for_each(|(_, since)| *since += lateness);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_ages_only_while_it_exists_and_does_not_move() {
        let mut progress = Progress::default();
        let marks = [None, None, Some(0), Some(0), Some(0), Some(1), Some(1), None, Some(1)];
        let ages =
            (0..).zip(marks).map(|(at, mark)| progress.note(Instant::from_millis(at), mark).as_millis());
        assert_eq!(Vec::from_iter(ages), [0, 0, 0, 1, 2, 0, 1, 0, 0]);
        progress.forgive(Duration::from_millis(90));
        assert_eq!(progress.note(Instant::from_millis(100), Some(1)), Duration::from_millis(2));
    }
}
