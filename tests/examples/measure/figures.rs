//! The main figures of a measurement, and percentiles of durations.

use std::{fmt, time::Duration};

/// Samples that must lie beyond a percentile for it to be printed: fewer say little about it.
const SAMPLES_BEYOND_MIN: usize = 10;

/// The names and values of the figures that the page shows.
#[derive(Default)]
pub(crate) struct Summary(pub(crate) Vec<(String, String)>);

impl Summary {
    /// Prints a figure, and keeps it.
    pub(crate) fn add(&mut self, name: impl fmt::Display, value: impl fmt::Display) {
        println!("{name}: {value}");
        self.0.push((name.to_string(), value.to_string()));
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Figures {
    sorted: Vec<Duration>,
}

impl FromIterator<Duration> for Figures {
    fn from_iter<I: IntoIterator<Item = Duration>>(durations: I) -> Figures {
        let mut sorted: Vec<_> = durations.into_iter().collect();
        sorted.sort_unstable();
        Figures { sorted }
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = self.sorted.len();
        let Some(max) = self.sorted.last() else { return write!(formatter, "none") };
        for percent in [50, 90, 99] {
            let at = (count * percent).div_ceil(100).max(1) - 1;
            if percent == 50 || count - 1 - at >= SAMPLES_BEYOND_MIN {
                write!(formatter, "p{percent} {}, ", millis(self.sorted[at]))?;
            }
        }
        write!(formatter, "max {}", millis(*max))
    }
}

fn millis(duration: Duration) -> String {
    crate::systems::millis(duration.as_secs_f64() * 1e3)
}
