//! The repository: the objects of all backups of one cluster (docs/internals/backup.md).
//!
//! ```text
//!  backups/ID/started    backups/ID/cut    backups/ID/manifest    chunks/ID/SHA256
//! ```
//!
//! - **B1** The manifest is written last, and only if all its chunks exist and its ranges have no gap.
//! - **B2** A manifest or a sound chunk never changes. A chunk's name has the backup that uploaded it.
//! - **B3** A backup writes `started` before it chooses chunks to reuse, and reuses only those of the newest manifest. Pruning
//!   deletes manifests first, never the newest, and no chunk while a backup is unfinished.
//! - **B4** Every later binary restores every backup.

pub(crate) mod chunk;
pub(crate) mod encoded;
pub(crate) mod id;
pub(crate) mod manifest;
pub(crate) mod object;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use types::StoredPair;

use self::manifest::Chunk;
use crate::{
    BackupId, Error, Manifest, Objects, Result,
    limits::{CHUNK_BYTES_MAX, MANIFEST_BYTES_MAX},
};

/// The empty object with which a backup begins.
pub(crate) const STARTED: &str = "started";
/// The cut of an unfinished backup, which a repeated command continues while its pins live.
pub(crate) const CUT: &str = "cut";
pub(crate) const MANIFEST: &str = "manifest";

/// The backups in a directory or a bucket.
pub struct Repository<O> {
    pub(crate) objects: O,
}

/// The backups of a repository, the oldest first.
#[derive(Debug, Default)]
pub struct Listing {
    pub complete: BTreeSet<BackupId>,
    /// Those without a manifest. They run, or were interrupted.
    pub unfinished: BTreeSet<BackupId>,
}

impl<O: Objects> Repository<O> {
    pub fn new(objects: O) -> Repository<O> {
        Repository { objects }
    }

    /// Lists the backups. It ignores the objects of other programs.
    pub async fn list(&self) -> Result<Listing> {
        let mut listing = Listing::default();
        for name in self.objects.list("backups").await?.keys() {
            let ["backups", id, part] = name.split('/').collect::<Vec<_>>()[..] else { continue };
            match (id.parse(), part) {
                (Ok(id), MANIFEST) => listing.complete.insert(id),
                (Ok(id), STARTED) => listing.unfinished.insert(id),
                (Ok(_) | Err(_), _) => false,
            };
        }
        listing.unfinished.retain(|id| !listing.complete.contains(id));
        Ok(listing)
    }

    /// Reads and checks the manifest of a complete backup.
    pub async fn manifest(&self, id: BackupId) -> Result<Manifest> {
        let manifest: Manifest = self.get_json(id, MANIFEST).await?;
        manifest.check(id).map_err(|cause| Error::damaged(&name_of(id, MANIFEST), cause))?;
        Ok(manifest)
    }

    /// Reads a chunk, and compares it with its line in a manifest.
    pub(crate) async fn pairs(&self, chunk: &Chunk) -> Result<Vec<StoredPair>> {
        let name = chunk.name();
        let content = self.get(&name, CHUNK_BYTES_MAX).await?;
        let pairs = chunk::decode(&content).filter(|pairs| {
            chunk::hash(&content) == chunk.sha256
                && pairs.len() as u64 == chunk.pair_count
                && pairs.first().is_some_and(|pair| pair.key == chunk.first_key)
        });
        pairs.ok_or_else(|| Error::damaged(&name, "has other pairs than its manifest says"))
    }

    /// Returns the names and sizes of all chunks.
    pub(crate) async fn chunks(&self) -> Result<BTreeMap<String, u64>> {
        let mut chunks = self.objects.list("chunks").await?;
        chunks.retain(|name, _| Chunk::is_name(name));
        Ok(chunks)
    }

    pub(crate) async fn get_json<T: DeserializeOwned>(&self, id: BackupId, part: &str) -> Result<T> {
        let name = name_of(id, part);
        let content = self.get(&name, MANIFEST_BYTES_MAX).await?;
        serde_json::from_slice(&content)
            .map_err(|error| Error::damaged(&name, format!("is malformed: {error}")))
    }

    pub(crate) async fn put_json(&self, id: BackupId, part: &str, value: &impl Serialize) -> Result<()> {
        let content = serde_json::to_vec(value).expect("all keys of maps are strings");
        self.objects.put(&name_of(id, part), object::seal(&content)).await
    }

    async fn get(&self, name: &str, bytes_max: u64) -> Result<Bytes> {
        let object = self.objects.get(name).await?.ok_or_else(|| Error::damaged(name, "is missing"))?;
        object::open(name, &object, bytes_max)
    }
}

/// Returns the name of one of a backup's own objects.
pub(crate) fn name_of(id: BackupId, part: &str) -> String {
    format!("backups/{id}/{part}")
}
