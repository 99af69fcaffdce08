//! The walk over a region's rows, a slice at a time.

use std::{collections::VecDeque, ops::ControlFlow};

use bytes::Bytes;
use engine::KvSnapshot;
use types::RegionId;

use super::Part;
use crate::{Error, RegionTime, Result, read::Budget};

/// A position in a region's rows, in the order of their engine keys.
///
/// The slices show one state if all get the same engine snapshot. The time is fixed, so a clone repeats the same slices.
#[derive(Clone, Debug)]
pub struct Walk {
    region_id: RegionId,
    /// The rows that are still to be read.
    rest: VecDeque<Part>,
    /// `None`: liveness is not checked.
    time: Option<RegionTime>,
}

/// Consecutive rows of a region, as engine keys and engine values.
#[derive(Debug, Default)]
pub struct Slice {
    pub pairs: Vec<(Bytes, Bytes)>,
    pub size_bytes: usize,
}

impl Walk {
    pub(super) fn new(region_id: RegionId, parts: Vec<Part>, time: Option<RegionTime>) -> Walk {
        Walk { region_id, rest: parts.into(), time }
    }

    #[must_use]
    pub fn is_done(&self) -> bool {
        self.rest.is_empty()
    }

    /// Visits the next rows, as engine keys and engine values, up to the one that spends the budget. A row that is not
    /// live costs as much as another, so a slice may visit nothing although the walk is not done.
    pub fn advance(
        &mut self,
        snapshot: &dyn KvSnapshot,
        budget: &mut Budget,
        mut visit: impl FnMut(&[u8], &[u8]),
    ) -> Result<()> {
        while let Some(Part { kind, range }) = self.rest.front_mut() {
            // The key at which the next slice begins, if the scan stops early.
            let mut stop: Result<Option<Vec<u8>>> = Ok(None);
            if range.start_key < range.end_key {
                snapshot.scan(&range.start_key, &range.end_key, false, &mut |key, value| {
                    match self.time.map_or(Ok(true), |time| (kind.is_live)(key, value, time)) {
                        Ok(true) => visit(key, value),
                        Ok(false) => {}
                        Err(malformed) => {
                            stop = Err(Error::corruption(self.region_id, (kind.user_key)(key), malformed));
                            return ControlFlow::Break(());
                        }
                    }
                    budget.spend_pair(key, value);
                    if budget.is_spent() {
                        stop = Ok(Some([key, &[0]].concat()));
                        return ControlFlow::Break(());
                    }
                    ControlFlow::Continue(())
                })?;
            }
            if let Some(next_key) = stop? {
                range.start_key = next_key;
                return Ok(());
            }
            self.rest.pop_front();
        }
        Ok(())
    }

    /// Returns copies of the next rows, up to the one with which the keys and values read reach `bytes_max`.
    pub fn read(&mut self, snapshot: &dyn KvSnapshot, bytes_max: usize) -> Result<Slice> {
        let (mut buffer, mut lens) = (Vec::new(), Vec::new());
        self.advance(snapshot, &mut Budget::of_stored_bytes(bytes_max), |key, value| {
            buffer.extend_from_slice(key);
            buffer.extend_from_slice(value);
            lens.push((key.len(), value.len()));
        })?;
        // The ledger does not count spare capacity.
        buffer.shrink_to_fit();
        let (size_bytes, mut rest) = (buffer.len(), Bytes::from(buffer));
        let pairs = lens.into_iter().map(|(key, value)| (rest.split_to(key), rest.split_to(value))).collect();
        Ok(Slice { pairs, size_bytes })
    }
}
