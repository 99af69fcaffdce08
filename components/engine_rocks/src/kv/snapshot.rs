//! A snapshot of the KV.

use std::{
    ops::{Bound, ControlFlow},
    sync::Arc,
};

use bytes::Bytes;
use engine::{DiskAction, Error, KvSnapshot, Result, Visit};
use parking_lot::RwLock;
use rocksdb::{ReadOptions, Snapshot};
use self_cell::self_cell;

use super::buffer::Buffer;
use crate::{error, kv::Database};

self_cell! {
    /// A snapshot together with its database.
    pub(crate) struct OwnedSnapshot {
        owner: Arc<Database>,
        #[covariant]
        dependent: Snapshot,
    }
}

impl OwnedSnapshot {
    pub(crate) fn take(database: &Arc<Database>) -> OwnedSnapshot {
        OwnedSnapshot::new(Arc::clone(database), |database| database.db.snapshot())
    }
}

impl KvSnapshot for OwnedSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        let value = self.borrow_dependent().get_pinned(key);
        let value = value.map_err(|failure| error::of(DiskAction::Read, failure))?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(&self, start_key: &[u8], end_key: &[u8], is_reverse: bool, visit: Visit<'_>) -> Result<()> {
        if !end_key.is_empty() && start_key >= end_key {
            return Ok(());
        }
        let mut options = ReadOptions::default();
        options.set_iterate_lower_bound(start_key);
        if !end_key.is_empty() {
            options.set_iterate_upper_bound(end_key);
        }
        let mut rows = self.borrow_dependent().raw_iterator_opt(options);
        if is_reverse {
            rows.seek_to_last();
        } else {
            rows.seek_to_first();
        }
        while let Some((key, value)) = rows.item() {
            if visit(key, value).is_break() {
                return Ok(());
            }
            if is_reverse {
                rows.prev();
            } else {
                rows.next();
            }
        }
        rows.status().map_err(|failure| error::of(DiskAction::Read, failure))
    }
}

/// A snapshot with the first `len` writes of a buffer on top.
pub(super) struct BufferedSnapshot {
    below: Box<dyn KvSnapshot>,
    buffer: Arc<RwLock<Buffer>>,
    len: usize,
}

impl BufferedSnapshot {
    /// Returns `below` with the writes that the buffer has now.
    pub(super) fn cover(below: Box<dyn KvSnapshot>, buffer: &Arc<RwLock<Buffer>>) -> Box<dyn KvSnapshot> {
        let len = buffer.read().len();
        if len == 0 { below } else { Box::new(BufferedSnapshot { below, buffer: Arc::clone(buffer), len }) }
    }
}

impl KvSnapshot for BufferedSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        let written = self.buffer.read().find(key, self.len);
        written.map_or_else(|| self.below.get(key), Ok)
    }

    fn scan(&self, start_key: &[u8], end_key: &[u8], is_reverse: bool, visit: Visit<'_>) -> Result<()> {
        if !self.buffer.read().is_sorted(self.len) {
            self.buffer.write().sort();
        }
        // Each step takes the lock anew, so that no write waits for a visitor or for the disk.
        let find_next = |from: Bound<&[u8]>| {
            let next = self.buffer.read().find_next(from, is_reverse, self.len);
            next.filter(|(key, _)| &key[..] >= start_key && (end_key.is_empty() || &key[..] < end_key))
        };
        let end = if end_key.is_empty() { Bound::Unbounded } else { Bound::Excluded(end_key) };
        let mut next = find_next(if is_reverse { end } else { Bound::Included(start_key) });

        // Visits the buffer's pairs up to a pair from below, and then that pair, unless the buffer replaces it.
        let mut visit_up_to = |mut below: Option<(&[u8], &[u8])>| {
            let limit = below.map(|(key, _)| key);
            let is_due =
                |key: &[u8]| limit.is_none_or(|limit| if is_reverse { key >= limit } else { key <= limit });
            while let Some((key, written)) = next.take_if(|(key, _)| is_due(key)) {
                below.take_if(|(replaced, _)| *replaced == key);
                written.iter().try_for_each(|value| visit(&key, value))?;
                next = find_next(Bound::Excluded(&key));
            }
            below.into_iter().try_for_each(|(key, value)| visit(key, value))
        };
        let mut flow = ControlFlow::Continue(());
        self.below.scan(start_key, end_key, is_reverse, &mut |key, value| {
            flow = visit_up_to(Some((key, value)));
            flow
        })?;
        if flow.is_continue() {
            let _is_stopped = visit_up_to(None).is_break();
        }
        Ok(())
    }
}

/// The snapshot of an engine that must not be read any more.
pub(crate) struct NoSnapshot;

impl KvSnapshot for NoSnapshot {
    fn get(&self, _: &[u8]) -> Result<Option<Bytes>> {
        Err(Error::Poisoned)
    }

    fn scan(&self, _: &[u8], _: &[u8], _: bool, _: Visit<'_>) -> Result<()> {
        Err(Error::Poisoned)
    }
}
