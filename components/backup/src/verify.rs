//! The check of a repository's objects.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, TryStreamExt, stream};
use serde::Serialize;
use types::KeyRange;

use crate::{
    BackupId, Error, Objects, Progress, Repository, Result, limits::CONCURRENCY, repository::manifest::Chunk,
};

/// The result of a check.
#[derive(Debug, Default)]
pub struct Verified {
    pub chunk_count: u64,
    pub stored_bytes: u64,
    /// In the order of the objects' names.
    pub damage: Vec<Damage>,
    /// The backups that were pruned during the check. They are neither sound nor damaged.
    pub pruned: Vec<BackupId>,
    /// The names of the chunks without damage.
    pub(crate) intact: BTreeSet<String>,
}

/// An object that is missing, cut or changed.
#[derive(Debug, Serialize)]
pub struct Damage {
    pub object: String,
    pub cause: String,
    /// The backups that need it.
    pub backups: Vec<BackupId>,
    /// `None` for a manifest.
    #[serde(skip)]
    pub(crate) chunk: Option<Chunk>,
}

impl<O: Objects> Repository<O> {
    /// Reads the manifests of these backups, and once each chunk that has keys of `range`.
    pub async fn verify(&self, ids: &[BackupId], range: &KeyRange, progress: &Progress) -> Result<Verified> {
        let (mut damage, mut chunks) = (Vec::new(), BTreeMap::new());
        for id in ids {
            match self.manifest(*id).await {
                Ok(manifest) => {
                    for chunk in manifest.spans(range).into_iter().filter_map(|(_, chunk)| chunk) {
                        chunks.entry(chunk.name()).or_insert_with(|| (chunk.clone(), Vec::new())).1.push(*id);
                    }
                }
                Err(error) => damage.push(Damage::of(error, vec![*id], None)?),
            }
        }
        let (chunk_count, stored_bytes) =
            (chunks.len() as u64, chunks.values().map(|(chunk, _)| chunk.object_bytes).sum());
        progress.begin("verifying", stored_bytes);
        let mut intact: BTreeSet<_> = chunks.keys().cloned().collect();
        let checks = stream::iter(chunks.into_values()).map(|(chunk, backups)| async move {
            let read = self.pairs(&chunk).await;
            progress.advance(chunk.object_bytes);
            read.err().map(|error| Damage::of(error, backups, Some(chunk))).transpose()
        });
        let found: Vec<_> = checks.buffered(CONCURRENCY).try_collect().await?;
        damage.extend(found.into_iter().flatten());
        damage.iter().for_each(|damage| _ = intact.remove(&damage.object));
        let left = self.list().await?.complete;
        damage.iter_mut().for_each(|damage| damage.backups.retain(|id| left.contains(id)));
        damage.retain(|damage| !damage.backups.is_empty());
        let pruned = ids.iter().copied().filter(|id| !left.contains(id)).collect();
        Ok(Verified { chunk_count, stored_bytes, damage, pruned, intact })
    }
}

impl Damage {
    /// Returns the damage that an error shows, or the error if it is of another kind.
    pub(crate) fn of(error: Error, backups: Vec<BackupId>, chunk: Option<Chunk>) -> Result<Damage> {
        if let Error::Damaged { object, cause } = error {
            Ok(Damage { object, cause, backups, chunk })
        } else {
            Err(error)
        }
    }
}
