//! The values of clients' pairs, byte by byte.
//!
//! | bytes | what |
//! | --- | --- |
//! | flags:1 | bit 0: an expiry follows; bit 1, only with bit 0: it goes by the present time; the other bits are zero, and a reader refuses them |
//! | expiry:8 | only with bit 0: milliseconds since 1970 UTC, big-endian; from this moment on the value does not exist |
//! | the rest | the client's value |

use types::WallTime;

/// The flag of a value with an expiry.
const FLAG_EXPIRY: u8 = 1;
/// The flags of a value whose expiry goes by the present time.
const FLAGS_PRESENT_TIME: u8 = FLAG_EXPIRY | 2;
const EXPIRY_LEN: usize = 8;

/// The moment from which on a value does not exist, with the time of [`crate::RegionTime`] that decides about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// Of an entry of version 1. Such a value must never come back, for a snapshot may have left it out.
    ByRegionClock(WallTime),
    /// The value comes back if it has only expired by a wrong time, so only a command in the log removes it.
    ByPresentTime(WallTime),
}

/// The bytes before a client's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    bytes: [u8; 1 + EXPIRY_LEN],
    has_expiry: bool,
}

/// A parsed value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored<'a> {
    /// `None` if the value never expires.
    pub expiry: Option<Expiry>,
    pub user_value: &'a [u8],
}

/// The error for bytes that are not a stored value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("malformed value: {reason}")]
pub struct Malformed {
    pub reason: &'static str,
}

/// Returns the bytes to write before a client's value: `batch.put(&user_key(key), &[header(expiry).as_slice(),
/// value])`.
#[must_use]
pub fn header(expiry: Option<Expiry>) -> Header {
    let mut bytes = [0; 1 + EXPIRY_LEN];
    if let Some(expiry) = expiry {
        let (flags, end) = match expiry {
            Expiry::ByRegionClock(end) => (FLAG_EXPIRY, end),
            Expiry::ByPresentTime(end) => (FLAGS_PRESENT_TIME, end),
        };
        bytes[0] = flags;
        bytes[1..].copy_from_slice(&end.0.to_be_bytes());
    }
    Header { bytes, has_expiry: expiry.is_some() }
}

/// Parses a stored value.
pub fn decode(bytes: &[u8]) -> Result<Stored<'_>, Malformed> {
    let (flags, rest) = bytes.split_first().ok_or(Malformed { reason: "no flags byte" })?;
    let kind = match *flags {
        0 => return Ok(Stored { expiry: None, user_value: rest }),
        FLAG_EXPIRY => Expiry::ByRegionClock,
        FLAGS_PRESENT_TIME => Expiry::ByPresentTime,
        _ => return Err(Malformed { reason: "unknown flags" }),
    };
    let (end, user_value) =
        rest.split_first_chunk::<EXPIRY_LEN>().ok_or(Malformed { reason: "expiry truncated" })?;
    Ok(Stored { expiry: Some(kind(WallTime(u64::from_be_bytes(*end)))), user_value })
}

impl Expiry {
    #[must_use]
    pub fn end(self) -> WallTime {
        match self {
            Expiry::ByRegionClock(end) | Expiry::ByPresentTime(end) => end,
        }
    }
}

impl Header {
    #[must_use]
    pub fn as_slice(&self) -> &[u8] {
        if self.has_expiry { &self.bytes } else { &self.bytes[..1] }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(expiry: Option<Expiry>, user_value: &[u8]) -> Vec<u8> {
        [header(expiry).as_slice(), user_value].concat()
    }

    #[test]
    fn the_format_does_not_change() {
        assert_eq!(encoded(None, b"v"), b"\0v");
        assert_eq!(
            encoded(Some(Expiry::ByRegionClock(WallTime(0x0102))), b"v"),
            b"\x01\0\0\0\0\0\0\x01\x02v"
        );
        assert_eq!(
            encoded(Some(Expiry::ByPresentTime(WallTime(0x0102))), b"v"),
            b"\x03\0\0\0\0\0\0\x01\x02v"
        );
    }

    #[test]
    fn what_is_encoded_is_decoded() {
        let ends = [0, 1, u64::MAX].map(WallTime).into_iter();
        let expiries = ends.flat_map(|end| [Expiry::ByRegionClock(end), Expiry::ByPresentTime(end)]);
        for expiry in expiries.map(Some).chain([None]) {
            for user_value in [&b""[..], b"v", b"\x01\x02\x03\x04\x05\x06\x07\x08\x09"] {
                let bytes = encoded(expiry, user_value);
                assert_eq!(decode(&bytes), Ok(Stored { expiry, user_value }));
            }
        }
    }

    #[test]
    fn corruption_is_noticed() {
        assert_eq!(decode(b""), Err(Malformed { reason: "no flags byte" }));
        assert_eq!(decode(b"\x01\0\0\0\0\0\0\0"), Err(Malformed { reason: "expiry truncated" }));
        for flags in [2].into_iter().chain(4..=u8::MAX) {
            assert_eq!(decode(&[flags; 12]), Err(Malformed { reason: "unknown flags" }));
        }
    }
}
