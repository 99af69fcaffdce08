//! The bytes that steps of transactions write, and the work of their reads.

use std::sync::Arc;

use engine::KvEngine;
use types::{ClusterVersion, KeyRange, RegionId, Term, WallTime, txn::Timestamp};

use super::{
    script::Words,
    txn::{parse_command, parse_query, show_answer},
};
use crate::{
    RegionTime, Round,
    command::{self, Scope},
    limits::MOVED_BYTES_MAX,
    read::{Budget, ReadScope},
    testing::engine_with,
    txn::TxnReading,
};

struct Region {
    engine: Arc<dyn KvEngine>,
    version: u32,
}

impl Region {
    /// Returns the batch of one entry with these commands.
    fn apply(&self, lines: &[String]) -> Round {
        let (mut round, time) = (Round::new(), RegionTime::new(WallTime(0), WallTime(0)));
        let scope = Scope {
            closed: None,
            region_id: RegionId(2),
            range: &KeyRange::ALL,
            term: Term(1),
            time,
            rules: crate::EntryRules::of(ClusterVersion(self.version)),
            min_commit_ts: Timestamp(1),
        };
        for line in lines {
            command::apply(&parse_command(&words(line)).unwrap().into(), &scope, &*self.engine, &mut round)
                .unwrap();
        }
        round
    }

    fn write(&self, line: String) {
        self.engine.write(self.apply(&[line]).batch()).unwrap();
    }

    /// Returns the answer to a query, and its work.
    fn read(&self, line: &str) -> (String, usize) {
        let scope = ReadScope {
            region_id: RegionId(2),
            range: &KeyRange::ALL,
            time: RegionTime::new(WallTime(0), WallTime(0)),
        };
        let (mut reading, mut budget) =
            (TxnReading::new(parse_query(&words(line))).unwrap(), Budget::new(usize::MAX));
        let answer = reading.advance(&scope, &*self.engine.snapshot(), &mut budget).unwrap();
        (show_answer(&answer.unwrap()), budget.spent_bytes())
    }
}

fn words(line: &str) -> Words<'_> {
    Words { words: line.split(' ').collect() }
}

#[test]
fn an_entry_of_changes_to_large_locks_has_a_small_batch_and_may_be_applied_again() {
    for (version, bytes_max) in [(2, MOVED_BYTES_MAX + (1 << 20)), (3, 4 << 10)] {
        let region = Region { engine: engine_with([]), version };
        ('a'..='z').for_each(|key| region.write(format!("prewrite 10 {key}=1MiB min=11")));
        let changes = |ts| {
            ('a'..='z').flat_map(move |key| {
                [format!("status 10 {key} reader={ts}"), format!("heartbeat 10 {key} ttl={ts}")]
            })
        };
        let entry: Vec<_> = (20..23).flat_map(changes).collect();
        // A crash loses the first batch.
        let [lost, written] = [(); 2].map(|()| region.apply(&entry));
        assert!(lost.batch().size_bytes() <= bytes_max, "{}", lost.batch().size_bytes());
        region.engine.write(written.batch()).unwrap();
        let (locks, work) = region.read("locks 10 ..");
        assert_eq!(locks.matches("for 22 ms from 23").count(), 26, "{locks}");
        assert!(version == 2 || work < 16 << 10, "{work}");
        assert_eq!(region.read("scan 30 .. committed=10").0.matches("1048576 bytes").count(), 26);
    }
}

#[test]
fn a_smaller_limit_costs_no_more_and_archived_keys_cost_nothing() {
    let region = Region { engine: engine_with([]), version: 3 };
    region.write("prewrite 1 m=1 one-phase".to_owned());
    let (fresh, others) = (region.read("scan 50 .."), || ('a'..='z').filter(|key| *key != 'm'));
    for key in others() {
        region.write(format!("prewrite 10 {key}=1 one-phase"));
        region.write(format!("prewrite 20 delete:{key} one-phase"));
    }
    // The other keys are too new, or deleted.
    for scan in ["scan 5 ..", "scan 5 .. reverse", "scan 50 ..", "scan 50 .. reverse"] {
        let [one, many] = [1, 100].map(|limit| region.read(&format!("{scan} limit={limit}")));
        assert!(one.0 == "m=1" && one <= many, "{scan}: {one:?}, {many:?}");
    }
    others().for_each(|key| region.write(format!("archive 30 {key}")));
    assert_eq!(region.read("scan 50 .."), fresh);
}

#[test]
fn a_prewrite_conflicts_with_a_deletion_that_its_own_entry_has_archived() {
    let region = Region { engine: engine_with([]), version: 3 };
    region.write("prewrite 20 delete:a one-phase".to_owned());
    // The first command finds no archive point.
    let entry = ["prewrite 15 b=1", "archive 30 a", "prewrite 15 a=1"].map(str::to_owned);
    assert_eq!(region.apply(&entry).batch().len(), region.apply(&entry[..2]).batch().len());
}

#[test]
fn commands_whose_rows_are_read_ahead_see_the_engine_and_their_own_entry() {
    let region = Region { engine: engine_with([]), version: 3 };
    let all = |value: &str| Vec::from_iter(('a'..='z').rev().map(|key| format!("{key}={value}"))).join(" ");
    let writes = |lines: &[String]| region.apply(lines).batch().len();
    // The engine has neither the locks that the commit ends, nor the versions that the last prewrite conflicts with.
    let entry = [
        format!("prewrite 10 {}", all("1")),
        format!("commit 10 {} at=20", all("1")),
        format!("prewrite 15 {}", all("2")),
    ];
    assert_eq!([writes(&entry[..2]), writes(&entry)], [3 * 26; 2]);
    region.engine.write(region.apply(&entry).batch()).unwrap();
    assert_eq!(region.read("scan 30 ..").0.matches("=1").count(), 26);

    let prewrite = |start_ts: u64| writes(&[format!("prewrite {start_ts} {}", all("3"))]);
    assert_eq!([prewrite(15), prewrite(30)], [0, 26], "a newer version");
    region.write("rollback 30 m".to_owned());
    assert_eq!([prewrite(30), prewrite(31)], [0, 26], "a status record");
    region.write("prewrite 40 m=4".to_owned());
    assert_eq!(prewrite(41), 0, "a lock");
}
