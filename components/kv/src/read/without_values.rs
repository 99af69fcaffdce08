//! The view of a snapshot for reads that need only keys, so that they leave large values on the disk.

use std::ops::ControlFlow;

use bytes::Bytes;
use engine::{KvSnapshot, Result, Visit};

use crate::value;

/// A snapshot that shows each value as an empty one without an expiry.
pub(super) struct WithoutValues<'a>(pub(super) &'a dyn KvSnapshot);

impl KvSnapshot for WithoutValues<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        let mut found = None;
        self.scan(key, &[key, &[0]].concat(), false, &mut |_, empty| {
            found = Some(Bytes::copy_from_slice(empty));
            ControlFlow::Break(())
        })?;
        Ok(found)
    }

    fn scan(&self, start_key: &[u8], end_key: &[u8], is_reverse: bool, visit: Visit<'_>) -> Result<()> {
        let empty = value::header(None);
        self.0.scan_keys(start_key, end_key, is_reverse, &mut |key, _| visit(key, empty.as_slice()))
    }

    fn without_waiting(&self) -> Box<dyn KvSnapshot + '_> {
        self.0.without_waiting()
    }
}
