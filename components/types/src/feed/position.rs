//! The order of changes, and a consumer's place in it.

use std::{fmt, str::FromStr};

use bytes::{Buf, BufMut};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{ClusterId, KeyRange, txn::Timestamp};

/// The place of a journal row among all rows of the cluster. It never falls for a key: timestamps do not, and among equal
/// ones a split or a merge raises the version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub ts: Timestamp,
    /// The epoch version of the region that has written the row.
    pub version: u64,
    pub region_id: u64,
    /// The index of the log entry, and the number of the row among those of that entry.
    pub index: u64,
    pub part: u64,
}

/// The place at which a watch resumes. Its text can be stored, and parsed again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    /// A hash of the cluster and the keys.
    scope: u64,
    pub feed_id: u64,
    pub position: Position,
}

impl Position {
    pub const BYTES: usize = 40;

    /// The position after all others.
    pub const MAX: Position = Position::of([u64::MAX; 5]);

    /// Returns the position after all changes up to a timestamp.
    #[must_use]
    pub fn end_of(ts: Timestamp) -> Position {
        Position::of([ts.0, u64::MAX, u64::MAX, u64::MAX, u64::MAX])
    }

    /// Returns the highest timestamp whose changes all lie at or before this position.
    #[must_use]
    pub fn resolved_ts(self) -> Timestamp {
        if self == Position::end_of(self.ts) { self.ts } else { self.ts.previous() }
    }

    /// Appends bytes that sort like the positions.
    pub fn put(self, bytes: &mut impl BufMut) {
        self.numbers().into_iter().for_each(|number| bytes.put_u64(number));
    }

    pub fn take(bytes: &mut impl Buf) -> Option<Position> {
        (bytes.remaining() >= Position::BYTES).then(|| Position::of([(); 5].map(|()| bytes.get_u64())))
    }

    /// Reads the text of a position.
    #[must_use]
    pub fn parse(text: &str) -> Option<Position> {
        let numbers: Vec<u64> = text.split('.').map(|it| it.parse().ok()).collect::<Option<_>>()?;
        match numbers[..] {
            [ts] => Some(Position::end_of(Timestamp(ts))),
            _ => numbers.try_into().ok().map(Position::of),
        }
    }

    const fn of([ts, version, region_id, index, part]: [u64; 5]) -> Position {
        Position { ts: Timestamp(ts), version, region_id, index, part }
    }

    fn numbers(self) -> [u64; 5] {
        [self.ts.0, self.version, self.region_id, self.index, self.part]
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Position { ts, version, region_id, index, part } = *self;
        if *self == Position::end_of(ts) {
            write!(f, "{ts}")
        } else {
            write!(f, "{ts}.{version}.{region_id}.{index}.{part}")
        }
    }
}

impl Cursor {
    /// Returns the cursor of a watch of these stored keys.
    #[must_use]
    pub fn new(cluster_id: ClusterId, keys: &KeyRange, feed_id: u64, position: Position) -> Cursor {
        let scope = xxh3_64_with_seed(&keys.end_key, xxh3_64_with_seed(&keys.start_key, cluster_id.0));
        Cursor { scope, feed_id, position }
    }
}

impl fmt::Display for Cursor {
    /// Ends with a checksum, because a cursor with a wrong digit would skip changes.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = format!("{}-{:x}-{:x}", self.position, self.feed_id, self.scope);
        write!(f, "{text}-{:08x}", xxh3_64(text.as_bytes()) >> 32)
    }
}

impl FromStr for Cursor {
    type Err = super::WatchError;

    fn from_str(text: &str) -> Result<Cursor, Self::Err> {
        let mut parts = text.split('-');
        let mut read = || {
            let position = Position::parse(parts.next()?)?;
            let mut number = || u64::from_str_radix(parts.next()?, 16).ok();
            Some(Cursor { position, feed_id: number()?, scope: number()? })
        };
        read().filter(|cursor| cursor.to_string() == text).ok_or_else(|| {
            super::WatchError::Refused(
                "the cursor is malformed: pass it as the watch has returned it".to_owned(),
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_is_read_back_unless_a_character_is_missing() {
        for position in [Position::end_of(Timestamp(789)), Position::of([789, 1, 20, 300, 0])] {
            let cursor = Cursor::new(ClusterId(7), &KeyRange::ALL, 99, position);
            let text = cursor.to_string();
            assert_eq!(text.parse(), Ok(cursor));
            assert!(
                (0..text.len()).all(|at| [&text[..at], &text[at + 1..]].concat().parse::<Cursor>().is_err())
            );
        }
    }
}
