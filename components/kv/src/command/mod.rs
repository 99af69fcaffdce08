//! Commands: the checks before they are proposed, and their writes when they are applied. Each has a file of its own.
//!
//! To add a command, write its file with a `Handler`, and add it to `with_handler`.

mod batch_delete;
mod batch_put;
mod bounds;
mod compare_and_swap;
mod delete;
mod delete_range;
mod feeds;
pub mod fence;
mod invalid;
pub mod load;
mod placement;
mod put;
mod remove_expired;

use engine::KvEngine;
use types::{
    Command, KeyRange, Outcome, RegionId, Term, WallTime,
    txn::{Timestamp, TxnCommand},
};

use crate::{Error, RegionTime, Result, Round, txn, value::Expiry};

pub use crate::limits::KEY_BYTES_MAX;
pub use bounds::Bounds;
pub use invalid::Invalid;
pub(crate) use invalid::check_nonempty_key;

/// The region and the moment in which a command is applied. Every field is the same on each peer of the region.
#[derive(Clone, Copy, Debug)]
pub struct Scope<'a> {
    pub region_id: RegionId,
    /// The keys of the region at the command's index. The placement group ignores it.
    pub range: &'a KeyRange,
    /// The term of the command's entry.
    pub term: Term,
    /// The time that the region clock and the wall time in the command's entry make.
    pub time: RegionTime,
    /// The rules of the version in the command's entry.
    pub rules: crate::EntryRules,
    /// The least commit timestamp that the region may choose in the command's entry. Zero: it may choose none.
    pub min_commit_ts: Timestamp,
    /// The keys that an open restore refuses to the command's sender.
    pub closed: Option<&'a KeyRange>,
}

impl Scope<'_> {
    /// Returns the time from which the lives of new values and sessions count.
    pub(crate) fn now(&self) -> WallTime {
        if self.rules.uses_present_time { self.time.present } else { self.time.clock }
    }

    /// Returns the expiry of a value that gets `ttl_seconds` now, or `None` if that is zero.
    fn expiry_after(&self, ttl_seconds: u64) -> Option<Expiry> {
        let kind = if self.rules.uses_present_time { Expiry::ByPresentTime } else { Expiry::ByRegionClock };
        end_after(self.now(), ttl_seconds).map(kind)
    }
}

/// Returns the end of a time to live, or `None` if that is zero. A sum beyond the largest time becomes the largest time.
fn end_after(now: WallTime, ttl_seconds: u64) -> Option<WallTime> {
    (ttl_seconds != 0).then(|| WallTime(now.0.saturating_add(ttl_seconds.saturating_mul(1_000))))
}

/// The behaviour of one kind of command.
pub(crate) trait Handler<'a> {
    /// Checks the command before it is proposed, except for its size.
    fn check(&self) -> std::result::Result<(), Invalid>;

    /// Returns the keys that the command reads or writes.
    fn bounds(&self) -> Bounds<'a>;

    /// Adds the command's writes to the round and returns the outcome. The caller has checked that the bounds lie
    /// within the scope. If there is a deterministic error, this must find it before the first write.
    fn apply(&self, scope: &Scope<'_>, engine: &dyn KvEngine, round: &mut Round) -> Result<Outcome>;
}

/// Applies a command: adds its writes to the round and returns the outcome. A command with a key outside of the scope's
/// range is refused as a whole.
pub fn apply(
    command: &Command,
    scope: &Scope<'_>,
    engine: &dyn KvEngine,
    round: &mut Round,
) -> Result<Outcome> {
    with_handler(command, |handler| {
        handler.bounds().check_within(scope.region_id, scope.range)?;
        // Here, and not before the sessions: a repeated write that has taken effect still gets its answer.
        if scope.closed.is_some_and(|closed| command.begins_change_in(closed)) {
            return Err(Error::Closed);
        }
        handler.apply(scope, engine, round)
    })
}

/// Checks a command before it is proposed. The error tells the sender what to do.
pub fn check(command: &Command) -> std::result::Result<(), Invalid> {
    if command.is_too_large() {
        return Err(Invalid::TooLarge { size_bytes: command.expanded_bytes() });
    }
    with_handler(command, |handler| handler.check())
}

/// Returns the keys that a command reads or writes.
#[must_use]
pub fn bounds(command: &Command) -> Bounds<'_> {
    with_handler(command, |handler| handler.bounds())
}

/// Returns [`Command::size_bytes`].
#[must_use]
pub fn size_bytes(command: &Command) -> usize {
    command.size_bytes()
}

/// Cuts off the part of a command that lies after its region. This happens once, before the command is proposed.
///
/// Only the end of a range is cut. Clients send a whole range to the region of its first key, and continue where that
/// region ends. A range that begins outside of the region stays as it is, and [`Bounds::check_within`] refuses it.
pub fn clip(command: &mut Command, range: &KeyRange) {
    if let Command::DeleteRange { range: deleted } = command {
        delete_range::clip(deleted, range);
    } else if let Command::Txn(command) = command
        && let TxnCommand::DeleteRange(deleted) = &mut **command
    {
        delete_range::clip(deleted, range);
    }
}

