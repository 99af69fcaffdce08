//! The manifest: everything that a backup consists of, as JSON.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use types::KeyRange;

use super::encoded;
use crate::{BackupId, Error, Guarantee, changes::Link, cut::flaws::disputed_region};

/// The description of a complete backup. It names all chunks, also those that earlier backups have uploaded.
#[derive(Debug, Serialize, Deserialize)]
pub struct Manifest {
    pub id: BackupId,
    pub origin: Origin,
    pub guarantee: Guarantee,
    /// The time of the cut, by the stores' clocks.
    pub taken_at_millis: u64,
    /// The time for which writes waited, at most.
    pub held_millis: u64,
    /// The timestamp at which it shows the keys of transactions. A text, like the cluster's id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timestamp: Option<String>,
    /// `None` if the repository had no changes when the backup was taken.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) changes: Option<Link>,
    /// Ascending, and over all keys.
    pub(crate) ranges: Vec<Range>,
}

/// The cluster of a backup.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Origin {
    /// A text, because JSON's numbers end at 2^53 in many programs.
    pub cluster_id: String,
    /// The key mode, as `sheaf init --keys` names it.
    pub keys: String,
    /// With the quotas. Only the promotion of a standby applies them.
    pub settings: BTreeMap<String, String>,
    /// The rights of each name in the table, as `sheaf role list` shows them. No name ever leaves that table.
    pub roles: BTreeMap<String, String>,
    /// The numbers of the keyspaces by name, with `DEFAULT`. Empty without keyspaces, and in backups of formats 2 and 3.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub keyspaces: BTreeMap<String, u32>,
    /// Behind the revision of their settings. A continuous backup keeps them in objects of their own.
    #[serde(skip)]
    pub undated: (u64, types::feed::Undated),
}

/// The keys of one region.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Range {
    #[serde(with = "encoded::range")]
    pub(crate) keys: KeyRange,
    /// The name of the region's data. A later backup does not read a region that still has it.
    pub(crate) state: String,
    pub(crate) chunks: Vec<Chunk>,
}

/// The name and the extent of a chunk.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Chunk {
    /// The backup that has uploaded it.
    pub(crate) backup: BackupId,
    /// The hash of its content.
    pub(crate) sha256: String,
    #[serde(with = "encoded::key")]
    pub(crate) first_key: Bytes,
    pub(crate) pair_count: u64,
    /// The bytes of keys and values.
    pub(crate) data_bytes: u64,
    pub(crate) object_bytes: u64,
    /// Its offset in the scratch file of the restore that has written it. No stored manifest has such a chunk.
    #[serde(skip)]
    pub(crate) rolled_at: Option<u64>,
}

/// The sums over the chunks of a backup.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Totals {
    pub regions: u64,
    pub chunks: u64,
    pub keys: u64,
    /// The bytes of keys and values.
    pub bytes: u64,
    /// The bytes of the objects, and of those among them that this backup has uploaded.
    pub stored_bytes: u64,
    pub new_bytes: u64,
}

impl Manifest {
    /// Returns the sums over the chunks that may have keys of `range`.
    #[must_use]
    pub fn totals(&self, range: &KeyRange) -> Totals {
        let regions = self.ranges.iter().filter(|own| own.keys.overlaps(range)).count() as u64;
        let mut totals = Totals { regions, ..Totals::default() };
        for chunk in self.spans(range).into_iter().filter_map(|(_, chunk)| chunk) {
            totals.chunks += 1;
            totals.keys += chunk.pair_count;
            totals.bytes += chunk.data_bytes;
            totals.stored_bytes += chunk.object_bytes;
            totals.new_bytes += if chunk.backup == self.id { chunk.object_bytes } else { 0 };
        }
        totals
    }

    /// Returns the regions with keys of `range` whose replicas differed, so that the backup may have wrong values.
    #[must_use]
    pub fn disputed_regions(&self, range: &KeyRange) -> Vec<u64> {
        self.ranges
            .iter()
            .filter(|own| own.keys.overlaps(range))
            .filter_map(|own| disputed_region(&own.state))
            .collect()
    }

    pub(crate) fn chunks(&self) -> impl Iterator<Item = &Chunk> {
        self.ranges.iter().flat_map(|range| &range.chunks)
    }

    /// Fails with the first chunk that `sizes` lacks, or has with another size.
    pub(crate) fn check_sizes(&self, sizes: &BTreeMap<String, u64>) -> crate::Result<()> {
        let lacking = self.chunks().find(|chunk| !chunk.is_among(sizes));
        lacking.map_or(Ok(()), |chunk| Err(Error::corrupt(&chunk.name(), "is missing, or has another size")))
    }

    /// Divides `range` into spans without a gap, each with the chunk that has all of its pairs. The span before the first
    /// chunk has none.
    pub(crate) fn spans(&self, range: &KeyRange) -> Vec<(KeyRange, Option<&Chunk>)> {
        let starts = || self.chunks().map(|chunk| chunk.first_key.clone());
        let bounds = [Bytes::new()].into_iter().chain(starts()).zip(starts().chain([Bytes::new()]));
        let spans = bounds.map(|(start_key, end_key)| KeyRange { start_key, end_key }.intersection(range));
        spans
            .zip([None].into_iter().chain(self.chunks().map(Some)))
            // Nothing lies before the empty key, which as an end would mean "no bound".
            .skip(usize::from(starts().next().is_some_and(|key| key.is_empty())))
            .filter(|(span, _)| !span.is_empty())
            .collect()
    }

    /// Checks that this is the manifest of backup `id`, and that its ranges and chunks fit together.
    pub(crate) fn check(&self, id: BackupId) -> Result<(), String> {
        let is_inside =
            |range: &Range| range.chunks.iter().all(|chunk| range.keys.contains_key(&chunk.first_key));
        if self.id != id {
            Err(format!("belongs to backup {}", self.id))
        } else if !KeyRange::ALL.is_tiled_by(self.ranges.iter().map(|it| &it.keys)) {
            Err("has a gap between its ranges".to_owned())
        } else if !self.ranges.iter().all(is_inside)
            || !self.chunks().is_sorted_by(|left, right| left.first_key < right.first_key)
            || !self
                .chunks()
                .all(|chunk| Chunk::uploader(&Chunk::name_of(chunk.backup, &chunk.sha256)).is_some())
        {
            Err("has malformed chunks".to_owned())
        } else {
            Ok(())
        }
    }
}

impl Chunk {
    pub(crate) fn name(&self) -> String {
        match self.rolled_at {
            Some(offset) => format!("the temporary chunk at byte {offset}"),
            None => Chunk::name_of(self.backup, &self.sha256),
        }
    }

    pub(crate) fn name_of(backup: BackupId, sha256: &str) -> String {
        format!("chunks/{backup}/{sha256}")
    }

    pub(crate) fn is_among(&self, sizes: &BTreeMap<String, u64>) -> bool {
        sizes.get(&self.name()) == Some(&self.object_bytes)
    }

    /// Returns the backup in the name of a chunk; `None` if it is no such name.
    pub(crate) fn uploader(name: &str) -> Option<BackupId> {
        let ["chunks", id, sha256] = name.split('/').collect::<Vec<_>>()[..] else { return None };
        id.parse().ok().filter(|_| sha256.len() == 64 && sha256.bytes().all(|byte| byte.is_ascii_hexdigit()))
    }
}
