//! The removal of old backups, and of the chunks that only they have needed.
//!
//! A plan rests on the newest backup that it has read whole, and removes no sound one that is newer. So two prunings never
//! remove each other's, and one of them stays.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use types::KeyRange;

use crate::{
    BackupId, Entry, Error, Listing, Objects, Progress, Repository, Result, State, Verified,
    error::if_usable,
    limits::SWEEP_ATTEMPTS_MAX,
    repository::{
        CUT, MANIFEST, STARTED,
        claim::{Claim, Holder},
        manifest::Chunk,
        name_of,
    },
};

/// The backups to keep: those that one of the rules names, and always the newest sound one. Without a rule, all with a manifest.
#[derive(Clone, Copy, Debug, Default)]
pub struct Retention {
    /// Corrupt, disputed and unchecked backups do not count.
    pub last_count: Option<usize>,
    /// The age before the newest sound backup. So neither a wrong clock nor a schedule that has stopped empties the repository.
    pub within: Option<Duration>,
    /// A backup that goes, whatever the rules say.
    pub removed: Option<BackupId>,
    /// True if the caller knows that no backup runs.
    pub drops_unfinished: bool,
    /// True if the caller knows that no restore runs, or will be repeated.
    pub forgets_restores: bool,
}

/// The plan of a pruning.
#[derive(Debug, Default)]
pub struct Pruning {
    /// The oldest first.
    pub backups: Vec<(Entry, Disposition)>,
    /// The ids of those with a manifest that stay.
    pub kept: Vec<BackupId>,
    /// The backups with a manifest to remove.
    pub removed: Vec<BackupId>,
    /// The unfinished backups to remove.
    pub dropped: Vec<BackupId>,
    forgotten: Vec<Claim>,
    /// The verifications of the plan that have found corruption.
    failed: Vec<Verified>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disposition {
    /// It stays as the newest sound backup. The plan has read it whole.
    Verified,
    Kept,
    /// It stays for a restore into this cluster.
    Restoring(u64),
    /// It stays because no backup of another cluster replaces it.
    Foreign,
    Removed,
}

/// The result of a pruning.
#[derive(Debug, Default)]
pub struct Pruned {
    /// The backups that a restore has claimed since the plan. They stay.
    pub spared: Vec<BackupId>,
    pub chunk_count: u64,
    pub freed_bytes: u64,
    pub segment_count: u64,
    /// An unfinished backup, which may need any chunk. Then none was deleted.
    pub waits_for: Option<BackupId>,
    /// The newest backup with a corrupt or unreadable manifest. The chunks stay that it may name, for a sound copy may turn up.
    pub unreadable: Option<BackupId>,
}

impl Pruning {
    pub fn with_disposition(&self, disposition: Disposition) -> impl Iterator<Item = &Entry> {
        self.backups.iter().filter(move |(_, own)| *own == disposition).map(|(entry, _)| entry)
    }
}

impl<O: Objects> Repository<O> {
    /// Chooses the backups to remove. It changes nothing.
    pub async fn plan_pruning(&self, retention: Retention, progress: &Progress) -> Result<Pruning> {
        let claims = self.list().await?.claims.into_iter();
        let forgotten =
            claims.filter(|claim| retention.forgets_restores && claim.target().is_some()).collect();
        let mut entries = self.catalog(None).await?;
        if retention.removed.is_some_and(|id| entries.iter().all(|entry| entry.id != id)) {
            return Err(Error::NoBackup(retention.removed));
        }
        let mut failed = Vec::new();
        let sound = self.newest_sound(&mut entries, &mut failed, progress).await?;
        let (mut pruning, mut newer_count) = (Pruning { forgotten, failed, ..Pruning::default() }, 0);
        for entry in entries.into_iter().rev() {
            let next = pruning
                .backups
                .iter()
                .find(|(it, how)| it.state == State::Complete && *how != Disposition::Removed);
            // A backup with changes serves the times until the next one.
            let served_until = next
                .map(|(next, _)| next)
                .filter(|_| entry.link().is_some() || entry.state == State::Unreadable)
                .unwrap_or(&entry);
            let is_wanted =
                sound.as_ref().is_some_and(|sound| retention.keeps(served_until, sound, newer_count));
            let disposition = retention.disposition(&entry, sound.as_ref(), is_wanted)?;
            if entry.state == State::Complete && disposition == Disposition::Removed {
                assert!(
                    sound.as_ref().is_some_and(|it| it.id > entry.id),
                    "B5: a newer backup was read whole"
                );
                assert!(
                    entry.restored_into.is_none() || retention.forgets_restores,
                    "a restore keeps its backup"
                );
            }
            newer_count += usize::from(entry.state == State::Complete && disposition != Disposition::Removed);
            match (entry.state, disposition) {
                (State::Unfinished, Disposition::Removed) => pruning.dropped.insert(0, entry.id),
                (State::Unfinished, _) => {}
                (_, Disposition::Removed) => pruning.removed.insert(0, entry.id),
                _ => pruning.kept.insert(0, entry.id),
            }
            pruning.backups.insert(0, (entry, disposition));
        }
        Ok(pruning)
    }

