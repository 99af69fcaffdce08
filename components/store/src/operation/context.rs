//! Everything that an operation may do to the peer of its region.
//!
//! An operation reads the Raft group, but changes it only by the calls below. It can refuse all waiting requests, and has no other
//! access to them, to the log's truncation or to fortification. It may update the region's view. A new kind of access is a new
//! method here.

use std::sync::Arc;

use types::{
    ConfigurationChange, Epoch, Index, Instant, PeerId, PeerIdentity, Region, RegionCommand, StoreId,
};

use super::{Operations, State};
use crate::{
    error::{Error, Result},
    message::SnapshotHeader,
    replica::{LastHeard, Members, Replica},
    shared::Shared,
};

/// The peer on which an operation acts.
pub(crate) trait Context: Replica + Members {
    /// Returns the state of the operations under way.
    fn state(&self) -> &State {
        self.operations().state()
    }

    /// Returns that state for a change. It allocates in an idle peer, so a step that runs for every write asks [`Context::state`] first.
    fn state_mut(&mut self) -> &mut State {
        self.operations_mut().active.get_or_insert_with(|| Box::new(State::IDLE))
    }

    fn operations(&self) -> &Operations;
    fn operations_mut(&mut self) -> &mut Operations;
    fn notes(&mut self) -> &mut Notes;
    /// Proposes a command that changes the region itself, and returns its index.
    fn propose_region(&mut self, now: Instant, command: RegionCommand) -> raft::Result<Index>;
    fn propose_peers(&mut self, now: Instant, change: ConfigurationChange) -> raft::Result<()>;
    /// Campaigns without these peers.
    fn force_leader(&mut self, now: Instant, lost: &[PeerId]) -> raft::Result<()>;
    /// Commits the log up to `index` without a leader. Returns false if the log ends before it.
    fn conclude(&mut self, now: Instant, index: Index) -> bool;
    /// Shows Raft a snapshot whose data is staged on this store.
    fn offer_snapshot(&mut self, now: Instant, header: &SnapshotHeader);
    /// Keeps Raft from accepting the offered snapshot later.
    fn withdraw_snapshot(&mut self);
    /// Keeps the log that a peer will need behind its snapshot.
    fn keep_log_for(&mut self, to: PeerId, index: Index);
    fn report_snapshot(&mut self, now: Instant, to: PeerId, outcome: raft::SnapshotOutcome);
    /// Takes the descriptor that the applier has written.
    fn set_region(&mut self, region: Arc<Region>);
    fn contact_mut(&mut self) -> &mut LastHeard;
    /// Returns the peers that [`Context::note_sender`] has remembered.
    fn senders(&self) -> impl Iterator<Item = &PeerIdentity>;
    /// Remembers the store of a peer that the log may not know. A store has one peer of a region at a time.
    fn note_sender(&mut self, from: PeerIdentity);
    /// Checks that this peer leads its region, at `epoch` if one is given.
    fn check_leads(&self, store_id: StoreId, epoch: Option<Epoch>) -> Result<()>;
    fn on_range_request(&mut self, from: PeerId);
    /// Keeps the region awake for an operation, which needs to know which peers answer.
    fn probe(&mut self, now: Instant);
    /// Begins a transfer of the leadership, if this store can reach the store of `to`. A leader proposes nothing during a
    /// transfer, and would wait an election timeout for a store that does not answer.
    fn transfer_leader(&mut self, now: Instant, to: PeerId) -> raft::Result<()>;
    /// Returns whether no leader has to send this peer anything.
    fn expects_silence(&self) -> bool;
    /// Answers all requests: this peer will not carry them out.
    fn fail_all(&mut self);
    /// Answers all requests: none of them has been, or will be, carried out.
    fn refuse_all(&mut self, error: &Error);
    /// Returns whether a snapshot of this peer would overwrite a log that may be the right one.
    fn keeps_log_from(&self, id: PeerId) -> bool;
    /// Returns whether this peer is in quarantine, and must neither hear nor send Raft's messages. A recovery takes it for absent.
    fn is_silenced(&self, shared: &Shared) -> bool;
    fn enter_quarantine(&mut self, now: Instant, shared: &Shared);
}

/// The facts that a peer has gathered towards its end. They do not keep it awake.
#[derive(Default)]
pub(crate) struct Notes {
    /// Stores that say that they have applied a configuration without this peer.
    pub(super) removal_confirmations: Vec<StoreId>,
    /// True if placement has said that the region has ended in a merge.
    pub(super) is_absorbed: bool,
    /// The time from which an ordered quarantine of this peer waits no longer for the applier.
    pub(super) quarantine_due: Option<Instant>,
}

impl Notes {
    /// Forgets the claims of a removal: a leader that sleeps counts on this peer.
    pub(crate) fn on_sleep(&mut self) {
        self.removal_confirmations = Vec::new();
    }
}
