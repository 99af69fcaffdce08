//! The restore of a range.
//!
//! | step | what it ensures |
//! | --- | --- |
//! | [`Repository::restore`] | reads placement's record, and chooses the backup |
//! | [`Restore::claim`] | no pruning takes the backup, unless the repository is read-only |
//! | [`Restore::roll`] | the manifest has the keys of the chosen time, if there is one |
//! | [`Restore::facts`] | the operator knows which keys go and come. If any go, every chunk is sound |
//! | [`Restore::run`] | becomes the owner, unless the record has changed. Closes the range, writes, fences, compares, and ends |
//!
//! - **R1** No key is deleted before the chunks were read, and every region of the range has taken a write.
//! - **R2** A restore ends only after every region of its range refuses the writes of all its owners.
//! - **R3** The range refuses clients from before the first write. It lets them in only after the record has left the stage
//!   `Writing`, and before the record goes. So no repetition deletes a client's write, and no range stays closed without a record.

pub(crate) mod copy;
pub(crate) mod facts;
pub(crate) mod fence;
pub(crate) mod relocation;

use std::{
    cell::Cell,
    collections::BTreeMap,
    io::{Read, Seek, Write},
};

use types::{KeyRange, OpenRestore, RestoreStage, Restores, Standby, StoredPair, txn::Timestamp};

use self::copy::{Span, Transfer};
use crate::{
    BackupId, Error, Facts, Listing, Manifest, Objects, Progress, Relocation, Repository, Restored, Result,
    Stores, Target, Timeline, Times,
    changes::{roll::Roll, scratch::Scratch},
    limits::FOLD_BYTES_MAX,
    repository::claim::{Claim, Holder},
};

/// The choices for a restore.
#[derive(Clone, Debug, Default)]
pub struct RestoreOptions {
    /// `None`: the backup of the open restore, or else the newest one.
    pub id: Option<BackupId>,
    /// The changes before this timestamp are applied to the backup. `None`: that of the open restore, or none.
    pub at: Option<Timestamp>,
    /// The timeline from which the caller has chosen `at`. It saves a second listing.
    pub timeline: Option<Timeline>,
    /// The memory for the changes; `None`: the default.
    pub fold_bytes_max: Option<usize>,
    /// The cluster that is written.
    pub cluster_id: u64,
    /// The keys in their stored form.
    pub range: KeyRange,
    /// The bytes of keys and values for each new region.
    pub region_bytes: u64,
    /// True if the keys that the backup lacks are deleted.
    pub replaces: bool,
    /// True if an interrupted restore has written a part of the range. An open record implies it.
    pub is_resumed: bool,
    /// The keys get another prefix. `range` is then its target.
    pub relocation: Option<Relocation>,
    /// True if the restore stays open for later changes. It needs `at` and all keys, and may take over a standby at any other time.
    pub is_standby: bool,
}

/// A restore of one backup into one cluster.
pub struct Restore<'a, O, C> {
    pub manifest: Manifest,
    /// With a chosen time, the last known roles before it. The manifest has the first ones after it.
    pub earlier_roles: BTreeMap<String, String>,
    /// A newer backup, which was not chosen because it has no manifest.
    pub passed_over: Option<BackupId>,
    repository: &'a Repository<O>,
    cluster: &'a C,
    pub options: RestoreOptions,
    /// The record on which the facts and the consent rest.
    seen: Restores,
    claim: Claim,
    /// The changes that the manifest still lacks.
    roll: Option<Roll>,
    /// The chunks that they have changed.
    scratch: Option<Scratch>,
    /// True while a repetition of the command may need the claim.
    keeps_claim: Cell<bool>,
}

