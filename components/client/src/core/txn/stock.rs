//! The steps that a store takes ahead of the requests with which the crate `tikv-client` could end half of a transaction.
//!
//! - Its garbage collection judges an asynchronous commit by the secondaries alone, and overlooks a missing one.
//! - It takes the end of a pessimistic lock for a rollback, although that transaction may go on and commit.
//! - Its rollback goes to all regions at once, also after a request of unknown outcome, while others may commit the keys.

use types::txn::{CheckSecondaries, CheckStatus, Rollback, Status, Timestamp, TxnCommand, TxnOutcome};

use super::{Cluster, TxnResult, resolve::end_now, write, write_all, write_one};

/// Returns whether [`guard`] has work ahead of a command.
#[must_use]
pub fn needs_guard(command: &TxnCommand) -> bool {
    matches!(
        command,
        TxnCommand::Rollback(_)
            | TxnCommand::CheckStatus(
                CheckStatus { current_ts: Timestamp::MAX, .. }
                    | CheckStatus { has_met_pessimistic: true, .. }
            )
    )
}

/// Gives a primary the status that the command takes for granted. After an error the command must not run.
pub async fn guard(cluster: &impl Cluster, command: &TxnCommand) -> TxnResult<()> {
    if let TxnCommand::Rollback(Rollback { keys, start_ts }) = command {
        let start_ts = *start_ts;
        for outcome in
            write(cluster, TxnCommand::CheckSecondaries(CheckSecondaries { keys: keys.clone(), start_ts }))
                .await?
        {
            if let TxnOutcome::Secondaries { locks, .. } = outcome
                && let Some(lock) = locks.into_iter().next()
            {
                return write_all(
                    cluster,
                    TxnCommand::Rollback(Rollback { keys: vec![lock.primary], start_ts }),
                )
                .await;
            }
        }
    } else if let TxnCommand::CheckStatus(request) = command {
        let look = CheckStatus { has_met_pessimistic: false, is_not_async: false, ..request.clone() };
        if let TxnOutcome::Status(Status::Locked { lock, .. }) =
            write_one(cluster, TxnCommand::CheckStatus(look)).await?
            && lock.is_async
            && lock.has_expired(request.current_ts)
        {
            return end_now(cluster, vec![lock]).await;
        }
    }
    Ok(())
}