    /// Removes the backups of a plan, and then every chunk that nothing names. It may be repeated after an interruption.
    pub async fn prune(&self, pruning: &Pruning) -> Result<Pruned> {
        for claim in &pruning.forgotten {
            self.objects.delete(&claim.name()).await?;
        }
        let (listing, mut pruned) = (self.list().await?, Pruned::default());
        for id in pruning.removed.iter().chain(&pruning.dropped) {
            if listing.restored_into(*id).is_some() {
                pruned.spared.push(*id);
                continue;
            }
            // The manifest goes last, so that a backup that is half removed never looks unfinished. One that was written
            // since the plan stays.
            for part in [CUT, STARTED].into_iter().chain((!pruning.dropped.contains(id)).then_some(MANIFEST))
            {
                self.objects.delete(&name_of(*id, part)).await?;
            }
        }
        self.drop_late_claims(pruning.with_disposition(Disposition::Verified).next().map(|sound| sound.id))
            .await?;
        let unused = self.unused_chunks(&mut pruned).await?;
        self.delete_all(unused.keys().cloned()).await?;
        pruned.segment_count = self.prune_changes().await?;
        self.drop_orphaned_marks().await?;
        self.disown_if_empty().await?;
        // Last, because a full disk takes no mark.
        for verified in &pruning.failed {
            self.mark(verified).await?;
        }
        Ok(Pruned { chunk_count: unused.len() as u64, freed_bytes: unused.values().sum(), ..pruned })
    }

    /// Reads backups from the newest on until one is sound, and marks the others. Returns `None` if none has a manifest.
    async fn newest_sound(
        &self,
        entries: &mut [Entry],
        failed: &mut Vec<Verified>,
        progress: &Progress,
    ) -> Result<Option<Entry>> {
        for entry in entries.iter_mut().rev().filter(|entry| entry.state == State::Complete) {
            let verified = self.verify(&[entry.id], &KeyRange::ALL, progress).await?;
            if !verified.pruned.is_empty() {
                return Err(Error::Overtaken(entry.id));
            }
            if verified.corruption.is_empty() {
                return Ok(Some(entry.clone()));
            }
            entry.state = State::Corrupt;
            failed.push(verified);
        }
        let flawed: BTreeSet<_> =
            entries.iter().filter(|entry| entry.state != State::Unfinished).map(|entry| entry.id).collect();
        if flawed.is_empty() {
            return Ok(None);
        }
        // Another pruning may have removed the sound one for a backup that is newer than these entries.
        Err(if self.list().await?.complete == flawed { Error::NoSoundBackup } else { Error::Contended })
    }

