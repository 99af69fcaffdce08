//! The command that removes the expired values of a range. Every peer finds the same ones, for only times from the log decide.

use engine::KvEngine;
use types::{KeyRange, Outcome, WallTime};

use super::{Bounds, Handler, Invalid, Scope};
use crate::{
    Error, Result, Round, keys,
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
        let feeds = round.feeds.clone().filter(|_| scope.rules.journals_expiries);
        // A malformed value stays, for a read to report it. In a feed this peer cannot tell whether its journal needs a deletion.
        let has_feeds = feeds.is_some();
        let is_meant = |bytes: &[u8]| {
            value::decode(bytes).map_or(has_feeds, |stored| {
                !scope.time.is_live(&stored)
                    && stored.expiry.is_some_and(|expiry| expiry.end() <= self.expired_by)
            })
        };
        let mut found = round.find_keys(engine, &start_key, &end_key, is_meant)?;
        // Peers cut their rounds differently, and their journals must be equal.
        found.sort_unstable();
        for key in found {
            if let Some((feeds, user_key)) = feeds.as_ref().zip(keys::parse_user(&key))
                && let Some(bytes) = round.get(engine, &key)?
            {
                match (value::decode(&bytes), feeds.has_key(user_key)) {
                    (Err(malformed), true) => {
                        return Err(Error::corruption(scope.region_id, user_key, malformed));
                    }
                    (Err(_), false) => continue,
                    // A snapshot may have left out an expired value of cluster version 1, so its removal cannot be a change.
                    (Ok(stored), true) if matches!(stored.expiry, Some(Expiry::ByPresentTime(_))) => {
                        round.expired.push(user_key.to_vec());
                    }
                    (Ok(_), true | false) => {}
                }
            }
            round.batch_mut().delete(&[&key]);
        }
        Ok(Outcome::Done)
    }
}
