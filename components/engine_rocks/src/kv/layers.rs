//! The layers of a snapshot: the database, and on top of it the writes that were in buffers.
//!
//! A snapshot of RocksDB lacks the writes that are still in buffers. So each buffer covers the layers below it: a get takes
//! the first answer from the top, and a scan merges the buffer's keys into those from below.
//!
//! **Invariant:** no layer has a newer write of a key than a layer above it, so the upper one wins. A write may be in both.

use std::{
    ops::{Bound, ControlFlow},
    sync::Arc,
};

use bytes::Bytes;
use engine::{DiskAction, Error, Result, Visit};
use parking_lot::RwLock;
use rocksdb::{ErrorKind, ReadOptions, ReadTier};
use self_cell::self_cell;

use super::{buffer::Buffer, spans::Span};
use crate::{
    error,
    kv::Database,
    rocks::{DbSnapshot, KeyScan, RocksError},
};

/// The state of the data at one moment, as far as it is in this layer and those below.
pub(super) trait Layer: Send + Sync {
    fn get(&self, key: &[u8], limits: Limits) -> Result<Option<Bytes>>;

    /// Scans like [`engine::KvSnapshot::scan`].
    fn scan(
        &self,
        start_key: &[u8],
        end_key: &[u8],
        is_reverse: bool,
        limits: Limits,
        visit: Visit<'_>,
    ) -> Result<Ending>;
}

/// The costs that a read may have.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// If false, a read that needs the disk fails with [`Error::WouldWait`].
    pub(super) may_wait: bool,
    /// The most deleted or replaced rows between two pairs of a scan.
    pub(super) skipped_max: Option<u64>,
    pub(super) purpose: Purpose,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Client,
    /// A client's scan that needs no blob files.
    Keys,
    /// The blocks that it reads stay out of the cache.
    Bulk,
    /// Its scans also read no blob files, and may show later writes.
    Sizes,
}

/// The reason for which a scan has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    /// The range has ended, or the visitor has stopped.
    Done,
    /// It would have skipped too many rows. RocksDB does not tell how far it came.
    TooManySkipped,
}

self_cell! {
    /// A snapshot together with its database.
    pub(crate) struct OwnedSnapshot {
        owner: Arc<Database>,
        #[covariant]
        dependent: DbSnapshot,
    }
}

impl Limits {
    fn options(self) -> ReadOptions {
        let mut options = ReadOptions::default();
        options.set_read_tier(self.tier());
        options.fill_cache(self.fills_cache());
        options.set_max_skippable_internal_keys(self.skipped_max.unwrap_or(0));
        options
    }

    fn tier(self) -> ReadTier {
        if self.may_wait { ReadTier::All } else { ReadTier::BlockCache }
    }

    fn fills_cache(self) -> bool {
        matches!(self.purpose, Purpose::Client | Purpose::Keys)
    }
}

impl OwnedSnapshot {
    pub(crate) fn take(database: &Arc<Database>) -> OwnedSnapshot {
        OwnedSnapshot::new(Arc::clone(database), |database| database.db.snapshot())
    }
}

impl Layer for OwnedSnapshot {
    fn get(&self, key: &[u8], limits: Limits) -> Result<Option<Bytes>> {
        let value = self.borrow_dependent().read_value(key, limits.options()).map_err(read_error)?;
        Ok(value.map(|value| Bytes::copy_from_slice(&value)))
    }

