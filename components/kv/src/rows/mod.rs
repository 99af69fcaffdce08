//! The rows that a region replicates. Each kind has one description, a [`RowKind`].
//!
//! ```text
//!  RowKind ──► RegionRows ──┬── ranges, find_kind ──► deletions, the receiver of a snapshot
//!                           ├── Walk ───────────────► snapshots, the trash, digests
//!                           └── SizeWalk ───────────► sizes and split keys
//! ```
//!
//! A new kind gets its keys in [`crate::keys`] and its description in `kinds.rs`.
//!
//! # Caveats
//!
//! Rows whose key holds a user key follow a split or a merge by themselves. Rows whose key holds the region's id do not:
//! these operations must copy them, as [`inherit`] does.

mod kinds;
mod sizes;
#[cfg(test)]
mod tests;
mod walk;

use engine::{KvBatch, KvEngine};
use types::{KeyRange, RegionId};

pub use self::{
    sizes::SizeWalk,
    walk::{Slice, Walk},
};
use crate::{
    RegionTime,
    keys::{self, EngineRange},
    txn::SafePoint,
    value::Malformed,
};

/// A function of a row's engine key and engine value that returns the bytes that the row counts.
pub type RowSize = fn(&[u8], &[u8]) -> u64;

/// A function of a row's engine key and engine value that returns whether the row exists at a time.
pub type Liveness = fn(&[u8], &[u8], RegionTime) -> Result<bool, Malformed>;

/// The description of one kind of replicated rows. Its functions must not panic: keys also come from the network.
#[derive(Debug)]
pub struct RowKind {
    /// The engine keys of a region's rows; `None` if this region never has such rows.
    pub range: fn(RegionId, &KeyRange) -> Option<EngineRange>,
    /// The part of an engine key that is compared with the borders of regions. It must not descend while the engine keys
    /// ascend. Several rows may share it.
    pub user_key: fn(&[u8]) -> &[u8],
    /// `None` if the rows do not count in the size of their region.
    pub size_bytes: Option<RowSize>,
    /// Snapshots and sizes leave out a row that is not live.
    pub is_live: Liveness,
}

/// The rows that one region replicates: a range of engine keys for each kind.
#[derive(Clone, Debug)]
pub struct RegionRows {
    region_id: RegionId,
    /// Ascending and disjoint.
    parts: Vec<Part>,
}

/// The rows of one kind.
#[derive(Clone, Debug)]
struct Part {
    kind: &'static RowKind,
    range: EngineRange,
}

impl RegionRows {
    /// Returns the rows of a region. The placement group has every placement row, whatever its range.
    #[must_use]
    pub fn new(region_id: RegionId, range: &KeyRange) -> RegionRows {
        RegionRows::of_kinds(kinds::ALL, region_id, range)
    }

    /// Returns those rows of a region that are equal on all its replicas.
    #[must_use]
    pub fn compared(region_id: RegionId, range: &KeyRange) -> RegionRows {
        RegionRows::of_kinds(kinds::COMPARED, region_id, range)
    }

    /// Returns a region's rows of these kinds.
    ///
    /// # Panics
    ///
    /// If the ranges of two kinds overlap.
    #[must_use]
    pub fn of_kinds(kinds: &'static [RowKind], region_id: RegionId, range: &KeyRange) -> RegionRows {
        let part = |kind: &'static RowKind| Some(Part { kind, range: (kind.range)(region_id, range)? });
        let mut parts: Vec<_> = kinds.iter().filter_map(part).collect();
        // A staged file takes only ascending keys.
        parts.sort_by(|left, right| left.range.start_key.cmp(&right.range.start_key));
        let is_disjoint = parts.is_sorted_by(|left, right| left.range.end_key <= right.range.start_key);
        assert!(is_disjoint, "each row has one kind");
        RegionRows { region_id, parts }
    }

    /// Returns the engine keys of the rows, ascending.
    pub fn ranges(&self) -> impl Iterator<Item = &EngineRange> {
        self.parts.iter().map(|part| &part.range)
    }

    /// Returns the kind of the row with this engine key; `None` if the region does not replicate it.
    #[must_use]
    pub fn find_kind(&self, key: &[u8]) -> Option<&'static RowKind> {
        self.parts.iter().find(|part| part.range.contains(key)).map(|part| part.kind)
    }

    /// Begins a walk over the rows that are live at `time`.
    #[must_use]
    pub fn walk_live(self, time: RegionTime) -> Walk {
        Walk::new(self.region_id, self.parts, Some(time))
    }

    /// Begins a walk over every stored row, also one that has expired or is malformed.
    #[must_use]
    pub fn walk_stored(self) -> Walk {
        Walk::new(self.region_id, self.parts, None)
    }

    /// Begins a walk over the sizes of the user keys that have live rows at `time`.
    #[must_use]
    pub fn walk_sizes(self, time: RegionTime) -> SizeWalk {
        SizeWalk::new(self, time)
    }
}

/// Returns the keys of a region's numbers that never fall: its fence, its safe point and its archive point.
#[must_use]
pub fn inherited_keys(region_id: RegionId) -> [Vec<u8>; 3] {
    [keys::fence_key(region_id), keys::safe_point_key(region_id), keys::archive_point_key(region_id)]
        .map(Vec::from)
}

/// Gives a region those numbers of one whose keys it takes over, unless its own are higher.
pub fn inherit(
    target: RegionId,
    from: RegionId,
    engine: &dyn KvEngine,
    batch: &mut KvBatch,
) -> engine::Result<()> {
    for (own_key, key) in inherited_keys(target).into_iter().zip(inherited_keys(from)) {
        let Some(row) = engine.get(&key)? else { continue };
        let own = engine.get(&own_key)?;
        if key == keys::safe_point_key(from)
            && let [Ok(one), Ok(other)] = [Some(row.clone()), own.clone()].map(SafePoint::decode)
        {
            batch.put(&[&own_key], &[&one.join(other)]);
        } else {
            // The bytes have the order of the numbers.
            batch.put(&[&own_key], &[&row.max(own.unwrap_or_default())]);
        }
    }
    Ok(())
}
