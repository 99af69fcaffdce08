//! CSV. A pair that is not plain text, or that a spreadsheet would run, is exported with the escapes of `sheaf key`.

use std::io::{self, Read, Write};

use csv_core::{ReadRecordResult, ReaderBuilder};
use types::StoredPair;

use super::{
    Fields, Flaw, NAMES, expiry_text,
    lines::{Lines, ROW_BYTES_MAX},
    place_of,
};
use crate::key_format::KeyFormat;

const DELIMITERS: [u8; 4] = *b",;\t|";

/// The characters with which a formula begins, also in their wide forms.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

/// The most cells of a row. A spreadsheet saves empty ones as far as any was ever used.
const CELLS_MAX: usize = 16_384;

pub(super) struct CsvReader {
    parser: csv_core::Reader,
    delimiter: u8,
    /// The end of each cell of a row.
    ends: Vec<usize>,
    /// The field of each column; `None` for one without a name.
    columns: Vec<Option<usize>>,
    /// True if the header has spaces around its names, so that those in rows may be padding too.
    is_padded: bool,
}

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
        row(["key", "value", "expires_at", "encoding"])?;
    }
    for pair in pairs {
        let expiry = expiry_text(pair).unwrap_or_default();
        if let (Some(key), Some(value)) = (plain(&pair.key), plain(&pair.value)) {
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

impl CsvReader {
    /// Reads the header. Its first delimiter is that of the file.
    pub(super) fn new(lines: &mut Lines<impl Read>) -> Result<CsvReader, Flaw> {
        let is_empty = |line: &String| line.trim().bytes().all(|byte| DELIMITERS.contains(&byte));
        // Excel's line `sep=;` says no more than the header does.
        let is_hint = |line: &String| line.trim().trim_matches('"').to_lowercase().starts_with("sep=");
        let header = loop {
            match lines.read_filled()? {
                Some(line) if is_empty(&line) || is_hint(&line) => {}
                line => {
                    break line.ok_or_else(|| Flaw { line: 1, cause: "there is no header".to_owned() })?;
                }
            }
        };
        let delimiter = header.bytes().find(|byte| DELIMITERS.contains(byte)).unwrap_or(b',');
        let parser = ReaderBuilder::new().delimiter(delimiter).build();
        let mut reader =
            CsvReader { parser, delimiter, ends: vec![0; CELLS_MAX], columns: Vec::new(), is_padded: false };
        let line = lines.number;
        let names = reader.cells(header, lines)?;
        reader.is_padded = names.iter().any(|name| name.trim() != name);
        reader.columns = columns_of(&names).map_err(|cause| Flaw { line, cause })?;
        Ok(reader)
    }

    /// Returns the fields of the next row that is not empty, with the number of its first line.
    pub(super) fn read(&mut self, lines: &mut Lines<impl Read>) -> Result<Option<(u64, Fields)>, Flaw> {
        while let Some(first) = lines.read_filled()? {
            let line = lines.number;
            let cells = self.cells(first, lines)?;
            if cells.iter().any(|cell| !cell.trim().is_empty()) {
                return self
                    .fields(cells)
                    .map(|fields| Some((line, fields)))
                    .map_err(|cause| Flaw { line, cause });
            }
        }
        Ok(None)
    }

    fn fields(&self, cells: Vec<String>) -> Result<Fields, String> {
        let mut fields = Fields::default();
        for (at, cell) in cells.into_iter().enumerate() {
            match self.columns.get(at).copied().flatten() {
                Some(place @ 0..2) if self.is_padded && cell.trim() != cell => {
                    return Err(format!(
                        "the spaces around the {} may be padding, as in the header: remove those",
                        NAMES[place]
                    ));
                }
                Some(place) => fields[place] = Some(cell),
                None if cell.trim().is_empty() => {}
                None => {
                    let delimiter = char::from(self.delimiter);
                    return Err(format!(
                        "cell {} has no name in the header: put a value with {delimiter:?} in quotes",
                        at + 1
                    ));
                }
            }
        }
        Ok(fields)
    }

    /// Returns the cells of the row that begins with the line `text`. A quoted cell may go on in further lines.
    fn cells(&mut self, mut text: String, lines: &mut Lines<impl Read>) -> Result<Vec<String>, Flaw> {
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
        let starts = [0].into_iter().chain(self.ends.iter().copied());
        let cells: Vec<_> = starts
            .zip(&self.ends[..count])
            .map(|(start, end)| String::from_utf8_lossy(&bytes[start..*end]).into_owned())
            .collect();
        if !self.spells(&text, &cells) {
            return Err(flaw(
                "a quote or a carriage return is out of place: quote the whole cell, and double each quote in it",
            ));
        }
        Ok(cells)
    }

    /// Returns whether a row is exactly these cells. The parser never fails: it would read `"a" b` as `a b`.
    fn spells(&self, text: &str, cells: &[String]) -> bool {
        let behind = |rest: &'_ str, cell: &String| -> Option<usize> {
            let quoted = rest.starts_with('"').then(|| format!("\"{}\"", cell.replace('"', "\"\"")));
            let spelling = quoted.as_ref().unwrap_or(cell);
            rest.starts_with(spelling).then_some(spelling.len())
        };
        let rest = cells.iter().try_fold(text, |rest, cell| {
            let rest = &rest[behind(rest, cell)?..];
            Some(rest.strip_prefix(char::from(self.delimiter)).unwrap_or(rest))
        });
        rest.is_some_and(|rest| rest.trim_matches(['\r', '\n']).is_empty())
    }
}

fn columns_of(names: &[String]) -> Result<Vec<Option<usize>>, String> {
    let places: Vec<_> =
        names.iter().map(|name| (!name.trim().is_empty()).then(|| place_of(name)).transpose()).collect();
    let count = |place| places.iter().filter(|found| **found == Ok(Some(place))).count();
    if count(0) == 0 || count(1) == 0 {
        return Err(
            "this is no header that names the columns key and value: begin the file with one".to_owned()
        );
    }
    if let Some(place) = (0..NAMES.len()).find(|place| count(*place) > 1) {
        return Err(format!("the header has {} twice", NAMES[place]));
    }
    places
        .into_iter()
        .collect::<Result<_, _>>()
        .map_err(|cause| format!("the column {cause}: remove or rename it"))
}
