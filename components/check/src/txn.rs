//! The check of transactions for snapshot isolation.
//!
//! Timestamps name the order of commits, so no search is needed: every read must equal a replay of the commits in that order.

use std::collections::BTreeMap;

use types::txn::Timestamp;

type Key = Vec<u8>;
type Value = Option<Vec<u8>>;

/// One transaction, as its client has seen it.
#[derive(Clone, Debug, Default)]
pub struct Record {
    /// [`Timestamp::MAX`]: it reads the newest values, which are those of any timestamp from `known_ts` on.
    pub start_ts: Timestamp,
    /// The latest commit that was acknowledged before the transaction took its timestamp, or zero. For a read of the newest value,
    /// only the commits of its key count.
    pub known_ts: Timestamp,
    /// Of the snapshot.
    pub reads: Vec<(Key, Value)>,
    /// The values that pessimistic locks have returned.
    pub locked: BTreeMap<Key, Value>,
    pub writes: BTreeMap<Key, Value>,
    /// Zero: it is not committed.
    pub commit_ts: Timestamp,
}

/// A history that snapshot isolation does not allow.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    #[error("transaction {start_ts} has read {found:?} in {key}, where the commits leave {expected:?}")]
    WrongRead { start_ts: Timestamp, key: String, found: Option<String>, expected: Option<String> },
    #[error("transaction {start_ts} has written {key} without seeing its commit at {other_ts}")]
    LostUpdate { start_ts: Timestamp, key: String, other_ts: Timestamp },
    #[error("transaction {start_ts} misses the commit at {known_ts}, which was acknowledged before it began")]
    Stale { start_ts: Timestamp, known_ts: Timestamp },
    #[error("transaction {start_ts} has committed at {commit_ts}")]
    EarlyCommit { start_ts: Timestamp, commit_ts: Timestamp },
}

/// The commits of each key, ascending.
struct Versions<'a>(BTreeMap<&'a Key, Vec<&'a Record>>);

/// Checks a history. Returns the number of committed transactions that have read a key which another one wrote before their commit.
/// Snapshot isolation allows that, and write skew needs it.
pub fn check(records: &[Record]) -> Result<usize, Violation> {
    let committed = || records.iter().filter(|record| !record.commit_ts.is_zero());
    let mut versions = Versions(BTreeMap::new());
    for record in committed() {
        record.writes.keys().for_each(|key| versions.0.entry(key).or_default().push(record));
    }
    versions.0.values_mut().for_each(|writers| writers.sort_by_key(|writer| writer.commit_ts));
    for record @ &Record { start_ts, known_ts, .. } in records {
        if start_ts < known_ts {
            return Err(Violation::Stale { start_ts, known_ts });
        }
        let is_newest = start_ts == Timestamp::MAX;
        for (key, found) in
            record.reads.iter().filter(|(key, found)| !is_newest || !versions.is_later(key, known_ts, found))
        {
            versions.check_read(record, key, if is_newest { known_ts } else { start_ts }, found)?;
        }
    }
    for record @ &Record { start_ts, commit_ts, .. } in committed() {
        if commit_ts <= start_ts {
            return Err(Violation::EarlyCommit { start_ts, commit_ts });
        }
        record
            .locked
            .iter()
            .try_for_each(|(key, found)| versions.check_read(record, key, commit_ts, found))?;
        for key in record.writes.keys().filter(|key| !record.locked.contains_key(*key)) {
            if let Some(other) = versions.unseen(record, key) {
                return Err(Violation::LostUpdate { start_ts, key: text(key), other_ts: other.commit_ts });
            }
        }
    }
    Ok(committed()
        .filter(|record| record.reads.iter().any(|(key, _)| versions.unseen(record, key).is_some()))
        .count())
}

impl Versions<'_> {
    /// Returns the last other transaction that has written a key up to a timestamp.
    fn last(&self, reader: &Record, key: &Key, ts: Timestamp) -> Option<&Record> {
        self.0
            .get(key)?
            .iter()
            .rfind(|writer| writer.commit_ts <= ts && !std::ptr::eq(**writer, reader))
            .copied()
    }

    /// Returns a transaction that has written a key between the start and the commit of another.
    fn unseen(&self, record: &Record, key: &Key) -> Option<&Record> {
        self.last(record, key, record.commit_ts).filter(|other| other.commit_ts > record.start_ts)
    }

    /// Returns whether a commit after a timestamp has given a key this value.
    fn is_later(&self, key: &Key, ts: Timestamp, value: &Value) -> bool {
        self.0
            .get(key)
            .into_iter()
            .flatten()
            .any(|writer| writer.commit_ts > ts && writer.writes[key] == *value)
    }

    fn check_read(&self, reader: &Record, key: &Key, ts: Timestamp, found: &Value) -> Result<(), Violation> {
        let expected = self.last(reader, key, ts).and_then(|writer| writer.writes[key].as_deref());
        if expected == found.as_deref() {
            return Ok(());
        }
        let (found, expected) = (found.as_deref().map(text), expected.map(text));
        Err(Violation::WrongRead { start_ts: reader.start_ts, key: text(key), found, expected })
    }
}

fn text(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Pairs are `key=value`, and an empty value is none.
    fn record(start_ts: u64, reads: &str, writes: &str, commit_ts: u64) -> Record {
        let pairs = |text: &str| -> Vec<(Key, Value)> {
            let pairs = text.split_whitespace().filter_map(|pair| pair.split_once('='));
            pairs.map(|(key, value)| (key.into(), (!value.is_empty()).then(|| value.into()))).collect()
        };
        let (start_ts, commit_ts, writes) =
            (Timestamp(start_ts), Timestamp(commit_ts), pairs(writes).into_iter().collect());
        Record { start_ts, reads: pairs(reads), writes, commit_ts, ..Record::default() }
    }

    #[test]
    fn write_skew_is_allowed_and_counted() {
        assert_eq!(
            check(&[record(1, "a= b=", "a=1", 3), record(2, "a= b=", "b=1", 4), record(4, "a=1 b=1", "", 0)]),
            Ok(1)
        );
    }

    #[test]
    fn each_anomaly_is_found() {
        let writer = record(1, "", "a=1 b=1", 3);
        let found = |other: Record| check(&[writer.clone(), other]).unwrap_err();
        assert!(matches!(found(record(3, "a=1 b=", "", 0)), Violation::WrongRead { .. }), "read skew");
        assert!(matches!(found(record(2, "a=1", "", 0)), Violation::WrongRead { .. }), "a dirty read");
        assert!(matches!(found(record(2, "a=", "a=2", 4)), Violation::LostUpdate { .. }));
        assert!(matches!(
            found(Record { known_ts: Timestamp(3), ..record(2, "", "", 0) }),
            Violation::Stale { .. }
        ));
        assert!(matches!(found(record(5, "", "c=1", 5)), Violation::EarlyCommit { .. }));
        let locking =
            |value: Value| Record { locked: [("a".into(), value)].into(), ..record(2, "", "a=2", 4) };
        assert!(matches!(found(locking(None)), Violation::WrongRead { .. }));
        assert_eq!(check(&[writer.clone(), locking(Some("1".into()))]), Ok(0));
        let aborted = Record { commit_ts: Timestamp::ZERO, ..writer.clone() };
        assert!(matches!(check(&[aborted, record(4, "a=1", "", 0)]), Err(Violation::WrongRead { .. })));
    }
}
