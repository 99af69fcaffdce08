//! The last pass of an import: a thread reads the file, while several batches are on their way to the stores.
//!
//! Keys in random order would give each batch a few rows for every region, and stores a search for each key. So the rows of an
//! unsorted file are sorted in windows.

use std::{cell::Cell, time::Instant};

use backup::Progress;
use client::{Bytes, Client, Pair, core::Work};
use futures::{StreamExt, TryStreamExt, stream};
use tokio::{sync::mpsc, time::sleep};
use types::{Pacer, WallTime};

use super::file::Row;
use crate::{Failure, Moment, Result, lines::Flaw, request::patiently, units};

/// The bytes and the pairs at which a batch is full. It becomes one file on the stores.
const BATCH_BYTES: u64 = 4 << 20;
const BATCH_PAIRS: usize = 65_536;

/// The memory of the rows that are sorted together.
const WINDOW_BYTES: u64 = 256 << 20;
/// The memory of a row beside its key and value.
const ROW_BYTES: u64 = 128;

pub(super) type Rows = Box<dyn Iterator<Item = std::result::Result<Row, Flaw>>>;
type Batch = std::result::Result<Vec<Row>, Flaw>;

pub(super) struct Upload<'a> {
    pub(super) client: &'a Client,
    /// The batches under way.
    pub(super) at_once: usize,
    /// Zero: no limit.
    pub(super) bytes_per_second: u64,
    pub(super) progress: &'a Progress,
    pub(super) written_count: Cell<u64>,
    pub(super) expired_count: Cell<u64>,
}

/// The order in which the rows of a file are written.
pub(super) struct Order {
    /// The numbers of the rows whose keys come again, ascending. They are left out.
    pub(super) superseded: Vec<u64>,
    pub(super) ascends: bool,
    /// A batch has no keys on both sides of one of these.
    pub(super) bounds: Vec<Bytes>,
    /// The first rows, if they were read already. They become the first window.
    pub(super) kept: Vec<Row>,
}

/// Returns whether these rows are sorted together.
pub(super) fn fit_one_window(row_count: u64, size_bytes: u64) -> bool {
    size_bytes + row_count * ROW_BYTES <= WINDOW_BYTES
}

impl Upload<'_> {
    pub(super) async fn run(
        &self,
        open: impl FnOnce() -> std::result::Result<Rows, Flaw> + Send + 'static,
        order: Order,
        flawed: impl Fn(Flaw) -> Failure,
    ) -> Result<()> {
        let batch_bytes =
            Some(self.bytes_per_second).filter(|rate| *rate > 0).unwrap_or(u64::MAX).min(BATCH_BYTES);
        let (sender, mut receiver) = mpsc::channel(1);
        let reader = std::thread::spawn(move || {
            let window_bytes = if order.ascends { 0 } else { WINDOW_BYTES };
            let send = |batch| sender.blocking_send(Ok(batch)).is_ok();
            let read = open().and_then(|rows| send_batches(rows, order, [window_bytes, batch_bytes], send));
            drop(read.map_err(|flaw| sender.blocking_send(Err(flaw))));
        });
        let (began, mut pacer) = (Instant::now(), Pacer::default());
        let writes = stream::poll_fn(|context| receiver.poll_recv(context)).map(|batch: Batch| {
            let (rows, now) = (batch.map_err(&flawed)?, types::Instant::ZERO + began.elapsed());
            let (wait, bytes) =
                (pacer.ready_at().max(now).since(now), rows.iter().map(|it| it.pair.size_bytes()).sum());
            pacer.charge_bytes(now, bytes, self.bytes_per_second);
            Ok(async move {
                sleep(wait).await;
                self.write(rows).await.inspect(|()| self.progress.advance(bytes))
            })
        });
        writes.try_buffer_unordered(self.at_once).try_collect::<()>().await?;
        reader.join().expect("the reader does not panic");
        Ok(())
    }

    async fn write(&self, rows: Vec<Row>) -> Result<()> {
        let (row_count, now) = (rows.len(), WallTime(Moment::now().0));
        let pairs: Vec<Pair> = rows.into_iter().filter_map(|row| row.into_pair(now)).collect();
        self.expired_count.update(|count| count + (row_count - pairs.len()) as u64);
        let (pair_count, work) = (pairs.len() as u64, Work::BatchPut { pairs });
        let written = patiently("write the keys", async || self.client.run(work.clone()).await).await;
        written.map(|_| self.written_count.update(|count| count + pair_count)).map_err(|failure| {
            let keys = units::counted(self.written_count.get(), "key");
            failure.hint(format!("{keys} and perhaps some more are written: repeat the command"))
        })
    }
}

/// Ends early if `send` returns false.
fn send_batches(
    mut rows: Rows,
    Order { superseded, bounds, kept: mut window, .. }: Order,
    [window_bytes, batch_bytes]: [u64; 2],
    mut send: impl FnMut(Vec<Row>) -> bool,
) -> std::result::Result<(), Flaw> {
    let (mut batch, mut bytes, mut last_part, mut number) = (Vec::new(), 0, 0, 0);
    loop {
        let mut held_bytes = 0;
        while held_bytes <= window_bytes
            && let Some(row) = rows.next().transpose()?
        {
            held_bytes += row.pair.size_bytes() + ROW_BYTES;
            window.push(row);
        }
        window.retain(|_| {
            number += 1;
            superseded.binary_search(&number).is_err()
        });
        window.sort_unstable_by(|left, right| left.pair.key.cmp(&right.pair.key));
        #[expect(clippy::iter_with_drain, reason = "the next window takes the same memory")]
        for row in window.drain(..) {
            let part = bounds.partition_point(|bound| *bound <= row.pair.key);
            let is_full = bytes >= batch_bytes || batch.len() == BATCH_PAIRS;
            if (std::mem::replace(&mut last_part, part) != part || is_full) && !batch.is_empty() {
                bytes = 0;
                if !send(std::mem::take(&mut batch)) {
                    return Ok(());
                }
            }
            bytes += row.pair.size_bytes();
            batch.push(row);
        }
        if held_bytes <= window_bytes {
            send(batch);
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::file::RowReader;

    #[test]
    fn each_window_is_sorted_and_no_batch_crosses_a_bound() {
        let file = "key,value\nd,1\nb,2\nf,3\na,4\ne,5\nb,6\nc,7\n";
        let batches_of = |kept_count, window_bytes, batch_bytes| {
            let (mut rows, mut texts) = (RowReader::new(file.as_bytes(), None).unwrap(), Vec::new());
            let kept = Vec::from_iter(rows.by_ref().take(kept_count).map(|row| row.unwrap()));
            let order = Order { superseded: vec![2], ascends: false, bounds: vec!["c".into()], kept };
            let send = |batch: Vec<Row>| {
                let bytes = batch.iter().flat_map(|row| [row.pair.key[0], row.pair.value[0]]);
                texts.push(String::from_utf8(bytes.collect()).unwrap());
                true
            };
            send_batches(Box::new(rows), order, [window_bytes, batch_bytes], send).unwrap();
            texts
        };
        for kept_count in [0, 7] {
            assert_eq!(batches_of(kept_count, WINDOW_BYTES, 6), ["a4b6", "c7d1e5", "f3"]);
        }
        assert_eq!(batches_of(0, 4 * ROW_BYTES, 100), ["a4", "d1f3", "b6", "c7e5"]);
        assert_eq!(batches_of(0, 0, 100), ["d1f3", "a4", "e5", "b6", "c7"]);
    }
}
