//! The five fields, in their usual spellings.

use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use client::Bytes;
use jiff::{
    civil::{Date, DateTime},
    fmt::{rfc2822, strtime::BrokenDownTime, temporal::Pieces},
    tz::Offset,
};
use types::WallTime;

use super::{is_blank, quoted};
use crate::{
    key::single,
    key_format::KeyFormat,
    moment::{EPOCH, Moment, fixed_offset},
};

/// The names of the fields, in the order of [`super::Fields`].
pub(super) const NAMES: [&str; 5] = ["key", "value", "expires_at", "ttl", "encoding"];
pub(super) const KEY: usize = 0;
pub(super) const VALUE: usize = 1;
pub(super) const EXPIRES_AT: usize = 2;
pub(super) const TTL: usize = 3;
pub(super) const ENCODING: usize = 4;

/// The texts that database shells print for a missing value.
pub(super) const NULLS: [&str; 5] = ["NULL", "<null>", r"\N", "(null)", "[NULL]"];

/// The most bytes of a name with its marks. It spares every long value a closer look.
const NAME_BYTES_MAX: usize = 40;

const YEAR_SECONDS: u64 = 365 * 86_400;

/// The Unix times of the years 2001 to 2100.
const UNIX_TIMES: std::ops::RangeInclusive<u64> = 1_000_000_001..=4_133_980_800;

pub(super) fn find_place(name: &str) -> Option<usize> {
    Some(match plain(Some(name.trim()).filter(|name| name.len() <= NAME_BYTES_MAX)?).as_str() {
        "key" | "keys" => KEY,
        "value" | "values" | "val" => VALUE,
        "expiresat" | "expireat" | "expireson" | "expires" | "expiry" | "expirydate" | "expirytime"
        | "expiration" | "expirationdate" | "expirationtime" => EXPIRES_AT,
        "ttl" | "ttls" | "ttlsec" | "ttlsecs" | "ttlseconds" | "timetolive" => TTL,
        "encoding" => ENCODING,
        _ => return None,
    })
}

pub(super) fn place_of(name: &str) -> Result<usize, String> {
    find_place(name).ok_or_else(|| format!("{} is not one of {}", quoted(name), NAMES.join(", ")))
}

/// Returns the text of an optional field, unless it stands for none.
pub(super) fn filled(text: Option<&str>) -> Option<&str> {
    let mut absent = NULLS.into_iter().chain(["", "none", "never", "infinity", "NA", "NaN", "NaT"]);
    Some(text?.trim_matches(is_blank)).filter(|text| !absent.any(|word| text.eq_ignore_ascii_case(word)))
}

pub(super) fn decode(text: String, encoding: Option<&str>) -> Result<Bytes, String> {
    // Databases break long Base64 into lines.
    let digits = || text.split_whitespace().collect::<String>();
    let no_base64 = |error| format!("is not valid Base64: {error}");
    let bytes = match encoding.map(plain).as_deref() {
        None | Some("text" | "utf8" | "ascii" | "plain" | "plaintext" | "string") => Ok(text.into_bytes()),
        Some("escaped") => KeyFormat::Text
            .parse(&text)
            .map_err(|_| r"has a backslash that is neither \\ nor \xNN".to_owned()),
        Some("hex" | "hexadecimal" | "base16") => {
            let digits = digits();
            let bare = ["0x", "0X", r"\x"].into_iter().find_map(|start| digits.strip_prefix(start));
            KeyFormat::Hex
                .parse(bare.unwrap_or(&digits))
                .map_err(|_| "is not an even number of hexadecimal digits".to_owned())
        }
        Some("base64" | "b64") => STANDARD.decode(digits()).map_err(no_base64),
        Some("base64url") => URL_SAFE_NO_PAD.decode(digits().trim_end_matches('=')).map_err(no_base64),
        Some(other) => Err(format!("has the encoding {}: write text, escaped, hex or base64", quoted(other))),
    };
    bytes.map(Bytes::from)
}

/// Returns seconds. A number that is more likely something else needs a unit.
pub(super) fn parse_ttl(text: &str) -> Result<u64, String> {
    let number = text.trim_end_matches(|letter: char| letter.is_alphabetic() || letter == ' ');
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let is_time = |seconds: u64| UNIX_TIMES.contains(&seconds) && !seconds.is_multiple_of(YEAR_SECONDS);
    let doubt = match whole.parse::<u64>() {
        Ok(1..1_000) if fraction.len() == 3 && fraction.parse::<u64>().is_ok() => {
            Some("its point may mark thousands: leave it out")
        }
        _ if text.parse::<f64>().is_err() => None,
        _ if text.contains(['e', 'E']) => Some("it may be rounded: write all digits"),
        Ok(seconds) if [1, 1_000, 1_000_000].iter().any(|unit| is_time(seconds / unit)) => {
            Some("it looks like a Unix time: write expires_at, or add the unit s")
        }
        Ok(_)
            if [8, 12, 14].contains(&whole.len())
                && whole.starts_with("20")
                && whole[..8].parse::<Date>().is_ok() =>
        {
            Some("it looks like a date: write expires_at, or add the unit s")
        }
        Ok(_) if whole.len() > 1 && whole.starts_with('0') => {
            Some("it may be the rest of a number in the value: quote that, or add the unit s")
        }
        Ok(_) if fraction.trim_end_matches('0').len() > 3 => {
            Some("a spreadsheet saves days like this: add a unit, such as s or d")
        }
        Ok(_) | Err(_) => None,
    };
    let duration = with_units(text).unwrap_or_else(|| input::in_seconds(text));
    let seconds = doubt.map_or_else(|| single::parse_ttl(&duration), |doubt| Err(doubt.to_owned()));
    seconds.map_err(|cause| format!("ttl is {}: {cause}", quoted(text)))
}

