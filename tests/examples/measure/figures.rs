//! The main figures of a measurement, and percentiles of durations.

use std::{cmp::Ordering, fmt, time::Duration};

use bench::Latencies;

/// The names and values of the figures that the page shows.
#[derive(Default)]
pub(crate) struct Summary(pub(crate) Vec<(String, String)>);

impl Summary {
    /// Takes each figure from the run in which its first number is the median, so that its other numbers fit.
    /// The next numbers break a tie.
    pub(crate) fn median(runs: &[Summary]) -> Summary {
        let numbers = |(_, value): &(String, String)| -> Vec<f64> {
            value.replace(',', "").split([' ', '/']).filter_map(|word| word.parse().ok()).collect()
        };
        let middle = |at: usize| {
            let mut figures = Vec::from_iter(runs.iter().map(|run| run.0[at].clone()));
            figures
                .sort_by(|left, right| numbers(left).partial_cmp(&numbers(right)).unwrap_or(Ordering::Equal));
            figures.swap_remove(runs.len() / 2)
        };
        Summary((0..runs[0].0.len()).map(middle).collect())
    }

    /// Prints a figure, and keeps it.
    pub(crate) fn add(&mut self, name: impl fmt::Display, value: impl fmt::Display) {
        println!("* {name}: {value}");
        self.0.push((name.to_string(), value.to_string()));
    }
}

/// Durations that print as the percentiles for which they have enough samples.
#[derive(Default)]
pub(crate) struct Figures(pub(crate) Latencies);

impl fmt::Display for Figures {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.count() == 0 {
            return write!(formatter, "none");
        }
        write!(formatter, "p50 {}, ", millis(self.0.quantile_of_few(0.5)))?;
        for percent in [90.0, 99.0] {
            if let Some(time) = self.0.quantile(percent / 100.0) {
                write!(formatter, "p{percent} {}, ", millis(time))?;
            }
        }
        write!(formatter, "max {}", millis(self.0.max()))
    }
}

fn millis(duration: Duration) -> String {
    crate::systems::millis(duration.as_secs_f64() * 1e3)
}
