//! The numbers of a run.

use std::time::Duration;

use crate::figures::float;

/// The bound of counts, bytes and microseconds. Below it a float holds each one exactly, and sums do not overflow.
const NUMBER_END: u64 = 1_000_000_000_000_000;

/// Parses a count: `500`, `20k`, `1.5M`, `1G`.
pub(super) fn count(text: &str) -> Result<u64, String> {
    bounded(input::count(text)?, NUMBER_END)
}

/// Parses a number of bytes.
pub(super) fn bytes(text: &str) -> Result<usize, String> {
    usize::try_from(bounded(input::size(text)?, NUMBER_END)?).map_err(|error| error.to_string())
}

/// Parses a duration. A bare number means seconds.
pub(super) fn duration(text: &str) -> Result<Duration, String> {
    bounded(input::duration(&input::in_seconds(text))?, Duration::from_micros(NUMBER_END))
}

/// Parses a rate: a count, optionally followed by `/s`.
pub(super) fn rate(text: &str) -> Result<f64, String> {
    let number = count(text.trim().strip_suffix("/s").unwrap_or(text))?;
    if number == 0 { Err("the rate must be at least 1 per second".to_owned()) } else { Ok(float(number)) }
}

/// Parses a fraction: `0.001`, or `0.1%`.
pub(super) fn fraction(text: &str) -> Result<f64, String> {
    let (number, divisor) = text.trim().strip_suffix('%').map_or((text, 1.0), |number| (number, 100.0));
    let number: f64 = number.trim().parse().map_err(|_| "it is not a share such as 0.001 or 0.1%")?;
    let fraction = number / divisor;
    if (0.0..=1.0).contains(&fraction) { Ok(fraction) } else { Err(format!("{text} is not between 0 and 1")) }
}

/// Parses a list of different counts, or of sizes. None is zero.
pub(super) fn values(list: &str, are_sizes: bool) -> Result<Vec<u64>, String> {
    let mut values = Vec::new();
    for text in list.split(',').map(str::trim) {
        let value = if are_sizes { bytes(text).map(|bytes| bytes as u64) } else { count(text) };
        let value = value.map_err(|reason| format!("{text:?}: {reason}"))?;
        if value == 0 || values.contains(&value) {
            return Err(format!(
                "{text:?} is zero or a duplicate; commas separate the values, so write 2000 or 2k"
            ));
        }
        values.push(value);
    }
    Ok(values)
}

fn bounded<T: PartialOrd>(value: T, end: T) -> Result<T, String> {
    if value < end { Ok(value) } else { Err("it is too large".to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_as_people_write_them() {
        assert_eq!(count("20k"), Ok(20_000));
        assert_eq!(count("1.5M"), Ok(1_500_000));
        assert_eq!(bytes("256"), Ok(256));
        assert_eq!(bytes("4KiB"), Ok(4_096));
        assert_eq!(duration("60s"), Ok(Duration::from_secs(60)));
        assert_eq!(duration("1500ms"), Ok(Duration::from_millis(1_500)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        assert_eq!(duration("3"), Ok(Duration::from_secs(3)));
        assert_eq!(rate("20k/s"), Ok(20_000.0));
        assert_eq!(fraction("0.1%"), Ok(0.001));
        for text in ["", "k", "1x", "-1", "1e99", "NaN"] {
            count(text).unwrap_err();
        }
        rate("0").unwrap_err();
        fraction("2").unwrap_err();
        assert_eq!(values("64, 1KiB", true), Ok(vec![64, 1_024]));
        for list in ["", "1,,2", "1,000", "5,5"] {
            values(list, false).unwrap_err();
        }
    }
}