/// Returns an interval as databases print it, such as `01:30:00` or `2 days 01:30:00`, as a duration.
fn with_units(interval: &str) -> Option<String> {
    let (days, clock) = interval.rsplit_once(' ').unwrap_or(("", interval));
    let [hours, minutes, seconds] = clock.split(':').collect::<Vec<_>>()[..] else { return None };
    let is_sixtieth =
        |part: &str| part.split('.').next().is_some_and(|whole| whole.len() == 2 && whole < "60");
    (is_sixtieth(minutes) && is_sixtieth(seconds))
        .then(|| format!("{} {hours}h {minutes}min {seconds}s", days.trim_end_matches(',')))
}

/// Returns a Unix time as text. Its size shows its unit, from seconds to nanoseconds.
pub(super) fn unix_time(number: u64) -> Option<String> {
    let mut units = [1, 1_000, 1_000_000, 1_000_000_000].into_iter();
    let per_second = units.find(|per_second| UNIX_TIMES.contains(&(number / per_second)))?;
    Some(Moment(number / per_second * 1_000 + number % per_second * 1_000 / per_second).rfc3339())
}

pub(super) fn parse_expiry(text: &str) -> Result<WallTime, String> {
    let flaw = |advice| format!("expires_at is {}: {advice}", quoted(text));
    let time = with_offset(text)
        .map(|(time, offset)| time.duration_since(EPOCH) - offset.duration_since(Offset::UTC));
    // PowerShell's JSON.
    let of_dotnet = || text.strip_prefix("/Date(")?.strip_suffix(")/")?.parse().ok();
    let millis = time.map(|time| time.as_millis()).or_else(of_dotnet);
    let millis = millis.ok_or_else(|| flaw("write a time with its zone, such as 2030-01-31T12:00:00Z"))?;
    u64::try_from(millis)
        .ok()
        .filter(|millis| *millis > 0)
        .map(WallTime)
        .ok_or_else(|| flaw("if this means never, leave it empty"))
}

/// Parses a time of ISO 8601, of a mail, or of a database, such as `2030/01/31 12:00:00 +0100 CET`.
fn with_offset(text: &str) -> Option<(DateTime, Offset)> {
    if let Ok(pieces) = Pieces::parse(text) {
        return Some((pieces.date().to_datetime(pieces.time()?), pieces.to_numeric_offset()?));
    }
    if let Ok(zoned) = rfc2822::parse(text) {
        // The parser takes an abbreviation that it does not know for UTC.
        return Some((zoned.datetime(), text.split(' ').rev().take(2).find_map(fixed_offset)?));
    }
    let text = text.replace('/', "-");
    let forms = ["%Y-%m-%d %T%.f", "%Y-%m-%d %R", "%Y-%m-%dT%T%.f", "%Y-%m-%dT%R"];
    let (time, len) = forms.iter().find_map(|form| BrokenDownTime::parse_prefix(form, &text).ok())?;
    let zone = text[len..].trim_start();
    // The name behind an offset adds nothing.
    let has_name = |(offset, name): &(&str, &str)| offset.contains(['+', '-']) && !name.contains(' ');
    let offset = zone.split_once([' ', '[']).filter(has_name).map_or(zone, |(offset, _)| offset);
    // Only with the year first is the order of day and month certain.
    Some((time.to_datetime().ok().filter(|time| time.year() > 31)?, fixed_offset(offset)?))
}

/// Returns a name in lower case, without the marks that join or surround words.
fn plain(name: &str) -> String {
    name.to_lowercase().replace(|letter| is_blank(letter) || "_-.:()[]#\"'`".contains(letter), "")
}

/// Returns whether a text is a binary string as PostgreSQL prints it, or the JSON of MySQL.
pub(super) fn is_of_database(text: &str) -> bool {
    is_hex_behind(r"\x", text) || text.starts_with("base64:type")
}

pub(super) fn is_hex_behind(prefix: &str, text: &str) -> bool {
    let is_hex = |digits: &str| digits.len() >= 4 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
    text.strip_prefix(prefix).is_some_and(is_hex)
}
