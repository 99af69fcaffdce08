//! The repository: the objects of all backups of one cluster (docs/internals/backup.md).
//!
//! ```text
//!  owners/CLUSTER    backups/ID/started    backups/ID/cut    backups/ID/manifest    backups/ID/CLAIM    chunks/ID/SHA256
//! ```
//!
//! - **B1** The manifest is written last, under a claim, and only if all its chunks exist and its ranges have no gap.
//! - **B2** An intact chunk's content never changes. A chunk's name has the backup that uploaded it.
//! - **B3** A backup writes `started`, once, before it chooses chunks to reuse. Pruning deletes manifests first, no chunk while
//!   a backup is unfinished, and none that a [claim] names.
//! - **B4** Every later binary restores every backup.
//! - **B5** Pruning removes a sound backup only after it has read a newer one whole.

pub(crate) mod catalog;
pub(crate) mod chunk;
pub(crate) mod claim;
pub(crate) mod encoded;
pub(crate) mod id;
pub(crate) mod key;
pub(crate) mod manifest;
mod object;
mod owner;
mod rekey;
pub(crate) mod repair;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Serialize, de::DeserializeOwned};
use types::StoredPair;

use self::{claim::Claim, manifest::Chunk};
use crate::{
    BackupId, Error, Key, KeyFlaw, Manifest, Objects, Result,
    error::unless_corrupt,
    limits::{CHUNK_BYTES_MAX, MANIFEST_BYTES_MAX},
};

/// The object with which a backup begins. It has no content, and without a key no bytes.
pub(crate) const STARTED: &str = "started";
/// The cut of an unfinished backup, which a repeated command continues while its snapshots live.
pub(crate) const CUT: &str = "cut";
pub(crate) const MANIFEST: &str = "manifest";

/// The backups in a directory or a bucket.
pub struct Repository<O> {
    pub(crate) objects: O,
    pub(crate) key: Option<Key>,
}

/// The backups of a repository, the oldest first.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Listing {
    pub complete: BTreeSet<BackupId>,
    /// Those without a manifest. They run, or were interrupted.
    pub unfinished: BTreeSet<BackupId>,
    pub(crate) claims: BTreeSet<Claim>,
}

impl Listing {
    /// Returns the cluster of a restore that has claimed a backup.
    pub(crate) fn restored_into(&self, id: BackupId) -> Option<u64> {
        self.claims.iter().filter(|claim| claim.id == id).find_map(|claim| claim.target())
    }
}

impl<O: Objects> Repository<O> {
    /// Returns a repository that is not encrypted.
    pub fn new(objects: O) -> Repository<O> {
        Repository { objects, key: None }
    }

    /// Returns a repository, if its newest sound object fits the key, or the lack of one. An empty one takes any key.
    pub async fn open(objects: O, key: Option<Key>) -> Result<Repository<O>> {
        let mut repository = Repository::new(objects);
        repository.key = repository.with_earlier_keys(key).await?;
        repository.check_key().await?;
        Ok(repository)
    }

    async fn check_key(&self) -> Result<()> {
        let Listing { complete, unfinished, .. } = self.list().await?;
        let manifests = complete.iter().rev().map(|id| name_of(*id, MANIFEST));
        let names = manifests.chain(complete.union(&unfinished).map(|id| name_of(*id, STARTED)));
        let mut refusal = None;
        for name in names.map(Some).chain([None]) {
            let name = match name {
                None => self.newest_segment(None).await?.map(crate::Segment::name),
                name => name,
            };
            let Some(name) = name else { break };
            let object = match self.objects.get(&name).await {
                Err(error @ Error::Refused(_)) => {
                    refusal.get_or_insert(error);
                    None
                }
                read => read?,
            };
            let Some(object) = object else { continue };
            if object.is_empty() && name.ends_with(STARTED) {
                return if self.key.is_some() { Err(KeyFlaw::Needless.into()) } else { Ok(()) };
            }
            match object::open(&name, &object, MANIFEST_BYTES_MAX, self.key.as_ref()) {
                Err(Error::Corrupt { .. } | Error::LaterFormat { .. }) => {}
                opened => return opened.map(drop),
            }
        }
        // Without any object that shows the key, a second key could enter the repository.
        refusal.map_or(Ok(()), Err)
    }

