//! The lines of a text file as people save it, with their numbers and in bounded memory.

use std::io::{BufRead, BufReader, Chain, Cursor, Read};

use super::Flaw;

/// The bytes in which the form of a file shows.
const HEAD_BYTES: u64 = 64 << 10;

/// The most bytes of a row: the largest pair, with six bytes for each of its own.
pub(super) const ROW_BYTES_MAX: usize = 40 << 20;

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

pub(super) struct Lines<R> {
    source: BufReader<Chain<Cursor<Vec<u8>>, R>>,
    first_byte: Option<u8>,
    /// A line feed, or the carriage return of old Macs.
    terminator: u8,
    /// The number of the last line that was read.
    pub(super) number: u64,
}

impl<R: Read> Lines<R> {
    pub(super) fn new(mut source: R) -> Result<Lines<R>, Flaw> {
        let mut head = Vec::new();
        source
            .by_ref()
            .take(HEAD_BYTES)
            .read_to_end(&mut head)
            .map_err(|error| Flaw { line: 1, cause: error.to_string() })?;
        if head.starts_with(b"\xff\xfe")
            || head.starts_with(b"\xfe\xff")
            || head.iter().take(2).any(|byte| *byte == 0)
        {
            return Err(Flaw { line: 1, cause: "the file is in UTF-16: save it as UTF-8".to_owned() });
        }
        if head.starts_with(BYTE_ORDER_MARK) {
            head.drain(..BYTE_ORDER_MARK.len());
        }
        let terminator = if head.contains(&b'\r') && !head.contains(&b'\n') { b'\r' } else { b'\n' };
        let first_byte = head.trim_ascii_start().first().copied();
        Ok(Lines {
            source: BufReader::new(Cursor::new(head).chain(source)),
            first_byte,
            terminator,
            number: 0,
        })
    }

    /// Returns the first byte of the file that is no white space.
    pub(super) fn first_byte(&self) -> Option<u8> {
        self.first_byte
    }

    /// Returns the next line with its terminator, which the last line gets if it has none.
    pub(super) fn read(&mut self) -> Result<Option<String>, Flaw> {
        self.number += 1;
        let (mut line, number) = (Vec::new(), self.number);
        let flaw = |cause: String| Flaw { line: number, cause };
        let mut limited = self.source.by_ref().take(ROW_BYTES_MAX as u64);
        match limited.read_until(self.terminator, &mut line).map_err(|error| flaw(error.to_string()))? {
            0 => return Ok(None),
            ROW_BYTES_MAX => return Err(flaw("it is longer than any key with its value".to_owned())),
            _ if line.last() != Some(&self.terminator) => line.push(self.terminator),
            _ => {}
        }
        let not_text = |_| {
            flaw(
                "it is not in UTF-8: save the file as UTF-8, or give the row an encoding such as base64"
                    .to_owned(),
            )
        };
        String::from_utf8(line).map(Some).map_err(not_text)
    }

    /// Returns the next line that is not blank.
    pub(super) fn read_filled(&mut self) -> Result<Option<String>, Flaw> {
        loop {
            match self.read()? {
                Some(line) if line.trim().is_empty() => {}
                line => return Ok(line),
            }
        }
    }
}
