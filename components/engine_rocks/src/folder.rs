//! The folder of an engine.

use std::{
    ffi::OsStr,
    fs::{self, File, TryLockError},
    io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use engine::{DiskAction, Result};

use crate::error;

/// The unit in which the system counts the blocks of a file.
const BLOCK_BYTES: u64 = 512;

/// The lock of a folder, which this process alone uses until the lock is dropped. RocksDB locks its folder, too, but
/// only after this crate has checked and repaired files in it.
pub(crate) struct FolderLock {
    file: File,
}

impl FolderLock {
    /// Creates the folder if it is missing, and locks it.
    pub(crate) fn take(path: &Path) -> Result<FolderLock> {
        let open = || {
            if !path.exists() {
                fs::create_dir_all(path)?;
                sync_name(path)?;
            }
            File::options().create(true).truncate(false).write(true).open(path.join("in-use"))
        };
        let file = open().map_err(|failure| error::of(DiskAction::Open, failure))?;
        match file.try_lock() {
            Ok(()) => Ok(FolderLock { file }),
            Err(TryLockError::WouldBlock) => {
                let message = format!("{} is already in use by another process", path.display());
                Err(error::io_error(DiskAction::Open, message))
            }
            Err(TryLockError::Error(failure)) => Err(error::of(DiskAction::Open, failure)),
        }
    }
}

impl Drop for FolderLock {
    /// Unlocks the folder. Closing is not enough: a child that another thread spawns shares the file until its `exec`.
    fn drop(&mut self) {
        // After a failure, the last close unlocks.
        drop(self.file.unlock());
    }
}

/// Fails if `CURRENT` is missing in a folder with data: RocksDB would create a new, empty database in its place.
pub(crate) fn check_current(path: &Path) -> Result<()> {
    let find = || -> io::Result<Option<String>> {
        if path.join("CURRENT").exists() {
            return Ok(None);
        }
        for file in fs::read_dir(path)? {
            let file = file?;
            let name = file.file_name().to_string_lossy().into_owned();
            // The first start may have been interrupted and have left an empty log file.
            if name.ends_with(".sst") || (name.ends_with(".log") && file.metadata()?.len() > 0) {
                return Ok(Some(name));
            }
        }
        Ok(None)
    };
    match find().map_err(|failure| error::of(DiskAction::Open, failure))? {
        None => Ok(()),
        Some(name) => {
            let message = format!("{} has {name} and lacks the file CURRENT", path.display());
            Err(error::corruption(DiskAction::Open, message))
        }
    }
}

/// Returns the bytes that the files of a folder and its subfolders take. Files that vanish in the meantime do not
/// count.
pub(crate) fn disk_bytes(path: &Path) -> u64 {
    let Ok(files) = fs::read_dir(path) else { return 0 };
    let sizes = files.flatten().map(|file| match file.metadata() {
        Ok(metadata) if metadata.is_dir() => disk_bytes(&file.path()),
        Ok(metadata) => metadata.blocks() * BLOCK_BYTES,
        Err(_) => 0,
    });
    sizes.sum()
}

/// Returns the free bytes on the device of a folder that this process may use, or `u64::MAX` if the system does not
/// report them.
pub(crate) fn free_bytes(path: &Path) -> u64 {
    rustix::fs::statvfs(path).map_or(u64::MAX, |stat| stat.f_bavail.saturating_mul(stat.f_frsize))
}

/// Returns a line of the info logs in an engine's folder in which RocksDB says that it has slowed or stopped writes itself.
///
/// # Errors
/// Fails if the folder or one of these logs cannot be read.
pub fn find_stall(path: &Path) -> io::Result<Option<String>> {
    let mut text = String::new();
    for file in fs::read_dir(path)? {
        let file = file?;
        if file.file_name().to_string_lossy().starts_with("LOG.old") {
            text += &String::from_utf8_lossy(&fs::read(file.path())?);
        }
    }
    text += &String::from_utf8_lossy(&fs::read(path.join("LOG"))?);
    let is_stall = |line: &&str| line.contains("Stalling writes") || line.contains("Stopping writes");
    Ok(text.lines().find(is_stall).map(str::to_owned))
}

/// Makes the names in a folder durable.
pub(crate) fn sync_names(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

/// Makes the name of a file or folder durable.
pub(crate) fn sync_name(path: &Path) -> io::Result<()> {
    std::path::absolute(path)?.parent().map_or(Ok(()), sync_names)
}

/// Returns the files of a folder whose names are a number and this ending, in the order of their numbers.
pub(crate) fn numbered_files(path: &Path, ending: &str) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for file in fs::read_dir(path)? {
        let file = file?;
        let number = strip_ending(&file.file_name(), ending).and_then(|number| number.parse::<u64>().ok());
        files.extend(number.map(|number| (number, file.path())));
    }
    files.sort_unstable();
    Ok(files.into_iter().map(|(_, path)| path).collect())
}

/// Returns the name without this ending, or `None` if it has another one.
pub(crate) fn strip_ending(name: &OsStr, ending: &str) -> Option<String> {
    name.to_str()?.strip_suffix(ending).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_ends_though_a_child_shares_its_file() {
        let folder = tempfile::tempdir().expect("a folder");
        let lock = FolderLock::take(folder.path()).expect("it is free");
        let _of_child = lock.file.try_clone().expect("a second descriptor");
        assert!(FolderLock::take(folder.path()).is_err());
        drop(lock);
        assert!(FolderLock::take(folder.path()).is_ok());
    }
}
