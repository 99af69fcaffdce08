//! Points in time: local and with their age for people, in UTC for programs.

use std::{fmt, time::Duration};

use jiff::{
    Timestamp, Zoned,
    civil::DateTime,
    fmt::temporal::Pieces,
    tz::{Offset, TimeZone},
};
use serde::{Serialize, Serializer};

use crate::units;

/// The start of 1970 in UTC. A time without a zone reaches to the end of 9999, which databases write for "never". A [`Timestamp`]
/// does not.
pub(crate) const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

/// A time in milliseconds since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(pub u64);

impl Moment {
    pub fn now() -> Moment {
        Moment(units::now_millis())
    }

    pub(crate) fn age(self) -> Duration {
        Duration::from_millis(Moment::now().0.saturating_sub(self.0))
    }

    /// Returns the time until then; zero if it has passed.
    pub(crate) fn left(self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(Moment::now().0))
    }

    /// Returns the moment as RFC 3339 writes it, in UTC.
    pub fn rfc3339(self) -> String {
        format!("{:.3}Z", EPOCH.saturating_add(Duration::from_millis(self.0)))
    }

    pub(crate) fn local(self) -> Zoned {
        let instant = Timestamp::from_millisecond(self.0.try_into().unwrap_or(i64::MAX));
        instant.unwrap_or(Timestamp::MAX).to_zoned(TimeZone::system())
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (age, left) = (self.age(), self.left());
        let when = self.local().strftime(if age + left < Duration::from_hours(24) { "%T" } else { "%F" });
        if left.is_zero() {
            write!(f, "{when} ({} ago)", units::about(age))
        } else {
            write!(f, "{when} (in {})", units::about(left))
        }
    }
}

impl Serialize for Moment {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.rfc3339())
    }
}

/// Parses the name of a zone with one offset, such as `UTC`, `Z`, `-5`, `+0100` or `GMT+01:00`.
pub(crate) fn fixed_offset(name: &str) -> Option<Offset> {
    let name = name.to_uppercase();
    let offset = ["UTC", "GMT", "Z"].iter().find_map(|zero| name.strip_prefix(zero)).unwrap_or(&name);
    if !offset.starts_with(['+', '-']) {
        return (offset.is_empty() && !name.is_empty()).then_some(Offset::UTC);
    }
    let full = || Pieces::parse(&format!("2000-01-01T00:00{offset}")).ok()?.to_numeric_offset();
    full().or_else(|| Offset::from_hours(offset.parse().ok()?).ok())
}
