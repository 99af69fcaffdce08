//! Pins, and their times.

use std::time::Duration;

use types::{Pin, PinKind, PinTime};

use super::{Error, Field, Result};
use crate::placement as wire;

messages! { Pin => wire::Pin { kind, store_id, until as until_millis, author, original_stores as original_store_ids } }

enums! { PinKind => wire::PinKind { Split as Split, Replicas as Copies, Leader as Leader } }

impl Field<wire::PinTime> for PinTime {
    fn into_wire(self) -> wire::PinTime {
        let millis = if let PinTime::For(time) = self { Some(time.into_wire()) } else { None };
        wire::PinTime { millis, until_released: self == PinTime::UntilReleased }
    }

    fn from_wire(time: wire::PinTime, message: &'static str, _: &'static str) -> Result<PinTime> {
        match (time.millis, time.until_released) {
            (None, false) => Ok(PinTime::Default),
            (None, true) => Ok(PinTime::UntilReleased),
            (Some(millis), false) => Ok(PinTime::For(Duration::from_millis(millis))),
            (Some(_), true) => {
                Err(Error::Inconsistent { message, reason: "its pin has both millis and until_released" })
            }
        }
    }
}

impl Field<Option<wire::PinTime>> for PinTime {
    fn into_wire(self) -> Option<wire::PinTime> {
        (self != PinTime::Default).then(|| self.into_wire())
    }

    fn from_wire(time: Option<wire::PinTime>, message: &'static str, field: &'static str) -> Result<PinTime> {
        Field::from_wire(time.unwrap_or_default(), message, field)
    }
}
