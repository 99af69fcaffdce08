//! The files of `key export` and `key import` (docs/manual/keys.md). Both forms have the same fields.

mod csv;
mod fields;
mod foreign;
mod jsonl;
#[cfg(test)]
mod tests;

use std::io::{self, Read, Write};

use client::Pair;
use types::{
    StoredPair, WallTime,
    size::{KEY_BYTES_MAX, value_bytes_max},
};

use self::{
    csv::{CsvReader, Header},
    jsonl::JsonReader,
};
use crate::{
    Moment,
    lines::{Flaw, Lines},
    units,
};

/// The most lines above the header.
const PREAMBLE_LINES_MAX: usize = 100;

/// The last millisecond that RFC 3339 can write. A later expiry is exported as this one.
pub(super) const EXPIRY_MAX: u64 = 253_402_300_799_999;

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

/// One key of a file. It has an expiry, or a time to live, or neither.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) pair: StoredPair,
    ttl_seconds: u64,
}

/// The texts of a row, in the order of [`fields::NAMES`].
type Fields = [Option<String>; 5];

pub(super) struct RowReader<R> {
    lines: Lines<R>,
    parser: Parser,
    /// The number of lines with text above the header, or above the first object.
    pub(super) skipped_count: u64,
    /// The number of rows so far, and the first line of the last one.
    pub(super) count: u64,
    pub(super) line: u64,
}

enum Parser {
    Csv(Box<CsvReader>),
    Json(JsonReader),
}

pub(super) struct RowWriter<W> {
    format: Format,
    sink: W,
    has_begun: bool,
}

impl<R: Read> RowReader<R> {
    /// Begins to read at the first header or object, as far as `format` allows either.
    pub(super) fn new(source: R, format: Option<Format>) -> Result<RowReader<R>, Flaw> {
        let (mut lines, mut above) = (Lines::new(source)?, Vec::<(u64, String)>::new());
        let parser = loop {
            let Some(text) = lines.read_part()?.filter(|_| above.len() < PREAMBLE_LINES_MAX) else {
                let Some((line, text)) = above.first() else {
                    break Parser::Json(JsonReader::new(String::new()));
                };
                return Err(Flaw { line: *line, cause: no_beginning(text, format).to_owned() });
            };
            let line = lines.number;
            if format != Some(Format::Csv) && jsonl::begins(&text) {
                break Parser::Json(JsonReader::new(text));
            }
            lines.check_whole()?;
            if text.split_whitespace().eq(["KEY", "VALUE"]) && text.contains("  ") && !text.contains('\t') {
                let cause =
                    "it begins a table, whose cells have no exact ends: use CSV, or `sheaf key export`";
                return Err(Flaw { line, cause: cause.to_owned() });
            }
            match Header::parse(&text).filter(|_| format != Some(Format::Jsonl)) {
                Some(Ok(header)) => break Parser::Csv(Box::new(CsvReader::new(header))),
                Some(Err(cause)) if !is_comment(&text) => return Err(Flaw { line, cause }),
                _ if text.chars().all(|letter| is_blank(letter) || ",;|\"".contains(letter)) => {}
                Some(Err(_)) | None => above.push((line, text)),
            }
        };
        let is_data =
            |text: &str| !is_comment(text) && (csv::may_be_row(text) || text.trim_end().ends_with('}'));
        if let Some((line, _)) = above.iter().find(|(_, text)| is_data(text)) {
            let cause = format!(
                "it looks like data, which begins only in line {}: move it, or begin it with #",
                lines.number
            );
            return Err(Flaw { line: *line, cause });
        }
        Ok(RowReader { lines, parser, skipped_count: above.len() as u64, count: 0, line: 0 })
    }

    pub(super) fn read(&mut self) -> Result<Option<Row>, Flaw> {
        let read = match &mut self.parser {
            Parser::Csv(csv) => csv.read(&mut self.lines)?,
            Parser::Json(json) => json.read(&mut self.lines)?,
        };
        let Some((line, fields)) = read else { return Ok(None) };
        (self.count, self.line) = (self.count + 1, line);
        Row::of(fields).map(Some).map_err(|cause| Flaw { line, cause })
    }
}

impl<R: Read> Iterator for RowReader<R> {
    type Item = Result<Row, Flaw>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read().transpose()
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
        let [expires_at, ttl, encoding] =
            [&expires_at, &ttl, &encoding].map(|text| fields::filled(text.as_deref()));
        let decode = |name: &str, text: Option<String>| {
            let text = text.ok_or_else(|| format!("there is no {name}"))?;
            fields::decode(text, encoding).map_err(|cause| format!("the {name} {cause}"))
        };
        let (key, value) = (decode("key", key)?, decode("value", value)?);
        // An empty cell is mostly a mistake, so the empty key must stand as an export writes it.
        if key.is_empty() && encoding != Some("escaped") {
            return Err(
                "the key has 0 bytes: if you mean the empty key, set the encoding to escaped".to_owned()
            );
        } else if key.len() > KEY_BYTES_MAX {
            return Err(format!("the key has {} bytes, and may have at most {KEY_BYTES_MAX}", key.len()));
        }

        if expires_at.is_some() && ttl.is_some() {
            return Err("there are both expires_at and ttl: keep one".to_owned());
        }
        let expires = expires_at.map(fields::parse_expiry).transpose()?;
        let row = Row {
            pair: StoredPair { key, value, expires },
            ttl_seconds: ttl.map_or(Ok(0), fields::parse_ttl)?,
        };
        row.check(&row.pair.key, false).map(|()| row)
    }

    /// Returns the reason for which stores would refuse the row under this key, as a raw write or in a transaction.
    pub(super) fn check(&self, stored_key: &[u8], is_txn: bool) -> Result<(), String> {
        let bytes_max = value_bytes_max(stored_key);
        if self.pair.value.len() > bytes_max {
            Err(format!("with this key a value has at most {} bytes", units::count(bytes_max as u64)))
        } else if is_txn && (self.ttl_seconds > 0 || self.pair.expires.is_some()) {
            Err("the file has values that expire, and those of transactions cannot: remove `expires_at` and `ttl`".to_owned())
        } else {
            Ok(())
        }
    }

    /// Returns the write of the row; `None` if it has expired.
    pub(super) fn into_pair(self, now: WallTime) -> Option<Pair> {
        self.pair
            .into_pair(now)
            .map(|pair| Pair { ttl_seconds: pair.ttl_seconds.max(self.ttl_seconds), ..pair })
    }
}

fn no_beginning(first_line: &str, format: Option<Format>) -> &'static str {
    if first_line.starts_with('<') {
        "the file is HTML or XML: save it as CSV"
    } else if format == Some(Format::Jsonl) {
        "it is not a complete JSON object"
    } else {
        "no header names the columns key and value, between commas, semicolons, tabs or bars: begin the file with one"
    }
}

/// Returns whether a character is a space or an invisible mark.
fn is_blank(letter: char) -> bool {
    letter.is_whitespace()
        || matches!(letter, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

fn is_comment(line: &str) -> bool {
    ["#", "// ", "-- "].into_iter().any(|start| line.trim_start_matches(is_blank).starts_with(start))
}

fn expiry_text(pair: &StoredPair) -> Option<String> {
    pair.expires.map(|end| Moment(end.0.min(EXPIRY_MAX)).rfc3339())
}

fn quoted(text: &str) -> String {
    let start: String = text.chars().take(QUOTED_MAX).collect();
    format!("\"{}{}\"", input::escaped(&start), if start.len() < text.len() { "…" } else { "" })
}
