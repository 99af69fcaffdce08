//! CSV: the header, and the cells of rows. [`sense`] says whether they are what the author has meant.

mod sense;

use std::io::{self, Read, Write};

use csv_core::{ReadRecordResult, ReaderBuilder};
use memchr::{memchr, memchr_iter};
use types::StoredPair;

use super::{
    Fields, Flaw, expiry_text,
    fields::{KEY, NAMES, VALUE, place_of},
    is_blank,
};
use crate::{
    key_format::KeyFormat,
    lines::{Lines, ROW_BYTES_MAX},
};

const DELIMITERS: [u8; 4] = *b",;\t|";

const EXPORT_HEADER: [&str; 4] = ["key", "value", "expires_at", "encoding"];

/// The most cells of a row. A spreadsheet saves empty ones as far as any was ever used.
const CELLS_MAX: usize = 16_384;

/// The characters with which a formula begins, also in their wide forms.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

pub(super) struct CsvReader {
    parser: csv_core::Reader,
    /// The end of each cell of a row.
    ends: Vec<usize>,
    header: Header,
    /// The number of cells in the last row of data.
    last_width: Option<usize>,
    /// True after an empty value in quotes.
    has_quoted_empty: bool,
    /// The line of the first empty value without quotes.
    bare_empty_line: Option<u64>,
}

pub(super) struct Header {
    delimiter: u8,
    /// The field of each column; `None` for one without a name.
    columns: Vec<Option<usize>>,
    is_quoted: bool,
    /// True if it has the names that `key export` writes.
    is_export: bool,
    terminator: String,
}

struct Cell {
    text: String,
    is_quoted: bool,
}

impl Header {
    /// Returns `None` unless a line names the columns key and value.
    pub(super) fn parse(line: &str) -> Option<Result<Header, String>> {
        let (line, terminator) = line.split_at(line.trim_end_matches(['\r', '\n']).len());
        DELIMITERS.into_iter().find_map(|delimiter| {
            let names: Vec<_> = line.splitn(CELLS_MAX, char::from(delimiter)).collect();
            let is_named = |name: &str| !name.chars().all(|letter| is_blank(letter) || letter == '"');
            let places: Vec<_> = names
                .iter()
                .map(|name| is_named(name).then(|| place_of(name.trim_matches('"'))).transpose())
                .collect();
            let count = |place| places.iter().filter(|found| **found == Ok(Some(place))).count();
            if count(KEY) == 0 || count(VALUE) == 0 {
                return None;
            }
            if let Some(place) = (0..NAMES.len()).find(|place| count(*place) > 1) {
                return Some(Err(format!("the header has {} twice", NAMES[place])));
            }
            let columns: Result<_, _> = places.into_iter().collect();
            let (is_quoted, is_export) = (line.contains('"'), delimiter == b',' && names == EXPORT_HEADER);
            let header = columns.map(|columns| Header {
                delimiter,
                columns,
                is_quoted,
                is_export,
                terminator: terminator.to_owned(),
            });
            Some(header.map_err(|cause| format!("the column {cause}: remove or rename it")))
        })
    }
}

/// Returns whether a line above the header may be a row, as in a file that was sorted. A title is one cell, prose, or a label.
pub(super) fn may_be_row(line: &str) -> bool {
    let is_filled = |cell: &&str| !cell.is_empty() && !cell.starts_with(' ') && !cell.ends_with(':');
    DELIMITERS.into_iter().any(|delimiter| {
        let mut reader = csv::ReaderBuilder::new().delimiter(delimiter).from_reader(line.as_bytes());
        reader.headers().is_ok_and(|cells| cells.iter().filter(is_filled).count() > 1)
    })
}

impl CsvReader {
    pub(super) fn new(header: Header) -> CsvReader {
        let (mut parser, mut ends) =
            (ReaderBuilder::new().delimiter(header.delimiter).build(), vec![0; CELLS_MAX]);
        // The parser drops a byte order mark from its first input, where it would be a part of a key.
        parser.read_record(b"\n", &mut [0], &mut ends);
        CsvReader { parser, ends, header, last_width: None, has_quoted_empty: false, bare_empty_line: None }
    }

    /// Returns the fields of the next row of data, with the number of its first line.
    pub(super) fn read(&mut self, lines: &mut Lines<impl Read>) -> Result<Option<(u64, Fields)>, Flaw> {
        while let Some(first) = lines.read()? {
            if first.chars().all(is_blank) {
                continue;
            }
            let line = lines.number;
            let cells = self.bare_cells(&first).map_or_else(|| self.cells(first, lines), Ok)?;
            if let Some(fields) =
                self.fields(cells, line, lines.is_terminated).map_err(|cause| Flaw { line, cause })?
            {
                return Ok(Some((line, fields)));
            }
        }
        Ok(None)
    }

