//! The rows, commands and reads of transactions (docs/internals/transactions.md).
//!
//! Every peer decides each command at apply, by point reads. So there are no latches, and a change of the leader loses nothing.
//!
//! Start with [`codec`] for the rows, then read `rows.rs`, `prewrite.rs` and `finish.rs`.

mod archive;
pub mod codec;
mod collect;
mod delete_range;
mod finish;
mod known;
pub mod load;
mod lock_keys;
mod prewrite;
mod read;
mod rows;
mod safe_point;
mod status;

use engine::KvEngine;
use types::{
    KeyRange, Outcome,
    txn::{Timestamp, TxnCommand, TxnOutcome},
};

use self::rows::Rows;
pub use self::{
    archive::Deletions,
    collect::Search,
    delete_range::find_recent,
    known::{Known, Survey},
    read::{find_locks, page},
    rows::{find_holder, is_locked},
};
pub(crate) use self::{read::TxnReading, safe_point::SafePoint};
use crate::{
    Invalid, Result, Round,
    command::{Bounds, Handler, Scope, check_nonempty_key},
};

/// The handler of all commands of transactions.
pub(crate) struct Step<'a>(pub(crate) &'a TxnCommand);

impl<'a> Handler<'a> for Step<'a> {
    fn check(&self) -> std::result::Result<(), Invalid> {
        self.0.keys().chain(self.0.named_keys()).try_for_each(|key| check_nonempty_key(key))?;
        let require = |holds: bool, text| if holds { Ok(()) } else { Err(Invalid::Txn(text)) };
        require(
            self.0.locking_ts().is_none_or(|ts| !ts.is_zero()),
            "the start timestamp is zero: ask placement for one",
        )?;
        let too_early = "InvalidTxnTso: the commit timestamp must be above the start timestamp";
        match self.0 {
            TxnCommand::Commit(commit) => require(commit.commit_ts > commit.start_ts, too_early),
            TxnCommand::Resolve(resolve) => require(
                resolve
                    .fates
                    .iter()
                    .all(|status| status.commit_ts.is_zero() || status.commit_ts > status.start_ts),
                too_early,
            ),
            TxnCommand::LockKeys(request) => {
                require(
                    request.wants_values || !request.skips_absent,
                    "lock_only_if_exists needs return_values",
                )?;
                require(
                    !request.is_forced || request.mutations.len() == 1,
                    "a forced lock takes exactly one key",
                )
            }
            TxnCommand::Prewrite(_)
            | TxnCommand::Rollback(_)
            | TxnCommand::Unlock(_)
            | TxnCommand::Heartbeat(_)
            | TxnCommand::CheckStatus(_)
            | TxnCommand::CheckSecondaries(_)
            | TxnCommand::DeleteRange(_)
            | TxnCommand::Archive(_)
            | TxnCommand::KeepStatuses(_)
            | TxnCommand::Collect(_) => Ok(()),
        }
    }

    fn bounds(&self) -> Bounds<'a> {
        self.0.doomed_range().map_or_else(|| Bounds::of_keys(self.0.keys()), Bounds::of_range)
    }

    fn apply(&self, scope: &Scope<'_>, engine: &dyn KvEngine, round: &mut Round) -> Result<Outcome> {
        let mut rows = Rows::new(scope, engine, round);
        if let Some(start_ts) = self.0.locking_ts() {
            rows.check_above_safe_point(start_ts, |range| self.0.keys().any(|key| range.contains_key(key)))?;
        }
        if matches!(self.0, TxnCommand::Prewrite(_) | TxnCommand::Commit(_)) {
            rows.read_ahead(self.0);
        }
        let outcome = match self.0 {
            TxnCommand::Prewrite(request) => prewrite::apply(request, scope.min_commit_ts, &mut rows)?,
            TxnCommand::Commit(request) => finish::commit(request, &mut rows)?,
            TxnCommand::Rollback(request) => finish::rollback(request, &mut rows)?,
            TxnCommand::Resolve(request) => finish::resolve(request, &mut rows)?,
            TxnCommand::LockKeys(request) => lock_keys::lock(request, scope.rules, &mut rows)?,
            TxnCommand::Unlock(request) => lock_keys::unlock(request, &mut rows)?,
            TxnCommand::Heartbeat(request) => status::heartbeat(request, &mut rows)?,
            TxnCommand::CheckStatus(request) => status::check(request, &mut rows)?,
            TxnCommand::CheckSecondaries(request) => status::check_secondaries(request, &mut rows)?,
            TxnCommand::Archive(request) => archive::apply(request, &mut rows)?,
            TxnCommand::Collect(request) => collect::apply(request, &mut rows)?,
            TxnCommand::KeepStatuses(request) => delete_range::keep_statuses(request, &mut rows)?,
            TxnCommand::DeleteRange(range) => {
                delete_range::apply(range, scope, round);
                return Ok(TxnOutcome::Done.into());
            }
        };
        if !matches!(outcome, TxnOutcome::Refused(_)) {
            rows.write();
        }
        Ok(outcome.into())
    }
}

/// Makes a region refuse the transactions that began before `ts`, in a range or for all keys. It removes no row, so their locks
/// can still be resolved.
pub(crate) fn raise_safe_point(
    ts: Timestamp,
    range: Option<KeyRange>,
    scope: &Scope<'_>,
    engine: &dyn KvEngine,
    round: &mut Round,
) -> Result<()> {
    let mut rows = Rows::new(scope, engine, round);
    rows.raise_safe_point(ts, range)?;
    rows.write();
    Ok(())
}
