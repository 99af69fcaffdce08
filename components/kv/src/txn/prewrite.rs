//! The first phase of a commit, which may be its only one.

use types::txn::{
    Assertion, Commit, Conflict, ConflictReason, Guard, KeyError, Lock, LockKind, Mutation, MutationKind,
    Prewrite, Timestamp, TxnCommand, TxnOutcome,
};

use super::{
    codec::{LockRow, Value, Version},
    rows::{Ending, Rows},
};
use crate::{
    Result,
    limits::{MOVED_BYTES_MAX, OUTCOME_BYTES_MAX},
};

/// The findings about the keys of a prewrite.
#[derive(Default)]
struct Plan<'a> {
    /// The keys to lock.
    new: Vec<NewLock<'a>>,
    /// The locks of an earlier attempt: whether each is asynchronous, and its least commit timestamp.
    repeated: Vec<(bool, Timestamp)>,
    /// The bytes of the values that a commit in one phase would move.
    moved_bytes: usize,
    locks_in_the_way: Vec<KeyError>,
    lock_bytes: usize,
    error: Option<KeyError>,
    failed_assertion: Option<KeyError>,
}

struct NewLock<'a> {
    mutation: &'a Mutation,
    /// The transaction's own.
    pessimistic: Option<Lock>,
    /// It keeps its value only for a commit in one phase.
    newest: Option<Version>,
}

/// The way in which the keys of a prewrite are committed.
#[derive(Clone, Copy)]
enum Way {
    TwoPhases,
    Async(Timestamp),
    OnePhase(Timestamp),
    /// In one phase too, but the old values are too many for one entry. The keys get locks that are committed.
    OnePhaseByLocks(Timestamp),
}

/// Applies a prewrite. `least_ts` is the least commit timestamp that its entry allows, or zero.
pub(super) fn apply(request: &Prewrite, least_ts: Timestamp, rows: &mut Rows<'_>) -> Result<TxnOutcome> {
    let mut plan = Plan::default();
    for mutation in &request.mutations {
        let (row, newest) = (rows.lock(&mutation.key)?, rows.newest(&mutation.key)?);
        let committed = row
            .as_ref()
            .filter(|row| row.lock.start_ts == request.start_ts)
            .and_then(LockRow::commit_ts)
            .map(Ending::Committed);
        let lock = row.map(|row| row.lock);
        // The own end comes before every error: a retry must not report a conflict of a committed transaction.
        match rows.ending_with(&mutation.key, request.start_ts, newest.as_ref())?.or(committed) {
            Some(Ending::Committed(commit_ts)) if request.is_one_phase => {
                return Ok(Way::OnePhase(commit_ts).into());
            }
            Some(Ending::Committed(commit_ts)) if request.is_async => return Ok(Way::Async(commit_ts).into()),
            Some(Ending::Committed(_)) => return Ok(Way::TwoPhases.into()),
            Some(Ending::RolledBack) => {
                return Ok(conflict(
                    request,
                    mutation,
                    (request.start_ts, request.start_ts),
                    ConflictReason::RolledBack,
                )
                .into());
            }
            None => plan.add(request, mutation, lock, newest),
        }
    }
    if let Some(error) = plan.error.take() {
        return Ok(error.into());
    } else if !plan.locks_in_the_way.is_empty() {
        return Ok(TxnOutcome::Refused(plan.locks_in_the_way));
    } else if let Some(error) = plan.failed_assertion.take() {
        return Ok(error.into());
    }
    let way = plan.choose_way(request, least_ts, rows.has_heads);
    let again = || TxnOutcome::Unfinished(TxnCommand::Prewrite(request.clone()));
    match way {
        // Such a client would take the answer for a commit.
        Way::TwoPhases if (request.is_async || request.is_one_phase) && request.max_commit_ts.is_zero() => {
            let text = if plan.moved_bytes > MOVED_BYTES_MAX && request.is_one_phase && !rows.has_heads {
                "the values that this transaction replaces are too large for one phase: commit in two, or run `sheaf upgrade finalize`"
            } else {
                "the region cannot choose a commit timestamp for this transaction: repeat it, or commit in two phases"
            };
            return Ok(KeyError::Abort(text.to_owned()).into());
        }
        Way::OnePhase(_) | Way::OnePhaseByLocks(_) if rows.is_full() => return Ok(again()),
        Way::TwoPhases | Way::Async(_) | Way::OnePhase(_) | Way::OnePhaseByLocks(_) => {}
    }
    let outcome = if let Way::OnePhaseByLocks(commit_ts) = way {
        let keys = plan.new.iter().map(|new| new.mutation.key.clone()).collect();
        TxnOutcome::Unfinished(TxnCommand::Commit(Commit { keys, start_ts: request.start_ts, commit_ts }))
    } else {
        way.into()
    };
    for new in plan.new {
        // The next entry takes the locks so far for those of an earlier attempt.
        if matches!(way, Way::TwoPhases | Way::Async(_)) && rows.has_heads && rows.is_full() {
            return Ok(again());
        }
        new.write(request, way, least_ts, rows);
    }
    Ok(outcome)
}

