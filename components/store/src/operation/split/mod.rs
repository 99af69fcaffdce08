//! The split of a region: its range is divided, and each part but the first becomes a region of its own, with peers
//! where the parent has them.
//!
//! 1. [`oversized`]: the leader of a region that is too large reports it to placement, with keys that divide it.
//!    Placement, or an operator, names the new regions and their peers, and requests the split.
//! 2. [`plan`]: the leader checks the request and proposes it. The applier of every peer checks it again at its index,
//!    derives the new descriptors, and stops there.
//! 3. [`record`]: the raft worker claims the place of each child's peer on this store, and records the split together
//!    with the first Raft state of each child. One fsync makes all of it durable.
//! 4. [`apply`]: the applier writes the descriptors, in one batch, and goes on. The data stays where it is: both
//!    regions' keys are in the same engine. Only the clients' [`sessions`] are copied.
//! 5. [`birth`]: the children's peers begin. The first leader of each is named in the split, so that no election delays
//!    the clients.
//!
//! ```text
//! applier of the parent   worker of the parent   workers of children   log writer
//!   reach ─────────────────▶ claim ────────────────▶ drop what an early message created
//!                            ◀──────── hard state ─────┘
//!                            record ─────────────────────────────────────▶ one fsync
//!   ◀───── effect ────────── recorded ◀────────────────────────────────────┘
//!   one KV batch, with the mark
//!   └─────────────────────────── born ─────────────▶ peer begins
//! ```
//!
//! A child whose region has the same worker as its parent is claimed with a call; only another worker gets mail.

mod apply;
mod birth;
mod oversized;
mod plan;
mod record;

use actor::Now;
use types::{RegionCommand, RegionId};

pub(super) use self::{
    apply::write_effect,
    oversized::{Oversized, report_oversized},
    plan::check,
    record::retry_claims,
};
use super::{Host, Peers, propose};
use crate::mail::SplitStage;

/// Takes a split from one stage to the next. Each comment names the work of other actors up to the next arm.
pub(super) fn step(host: &mut Host<'_, impl Peers>, now: Now, region_id: RegionId, stage: SplitStage) {
    match stage {
        SplitStage::Oversized { version, keys } => {
            host.with_peer(region_id, |peer, _| oversized::on_oversized(peer, now.monotonic, version, keys));
        }
        // Placement names the new regions and their peers.
        SplitStage::Requested(split, responder) => host.with_peer(region_id, |peer, _| {
            propose::propose_command(peer, now.monotonic, RegionCommand::Split(*split), responder);
        }),
        // Raft commits the command, and the applier of each peer drafts the new descriptors.
        SplitStage::Reached(draft) => record::claim_children(host, *draft),
        SplitStage::Claim { parent, peer_id } => record::on_claim(host, parent, region_id, peer_id),
        SplitStage::Claimed { child, claim } => record::on_claimed(host, region_id, child, claim),
        // After the last claim the log writer syncs the record, and `ApplyWorker::split` writes the descriptors.
        SplitStage::Born(birth) => birth::on_born(host, now, *birth),
    }
}
