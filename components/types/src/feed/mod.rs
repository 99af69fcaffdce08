//! The vocabulary of watches (docs/internals/life-of-a-watch.md).
//!
//! A [`Feed`] is a key range whose changes the regions record in their *journals*. Each [`Change`] has a [`Position`], and a
//! consumer's [`Cursor`] is the position up to which it has all changes of its keys.

mod call;
mod change;
mod position;
mod undated;

use std::time::Duration;

pub use self::{
    call::{JournalAnswer, JournalCall, JournalStep, Row, RowPage, TrimmedRegion},
    change::{Change, Changes, Edit},
    position::{Cursor, Position},
    undated::Undated,
};
use crate::{KeyRange, WallTime, txn::Timestamp};

/// The bounds of the list, which every store receives once a second, and of which every watched region keeps a copy.
const FEEDS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 64;
const BOUND_BYTES_MAX: usize = 256;

/// A key range whose changes are recorded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Feed {
    /// The [revision](Feeds::revision) that has added it.
    pub id: u64,
    pub name: String,
    /// In stored form.
    pub range: KeyRange,
    /// The timestamp up to which a continuous backup has saved its changes. Zero: none has reported.
    pub saved_ts: Timestamp,
}

/// The feeds of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Feeds {
    /// Rises when a feed comes or goes. It is at least the time of that change in milliseconds, so an id does not return even
    /// after a recovery has lost changes of the list.
    pub revision: u64,
    pub list: Vec<Feed>,
}

/// A change of the list. A repeated one has no effect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeedsChange {
    /// Only its name and its range count.
    pub created: Option<Feed>,
    pub dropped_ids: Vec<u64>,
    /// Only its id and `saved_ts` count.
    pub saved: Option<Feed>,
}

/// The reason why a watch has no next changes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchError {
    /// Some changes after the cursor are gone. The consumer has to watch without a cursor, and read the keys again.
    #[error("{0}")]
    FellBehind(String),
    /// No feed has all the keys.
    #[error("{0}")]
    NoFeed(String),
    /// The cursor, the keys or the caller's rights do not fit.
    #[error("{0}")]
    Refused(String),
    /// Nothing is lost, and a retry may succeed.
    #[error("{0}")]
    Unavailable(String),
}

impl Feeds {
    /// The default of the setting `change_life`.
    pub const LIFE: Duration = Duration::from_hours(1);

    #[must_use]
    pub fn find(&self, id: u64) -> Option<&Feed> {
        self.list.iter().find(|feed| feed.id == id)
    }

    /// Returns the feeds that have keys of a range.
    pub fn overlapping<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = &'a Feed> {
        self.list.iter().filter(|feed| feed.range.overlaps(range))
    }

    #[must_use]
    pub fn has_key(&self, key: &[u8]) -> bool {
        self.list.iter().any(|feed| feed.range.contains_key(key))
    }

    /// Returns the feed whose continuous backup is furthest behind, with that lag.
    #[must_use]
    pub fn backup_lag(&self, now: WallTime) -> Option<(&Feed, Duration)> {
        let feed =
            self.list.iter().filter(|feed| !feed.saved_ts.is_zero()).min_by_key(|feed| feed.saved_ts)?;
        Some((feed, Duration::from_millis(now.0.saturating_sub(feed.saved_ts.time().0))))
    }

    /// Returns the list after a change, or the reason against it.
    pub fn changed(&self, change: FeedsChange, now: WallTime) -> Result<Feeds, String> {
        let (mut new, revision) = (self.clone(), now.0.max(self.revision + 1));
        if new.list.extract_if(.., |feed| change.dropped_ids.contains(&feed.id)).count() > 0 {
            new.revision = revision;
        }
        if let Some(Feed { name, range, .. }) = change.created
            && !new.list.iter().any(|feed| feed.name == name && feed.range == range)
        {
            new.check_new(&name, &range)?;
            new.list.push(Feed { id: revision, name, range, saved_ts: Timestamp::ZERO });
            new.revision = revision;
        }
        if let Some(saved) = change.saved
            && let Some(feed) = new.list.iter_mut().find(|feed| feed.id == saved.id)
        {
            feed.saved_ts = feed.saved_ts.max(saved.saved_ts.min(Timestamp::at(now)));
        }
        Ok(new)
    }

    fn check_new(&self, name: &str, range: &KeyRange) -> Result<(), String> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_plain) {
            Err(format!("the name of a feed has 1 to {NAME_BYTES_MAX} letters, digits, \"-\" and \"_\""))
        } else if self.list.iter().any(|feed| feed.name == name) {
            Err(format!("feed {name} exists, with other keys: choose another name"))
        } else if range.is_empty() || range.start_key.len().max(range.end_key.len()) > BOUND_BYTES_MAX {
            Err(format!(
                "the start key of a feed lies before its end key, and each has at most {BOUND_BYTES_MAX} bytes as stored"
            ))
        } else if self.list.len() >= FEEDS_MAX {
            Err(format!("a cluster has at most {FEEDS_MAX} feeds: one wider feed can serve many watches"))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn creation(name: &str, prefix: &[u8]) -> FeedsChange {
        let feed = Feed { name: name.to_owned(), range: KeyRange::with_prefix(prefix), ..Feed::default() };
        FeedsChange { created: Some(feed), ..FeedsChange::default() }
    }

    #[test]
    fn a_retry_changes_nothing_and_an_id_never_returns() {
        let first = Feeds::default().changed(creation("a", b"a"), WallTime(100)).unwrap();
        assert_eq!(first.changed(creation("a", b"a"), WallTime(200)), Ok(first.clone()));
        let removal = || FeedsChange { dropped_ids: vec![100], ..FeedsChange::default() };
        let second =
            first.changed(removal(), WallTime(5)).unwrap().changed(creation("a", b"a"), WallTime(5)).unwrap();
        assert_eq!((second.revision, second.list[0].id), (102, 102));
        assert_eq!(second.changed(removal(), WallTime(300)), Ok(second));
    }

    #[test]
    fn feeds_beyond_the_limits_are_refused() {
        let add =
            |feeds: Feeds, number: usize| feeds.changed(creation(&number.to_string(), b""), WallTime(0));
        let full = (0..FEEDS_MAX).try_fold(Feeds::default(), add).unwrap();
        for (name, prefix, cause) in [
            ("a b", &b""[..], "letters"),
            ("0", b"k", "other keys"),
            ("a", &[1; 257], "256 bytes"),
            ("a", b"", "16 feeds"),
        ] {
            assert!(full.changed(creation(name, prefix), WallTime(0)).unwrap_err().contains(cause));
        }
    }
}
