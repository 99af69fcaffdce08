//! The effect of each fault on the load.
//!
//! A fault owns the seconds from its own one on, until two in a row are normal again or the next fault comes. A normal second
//! has successes, no error, no long gap, and a p99 that is usual for the seconds before the first fault.

use serde::{Deserialize, Serialize};

use super::inject::Injection;
use crate::{figures::median, limits::OUTAGE_MIN, record::Second};

/// The number of normal seconds in a row with which the effect of a fault has ended.
const NORMAL_SECONDS_MIN: usize = 2;

/// The multiple of the median p99 that is still normal.
const NORMAL_P99_FACTOR: f64 = 3.0;

/// The longest time without a success that is normal at any latency.
const NORMAL_GAP_SECONDS: f64 = OUTAGE_MIN.as_secs_f64() / 4.0;

/// A fault with its effect.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Impact {
    /// The time from the start of the run, as in `series`.
    pub(crate) at_seconds: f64,
    pub(crate) text: String,
    /// The reason why the fault did not happen as planned.
    pub(crate) error: Option<String>,
    /// The time that the action itself took.
    pub(crate) action_seconds: f64,
    /// The longest time in which a region had requests and no success.
    pub(crate) outage_seconds: f64,
    pub(crate) failed_count: u64,
    pub(crate) undetermined_count: u64,
    /// The highest p99 of a second.
    pub(crate) p99_max_seconds: Option<f64>,
    /// The time until the end of the last second that was not normal. Absent: the next fault or the end came first.
    pub(crate) recovery_seconds: Option<f64>,
    /// The end of its seconds.
    pub(crate) until_seconds: f64,
}

/// Returns the effect of injections, which are in the order of their times.
pub(crate) fn impacts(injections: Vec<Injection>, series: &[Second]) -> Vec<Impact> {
    let place = |at_seconds: f64| series.partition_point(|second| second.at_seconds <= at_seconds);
    let places: Vec<_> = injections.iter().map(|injection| place(injection.at.as_secs_f64())).collect();
    let p99_max = places.first().map_or(0.0, |first| normal_p99_max(&series[..*first], series));
    let impact = |(injection, from): (Injection, &usize)| {
        // Faults of one second share their seconds.
        let to = places.get(places.partition_point(|other| other <= from)).map_or(series.len(), |next| *next);
        impact(injection, &series[*from..to], &series[*from..], p99_max)
    };
    injections.into_iter().zip(&places).map(impact).collect()
}

/// Returns the highest p99 that is normal. Without a second before the first fault, the median of all seconds tells.
fn normal_p99_max(before: &[Second], all: &[Second]) -> f64 {
    let usual = |seconds: &[Second]| {
        median(seconds.iter().filter(|it| !it.is_warmup).filter_map(|it| it.latency(it.p99_seconds)))
    };
    NORMAL_P99_FACTOR * usual(before).or_else(|| usual(all)).unwrap_or(0.0)
}