    fn scan(
        &self,
        start_key: &[u8],
        end_key: &[u8],
        is_reverse: bool,
        limits: Limits,
        visit: Visit<'_>,
    ) -> Result<Ending> {
        if !end_key.is_empty() && start_key >= end_key {
            return Ok(Ending::Done);
        }
        let (mut options, mut rest) = (limits.options(), Span::new(start_key, end_key));
        if matches!(limits.purpose, Purpose::Keys | Purpose::Sizes) && !end_key.is_empty() {
            let scan = KeyScan {
                is_reverse,
                tier: limits.tier(),
                fills_cache: limits.fills_cache(),
                skipped_max: limits.skipped_max,
                is_exact: limits.purpose == Purpose::Keys,
            };
            let has_ended =
                self.borrow_dependent().scan_without_blobs(start_key, end_key, &scan, &mut |key, value| {
                    rest.keep_behind(key, is_reverse);
                    visit(key, value)
                });
            if has_ended || rest.is_empty() {
                return Ok(Ending::Done);
            }
        }
        options.set_iterate_lower_bound(rest.start);
        if !end_key.is_empty() {
            options.set_iterate_upper_bound(rest.end);
        }
        let mut rows = self.borrow_dependent().rows(options);
        if is_reverse {
            rows.seek_to_last();
        } else {
            rows.seek_to_first();
        }
        while let Some((key, value)) = rows.item() {
            if visit(key, value).is_break() {
                return Ok(Ending::Done);
            }
            if is_reverse {
                rows.step_back();
            } else {
                rows.step_forward();
            }
        }
        match rows.status() {
            Ok(()) => Ok(Ending::Done),
            Err(failure) if failure.text.contains("Too many internal keys skipped") => {
                Ok(Ending::TooManySkipped)
            }
            Err(failure) => Err(read_error(failure)),
        }
    }
}

fn read_error(failure: RocksError) -> Error {
    if failure.kind == ErrorKind::Incomplete {
        Error::WouldWait
    } else {
        error::of(DiskAction::Read, failure)
    }
}

/// A layer with the first `len` writes of a buffer on top.
pub(super) struct Buffered {
    below: Box<dyn Layer>,
    buffer: Arc<RwLock<Buffer>>,
    len: usize,
}

impl Buffered {
    /// Returns `below` with the writes that the buffer has now.
    pub(super) fn cover(below: Box<dyn Layer>, buffer: &Arc<RwLock<Buffer>>) -> Box<dyn Layer> {
        let len = buffer.read().len();
        if len == 0 { below } else { Box::new(Buffered { below, buffer: Arc::clone(buffer), len }) }
    }
}

impl Layer for Buffered {
    fn get(&self, key: &[u8], limits: Limits) -> Result<Option<Bytes>> {
        let written = self.buffer.read().find(key, self.len);
        written.map_or_else(|| self.below.get(key, limits), Ok)
    }

    fn scan(
        &self,
        start_key: &[u8],
        end_key: &[u8],
        is_reverse: bool,
        limits: Limits,
        visit: Visit<'_>,
    ) -> Result<Ending> {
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

        let mut skipped_count = 0;
        let mut visit_row = |key: &[u8], value: Option<&[u8]>| {
            skipped_count = if value.is_some() { 0 } else { skipped_count + 1 };
            match value {
                Some(value) => visit(key, value).map_break(|()| Ending::Done),
                None if limits.skipped_max.is_some_and(|max| skipped_count > max) => {
                    ControlFlow::Break(Ending::TooManySkipped)
                }
                None => ControlFlow::Continue(()),
            }
        };
        // Visits the buffer's pairs up to a pair from below, and then that pair, unless the buffer replaces it.
        let mut visit_up_to = |mut below: Option<(&[u8], &[u8])>| {
            let limit = below.map(|(key, _)| key);
            let is_due =
                |key: &[u8]| limit.is_none_or(|limit| if is_reverse { key >= limit } else { key <= limit });
            while let Some((key, written)) = next.take_if(|(key, _)| is_due(key)) {
                below.take_if(|(replaced, _)| *replaced == key);
                visit_row(&key, written.as_deref())?;
                next = find_next(Bound::Excluded(&key));
            }
            below.into_iter().try_for_each(|(key, value)| visit_row(key, Some(value)))
        };
        let mut flow = ControlFlow::Continue(());
        let ending = self.below.scan(start_key, end_key, is_reverse, limits, &mut |key, value| {
            flow = visit_up_to(Some((key, value)));
            flow.map_break(drop)
        })?;
        if flow.is_continue() && ending == Ending::Done {
            flow = visit_up_to(None);
        }
        Ok(flow.break_value().unwrap_or(ending))
    }
}
