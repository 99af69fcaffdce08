//! Queries of single keys.

use std::vec;

use bytes::Bytes;
use engine::KvSnapshot;
use types::Answer;

use super::{Budget, ReadScope, answer_size::Allowance, live};
use crate::Result;

/// Returns the value of one key.
pub(super) fn get(
    key: &Bytes,
    scope: &ReadScope<'_>,
    snapshot: &dyn KvSnapshot,
    budget: &mut Budget,
) -> Result<Answer> {
    let value = live::get(key, scope, snapshot, budget)?;
    Ok(Answer::Value(value.map(|value| value.user_value)))
}

/// The values of several keys. The answer has the order of the keys, without those that do not exist.
pub(super) struct BatchGet {
    keys: vec::IntoIter<Bytes>,
    allowance: Allowance,
    pairs: Vec<(Bytes, Bytes)>,
}

impl BatchGet {
    pub(super) fn new(keys: Vec<Bytes>) -> BatchGet {
        let pairs = Vec::with_capacity(keys.len());
        BatchGet { keys: keys.into_iter(), allowance: Allowance::new(), pairs }
    }

    pub(super) fn gathered_bytes(&self) -> usize {
        self.allowance.held_bytes()
    }

    pub(super) fn advance(
        &mut self,
        scope: &ReadScope<'_>,
        snapshot: &dyn KvSnapshot,
        budget: &mut Budget,
    ) -> Result<Option<Answer>> {
        while !budget.is_spent() {
            let Some(key) = self.keys.next() else {
                return Ok(Some(Answer::Pairs(std::mem::take(&mut self.pairs))));
            };
            if let Some(value) = live::get(&key, scope, snapshot, budget)? {
                self.allowance.take(&key, &value.user_value)?;
                self.pairs.push((key, value.user_value));
            }
        }
        Ok(None)
    }
}

/// Returns the seconds until a value expires, rounded up. Zero means that it never expires, so a value in its last
/// second has one.
pub(super) fn key_ttl(
    key: &Bytes,
    scope: &ReadScope<'_>,
    snapshot: &dyn KvSnapshot,
    budget: &mut Budget,
) -> Result<Answer> {
    let value = live::get(key, scope, snapshot, budget)?;
    Ok(Answer::Ttl(value.map(|value| value.expiry.map_or(0, |expiry| scope.time.seconds_until(expiry)))))
}