    /// Returns the cells of a line that has no quotes, and so needs no parser. That would take a third of an import's time.
    fn bare_cells(&self, line: &str) -> Option<Vec<Cell>> {
        let row = line.strip_suffix('\n').filter(|row| memchr(b'"', row.as_bytes()).is_none())?;
        let row = row.strip_suffix('\r').unwrap_or(row);
        let ends = memchr_iter(self.header.delimiter, row.as_bytes()).chain([row.len()]);
        let cells = Vec::from_iter(ends.take(CELLS_MAX).scan(0, |start, end| {
            Some(Cell { text: row[std::mem::replace(start, end + 1)..end].to_owned(), is_quoted: false })
        }));
        (cells.len() < CELLS_MAX).then_some(cells)
    }

    /// Returns the cells of the row that begins with the line `text`. A quoted cell may go on in further lines.
    fn cells(&mut self, mut text: String, lines: &mut Lines<impl Read>) -> Result<Vec<Cell>, Flaw> {
        let line = lines.number;
        let flaw = |cause: &str| Flaw { line, cause: cause.to_owned() };
        let (mut bytes, mut read_len, mut bytes_len, mut count) = (Vec::new(), 0, 0, 0);
        loop {
            bytes.resize(text.len() + 1, 0);
            let (result, read, written, ended) = self.parser.read_record(
                &text.as_bytes()[read_len..],
                &mut bytes[bytes_len..],
                &mut self.ends[count..],
            );
            (read_len, bytes_len, count) = (read_len + read, bytes_len + written, count + ended);
            match result {
                ReadRecordResult::Record | ReadRecordResult::End => break,
                ReadRecordResult::OutputFull | ReadRecordResult::OutputEndsFull => {
                    return Err(flaw("the row has too many cells"));
                }
                ReadRecordResult::InputEmpty => {
                    let more = lines.read()?.filter(|more| text.len() + more.len() < ROW_BYTES_MAX);
                    text += &more.ok_or_else(|| flaw("a quote opens a cell, and none closes it"))?;
                }
            }
        }
        if text.ends_with('\r') && self.header.terminator != "\r" {
            return Err(flaw("a carriage return is out of place: end all lines alike, or quote its cell"));
        }
        let starts = [0].into_iter().chain(self.ends.iter().copied());
        let texts = starts
            .zip(&self.ends[..count])
            .map(|(start, end)| str::from_utf8(&bytes[start..*end]).expect("cells end at ASCII").to_owned());
        self.spelled(&text, texts)
            .ok_or_else(|| flaw("a quote is out of place: quote the whole cell, and double each quote in it"))
    }

    /// Returns the cells, if a row is exactly these texts. The parser never fails: it would read `"a" b` as `a b`.
    fn spelled(&self, mut row: &str, texts: impl Iterator<Item = String>) -> Option<Vec<Cell>> {
        let mut cells = Vec::new();
        for text in texts {
            let quoted = row.starts_with('"').then(|| format!("\"{}\"", text.replace('"', "\"\"")));
            row = row.strip_prefix(quoted.as_ref().unwrap_or(&text))?;
            row = row.strip_prefix(char::from(self.header.delimiter)).unwrap_or(row);
            cells.push(Cell { text, is_quoted: quoted.is_some() });
        }
        row.trim_matches(['\r', '\n']).is_empty().then_some(cells)
    }
}

/// Exports pairs. One that is not plain text, or that a spreadsheet would run, gets the escapes of `sheaf key`.
pub(super) fn write(sink: &mut impl Write, has_header: bool, pairs: &[StoredPair]) -> io::Result<()> {
    let mut writer = csv::Writer::from_writer(sink);
    // The library's error would hide the kind of the sink's.
    let mut row = |cells: [&str; 4]| {
        writer.write_record(cells).map_err(|error| {
            let kind =
                if let csv::ErrorKind::Io(own) = error.kind() { own.kind() } else { io::ErrorKind::Other };
            io::Error::new(kind, error)
        })
    };
    if has_header {
        row(EXPORT_HEADER)?;
    }
    for pair in pairs {
        let expiry = expiry_text(pair).unwrap_or_default();
        if let (Some(key), Some(value)) = (plain(&pair.key), plain(&pair.value))
            && !key.is_empty()
        {
            row([key, value, &expiry, ""])?;
        } else {
            let [key, value] = [&pair.key, &pair.value].map(|bytes| defused(&KeyFormat::Text.show(bytes)));
            row([&key, &value, &expiry, "escaped"])?;
        }
    }
    writer.flush()
}

fn plain(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes).ok().filter(|text| !text.contains(input::is_control) && defused(text) == *text)
}

/// Escapes the start of a formula, also behind a semicolon, where many spreadsheets begin a cell. It also escapes spaces at the
/// ends, which editors drop.
fn defused(text: &str) -> String {
    let (mut result, mut is_cell_start) = (String::with_capacity(text.len()), true);
    for (at, letter) in text.char_indices() {
        let is_end = at == 0 || at + letter.len_utf8() == text.len();
        if (is_cell_start && FORMULA_STARTS.contains(&letter)) || (is_end && letter.is_whitespace()) {
            result.extend(letter.to_string().bytes().map(|byte| format!(r"\x{byte:02x}")));
        } else {
            result.push(letter);
        }
        is_cell_start = letter == ';' || (is_cell_start && (letter.is_whitespace() || letter == '"'));
    }
    result
}