impl<'a> Plan<'a> {
    fn add(
        &mut self,
        request: &Prewrite,
        mutation: &'a Mutation,
        lock: Option<Lock>,
        mut newest: Option<Version>,
    ) {
        let is_pessimistic = !request.for_update_ts.is_zero();
        let pessimistic = match lock {
            Some(lock) if lock.start_ts != request.start_ts && mutation.guard == Guard::Locked => {
                return self.fail(lock_lost());
            }
            // No waiter ends a pessimistic transaction's conflict here, so a TTL of zero tells its client not to wait.
            Some(lock) if lock.start_ts != request.start_ts && is_pessimistic => {
                return self.meet(Lock { ttl_ms: 0, ..lock });
            }
            Some(lock) if lock.start_ts != request.start_ts => return self.meet(lock),
            Some(lock) if lock.kind != LockKind::Pessimistic => {
                return self.repeated.push((lock.is_async, lock.min_commit_ts));
            }
            Some(_) if !is_pessimistic => {
                return self.fail(KeyError::Abort(
                    "LockTypeNotMatch: an optimistic prewrite has met its own pessimistic lock".to_owned(),
                ));
            }
            Some(lock) if ![Timestamp::ZERO, lock.for_update_ts].contains(&mutation.locked_at) => {
                return self.fail(lock_lost());
            }
            // Thousands of long primaries would fill the memory.
            own => own.map(|lock| Lock { primary: request.primary.clone(), ..lock }),
        };
        if let Err(error) = check_versions(request, mutation, pessimistic.is_some(), newest.as_ref()) {
            return self.fail(error);
        }
        let has_value = newest.as_ref().is_some_and(|newest| newest.value.is_some());
        if mutation.assertion == if has_value { Assertion::Absent } else { Assertion::Exists } {
            let existing =
                newest.as_ref().map(|newest| (newest.start_ts, newest.commit_ts)).unwrap_or_default();
            let (key, start_ts, assertion) = (mutation.key.clone(), request.start_ts, mutation.assertion);
            self.failed_assertion.get_or_insert(KeyError::AssertionFailed {
                key,
                start_ts,
                assertion,
                existing,
            });
        }
        if mutation.kind == MutationKind::CheckAbsent {
            return;
        }
        if let Some(Value::Inline(value)) = newest.as_mut().and_then(|newest| newest.value.as_mut()) {
            self.moved_bytes += value.len();
            if !request.is_one_phase || self.moved_bytes > MOVED_BYTES_MAX {
                drop(std::mem::take(value));
            }
        }
        self.new.push(NewLock { mutation, pessimistic, newest });
    }

    fn meet(&mut self, lock: Lock) {
        if self.lock_bytes < OUTCOME_BYTES_MAX {
            self.lock_bytes += size_of::<Lock>() + lock.size_bytes();
            self.locks_in_the_way.push(KeyError::Locked(Box::new(lock)));
        }
    }

    fn fail(&mut self, error: KeyError) {
        self.error.get_or_insert(error);
    }

    /// Chooses one way for all keys. Locks of an earlier attempt keep their timestamps: their client may have them already.
    fn choose_way(&self, request: &Prewrite, least_ts: Timestamp, has_heads: bool) -> Way {
        let repeated_ts = self.repeated.iter().map(|(_, ts)| *ts).max();
        if !(request.is_async || request.is_one_phase) || self.repeated.iter().any(|(is_async, _)| !is_async)
        {
            return Way::TwoPhases;
        } else if let Some(ts) = repeated_ts.filter(|_| self.new.is_empty()) {
            return Way::Async(ts);
        }
        let own = self
            .new
            .iter()
            .flat_map(|new| &new.pessimistic)
            .map(|lock| lock.min_commit_ts.max(lock.for_update_ts.next()));
        let named = [request.start_ts.next(), request.for_update_ts.next(), request.min_commit_ts];
        if self.new.is_empty() && !request.is_one_phase {
            // No lock keeps this answer, so it must not raise the timestamp at which the client commits.
            return Way::Async(named.into_iter().fold(Timestamp::ZERO, Timestamp::max));
        }
        let ts = own.chain(named).chain(repeated_ts).fold(least_ts, Timestamp::max);
        let is_too_late = !request.max_commit_ts.is_zero() && ts > request.max_commit_ts;
        let is_too_early = self.new.iter().flat_map(|new| &new.newest).any(|newest| newest.commit_ts >= ts);
        // A forced lock has the timestamp of a commit, which may be the one after placement's last.
        let known_ts = named.into_iter().fold(least_ts, Timestamp::max);
        let is_ahead = has_heads
            && self.new.iter().flat_map(|new| &new.pessimistic).any(|lock| lock.for_update_ts >= known_ts);
        if least_ts.is_zero() || is_too_late || is_too_early || is_ahead {
            Way::TwoPhases
        } else if request.is_one_phase && repeated_ts.is_none() {
            if self.moved_bytes <= MOVED_BYTES_MAX {
                Way::OnePhase(ts)
            } else if has_heads {
                Way::OnePhaseByLocks(ts)
            } else {
                Way::TwoPhases
            }
        } else if request.is_async {
            Way::Async(ts)
        } else {
            Way::TwoPhases
        }
    }
}

