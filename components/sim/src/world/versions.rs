//! The binaries of the machines, the formats of their directories, and the invariants V1 and V4 of [`ClusterVersion`].
//!
//! An old binary is this code with a lower highest version. Tests with processes run a real one.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU32, Ordering},
};

use engine::{KvEngine, LogEngine};
use raft::MessageBody;
use store::{StoreMessage, SupportMessage};
use types::{ClusterVersion, Feature};

use super::{HostId, World};

/// The function that gives a store its data. It gets both engines of the machine.
pub type OpenData = Box<dyn Fn(&Arc<dyn LogEngine>, Arc<dyn KvEngine>) -> Arc<dyn KvEngine>>;

/// The file that has the format of a data directory.
#[derive(Default)]
pub(crate) struct Marker {
    format: AtomicU32,
    /// True if a write of the file has no effect.
    is_lying: AtomicBool,
}

impl Marker {
    pub(crate) fn format(&self) -> ClusterVersion {
        ClusterVersion::of_field(self.format.load(Ordering::Relaxed))
    }

    pub(crate) fn raise(&self, format: ClusterVersion) {
        if !self.is_lying.load(Ordering::Relaxed) {
            self.format.fetch_max(format.0, Ordering::Relaxed);
        }
    }
}

impl World {
    /// Gives a machine a binary that knows the versions up to `binary`, from its next start on. If that binary refuses the
    /// directory, the operator starts the newest one.
    pub fn install(&mut self, host: HostId, binary: ClusterVersion) {
        self.note(format_args!("host {} gets the binary of version {binary}", host.0));
        self.hosts[host.0].binary = binary;
    }

    /// Returns the highest version that the binary of a machine knows.
    #[must_use]
    pub fn binary(&self, host: HostId) -> ClusterVersion {
        self.hosts[host.0].binary
    }

    /// Returns whether every machine runs a store that uses this version.
    #[must_use]
    pub fn is_at(&self, version: ClusterVersion) -> bool {
        self.hosts().all(|host| self.store(host).is_some_and(|store| store.cluster_version() == version))
    }

    /// Makes a store report new formats without writing them. The checks must find this deliberate fault.
    pub fn lose_formats(&mut self, host: HostId) {
        self.hosts[host.0].marker.is_lying.store(true, Ordering::Relaxed);
    }

    /// Gives the stores other data engines than those in memory, from their next start on.
    pub fn set_data(&mut self, open_data: OpenData) {
        self.open_data = open_data;
    }

    /// Returns the way in which a store has used a version that the binary of another one need not know.
    pub(crate) fn find_early_version(&self) -> Option<String> {
        let (lowest, format) = self.lowest_format()?;
        let used = self.hosts().filter_map(|host| Some((self.store(host)?.cluster_version(), host, "uses")));
        let sent = self.highest_sent.map(|(version, host)| (version, host, "has sent a message of"));
        let (version, host, verb) = used.chain(sent).find(|(version, ..)| *version > format)?;
        Some(format!("host {} {verb} version {version}, and host {} has format {format}", host.0, lowest.0))
    }

    /// Notes the versions of the messages that a machine sends.
    pub(super) fn note_versions(&mut self, from: HostId, messages: &[StoreMessage]) {
        for message in messages {
            if matches!(message, StoreMessage::Support(SupportMessage::Question(_))) {
                self.highest_sent = self.highest_sent.max(Some((Feature::Confirmations.since(), from)));
            }
            // Decoding is slow, and shows nothing new once the highest version is in use.
            if self.highest_sent.is_none_or(|(version, _)| version < ClusterVersion::LATEST)
                && let StoreMessage::Raft(envelope) = message
                && let MessageBody::Append { entries, .. } = &envelope.message.body
            {
                let versions = entries.iter().map(store::version::of_entry).map(|version| (version, from));
                self.highest_sent = versions.chain(self.highest_sent).max();
            }
        }
    }

    /// Returns the machine with a store whose directory has the lowest format.
    fn lowest_format(&self) -> Option<(HostId, ClusterVersion)> {
        let members = self.hosts().filter(|host| self.has_origin(*host));
        members.map(|host| (host, self.hosts[host.0].marker.format())).min_by_key(|(_, format)| *format)
    }
}
