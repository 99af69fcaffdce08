//! The words of transactions in scripts: `txn VERB START WORD…`. `floor T` lets entries choose commit timestamps above T.
//!
//! A mutation is `k=v` with a key of one letter, or `KIND:k`, and `:locked`, `:blind`, `:exists` or `:absent` may follow. The
//! primary is the first key unless `primary=` names one. A lock lives for 3 ms, and `Nms` is the timestamp of a millisecond.

use std::ops::ControlFlow;

use bytes::Bytes;
use engine::KvEngine;
use types::{
    KeyRange, RegionId, WallTime,
    memcomparable::{decode_key, encode_key, encode_range},
    txn::{
        Archive, Assertion, CheckSecondaries, CheckStatus, Commit, Guard, Heartbeat, KeepStatuses, KeyError,
        KeyState, Lock, LockKeys, LockScan, Locking, Mutation, MutationKind, Prewrite, ReadAt, Resolve,
        Rollback, Status, Targets, Timestamp, TxnAnswer, TxnCommand, TxnOutcome, TxnQuery, TxnScan,
        TxnStatus, Unlock,
    },
};

use super::script::Words;
use crate::{
    keys::TxnRow,
    read::Budget,
    txn::{Search, codec::Version},
};

pub(super) fn parse_command(words: &Words<'_>) -> Option<TxnCommand> {
    let (mutations, start_ts) = (mutations(words), start_ts(words));
    let keys: Vec<_> = mutations.iter().map(|mutation| mutation.key.clone()).collect();
    let primary = words.named("primary").map(stored).or_else(|| keys.first().cloned()).unwrap_or_default();
    let [for_update_ts, min_commit_ts, commit_ts] = ["update", "min", "at"].map(|name| ts(words, name));
    let ttl_ms = words.named("ttl").map_or(3, |ttl| ttl.parse().unwrap());
    Some(match words.words[0] {
        "prewrite" => TxnCommand::Prewrite(Prewrite {
            secondaries: words
                .named("others")
                .into_iter()
                .flat_map(|keys| keys.split(','))
                .map(stored)
                .collect(),
            max_commit_ts: ts(words, "max"),
            is_async: words.has("async"),
            is_one_phase: words.has("one-phase"),
            txn_size: 0,
            mutations,
            primary,
            start_ts,
            ttl_ms,
            for_update_ts,
            min_commit_ts,
        }),
        "lock" => TxnCommand::LockKeys(LockKeys {
            for_update_ts: for_update_ts.max(start_ts),
            wants_values: words.has("values"),
            wants_existence: words.has("existence"),
            skips_absent: words.has("skip-absent"),
            is_forced: words.has("forced"),
            mutations,
            primary,
            start_ts,
            ttl_ms,
            min_commit_ts,
            ..LockKeys::default()
        }),
        "status" => TxnCommand::CheckStatus(CheckStatus {
            reader_ts: ts(words, "reader"),
            current_ts: ts(words, "now"),
            rolls_back_absent: words.has("roll-back"),
            is_not_async: words.has("not-async"),
            has_met_pessimistic: words.has("pessimistic"),
            verifies_primary: !words.has("unverified"),
            primary,
            start_ts,
        }),
        "archive" => TxnCommand::Archive(Archive { keys, up_to: start_ts }),
        "keep-statuses" => {
            TxnCommand::KeepStatuses(KeepStatuses { range: KeyRange::ALL, keys, safe_point: start_ts })
        }
        "commit" => TxnCommand::Commit(Commit { keys, start_ts, commit_ts }),
        "rollback" => TxnCommand::Rollback(Rollback { keys, start_ts }),
        "unlock" => TxnCommand::Unlock(Unlock { targets: Targets::Keys(keys), start_ts, for_update_ts }),
        "heartbeat" => TxnCommand::Heartbeat(Heartbeat { primary, start_ts, ttl_ms }),
        "secondaries" => TxnCommand::CheckSecondaries(CheckSecondaries { keys, start_ts }),
        "resolve" => TxnCommand::Resolve(Resolve {
            targets: Targets::Keys(keys),
            fates: vec![TxnStatus { start_ts, commit_ts }],
        }),
        "delete-range" => TxnCommand::DeleteRange(ranges(words).remove(0)),
        _ => return None,
    })
}

