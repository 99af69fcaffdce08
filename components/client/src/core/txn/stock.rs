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

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::FutureExt;
    use types::{KeyRange, Outcome, txn::Lock};

    use super::*;
    use crate::core::{
        Reply, Work,
        txn::{TxnWork, fake::Fake},
    };

    const START_TS: Timestamp = Timestamp(10);

    /// The regions of an asynchronous commit whose client has died during the prewrite.
    struct Abandoned {
        /// The `min_commit_ts` of each secondary's lock; `None` where no prewrite has arrived.
        secondaries: [Option<u64>; 2],
        /// The primary's commit timestamp, as soon as its lock has ended.
        decided: Cell<Option<Timestamp>>,
    }

    fn lock(min_commit_ts: u64) -> Lock {
        Lock {
            key: "a".into(),
            primary: "a".into(),
            start_ts: START_TS,
            min_commit_ts: Timestamp(min_commit_ts),
            is_async: true,
            secondaries: vec!["b".into(), "c".into()],
            ..Lock::default()
        }
    }

    impl Abandoned {
        fn outcomes(&self, command: &TxnCommand) -> Vec<TxnOutcome> {
            if let TxnCommand::Resolve(request) = command {
                self.decided.set(Some(request.fates[0].commit_ts));
                return vec![TxnOutcome::Done];
            } else if let TxnCommand::CheckSecondaries(_) = command {
                let outcome = |at: Option<u64>| TxnOutcome::Secondaries {
                    locks: Vec::from_iter(at.map(lock)),
                    commit_ts: Timestamp::ZERO,
                };
                return self.secondaries.map(outcome).into();
            }
            assert!(matches!(command, TxnCommand::CheckStatus(_)), "{command:?}");
            vec![TxnOutcome::Status(match self.decided.get() {
                None => Status::Locked { lock: lock(13), is_passable: false },
                Some(Timestamp::ZERO) => Status::RolledBack,
                Some(commit_ts) => Status::Committed(commit_ts),
            })]
        }
    }

    impl Fake for Abandoned {
        fn latest_ts(&self) -> Timestamp {
            Timestamp(20)
        }

        fn answer(&self, work: Work) -> crate::Result<Reply> {
            let Work::Txn(TxnWork::Write(command)) = work else { panic!("{work:?}") };
            let part = |outcome| (KeyRange::ALL, Reply::Written(Outcome::Txn(Box::new(outcome))));
            Ok(Reply::Parts(self.outcomes(&command).into_iter().map(part).collect()))
        }
    }

    #[test]
    fn an_asynchronous_commit_is_decided_by_all_its_keys_ahead_of_the_crates_cleanup() {
        let cleanup = TxnCommand::CheckStatus(CheckStatus {
            primary: "a".into(),
            start_ts: START_TS,
            current_ts: Timestamp::MAX,
            ..CheckStatus::default()
        });
        assert!(needs_guard(&cleanup));
        // The crate would commit the first two at 12.
        for (secondaries, commit_ts) in
            [([Some(12), None], 0), ([Some(11), Some(12)], 13), ([Some(14), Some(12)], 14)]
        {
            let cluster = Abandoned { secondaries, decided: Cell::new(None) };
            assert_eq!(guard(&cluster, &cleanup).now_or_never(), Some(Ok(())));
            assert_eq!(cluster.decided.get(), Some(Timestamp(commit_ts)), "{secondaries:?}");
        }
    }
}
