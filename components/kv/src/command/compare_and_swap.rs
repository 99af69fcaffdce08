//! The command that changes one key if it has the expected value.

use bytes::Bytes;
use engine::KvEngine;
use types::{CompareAndSwap, Outcome};

use super::{Bounds, Handler, Invalid, Scope, invalid::check_key, put};
use crate::{Error, Result, Round, keys, value};

pub(super) struct Swap<'a>(pub(super) &'a CompareAndSwap);

impl<'a> Handler<'a> for Swap<'a> {
    fn check(&self) -> std::result::Result<(), Invalid> {
        check_key(&self.0.key)
    }

    fn bounds(&self) -> Bounds<'a> {
        Bounds::Keys { first_key: &self.0.key, last_key: &self.0.key }
    }

    fn apply(&self, scope: &Scope<'_>, engine: &dyn KvEngine, round: &mut Round) -> Result<Outcome> {
        let swap = self.0;
        let previous = self.current(scope, engine, round)?;
        let is_swapped = previous == swap.expected;
        if is_swapped {
            match &swap.replacement {
                Some(replacement) => put::write(scope, round, &swap.key, replacement, swap.ttl_seconds),
                None => round.batch_mut().delete(&keys::user_key(&swap.key)),
            }
        }
        Ok(Outcome::Swapped { is_swapped, previous })
    }
}

impl Swap<'_> {
    /// Returns the present value of the key. Only times from the log decide whether it has expired, so that every peer
    /// decides alike, also in a replay.
    fn current(&self, scope: &Scope<'_>, engine: &dyn KvEngine, round: &mut Round) -> Result<Option<Bytes>> {
        let Some(bytes) = round.get(engine, &keys::join(keys::user_key(&self.0.key)))? else {
            return Ok(None);
        };
        let stored = value::decode(&bytes)
            .map_err(|malformed| Error::corruption(scope.region_id, &self.0.key, malformed))?;
        Ok(scope.time.is_live(&stored).then(|| bytes.slice_ref(stored.user_value)))
    }
}

#[cfg(test)]
mod tests {
    use types::{Command, KeyRange, RegionId, Term};

    use super::*;
    use crate::{command, testing::engine_with};

    #[test]
    fn a_corrupt_value_is_this_peers_fault_only() {
        let engine = engine_with([(&b"uk"[..], &b"\xff"[..])]);
        let swap = CompareAndSwap { key: "k".into(), expected: None, replacement: None, ttl_seconds: 0 };
        let scope = Scope {
            closed: None,
            min_commit_ts: types::txn::Timestamp::ZERO,
            region_id: RegionId(2),
            range: &KeyRange::ALL,
            term: Term(1),
            time: crate::RegionTime::default(),
            rules: crate::EntryRules::of(types::ClusterVersion::LATEST),
        };
        let mut round = Round::new();
        let error =
            command::apply(&Command::CompareAndSwap(swap), &scope, engine.as_ref(), &mut round).unwrap_err();
        assert!(matches!(error, Error::Corruption { region_id: RegionId(2), .. }));
        assert!(!error.is_deterministic());
        assert!(round.batch().is_empty());
    }
}
