//! Sizes and times for people.

use std::time::{Duration, SystemTime};

const UNITS: [(&str, u64); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("s", 1_000), ("ms", 1)];

/// Returns the present in milliseconds since 1970.
pub(crate) fn now_millis() -> u64 {
    let passed = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(passed.as_millis()).unwrap_or(u64::MAX)
}

/// Returns a time in its largest unit, rounded down, such as `5 min`.
pub(crate) fn about(duration: Duration) -> String {
    let millis = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let (name, unit) = UNITS.iter().find(|(_, unit)| millis >= *unit).unwrap_or(&("s", 1_000));
    format!("{} {name}", millis / unit)
}

/// Returns a time so that [`input::duration`] reads the same again.
pub(crate) fn exactly(duration: Duration) -> String {
    let millis = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let (name, unit) = UNITS.iter().find(|(_, unit)| millis > 0 && millis % unit == 0).unwrap_or(&("s", 1));
    format!("{}{name}", millis / unit)
}

/// Returns a size with two or three digits, such as `7.5 MiB`.
pub fn size(bytes: u64) -> String {
    let mut value = bytes as f64;
    let mut unit = "B";
    for next in ["KiB", "MiB", "GiB", "TiB", "PiB"] {
        if value < 1_000.0 {
            break;
        }
        value /= 1_024.0;
        unit = next;
    }
    if unit == "B" || value >= 9.95 { format!("{value:.0} {unit}") } else { format!("{value:.1} {unit}") }
}

/// Returns a number with commas between thousands.
pub fn count(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Returns a number per second, with a decimal place only if it is small.
#[expect(clippy::cast_possible_truncation, reason = "rates are rounded, and far below 2^53")]
pub(crate) fn rate(per_second: f64) -> String {
    if per_second > 0.0 && per_second < 9.95 {
        format!("{per_second:.1}")
    } else {
        count(per_second.round() as u64)
    }
}

/// Returns a number with its noun: `1 region`, `2 keys`, `2 entries`.
pub fn counted(number: u64, noun: &str) -> String {
    match noun.strip_suffix('y').filter(|stem| !stem.ends_with(['a', 'e', 'o', 'u'])) {
        _ if number == 1 => format!("1 {noun}"),
        Some(stem) => format!("{} {stem}ies", count(number)),
        None => format!("{} {noun}s", count(number)),
    }
}

/// Returns the form of "to have" for this number of things.
pub(crate) fn have(number: u64) -> &'static str {
    if number == 1 { "has" } else { "have" }
}

/// Marks a figure that comes from the estimates of regions' sizes.
pub(crate) fn estimated(figure: &str) -> String {
    format!("~{figure}")
}

/// Returns ids as a sentence names them: `1, 2 and 4`.
pub(crate) fn listed(ids: &[u64]) -> String {
    let texts: Vec<String> = ids.iter().map(ToString::to_string).collect();
    match texts.split_last() {
        Some((last, rest)) if !rest.is_empty() => format!("{} and {last}", rest.join(", ")),
        Some((last, _)) => last.clone(),
        None => "none".to_owned(),
    }
}

/// Returns a latency in milliseconds, such as `0.4 ms` or `25 ms`.
pub(crate) fn latency(seconds: f64) -> String {
    format!("{:.*} ms", usize::from(seconds < 0.01), seconds * 1_000.0)
}

/// Returns stores as a sentence names them: `store 1`, `stores 1 and 2`.
pub(crate) fn stores(ids: &[u64]) -> String {
    format!("store{} {}", if ids.len() == 1 { "" } else { "s" }, listed(ids))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_and_written() {
        for (text, millis) in
            [("500ms", 500), ("30s", 30_000), ("5min", 300_000), ("1h", 3_600_000), ("2d", 172_800_000)]
        {
            let duration = Duration::from_millis(millis);
            assert_eq!(input::duration(text), Ok(duration));
            assert_eq!(exactly(duration), text);
        }
        assert_eq!(about(Duration::from_secs(150)), "2 min");
        assert_eq!(about(Duration::ZERO), "0 s");
        assert_eq!(exactly(Duration::ZERO), "0s");
    }

    #[test]
    fn numbers_are_short() {
        assert_eq!(
            [0, 999, 1_000, 7_864_320, 75_161_927_680].map(size),
            ["0 B", "999 B", "1.0 KiB", "7.5 MiB", "70 GiB"]
        );
        assert_eq!([0, 999, 1_000, 1_234_567].map(count), ["0", "999", "1,000", "1,234,567"]);
        assert_eq!(
            [(1, "entry"), (2, "entry"), (1, "key"), (0, "key"), (1_000, "region")]
                .map(|(number, noun)| counted(number, noun)),
            ["1 entry", "2 entries", "1 key", "0 keys", "1,000 regions"]
        );
        assert_eq!(
            (listed(&[]), listed(&[3]), listed(&[1, 2, 4])),
            ("none".into(), "3".into(), "1, 2 and 4".into())
        );
    }
}
