//! The time that a stage of a procedure still needs, by its rate so far.

use std::time::Duration;

use tokio::time::Instant;

pub(super) struct Estimate {
    stage: &'static str,
    /// The first sight of the stage, with the bytes that were done then.
    began: (Instant, u64),
    done_bytes: u64,
}

impl Estimate {
    pub(super) fn new(now: Instant) -> Estimate {
        Estimate { stage: "", began: (now, 0), done_bytes: 0 }
    }

    /// Returns the time left, once the stage has advanced. A stage starts over when a backup needs a new cut.
    pub(super) fn update(
        &mut self,
        stage: &'static str,
        done_bytes: u64,
        total_bytes: u64,
        now: Instant,
    ) -> Option<Duration> {
        let goes_on = stage == self.stage && done_bytes >= self.done_bytes;
        let began = if goes_on { self.began } else { (now, done_bytes) };
        *self = Estimate { stage, began, done_bytes };
        let part = (total_bytes - done_bytes) as f64 / (done_bytes - began.1) as f64;
        Duration::try_from_secs_f64((now - began.0).as_secs_f64() * part).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stage_that_starts_over_forgets_the_time_it_has_lost() {
        let start = Instant::now();
        let mut estimate = Estimate::new(start);
        let left = [(0, 0), (500, 50), (510, 10), (610, 20)].map(|(second, done_bytes)| {
            estimate
                .update("copying", done_bytes, 100, start + Duration::from_secs(second))
                .map(|it| it.as_secs())
        });
        assert_eq!(left, [None, Some(500), None, Some(800)]);
    }
}
