//! The table files, as the manifest describes them. RocksDB's counts of their pairs are missing after a restart.

use std::{collections::BTreeMap, ops::RangeInclusive};

use rocksdb::LiveFile;

use crate::rocks::Db;

pub(super) struct Table {
    /// A later table has a higher one.
    pub(super) number: u64,
    pub(super) level: i32,
    pub(super) size_bytes: u64,
    pub(super) first_key: Vec<u8>,
    pub(super) last_key: Vec<u8>,
    /// The sequence numbers of its writes. A compaction sets that of a write to zero once no older one of its key is left.
    pub(super) sequences: RangeInclusive<u64>,
}

/// Returns the tables by level and first key; `None` if a flush or a compaction has ended meanwhile.
pub(super) fn list(db: &Db) -> Option<Vec<Table>> {
    let text = db.describe_tables();
    let mut sequences: BTreeMap<_, _> = text.lines().filter_map(parse).collect();
    let table = |file: LiveFile| {
        let number = file.name.trim_matches(|letter: char| !letter.is_ascii_digit()).parse().ok()?;
        Some(Table {
            number,
            level: file.level,
            size_bytes: file.size as u64,
            first_key: file.start_key.unwrap_or_default(),
            last_key: file.end_key.unwrap_or_default(),
            sequences: sequences.remove(&number)?,
        })
    };
    let mut tables: Vec<_> = db.live_files().into_iter().map(table).collect::<Option<_>>()?;
    tables.sort_by(|left, right| (left.level, &left.first_key).cmp(&(right.level, &right.first_key)));
    Some(tables)
}

/// Parses a line that begins with ` NUMBER:SIZE[FIRST .. LAST]`.
fn parse(line: &str) -> Option<(u64, RangeInclusive<u64>)> {
    let (number, rest) = line.trim_start().split_once(':')?;
    let (first, last) = rest.split_once('[')?.1.split_once(']')?.0.split_once(" .. ")?;
    Some((number.parse().ok()?, first.parse().ok()?..=last.parse().ok()?))
}