fn with_handler<'a, T>(command: &'a Command, visit: impl FnOnce(&dyn Handler<'a>) -> T) -> T {
    match command {
        Command::Put(pair) => visit(&put::Put(pair)),
        Command::BatchPut { pairs } => visit(&batch_put::BatchPut(pairs)),
        Command::Delete { key } => visit(&delete::Delete(key)),
        Command::BatchDelete { keys } => visit(&batch_delete::BatchDelete(keys)),
        Command::DeleteRange { range } => visit(&delete_range::DeleteRange(range)),
        Command::CompareAndSwap(swap) => visit(&compare_and_swap::Swap(swap)),
        Command::Fence { range, least_owner, closed } => {
            visit(&fence::Raise { range, least_owner: *least_owner, closed: closed.as_deref() })
        }
        Command::Feeds(_) => visit(&feeds::Feeds),
        Command::Load(load) => visit(&load::Ingest(load)),
        Command::Txn(command) => visit(&txn::Step(command)),
        Command::Placement(txn) => visit(&placement::Transaction(txn)),
        Command::RemoveExpired { range, expired_by } => {
            visit(&remove_expired::RemoveExpired { range, expired_by: *expired_by })
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use types::{CompareAndSwap, Condition, Pair, PlacementTxn, size::COMMAND_BYTES_MAX};

    use super::*;

    fn pair(key_bytes: usize, value_bytes: usize) -> Pair {
        Pair { key: vec![b'k'; key_bytes].into(), value: vec![b'v'; value_bytes].into(), ttl_seconds: 0 }
    }

    /// Returns one command of each kind that names a key of this length.
    fn commands_with(key_bytes: usize) -> Vec<Command> {
        let key = Bytes::from(vec![b'k'; key_bytes]);
        let good = Bytes::from("good");
        let condition = Condition::AtMost { key: key.clone(), number: 1 };
        vec![
            Command::Put(pair(key_bytes, 1)),
            Command::BatchPut { pairs: vec![pair(1, 1), pair(key_bytes, 1)] },
            Command::Delete { key: key.clone() },
            Command::BatchDelete { keys: vec![good.clone(), key.clone()] },
            Command::CompareAndSwap(CompareAndSwap {
                key: key.clone(),
                expected: None,
                replacement: None,
                ttl_seconds: 0,
            }),
            Command::Placement(PlacementTxn {
                term: Term(1),
                conditions: vec![condition],
                writes: vec![(good.clone(), None)],
            }),
            Command::Placement(PlacementTxn {
                term: Term(1),
                conditions: vec![],
                writes: vec![(key, Some(good))],
            }),
        ]
    }

    #[test]
    fn keys_have_a_length() {
        let longest = types::memcomparable::encode_key(&[b'r'; 4 + KEY_BYTES_MAX]).len();
        for (key_bytes, expected) in [
            (1, Ok(())),
            (longest, Ok(())),
            (longest + 1, Err(Invalid::KeyTooLong { size_bytes: longest + 1 })),
        ] {
            for command in commands_with(key_bytes) {
                assert_eq!(check(&command), expected, "a key of {key_bytes} bytes in {command:?}");
            }
        }
    }

    #[test]
    fn only_a_raw_key_may_be_empty() {
        for command in commands_with(0) {
            let refusal = matches!(command, Command::Placement(_)).then_some(Invalid::EmptyKey);
            assert_eq!(check(&command).err(), refusal, "{command:?}");
        }
    }

    #[test]
    fn bounds_of_ranges_may_be_empty_or_long() {
        let range = KeyRange::new("", vec![0xff; KEY_BYTES_MAX + 1]);
        assert_eq!(check(&Command::DeleteRange { range }), Ok(()));
    }

    #[test]
    fn commands_have_a_size() {
        let overhead = size_bytes(&Command::Put(pair(1, 0)));
        let fits = COMMAND_BYTES_MAX - overhead;
        assert_eq!(check(&Command::Put(pair(1, fits))), Ok(()));
        let too_large = Err(Invalid::TooLarge { size_bytes: COMMAND_BYTES_MAX + 1 });
        assert_eq!(check(&Command::Put(pair(1, fits + 1))), too_large);
        let half = COMMAND_BYTES_MAX / 2 - overhead;
        assert_eq!(check(&Command::BatchPut { pairs: vec![pair(1, half), pair(1, half)] }), Ok(()));
        assert_eq!(check(&Command::BatchPut { pairs: vec![pair(1, half), pair(1, half + 1)] }), too_large);
        let value = Some(Bytes::from(vec![0; COMMAND_BYTES_MAX / 2]));
        let swap =
            CompareAndSwap { key: "k".into(), expected: value.clone(), replacement: value, ttl_seconds: 0 };
        assert!(matches!(check(&Command::CompareAndSwap(swap)), Err(Invalid::TooLarge { .. })));
    }
}
