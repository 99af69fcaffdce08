//! Keys and values as text that can be typed again.

use client::KeyRange;

use crate::{Code, Failure};

/// The form in which keys and values are read and printed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum KeyFormat {
    /// Text, with `\xNN` for bytes that cannot be printed and `\\` for a backslash.
    #[default]
    Text,
    /// Two hexadecimal digits for each byte.
    Hex,
}

/// The range of keys that a command is about.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct RangeArgs {
    /// Only keys with this prefix.
    #[arg(long, value_name = "KEY", conflicts_with_all = ["from", "to"])]
    prefix: Option<String>,
    /// The start key, inclusive. Default: the first key.
    #[arg(long, value_name = "KEY")]
    from: Option<String>,
    /// The end key, exclusive. Default: no upper bound.
    #[arg(long, value_name = "KEY")]
    to: Option<String>,
}

impl KeyFormat {
    /// Reads bytes from the text that an operator typed.
    pub(crate) fn parse(self, text: &str) -> Result<Vec<u8>, String> {
        match self {
            KeyFormat::Text => parse_text(text),
            KeyFormat::Hex => parse_hex(text),
        }
    }

    /// Writes bytes so that [`KeyFormat::parse`] reads the same again.
    pub(crate) fn show(self, bytes: &[u8]) -> String {
        match self {
            KeyFormat::Text => text_of(bytes),
            KeyFormat::Hex => hex_of(bytes),
        }
    }

    /// Returns the `encoding` with which `key import` reads what [`KeyFormat::show`] writes.
    pub(crate) fn encoding(self) -> &'static str {
        match self {
            KeyFormat::Text => "escaped",
            KeyFormat::Hex => "hex",
        }
    }

    /// Returns a key in this format, quoted for a shell.
    pub(crate) fn quote(self, key: &[u8]) -> String {
        shell_quoted(&self.show(key))
    }

    /// Returns the flags that name a range in this format, quoted for a shell. With `=`, a key may begin with a hyphen.
    pub(crate) fn flags_of(self, range: &KeyRange) -> String {
        let flag = |name: &str, key: &[u8]| format!("--{name}={}", self.quote(key));
        let mut flags = vec![flag("from", &range.start_key)];
        flags.extend((!range.end_key.is_empty()).then(|| flag("to", &range.end_key)));
        flags.extend((self == KeyFormat::Hex).then(|| "--key-format hex".to_owned()));
        flags.join(" ")
    }
}

/// Returns a text as one word for a shell.
pub(crate) fn shell_quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Returns a word as a shell takes it, in quotes only if it needs them.
#[must_use]
pub fn shell_word(word: &str) -> String {
    let is_plain =
        !word.is_empty() && word.chars().all(|it| it.is_alphanumeric() || "%+,-./:=_".contains(it));
    if is_plain { word.to_owned() } else { shell_quoted(word) }
}

impl RangeArgs {
    pub(crate) fn prefix(&self) -> Option<&str> {
        self.prefix.as_deref()
    }

    /// Returns the range; all keys, if nothing was named.
    pub(crate) fn range(&self, format: KeyFormat) -> Result<KeyRange, String> {
        let parse = |text: &Option<String>| format.parse(text.as_deref().unwrap_or_default());
        if self.prefix.is_some() {
            return Ok(KeyRange::with_prefix(&parse(&self.prefix)?));
        }
        Ok(KeyRange::new(parse(&self.from)?, parse(&self.to)?))
    }

    pub(crate) fn has_empty_bound(&self) -> bool {
        [&self.prefix, &self.from, &self.to].into_iter().flatten().any(String::is_empty)
    }

    /// Returns the range, unless no key can lie in it.
    pub(crate) fn filled(&self, format: KeyFormat) -> crate::Result<KeyRange> {
        let range = self.range(format).map_err(|reason| Failure::new(Code::Usage, reason))?;
        if range.is_empty() { Err(Failure::new(Code::Usage, "--from is not before --to")) } else { Ok(range) }
    }
}

fn parse_text(text: &str) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text;
    while let Some((plain, escape)) = rest.split_once('\\') {
        bytes.extend_from_slice(plain.as_bytes());
        if let Some(behind) = escape.strip_prefix('\\') {
            bytes.push(b'\\');
            rest = behind;
            continue;
        }
        let digits = escape.strip_prefix('x').and_then(|escape| escape.get(..2));
        let byte = digits.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        bytes.push(byte.ok_or_else(|| format!(r"in {text:?} a backslash is neither \\ nor \xNN"))?);
        rest = &escape[3..];
    }
    bytes.extend_from_slice(rest.as_bytes());
    Ok(bytes)
}

fn text_of(bytes: &[u8]) -> String {
    // A fold has no branch, so the compiler tests many bytes at once.
    if bytes.iter().fold(true, |is_plain, byte| is_plain & matches!(byte, b' '..=b'[' | b']'..=b'~')) {
        return String::from_utf8(bytes.to_vec()).expect("it is ASCII");
    }
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text += &input::escaped(&chunk.valid().replace('\\', r"\\"));
        text.extend(chunk.invalid().iter().map(|byte| format!(r"\x{byte:02x}")));
    }
    text
}

fn parse_hex(text: &str) -> Result<Vec<u8>, String> {
    let malformed = || format!("{text:?} is not an even number of hexadecimal digits");
    if !text.len().is_multiple_of(2) || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Err(malformed());
    }
    let digits = (0..text.len()).step_by(2).map(|at| &text[at..at + 2]);
    digits.map(|digits| u8::from_str_radix(digits, 16).map_err(|_| malformed())).collect()
}

fn hex_of(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_is_shown_can_be_typed_again() {
        for bytes in [
            &b""[..],
            b"user/1",
            b"a\\x00b",
            b"\0\xff\n",
            "grün".as_bytes(),
            b"\xc3(",
            b"\xc2\x9b",
            "\u{202e}".as_bytes(),
        ] {
            for format in [KeyFormat::Text, KeyFormat::Hex] {
                let shown = format.show(bytes);
                assert!(!shown.contains(input::is_control), "{shown:?}");
                assert_eq!(format.parse(&shown).as_deref(), Ok(bytes), "{shown}");
            }
        }
        assert_eq!(KeyFormat::Text.show(b"\x15/\\"), r"\x15/\\");
        for wrong in [r"a\", r"\n", r"\x1", r"\xg0", r"\xéa"] {
            assert!(KeyFormat::Text.parse(wrong).is_err(), "{wrong}");
        }
        for wrong in ["1", "zz", "é"] {
            assert!(KeyFormat::Hex.parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_prefix_ends_where_the_next_one_begins() {
        assert_eq!(KeyRange::with_prefix(b"user/").end_key.to_vec(), b"user0");
        assert_eq!(KeyRange::with_prefix(b"a\xff\xff").end_key.to_vec(), b"b");
        assert_eq!(KeyRange::with_prefix(b"\xff").end_key.to_vec(), b"");
    }
}
