//! The names of backups.

use std::{fmt, str::FromStr};

use jiff::{SignedDuration, civil::DateTime};
use serde::{Deserialize, Serialize};
use types::WallTime;

/// The last second of the year 9999.
const SECONDS_MAX: i64 = 253_402_300_799;

/// A time without a zone reaches to that second, and a `jiff::Timestamp` does not.
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// The name of a backup: the second in which it began, such as `20261226T200311Z`. A later backup has a higher one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct BackupId(i64);

impl BackupId {
    /// Returns the id of a backup that begins now. It follows `newest`, even if a clock has gone back.
    pub(crate) fn after(newest: Option<BackupId>, now: WallTime) -> BackupId {
        let seconds = i64::try_from(now.0 / 1_000).unwrap_or(SECONDS_MAX);
        BackupId(newest.map_or(seconds, |newest| seconds.max(newest.0 + 1)).min(SECONDS_MAX))
    }

    #[must_use]
    pub fn began(self) -> WallTime {
        WallTime(self.0.unsigned_abs() * 1_000)
    }
}

impl fmt::Display for BackupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", EPOCH.saturating_add(SignedDuration::from_secs(self.0)).strftime("%Y%m%dT%H%M%SZ"))
    }
}

impl FromStr for BackupId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<BackupId, &'static str> {
        let id = text.strip_suffix('Z').and_then(|utc| utc.parse::<DateTime>().ok());
        let id = id.map(|utc| BackupId(utc.duration_since(EPOCH).as_secs()));
        id.filter(|id| (0..=SECONDS_MAX).contains(&id.0) && id.to_string() == text)
            .ok_or("the id of a backup looks like 20261226T200311Z")
    }
}

impl From<BackupId> for String {
    fn from(id: BackupId) -> String {
        id.to_string()
    }
}

impl TryFrom<String> for BackupId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<BackupId, &'static str> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_has_one_spelling_and_follows_the_newest() {
        let id = BackupId::after(None, WallTime(1_798_315_391_999));
        assert_eq!((id.to_string().as_str(), "20261226T200311Z".parse()), ("20261226T200311Z", Ok(id)));
        assert_eq!(BackupId::after(Some(id), WallTime(0)).to_string(), "20261226T200312Z");
        for other in
            ["", "2026-12-26T20:03:11Z", "20261226T200311+01", "20261326T200311Z", "19691231T235959Z"]
        {
            assert!(other.parse::<BackupId>().is_err(), "{other}");
        }
    }
}
