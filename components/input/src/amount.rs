//! Durations, sizes and counts.

use std::time::Duration;

use fundu::{CustomDurationParser, CustomTimeUnit, Multiplier, TimeUnit};
use parse_size::{ByteSuffix, Config};

const TIME_UNITS: [CustomTimeUnit<'static>; 9] = [
    CustomTimeUnit::with_default(TimeUnit::NanoSecond, &["ns"]),
    CustomTimeUnit::with_default(TimeUnit::MicroSecond, &["us", "µs", "μs"]),
    CustomTimeUnit::with_default(TimeUnit::MilliSecond, &["ms", "msec", "millisecond", "milliseconds"]),
    CustomTimeUnit::with_default(TimeUnit::Second, &["s", "sec", "secs", "second", "seconds"]),
    CustomTimeUnit::with_default(TimeUnit::Minute, &["m", "min", "mins", "minute", "minutes"]),
    CustomTimeUnit::with_default(TimeUnit::Hour, &["h", "hr", "hrs", "hour", "hours"]),
    CustomTimeUnit::with_default(TimeUnit::Day, &["d", "day", "days"]),
    CustomTimeUnit::with_default(TimeUnit::Week, &["w", "week", "weeks"]),
    CustomTimeUnit::new(TimeUnit::Day, &["y", "year", "years"], Some(Multiplier(365, 0))),
];

/// The longest duration: messages carry milliseconds in 64 bits.
const DURATION_MAX: Duration = Duration::from_millis(u64::MAX);

/// The digits of the largest number. The parser of sizes may overflow while it rounds further ones.
const DIGITS_MAX: usize = 20;

/// Parses a duration like `600ms`, `1.5s`, `90 min` or `1h30m`. Only zero needs no unit.
pub fn duration(text: &str) -> Result<Duration, String> {
    let text = amount(text)?;
    if text.split(|letter: char| !letter.is_alphabetic()).any(|unit| unit == "M") {
        return Err("M may mean minutes or months: write min, or the number of days with d".to_owned());
    }
    let parse = |default_unit| {
        let parser = CustomDurationParser::builder()
            .time_units(&TIME_UNITS)
            .default_unit(default_unit)
            .allow_time_unit_delimiter()
            .disable_infinity()
            .parse_multiple(None)
            .build();
        match parser.parse(&text.to_lowercase()) {
            Ok(parsed) => Duration::try_from(parsed).map_err(|_| "it is negative"),
            Err(_) => Err("it is not a number with a unit such as ms, s, min, h or d"),
        }
    };
    // The library gives every bare number a default unit. A result that depends on it is a guess, as for `1h30`.
    match (parse(TimeUnit::Second)?, parse(TimeUnit::Minute)?) {
        (duration, other) if duration != other => {
            Err("a number in it has no unit, such as ms, s, min, h or d".to_owned())
        }
        (duration, _) if duration > DURATION_MAX => Err("it is too long".to_owned()),
        (duration, _) => Ok(duration),
    }
}

/// Gives a bare number the unit of seconds, for the few flags that take one as a [`duration`].
#[must_use]
pub fn in_seconds(text: &str) -> String {
    let text = text.trim();
    if text.parse::<f64>().is_ok() { format!("{text}s") } else { text.to_owned() }
}

/// Parses a number of bytes like `256`, `1GB` (powers of 1,000) or `1.5 GiB` and `1Gi` (powers of 1,024), in any case.
pub fn size(text: &str) -> Result<u64, String> {
    scaled(text, &Config::new(), "it is not a number with a unit such as B, kB, MB, GB, KiB, MiB or GiB")
}

/// Parses a count like `500`, `20k` or `1.5M`.
pub fn count(text: &str) -> Result<u64, String> {
    scaled(
        text,
        &Config::new().with_byte_suffix(ByteSuffix::Deny),
        "it is not a number such as 500, 20k or 1.5M",
    )
}

fn scaled(text: &str, parser: &Config, malformed: &str) -> Result<u64, String> {
    let text = amount(text)?;
    // The library skips all spaces, and would read `1 5GB` as `15GB`.
    if text.split(' ').skip(1).any(|word| !word.starts_with(char::is_alphabetic)) {
        return Err("it has a space within its number".to_owned());
    }
    if text.matches(|digit: char| digit.is_ascii_digit()).count() > DIGITS_MAX {
        return Err("it has too many digits".to_owned());
    }
    match parser.parse_size(if text.starts_with('.') { format!("0{text}") } else { text }) {
        Ok(number) => Ok(number),
        Err(parse_size::Error::PosOverflow) => Err("it is too large".to_owned()),
        Err(_) => Err(malformed.to_owned()),
    }
}

/// Returns an amount with plain, single spaces and without its sign. Names the faults that all kinds of amounts share.
fn amount(text: &str) -> Result<String, &'static str> {
    let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let text = text.strip_prefix('+').unwrap_or(&text);
    if text.is_empty() {
        Err("it is empty")
    } else if text.starts_with('-') {
        Err("it is negative")
    } else if !text.strip_prefix('.').unwrap_or(text).starts_with(|digit: char| digit.is_ascii_digit()) {
        Err("it does not begin with a number")
    } else if text.contains(',') {
        Err("it has a comma: write a fraction as 1.5, and a thousand as 1000")
    } else {
        Ok(text.to_owned())
    }
}
