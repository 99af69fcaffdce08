//! The sense of a row: it is data, plainly none, or refused because it may be either. Quotes say that a cell is meant as it is.

use memchr::{memchr, memchr_iter};

use super::{Cell, CsvReader};
use crate::key::file::{
    Fields,
    fields::{ENCODING, KEY, NAMES, NULLS, VALUE, filled, find_place, is_hex_behind, is_of_database},
    is_blank, is_comment, quoted,
};

/// The labels of a spreadsheet's last row.
const TOTALS: [&str; 4] = ["Total", "TOTAL", "Grand Total", "Sum"];

/// The quotes of other programs and of word processors, the formula that keeps a number as text, and the bytes of Python and SQL.
const OTHER_QUOTES: [(&str, &str); 8] =
    [("'", "'"), ("“", "”"), ("„", "“"), ("‘", "’"), ("=\"", "\""), ("b'", "'"), ("X'", "'"), ("x'", "'")];

/// The characters behind a backslash in the forms with tabs that PostgreSQL, MySQL and jq write.
const TAB_ESCAPES: [char; 8] = ['\\', 'n', 'r', 't', 'b', 'f', 'v', '0'];

impl CsvReader {
    /// Returns `None` for a row that is no data.
    pub(super) fn fields(
        &mut self,
        cells: Vec<Cell>,
        line: u64,
        is_terminated: bool,
    ) -> Result<Option<Fields>, String> {
        let is_exported = self.is_exported(&cells);
        if !is_exported && !self.is_data(&cells)? {
            return Ok(None);
        }
        if !is_exported {
            self.check_notation(&cells, line)?;
        }
        let (mut fields, width) = (Fields::default(), cells.len());
        for (at, cell) in cells.into_iter().enumerate() {
            match self.header.columns.get(at).copied().flatten() {
                Some(place @ (KEY | VALUE)) if let Some(doubt) = cell.doubt(is_exported) => {
                    return Err(format!(
                        "the {} {} {doubt}: correct it, or put it in quotes",
                        NAMES[place],
                        quoted(&cell.text)
                    ));
                }
                Some(place) => fields[place] = Some(cell.text),
                None if cell.is_empty() => {}
                // Data frames number their rows in a first column without a name.
                None if at == 0 && cell.text.parse::<u64>().is_ok() => {}
                None if at == 0 => {
                    return Err("the first column has no name: name it, or remove it".to_owned());
                }
                None => {
                    return Err(format!(
                        "cell {} has no name in the header: {}",
                        at + 1,
                        self.quoting_advice()
                    ));
                }
            }
        }
        self.check_width(&fields, width, is_terminated)?;
        self.last_width = Some(width);
        Ok(Some(fields))
    }

    /// Returns whether `key export` may have written a row. It quotes only where the grammar needs it.
    fn is_exported(&self, cells: &[Cell]) -> bool {
        let [key, _, expiry, encoding] = cells else { return false };
        self.header.is_export
            && self.header.terminator == "\n"
            && (!key.is_empty() || encoding.text == "escaped")
            && !key.text.starts_with(['-', '='])
            && (expiry.text.is_empty() || expiry.text.ends_with('Z'))
            && ["", "escaped"].contains(&&*encoding.text)
    }

    fn is_data(&self, cells: &[Cell]) -> Result<bool, String> {
        let filled = || cells.iter().filter(|cell| !cell.is_empty());
        let Some(first) = filled().next() else { return Ok(false) };
        let is_named = |place| filled().any(|cell| find_place(&cell.text) == Some(place));
        // From the end, because a long value is no name at first sight.
        let is_header =
            filled().rev().all(|cell| find_place(&cell.text).is_some()) && is_named(KEY) && is_named(VALUE);
        let is_same =
            || cells.iter().map(|cell| find_place(&cell.text)).eq(self.header.columns.iter().copied());
        let is_rule = filled().all(|cell| cell.text.chars().all(|letter| "-=+: ─┼".contains(letter)))
            && first.text.len() > 2;
        let doubt = match () {
            // No expiry or encoding has the name of its column.
            () if is_header && filled().count() > 2 && is_same() => return Ok(false),

            () if is_header && (self.header.is_quoted || !first.is_quoted) => "a second header",
            () if first.is_quoted => return Ok(true),
            () if cells.len() == 1 && is_footer(&first.text) => return Ok(false),
            // Behind a row, such a line may be the rest of its value.
            () if cells.len() == 1 && self.last_width.is_none() && (is_rule || is_comment(&first.text)) => {
                return Ok(false);
            }
            () if TOTALS.contains(&&*first.text) => "the sum of a table",
            () if is_rule => "the rule of a table",
            () if is_comment(&first.text) || is_footer(&first.text) => "a comment",
            () => return Ok(true),
        };
        Err(format!("it may be {doubt}: remove it, or put only its cells in quotes"))
    }