impl<O: Objects> Repository<O> {
    /// Prepares a restore, or the continuation of the open one. It changes nothing.
    pub async fn restore<'a, C: Stores + Target>(
        &'a self,
        cluster: &'a C,
        mut options: RestoreOptions,
    ) -> Result<Restore<'a, O, C>> {
        let (seen, listing) = (cluster.restores().await?, self.list().await?);
        match (&seen.open, options.is_standby) {
            (Some(open), is_standby) if open.standby.is_some() != is_standby => {
                return Err(Error::RestoreOpen(Box::new(open.clone())));
            }
            // A promotion may have ended it.
            (None, true) if options.is_resumed => return Err(Error::NoStandby),
            _ => {}
        }
        let open = seen.open.as_ref().filter(|_| !options.is_standby);
        let open = open.map(|open| open.backup_id.split_once('@').unwrap_or((&open.backup_id, "")));
        options.at =
            options.at.or_else(|| open?.1.parse().ok().map(Timestamp).filter(|_| options.id.is_none()));
        let mut timeline = options.timeline.take();
        let named = match (options.id.or_else(|| open?.0.parse().ok()), options.at) {
            (None, Some(at)) => {
                let timeline = match &mut timeline {
                    Some(known) => known,
                    none => none.insert(self.timeline(&self.catalog(None).await?, Times::At(at)).await?),
                };
                Some(timeline.find(at).ok_or_else(|| Error::NotCovered(timeline.offered()))?)
            }
            (named, _) => named,
        };
        let id = named.or_else(|| listing.complete.last().copied()).ok_or(Error::NoBackup(None))?;
        let manifest = match earlier_claim(&listing, id, options.cluster_id, &seen) {
            _ if listing.complete.contains(&id) => match self.manifest(id).await {
                Err(Error::Corrupt { .. }) if !self.list().await?.complete.contains(&id) => {
                    return Err(Error::Overtaken(id));
                }
                read => Some(read?),
            },
            Some(claim) => self.claimed(claim).await?,
            None => None,
        };
        let is_own = |open: &OpenRestore| manifest.as_ref().is_some_and(|it| continues(open, it, &options));
        if let Some(other) = seen.open.clone().filter(|open| !is_own(open)) {
            return Err(Error::RestoreOpen(Box::new(other)));
        }
        let holder = Holder::Restore { cluster_id: options.cluster_id, revision: seen.revision };
        let mut manifest = manifest.ok_or(Error::NoBackup(named))?;
        let roll = match (options.at, timeline) {
            (Some(at), Some(timeline)) => Some(self.plan_roll(&mut manifest, at, &timeline).await?),
            (Some(at), None) => {
                let base = manifest.changes.map(|link| (id, link));
                let timeline = self.timeline_of(base.as_slice(), Times::At(at)).await?;
                Some(self.plan_roll(&mut manifest, at, &timeline).await?)
            }
            (None, _) => None,
        };
        Ok(Restore {
            manifest,
            earlier_roles: roll.as_ref().map(|roll| roll.earlier_roles.clone()).unwrap_or_default(),
            roll,
            scratch: None,
            passed_over: listing.unfinished.last().copied().filter(|newer| named.is_none() && *newer > id),
            repository: self,
            cluster,
            options,
            seen,
            claim: Claim { id, holder, number: cluster.draw_id() },
            keeps_claim: Cell::new(false),
        })
    }
}