pub(super) fn parse_query(words: &Words<'_>) -> TxnQuery {
    let all = |name| words.named(name).map(timestamp).into_iter().collect();
    let at = ReadAt {
        ts: start_ts(words),
        passed: all("passed"),
        committed: all("committed"),
        ..ReadAt::default()
    };
    let (ranges, limit) = (ranges(words), words.named("limit").map_or(100, |limit| limit.parse().unwrap()));
    match words.words[0] {
        "get" => {
            TxnQuery::Get { at, keys: mutations(words).into_iter().map(|mutation| mutation.key).collect() }
        }
        "scan" => TxnQuery::Scan(TxnScan {
            at,
            ranges,
            limit,
            is_key_only: words.has("key-only"),
            is_reverse: words.has("reverse"),
        }),
        "locks" => TxnQuery::Locks(LockScan { max_ts: at.ts, ranges, limit }),
        other => panic!("unknown verb {other}"),
    }
}

/// Returns the command that removes what is due at a safe point.
pub(super) fn collect(region_id: RegionId, words: &Words<'_>, engine: &dyn KvEngine) -> Option<TxnCommand> {
    let mut search = Search::new(region_id, &KeyRange::ALL, start_ts(words));
    search.advance(&*engine.snapshot(), &mut Budget::new(usize::MAX)).unwrap().map(TxnCommand::Collect)
}

pub(super) fn show_outcome(outcome: &TxnOutcome) -> String {
    match outcome {
        TxnOutcome::Done => "done".to_owned(),
        TxnOutcome::Refused(errors) => listed(errors.iter().map(show_error)),
        TxnOutcome::Prewritten { min_commit_ts: Timestamp::ZERO, commit_ts: Timestamp::ZERO } => {
            "prewritten".to_owned()
        }
        TxnOutcome::Prewritten { min_commit_ts, commit_ts: Timestamp::ZERO } => {
            format!("asynchronous from {min_commit_ts}")
        }
        TxnOutcome::Prewritten { commit_ts, .. } => format!("committed at {commit_ts}"),
        TxnOutcome::Locking(Locking { result: Err(error), .. }) => show_error(error),
        TxnOutcome::Locking(Locking { result: Ok(values), conflict_ts, .. }) => {
            let passed = (!conflict_ts.is_zero()).then(|| format!(", behind the commit at {conflict_ts}"));
            format!("has the locks: {values:?}{}", passed.unwrap_or_default())
        }
        TxnOutcome::Ttl(ttl_ms) => format!("lives {ttl_ms} ms"),
        TxnOutcome::Status(Status::Locked { lock, is_passable }) => {
            format!("{}: {}", if *is_passable { "passable" } else { "alive" }, show_lock(lock))
        }
        TxnOutcome::Status(Status::Committed(commit_ts)) => format!("committed at {commit_ts}"),
        TxnOutcome::Status(status) => format!("{status:?}"),
        TxnOutcome::Secondaries { locks, commit_ts } if locks.is_empty() => format!("ended at {commit_ts}"),
        TxnOutcome::Secondaries { locks, .. } => listed(locks.iter().map(show_lock)),
        TxnOutcome::Unfinished(rest) => format!("unfinished: {}", listed(rest.keys().map(|key| plain(key)))),
    }
}

pub(super) fn show_answer(answer: &TxnAnswer) -> String {
    let pair = |(key, found): &(Bytes, KeyState)| match found {
        KeyState::Value { value, .. } if value.len() > 64 => format!("{}: {} bytes", plain(key), value.len()),
        KeyState::Value { value, .. } => format!("{}={}", plain(key), value.escape_ascii()),
        KeyState::Locked(lock) => format!("{} locked by {}", plain(key), lock.start_ts),
    };
    match answer {
        TxnAnswer::Pairs(pairs) => listed(pairs.iter().map(pair)),
        TxnAnswer::Locks(locks) => listed(locks.iter().map(show_lock)),
    }
}

