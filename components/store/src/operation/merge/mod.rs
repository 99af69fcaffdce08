//! The merge of two neighbours: the *target* grows over the *source*, which begins where the target ends. The source
//! ends, and its data stays where it is.
//!
//! Two Raft groups have to agree, and each may lose its leader at any moment. So only one log decides: the source's.
//! Either the source is *sealed*, or its epoch changes; whichever comes first in its log is final. The target waits for
//! the decision and follows it.
//!
//! | step | log | meaning | proposed by the leader when |
//! | --- | --- | --- | --- |
//! | `Hold` | target | the target keeps its range and peers until the merge ends | an operator or placement requests the merge |
//! | `Freeze` | source | writes behind this entry have no effect | the target's peer on this store is held |
//! | `Seal` | source | **the decision**: the source ends | every peer has the `Freeze` on disk |
//! | `Absorb` | target | the target has the source's keys | the source's peer on this store is sealed |
//! | `Thaw` | source | **the decision**: the source does not end | a peer is missing for too long |
//! | `Release` | target | the target is free again | the source's epoch has changed |
//!
//! No message passes between the two groups. Both have their peers on the same stores, so each log carries the news to
//! every store, and each leader sees the other region's applied state on its own store.
//!
//! 1. [`crate::merge_part`]: the part that a region has in a merge. It is a replicated row, so it survives crashes and is in every
//!    snapshot.
//! 2. [`mod@step`]: the checks of the steps, and their effects on appliers. Every peer comes to the same result.
//! 3. [`drive`]: the leaders propose the next step. A new leader goes on where the old one stopped.
//! 4. [`absorb`]: the applier of the target stops at `Absorb`. The source's peer on this store applies its log up to
//!    the `Freeze` and [closes](super::close). One record and one KV batch extend the target and end the source.
//!
//! # Invariants
//!
//! - **One decision.** `Seal` and `Thaw` are refused unless the source is frozen or free, and a sealed source refuses
//!   everything. The leader of the target proposes `Absorb` only if it sees the source sealed, and `Release` only if it
//!   sees another epoch of the source; it never sees both.
//! - **No refusal after the decision.** A target that is held is not divided, and neither region changes its peers: a
//!   leader proposes a change of peers only when it has applied every region command of its log and finds no merge.
//! - **No missing data.** The source is sealed when each peer has its log up to the `Freeze` on disk, and the target is
//!   held only if each of its peers has data. So every store can carry out `Absorb` alone, even if no other peer of the
//!   source is left.
//! - **No stale read.** A frozen source answers no read, so nothing can miss a write that the target has taken since.
//! - **A region never moves its first key.** Splits and merges only move its end. So a newer region with the first key of
//!   an older one shows that the older one has ended. This ends peers that missed the merge: a
//!   [snapshot](super::snapshot) of the target ends them with it, and a peer without a group
//!   [asks](super::destroy).
//!
//! Only the right neighbour is absorbed because of the last one. Either order of the two in a request means the same.
//!
//! # Caveats
//!
//! - The source's writes and reads wait from the `Freeze` until the leader of the target has applied `Absorb`: some
//!   round trips between the stores, and at most [`MERGE_FROZEN_MAX`](crate::limits::MERGE_FROZEN_MAX) if a store dies.
//! - Both regions keep their peers during the merge. If a store dies, the source is thawed, and both can be repaired.

mod absorb;
mod drive;
mod step;

use types::{Instant, RegionId};

pub(crate) use self::drive::resume_merge;
pub(super) use self::{
    absorb::{merged, write_effect},
    drive::{Merging, advance, finish, note_part},
    step::{changing, check},
};
use super::{Context, Host, Peers};
use crate::mail::MergeStage;

/// Takes a merge from one stage to the next. Each comment names the work of others up to the next arm.
pub(super) fn step(host: &mut Host<'_, impl Peers>, now: Instant, region_id: RegionId, stage: MergeStage) {
    match stage {
        MergeStage::Requested(merge, responder) => {
            let source = host.shared.views.find(merge.source_id).and_then(|view| view.region());
            host.with_peer(region_id, |peer, _| drive::start(peer, now, &merge, source, responder));
        }
        // The target applies `Hold`.
        MergeStage::FreezeWanted(request) => {
            host.with_peer(region_id, |peer, _| drive::on_freeze_wanted(peer, now, request));
        }
        // The source applies `Freeze`, and then decides by `Seal` or `Thaw`.
        MergeStage::SourceMoved => host.with_peer(region_id, |peer, _| peer.state_mut().merge.hasten(now)),
        // The target's leader proposes `Absorb`. Or it proposes `Release`, and the merge ends there.
        MergeStage::Reached(draft) => absorb::close_source(host, *draft),
        // The source's peer applies its log up to the `Freeze`.
        MergeStage::SourceClosed => absorb::record_merge(host, region_id),
        // The log writer syncs the record, and `ApplyWorker::absorb` extends the target.
    }
}