    /// Refuses a row that may have a database's notation for bytes, or for a missing value.
    fn check_notation(&mut self, cells: &[Cell], line: u64) -> Result<(), String> {
        let cell = |place| cells.get(self.header.columns.iter().position(|it| *it == Some(place))?);
        let (Some(key), Some(value)) = (cell(KEY), cell(VALUE)) else { return Ok(()) };
        let delimiter = self.header.delimiter;
        let plain =
            || [key, value].into_iter().filter(|_| filled(cell(ENCODING).map(|it| &*it.text)).is_none());
        // Below a header in quotes every cell has them, so they say nothing. MySQL's shell writes tabs or bars.
        let may_be_bytes = |cell: &&Cell| match cell.is_quoted {
            true => self.header.is_quoted && is_of_database(&cell.text),
            false => b"\t|".contains(&delimiter) && is_hex_behind("0x", &cell.text),
        };
        if let Some(cell) = plain().find(may_be_bytes) {
            return Err(format!(
                "{} may be bytes as a database prints them: add a column encoding, such as hex or text",
                quoted(&cell.text)
            ));
        }
        if let Some(cell) = plain().find(|cell| cell.may_have_escapes(delimiter == b'\t')) {
            return Err(format!(
                "the backslash in {} may begin an escape: export CSV with a column encoding, such as hex, or put the cell in quotes",
                quoted(&cell.text)
            ));
        }
        // Database shells write tabs and bars without any quoting, so there a quote may be a part of the value.
        if b"\t|".contains(&delimiter)
            && !self.header.is_quoted
            && !key.is_quoted
            && value.has_needless_quotes()
        {
            return Err(
                "the quotes may be a part of the value: export CSV with commas, or quote the key too"
                    .to_owned(),
            );
        }
        if self.header.is_quoted && !value.is_quoted && ["", "NA"].contains(&&*value.text) {
            return Err(
                "a value without quotes may stand for a missing one: remove the row, or put it in quotes"
                    .to_owned(),
            );
        }
        if value.text.is_empty() && value.is_quoted {
            self.has_quoted_empty = true;
        } else if value.text.is_empty() {
            self.bare_empty_line.get_or_insert(line);
        }
        self.bare_empty_line.filter(|_| self.has_quoted_empty).map_or(Ok(()), |line| {
            Err(format!(
                "line {line} has no value, which beside \"\" stands for NULL: remove the row, or write \"\""
            ))
        })
    }

    /// Refuses a row that may be cut, or shifted by a delimiter in its value. Some programs end every row with a delimiter.
    fn check_width(&self, fields: &Fields, width: usize, is_terminated: bool) -> Result<(), String> {
        let (named, is_export) = (self.header.columns.len(), self.header.is_export);
        let is_filled = |field: &Option<String>| field.as_ref().is_some_and(|text| !text.trim().is_empty());
        let counts = || format!("it has {width} cells, and the header {named}");
        let is_uneven = self.last_width.is_some_and(|last| last != width);
        if width < named
            && (is_export || self.last_width > Some(width) || (!is_terminated && self.last_width.is_none()))
        {
            Err(format!("{}, so it may be truncated: complete it", counts()))
        } else if is_uneven {
            Err(format!(
                "it has {width} cells, unlike the rows above: give all rows the cells of the header, and {}",
                self.quoting_advice()
            ))
        } else if width > named && fields[VALUE + 1..].iter().any(is_filled) {
            Err(format!("{}: {}", counts(), self.quoting_advice()))
        } else if is_export
            && !is_terminated
            && !is_filled(&fields[ENCODING])
            && fields.iter().flatten().any(|text| text.contains('\\'))
        {
            Err("the file may be truncated before the encoding: complete the line, and end it".to_owned())
        } else {
            Ok(())
        }
    }

