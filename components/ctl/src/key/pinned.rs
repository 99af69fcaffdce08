//! A cluster's keys as pins show them, with their expiries. A scan would need a further request for the TTL of each key.

use backup::{Reader, Stores};
use client::{Bytes, KeyRange, KeyspacePart};

use crate::{
    Code, Result,
    backup::{failure::warn_of_disputes, stores::Cluster},
    keyspace_args::KeyspaceArgs,
};

pub(super) struct Pinned {
    pub(super) cluster: Cluster,
    part: Option<KeyspacePart>,
}

impl Pinned {
    pub(super) fn new(cluster: Cluster, keyspace: &KeyspaceArgs) -> Result<Pinned> {
        keyspace.require(cluster.settings.key_mode)?;
        Ok(Pinned { part: keyspace.part(&cluster.settings)?, cluster })
    }

    pub(super) fn reader(&self, range: &KeyRange) -> Reader<'_, Cluster> {
        Reader::new(&self.cluster, self.stored(range))
    }

    pub(super) fn stored(&self, range: &KeyRange) -> KeyRange {
        self.part.map_or_else(
            || self.cluster.settings.key_mode.stored_range(range.clone()),
            |part| part.stored_range(range),
        )
    }

    pub(super) fn user_key(&self, key: Bytes) -> Bytes {
        match self.part {
            Some(part) => part.user_key(&key),
            None => self.cluster.settings.key_mode.named_bound(key),
        }
    }

    /// Warns if a reader may have had a wrong replica, and returns the exit code.
    pub(super) async fn judge(&self, subject: &str, reader: &Reader<'_, Cluster>) -> Result<Code> {
        let disputed = reader.disputed_regions().await.map_err(|error| self.cluster.failure(error))?;
        let is_unchecked = disputed.is_empty() && self.cluster.lacks_placement();
        Ok(if is_unchecked { Code::Partial } else { warn_of_disputes(subject, &disputed) })
    }
}
