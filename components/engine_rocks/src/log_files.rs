//! A check of the files to which RocksDB appends, before it reads them: the write-ahead log, and the manifest, which
//! lists the tables.
//!
//! A loss of power leaves the last write unfinished in one of two forms. Either the file is cut short, or it has its
//! new length but reads as zeros from some block on, because the file system has stored the length and not yet the
//! blocks. RocksDB takes the second form for damage. It also takes damage for the first form: after a flipped bit in
//! the length of a record near the end, it silently drops all later records, acknowledged or not.
//!
//! This module cuts off an unfinished write. Only the last file may end with one, so none is ever found in an older
//! file. Anything else is damage. These facts tell the two apart:
//! - No write to the log ends with a zero ([`END_MARK`]), so one that does is unfinished.
//! - Old logs and the manifest lack that mark. There, a record that would be complete except for one bit is damaged.
//! - No data follows an unfinished write.
//!
//! # Caveats
//! If a loss of power removes a block in the middle of the last write, but not the blocks after it, the file counts as
//! damaged: an acknowledged write can look the same.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use engine::{DiskAction, Result};

use crate::{
    error, folder,
    records::{self, Flaw},
};

/// The last byte of each write to the log.
pub(crate) const END_MARK: [u8; 1] = [u8::MAX];

/// Checks every file of the write-ahead log in a folder, and cuts an unfinished write off the last one.
pub(crate) fn mend_log(path: &Path) -> Result<()> {
    mend(&find_files(path).map_err(|failure| error::of(DiskAction::Open, failure))?)
}

/// Checks the manifest in a folder, and cuts off an unfinished write.
pub(crate) fn mend_manifest(path: &Path) -> Result<()> {
    match fs::read(path.join("CURRENT")) {
        Ok(name) => mend(&[path.join(OsStr::from_bytes(name.trim_ascii_end()))]),
        // The folder is new.
        Err(failure) if failure.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(failure) => Err(error::of(DiskAction::Open, failure)),
    }
}

/// Checks files that were written one after the other.
fn mend(files: &[PathBuf]) -> Result<()> {
    for (at, path) in files.iter().enumerate() {
        let refuse = |what: &str, offset: u64| {
            let message = format!("{what} at byte {offset} of {}", path.display());
            Err(error::corruption(DiskAction::Open, message))
        };
        let ends = match File::open(path).map_err(Flaw::Unreadable).and_then(records::find_ends) {
            Ok(ends) => ends,
            Err(Flaw::Unreadable(failure)) if failure.kind() == io::ErrorKind::NotFound => {
                return Err(error::corruption(DiskAction::Open, format!("{} is missing", path.display())));
            }
            Err(Flaw::Unreadable(failure)) => return Err(error::of(DiskAction::Open, failure)),
            Err(Flaw::Damaged(what, offset)) => return refuse(what, offset),
        };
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

/// Returns the files of the write-ahead log, oldest first.
fn find_files(path: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for file in fs::read_dir(path)? {
        let file = file?;
        let number =
            folder::strip_ending(&file.file_name(), ".log").and_then(|number| number.parse::<u64>().ok());
        files.extend(number.map(|number| (number, file.path())));
    }
    files.sort_unstable();
    Ok(files.into_iter().map(|(_, path)| path).collect())
}

/// Truncates a file durably.
fn cut(path: &Path, len: u64) -> io::Result<()> {
    let file = File::options().write(true).open(path)?;
    file.set_len(len)?;
    file.sync_all()
}
