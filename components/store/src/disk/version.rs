//! The cluster version that this store uses. The store saves a version before it uses it, so that no restart takes it back.

use std::sync::atomic::{AtomicU32, Ordering};

use bytes::Bytes;
use engine::{DiskAction, LogBatch, LogEngine};
use types::{ClusterVersion, Entry, EntryKind};

use crate::disk::codec;

/// The row in the log engine, with a number of 4 bytes. Format 1 lacks it.
const ROW: &[u8] = b"cluster-version";

/// The active version of a running store. Only the upkeep worker changes it.
pub(crate) struct ActiveVersion(AtomicU32);

impl ActiveVersion {
    pub(crate) fn load(log: &dyn LogEngine) -> engine::Result<ActiveVersion> {
        Ok(ActiveVersion(AtomicU32::new(saved(log)?.max(ClusterVersion::OLDEST_RUNNING).0)))
    }

    pub(crate) fn get(&self) -> ClusterVersion {
        ClusterVersion(self.0.load(Ordering::Relaxed))
    }

    /// Saves a higher version, and then uses it.
    pub(crate) fn raise(&self, log: &dyn LogEngine, version: ClusterVersion) -> engine::Result<()> {
        if version > self.get() {
            save(log, version)?;
            self.0.store(version.0, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Writes the version, durably. A store does so before it gets an identity, and so replaces that of an interrupted attempt.
pub fn save(log: &dyn LogEngine, version: ClusterVersion) -> engine::Result<()> {
    let value = Some(Bytes::copy_from_slice(&version.0.to_be_bytes()));
    log.write(&LogBatch { local_rows: vec![(Bytes::from_static(ROW), value)], ..LogBatch::default() }, true)
}

/// Returns the version that a store has saved.
pub fn saved(log: &dyn LogEngine) -> engine::Result<ClusterVersion> {
    let Some((_, value)) = log.local_rows()?.into_iter().find(|(key, _)| key == ROW) else {
        return Ok(ClusterVersion::OLDEST_STORED);
    };
    let version = value.as_ref().try_into().ok().map(|bytes| ClusterVersion(u32::from_be_bytes(bytes)));
    version.filter(|version| version.is_known()).ok_or_else(|| engine::Error::Corruption {
        action: DiskAction::Read,
        region: None,
        message: format!("the row of the cluster version has {value:?}, which this binary does not know"),
    })
}

/// Returns the version that a binary must know to apply an entry.
#[must_use]
pub fn of_entry(entry: &Entry) -> ClusterVersion {
    match entry.kind {
        EntryKind::Command => {
            codec::decode_command(entry.payload.clone()).map_or(ClusterVersion(u32::MAX), |it| it.version)
        }
        EntryKind::Region | EntryKind::Configuration | EntryKind::Empty => ClusterVersion::OLDEST_STORED,
    }
}
