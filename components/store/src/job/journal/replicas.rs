//! The proof that a follower may give a watch the rows that its leader has trimmed.
//!
//! The leader has every row up to a resolved position, and names its epoch version and commit index. Apply is deterministic, so a
//! replica that has reached both has written the same rows. It need not know whether that leader still leads.

use types::{Fault, Index, PeerRole, Region, feed::TrimmedRegion};

use super::Parts;
use crate::view::ViewState;

/// Describes a region that this store leads. A watch waits for the stores that it names, so they must be able to answer.
pub(super) fn describe(region: &Region, parts: &Parts) -> Option<TrimmedRegion> {
    // The view's commit index is written before an applier gets the entry.
    let (index, own) = parts.views.find(region.id)?.read(|state| (state.commit_index, state.peer.id));
    let condition = parts.health.condition.lock();
    let is_failing = |fault| [Fault::Full, Fault::Stuck, Fault::ReadsStuck, Fault::CutOff].contains(&fault);
    let voters = region.peers.iter().filter(|peer| peer.id != own && peer.role != PeerRole::Learner);
    let store_ids = voters.map(|peer| peer.store_id).filter(|id| {
        let mut unfit = condition.unfit_stores.iter().filter(|(other, _)| other == id);
        !condition.suspected.contains(id)
            && !unfit.any(|(_, unfitness)| Fault::all(*unfitness).any(is_failing))
    });
    Some(TrimmedRegion {
        region_id: region.id,
        version: region.epoch.version,
        index,
        store_ids: store_ids.collect(),
    })
}

/// Returns a value if the replica has reached its leader's state. The value changes when a snapshot or a split replaces the data.
pub(super) fn proof(state: &ViewState, leaders: &TrimmedRegion) -> Option<Index> {
    let has_reached = state.region.as_ref().is_some_and(|region| region.epoch.version == leaders.version)
        && state.applied.index >= leaders.index;
    (has_reached && !state.is_installing() && !state.is_frozen() && !state.is_quarantined)
        .then_some(state.installing_to)
}
