//! The command that removes the expired values of a range. Every peer finds the same ones, for only times from the log decide.

use engine::KvEngine;
use types::{KeyRange, Outcome, WallTime};

use super::{Bounds, Handler, Invalid, Scope};
use crate::{
    Result, Round, keys,
    value::{self, Expiry},
};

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
        let mut found = round.find_keys(engine, &start_key, &end_key, has_expired)?;
        // Peers cut their rounds differently, and their journals must be equal.
        found.sort_unstable();
        let feeds = round.feeds.clone().filter(|_| scope.rules.journals_expiries);
        for key in found {
            let watched =
                keys::parse_user(&key).filter(|key| feeds.as_ref().is_some_and(|it| it.has_key(key)));
            if let Some(user_key) = watched
                && round.get(engine, &key)?.is_some_and(|stored| is_on_every_peer(&stored))
            {
                round.expired.push(user_key.to_vec());
            }
            round.batch_mut().delete(&[&key]);
        }
        Ok(Outcome::Done)
    }
}

/// A snapshot may have left out an expired value of cluster version 1, so its removal cannot be a change.
fn is_on_every_peer(stored: &[u8]) -> bool {
    value::decode(stored).is_ok_and(|stored| matches!(stored.expiry, Some(Expiry::ByPresentTime(_))))
}
