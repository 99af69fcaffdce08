//! The time of `backup restore --at`, as people type it, and the times that a repository covers.
//!
//! A wrong guess would restore the wrong hour. So a text with two meanings is refused, and the error names both.

use std::time::Duration;

use backup::Window;
use jiff::{
    Timestamp, Zoned,
    civil::{DateTime, Time},
    fmt::{rfc2822, temporal::Pieces},
    tz::{AmbiguousOffset, TimeZone},
};
use serde_json::{Value, json};
use types::WallTime;

use crate::moment::{Moment, fixed_offset};

const FORMS: &str = "write a time like \"2026-12-31 14:05:09\", with UTC, +01:00 or Europe/Berlin behind it unless it is local; or \"10m ago\"; or latest";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum At {
    Latest,
    Time(WallTime),
    /// It needs no clock, and separates the changes of one millisecond.
    Timestamp(client::Timestamp),
}

impl At {
    fn of_millis(millis: u64) -> At {
        At::Time(WallTime(millis))
    }
}

pub(super) fn parse(text: &str) -> Result<At, String> {
    let now = Zoned::now();
    // A machine that names no zone, such as a container, has UTC.
    let has_no_zone = now.time_zone().is_unknown() && std::env::var_os("TZ").is_none();
    parse_at(text, &if has_no_zone { now.with_time_zone(TimeZone::UTC) } else { now })
}

/// Returns a time in the local zone, with its offset. [`parse`] reads it again.
pub(super) fn exact(time: WallTime) -> String {
    Moment(time.0).local().strftime("%Y-%m-%d %H:%M:%S%.3f %:z").to_string()
}

pub(super) fn window_lines(windows: &[Window]) -> impl Iterator<Item = String> {
    windows
        .iter()
        .map(|it| format!("Any time from {} to {} can be restored with --at.", exact(it.from), exact(it.to)))
}

pub(super) fn spans_json(spans: impl Iterator<Item = (WallTime, WallTime)>) -> Value {
    spans.map(|(from, to)| json!({ "from": Moment(from.0), "to": Moment(to.0) })).collect()
}

fn parse_at(text: &str, now: &Zoned) -> Result<At, String> {
    // Copied text may have other spaces, and a minus sign.
    let text = Vec::from_iter(text.split_whitespace()).join(" ").replace('\u{2212}', "-");
    let lower = text.to_lowercase();
    let instant = if lower == "latest" {
        return Ok(At::Latest);
    } else if let Some(age) = lower.strip_suffix("ago").or_else(|| lower.strip_prefix('-')) {
        let age: Duration = input::duration(age.trim())?;
        now.timestamp().checked_sub(age).map_err(|error| error.to_string())?
    } else if let Ok(number) = text.trim_start_matches('@').parse::<u64>() {
        // Seconds or milliseconds since 1970, or a timestamp of the cluster.
        return match number.checked_ilog10() {
            Some(9) => Ok(At::of_millis(number * 1_000)),
            Some(12) => Ok(At::of_millis(number)),
            Some(17) => Ok(At::Timestamp(client::Timestamp(number))),
            Some(_) | None => Err(FORMS.to_owned()),
        };
    } else {
        absolute(&text, now)?
    };
    instant.as_millisecond().try_into().map(At::of_millis).map_err(|_| "it is before 1970".to_owned())
}

fn absolute(text: &str, now: &Zoned) -> Result<Timestamp, String> {
    if let Ok(instant) = text.parse::<Timestamp>() {
        return Ok(instant);
    }
    if let Some(time) = civil(text, now) {
        return in_zone(time, now.time_zone());
    }
    // The output of `date`.
    if let [_, month, day, clock, name, year] = Vec::from_iter(text.split(' '))[..]
        && let Ok(time) = DateTime::strptime("%Y %b %d %T", [year, month, day, clock].join(" "))
    {
        return in_zone(time, &zone(name)?);
    }
    let (rest, name) = text.rsplit_once(' ').or_else(|| Some((text.strip_suffix('Z')?, "Z"))).ok_or(FORMS)?;
    if civil(rest, now).is_none() {
        // A mail's date, or Go's form, which has an abbreviation behind the offset.
        let has_offset =
            |text: &str| text.rsplit(' ').next().is_some_and(|word| word.starts_with(['+', '-']));
        return match rfc2822::parse(text) {
            Ok(zoned) if has_offset(text) || name == "GMT" => Ok(zoned.timestamp()),
            Ok(_) | Err(_) if has_offset(rest) && name.chars().all(char::is_uppercase) => absolute(rest, now),
            Ok(_) | Err(_) => Err(FORMS.to_owned()),
        };
    }
    let zone = zone(name)?;
    in_zone(civil(rest, &now.with_time_zone(zone.clone())).ok_or(FORMS)?, &zone)
}