pub(super) fn show_rows(engine: &dyn KvEngine) -> String {
    let mut rows = Vec::new();
    for kind in TxnRow::ALL {
        let range = kind.range(&KeyRange::ALL);
        let mut visit = |key: &[u8], value: &[u8]| {
            let (key, mut ts) = kind.split(key);
            if kind == TxnRow::Newest {
                ts = Version::decode(Bytes::copy_from_slice(value)).unwrap().commit_ts;
            }
            rows.push(format!("{kind:?} {}@{ts}", plain(key)).replace("@0", ""));
            ControlFlow::Continue(())
        };
        engine.snapshot().scan(&range.start_key, &range.end_key, false, &mut visit).unwrap();
    }
    listed(rows.into_iter())
}

fn show_error(error: &KeyError) -> String {
    match error {
        KeyError::Locked(lock) => format!("locked: {}", show_lock(lock)),
        KeyError::Conflict(it) => {
            format!("conflict on {} at {}: {:?}", plain(&it.key), it.other_commit_ts, it.reason)
        }
        KeyError::PrimaryMismatch(lock) => format!("the primary is {}", plain(&lock.primary)),
        KeyError::Exists { .. }
        | KeyError::LockNotFound { .. }
        | KeyError::TxnNotFound { .. }
        | KeyError::CommitTsExpired { .. }
        | KeyError::AssertionFailed { .. }
        | KeyError::Deadlock { .. }
        | KeyError::Abort(_) => {
            let mut error = error.clone();
            error.change_keys(&|key| *key = plain(key).into());
            error.to_string()
        }
    }
}

fn show_lock(lock: &Lock) -> String {
    let Lock { kind, start_ts, ttl_ms, min_commit_ts, .. } = lock;
    let mut text = format!("{} {kind:?} by {start_ts} for {ttl_ms} ms", plain(&lock.key));
    text.extend((!min_commit_ts.is_zero()).then(|| format!(" from {min_commit_ts}")));
    text.extend(
        lock.is_async.then(|| format!(" with {}", listed(lock.secondaries.iter().map(|key| plain(key))))),
    );
    text
}

fn mutations(words: &Words<'_>) -> Vec<Mutation> {
    words.words.iter().skip(2).filter_map(|word| mutation(word)).collect()
}

fn mutation(word: &str) -> Option<Mutation> {
    let mut mutation = Mutation::default();
    for part in word.split(':') {
        match (part, part.split_once('=').unwrap_or((part, ""))) {
            ("delete", _) => mutation.kind = MutationKind::Delete,
            ("keep", _) => mutation.kind = MutationKind::Keep,
            ("insert", _) => mutation.kind = MutationKind::Insert,
            ("check", _) => mutation.kind = MutationKind::CheckAbsent,
            ("locked", _) => mutation.guard = Guard::Locked,
            ("blind", _) => mutation.guard = Guard::Blind,
            ("exists", _) => mutation.assertion = Assertion::Exists,
            ("absent", _) => mutation.assertion = Assertion::Absent,
            (_, (key, value)) if key.len() == 1 => {
                let large =
                    value.strip_suffix("MiB").map(|count| vec![0; count.parse::<usize>().unwrap() << 20]);
                (mutation.key, mutation.value) = (stored(key), large.unwrap_or_else(|| value.into()).into());
            }
            _ => return None,
        }
    }
    Some(mutation).filter(|mutation| !mutation.key.is_empty())
}

fn ranges(words: &Words<'_>) -> Vec<KeyRange> {
    let mut ranges = words.ranges();
    ranges.iter_mut().for_each(encode_range);
    ranges
}

fn start_ts(words: &Words<'_>) -> Timestamp {
    words.words.get(1).filter(|word| !word.contains("..")).map_or(Timestamp::ZERO, |word| timestamp(word))
}

fn ts(words: &Words<'_>, name: &str) -> Timestamp {
    words.named(name).map_or(Timestamp::ZERO, timestamp)
}

fn timestamp(word: &str) -> Timestamp {
    match word.strip_suffix("ms") {
        Some(millis) => Timestamp::at(WallTime(millis.parse().unwrap())),
        None if word == "max" => Timestamp::MAX,
        None => Timestamp(word.parse().unwrap()),
    }
}

fn stored(key: &str) -> Bytes {
    encode_key(key.as_bytes())
}

fn plain(key: &[u8]) -> String {
    decode_key(key).unwrap().escape_ascii().to_string()
}

fn listed(items: impl Iterator<Item = String>) -> String {
    items.reduce(|all, item| format!("{all}, {item}")).unwrap_or_else(|| "nothing".to_owned())
}
