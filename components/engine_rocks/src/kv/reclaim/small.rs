//! The merging of small tables in the last level.
//!
//! A bulk load ingests files of a few mebibytes into the last level, where RocksDB never compacts them. A terabyte would stay in
//! several hundred thousand tables, which reads would have to open again and again.

use super::{
    Effort, Work,
    pieces::LAST_LEVEL,
    tables::{self, Table},
};
use crate::kv::spans::Span;

/// The least number of tables that one compaction merges. Each is at most this part of a full table.
const MERGED_COUNT_MIN: u64 = 8;

impl Work {
    pub(super) fn merge_small_tables(&self, effort: Effort) {
        let db = &self.database.db;
        for span in find_runs(&tables::list(db).unwrap_or_default(), self.options.table_bytes) {
            let may_go_on = self.wait(self.rest(effort), effort, |state| state.asked.is_some())
                && self.throttle.backlog(db).rate.is_none()
                && self.database.files.allow_compactions(db);
            if !may_go_on || self.attempt(effort, || self.compact(&span)).is_none() {
                return;
            }
        }
    }
}

/// Returns the keys of neighbours that are small, and were written in the order of their keys. A newer table before an older one is
/// the front of a load: if a merged table covered the keys between them, the load's next files could not enter the last level.
fn find_runs(tables: &[Table], table_bytes: u64) -> Vec<Span> {
    let last = &tables[tables.partition_point(|table| table.level < LAST_LEVEL)..];
    let is_small = |table: &Table| table.size_bytes <= table_bytes / MERGED_COUNT_MIN;
    let mut run_bytes = 0;
    let runs = last.chunk_by(|left, right| {
        run_bytes += left.size_bytes;
        let goes_on =
            is_small(left) && is_small(right) && left.number < right.number && run_bytes < table_bytes;
        run_bytes *= u64::from(goes_on);
        goes_on
    });
    let span =
        |run: &[Table]| Span::new(&run[0].first_key, &[&run[run.len() - 1].last_key[..], &[0]].concat());
    runs.filter(|run| run.len() as u64 >= MERGED_COUNT_MIN).map(span).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_ends_at_a_large_table_at_the_front_of_a_load_and_when_it_is_full() {
        let runs = |numbers: &[u64], large: u8| {
            let table = |(number, key): (&u64, u8)| Table {
                number: *number,
                level: LAST_LEVEL,
                size_bytes: if key == large { 13 } else { 10 },
                first_key: vec![key],
                last_key: vec![key],
                sequences: 0..=0,
            };
            let tables = Vec::from_iter(numbers.iter().zip(0..).map(table));
            Vec::from_iter(find_runs(&tables, 100).iter().map(|span| (span.start[0], span.end[0])))
        };
        let ascending = Vec::from_iter(0..25);
        assert_eq!(runs(&ascending, 99), [(0, 9), (10, 19)]);
        assert_eq!(runs(&ascending, 7), [(8, 17)]);
        assert_eq!(runs(&[&ascending[..8], &ascending[..9]].concat(), 99), [(0, 7), (8, 16)]);
    }
}
