//! The command that sets one key.

use bytes::Bytes;
use engine::KvEngine;
use types::{Outcome, Pair};

use super::{Bounds, Handler, Invalid, Scope, invalid::check_key};
use crate::{Result, Round, keys, value};

pub(super) struct Put<'a>(pub(super) &'a Pair);

impl<'a> Handler<'a> for Put<'a> {
    fn check(&self) -> std::result::Result<(), Invalid> {
        check_key(&self.0.key)
    }

    fn bounds(&self) -> Bounds<'a> {
        Bounds::Keys { first_key: &self.0.key, last_key: &self.0.key }
    }

    fn apply(&self, scope: &Scope<'_>, _engine: &dyn KvEngine, round: &mut Round) -> Result<Outcome> {
        write(scope, round, &self.0.key, &self.0.value, self.0.ttl_seconds);
        Ok(Outcome::Done)
    }
}

/// Sets a key to a value that expires after `ttl_seconds`, or never if that is zero.
pub(super) fn write(scope: &Scope<'_>, round: &mut Round, key: &Bytes, user_value: &Bytes, ttl_seconds: u64) {
    let header = value::header(scope.expiry_after(ttl_seconds));
    round.batch_mut().put(&keys::user_key(key), &[header.as_slice(), user_value]);
}
