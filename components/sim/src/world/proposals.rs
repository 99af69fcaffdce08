//! The check that no leader proposes voters of which most have been down for seconds.

use std::time::Duration;

use raft::MessageBody;
use store::StoreMessage;
use types::{ConfigurationChange, EntryKind, PeerIdentity, has_majority};

use super::{HostId, World};

/// The time after which no message of a dead process arrives any more.
const SILENT_AFTER: Duration = Duration::from_secs(3);

impl World {
    /// Returns whether a machine has had no process for seconds.
    pub(crate) fn stays_down(&self, id: HostId) -> bool {
        self.hosts[id.0].process.is_none() && self.now.since(self.hosts[id.0].sent_at) > SILENT_AFTER
    }

    pub(super) fn watch_proposals(&mut self, from: HostId, message: &StoreMessage) {
        let StoreMessage::Raft(envelope) = message else { return };
        let MessageBody::Append { entries, .. } = &envelope.message.body else { return };
        let (region_id, term) = (envelope.region_id, envelope.message.term);
        for entry in
            entries.iter().filter(|entry| entry.kind == EntryKind::Configuration && entry.term == term)
        {
            let is_new = self.proposed.insert((region_id, term, entry.index));
            // After a pause a leader reads old messages.
            let has_listened = self.now.since(self.hosts[from.0].resumed_at) > SILENT_AFTER;
            let lives =
                |peer: &PeerIdentity| self.host_of(peer.store_id).is_none_or(|id| !self.stays_down(id));
            if let Ok(change) = ConfigurationChange::decode(&entry.payload)
                && is_new
                && has_listened
                && change.configuration().is_joint()
                && !has_majority(&change.peers, lives)
            {
                self.misstep = Some(format!(
                    "region {region_id} goes to voters that are mostly down: {:?}",
                    change.peers
                ));
            }
        }
    }
}
