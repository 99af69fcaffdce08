//! The command that changes placement's rows if its conditions hold (decision 0021).

use engine::KvEngine;
use types::{Condition, Outcome, PlacementTxn};

use super::{Bounds, Handler, Invalid, Scope, invalid::check_nonempty_key};
use crate::{Result, Round, keys};

pub(super) struct Transaction<'a>(pub(super) &'a PlacementTxn);

impl<'a> Handler<'a> for Transaction<'a> {
    fn check(&self) -> std::result::Result<(), Invalid> {
        self.0.conditions.iter().try_for_each(|condition| check_nonempty_key(key_of(condition)))?;
        self.0.writes.iter().try_for_each(|(key, _)| check_nonempty_key(key))
    }

    fn bounds(&self) -> Bounds<'a> {
        Bounds::Placement
    }

    fn apply(&self, scope: &Scope<'_>, engine: &dyn KvEngine, round: &mut Round) -> Result<Outcome> {
        // The placement leader's view of the rows belongs to its term. If the entry has another term, another leader
        // may have written rows that this one does not know, or this one has lost its leadership and regained it.
        if scope.term != self.0.term {
            return Ok(Outcome::Placement { is_committed: false });
        }
        for condition in &self.0.conditions {
            if !holds(condition, engine, round)? {
                return Ok(Outcome::Placement { is_committed: false });
            }
        }
        for (key, value) in &self.0.writes {
            match value {
                Some(value) => round.batch_mut().put(&keys::system_key(key), &[value]),
                None => round.batch_mut().delete(&keys::system_key(key)),
            }
        }
        Ok(Outcome::Placement { is_committed: true })
    }
}

fn key_of(condition: &Condition) -> &[u8] {
    match condition {
        Condition::Absent { key } | Condition::Equals { key, .. } | Condition::AtMost { key, .. } => key,
    }
}

/// Returns whether a condition holds. A row that should hold a number but does not counts as above every bound.
fn holds(condition: &Condition, engine: &dyn KvEngine, round: &mut Round) -> Result<bool> {
    let row = round.get(engine, &keys::join(keys::system_key(key_of(condition))))?;
    Ok(match condition {
        Condition::Absent { .. } => row.is_none(),
        Condition::Equals { value, .. } => row.as_ref() == Some(value),
        Condition::AtMost { number, .. } => row.is_none_or(|row| {
            row.as_ref().try_into().is_ok_and(|bytes| u64::from_be_bytes(bytes) <= *number)
        }),
    })
}
