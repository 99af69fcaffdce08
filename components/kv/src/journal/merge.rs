//! The merge of many journals into pages. A page has few rows of each journal, or none, and a scan costs a seek in every level of
//! the engine. So each scan reads ahead, and its rows serve the next pages.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
};

use bytes::Bytes;
use engine::KvSnapshot;
use types::feed::{Position, Row, RowPage};

use super::Head;

/// The rows that were read ahead, by anchor. The caller asks only for positions up to which its rows are complete.
#[derive(Default)]
pub struct Merge {
    after: Position,
    buffers: BTreeMap<Bytes, Buffer>,
}

/// All rows of an anchor after the merge's position, and up to `upto`.
struct Buffer {
    rows: Vec<Row>,
    upto: Position,
    /// The row that did not fit.
    next: Option<Position>,
}

impl Merge {
    /// Returns the position after which the next page begins.
    #[must_use]
    pub fn after(&self) -> Position {
        self.after
    }

    /// Drops the rows up to a position.
    ///
    /// # Panics
    ///
    /// If it has dropped later rows.
    pub fn advance(&mut self, after: Position) {
        assert!(after >= self.after, "a merge moves forward");
        self.after = after;
        self.buffers.retain(|_, buffer| {
            buffer.rows.retain(|row| row.position > after);
            buffer.upto = buffer.upto.max(after);
            buffer.next.unwrap_or(buffer.upto) > after
        });
    }

    /// Fills a page with the rows of these heads, and reads up to `ahead_bytes` further in each. An error comes with its head.
    pub fn fill<'a>(
        &mut self,
        page: &mut RowPage,
        heads: &'a [Head],
        ahead_bytes: usize,
        snapshot: &dyn KvSnapshot,
    ) -> Result<(), (&'a Head, engine::Error)> {
        let (after, end) = (self.after, page.upto());
        // For each head: a position before which its next row does not lie, and that of its last row in the page.
        let mut queue = BinaryHeap::from_iter((0..heads.len()).map(|at| Reverse((after, after, at))));
        while let Some(Reverse((least, mut last, at))) = queue.pop()
            && least <= page.upto()
        {
            let head = &heads[at];
            let empty = Buffer { rows: Vec::new(), upto: after, next: None };
            let buffer = self.buffers.entry(head.anchor.clone()).or_insert(empty);
            if buffer.least_after(last, end).is_some_and(|next| next <= least) {
                match buffer.row_after(last) {
                    Some(row) => {
                        last = row.position;
                        page.insert(row.clone());
                    }
                    None => buffer.read(head, end, ahead_bytes, snapshot).map_err(|error| (head, error))?,
                }
            }
            queue.extend(buffer.least_after(last, end).map(|least| Reverse((least, last, at))));
        }
        Ok(())
    }

    /// Returns the memory that it takes.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        let size_of_one = |(anchor, buffer): (&Bytes, &Buffer)| {
            2 * size_of::<(Bytes, Buffer)>()
                + anchor.len()
                + buffer.rows.capacity() * size_of::<Row>()
                + buffer.rows.iter().map(|row| row.bytes.len()).sum::<usize>()
        };
        self.buffers.iter().map(size_of_one).sum()
    }
}

impl Buffer {
    fn row_after(&self, position: Position) -> Option<&Row> {
        self.rows.get(self.rows.partition_point(|row| row.position <= position))
    }

    /// Returns a lower bound of the next row's position; `None` if there is no such row up to `end`.
    fn least_after(&self, position: Position, end: Position) -> Option<Position> {
        let known = self.row_after(position).map(|row| row.position).or(self.next);
        known.or_else(|| (self.upto < end).then_some(self.upto))
    }

    /// Reads the row that did not fit last time, and as many more as fit.
    fn read(
        &mut self,
        head: &Head,
        end: Position,
        bytes_max: usize,
        snapshot: &dyn KvSnapshot,
    ) -> engine::Result<()> {
        let (due, mut size_bytes) = (self.next.take(), 0);
        head.scan(self.upto, end.min(head.newest), snapshot, |position, _, value| {
            size_bytes += size_of::<Row>() + value.len();
            if size_bytes <= bytes_max || Some(position) <= due {
                self.rows.push(Row { position, bytes: Bytes::copy_from_slice(value) });
                self.upto = position;
            } else {
                self.next = Some(position);
            }
            self.next.is_none()
        })?;
        if self.next.is_none() {
            self.upto = end;
        }
        self.rows.shrink_to_fit();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use engine::{KvBatch, mem::MemDisk};
    use types::{KeyRange, Random, txn::Timestamp};

    use super::*;

    /// Leaders change between pages, another store ends a page early, and rows appear beyond the resolved position.
    #[test]
    fn each_page_is_that_of_a_plain_sort() {
        for seed in 0..200 {
            let (mut random, kv) = (Random::new(seed), MemDisk::new().open().1);
            let (mut merge, mut written) = (Merge::default(), Vec::new());
            for round in 1..40 {
                for index in 0..random.below(8) {
                    let ts = Timestamp(round + random.below(4));
                    let position = Position { ts, version: round, index, ..Position::default() };
                    let row = Row { position, bytes: vec![7; random.place(300)].into() };
                    let (anchor, mut batch) = (Bytes::from(random.below(6).to_string()), KvBatch::new());
                    let empty =
                        Head { anchor: anchor.clone(), oldest: position, newest: position, size_bytes: 0 };
                    let mut head = Head::read(&anchor, |key| kv.get(key)).unwrap().unwrap_or(empty);
                    head.add_row(position, &row.bytes, &mut batch);
                    head.write(&mut batch);
                    kv.write(&batch).unwrap();
                    written.push((anchor, row));
                }
                let mut heads = Head::all_in(&KeyRange::ALL, &*kv.snapshot()).unwrap();
                heads.retain(|_| random.below(5) > 0);
                let (end, bytes_max) = (Position::end_of(Timestamp(round)), random.place(2_500));
                let [mut page, mut sorted] = [(); 2].map(|()| RowPage::new(end, bytes_max));
                merge.fill(&mut page, &heads, random.place(800), &*kv.snapshot()).unwrap();
                written.sort_by_key(|(_, row)| row.position);
                written.retain(|(_, row)| row.position > merge.after());
                let led = written.iter().filter(|(anchor, _)| heads.iter().any(|head| head.anchor == anchor));
                led.for_each(|(_, row)| sorted.insert(row.clone()));
                let upto = page.upto();
                assert!(upto == sorted.upto() && page.into_rows().eq(sorted.into_rows()), "seed {seed}");
                merge.advance(written.get(random.place(12)).map_or(upto, |(_, row)| row.position.min(upto)));
            }
        }
    }
}
