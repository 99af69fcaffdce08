//! The lines of a text file, with any line ends. They take bounded memory.

use std::io::{self, BufRead, BufReader, Read};

use input::TextReader;

/// The most bytes of a row: the largest pair, with six bytes for each of its own.
pub(crate) const ROW_BYTES_MAX: usize = 40 << 20;

/// The beginnings of files that are mistaken for text, each with its name and the way out.
const OTHER_KINDS: [(&[u8], &str); 11] = [
    (b"PK\x03\x04", "a workbook such as .xlsx, or a ZIP archive: save it as CSV, or unpack it"),
    (b"\xd0\xcf\x11\xe0", "an Excel workbook: save it as CSV"),
    (b"\x1f\x8b", "compressed with gzip: unpack it"),
    (b"\x28\xb5\x2f\xfd", "compressed with zstd: unpack it"),
    (b"\xfd7zXZ", "compressed with xz: unpack it"),
    (b"BZh9", "compressed with bzip2: unpack it"),
    (b"SQLite format", "a SQLite database: export its table as CSV"),
    (b"PAR1\x15", "in Parquet: convert it to CSV"),
    (b"%PDF-", "a PDF document: export its source as CSV"),
    (b"{\\rtf", "rich text (RTF): save it as plain text"),
    (b"<?xml", "XML: save it as CSV"),
];

/// The reason for which a file cannot be read.
#[derive(Debug)]
pub(crate) struct Flaw {
    pub(crate) line: u64,
    pub(crate) cause: String,
}

pub(crate) struct Lines<R> {
    source: TextReader<BufReader<R>>,
    /// The last piece of the source, and the length of its part that is read.
    piece: String,
    read_len: usize,
    /// The number of the last line that was read.
    pub(crate) number: u64,
    /// False if the file ends inside that line.
    pub(crate) is_terminated: bool,
    /// True if only a part of that line was read.
    is_cut: bool,
}

impl<R: Read> Lines<R> {
    pub(crate) fn new(source: R) -> Result<Lines<R>, Flaw> {
        let (mut source, flaw) = (BufReader::new(source), |cause| Flaw { line: 1, cause });
        let head = source.fill_buf().map_err(|error| flaw(error.to_string()))?;
        if let Some((_, kind)) = OTHER_KINDS.iter().find(|(start, _)| head.starts_with(start)) {
            return Err(flaw(format!("the file is {kind}")));
        }
        let source = TextReader::new(source);
        Ok(Lines { source, piece: String::new(), read_len: 0, number: 0, is_terminated: true, is_cut: false })
    }

    /// Returns the next line with its terminator, which the last line gets if it has none.
    pub(crate) fn read(&mut self) -> Result<Option<String>, Flaw> {
        let line = self.read_part()?;
        self.check_whole().map(|()| line)
    }

    /// Fails if the last line was read only in part.
    pub(crate) fn check_whole(&self) -> Result<(), Flaw> {
        let flaw =
            || Flaw { line: self.number, cause: "it is longer than any key with its value".to_owned() };
        if self.is_cut { Err(flaw()) } else { Ok(()) }
    }

    /// Reads like [`Lines::read`], but returns a line that is longer than any row in several parts.
    pub(crate) fn read_part(&mut self) -> Result<Option<String>, Flaw> {
        self.number += u64::from(!self.is_cut);
        let mut line = self.take_line().map_err(|error| {
            let is_of_encoding = error.kind() == io::ErrorKind::InvalidData;
            let advice = if is_of_encoding { ", with binary keys and values in base64" } else { "" };
            Flaw { line: self.number, cause: format!("{error}{advice}") }
        })?;
        // Windows' `copy` ends a file with Ctrl-Z.
        if line.is_empty() || line == "\x1a" {
            return Ok(None);
        }
        self.is_terminated = line.ends_with(['\r', '\n']);
        self.is_cut = line.len() >= ROW_BYTES_MAX && !self.is_terminated;
        line.extend((!self.is_terminated && !self.is_cut).then_some('\n'));
        Ok(Some(line))
    }

    fn take_line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        while line.len() < ROW_BYTES_MAX && !line.ends_with(['\r', '\n']) {
            let Some(rest) = self.rest()? else { break };
            let len = memchr::memchr2(b'\r', b'\n', rest.as_bytes()).map_or(rest.len(), |at| at + 1);
            line.push_str(&rest[..len]);
            self.read_len += len;
        }
        // An error here is one of the next line, which meets it again.
        if line.ends_with('\r') && matches!(self.rest(), Ok(Some(rest)) if rest.starts_with('\n')) {
            line.push('\n');
            self.read_len += 1;
        }
        Ok(line)
    }

    /// Returns some of the text that is not read yet; `None` at the end of the file.
    fn rest(&mut self) -> io::Result<Option<&str>> {
        while self.read_len == self.piece.len() {
            let Some(piece) = self.source.read()? else { return Ok(None) };
            (self.piece, self.read_len) = (piece, 0);
        }
        Ok(Some(&self.piece[self.read_len..]))
    }
}