impl<O: Objects, C: Stores + Target> Restore<'_, O, C> {
    /// Returns whether another command has begun this restore.
    pub fn is_resumed(&self) -> bool {
        self.options.is_resumed || self.seen.open.is_some()
    }

    /// Returns the keys that it reads from the backup.
    pub fn source_range(&self) -> KeyRange {
        self.options.relocation.as_ref().map_or_else(|| self.options.range.clone(), Relocation::source)
    }

    /// Returns whether another command has written and compared the range, so that only [`Restore::finish`] is left.
    pub fn is_complete(&self) -> bool {
        self.seen.open.as_ref().is_some_and(|open| open.stage == RestoreStage::Complete)
    }

    /// Ends a restore that is complete. It writes no key.
    pub async fn finish(&self) -> Result<()> {
        assert!(self.is_complete(), "an incomplete restore is run or abandoned");
        self.end(&self.seen).await
    }

    /// Keeps every pruning from the backup. The inner error says that the repository takes no write, which stops no restore.
    pub async fn claim(&self) -> Result<Result<()>> {
        let id = self.manifest.id;
        let claimed = self.repository.put_json(id, &self.claim.to_string(), &self.manifest).await;
        let listing = self.repository.list().await?;
        let is_kept = listing.complete.contains(&id)
            || earlier_claim(&listing, id, self.options.cluster_id, &self.seen).is_some();
        if is_kept { Ok(claimed) } else { Err(Error::Overtaken(id)) }
    }

    /// Returns whether [`Restore::roll`] has changes to apply, or keys to rename.
    pub fn needs_roll(&self) -> bool {
        self.scratch.is_none() && (self.roll.is_some() || self.options.relocation.is_some())
    }

    /// Applies the changes up to the chosen time. It writes only into `file`, and encrypts like the repository.
    pub async fn roll(
        &mut self,
        file: impl Read + Write + Seek + 'static,
        progress: &Progress,
    ) -> Result<()> {
        if !self.needs_roll() {
            return Ok(());
        }
        if !self.options.replaces && !self.is_resumed() {
            self.check_empty().await?;
        }
        let scratch = Scratch::new(file);
        let means = (&scratch, self.options.fold_bytes_max.unwrap_or(FOLD_BYTES_MAX));
        let (range, mut rolled) = (self.source_range(), Ok(()));
        if let Some(roll) = &self.roll {
            rolled = self.repository.roll(&mut self.manifest, roll, &range, means, progress).await;
        }
        if let Some(relocation) = self.options.relocation.as_ref().filter(|_| rolled.is_ok()) {
            rolled = self.repository.relocate(&mut self.manifest, relocation, &scratch, progress).await;
        }
        self.unless_pruned(rolled).await?;
        (self.roll, self.scratch) = (None, Some(scratch));
        Ok(())
    }

    async fn pairs_of(&self, span: &Span<'_>) -> Result<Vec<StoredPair>> {
        self.unless_pruned(self.repository.pairs_of(span, self.scratch.as_ref()).await).await
    }

    /// Names a pruning as the cause of a missing object. Without a claim nothing keeps it away. It cannot make a restore wrong,
    /// because the manifest and the plan name every object that is needed.
    async fn unless_pruned<T>(&self, read: Result<T>) -> Result<T> {
        let id = self.manifest.id;
        let is_gone =
            |listing: Listing| !listing.complete.contains(&id) && listing.restored_into(id).is_none();
        if matches!(read, Err(Error::Corrupt { .. })) && self.repository.list().await.is_ok_and(is_gone) {
            return Err(Error::Pruned(id));
        }
        read
    }

    /// Takes the claim back after a failure, unless the command has to be repeated. A claim that stays costs only space.
    pub async fn withdraw(&self) {
        if !self.keeps_claim.get() {
            drop(self.repository.objects.delete(&self.claim.name()).await);
        }
    }

    /// Writes the range, and checks that the cluster then has exactly the backup's pairs.
    pub async fn run(&self, facts: &Facts, progress: &Progress) -> Result<Restored> {
        if self.is_complete() {
            return self.finish().await.map(|()| Restored::default());
        }
        assert!(!self.needs_roll(), "a backup is rolled before it is restored");
        if facts.going.key_count > 0 {
            assert!(facts.is_verified, "R1: the chunks were read before a key is deleted");
        }
        let was_empty = !self.is_resumed() && facts.going.key_count == 0;
        if was_empty {
            // Nobody has agreed to the loss of a key that has come since.
            self.check_empty().await?;
        }
        let open = record_of(&self.manifest, &self.options, self.cluster.draw_owner().await?);
        self.keeps_claim.set(true);
        let restored = self.run_as(&open, was_empty, progress).await;
        // No repetition mends corruption, and no key was deleted for this backup.
        self.keeps_claim
            .set(!(was_empty && matches!(restored, Err(Error::Corrupt { .. } | Error::NotEmpty(_)))));
        restored
    }

    async fn run_as(&self, open: &OpenRestore, was_empty: bool, progress: &Progress) -> Result<Restored> {
        let (cluster, copy) = (self.cluster, Transfer::new(self, open, progress));
        let own = take_over(cluster, &self.seen, open).await?;
        let work = async {
            if cluster.closes_ranges() {
                // A scan without an end key would reach from other keys into the closed range. A region with a corrupt replica may
                // refuse to split, and needs the restore most.
                let bounds = [&open.range.start_key, &open.range.end_key];
                drop(
                    cluster.split(bounds.into_iter().filter(|key| !key.is_empty()).cloned().collect()).await,
                );
            }
            fence::close(cluster, open, open.owner).await?;
            // Clients could write until now.
            if was_empty && let Some(key) = self.first_key().await? {
                return Err(Error::NotEmpty(key));
            }
            copy.write().await?;
            // A late repetition of one of the command's own writes must not follow the comparison.
            fence::close(cluster, open, open.owner + 1).await?;
            copy.compare().await
        };
        let restored = unless_changed(cluster, &own, Box::pin(work).await).await;
        copy.close().await;
        if let Some((standby, link)) = open.standby.zip(self.manifest.changes).filter(|_| restored.is_ok()) {
            let open =
                OpenRestore { standby: Some(Standby { feed_id: link.feed_id, ..standby }), ..open.clone() };
            let filled = take_over(cluster, &own, &open).await?;
            drop(self.repository.release_claims(self.options.cluster_id, filled.revision).await);
        } else if restored.is_ok() {
            Box::pin(self.end(&own)).await?;
        } else if matches!(restored, Err(Error::NotEmpty(_))) {
            Box::pin(abandon(cluster, &own)).await?;
        }
        restored
    }

    async fn end(&self, seen: &Restores) -> Result<()> {
        let ended = end(self.cluster, seen, RestoreStage::Complete).await?;
        // The next backup also releases the claims.
        drop(self.repository.release_claims(self.options.cluster_id, ended.revision).await);
        Ok(())
    }
}

