//! The lines of a text file as people save it: in any form of Unicode and with any line ends. They take bounded memory.

use std::io::{self, BufRead, BufReader, Chain, Cursor, Read};

/// The most bytes of a row: the largest pair, with six bytes for each of its own.
pub(crate) const ROW_BYTES_MAX: usize = 40 << 20;

/// The bytes in which the form of a file shows.
const HEAD_BYTES: u64 = 16;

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
    source: BufReader<Chain<Cursor<Vec<u8>>, R>>,
    /// The bytes of a code unit: 1, 2 or 4.
    width: usize,
    is_big_endian: bool,
    /// The unit that followed a carriage return.
    ahead: Option<u32>,
    /// The number of the last line that was read.
    pub(crate) number: u64,
    /// False if the file ends inside that line.
    pub(crate) is_terminated: bool,
    /// True if only a part of that line was read.
    is_cut: bool,
}

impl<R: Read> Lines<R> {
    pub(crate) fn new(mut source: R) -> Result<Lines<R>, Flaw> {
        let (mut head, flaw) = (Vec::new(), |cause| Flaw { line: 1, cause });
        source.by_ref().take(HEAD_BYTES).read_to_end(&mut head).map_err(|error| flaw(error.to_string()))?;
        if let Some((_, kind)) = OTHER_KINDS.iter().find(|(start, _)| head.starts_with(start)) {
            return Err(flaw(format!("the file is {kind}")));
        }
        let (width, is_big_endian) = match head[..] {
            [0xff, 0xfe, 0, 0, ..] => (4, false),
            [0, 0, 0xfe, 0xff, ..] => (4, true),
            [0xff, 0xfe, ..] | [1..=255, 0, 1..=255, 0, ..] => (2, false),
            [0xfe, 0xff, ..] | [0, 1..=255, 0, 1..=255, ..] => (2, true),
            _ => (1, false),
        };
        let source = BufReader::new(Cursor::new(head).chain(source));
        Ok(Lines { source, width, is_big_endian, ahead: None, number: 0, is_terminated: true, is_cut: false })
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
        let is_first = self.number == 0;
        self.number += u64::from(!self.is_cut);
        let bytes = if self.width == 1 { self.read_narrow() } else { self.read_wide() };
        let flaw = |cause: &str| Flaw { line: self.number, cause: cause.to_owned() };
        let bytes = bytes.map_err(|error| flaw(&error.to_string()))?;
        self.is_cut = bytes.len() >= ROW_BYTES_MAX && !matches!(bytes.last(), Some(b'\r' | b'\n'));
        let not_text =
            "it is not in UTF-8: save the file as UTF-8, or give the row an encoding such as base64";
        let cause = if bytes.contains(&0) { "it is binary data, or UTF-16 inside UTF-8" } else { not_text };
        let mut line = String::from_utf8(bytes).map_err(|_| flaw(cause))?;
        if is_first {
            line.drain(..line.len() - line.trim_start_matches('\u{feff}').len());
        }
        // Windows' `copy` ends a file with Ctrl-Z.
        if line.is_empty() || line == "\x1a" {
            return Ok(None);
        }
        self.is_terminated = line.ends_with(['\r', '\n']);
        line.extend((!self.is_terminated && !self.is_cut).then_some('\n'));
        Ok(Some(line))
    }

    fn read_narrow(&mut self) -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        while line.len() < ROW_BYTES_MAX {
            let buffer = self.source.fill_buf()?;
            let len = match line.last() {
                Some(b'\n') => 0,
                Some(b'\r') => usize::from(buffer.starts_with(b"\n")),
                _ => buffer
                    .iter()
                    .position(|byte| matches!(byte, b'\r' | b'\n'))
                    .map_or(buffer.len(), |at| at + 1),
            };
            if len == 0 {
                break;
            }
            line.extend_from_slice(&buffer[..len]);
            self.source.consume(len);
        }
        // A part of a line ends with a whole character.
        if line.len() >= ROW_BYTES_MAX {
            for _ in 1..char::MAX.len_utf8() {
                let Some(&byte @ 0x80..0xc0) = self.source.fill_buf()?.first() else { break };
                line.push(byte);
                self.source.consume(1);
            }
        }
        Ok(line)
    }

    /// Returns a line of UTF-16 or UTF-32 in UTF-8.
    fn read_wide(&mut self) -> io::Result<Vec<u8>> {
        let mut line = String::new();
        while line.len() < ROW_BYTES_MAX
            && !line.ends_with('\n')
            && let Some(unit) = self.read_unit()?
        {
            if line.ends_with('\r') && unit != u32::from('\n') {
                self.ahead = Some(unit);
                break;
            }
            let letter = match char::from_u32(unit) {
                None if self.width == 2 => {
                    let pair = [unit].into_iter().chain(self.read_unit()?).flat_map(u16::try_from);
                    char::decode_utf16(pair).next().and_then(Result::ok)
                }
                letter => letter,
            };
            line.push(letter.ok_or_else(|| io::Error::other("it has an incomplete character"))?);
        }
        Ok(line.into_bytes())
    }

    fn read_unit(&mut self) -> io::Result<Option<u32>> {
        if self.ahead.is_some() || self.source.fill_buf()?.is_empty() {
            return Ok(self.ahead.take());
        }
        let mut bytes = [0; 4];
        self.source
            .read_exact(&mut bytes[..self.width])
            .map_err(|error| io::Error::other(format!("it is truncated inside a character: {error}")))?;
        if self.is_big_endian {
            bytes[..self.width].reverse();
        }
        Ok(Some(u32::from_le_bytes(bytes)))
    }
}
