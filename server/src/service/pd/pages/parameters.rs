//! The parameters in the address of a page. Keys are any bytes, which the extractors of axum would take for UTF-8.

use std::str::FromStr;

use bytes::Bytes;
use http::Uri;
use tonic::Status;

/// The query of an address, and the last segment of its path, still escaped.
pub(super) struct Parameters<'a> {
    pub(super) last_segment: &'a str,
    pairs: Vec<(&'a str, &'a str)>,
}

impl<'a> Parameters<'a> {
    /// Refuses a name that is not `known`: an ignored filter would give a wrong list.
    pub(super) fn of(uri: &'a Uri, known: &[&str]) -> Result<Parameters<'a>, Status> {
        let pairs = uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty());
        let pairs: Vec<_> = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, ""))).collect();
        if let Some((name, _)) = pairs.iter().find(|(name, _)| !known.contains(name)) {
            let text = format!("Sheaf does not support the parameter {name} of {}", uri.path());
            return Err(Status::invalid_argument(text));
        }
        Ok(Parameters { last_segment: uri.path().rsplit('/').next().unwrap_or_default(), pairs })
    }

    /// Returns the values of a name. An empty value counts as none.
    pub(super) fn all(&self, name: &str) -> Vec<&'a str> {
        self.pairs.iter().filter(|pair| pair.0 == name && !pair.1.is_empty()).map(|pair| pair.1).collect()
    }

    pub(super) fn first(&self, name: &str) -> Option<&'a str> {
        self.all(name).first().copied()
    }

    /// Decodes a key: escaped as in a form, also in the path, or hexadecimal with `format=hex`.
    pub(super) fn key(&self, text: &str) -> Result<Bytes, Status> {
        let key = match self.first("format") {
            None => unescape(text.as_bytes()),
            Some("hex") => text.as_bytes().chunks(2).map(byte_of).collect(),
            Some(other) => {
                return Err(Status::invalid_argument(format!("the format {other} is unknown: use hex")));
            }
        };
        key.map(Bytes::from).ok_or_else(|| Status::invalid_argument(format!("the key {text} is malformed")))
    }
}

pub(super) fn number<T: FromStr>(text: &str) -> Result<T, Status> {
    text.parse().map_err(|_| Status::invalid_argument(format!("{text} is not a valid number")))
}

fn unescape(mut text: &[u8]) -> Option<Vec<u8>> {
    let mut key = Vec::new();
    while let Some(first) = text.first() {
        let (byte, length) = match first {
            b'%' => (byte_of(text.get(1..3)?)?, 3),
            b'+' => (b' ', 1),
            plain => (*plain, 1),
        };
        key.push(byte);
        text = &text[length..];
    }
    Some(key)
}

fn byte_of(digits: &[u8]) -> Option<u8> {
    let [high, low] = digits else { return None };
    u8::try_from(char::from(*high).to_digit(16)? * 16 + char::from(*low).to_digit(16)?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(address: &'static str) -> Option<Vec<u8>> {
        let uri = Uri::from_static(address);
        let parameters = Parameters::of(&uri, &["format"]).ok()?;
        parameters.key(parameters.last_segment).ok().map(Vec::from)
    }

    #[test]
    fn keys_are_any_bytes() {
        assert_eq!(key("/key/a+%2B%2f%FF%00").unwrap(), b"a +/\xff\0");
        assert_eq!(key("/key/61fF?format=hex").unwrap(), b"a\xff");
        assert_eq!(key("/key/").unwrap(), b"");
        for malformed in ["/%", "/%F", "/%+1", "/6?format=hex", "/6g?format=hex", "/a?format=raw", "/a?other"]
        {
            assert_eq!(key(malformed), None, "{malformed}");
        }
    }
}
