//! The rows of an outgoing snapshot, in numbered chunks.
//!
//! They come from one engine snapshot, which keeps the replaced values of all regions on the disk. So a slow transfer copies
//! its remaining chunks to a spool, and drops the engine snapshot once that copy is complete.
//!
//! **Invariant:** a chunk has the same rows each time that it is read, for the receiver keeps the first copy.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;
use engine::{KvEngine, KvSnapshot, Spool};
use kv::{
    command::load::Form,
    rows::{Slice, Walk},
};
use types::{Pair, size::PAIR_OVERHEAD_BYTES};

pub(super) enum Source {
    Engine {
        rows: Rows,
        /// A copy that has not reached the last chunk, with the position of its next one.
        copying: Option<(Spooled, Walk)>,
    },
    Spool(Spooled),
    Batch(Batch),
}

/// The pairs for one file of a [load](super::load), which the transfers to all peers share.
#[derive(Clone)]
pub(super) struct Batch {
    chunks: Arc<[Vec<Pair>]>,
    form: Form,
}

impl Batch {
    pub(super) fn new(pairs: &[Pair], form: Form, chunk_bytes: usize) -> Batch {
        let mut size_bytes = 0;
        let ends_chunk = |pair: &Pair| {
            size_bytes += pair.key.len() + pair.value.len() + PAIR_OVERHEAD_BYTES;
            size_bytes >= chunk_bytes && std::mem::take(&mut size_bytes) > 0
        };
        Batch { chunks: pairs.split_inclusive(ends_chunk).map(<[Pair]>::to_vec).collect(), form }
    }
}

/// Chunks in an engine snapshot.
pub(super) struct Rows {
    snapshot: Box<dyn KvSnapshot>,
    chunk_bytes: usize,
    first: u64,
    /// The positions at which the chunks from `first` on begin, up to the one that was never read.
    starts: VecDeque<Walk>,
}

/// The chunks `first..end` in a spool.
pub(super) struct Spooled {
    spool: Box<dyn Spool>,
    first: u64,
    end: u64,
    size_bytes: u64,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum SourceError {
    /// Only this one may mean that the replica is corrupt. The walk is at the chunk that failed.
    #[error("{0}")]
    Rows(kv::Error, Box<Walk>),
    #[error(transparent)]
    Spool(engine::Error),
    #[error("the disk has too little free space")]
    NoRoom,
}

impl Source {
    pub(super) fn new(snapshot: Box<dyn KvSnapshot>, walk: Walk, chunk_bytes: usize) -> Source {
        Source::Engine {
            rows: Rows { snapshot, chunk_bytes, first: 0, starts: [walk].into() },
            copying: None,
        }
    }

    /// Returns whether a chunk exists. The one before it must have been read.
    pub(super) fn has(&self, number: u64) -> bool {
        match self {
            Source::Engine { rows, .. } => !rows.starts[offset(number, rows.first)].is_done(),
            Source::Spool(spooled) => number < spooled.end,
            Source::Batch(batch) => offset(number, 0) < batch.chunks.len(),
        }
    }

    pub(super) fn read(&mut self, number: u64) -> Result<Vec<(Bytes, Bytes)>, SourceError> {
        match self {
            Source::Engine { rows, .. } => {
                let at = offset(number, rows.first);
                let mut walk = rows.starts[at].clone();
                let slice = rows.read(&mut walk)?;
                rows.starts.truncate(at + 1);
                rows.starts.push_back(walk);
                Ok(slice.pairs)
            }
            Source::Spool(Spooled { spool, first, .. }) => {
                spool.get(offset(number, *first)).map_err(SourceError::Spool)
            }
            Source::Batch(Batch { chunks, form }) => Ok(form.rows(&chunks[offset(number, 0)])),
        }
    }

    /// Notes that the oldest chunk is never read again.
    pub(super) fn forget_oldest(&mut self) {
        if let Source::Engine { rows, .. } = self {
            rows.starts.pop_front();
            rows.first += 1;
        }
    }

    /// Copies one more chunk to the spool, which leaves at least its own size of `spare_bytes`. Returns whether the engine
    /// snapshot has ended. A failure deletes the spool and keeps the engine snapshot.
    pub(super) fn spool_next(&mut self, kv: &dyn KvEngine, spare_bytes: u64) -> Result<bool, SourceError> {
        let Source::Engine { rows, copying } = self else { return Ok(true) };
        // A transfer may overtake its copy.
        let begun = copying.take().filter(|(spooled, _)| rows.first <= spooled.end);
        let (mut spooled, mut walk) = begun.map_or_else(|| rows.begin_copy(kv), Ok)?;
        if walk.is_done() {
            *self = Source::Spool(spooled);
            return Ok(true);
        }
        let slice = rows.read(&mut walk)?;
        (spooled.end, spooled.size_bytes) = (spooled.end + 1, spooled.size_bytes + slice.size_bytes as u64);
        if spooled.size_bytes > spare_bytes {
            return Err(SourceError::NoRoom);
        }
        spooled.spool.push(&slice.pairs).map_err(SourceError::Spool)?;
        *copying = Some((spooled, walk));
        Ok(false)
    }
}

impl Rows {
    fn read(&self, walk: &mut Walk) -> Result<Slice, SourceError> {
        walk.read(&*self.snapshot, self.chunk_bytes)
            .map_err(|error| SourceError::Rows(error, Box::new(walk.clone())))
    }

    fn begin_copy(&self, kv: &dyn KvEngine) -> Result<(Spooled, Walk), SourceError> {
        let spool = kv.spool().map_err(SourceError::Spool)?;
        Ok((Spooled { spool, first: self.first, end: self.first, size_bytes: 0 }, self.starts[0].clone()))
    }
}

fn offset(number: u64, first: u64) -> usize {
    number
        .checked_sub(first)
        .and_then(|it| it.try_into().ok())
        .expect("an acknowledged chunk is not read again")
}