    /// Deletes the claims of backups that were removed while they finished. Only behind a sound backup can nothing come to rest
    /// on their late manifests.
    async fn drop_late_claims(&self, sound_id: Option<BackupId>) -> Result<()> {
        let Listing { complete, unfinished, claims } = self.list().await?;
        let is_gone = |id| Some(id) < sound_id && !complete.contains(&id) && !unfinished.contains(&id);
        for claim in claims.iter().filter(|claim| claim.holder == Holder::Create && is_gone(claim.id)) {
            self.objects.delete(&claim.name()).await?;
        }
        Ok(())
    }

    /// Returns the names and sizes of the chunks that no backup needs, or ever will.
    async fn unused_chunks(&self, pruned: &mut Pruned) -> Result<BTreeMap<String, u64>> {
        for _ in 0..SWEEP_ATTEMPTS_MAX {
            // B3, in this order: the listing shows every backup that has uploaded one of these chunks, or has read a manifest
            // that is gone.
            let (mut unused, listing) = (self.chunks().await?, self.list().await?);
            (pruned.waits_for, pruned.unreadable) = (listing.unfinished.first().copied(), None);
            if pruned.waits_for.is_some() {
                return Ok(BTreeMap::new());
            }
            let mut keep = |chunk: &Chunk| _ = unused.remove(&chunk.name());
            for id in &listing.complete {
                match if_usable(self.manifest(*id).await)? {
                    Some(manifest) => manifest.chunks().for_each(&mut keep),
                    None => pruned.unreadable = Some(*id),
                }
            }
            // A restore may run as another user, so its claim is read only in place of the manifest.
            for claim in
                listing.claims.iter().filter(|it| it.target().is_none() || !listing.complete.contains(&it.id))
            {
                match self.claimed(*claim).await {
                    Err(error) if error.is_unreadable() => {
                        pruned.unreadable = pruned.unreadable.max(Some(claim.id))
                    }
                    read => read?.iter().flat_map(|manifest| manifest.chunks()).for_each(&mut keep),
                }
            }
            // An object that has vanished meanwhile may have passed its chunks on to a new one.
            if self.list().await? == listing {
                unused.retain(|name, _| Chunk::uploader(name) > pruned.unreadable);
                return Ok(unused);
            }
        }
        Err(Error::Contended)
    }
}

impl Retention {
    /// Decides on a backup, which the rules may want. Fails if the caller has named one that must stay.
    fn disposition(self, entry: &Entry, sound: Option<&Entry>, is_wanted: bool) -> Result<Disposition> {
        let is_named = self.removed == Some(entry.id);
        let needed = |disposition, reason| {
            if is_named { Err(Error::Needed { id: entry.id, reason }) } else { Ok(disposition) }
        };
        let Some(sound) = sound.filter(|_| entry.state != State::Unfinished) else {
            return Ok(if is_named || self.drops_unfinished {
                Disposition::Removed
            } else {
                Disposition::Kept
            });
        };
        let is_foreign =
            entry.summary.iter().zip(&sound.summary).any(|(own, other)| own.cluster_id != other.cluster_id);
        if entry.id == sound.id {
            needed(Disposition::Verified, "it is the newest intact one")
        } else if !is_named && (entry.id > sound.id || is_wanted) {
            Ok(Disposition::Kept)
        } else if let Some(cluster_id) = entry.restored_into.filter(|_| !self.forgets_restores) {
            needed(Disposition::Restoring(cluster_id), "a restore of it has not ended")
        } else {
            Ok(if is_foreign && !is_named { Disposition::Foreign } else { Disposition::Removed })
        }
    }

    /// Applies the rules to a backup, behind which `newer_count` complete ones stay.
    fn keeps(self, entry: &Entry, sound: &Entry, newer_count: usize) -> bool {
        // The time of the id stands in if the manifest is corrupt.
        let taken_at = |entry: &Entry| {
            entry.summary.as_ref().map_or_else(|| entry.id.began().0, |it| it.taken_at_millis)
        };
        let age = Duration::from_millis(taken_at(sound).saturating_sub(taken_at(entry)));
        self.last_count.is_some_and(|count| newer_count < count)
            || self.within.is_some_and(|within| age <= within)
            || (self.last_count, self.within) == (None, None)
    }
}
