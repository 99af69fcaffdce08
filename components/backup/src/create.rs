//! The making of a backup: a cut, the chunks that the repository lacks, and the manifest.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    pin::pin,
};

use futures::{
    StreamExt, TryStreamExt,
    future::{Either, select},
    stream,
};
use types::{KeyMode, KeyRange, Pacer, StoredPair, WallTime, feed::Position};

use crate::{
    BackupId, Error, Guarantee, Manifest, Objects, Origin, Progress, Repository, Result, Stores,
    changes::Link,
    cut::{
        Cut, Piece, check_whole,
        flaws::{Flaws, UNCHECKED, disputed_region},
    },
    error::if_usable,
    limits::{CUTS_LOST_MAX, RENEW_INTERVAL, concurrency_for},
    repository::{
        CUT, MANIFEST,
        chunk::{self, Content},
        claim::{Claim, Holder},
        manifest::{Chunk, Range},
        name_of,
    },
};

/// The choices for a backup.
#[derive(Clone, Debug)]
pub struct CreateOptions {
    pub origin: Origin,
    /// The time that names a new backup.
    pub now: WallTime,
    pub guarantee: Guarantee,
    /// The most bytes to read from the stores in a second; zero: no limit.
    pub bytes_per_second: u64,
    /// True if no chunk of an earlier backup is reused.
    pub is_full: bool,
}

/// A backup that is complete.
#[derive(Debug)]
pub struct Created {
    pub manifest: Manifest,
    /// True if an earlier command had begun it.
    pub is_resumed: bool,
    /// The bytes of the chunks that this command has uploaded.
    pub uploaded_bytes: u64,
}

/// The copy of one or more cuts into the repository.
struct Upload<'a, O, S> {
    repository: &'a Repository<O>,
    stores: &'a S,
    id: BackupId,
    options: &'a CreateOptions,
    progress: &'a Progress,
    /// The chunks that exist, by their hashes.
    chunks: RefCell<BTreeMap<String, Chunk>>,
    /// The ranges whose chunks exist, by their states.
    ranges: RefCell<BTreeMap<String, Range>>,
    /// The names and sizes of the chunks of an interrupted command.
    leftovers: BTreeMap<String, u64>,
    pacer: Cell<Pacer>,
    uploaded_bytes: Cell<u64>,
}

impl<O: Objects> Repository<O> {
    /// Makes a backup, or finishes the newest one if that is unfinished.
    pub async fn create(
        &self,
        stores: &impl Stores,
        options: &CreateOptions,
        progress: &Progress,
    ) -> Result<Created> {
        let (id, is_resumed) = self.plan_backup(options).await?;
        let revision = check_whole(stores, &KeyRange::ALL).await?.revision;
        self.take_for(&options.origin.cluster_id).await?;
        // A second `started` would hide that a pruning has dropped the backup, and is about to delete its chunks.
        if !is_resumed {
            self.put_started(id).await?;
        }
        // One timestamp gives transactions their instant, so no write has to wait.
        let kind =
            if options.origin.keys == KeyMode::Txn.name() { Guarantee::PerRegion } else { options.guarantee };
        // B3: from here on no chunk is pruned.
        let base = if options.is_full { None } else { self.newest_manifest().await? };
        let upload = Upload::new(self, stores, id, options, progress, base).await?;
        let (mut kept, mut lost_count) = (self.living_cut(stores, id, kind).await?, 0);
        let mut origin = options.origin.clone();
        let (cut, mut ranges) = loop {
            let cut = match kept.take() {
                Some(cut) => cut,
                None => self.linked_cut(stores, kind).await?,
            };
            // A revocation or a keyspace may have come between the start of the command and the cut.
            origin = stores.origin().await.unwrap_or(origin);
            self.put_json(id, CUT, &cut).await?;
            match upload.copy(&cut).await {
                Ok(ranges) => break (cut, ranges),
                Err(Error::SnapshotLost { .. }) if lost_count < CUTS_LOST_MAX => lost_count += 1,
                Err(error) => return Err(error),
            }
            cut.discard(stores).await;
            // A command that finishes the same backup drops the snapshots.
            if let Some(created) = upload.finished_by_other(is_resumed).await? {
                return Ok(created);
            }
        };
        // A difference that was found during the upload may be older than the cut.
        let flaws = Flaws::fetch(stores, &KeyRange::ALL).await?;
        for range in &mut ranges {
            flaws.mark(&range.keys, &mut range.state);
            if stores.lacks_placement() && disputed_region(&range.state).is_none() {
                range.state.push_str(UNCHECKED);
            }
        }
        let (&Cut { taken_at_millis, held_millis, ts, changes, .. }, guarantee) = (&cut, options.guarantee);
        let timestamp = (ts > 0).then(|| ts.to_string());
        let manifest =
            Manifest { id, origin, guarantee, taken_at_millis, held_millis, timestamp, changes, ranges };
        match self.finish(&manifest, stores.draw_id()).await {
            Err(error @ Error::Overtaken(_)) => {
                cut.discard(stores).await;
                return upload.finished_by_other(is_resumed).await?.ok_or(error);
            }
            finished => finished?,
        }
        cut.discard(stores).await;
        if let Ok(cluster_id) = options.origin.cluster_id.parse() {
            // An abandoned restore knows no repository. The backup is complete without this.
            drop(self.release_claims(cluster_id, revision).await);
        }
        Ok(Created { manifest, is_resumed, uploaded_bytes: upload.uploaded_bytes.get() })
    }

