//! Numbers as reports print them.

/// Returns a count as a float.
#[expect(clippy::cast_precision_loss, reason = "numbers of requests and bytes are far below 2^53")]
pub(crate) fn float(number: u64) -> f64 {
    number as f64
}

/// Returns the nearest whole number that is not negative.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the cast saturates")]
pub(crate) fn whole(number: f64) -> u64 {
    number.round() as u64
}

/// Returns the median, or `None` without numbers.
pub(crate) fn median(numbers: impl IntoIterator<Item = f64>) -> Option<f64> {
    let mut sorted: Vec<_> = numbers.into_iter().collect();
    sorted.sort_by(f64::total_cmp);
    let upper = *sorted.get(sorted.len() / 2)?;
    Some(f64::midpoint(sorted[(sorted.len() - 1) / 2], upper))
}

/// Formats seconds with three digits.
pub(crate) fn short(seconds: f64) -> String {
    let micros = seconds * 1e6;
    let (value, unit) = match micros {
        _ if micros < 999.5 => (micros, "µs"),
        _ if micros < 999_500.0 => (micros / 1e3, "ms"),
        _ => (micros / 1e6, "s"),
    };
    match value {
        _ if value >= 99.95 || unit == "µs" => format!("{value:.0}{unit}"),
        _ if value >= 9.995 => format!("{value:.1}{unit}"),
        _ => format!("{value:.2}{unit}"),
    }
}

/// Formats a number as a whole one, with commas between thousands.
pub(crate) fn rounded(number: f64) -> String {
    ctl::count(whole(number))
}

/// Formats a number of bytes.
pub(crate) fn size(bytes: f64) -> String {
    ctl::size(whole(bytes))
}

/// Formats a fraction in per cent. A small one keeps a digit that is not zero.
pub(crate) fn percent(fraction: f64) -> String {
    let percent = 100.0 * fraction;
    let digits = (0..9).find(|digits| percent * 10_f64.powi(*digits) >= 10.0).unwrap_or(0);
    let text = format!("{percent:.*}", usize::try_from(digits).unwrap_or(0));
    format!("{} %", if digits > 0 { text.trim_end_matches('0').trim_end_matches('.') } else { &text })
}

/// Formats a figure that may be missing.
pub(crate) fn or_dash(figure: Option<f64>, format: impl Fn(f64) -> String) -> String {
    figure.map_or_else(|| "-".to_owned(), format)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_three_digits() {
        assert_eq!(
            [0.0, 1e-6, 999e-6, 1e-3, 0.012_34, 0.123_4, 0.999_4, 1.5, 61.0].map(short),
            ["0µs", "1µs", "999µs", "1.00ms", "12.3ms", "123ms", "999ms", "1.50s", "61.0s"]
        );
    }

    #[test]
    fn a_small_share_is_not_shown_as_none() {
        assert_eq!(
            [0.0, 1.0, 0.614, 0.05, 0.000_001_2].map(percent),
            ["0 %", "100 %", "61 %", "5 %", "0.00012 %"]
        );
    }

    #[test]
    fn the_median_of_an_even_number_lies_between_two() {
        assert_eq!([median([]), median([3.0, 1.0, 9.0]), median([4.0, 1.0])], [None, Some(3.0), Some(2.5)]);
    }
}