/// Reads a date with a time of day, and without a zone. A time alone is today's.
fn civil(text: &str, now: &Zoned) -> Option<DateTime> {
    let clock = |text: &str| {
        ["%H:%M:%S%.f", "%H:%M", "%I:%M:%S %p", "%I:%M %p", "%I %p"]
            .iter()
            .find_map(|form| Time::strptime(form, text).ok())
    };
    if let Some(time) = clock(text) {
        return Some(now.date().to_datetime(time));
    }
    if let Ok(pieces) = Pieces::parse(text) {
        let is_bare = pieces.offset().is_none() && pieces.time_zone_annotation().is_none();
        return pieces.time().filter(|_| is_bare).map(|time| pieces.date().to_datetime(time));
    }
    let (day, time) = text.split_once(' ')?;
    let date = match day.to_lowercase().as_str() {
        "today" => now.date(),
        "yesterday" => now.date().yesterday().ok()?,
        // Only with the year first is the order of day and month certain.
        day => jiff::civil::Date::strptime("%Y-%m-%d", day.trim_end_matches(',').replace('/', "-"))
            .ok()
            .filter(|it| it.year() >= 1970)?,
    };
    Some(date.to_datetime(clock(time)?))
}

fn zone(name: &str) -> Result<TimeZone, String> {
    if let Some(offset) = fixed_offset(name) {
        Ok(TimeZone::fixed(offset))
    } else if name.contains('/') {
        TimeZone::get(name).map_err(|_| {
            format!("this machine does not know the zone {name:?}: write its offset, like +01:00")
        })
    } else if name.contains(['+', '-']) {
        Err(format!("{name:?} is not an offset like +01:00"))
    } else {
        Err(format!(
            "the zone {name:?} is ambiguous or unknown: write UTC, an offset like -06:00, or a place like America/Chicago"
        ))
    }
}

fn in_zone(time: DateTime, zone: &TimeZone) -> Result<Timestamp, String> {
    if zone.is_unknown() {
        return Err("this machine does not know the zone in TZ: correct it, or write UTC or an offset like +01:00 behind the time".to_owned());
    }
    let name = zone.iana_name().unwrap_or("the local zone");
    match zone.to_ambiguous_timestamp(time).offset() {
        AmbiguousOffset::Unambiguous { offset } => {
            offset.to_timestamp(time).map_err(|error| error.to_string())
        }
        AmbiguousOffset::Fold { before, after } => {
            Err(format!("{time} occurs twice in {name}: write {before} or {after} as its zone"))
        }
        AmbiguousOffset::Gap { before, after } => {
            Err(format!("the clocks of {name} skip {time}: write {before} or {after} as its zone"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<At, String> {
        let now: Timestamp = "2026-12-31T13:15:00Z".parse().unwrap();
        parse_at(text, &now.to_zoned(TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap()))
    }

    #[test]
    fn all_spellings_mean_the_same_time() {
        let time = WallTime(1_798_722_300_000);
        let spellings = "2026-12-31 14:05:00|2026-12-31T14:05| 2026-12-31\u{a0} 14:05:00.000\r\n|2026/12/31 2:05 PM|14:05|today 14:05:00|\
            2026-12-31T13:05:00Z|20261231T130500Z|2026-12-31 13:05 utc|13:05 GMT|2026-12-31 18:35:00 +05:30|2026-12-31 08:05:00-05|\
            2026-12-31 08:05 \u{2212}0500|2026-12-31 15:05 UTC+2|2026-12-31 07:05:00 -0600 CST|Thu, 31 Dec 2026 13:05:00 GMT|10m ago|\
            13:05:00Z|2:05pm|Thu Dec 31 13:05:00 UTC 2026|10 minutes ago|-10m|@1798722300|1798722300000";
        for text in spellings.split('|').chain([&*exact(time)]) {
            assert_eq!(read(text), Ok(At::of_millis(time.0)), "{text}");
        }
        assert_eq!(read("471524258611200007"), Ok(At::Timestamp(client::Timestamp(471_524_258_611_200_007))));
        assert_eq!(read("2pm"), Ok(At::of_millis(time.0 - 300_000)));
    }

    #[test]
    fn a_text_with_two_meanings_is_refused() {
        for (text, cause) in [
            ("2026-10-25 02:30", "occurs twice in the local zone: write +02 or +01"),
            ("2026-03-29 02:30", "skip"),
            ("2026-12-31 14:05 CST", "\"CST\" is ambiguous"),
            ("2026-12-31 14:05 Mars/Olympus", "does not know"),
            ("01/02/2026 14:05", FORMS),
            ("01/02/26 14:05", FORMS),
            ("2026-12-31", FORMS),
            ("20261231", FORMS),
            ("", FORMS),
        ] {
            assert!(read(text).is_err_and(|error| error.contains(cause)), "{text}: {:?}", read(text));
        }
    }
}
