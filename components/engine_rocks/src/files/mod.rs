//! The files of a database: their check before it opens, and their watch while it runs.
//!
//! RocksDB opens a folder that has lost its newest writes without an error, and a replica that forgets a vote or an entry
//! breaks Raft. So the engine reads the manifest and the write-ahead log first, and compares them with a count that it keeps
//! outside.
//!
//! # Invariants
//!
//! - A database opens only if its files hold every write that was reported durable ([`synced`]).
//! - A refusal deletes nothing, so the database opens again when the right file is back.
//! - A compaction begins only while the device has room for it ([`room`]).

mod records;
mod repair;
mod room;
mod sequence;
mod synced;
mod watch;

use std::{
    io,
    path::{Path, PathBuf},
};

use engine::{DiskAction, Result, Written};
use parking_lot::Mutex;
use rocksdb::{
    properties,
    statistics::{StatsLevel, Ticker},
};

pub(crate) use self::{
    repair::{END_MARK, drop_tables},
    room::{CompactionRoom, base_level},
    synced::SyncedFile,
};
use self::{sequence::Reach, watch::Appended};
use crate::{Options, error, folder, rocks::Db};

/// The files of an open database.
pub(crate) struct Files {
    path: PathBuf,
    synced: Option<Mutex<SyncedFile>>,
    manifest: Mutex<Appended>,
    room: Mutex<CompactionRoom>,
    /// They share the counters of the database.
    options: rocksdb::Options,
}

/// The newest file of a write-ahead log.
pub(crate) struct LogFile {
    newest: Appended,
    /// A loss that a write has found.
    loss: Option<String>,
}

impl Files {
    /// Checks the files of a locked folder, and opens its database. `rocks` lets `compaction_count` compactions run at once.
    pub(crate) fn open(
        path: &Path,
        rocks: &rocksdb::Options,
        options: &Options,
        compaction_count: u8,
    ) -> Result<(Db, Files)> {
        let failed = |failure: io::Error| error::of(DiskAction::Open, failure);
        let synced_path = options.has_synced_file.then(|| SyncedFile::path_for(path));
        let mut rocks = rocks.clone();
        rocks.enable_statistics();
        rocks.set_statistics_level(StatsLevel::ExceptHistogramOrTimers);
        let db = open_checked(path, &rocks, options)?;
        let synced = synced_path.map(|path| SyncedFile::create(path, db.latest_sequence_number()));
        let files = Files {
            path: path.to_owned(),
            synced: synced.transpose().map_err(failed)?.map(Mutex::new),
            manifest: Mutex::new(repair::manifest_of(path).and_then(Appended::open).map_err(failed)?),
            room: Mutex::new(CompactionRoom::new(options.compaction_bytes_max(), compaction_count)),
            options: rocks,
        };
        files.allow_compactions(&db);
        Ok((db, files))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the bytes of the flushes and compactions since the database opened.
    pub(crate) fn written(&self) -> Written {
        let [flush_bytes, compaction_bytes] =
            [Ticker::FlushWriteBytes, Ticker::CompactWriteBytes].map(|it| self.ticker(it));
        Written { flush_bytes, compaction_bytes, ..Written::default() }
    }

    pub(crate) fn ticker(&self, ticker: Ticker) -> u64 {
        self.options.get_ticker_count(ticker)
    }

    /// Notes that all writes up to this sequence number are durable.
    pub(crate) fn note_synced(&self, sequence: u64) {
        if let Some(synced) = &self.synced {
            synced.lock().note(sequence);
        }
    }

    /// Notes a flush of all writes up to this sequence number, and its edit of the manifest.
    pub(crate) fn note_flushed(&self, sequence: u64) {
        self.note_synced(sequence);
        // The next inspection finds a loss again.
        drop(self.manifest.lock().follow_manifest(&self.path));
    }

    /// Fails if a file is lost for good, or if a failed flush or compaction has stopped the database. Otherwise returns the loss
    /// that it has made up for, if there was one. A file that cannot be looked at counts as sound.
    pub(crate) fn inspect(&self, db: &Db) -> Result<Option<String>> {
        let find_loss = || {
            let manifest = self.manifest.lock().follow_manifest(&self.path).ok().flatten();
            manifest
                .or_else(|| watch::find_lost_table(db, &self.path))
                .or_else(|| watch::find_lost_blobs(db, &self.path))
        };
        // RocksDB may replace a file during one look.
        if let Some(loss) = find_loss().filter(|loss| find_loss().as_ref() == Some(loss)) {
            return Err(error::while_opening(error::corruption(DiskAction::Read, loss)));
        }
        // RocksDB resumes by itself when a full disk has room again.
        if let Some(failure) = db.check_background().err().filter(|failure| !failure.is_disk_full()) {
            return Err(error::of(DiskAction::Write, failure));
        }
        self.allow_compactions(db);
        Ok(self.synced.as_ref().and_then(|synced| synced.lock().restore().ok()?.map(watch::lost)))
    }

    pub(crate) fn compaction_room_bytes(&self, db: &Db) -> u64 {
        let mut room = self.room.lock();
        room.bytes(db, &self.path) + room.collection_bytes(db)
    }

    /// Returns the free bytes that the next flush leaves.
    pub(crate) fn spare_bytes(&self, db: &Db) -> u64 {
        folder::free_bytes(&self.path).saturating_sub(memtable_bytes(db))
    }

    /// Lets compactions begin if the device has room for one beside a flush, and stops new ones otherwise. Returns whether it has.
    pub(crate) fn allow_compactions(&self, db: &Db) -> bool {
        let has_room = self.spare_bytes(db) > self.room.lock().bytes(db, &self.path);
        db.want_options(&[("disable_auto_compactions", if has_room { "false" } else { "true" })]);
        has_room
    }
}

impl LogFile {
    pub(crate) fn of(files: &Files) -> Result<LogFile> {
        let newest = watch::newest_log(&files.path).and_then(Appended::open);
        newest
            .map(|newest| LogFile { newest, loss: None })
            .map_err(|failure| error::of(DiskAction::Open, failure))
    }

