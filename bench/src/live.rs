//! The line that is printed each second.

use crate::{
    figures::{float, or_dash, short},
    record::Second,
};

const HEADER: &str = "    time  ops/s(now) ops/s(cum)     MB/s      p50      p95      p99    p99.9      max    err  undet   inflt      lag";
/// Number of lines after which the header is printed again.
const HEADER_EVERY: usize = 20;

/// Prints one line a second to standard error.
pub(crate) struct Live {
    is_enabled: bool,
    line_count: usize,
}

impl Live {
    pub(crate) fn new(is_enabled: bool) -> Live {
        Live { is_enabled, line_count: 0 }
    }

    pub(crate) fn on_second(&mut self, second: &Second) {
        if !self.is_enabled || !second.is_whole() {
            return;
        }
        if self.line_count.is_multiple_of(HEADER_EVERY) {
            ctl::print_error(HEADER);
        }
        self.line_count += 1;
        ctl::print_error(&line(second));
    }
}

fn line(second: &Second) -> String {
    let latency = |seconds| or_dash(second.latency(seconds), short);
    format!(
        "{:>7.1}s {:>11.0} {:>10.0} {:>8.1} {:>8} {:>8} {:>8} {:>8} {:>8} {:>6} {:>6} {:>7} {:>8}{}",
        second.at_seconds,
        second.per_second(),
        second.cumulative_per_second,
        float(second.bytes) / second.length_seconds / 1e6,
        latency(second.p50_seconds),
        latency(second.p95_seconds),
        latency(second.p99_seconds),
        latency(second.p999_seconds),
        latency(second.max_seconds),
        second.failed_count,
        second.undetermined_count,
        second.in_flight,
        short(second.lag_seconds),
        if second.is_warmup { "  warm-up" } else { "" },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_without_a_success_has_no_latency_under_its_headers() {
        let line = line(&Second { at_seconds: 31.0, length_seconds: 1.0, ..Second::default() });
        assert_eq!(line.chars().count(), HEADER.chars().count());
        assert_eq!(line.split_whitespace().skip(4).take(5).collect::<Vec<_>>(), ["-"; 5]);
    }
}
