//! The command that removes the expired values of a range. Every peer finds the same ones, for only times from the log decide.

use engine::KvEngine;
use types::{KeyRange, Outcome, WallTime};

use super::{Bounds, Handler, Invalid, Scope};
use crate::{Result, Round, keys, value};

pub(super) struct RemoveExpired<'a> {
    pub(super) range: &'a KeyRange,
    pub(super) expired_by: WallTime,
}

impl<'a> Handler<'a> for RemoveExpired<'a> {
    fn check(&self) -> std::result::Result<(), Invalid> {
        Ok(())
    }

    fn bounds(&self) -> Bounds<'a> {
        Bounds::of_range(self.range)
    }

    fn apply(&self, scope: &Scope<'_>, engine: &dyn KvEngine, round: &mut Round) -> Result<Outcome> {
        let (start_key, end_key) = keys::user_range(self.range);
        // A malformed value stays, for a read to report it.
        let has_expired = |bytes: &[u8]| {
            value::decode(bytes).is_ok_and(|stored| {
                !scope.time.is_live(&stored)
                    && stored.expiry.is_some_and(|expiry| expiry.end() <= self.expired_by)
            })
        };
        for key in round.find_keys(engine, &start_key, &end_key, has_expired)? {
            round.batch_mut().delete(&[&key]);
        }
        Ok(Outcome::Done)
    }
}