    /// Checks the length of the newest file before a write.
    pub(crate) fn before_write(&mut self, files: &Files, bytes: usize) {
        // A file that seems short may only have a successor.
        if !self.newest.expect(bytes as u64) {
            self.loss = self.find_loss(files);
            self.newest.expect(bytes as u64);
        }
    }

    /// Returns the loss of the newest file, if there is one. No write may run meanwhile.
    pub(crate) fn find_loss(&mut self, files: &Files) -> Option<String> {
        let earlier = self.loss.take();
        self.newest.follow_log(&files.path).ok().flatten().or(earlier)
    }
}

/// Checks the files of a locked folder, and opens its database. No compaction begins by itself.
pub(crate) fn open_checked(path: &Path, rocks: &rocksdb::Options, options: &Options) -> Result<Db> {
    let open = || {
        folder::check_current(path)?;
        let reach = repair::repair_folder(path)?;
        if options.has_synced_file {
            check_reach(path, reach, &SyncedFile::path_for(path))?;
        }
        Db::open_writable(rocks, path).map_err(|failure| error::of(DiskAction::Open, failure))
    };
    open().map_err(error::while_opening)
}

/// Returns the bytes of all memtables, which bound what their flushes write.
pub(crate) fn memtable_bytes(db: &Db) -> u64 {
    db.property(properties::CUR_SIZE_ALL_MEM_TABLES)
}

/// Returns the bytes of the blob files in use.
pub(crate) fn blob_bytes(db: &Db) -> u64 {
    db.property("rocksdb.live-blob-file-size")
}

/// Returns the bytes that compactions have to rewrite until no level is above its size.
pub(crate) fn pending_compaction_bytes(db: &Db) -> u64 {
    db.property(properties::ESTIMATE_PENDING_COMPACTION_BYTES)
}

/// Fails if the files of a folder reach less far than the note beside it says.
fn check_reach(path: &Path, Reach(reached): Reach, synced: &Path) -> Result<()> {
    let noted = SyncedFile::read(synced).map_err(|failure| error::of(DiskAction::Open, failure))?;
    if reached >= noted {
        return Ok(());
    }
    let message = format!(
        "{} holds {reached} writes, and {} counts {noted}: the folder, its file MANIFEST-* or a file *.log in it was \
         deleted, truncated or replaced by an older copy",
        path.display(),
        synced.display()
    );
    Err(error::corruption(DiskAction::Open, message))
}