    fn quoting_advice(&self) -> String {
        format!("put a value with {:?} in quotes", char::from(self.header.delimiter))
    }
}

impl Cell {
    /// Returns the reason to think that a key or a value is not meant as it stands.
    fn doubt(&self, is_exported: bool) -> Option<&'static str> {
        let text = self.text.as_str();
        let is_enclosed =
            |(open, close): &(&str, &str)| text.strip_prefix(open).is_some_and(|rest| rest.ends_with(close));
        let has_unusual =
            |is_meant: fn(char) -> bool| input::unusual_characters(text).any(|(_, it)| is_meant(it));
        Some(match () {
            () if self.is_quoted => return None,
            () if text.trim() != text => "has a space at an end, which may be padding",
            () if has_unusual(|letter| letter.is_control() && letter != '\t') => "has a control character",
            () if is_exported => return None,
            () if text.trim_matches(is_blank) != text => "has an invisible mark at an end",
            () if has_unusual(|letter| letter == char::REPLACEMENT_CHARACTER) => {
                "has lost a character in a conversion"
            }
            () if NULLS.contains(&text) => "may stand for a missing one",
            () if is_error(text) => "is the error of a spreadsheet",
            () if memchr(b'+', text.as_bytes()).is_some()
                && (text.contains("E+") || text.contains("e+"))
                && text.replace(',', ".").parse::<f64>().is_ok() =>
            {
                "may be a number that a spreadsheet has rounded"
            }
            () if OTHER_QUOTES.iter().any(is_enclosed) => "has quotes that CSV does not know",
            () => return None,
        })
    }

    fn may_have_escapes(&self, is_between_tabs: bool) -> bool {
        let is_escape = |rest: &str| {
            let digits = rest.strip_prefix('x').and_then(|rest| rest.get(..2));
            digits.is_some_and(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()))
                || matches!(rest.as_bytes(), [b'0'..=b'3', b'0'..=b'7', b'0'..=b'7', ..])
                || (is_between_tabs && rest.starts_with(TAB_ESCAPES))
        };
        let mut rests = memchr_iter(b'\\', self.text.as_bytes()).map(|at| &self.text[at + 1..]);
        !self.is_quoted && (self.text == r"\x" || rests.any(is_escape))
    }

    fn has_needless_quotes(&self) -> bool {
        self.is_quoted
            && !self.text.is_empty()
            && !self.text.contains(['\t', '|', ',', ';', '"', '\\'])
            && Cell { text: self.text.clone(), is_quoted: false }.doubt(false).is_none()
    }

    fn is_empty(&self) -> bool {
        if self.is_quoted { self.text.is_empty() } else { self.text.trim().is_empty() }
    }
}

/// Returns whether a text is the count with which a database shell ends: `(2 rows)`, or `2 rows selected.`
fn is_footer(text: &str) -> bool {
    let text = text.trim_start_matches('(');
    let mut words = text.split([' ', '(', ')']);
    text.starts_with(|letter: char| letter.is_ascii_digit() || letter == '+')
        && words.next().is_some_and(|count| count.parse::<u64>().is_ok())
        && matches!(words.next(), Some("row" | "rows"))
}

/// Returns whether a text is what a spreadsheet saves in place of a result, in any language: `#N/A`, or `#REF!`.
fn is_error(text: &str) -> bool {
    let name = text.strip_prefix('#').and_then(|rest| rest.strip_suffix(['!', '?']));
    ["#N/A", "#N/D", "#NV"].contains(&text)
        || name.is_some_and(|name| name.len() > 2 && !name.contains(char::is_lowercase))
}
