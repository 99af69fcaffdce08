//! A check of the files to which RocksDB appends, before it reads them: the write-ahead log, and the manifest, which
//! lists the tables.
//!
//! A loss of power leaves the last write unfinished in one of two forms. Either the file is cut short, or it has its
//! new length but reads as zeros from some block on, because the file system has stored the length and not yet the
//! blocks. RocksDB takes the second form for corruption. It also takes corruption for the first form: after a flipped bit in
//! the length of a record near the end, it silently drops all later records, acknowledged or not.
//!
//! This module cuts off an unfinished write. Only the last file may end with one, so none is ever found in an older
//! file. Anything else is corruption. These facts tell the two apart:
//! - No write to the log ends with a zero ([`END_MARK`]), so one that does is unfinished.
//! - Old logs and the manifest lack that mark. There, a record that would be complete except for one bit is corrupt.
//! - No data follows an unfinished write.
//!
//! # Caveats
//! If a loss of power removes a block in the middle of the last write, but not the blocks after it, the file counts as
//! corrupt: an acknowledged write can look the same.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io::{self, Write},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use engine::{DiskAction, Result};

use super::{
    records::{self, Flaw},
    sequence::Reach,
};
use crate::{error, folder};

/// The last byte of each write to the log.
pub(crate) const END_MARK: [u8; 1] = [u8::MAX];

/// Checks the manifest and every file of the write-ahead log in a folder, and cuts off their unfinished writes. Returns how far
/// their writes reach.
pub(super) fn repair_folder(path: &Path) -> Result<Reach> {
    let mut reach = Reach::default();
    match manifest_of(path) {
        Ok(manifest) => repair(&[manifest], |edit| reach.on_edit(edit))?,
        // The folder is new.
        Err(failure) if failure.kind() == io::ErrorKind::NotFound => {}
        Err(failure) if failure.kind() == io::ErrorKind::InvalidData => {
            return Err(error::corruption(DiskAction::Open, failure.to_string()));
        }
        Err(failure) => return Err(error::of(DiskAction::Open, failure)),
    }
    let logs =
        folder::numbered_files(path, ".log").map_err(|failure| error::of(DiskAction::Open, failure))?;
    repair(&logs, |batch| reach.on_batch(batch))?;
    Ok(reach)
}

/// Returns the manifest that the file `CURRENT` of a folder names.
pub(super) fn manifest_of(path: &Path) -> io::Result<PathBuf> {
    let current = path.join("CURRENT");
    let name = fs::read(&current)?;
    if !name.starts_with(b"MANIFEST-") {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("{} names no manifest", current.display()),
        ));
    }
    let manifest = path.join(OsStr::from_bytes(name.trim_ascii_end()));
    if !manifest.try_exists()? {
        let text = format!("{} is missing, and {} names it", manifest.display(), current.display());
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    }
    Ok(manifest)
}

/// Takes tables, by level and number, out of a closed database. RocksDB has no call for that in level 0.
pub(crate) fn drop_tables(path: &Path, tables: &[(u64, u64)]) -> io::Result<()> {
    const DELETED_FILE_TAG: u64 = 6;
    let mut edit = Vec::new();
    for mut number in tables.iter().flat_map(|(level, number)| [DELETED_FILE_TAG, *level, *number]) {
        while number >= 0x80 {
            edit.push(number.to_le_bytes()[0] | 0x80);
            number >>= 7;
        }
        edit.push(number.to_le_bytes()[0]);
    }
    let mut manifest = File::options().append(true).open(manifest_of(path)?)?;
    manifest.write_all(&records::encode_write(manifest.metadata()?.len(), &edit))?;
    manifest.sync_all()
}

/// Checks files that were written one after the other.
fn repair(files: &[PathBuf], mut on_write: impl FnMut(&[u8])) -> Result<()> {
    for (at, path) in files.iter().enumerate() {
        let refuse = |what: &str, offset: u64| {
            let message = format!("{what} at byte {offset} of {}", path.display());
            Err(error::corruption(DiskAction::Open, message))
        };
        let file = File::open(path).map_err(Flaw::Unreadable);
        let ends = match file.and_then(|file| records::find_ends(file, &mut on_write)) {
            Ok(ends) => ends,
            Err(Flaw::Unreadable(failure)) => return Err(error::of(DiskAction::Open, failure)),
            Err(Flaw::Corrupt(what, offset)) => return refuse(what, offset),
        };
        assert!(ends.whole_len <= ends.file_len, "a repair only shortens a file");
        if ends.whole_len == ends.file_len {
            continue;
        }
        if at + 1 < files.len() {
            return refuse("a write is unfinished, though newer log files follow,", ends.whole_len);
        }
        cut(path, ends.whole_len).map_err(|failure| error::of(DiskAction::Open, failure))?;
    }
    Ok(())
}

/// Truncates a file durably.
fn cut(path: &Path, len: u64) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    file.set_len(len)?;
    file.sync_all()
}
