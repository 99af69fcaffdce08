//! The making of a backup: a cut, the chunks that the repository lacks, and the manifest.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    pin::pin,
    time::Duration,
};

use bytes::Bytes;
use futures::{
    StreamExt, TryStreamExt,
    future::{Either, select},
    stream,
};
use types::{Instant, KeyRange, StoredPair, WallTime};

use crate::{
    BackupId, Error, Guarantee, Manifest, Objects, Origin, Progress, Repository, Result, Stores,
    cut::{Cut, Piece},
    limits::{CONCURRENCY, CUTS_LOST_MAX, RENEW_INTERVAL},
    repository::{
        CUT, MANIFEST, STARTED,
        chunk::{self, Content},
        manifest::{Chunk, Range},
        name_of, object,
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
    /// The time at which all reads so far would have ended at the full rate.
    paid_until: Cell<Instant>,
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
        self.objects.put(&name_of(id, STARTED), Bytes::new()).await?;
        // B3: from here on no chunk is pruned.
        let base = if options.is_full { None } else { self.newest_manifest().await? };
        let upload = Upload::new(self, stores, id, options, progress, base).await?;
        let (mut kept, mut lost_count) = (self.living_cut(stores, id, options.guarantee).await?, 0);
        let (cut, ranges) = loop {
            let cut = match kept.take() {
                Some(cut) => cut,
                None => Cut::take(stores, &KeyRange::ALL, options.guarantee).await?,
            };
            self.put_json(id, CUT, &cut).await?;
            match upload.copy(&cut).await {
                Ok(ranges) => break (cut, ranges),
                Err(Error::PinLost { .. }) if lost_count < CUTS_LOST_MAX => lost_count += 1,
                Err(error) => return Err(error),
            }
            cut.unpin(stores).await;
        };
        let Cut { guarantee, taken_at_millis, held_millis, ts, .. } = cut;
        let (origin, timestamp) = (options.origin.clone(), (ts > 0).then(|| ts.to_string()));
        let manifest = Manifest { id, origin, guarantee, taken_at_millis, held_millis, timestamp, ranges };
        self.finish(&manifest).await?;
        cut.unpin(stores).await;
        Ok(Created { manifest, is_resumed, uploaded_bytes: upload.uploaded_bytes.get() })
    }

    /// Returns the id that [`Repository::create`] would use, and whether it would resume. It changes nothing.
    pub async fn plan_backup(&self, options: &CreateOptions) -> Result<(BackupId, bool)> {
        // The backups of a second cluster would push those of the first one out of every retention.
        if let Some(newest) = self.newest_manifest().await?
            && newest.origin.cluster_id != options.origin.cluster_id
        {
            return Err(Error::OtherCluster(newest.origin.cluster_id));
        }
        let listing = self.list().await?;
        Ok(match (listing.complete.last().copied(), listing.unfinished.last().copied()) {
            (newest, Some(id)) if newest < Some(id) => (id, true),
            (newest, Some(_) | None) => (BackupId::after(newest, options.now), false),
        })
    }

    /// Returns the newest manifest, unless it is damaged: that must not prevent the next backup.
    async fn newest_manifest(&self) -> Result<Option<Manifest>> {
        let Some(id) = self.list().await?.complete.pop_last() else { return Ok(None) };
        unless_damaged(self.manifest(id).await)
    }

    /// Returns the cut of an interrupted command, if the stores still have it.
    async fn living_cut(
        &self,
        stores: &impl Stores,
        id: BackupId,
        guarantee: Guarantee,
    ) -> Result<Option<Cut>> {
        let Some(cut) = unless_damaged(self.get_json::<Cut>(id, CUT).await)? else { return Ok(None) };
        stores.find().await?;
        if cut.guarantee == guarantee && cut.renew(stores).await {
            return Ok(Some(cut));
        }
        cut.unpin(stores).await;
        Ok(None)
    }

    /// Writes the manifest, by B1.
    async fn finish(&self, manifest: &Manifest) -> Result<()> {
        let id = manifest.id;
        manifest.check(id).expect("a cut covers all keys");
        let sizes = self.chunks().await?;
        if !self.list().await?.unfinished.contains(&id) {
            return Err(Error::Overtaken(id));
        }
        if let Some(chunk) =
            manifest.chunks().find(|chunk| sizes.get(&chunk.name()) != Some(&chunk.object_bytes))
        {
            return Err(Error::damaged(&chunk.name(), "has vanished or changed during the backup"));
        }
        self.put_json(id, MANIFEST, manifest).await?;
        // The backup is complete without this, and pruning removes the object too.
        drop(self.objects.delete(&name_of(id, CUT)).await);
        Ok(())
    }
}

impl<'a, O: Objects, S: Stores> Upload<'a, O, S> {
    /// Takes those chunks of `base` for reuse that exist, with their sizes.
    async fn new(
        repository: &'a Repository<O>,
        stores: &'a S,
        id: BackupId,
        options: &'a CreateOptions,
        progress: &'a Progress,
        base: Option<Manifest>,
    ) -> Result<Upload<'a, O, S>> {
        let (mut sizes, mut ranges) =
            (repository.chunks().await?, base.map(|base| base.ranges).unwrap_or_default());
        let exists = |chunk: &Chunk| sizes.get(&chunk.name()) == Some(&chunk.object_bytes);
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
            paid_until: Cell::default(),
            uploaded_bytes: Cell::default(),
        })
    }

    /// Copies the pieces of a cut that have changed, and renews its pins meanwhile.
    async fn copy(&self, cut: &Cut) -> Result<Vec<Range>> {
        let find = |piece: &Piece| {
            self.ranges.borrow().get(&piece.state).filter(|it| it.keys == piece.range).cloned()
        };
        let changed: Vec<_> = cut.pieces.iter().filter(|piece| find(piece).is_none()).collect();
        self.progress.begin("copying", changed.iter().map(|piece| piece.size_bytes).sum());
        let copies =
            stream::iter(changed).map(|piece| self.copy_piece(cut, piece)).buffer_unordered(CONCURRENCY);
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
                if content.push(pair) {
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
        let sha256 = chunk::hash(&bytes);
        if let Some(known) = self.chunks.borrow().get(&sha256) {
            return Ok(known.clone());
        }
        let object = object::seal(&bytes);
        let chunk = Chunk {
            backup: self.id,
            sha256,
            first_key,
            pair_count,
            data_bytes,
            object_bytes: object.len() as u64,
        };
        // Some servers leave a part of an object when they die.
        if self.leftovers.get(&chunk.name()) != Some(&chunk.object_bytes) {
            self.repository.objects.put(&chunk.name(), object).await?;
            self.uploaded_bytes.update(|bytes| bytes + chunk.object_bytes);
        }
        self.chunks.borrow_mut().insert(chunk.sha256.clone(), chunk.clone());
        Ok(chunk)
    }

    /// Waits until the rate allows the bytes that were just read.
    async fn pace(&self, bytes: u64) {
        if let Some(nanos) = (bytes * 1_000_000_000).checked_div(self.options.bytes_per_second) {
            let now = self.stores.now();
            self.paid_until.update(|paid_until| paid_until.max(now) + Duration::from_nanos(nanos));
            self.stores.sleep(self.paid_until.get().since(now)).await;
        }
        self.progress.advance(bytes);
    }
}

fn unless_damaged<T>(read: Result<T>) -> Result<Option<T>> {
    if matches!(read, Err(Error::Damaged { .. })) { Ok(None) } else { read.map(Some) }
}