/// Ends the restore that is open in `seen`, and leaves its range as it is. No write of it takes effect afterwards.
pub async fn abandon(cluster: &(impl Stores + Target), seen: &Restores) -> Result<()> {
    if seen.open.is_some() {
        return end(cluster, seen, RestoreStage::Abandoned).await.map(drop);
    }
    // A recovery may take a region back to a time when it was closed. This owner must precede those of all later restores.
    let owner = if cluster.closes_ranges() { Some(cluster.draw_owner().await?) } else { None };
    if cluster.restores().await? != *seen {
        return Err(Error::RestoreChanged);
    }
    // A command that still verifies its backup must not begin afterwards.
    unless_changed(cluster, seen, cluster.record(seen, None).await).await?;
    let Some(owner) = owner else { return Ok(()) };
    fence::reopen(cluster, &OpenRestore { range: KeyRange::ALL, owner, ..OpenRestore::default() }).await
}

/// Becomes the last owner of the open restore, lets clients in, and removes the record. Returns the record after that.
pub(crate) async fn end(
    cluster: &(impl Stores + Target),
    seen: &Restores,
    stage: RestoreStage,
) -> Result<Restores> {
    let open = seen.open.clone().expect("the caller has seen an open restore");
    let closes_ranges = cluster.closes_ranges();
    let stage = if closes_ranges { stage } else { open.stage };
    let open = OpenRestore { owner: cluster.draw_owner().await?, stage, ..open };
    let own = take_over(cluster, seen, &open).await?;
    let ended = async {
        if closes_ranges {
            assert_ne!(
                open.stage,
                RestoreStage::Writing,
                "R3: clients return only after the stage of writing"
            );
        }
        if open.standby.is_some() {
            // This timestamp lies above those of the other cluster, and so do all later ones.
            cluster.timestamp().await?;
        }
        fence::reopen(cluster, &open).await?;
        cluster.record(&own, None).await
    };
    unless_changed(cluster, &own, ended.await).await
}

async fn take_over(
    cluster: &(impl Stores + Target),
    seen: &Restores,
    open: &OpenRestore,
) -> Result<Restores> {
    let recorded = cluster.record(seen, Some(open.clone())).await;
    // The answer may be lost, and the record written.
    if recorded.is_err()
        && let Ok(present) = cluster.restores().await
        && present.open.as_ref().map(undated) == Some(undated(open))
    {
        return Ok(present);
    }
    unless_changed(cluster, seen, recorded).await
}

/// Returns a record without the time that placement adds.
fn undated(open: &OpenRestore) -> OpenRestore {
    OpenRestore {
        standby: open.standby.map(|it| Standby { reached_at: types::WallTime(0), ..it }),
        ..open.clone()
    }
}

/// Names another command as the cause of a failure, if it has changed the record.
async fn unless_changed<T>(cluster: &impl Stores, expected: &Restores, result: Result<T>) -> Result<T> {
    if result.is_err() && cluster.restores().await.is_ok_and(|present| present != *expected) {
        return Err(Error::RestoreChanged);
    }
    result
}

/// Returns the claim under which the open restore has begun. It stands in for a manifest that was pruned at that moment.
fn earlier_claim(listing: &Listing, id: BackupId, cluster_id: u64, seen: &Restores) -> Option<Claim> {
    let mut claims = listing.claims.iter().copied();
    // An open restore of format 2 has the revision zero, like its claim.
    claims.find(|claim| {
        seen.open.is_some() && claim.id == id && claim.precedes(cluster_id, seen.revision.max(1))
    })
}

/// Returns whether a restore may take over the open one.
fn continues(open: &OpenRestore, manifest: &Manifest, options: &RestoreOptions) -> bool {
    let own = OpenRestore { stage: open.stage, ..record_of(manifest, options, open.owner) };
    match options.is_standby {
        true => open.stage == RestoreStage::Writing && open.origin == own.origin,
        false => open.stage != RestoreStage::Abandoned && *open == own,
    }
}

fn record_of(manifest: &Manifest, options: &RestoreOptions, owner: u64) -> OpenRestore {
    OpenRestore {
        backup_id: options
            .at
            .map_or_else(|| manifest.id.to_string(), |at| format!("{}@{}", manifest.id, at.0)),
        origin: manifest.origin.cluster_id.clone(),
        range: options.range.clone(),
        owner,
        stage: RestoreStage::Writing,
        standby: options.at.filter(|_| options.is_standby).map(|at| Standby {
            feed_id: 0,
            at,
            upto: at,
            ..Standby::default()
        }),
    }
}
