//! The values of the configuration: their ranges, and the kinds that no other part of the program has.

use std::time::Duration;

/// The least size that needs no unit. A smaller number, such as 96, is more likely meant as MiB than as bytes.
const BARE_BYTES_MIN: u64 = 1 << 20;

/// Parses a duration between `min_ms` and `max_ms` milliseconds.
pub(crate) fn duration(text: &str, min_ms: u64, max_ms: u64) -> Result<Duration, String> {
    let (duration, min, max) =
        (input::duration(text)?, Duration::from_millis(min_ms), Duration::from_millis(max_ms));
    if duration < min || duration > max {
        return Err(format!("it is {duration:?}, and must be between {min:?} and {max:?}"));
    }
    Ok(duration)
}

/// Parses a size between `min` and `max` bytes.
pub(crate) fn size(text: &str, min: u64, max: u64) -> Result<u64, String> {
    let bytes = input::size(text)?;
    if (1..BARE_BYTES_MIN).contains(&bytes) && !text.contains(char::is_alphabetic) {
        return Err(format!("so small a size needs a unit, such as {0}B or {0}MiB", text.trim()));
    }
    if bytes < min || bytes > max {
        return Err(format!("it is {bytes} bytes, and must be between {min} and {max}"));
    }
    Ok(bytes)
}

/// Parses a fixed region size, or the bounds of an automatic one.
pub(crate) fn split_bounds(text: &str) -> Result<(u64, u64), String> {
    let Some((least, most)) = text.split_once("..") else {
        return size(text, 0, 1 << 40).map(|bytes| (bytes, bytes));
    };
    let bytes_max = types::RegionSize::AUTO_BYTES_MAX;
    let least = size(least, 1, bytes_max).map_err(|reason| format!("its lower bound: {reason}"))?;
    Ok((least, size(most, least, bytes_max).map_err(|reason| format!("its upper bound: {reason}"))?))
}

/// Parses a number between `min` and `max`.
pub(crate) fn count(text: &str, min: usize, max: usize) -> Result<usize, String> {
    let number: usize = text.trim().parse().map_err(|_| "it is not a whole number".to_owned())?;
    if number < min || number > max {
        return Err(format!("it must be {min} to {max}"));
    }
    Ok(number)
}

/// Parses labels like `zone=a,host=b`, and sorts them by key.
pub(crate) fn labels(text: &str) -> Result<Vec<(String, String)>, String> {
    let mut labels = Vec::new();
    for label in input::items(text) {
        if label.contains(input::is_control) {
            return Err(format!("{label:?} has a control character"));
        }
        let pair = label.split_once('=').map(|(key, value)| (key.trim(), value.trim()));
        let pair = pair.filter(|(key, value)| !key.is_empty() && !value.is_empty());
        let (key, value) = pair.ok_or_else(|| format!("{label:?} is not key=value, such as zone=a"))?;
        if labels.iter().any(|(known, _)| known == key) {
            return Err(format!("{key:?} is named twice"));
        }
        labels.push((key.to_owned(), value.to_owned()));
    }
    labels.sort();
    Ok(labels)
}

/// Checks a list of log levels, each for the whole program or for one module: `warn,store=debug`. The filter would take any
/// other word for the name of a module, and silence all other modules.
pub(crate) fn log_filter(text: &str) -> Result<String, String> {
    const LEVELS: [&str; 6] = ["error", "warn", "info", "debug", "trace", "off"];
    let directives = Vec::from_iter(text.split(',').map(str::trim));
    for &directive in &directives {
        let level = directive.rsplit_once('=').map_or(directive, |(_, level)| level);
        if !LEVELS.contains(&level.to_lowercase().as_str()) {
            return Err(format!("{level:?} is not a level; there are {}", LEVELS.join(", ")));
        }
    }
    let filter = directives.join(",");
    telemetry::LogFilter::check(&filter).map_err(|error| error.to_string())?;
    Ok(filter)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_size_is_fixed_or_has_ascending_bounds() {
        assert_eq!(split_bounds("0B"), Ok((0, 0)));
        assert_eq!(split_bounds("1.5MiB .. 2GiB"), Ok((3 << 19, 2 << 30)));
        for (text, bound) in
            [("0B..1GiB", "lower"), ("..1GiB", "lower"), ("2MiB..1MiB", "upper"), ("1GiB..4GiB", "upper")]
        {
            assert!(split_bounds(text).is_err_and(|reason| reason.contains(bound)), "{text}");
        }
    }

    #[test]
    fn a_label_has_one_value() {
        assert_eq!(labels("zone = a"), Ok(vec![("zone".to_owned(), "a".to_owned())]));
        for text in ["zone", "zone=", "=a", "zone=a,zone=b", "zone=a\x1b[31m", "zone=a\nb", "z\u{202e}=a"] {
            assert!(labels(text).is_err(), "{text}");
        }
    }

    #[test]
    fn durations_and_sizes_stay_in_range() {
        assert_eq!(duration("1s", 0, 1_000), Ok(Duration::from_secs(1)));
        assert!(duration("1.0001s", 0, 1_000).is_err());
        assert_eq!(size("1048576", 0, 1 << 20), Ok(1 << 20));
        assert!(size("64MiB", 0, 1 << 20).is_err());
        assert!(size("64MB", 64 << 20, 1 << 40).is_err_and(|reason| reason.contains("it is 64000000 bytes")));
    }

    #[test]
    fn a_small_size_needs_a_unit() {
        assert_eq!(["0", "96B", "96k"].map(|text| size(text, 0, 1 << 40)), [0, 96, 96_000].map(Ok));
        assert!(size("96", 0, 1 << 40).is_err_and(|reason| reason.contains("96MiB")));
    }

    #[test]
    fn a_log_filter_names_levels_that_exist() {
        for right in ["info", "WARN", "warn,store=debug", "info, store::apply=off"] {
            assert_eq!(log_filter(right), Ok(right.replace(' ', "")));
        }
        for wrong in ["verbose", "store", "info,store=all", ""] {
            assert!(log_filter(wrong).is_err_and(|reason| reason.contains("error, warn, info")), "{wrong}");
        }
    }
}
