//! The last pass of an import: a thread reads the file, while several batches are on their way to the stores.

use std::{cell::Cell, fs::File, time::Instant};

use backup::Progress;
use client::{Bytes, Client, Pair, core::Work};
use futures::{StreamExt, TryStreamExt, stream};
use tokio::{sync::mpsc, time::sleep};
use types::{Pacer, WallTime};

use super::file::{Row, RowReader};
use crate::{Failure, Moment, Result, lines::Flaw, request::patiently, units};

/// The bytes and the pairs at which a batch is full. It becomes one file on the stores.
const BATCH_BYTES: u64 = 4 << 20;
const BATCH_PAIRS: usize = 65_536;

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

impl Upload<'_> {
    /// Writes all rows but those with the ascending numbers of `superseded`. A batch begins at each key of `bounds`.
    pub(super) async fn run(
        &self,
        open: impl FnOnce() -> std::result::Result<RowReader<File>, Flaw> + Send + 'static,
        superseded: Vec<u64>,
        bounds: Vec<Bytes>,
        flawed: impl Fn(Flaw) -> Failure,
    ) -> Result<()> {
        let batch_bytes =
            Some(self.bytes_per_second).filter(|rate| *rate > 0).unwrap_or(u64::MAX).min(BATCH_BYTES);
        let (sender, mut receiver) = mpsc::channel(1);
        let reader = std::thread::spawn(move || {
            let read = open().and_then(|rows| send_batches(rows, &superseded, &bounds, batch_bytes, &sender));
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

/// Ends early if nobody takes the batches any more.
fn send_batches(
    mut rows: RowReader<File>,
    superseded: &[u64],
    bounds: &[Bytes],
    batch_bytes: u64,
    sender: &mpsc::Sender<Batch>,
) -> std::result::Result<(), Flaw> {
    let (mut batch, mut bytes) = (Vec::new(), 0);
    while let Some(row) = rows.read()? {
        let is_full = bytes >= batch_bytes || batch.len() == BATCH_PAIRS;
        if is_full || bounds.binary_search(&row.pair.key).is_ok() {
            bytes = 0;
            if sender.blocking_send(Ok(std::mem::take(&mut batch))).is_err() {
                return Ok(());
            }
        }
        if superseded.binary_search(&rows.count).is_err() {
            bytes += row.pair.size_bytes();
            batch.push(row);
        }
    }
    drop(sender.blocking_send(Ok(batch)));
    Ok(())
}
