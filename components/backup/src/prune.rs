//! The removal of old backups, and of the chunks that only they have needed.

use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use types::WallTime;

use crate::{
    BackupId, Error, Objects, Repository, Result,
    limits::CONCURRENCY,
    repository::{CUT, MANIFEST, STARTED, name_of},
};

/// The backups to keep: those that one of the rules names, and always the newest. Without a rule, all complete ones.
#[derive(Clone, Copy, Debug, Default)]
pub struct Retention {
    pub last_count: Option<usize>,
    /// The age before the newest backup. So neither a wrong clock nor a schedule that has stopped empties the repository.
    pub within: Option<Duration>,
    /// True if the caller knows that no backup runs.
    pub drops_unfinished: bool,
}

/// The plan of a pruning, the oldest backups first.
#[derive(Debug, Default)]
pub struct Pruning {
    pub kept: Vec<BackupId>,
    pub removed: Vec<BackupId>,
    /// The unfinished backups to remove.
    pub dropped: Vec<BackupId>,
}

/// The result of a pruning.
#[derive(Debug, Default)]
pub struct Pruned {
    pub chunk_count: u64,
    pub freed_bytes: u64,
    /// An unfinished backup, which may need any chunk. Then none was deleted.
    pub waits_for: Option<BackupId>,
}

impl<O: Objects> Repository<O> {
    /// Chooses the backups to remove. It changes nothing.
    pub async fn plan_pruning(&self, retention: Retention) -> Result<Pruning> {
        let Retention { last_count, within, drops_unfinished } = retention;
        let listing = self.list().await?;
        let dropped = listing.unfinished.into_iter().filter(|_| drops_unfinished).collect();
        let (mut pruning, mut newest_at) = (Pruning { dropped, ..Pruning::default() }, None);
        for (age, id) in listing.complete.into_iter().rev().enumerate() {
            let is_young = match within {
                Some(within) => {
                    let taken_at = self.taken_at(id).await?;
                    u128::from(newest_at.get_or_insert(taken_at).0.saturating_sub(taken_at.0))
                        <= within.as_millis()
                }
                None => last_count.is_none(),
            };
            let is_kept = is_young || age < last_count.unwrap_or(0).max(1);
            if is_kept { &mut pruning.kept } else { &mut pruning.removed }.insert(0, id);
        }
        Ok(pruning)
    }

    /// Removes the backups of a plan, and then every chunk that no manifest names. It may be repeated after an interruption.
    pub async fn prune(&self, pruning: &Pruning) -> Result<Pruned> {
        // The manifest goes last, so that a backup that is half removed never looks unfinished.
        let own =
            pruning.removed.iter().flat_map(|id| [CUT, STARTED, MANIFEST].map(|part| name_of(*id, part)));
        for name in
            own.chain(pruning.dropped.iter().flat_map(|id| [CUT, STARTED].map(|part| name_of(*id, part))))
        {
            self.objects.delete(&name).await?;
        }
        // B3, in this order: the listing shows every backup that has uploaded one of these chunks, or has read a manifest that
        // is gone.
        let mut unused = self.chunks().await?;
        let listing = self.list().await?;
        if let Some(id) = listing.unfinished.first() {
            return Ok(Pruned { waits_for: Some(*id), ..Pruned::default() });
        }
        for id in listing.complete {
            for chunk in self.manifest(id).await?.chunks() {
                unused.remove(&chunk.name());
            }
        }
        let deletions = stream::iter(unused.keys()).map(|name| self.objects.delete(name));
        deletions.buffer_unordered(CONCURRENCY).try_collect::<()>().await?;
        Ok(Pruned { chunk_count: unused.len() as u64, freed_bytes: unused.values().sum(), waits_for: None })
    }

    /// Returns the time of a backup's cut. That of its id stands in if the manifest is damaged.
    async fn taken_at(&self, id: BackupId) -> Result<WallTime> {
        match self.manifest(id).await {
            Err(Error::Damaged { .. }) => Ok(id.began()),
            read => Ok(WallTime(read?.taken_at_millis)),
        }
    }
}
