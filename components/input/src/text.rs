//! The text of a file that a user gives us: UTF-8, or UTF-16 with a byte order mark.
//!
//! Nothing is guessed or replaced, because a wrong character would become a wrong key or value.

use std::io::{self, BufRead};

use encoding_rs::{Decoder, DecoderResult, UTF_8};

const OTHER_ENCODING: &str =
    "its encoding is neither UTF-8 nor UTF-16 with a byte order mark: save the file as UTF-8";

/// The text of a stream, in pieces of whole characters and without its byte order mark.
pub struct TextReader<R> {
    source: R,
    decoder: Decoder,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// Only empty lines have come.
    Start,
    FirstLine,
    LaterLines,
    Malformed,
    Ended,
}

impl<R: BufRead> TextReader<R> {
    pub fn new(source: R) -> TextReader<R> {
        TextReader { source, decoder: UTF_8.new_decoder(), stage: Stage::Start }
    }

    /// Returns the next piece, which may be empty. All text before a malformed byte comes before the error, whose kind is
    /// [`io::ErrorKind::InvalidData`].
    pub fn read(&mut self) -> io::Result<Option<String>> {
        match self.stage {
            Stage::Start | Stage::FirstLine | Stage::LaterLines => {}
            Stage::Malformed => return Err(io::Error::new(io::ErrorKind::InvalidData, OTHER_ENCODING)),
            Stage::Ended => return Ok(None),
        }
        let bytes = self.source.fill_buf()?;
        let len_max = self.decoder.max_utf8_buffer_length_without_replacement(bytes.len());
        let (mut piece, is_last) =
            (String::with_capacity(len_max.ok_or(io::ErrorKind::OutOfMemory)?), bytes.is_empty());
        let (result, len) = self.decoder.decode_to_string_without_replacement(bytes, &mut piece, is_last);
        self.source.consume(len);

        // UTF-32, and UTF-16 without a mark, may decode as text full of zeros. Only later lines can have values with zeros.
        let mut first = 0;
        if self.stage == Stage::Start
            && let Some(at) = piece.find(|it| !matches!(it, '\r' | '\n'))
        {
            (first, self.stage) = (at, Stage::FirstLine);
        }
        if self.stage == Stage::FirstLine
            && let Some(at) = piece[first..].find(['\0', '\r', '\n']).map(|at| first + at)
        {
            self.stage = Stage::LaterLines;
            if piece[at..].starts_with('\0') {
                piece.truncate(at);
                self.stage = Stage::Malformed;
            }
        }
        if matches!(result, DecoderResult::Malformed(..)) {
            self.stage = Stage::Malformed;
        } else if is_last && self.stage != Stage::Malformed {
            self.stage = Stage::Ended;
        }
        Ok(Some(piece))
    }
}

/// Returns the text of a whole file. An error names the line.
pub fn text(bytes: &[u8]) -> io::Result<String> {
    let (mut reader, mut text) = (TextReader::new(bytes), String::new());
    loop {
        match reader.read() {
            Ok(Some(piece)) => text.push_str(&piece),
            Ok(None) => return Ok(text),
            Err(error) => {
                return Err(io::Error::new(
                    error.kind(),
                    format!("line {}: {error}", text.split('\n').count()),
                ));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "key\r\ngrün\0 😀\n";

    fn utf16(text: &str, bytes_of: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes_of).collect()
    }

    fn utf32(text: &str, bytes_of: fn(u32) -> [u8; 4]) -> Vec<u8> {
        text.chars().map(u32::from).flat_map(bytes_of).collect()
    }

    #[test]
    fn utf8_and_marked_utf16_give_the_same_text_in_pieces_of_any_size() {
        let marked = format!("\u{feff}{TEXT}");
        for file in
            [TEXT.into(), utf16(&marked, u16::to_le_bytes), utf16(&marked, u16::to_be_bytes), marked.into()]
        {
            assert_eq!(text(&file).unwrap(), TEXT);
            let mut reader = TextReader::new(io::BufReader::with_capacity(1, &file[..]));
            assert_eq!(String::from_iter(std::iter::from_fn(|| reader.read().unwrap())), TEXT);
        }
    }

    #[test]
    fn any_other_encoding_is_refused_with_its_line() {
        let (plain, marked) = ("a,b\n", "\u{feff}a,b\n");
        for (file, line) in [
            (b"key\ngr\xfcn\n".to_vec(), 2),
            (b"a\n\n\xc3".to_vec(), 3),
            (b"\xff\xfea\0\n\0\x3d\xd8a\0".to_vec(), 2),
            (b"\xff\xfea\0b".to_vec(), 1),
            (utf16(plain, u16::to_le_bytes), 1),
            (utf16(plain, u16::to_be_bytes), 1),
            (utf16("\na,b\n", u16::to_le_bytes), 2),
            (utf32(plain, u32::to_le_bytes), 1),
            (utf32(marked, u32::to_le_bytes), 1),
            (utf32(marked, u32::to_be_bytes), 1),
        ] {
            assert_eq!(
                text(&file).unwrap_err().to_string(),
                format!("line {line}: {OTHER_ENCODING}"),
                "{file:?}"
            );
        }
    }
}