    /// Returns the id that [`Repository::create`] would use, and whether it would resume. It changes nothing.
    pub async fn plan_backup(&self, options: &CreateOptions) -> Result<(BackupId, bool)> {
        self.check_owner(&options.origin.cluster_id).await?;
        let listing = self.list().await?;
        Ok(match (listing.complete.last().copied(), listing.unfinished.last().copied()) {
            (newest, Some(id)) if newest < Some(id) => (id, true),
            (newest, Some(_) | None) => {
                // A pruning may still be deleting the chunks of a backup that is gone, so its id is not free.
                let uploader = self.chunks().await?.pop_last().and_then(|(name, _)| Chunk::uploader(&name));
                (BackupId::after(newest.max(uploader), options.now), false)
            }
        })
    }

    /// Returns the newest manifest that is sound. Corruption must neither prevent the next backup nor let another cluster in.
    pub(crate) async fn newest_manifest(&self) -> Result<Option<Manifest>> {
        for id in self.list().await?.complete.into_iter().rev() {
            if let Some(manifest) = if_usable(self.manifest(id).await)? {
                return Ok(Some(manifest));
            }
        }
        Ok(None)
    }

    /// Takes a cut, and notes its place among the repository's changes. Without placement it has none, and is still a backup.
    async fn linked_cut(&self, stores: &impl Stores, guarantee: Guarantee) -> Result<Cut> {
        let newest = self.newest_segment(None).await?;
        let mut cut = Cut::take_whole(stores, &KeyRange::ALL, guarantee).await?;
        if let Some(segment) = newest
            && let Ok(ts) = stores.timestamp().await
        {
            cut.changes =
                Some(Link { feed_id: segment.feed_id, after: segment.to, ready: Position::end_of(ts) });
        }
        Ok(cut)
    }

    /// Returns the cut of an interrupted command, if the stores still have it.
    async fn living_cut(
        &self,
        stores: &impl Stores,
        id: BackupId,
        guarantee: Guarantee,
    ) -> Result<Option<Cut>> {
        let Some(cut) = if_usable(self.get_json::<Cut>(id, CUT).await)? else { return Ok(None) };
        stores.find().await?;
        if cut.guarantee == guarantee && cut.renew(stores).await {
            return Ok(Some(cut));
        }
        cut.discard(stores).await;
        Ok(None)
    }

    /// Writes the manifest, by B1.
    async fn finish(&self, manifest: &Manifest, number: u64) -> Result<()> {
        let id = manifest.id;
        // The keys come from stores, and the cut may come from the repository.
        manifest.check(id).map_err(|cause| Error::corrupt(&name_of(id, MANIFEST), cause))?;
        let claim = Claim { id, holder: Holder::Create, number };
        self.put_json(id, &claim.to_string(), manifest).await?;
        let mut is_own = self.list().await?.unfinished.contains(&id);
        if is_own {
            manifest.check_sizes(&self.chunks().await?)?;
            self.put_json(id, MANIFEST, manifest).await?;
            // A pruning drops the claim once a newer backup is sound.
            is_own = self.list().await?.claims.contains(&claim);
            if !is_own {
                self.objects.delete(&name_of(id, MANIFEST)).await?;
            }
        }
        // The result stands without this, and pruning removes these objects too.
        for name in [claim.name(), name_of(id, CUT)] {
            drop(self.objects.delete(&name).await);
        }
        if is_own { Ok(()) } else { Err(Error::Overtaken(id)) }
    }
}

