//! An iterator over a database.

use rocksdb::DBRawIterator;

use super::{Calls, Result};

/// An iterator. After a failed move it has no row, as at its end: only [`Rows::status`] tells the two apart.
pub(crate) struct Rows<'a> {
    raw: DBRawIterator<'a>,
    calls: &'a Calls,
    /// The outcome of the last move.
    status: Result<()>,
}

impl<'a> Rows<'a> {
    pub(super) fn new(raw: DBRawIterator<'a>, calls: &'a Calls) -> Rows<'a> {
        Rows { raw, calls, status: Ok(()) }
    }

    pub(crate) fn key(&self) -> Option<&[u8]> {
        self.raw.key().filter(|_| self.status.is_ok())
    }

    pub(crate) fn item(&self) -> Option<(&[u8], &[u8])> {
        self.raw.item().filter(|_| self.status.is_ok())
    }

    pub(crate) fn status(&self) -> Result<()> {
        self.status.clone()
    }

    #[track_caller]
    pub(crate) fn seek_to_first(&mut self) {
        self.make_move(DBRawIterator::seek_to_first);
    }

    #[track_caller]
    pub(crate) fn seek_to_last(&mut self) {
        self.make_move(DBRawIterator::seek_to_last);
    }

    #[track_caller]
    pub(crate) fn seek_for_next(&mut self, key: &[u8]) {
        self.make_move(|raw| raw.seek(key));
    }

    #[track_caller]
    pub(crate) fn step_forward(&mut self) {
        self.make_move(DBRawIterator::next);
    }

    #[track_caller]
    pub(crate) fn step_back(&mut self) {
        self.make_move(DBRawIterator::prev);
    }

    #[track_caller]
    fn make_move(&mut self, step: impl FnOnce(&mut DBRawIterator<'a>)) {
        self.status = self.calls.make(|| {
            step(&mut self.raw);
            if self.raw.valid() { Ok(()) } else { self.raw.status() }
        });
    }
}
