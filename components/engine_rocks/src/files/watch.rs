//! The watch over the files of an open database.
//!
//! RocksDB keeps writing to a file that was deleted, and misses a table only when it reads it, so a loss could stay hidden
//! until the next restart. The watch remembers the inode, length and last bytes of each file to which RocksDB appends, and
//! compares the sizes of tables and blob files with the manifest.
//!
//! **Invariant:** an appended file only grows, until one with a higher number succeeds it. Any other change is a loss.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::{FileExt, MetadataExt},
    path::{Path, PathBuf},
};

use rocksdb::properties;

use super::repair::manifest_of;
use crate::{folder, rocks::Db};

/// The bytes at the end of a file that are compared. An emptied file reads as zeros there after its next write.
const TAIL_LEN: u64 = 64;

/// A file to which RocksDB only appends, as it was at the last look.
pub(super) struct Appended {
    path: PathBuf,
    file: File,
    len: u64,
    tail: Vec<u8>,
    /// The length that the file has at least, with the writes that were announced.
    len_min: u64,
}

impl Appended {
    pub(super) fn open(path: PathBuf) -> io::Result<Appended> {
        let file = File::open(&path)?;
        let len = file.metadata()?.len();
        Ok(Appended { tail: tail_of(&file, len)?, path, file, len, len_min: len })
    }

    /// Announces a write of at least this many bytes. Returns `false` if the file lacks some of the earlier ones: the write would
    /// hide that, because it restores the length.
    pub(super) fn expect(&mut self, bytes: u64) -> bool {
        let len = self.file.metadata().map_or(self.len_min, |metadata| metadata.len());
        let is_whole = len >= self.len_min;
        if is_whole {
            self.len_min = len + bytes;
        }
        is_whole
    }

    /// Takes the file that is in use now, which is this one or a later one. Returns the loss, if there is one.
    fn follow(&mut self, in_use: PathBuf) -> io::Result<Option<String>> {
        // Numbers in names have no fixed length.
        let order = |path: &Path| (path.as_os_str().len(), path.to_owned());
        let is_kept = || -> io::Result<bool> {
            Ok(is_same_file(&self.file, &self.path)?
                && self.file.metadata()?.len() >= self.len_min
                && tail_of(&self.file, self.len)? == self.tail)
        };
        if order(&in_use) > order(&self.path) || (in_use == self.path && is_kept()?) {
            *self = Appended::open(in_use)?;
            return Ok(None);
        }
        Ok(Some(lost(&self.path)))
    }

    /// Follows the manifest of a folder.
    pub(super) fn follow_manifest(&mut self, folder: &Path) -> io::Result<Option<String>> {
        match manifest_of(folder) {
            Ok(in_use) => self.follow(in_use),
            Err(failure) if failure.kind() == io::ErrorKind::NotFound => {
                Ok(Some(lost(&folder.join("CURRENT"))))
            }
            Err(failure) if failure.kind() == io::ErrorKind::InvalidData => Ok(Some(failure.to_string())),
            Err(failure) => Err(failure),
        }
    }

    /// Follows the newest write-ahead file of a folder. The writes of the older ones are on their way into a table.
    pub(super) fn follow_log(&mut self, folder: &Path) -> io::Result<Option<String>> {
        self.follow(newest_log(folder)?)
    }
}

/// Returns the newest write-ahead file, or an empty path.
pub(super) fn newest_log(folder: &Path) -> io::Result<PathBuf> {
    Ok(folder::numbered_files(folder, ".log")?.pop().unwrap_or_default())
}

/// Returns the loss of a table, if there is one. A compaction may delete a table during the look.
pub(super) fn find_lost_table(db: &Db, folder: &Path) -> Option<String> {
    db.live_files().into_iter().find_map(|table| {
        let path = folder.join(table.name.trim_start_matches('/'));
        let is_lost = match fs::metadata(&path) {
            Ok(metadata) => metadata.len() != table.size as u64,
            Err(failure) => failure.kind() == io::ErrorKind::NotFound,
        };
        is_lost.then(|| lost(&path))
    })
}

/// Returns the loss of a blob file, if there is one. RocksDB tells only the sum of their sizes, so a file that is being written
/// may hide a loss for a while.
pub(super) fn find_lost_blobs(db: &Db, folder: &Path) -> Option<String> {
    let version = || db.property(properties::CURRENT_SUPER_VERSION_NUMBER);
    let (before, used_bytes) = (version(), super::blob_bytes(db));
    let paths = Some(used_bytes)
        .filter(|bytes| *bytes > 0)
        .and_then(|_| folder::numbered_files(folder, ".blob").ok())?;
    let found_bytes: u64 = paths.iter().flat_map(fs::metadata).map(|metadata| metadata.len()).sum();
    (found_bytes < used_bytes && (before, used_bytes) == (version(), super::blob_bytes(db)))
        .then(|| lost(&folder.join("*.blob")))
}

/// Returns whether a path still leads to an open file.
pub(super) fn is_same_file(file: &File, path: &Path) -> io::Result<bool> {
    match fs::metadata(path) {
        Ok(found) => file.metadata().map(|open| (open.dev(), open.ino()) == (found.dev(), found.ino())),
        Err(failure) if failure.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(failure) => Err(failure),
    }
}

pub(super) fn lost(path: &Path) -> String {
    format!("{} was deleted, truncated or replaced", path.display())
}

fn tail_of(file: &File, len: u64) -> io::Result<Vec<u8>> {
    let mut tail = vec![0; usize::try_from(len.min(TAIL_LEN)).unwrap_or_default()];
    file.read_exact_at(&mut tail, len.saturating_sub(TAIL_LEN))?;
    Ok(tail)
}
