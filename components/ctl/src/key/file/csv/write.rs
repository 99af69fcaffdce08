//! The export of CSV. A pair that is not plain text, or that a spreadsheet would run, is exported with the escapes of `sheaf key`.

use std::io::{self, Write};

use types::StoredPair;

use super::EXPORT_HEADER;
use crate::{key::file::expiry_text, key_format::KeyFormat};

/// The characters with which a formula begins, also in their wide forms.
const FORMULA_STARTS: [char; 8] = ['=', '+', '-', '@', '＝', '＋', '－', '＠'];

pub(crate) fn write(sink: &mut impl Write, has_header: bool, pairs: &[StoredPair]) -> io::Result<()> {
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
