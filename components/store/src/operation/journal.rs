//! A journal's state in splits and merges. Its rows stay under their anchors.
//!
//! **Invariant:** each region with a key of the region that wrote a row holds the row, has a floor at or after it, or has
//! inherited a position at or after it.

use engine::{KvBatch, KvEngine};
use kv::{journal::Head, keys};
use types::{KeyRange, RegionId};

use crate::journal::JournalState;

/// Returns the state with which the children of a split begin. `range` has the keys of all parts.
pub(super) fn of_children(
    parent: RegionId,
    range: &KeyRange,
    kv: &dyn KvEngine,
) -> engine::Result<Option<JournalState>> {
    let Some(state) = JournalState::read(parent, |key| kv.get(key))? else { return Ok(None) };
    let heads = Head::all_in(range, &*kv.snapshot())?;
    let inherited = heads.iter().map(|head| head.newest).fold(state.newest_elsewhere(), Ord::max);
    Ok(Some(JournalState { origin_key: range.start_key.clone(), inherited, ..state }))
}

/// Gives the target of a merge the newer feeds and the higher floor. It keeps its origin, because it lies on the left.
pub(super) fn join(
    target: RegionId,
    source: RegionId,
    kv: &dyn KvEngine,
    rows: &mut KvBatch,
) -> engine::Result<()> {
    let Some(absorbed) = JournalState::read(source, |key| kv.get(key))? else { return Ok(()) };
    let own = JournalState::read(target, |key| kv.get(key))?.unwrap_or_default();
    let feeds = std::cmp::max_by_key(own.feeds, absorbed.feeds, |feeds| feeds.revision);
    JournalState { feeds, floor: own.floor.max(absorbed.floor), ..own }.write(target, rows);
    rows.delete(&[&keys::journal_state_key(source)]);
    Ok(())
}
