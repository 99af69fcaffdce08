//! The changes that [operations](crate::operation) may make to a peer.

use std::sync::Arc;

use raft::{Message, MessageBody};
use telemetry::names;
use types::{
    ConfigurationChange, Epoch, Index, Instant, PeerId, PeerIdentity, Region, RegionCommand, StoreId,
};

use super::Peer;
use crate::{
    disk::codec,
    error::{Error, Result},
    limits::{CONTACTS_MAX, PEERS_PROBED_FOR, QUARANTINE_LOG_BYTES_MAX},
    message::SnapshotHeader,
    operation::{self, Context, Notes, Operations},
    replica::{LastHeard, Members, Replica},
    request::RequestContext,
    shared::Shared,
};

impl Context for Peer {
    fn operations(&self) -> &Operations {
        &self.operations
    }

    fn operations_mut(&mut self) -> &mut Operations {
        &mut self.operations
    }

    fn notes(&mut self) -> &mut Notes {
        &mut self.hints.get_or_insert_default().notes
    }

    fn propose_region(&mut self, now: Instant, command: RegionCommand) -> raft::Result<Index> {
        self.group.propose_region(now, codec::encode_region_command(command)).map(|(index, _)| index)
    }

    fn propose_peers(&mut self, now: Instant, change: ConfigurationChange) -> raft::Result<()> {
        self.group.propose_conf_change(now, change).map(drop)
    }

    fn force_leader(&mut self, now: Instant, lost: &[PeerId]) -> raft::Result<()> {
        self.group.force_leader(now, lost, ConfigurationChange::FORCED)
    }

    fn conclude(&mut self, now: Instant, index: Index) -> bool {
        self.group.conclude(now, index)
    }

    fn offer_snapshot(&mut self, now: Instant, header: &SnapshotHeader) {
        let meta =
            raft::SnapshotMeta { position: header.position, configuration: header.configuration.clone() };
        let body = MessageBody::Snapshot { meta };
        self.note_sender(header.from);
        self.group.step(now, Message { from: header.from.id, to: header.to.id, term: header.term, body });
    }

    fn withdraw_snapshot(&mut self) {
        self.group.forget_parked_snapshots();
    }

    fn keep_log_for(&mut self, to: PeerId, index: Index) {
        self.hints.get_or_insert_default().catching_up.insert(to, index);
    }

    fn report_snapshot(&mut self, now: Instant, to: PeerId, outcome: raft::SnapshotOutcome) {
        if let (Some(hints), raft::SnapshotOutcome::Failed) = (&mut self.hints, outcome) {
            hints.catching_up.remove(&to);
        }
        self.group.report_snapshot(now, to, outcome);
    }

    fn set_region(&mut self, region: Arc<Region>) {
        self.region = Some(region);
    }

    fn contact_mut(&mut self) -> &mut LastHeard {
        &mut self.contact
    }

    fn senders(&self) -> impl Iterator<Item = &PeerIdentity> {
        self.hints.iter().flat_map(|hints| hints.contacts.values())
    }

    fn note_sender(&mut self, from: PeerIdentity) {
        let contacts = &mut self.hints.get_or_insert_default().contacts;
        if contacts.get(&from.store_id) == Some(&from) {
            return;
        }
        contacts.retain(|_, known| known.id != from.id);
        if contacts.len() >= CONTACTS_MAX {
            contacts.pop_first();
        }
        contacts.insert(from.store_id, from);
    }

    fn check_leads(&self, store_id: StoreId, epoch: Option<Epoch>) -> Result<()> {
        let context = RequestContext { region_id: self.region_id, epoch, ..RequestContext::default() };
        self.check_context(store_id, &context)
    }

    fn on_range_request(&mut self, from: PeerId) {
        if self.find_store(from).is_some() {
            self.hints.get_or_insert_default().range_requests.insert(from);
        }
    }

    fn probe(&mut self, now: Instant) {
        self.group.probe(now, now + PEERS_PROBED_FOR);
    }

    fn transfer_leader(&mut self, now: Instant, to: PeerId) -> raft::Result<()> {
        if self.find_store(to).is_some_and(|store| self.avoided.unreachable.contains(&store)) {
            return Err(raft::Error::ProposalDropped("the store of the next leader is suspected to be down"));
        }
        if self.is_in_quarantine(to) {
            return Err(raft::Error::ProposalDropped("the next leader is in quarantine"));
        }
        self.group.transfer_leader(now, to)?;
        metrics::counter!(names::RAFT_TRANSFERS).increment(1);
        Ok(())
    }

    fn expects_silence(&self) -> bool {
        // The leader of a sealed region may be left without the neighbour that was to absorb it.
        let leads_on = self.is_leader() && !self.is_quarantined && !self.operations.is_sealed();
        leads_on || (self.fortify.is_following() && !self.is_quarantined)
    }

    fn fail_all(&mut self) {
        let gone = Error::RegionNotFound(self.region_id);
        if let Some(requests) = &mut self.requests {
            requests.proposals.fail_all(&gone);
        }
        self.leave_view(&gone);
    }

    fn refuse_all(&mut self, error: &Error) {
        if let Some(requests) = &mut self.requests {
            requests.proposals.refuse_all(error);
        }
        self.leave_view(error);
    }

    fn keeps_log_from(&self, id: PeerId) -> bool {
        self.has_diverged_from(id)
            || self.hints.iter().any(|hints| hints.diverged_from.is_some() && hints.is_contradicted)
    }

    fn is_silenced(&self, shared: &Shared) -> bool {
        let mut members =
            self.group.configurations().last().into_iter().flat_map(|(_, change)| &change.peers);
        self.is_quarantined
            && (self.log_bytes() > QUARANTINE_LOG_BYTES_MAX
                || members.any(|peer| shared.lost_stores.is_lost(peer.store_id)))
    }

    fn enter_quarantine(&mut self, now: Instant, shared: &Shared) {
        if std::mem::replace(&mut self.is_quarantined, true) {
            return;
        }
        self.view.update(|view| view.is_quarantined = true);
        self.group.stop_applying();
        self.group.quorum_lost(now);
        operation::on_leadership_lost(self, now);
        self.fail_all();
        shared.error_handler.on_quarantine(self.region_id);
        metrics::counter!(names::PEERS_QUARANTINED).increment(1);
        let region = self.region_id.0;
        tracing::warn!(
            region,
            "the replica of region {region} on this store is in quarantine until it is replaced"
        );
    }
}

impl Peer {
    /// Answers the waiting reads, and tells new ones that no leader is here.
    fn leave_view(&mut self, error: &Error) {
        if let Some(requests) = &mut self.requests {
            requests.reads.fail_all(error);
        }
        self.view.update(|view| {
            view.leader = None;
            (view.lease, view.supporters) = (None, None);
        });
    }
}
