//! The check of a repository's objects.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, stream};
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
    pub corruption: Vec<Corruption>,
    /// The backups that were pruned during the check. They are neither sound nor corrupt.
    pub pruned: Vec<BackupId>,
    /// The backups that need an object which the storage keeps back, or which has a later format. They are neither, too.
    pub unreadable: BTreeSet<BackupId>,
    /// The first such error.
    pub refusal: Option<Error>,
    /// The names of the chunks without corruption.
    pub(crate) intact: BTreeSet<String>,
}

/// An object that is missing, cut or changed.
#[derive(Debug, Serialize)]
pub struct Corruption {
    pub object: String,
    pub cause: String,
    /// The backups that need it.
    pub backups: Vec<BackupId>,
    /// `None` for a manifest.
    #[serde(skip)]
    pub(crate) chunk: Option<Chunk>,
}

impl<O: Objects> Repository<O> {
    /// Reads the manifests of these backups, and once each chunk that has keys of `range`. Fails if one is unreadable.
    pub async fn verify(&self, ids: &[BackupId], range: &KeyRange, progress: &Progress) -> Result<Verified> {
        let mut verified = self.verify_readable(ids, range, progress).await?;
        verified.refusal.take().map_or(Ok(verified), Err)
    }

    /// Reads like [`Repository::verify`], and goes on behind an unreadable object.
    pub async fn verify_readable(
        &self,
        ids: &[BackupId],
        range: &KeyRange,
        progress: &Progress,
    ) -> Result<Verified> {
        let (mut verified, mut chunks) = (Verified::default(), BTreeMap::new());
        for id in ids {
            match self.manifest(*id).await {
                Ok(manifest) => {
                    for chunk in manifest.spans(range).into_iter().filter_map(|(_, chunk)| chunk) {
                        chunks.entry(chunk.name()).or_insert_with(|| (chunk.clone(), Vec::new())).1.push(*id);
                    }
                }
                Err(error) => verified.note(error, vec![*id], None)?,
            }
        }
        verified.chunk_count = chunks.len() as u64;
        verified.stored_bytes = chunks.values().map(|(chunk, _)| chunk.object_bytes).sum();
        progress.begin("verifying", verified.stored_bytes);
        let checks = stream::iter(chunks.into_values())
            .map(|(chunk, backups)| async move { (self.pairs(&chunk).await.map(drop), chunk, backups) });
        let mut checks = checks.buffered(CONCURRENCY);
        while let Some((read, chunk, backups)) = checks.next().await {
            progress.advance(chunk.object_bytes);
            match read {
                Ok(()) => _ = verified.intact.insert(chunk.name()),
                Err(error) => verified.note(error, backups, Some(chunk))?,
            }
        }
        let left = self.list().await?.complete;
        verified
            .corruption
            .iter_mut()
            .for_each(|corruption| corruption.backups.retain(|id| left.contains(id)));
        verified.corruption.retain(|corruption| !corruption.backups.is_empty());
        verified.pruned = ids.iter().copied().filter(|id| !left.contains(id)).collect();
        Ok(verified)
    }
}

impl Verified {
    /// Takes the failure to read an object, or returns it if it says nothing about that object.
    fn note(&mut self, error: Error, backups: Vec<BackupId>, chunk: Option<Chunk>) -> Result<()> {
        if error.is_unreadable() {
            self.unreadable.extend(backups);
            self.refusal.get_or_insert(error);
        } else {
            self.corruption.push(Corruption::of(error, backups, chunk)?);
        }
        Ok(())
    }
}

impl Corruption {
    /// Returns the corruption that an error shows, or the error if it is of another kind.
    pub(crate) fn of(error: Error, backups: Vec<BackupId>, chunk: Option<Chunk>) -> Result<Corruption> {
        if let Error::Corrupt { object, cause } = error {
            Ok(Corruption { object, cause, backups, chunk })
        } else {
            Err(error)
        }
    }
}
