//! Points in time: local and with their age for people, in UTC for programs.

use std::{fmt, time::Duration};

use serde::{Serialize, Serializer};
use time::{OffsetDateTime, UtcOffset};

use crate::units;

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
        let utc = self.utc();
        format!("{}T{}.{:03}Z", utc.date(), clock(utc), utc.millisecond())
    }

    fn utc(self) -> OffsetDateTime {
        OffsetDateTime::UNIX_EPOCH
            .saturating_add(time::Duration::milliseconds(self.0.try_into().unwrap_or(i64::MAX)))
    }
}

impl fmt::Display for Moment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (utc, age, left) = (self.utc(), self.age(), self.left());
        let local = UtcOffset::local_offset_at(utc)
            .ok()
            .and_then(|offset| utc.checked_to_offset(offset))
            .unwrap_or(utc);
        let when =
            if age + left < Duration::from_hours(24) { clock(local) } else { local.date().to_string() };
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

fn clock(time: OffsetDateTime) -> String {
    format!("{:02}:{:02}:{:02}", time.hour(), time.minute(), time.second())
}