    /// Lists the backups. It ignores the objects of other programs.
    pub async fn list(&self) -> Result<Listing> {
        let mut listing = Listing::default();
        for name in self.objects.list("backups").await?.keys() {
            let ["backups", id, part] = name.split('/').collect::<Vec<_>>()[..] else { continue };
            match (id.parse(), part) {
                (Ok(id), MANIFEST) => listing.complete.insert(id),
                (Ok(id), STARTED) => listing.unfinished.insert(id),
                (Ok(id), _) => Claim::parse(id, part).is_some_and(|claim| listing.claims.insert(claim)),
                (Err(_), _) => false,
            };
        }
        listing.unfinished.retain(|id| !listing.complete.contains(id));
        Ok(listing)
    }

    /// Reads and checks the manifest of a complete backup.
    pub async fn manifest(&self, id: BackupId) -> Result<Manifest> {
        self.manifest_in(id, MANIFEST).await
    }

    /// Returns the copy of a manifest in a claim, unless that is corrupt or gone.
    pub(crate) async fn claimed(&self, claim: Claim) -> Result<Option<Manifest>> {
        unless_corrupt(self.manifest_in(claim.id, &claim.to_string()).await)
    }

    async fn manifest_in(&self, id: BackupId, part: &str) -> Result<Manifest> {
        let manifest: Manifest = self.get_json(id, part).await?;
        manifest.check(id).map_err(|cause| Error::corrupt(&name_of(id, part), cause))?;
        Ok(manifest)
    }

    /// Reads a chunk, and compares it with its line in a manifest.
    pub(crate) async fn pairs(&self, chunk: &Chunk) -> Result<Vec<StoredPair>> {
        self.pairs_in(chunk, &self.chunk_content(&chunk.name()).await?)
    }

    /// Does the same for a chunk whose object the caller has read.
    pub(crate) fn unseal(&self, chunk: &Chunk, object: &[u8]) -> Result<Vec<StoredPair>> {
        self.pairs_in(chunk, &object::open(&chunk.name(), object, CHUNK_BYTES_MAX, self.key.as_ref())?)
    }

    fn pairs_in(&self, chunk: &Chunk, content: &Bytes) -> Result<Vec<StoredPair>> {
        let pairs = chunk::decode(content).filter(|pairs| {
            chunk::hash(content, self.key.as_ref()) == chunk.sha256
                && pairs.len() as u64 == chunk.pair_count
                && pairs.first().is_some_and(|pair| pair.key == chunk.first_key)
        });
        pairs.ok_or_else(|| Error::corrupt(&chunk.name(), "does not match its manifest"))
    }

    async fn chunk_content(&self, name: &str) -> Result<Bytes> {
        self.get_part(name, CHUNK_BYTES_MAX).await
    }

    /// Reads a chunk or a segment. The manifests decide about the key, so another one is corruption here.
    pub(crate) async fn get_part(&self, name: &str, bytes_max: u64) -> Result<Bytes> {
        match self.get(name, bytes_max).await {
            Err(Error::Key(_)) => Err(Error::corrupt(name, "is not encrypted as its manifest is")),
            read => read,
        }
    }

    /// Returns the names and sizes of all chunks.
    pub(crate) async fn chunks(&self) -> Result<BTreeMap<String, u64>> {
        let mut chunks = self.objects.list("chunks").await?;
        chunks.retain(|name, _| Chunk::uploader(name).is_some());
        Ok(chunks)
    }

    pub(crate) async fn get_json<T: DeserializeOwned>(&self, id: BackupId, part: &str) -> Result<T> {
        let name = name_of(id, part);
        let content = self.get(&name, MANIFEST_BYTES_MAX).await?;
        serde_json::from_slice(&content)
            .map_err(|error| Error::corrupt(&name, format!("is malformed: {error}")))
    }

    pub(crate) async fn put_json(&self, id: BackupId, part: &str, value: &impl Serialize) -> Result<()> {
        let content = serde_json::to_vec(value).expect("all keys of maps are strings");
        let name = name_of(id, part);
        self.objects.put(&name, self.seal(&name, &content)).await
    }

    pub(crate) async fn put_started(&self, id: BackupId) -> Result<()> {
        let name = name_of(id, STARTED);
        self.objects.put(&name, if self.key.is_some() { self.seal(&name, &[]) } else { Bytes::new() }).await
    }

    pub(crate) fn seal(&self, name: &str, content: &[u8]) -> Bytes {
        object::seal(name, content, self.key.as_ref())
    }

    async fn get(&self, name: &str, bytes_max: u64) -> Result<Bytes> {
        let object = self.objects.get(name).await?.ok_or_else(|| Error::corrupt(name, "is missing"))?;
        object::open(name, &object, bytes_max, self.key.as_ref())
    }
}

/// Returns the name of one of a backup's own objects.
pub(crate) fn name_of(id: BackupId, part: &str) -> String {
    format!("backups/{id}/{part}")
}