/// Returns the effect in `seconds`. A gap that begins in them counts to its end, which `later` has.
fn impact(injection: Injection, seconds: &[Second], later: &[Second], p99_max: f64) -> Impact {
    let at_seconds = injection.at.as_secs_f64();
    let done_seconds = injection.done_at.as_secs_f64();
    let gap_max = p99_max.max(NORMAL_GAP_SECONDS);
    let is_normal = |second: &Second| {
        let is_fast =
            second.latency(second.p99_seconds).map_or_else(|| !second.is_whole(), |p99| p99 <= p99_max);
        is_fast && second.error_count() == 0 && second.longest_gap.is_none_or(|gap| gap.seconds <= gap_max)
    };
    let is_over =
        |row: &[Second]| row.iter().all(|second| second.at_seconds > done_seconds && is_normal(second));
    let over = seconds.windows(NORMAL_SECONDS_MIN).position(is_over);
    let seconds = over.map_or(seconds, |at| &seconds[..at + NORMAL_SECONDS_MIN]);
    let until_seconds = seconds.last().map_or(at_seconds, |last| last.at_seconds);
    let gaps =
        later.iter().filter_map(|second| second.longest_gap).filter(|gap| gap.at_seconds < until_seconds);
    let slow_until =
        seconds.iter().rfind(|second| !is_normal(second)).map_or(at_seconds, |last| last.at_seconds);
    let outage_seconds =
        gaps.map(|gap| gap.end_seconds() - gap.at_seconds.max(at_seconds)).fold(0.0, f64::max);
    // Under overload an outage may hide in the usual latency.
    let recovery_min = if outage_seconds > NORMAL_GAP_SECONDS { outage_seconds } else { 0.0 };
    Impact {
        at_seconds,
        action_seconds: done_seconds - at_seconds,
        text: injection.text,
        error: injection.error,
        outage_seconds,
        failed_count: seconds.iter().map(|second| second.failed_count).sum(),
        undetermined_count: seconds.iter().map(|second| second.undetermined_count).sum(),
        p99_max_seconds: seconds
            .iter()
            .filter_map(|second| second.latency(second.p99_seconds))
            .reduce(f64::max),
        recovery_seconds: (slow_until < until_seconds).then_some(recovery_min.max(slow_until - at_seconds)),
        until_seconds,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::record::Gap;

    /// Returns a second for each letter: `.` is normal, `s` slow, and `x` without a success. The outage begins at 3.5 s.
    fn series(letters: &str) -> Vec<Second> {
        let second = |(at, letter): (u32, char)| Second {
            at_seconds: at.into(),
            length_seconds: 1.0,
            done_count: if letter == 'x' { 0 } else { 100 },
            failed_count: u64::from(letter == 'x'),
            p99_seconds: if letter == 's' { 0.3 } else { 0.01 },
            longest_gap: (letter == 'x').then(|| Gap { at_seconds: 3.5, seconds: f64::from(at) - 3.5 }),
            ..Second::default()
        };
        (1..).zip(letters.chars()).map(second).collect()
    }

    #[test]
    fn nothing_is_normal_before_the_end_of_its_outage() {
        let (mut series, at) = (series("ssssssss"), Duration::from_secs(4));
        series[4].longest_gap = Some(Gap { at_seconds: 4.0, seconds: 0.5 });
        let impact =
            impacts(vec![Injection { at, done_at: at, text: String::new(), error: None }], &series).remove(0);
        assert_eq!((impact.outage_seconds, impact.recovery_seconds), (0.5, Some(0.5)));
    }

    /// Returns outage, errors and recovery of faults at these times.
    fn effects(letters: &str, times: &[f64]) -> Vec<(f64, u64, Option<f64>)> {
        let injection = |seconds: &f64| {
            let at = Duration::from_secs_f64(*seconds);
            Injection { at, done_at: at, text: String::new(), error: None }
        };
        let impacts = impacts(times.iter().map(injection).collect(), &series(letters));
        impacts.iter().map(|it| (it.outage_seconds, it.failed_count, it.recovery_seconds)).collect()
    }

    #[test]
    fn a_fault_lasts_until_p99_is_normal_again() {
        assert_eq!(effects("....xxs....s..", &[3.5]), [(2.5, 2, Some(3.5))]);
        assert_eq!(effects("....s.s...", &[3.5]), [(0.0, 0, Some(3.5))]);
        assert_eq!(effects("........s.", &[3.5]), [(0.0, 0, Some(0.0))]);
        assert_eq!(effects("....xxxx", &[3.5]), [(4.5, 4, None)]);
    }

    #[test]
    fn an_outage_that_outlasts_the_next_fault_counts_for_both() {
        assert_eq!(effects("....xxxxs..", &[3.5, 6.5]), [(4.5, 2, None), (1.5, 2, Some(2.5))]);
        assert_eq!(effects("....xs..", &[3.5, 3.5]), [(1.5, 1, Some(2.5)); 2]);
    }
}