impl NewLock<'_> {
    fn write(self, request: &Prewrite, way: Way, least_ts: Timestamp, rows: &mut Rows<'_>) {
        let NewLock { mutation, pessimistic, newest } = self;
        let (kind, value) = match mutation.kind {
            MutationKind::Put | MutationKind::Insert => {
                (LockKind::Put, rows.put_value(&mutation.key, request.start_ts, mutation.value.clone()))
            }
            MutationKind::Delete => (LockKind::Delete, Value::EMPTY),
            MutationKind::Keep | MutationKind::CheckAbsent => (LockKind::Keep, Value::EMPTY),
        };
        let was_locked = pessimistic.is_some();
        let before = pessimistic.unwrap_or_default();
        let mut lock = Lock {
            key: mutation.key.clone(),
            primary: request.primary.clone(),
            kind,
            start_ts: request.start_ts,
            ttl_ms: request.ttl_ms.max(before.ttl_ms),
            txn_size: request.txn_size,
            for_update_ts: request.for_update_ts.max(before.for_update_ts),
            min_commit_ts: request.min_commit_ts.max(before.min_commit_ts),
            is_async: false,
            secondaries: Vec::new(),
        };
        match way {
            Way::TwoPhases if rows.has_heads => {
                // The newest commit may have the timestamp that placement gives out next, so this one may equal it.
                let max_ts = newest.map_or(least_ts, |newest| newest.commit_ts.max(least_ts)).previous();
                rows.put_lock(LockRow { max_ts, ..LockRow::new(lock, value) });
            }
            Way::TwoPhases => rows.put_lock(LockRow::new(lock, value)),
            Way::OnePhaseByLocks(commit_ts) => {
                (lock.primary, lock.min_commit_ts, lock.ttl_ms) = (lock.key.clone(), commit_ts, 0);
                rows.put_lock(LockRow { is_committed: true, ..LockRow::new(lock, value) });
            }
            Way::Async(ts) => {
                (lock.is_async, lock.min_commit_ts) = (true, ts);
                if lock.key == lock.primary {
                    lock.secondaries.clone_from(&request.secondaries);
                }
                rows.put_lock(LockRow::new(lock, value));
            }
            Way::OnePhase(commit_ts) => {
                if was_locked {
                    rows.unlock(&mutation.key);
                }
                rows.put_version(LockRow::new(lock, value), commit_ts, newest);
            }
        }
    }
}

impl From<Way> for TxnOutcome {
    fn from(way: Way) -> TxnOutcome {
        let (min_commit_ts, commit_ts) = match way {
            Way::TwoPhases => (Timestamp::ZERO, Timestamp::ZERO),
            Way::Async(ts) => (ts, Timestamp::ZERO),
            Way::OnePhase(ts) | Way::OnePhaseByLocks(ts) => (Timestamp::ZERO, ts),
        };
        TxnOutcome::Prewritten { min_commit_ts, commit_ts }
    }
}

/// Checks a mutation against the key's newest version.
fn check_versions(
    request: &Prewrite,
    mutation: &Mutation,
    is_locked: bool,
    newest: Option<&Version>,
) -> std::result::Result<(), KeyError> {
    let Some(newest) = newest else { return Ok(()) };
    match mutation.guard {
        Guard::Optimistic if newest.commit_ts > request.start_ts => {
            let reason = if request.for_update_ts.is_zero() {
                ConflictReason::Optimistic
            } else {
                ConflictReason::Deferred
            };
            return Err(conflict(request, mutation, (newest.start_ts, newest.commit_ts), reason));
        }
        // A lock that has expired does no harm if nobody has written the key meanwhile.
        Guard::Locked if !is_locked && newest.commit_ts >= request.start_ts => return Err(lock_lost()),
        Guard::Optimistic | Guard::Locked | Guard::Blind => {}
    }
    // The second is a check that takes a lock: see `Prewrite::normalized`.
    let wants_none = matches!(
        (mutation.kind, mutation.assertion),
        (MutationKind::Insert | MutationKind::CheckAbsent, _) | (MutationKind::Keep, Assertion::Absent)
    );
    if newest.value.is_some() && wants_none {
        return Err(KeyError::Exists { key: mutation.key.clone() });
    }
    Ok(())
}

fn conflict(
    request: &Prewrite,
    mutation: &Mutation,
    other: (Timestamp, Timestamp),
    reason: ConflictReason,
) -> KeyError {
    let (key, primary, (other_start_ts, other_commit_ts)) =
        (mutation.key.clone(), request.primary.clone(), other);
    KeyError::Conflict(Box::new(Conflict {
        key,
        primary,
        start_ts: request.start_ts,
        other_start_ts,
        other_commit_ts,
        reason,
    }))
}

fn lock_lost() -> KeyError {
    KeyError::Abort(
        "PessimisticLockNotFound: a lock of the transaction has expired: repeat the transaction".to_owned(),
    )
}
