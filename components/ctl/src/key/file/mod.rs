//! The files of `key export` and `key import` (docs/manual/keys.md). Both forms have the same fields.

mod csv;
mod jsonl;
mod lines;
#[cfg(test)]
mod tests;

use std::io::{self, Read, Write};

use base64::{Engine, engine::general_purpose::STANDARD};
use client::{Bytes, Pair};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};
use types::{StoredPair, WallTime};

use self::{csv::CsvReader, lines::Lines};
use super::{KEY_BYTES_MAX, PAIR_BYTES_MAX, single::parse_ttl};
use crate::{Moment, key_format::KeyFormat, units};

/// The names of the fields, in the order of [`Fields`].
const NAMES: [&str; 5] = ["key", "value", "expires_at", "ttl", "encoding"];

/// The last millisecond that RFC 3339 can write. A later expiry is exported as this one.
const EXPIRY_MAX: u64 = 253_402_300_799_999;

/// The most characters of a user's text that an error quotes.
const QUOTED_MAX: usize = 40;

/// The form of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    /// One JSON object on each line.
    Jsonl,
    /// A header, and one row for each key.
    Csv,
}

/// The reason for which a file cannot be imported.
#[derive(Debug)]
pub(super) struct Flaw {
    pub(super) line: u64,
    pub(super) cause: String,
}

/// One key of a file. It has an expiry, or a time to live, or neither.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) pair: StoredPair,
    ttl_seconds: u64,
}

/// The texts of a row, in the order of [`NAMES`].
type Fields = [Option<String>; 5];

pub(super) struct RowReader<R> {
    lines: Lines<R>,
    /// `None` for JSON Lines.
    csv: Option<Box<CsvReader>>,
}

pub(super) struct RowWriter<W> {
    format: Format,
    sink: W,
    has_begun: bool,
}

impl<R: Read> RowReader<R> {
    /// Begins to read, in the form that the first line shows unless one is given.
    pub(super) fn new(source: R, format: Option<Format>) -> Result<RowReader<R>, Flaw> {
        let mut lines = Lines::new(source)?;
        let shown = if lines.first_byte().is_none_or(|byte| b"{[".contains(&byte)) {
            Format::Jsonl
        } else {
            Format::Csv
        };
        let csv = (format.unwrap_or(shown) == Format::Csv).then(|| CsvReader::new(&mut lines)).transpose()?;
        Ok(RowReader { lines, csv: csv.map(Box::new) })
    }

    pub(super) fn read(&mut self) -> Result<Option<Row>, Flaw> {
        let read = match &mut self.csv {
            Some(csv) => csv.read(&mut self.lines)?,
            None => jsonl::read(&mut self.lines)?,
        };
        read.map(|(line, fields)| Row::of(fields).map_err(|cause| Flaw { line, cause })).transpose()
    }
}

impl<W: Write> RowWriter<W> {
    pub(super) fn new(format: Format, sink: W) -> RowWriter<W> {
        RowWriter { format, sink, has_begun: false }
    }

    pub(super) fn write(&mut self, pairs: &[StoredPair]) -> io::Result<()> {
        let is_first = !std::mem::replace(&mut self.has_begun, true);
        match self.format {
            Format::Jsonl => pairs.iter().try_for_each(|pair| jsonl::write(&mut self.sink, pair)),
            Format::Csv => csv::write(&mut self.sink, is_first, pairs),
        }
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.sink.flush()
    }
}

impl Row {
    fn of([key, value, expires_at, ttl, encoding]: Fields) -> Result<Row, String> {
        let [expires_at, ttl, encoding] = [expires_at, ttl, encoding]
            .map(|text| text.map(|text| text.trim().to_owned()).filter(|text| !text.is_empty()));
        let decode = |name: &str, text: Option<String>| {
            let text = text.ok_or_else(|| format!("there is no {name}"))?;
            decode(text, encoding.as_deref()).map_err(|cause| format!("the {name} {cause}"))
        };
        let (key, value) = (decode("key", key)?, decode("value", value)?);
        if !(1..=KEY_BYTES_MAX).contains(&key.len()) {
            return Err(format!("the key has {} bytes, and may have 1 to {KEY_BYTES_MAX}", key.len()));
        }
        if key.len() + value.len() > PAIR_BYTES_MAX {
            return Err(format!(
                "key and value have more than {} bytes",
                units::count(PAIR_BYTES_MAX as u64)
            ));
        }
        if expires_at.is_some() && ttl.is_some() {
            return Err("there are both expires_at and ttl: keep one".to_owned());
        }
        let ttl = ttl.map(|text| {
            parse_ttl(&input::in_seconds(&text)).map_err(|cause| format!("ttl is {}: {cause}", quoted(&text)))
        });
        let expires = expires_at.map(|text| parse_expiry(&text)).transpose()?;
        Ok(Row { pair: StoredPair { key, value, expires }, ttl_seconds: ttl.transpose()?.unwrap_or(0) })
    }

    /// Returns the write of the row; `None` if it has expired.
    pub(super) fn into_pair(self, now: WallTime) -> Option<Pair> {
        self.pair
            .into_pair(now)
            .map(|pair| Pair { ttl_seconds: pair.ttl_seconds.max(self.ttl_seconds), ..pair })
    }
}

/// Returns the place of a field. Case, and spaces or hyphens for underscores, make no difference.
fn place_of(name: &str) -> Result<usize, String> {
    let plain = name.trim().to_lowercase().replace([' ', '-'], "_");
    NAMES
        .iter()
        .position(|known| *known == plain)
        .ok_or_else(|| format!("{} is none of {}", quoted(name), NAMES.join(", ")))
}

fn decode(text: String, encoding: Option<&str>) -> Result<Bytes, String> {
    let bytes = match encoding.map(str::to_lowercase).as_deref() {
        None | Some("text") => Ok(text.into_bytes()),
        Some("escaped") => KeyFormat::Text
            .parse(&text)
            .map_err(|_| r"has a backslash that is neither \\ nor \xNN".to_owned()),
        Some("hex") => KeyFormat::Hex
            .parse(text.trim())
            .map_err(|_| "is no even number of hexadecimal digits".to_owned()),
        Some("base64") => STANDARD.decode(text.trim()).map_err(|error| format!("is no Base64: {error}")),
        Some(other) => Err(format!("has the encoding {}: write text, escaped, hex or base64", quoted(other))),
    };
    bytes.map(Bytes::from)
}

fn parse_expiry(text: &str) -> Result<WallTime, String> {
    let time = OffsetDateTime::parse(text, &Rfc3339).map_err(|_| {
        format!("expires_at is {}: write a time with its zone, such as 2030-01-31T12:00:00Z", quoted(text))
    })?;
    Ok(WallTime(u64::try_from(time.unix_timestamp_nanos() / 1_000_000).unwrap_or(0)))
}

fn expiry_text(pair: &StoredPair) -> Option<String> {
    pair.expires.map(|end| Moment(end.0.min(EXPIRY_MAX)).rfc3339())
}

fn quoted(text: &str) -> String {
    let start: String = text.chars().take(QUOTED_MAX).collect();
    format!("\"{}{}\"", input::escaped(&start), if start.len() < text.len() { "…" } else { "" })
}