impl<'a, O: Objects, S: Stores> Upload<'a, O, S> {
    /// Takes those chunks of `base` for reuse that exist, with their sizes, and are not marked as corrupt.
    async fn new(
        repository: &'a Repository<O>,
        stores: &'a S,
        id: BackupId,
        options: &'a CreateOptions,
        progress: &'a Progress,
        base: Option<Manifest>,
    ) -> Result<Upload<'a, O, S>> {
        let (mut sizes, mut ranges) =
            (repository.unmarked_chunks().await?, base.map(|base| base.ranges).unwrap_or_default());
        let exists = |chunk: &Chunk| chunk.is_among(&sizes);
        let chunks = ranges.iter().flat_map(|range| &range.chunks).filter(|chunk| exists(chunk));
        let chunks = chunks.map(|chunk| (chunk.sha256.clone(), chunk.clone())).collect();
        ranges.retain(|range| range.chunks.iter().all(exists));
        let own = Chunk::name_of(id, "");
        sizes.retain(|name, _| name.starts_with(&own));
        Ok(Upload {
            repository,
            stores,
            id,
            options,
            progress,
            chunks: RefCell::new(chunks),
            ranges: RefCell::new(ranges.into_iter().map(|range| (range.state.clone(), range)).collect()),
            leftovers: sizes,
            pacer: Cell::default(),
            uploaded_bytes: Cell::default(),
        })
    }

    /// Returns this backup, if another command has finished it as this one would have.
    async fn finished_by_other(&self, is_resumed: bool) -> Result<Option<Created>> {
        let manifest = if_usable(self.repository.manifest(self.id).await)?.filter(|it| {
            it.guarantee == self.options.guarantee
                && (!self.options.is_full || it.chunks().all(|chunk| chunk.backup == self.id))
        });
        Ok(manifest.map(|manifest| Created {
            manifest,
            is_resumed,
            uploaded_bytes: self.uploaded_bytes.get(),
        }))
    }

    /// Copies the pieces of a cut that have changed, and renews its snapshots meanwhile.
    async fn copy(&self, cut: &Cut) -> Result<Vec<Range>> {
        let find = |piece: &Piece| {
            self.ranges.borrow().get(&piece.state).filter(|it| it.keys == piece.range).cloned()
        };
        let changed: Vec<_> = cut.pieces.iter().filter(|piece| find(piece).is_none()).collect();
        self.progress.begin("copying", changed.iter().map(|piece| piece.size_bytes).sum());
        let at_once = concurrency_for(changed.iter().map(|piece| piece.size_bytes));
        let copies = stream::iter(changed).map(|piece| self.copy_piece(cut, piece)).buffer_unordered(at_once);
        let mut copies = pin!(copies.try_collect::<()>());
        loop {
            let renewal = async {
                self.stores.sleep(RENEW_INTERVAL).await;
                cut.renew(self.stores).await
            };
            if let Either::Left((copied, _)) = select(copies.as_mut(), pin!(renewal)).await {
                copied?;
                return Ok(cut.pieces.iter().map(|piece| find(piece).expect("it is copied")).collect());
            }
        }
    }

    async fn copy_piece(&self, cut: &Cut, piece: &Piece) -> Result<()> {
        let (mut chunks, mut content) = (Vec::new(), Content::default());
        let mut next_key = Some(piece.range.start_key.clone());
        while let Some(start_key) = next_key {
            let page = cut.read(self.stores, piece, KeyRange { start_key, ..piece.range.clone() }).await?;
            for pair in &page.pairs {
                if content.push(pair, self.repository.key.as_ref()) {
                    chunks.push(self.store(std::mem::take(&mut content)).await?);
                }
            }
            self.pace(page.pairs.iter().map(StoredPair::size_bytes).sum()).await;
            next_key = page.next_key;
        }
        if content.pair_count > 0 {
            chunks.push(self.store(content).await?);
        }
        self.progress.correct(piece.size_bytes, chunks.iter().map(|chunk| chunk.data_bytes).sum());
        let range = Range { keys: piece.range.clone(), state: piece.state.clone(), chunks };
        self.ranges.borrow_mut().insert(piece.state.clone(), range);
        Ok(())
    }

    /// Uploads a chunk, unless the repository has it.
    async fn store(&self, content: Content) -> Result<Chunk> {
        let Content { bytes, first_key, pair_count, data_bytes } = content;
        let sha256 = chunk::hash(&bytes, self.repository.key.as_ref());
        if let Some(known) = self.chunks.borrow().get(&sha256) {
            return Ok(known.clone());
        }
        let object = self.repository.seal(&Chunk::name_of(self.id, &sha256), &bytes);
        let chunk = Chunk {
            backup: self.id,
            sha256,
            first_key,
            pair_count,
            data_bytes,
            object_bytes: object.len() as u64,
            rolled_at: None,
        };
        // Some servers leave a part of an object when they die.
        if !chunk.is_among(&self.leftovers) {
            self.repository.objects.put(&chunk.name(), object).await?;
            self.uploaded_bytes.update(|bytes| bytes + chunk.object_bytes);
        }
        self.chunks.borrow_mut().insert(chunk.sha256.clone(), chunk.clone());
        Ok(chunk)
    }

    /// Waits until the rate allows the bytes that were just read.
    async fn pace(&self, bytes: u64) {
        let (now, mut pacer) = (self.stores.now(), self.pacer.get());
        pacer.charge_bytes(now, bytes, self.options.bytes_per_second);
        self.pacer.set(pacer);
        if pacer.ready_at() > now {
            self.stores.sleep(pacer.ready_at().since(now)).await;
        }
        self.progress.advance(bytes);
    }
}
