//! The repair of corrupt chunks, and the marks of those that stay corrupt.
//!
//! Backups share chunks, so one flipped bit can cost many of them, and a listing shows only sizes. A full backup uploads unchanged
//! data again under the same hash, and such a duplicate can replace the corrupt chunk. Until then that chunk has a *mark*, an
//! empty object beside it, so that no command takes its backups for complete. The chunk itself stays: the read may have been at fault.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::{chunk, manifest::Chunk};
use crate::{
    BackupId, Objects, Repository, Result, Verified,
    error::{if_usable, unless_corrupt},
};

/// The end of a mark's name, behind the name of its chunk.
const MARK: &str = ".corrupt";

/// The result of a repair.
#[derive(Debug, Default)]
pub struct Repaired {
    pub chunk_count: u64,
    /// The verified backups that still cannot be restored in full.
    pub corrupt: BTreeSet<BackupId>,
}

impl<O: Objects> Repository<O> {
    /// Marks the chunks that a verification has found corrupt, and unmarks those that it has found intact.
    pub async fn mark(&self, verified: &Verified) -> Result<()> {
        let objects = self.objects.list("chunks").await?;
        // A missing chunk shows without a mark.
        let is_due = |name: &&String| objects.contains_key(*name) && !objects.contains_key(&mark_of(name));
        for name in verified.corruption.iter().map(|corruption| &corruption.object).filter(is_due) {
            self.objects.put(&mark_of(name), Bytes::new()).await?;
        }
        for name in marked(&objects).filter(|name| verified.intact.contains(*name)) {
            self.objects.delete(&mark_of(name)).await?;
        }
        Ok(())
    }

    /// Marks like [`Repository::mark`], and replaces each corrupt chunk that has a duplicate. It is safe to repeat.
    pub async fn repair(&self, verified: &Verified) -> Result<Repaired> {
        self.mark(verified).await?;
        let (chunks, mut repaired) = (self.unmarked_chunks().await?, Repaired::default());
        let uploaders: BTreeSet<_> = chunks.keys().filter_map(|name| Chunk::uploader(name)).collect();
        for corruption in &verified.corruption {
            if let Some(chunk) = &corruption.chunk {
                let names = uploaders.iter().rev().map(|id| Chunk::name_of(*id, &chunk.sha256));
                if self.replace(chunk, names.filter(|name| chunks.contains_key(name))).await? {
                    self.objects.delete(&mark_of(&corruption.object)).await?;
                    repaired.chunk_count += 1;
                    continue;
                }
            }
            repaired.corrupt.extend(&corruption.backups);
        }
        Ok(repaired)
    }

    /// Returns the names and sizes of the chunks that are not known to be corrupt.
    pub(crate) async fn unmarked_chunks(&self) -> Result<BTreeMap<String, u64>> {
        let mut objects = self.objects.list("chunks").await?;
        let corrupt: BTreeSet<_> = marked(&objects).map(str::to_owned).collect();
        objects.retain(|name, _| Chunk::uploader(name).is_some() && !corrupt.contains(name));
        Ok(objects)
    }

    /// Deletes the marks of chunks that are gone.
    pub(crate) async fn drop_orphaned_marks(&self) -> Result<()> {
        let objects = self.objects.list("chunks").await?;
        for name in marked(&objects).filter(|name| !objects.contains_key(*name)) {
            self.objects.delete(&mark_of(name)).await?;
        }
        Ok(())
    }

    /// Writes a chunk again, from the first of these objects that has its content. Returns whether it then reads back intact.
    async fn replace(&self, chunk: &Chunk, sources: impl Iterator<Item = String>) -> Result<bool> {
        for source in sources {
            let Some(content) = if_usable(self.chunk_content(&source).await)? else { continue };
            // The encryption covers the name, so a plain copy would not do.
            let object = self.seal(&chunk.name(), &content);
            // Manifests have the size, which another version of the compression may not reproduce.
            if chunk::hash(&content, self.key.as_ref()) == chunk.sha256
                && object.len() as u64 == chunk.object_bytes
            {
                self.objects.put(&chunk.name(), object).await?;
                return Ok(unless_corrupt(self.pairs(chunk).await)?.is_some());
            }
        }
        Ok(false)
    }
}

fn mark_of(chunk_name: &str) -> String {
    format!("{chunk_name}{MARK}")
}

/// Returns the names of the chunks that have a mark among these objects.
fn marked(objects: &BTreeMap<String, u64>) -> impl Iterator<Item = &str> {
    objects.keys().filter_map(|name| name.strip_suffix(MARK)).filter(|name| Chunk::uploader(name).is_some())
}
