//! The data directory: its marker, its format, its modes, and the lock that gives it to one process.

use std::{
    fs::{self, File, Permissions, TryLockError},
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use parking_lot::Mutex;
use rustix::{fs::Mode, process::umask};
use types::ClusterVersion;

use crate::failure::{Code, Failure, Result};

/// The marker of a data directory. It holds the format.
const MARKER: &str = "SHEAF";
/// The draft of the marker.
const MARKER_DRAFT: &str = "SHEAF.draft";

/// The file that a process locks while it uses the directory.
const LOCK: &str = "LOCK";

/// The folder that `mkfs.ext4` puts into every new file system.
const LOST_AND_FOUND: &str = "lost+found";

/// The rights of everybody but the owner.
const NOT_OWNER: Mode = Mode::RWXG.union(Mode::RWXO);

/// A data directory that this process uses.
pub(crate) struct DataDir {
    path: PathBuf,
    /// The format in the marker. A new directory has the lowest one that runs, so that the last release can take it over.
    format: Mutex<ClusterVersion>,
    /// Held while the marker is written.
    writing: Mutex<()>,
    /// The lock is released when this is dropped, and by the operating system when the process dies.
    _lock: File,
}

impl DataDir {
    /// Checks that `path` is missing, empty, or a data directory of a known format. It changes nothing.
    pub(crate) fn check(path: &Path) -> Result<()> {
        DataDir::check_listed(path, is_unused(path).ok())
    }

    /// Checks like [`DataDir::check`]. `is_new` is `None` if the directory cannot be listed.
    fn check_listed(path: &Path, is_new: Option<bool>) -> Result<()> {
        if !path.exists() || is_new == Some(true) {
            return Ok(());
        }
        if is_new == Some(false) && !DataDir::exists(path) {
            return Err(Failure::new(
                Code::Refused,
                format!("{} is not empty and not a data directory of sheaf", path.display()),
            )
            .hint("name an empty directory with --data-dir, or one that sheaf has made"));
        }
        read_marker(path).map(drop)
    }

    /// Returns whether a store has made `path` its data directory.
    pub(crate) fn exists(path: &Path) -> bool {
        path.join(MARKER).exists() || has_engines(path)
    }

    /// Locks the directory `path`. If it is missing or empty, it becomes a new data directory.
    pub(crate) fn open(path: &Path) -> Result<DataDir> {
        let failed = |error: &io::Error| {
            Failure::new(Code::Failed, format!("open data directory {}", path.display())).because(error)
        };
        create_durably(path).map_err(|error| failed(&error))?;
        // This must happen before the lock file appears, which would make any directory look used.
        let is_new = is_unused(path).map_err(|error| failed(&error))?;
        // A foreign directory, or one of a newer format, stays untouched, so this comes before the lock file, too.
        DataDir::check_listed(path, Some(is_new))?;
        let lock = File::create(path.join(LOCK)).map_err(|error| failed(&error))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(Failure::new(
                    Code::Refused,
                    format!("another process uses data directory {}", path.display()),
                )
                .hint("stop it first, or give each store a directory of its own with --data-dir"));
            }
            Err(TryLockError::Error(error)) => return Err(failed(&error)),
        }
        if is_new {
            write_marker(path, ClusterVersion::OLDEST_RUNNING).map_err(|error| failed(&error))?;
        }
        Ok(DataDir {
            path: path.to_owned(),
            format: Mutex::new(read_marker(path)?),
            writing: Mutex::default(),
            _lock: lock,
        })
    }

    /// Closes the directory to other users, and every file that this process creates from here on: RocksDB takes no mode.
    ///
    /// The entries are closed too, because the directory may be a volume that belongs to root, and an engine may be a link to
    /// another disk. A store that cannot close one still serves, as on a file system without modes.
    pub(crate) fn make_private(&self) {
        umask(NOT_OWNER);
        let is_closed = close_to_others(&self.path).is_ok();
        let files = [MARKER, LOCK].map(|name| self.path.join(name));
        for path in [self.kv(), self.log(), self.audit(), self.history()].iter().chain(&files) {
            if let Err(error) = close_to_others(path)
                && error.kind() != io::ErrorKind::NotFound
                && (!is_closed || path.is_symlink())
            {
                let path = path.display();
                tracing::warn!(%error, "other users may read {path}: make the store's user its owner, and run `chmod go= {path}`");
            }
        }
    }

    pub(crate) fn format(&self) -> ClusterVersion {
        *self.format.lock()
    }

    /// Raises the format, durably. From then on a binary that does not know it refuses the directory.
    pub(crate) fn raise_format(&self, format: ClusterVersion) -> io::Result<()> {
        let _writing = self.writing.lock();
        if format > self.format() {
            write_marker(&self.path, format)?;
            *self.format.lock() = format;
        }
        Ok(())
    }

    /// Writes the marker anew if it was deleted or changed. Returns that loss, once it is made up for.
    pub(crate) fn restore_marker(&self) -> Option<String> {
        let _writing = self.writing.lock();
        let is_lost = read_marker(&self.path).ok() != Some(self.format());
        (is_lost && write_marker(&self.path, self.format()).is_ok())
            .then(|| format!("{} was deleted or changed", self.path.join(MARKER).display()))
    }

    pub(crate) fn log(&self) -> PathBuf {
        self.path.join("log")
    }

    pub(crate) fn audit(&self) -> PathBuf {
        self.path.join("audit")
    }

    pub(crate) fn history(&self) -> PathBuf {
        self.path.join("history")
    }

    pub(crate) fn kv(&self) -> PathBuf {
        DataDir::kv_in(&self.path)
    }

    pub(crate) fn kv_in(path: &Path) -> PathBuf {
        path.join("kv")
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

/// Creates a directory and those above it. Their names survive a loss of power.
fn create_durably(path: &Path) -> io::Result<()> {
    let path = std::path::absolute(path)?;
    let missing: Vec<_> = path.ancestors().take_while(|ancestor| !ancestor.exists()).collect();
    fs::create_dir_all(&path)?;
    missing
        .iter()
        .filter_map(|created| created.parent())
        .try_for_each(|parent| File::open(parent)?.sync_all())
}

fn close_to_others(path: &Path) -> io::Result<()> {
    let mode = fs::metadata(path)?.permissions().mode();
    if mode & NOT_OWNER.bits() == 0 {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(mode & !NOT_OWNER.bits()))
}

fn has_engines(path: &Path) -> bool {
    path.join("log/CURRENT").exists() && path.join("kv/CURRENT").exists()
}

/// Returns whether a directory holds nothing but the entries of a new file system, and those of an interrupted first start.
fn is_unused(path: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(path)? {
        let name = entry?.file_name();
        if name != LOCK && name != MARKER_DRAFT && name != LOST_AND_FOUND {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Writes the marker. Under its own name it is always whole: after a power loss only the draft may be incomplete.
fn write_marker(path: &Path, format: ClusterVersion) -> io::Result<()> {
    let draft = path.join(MARKER_DRAFT);
    fs::write(&draft, format!("sheaf data directory, format {format}\n"))?;
    File::open(&draft)?.sync_all()?;
    fs::rename(&draft, path.join(MARKER))?;
    File::open(path)?.sync_all()
}

fn read_marker(path: &Path) -> Result<ClusterVersion> {
    let marker = path.join(MARKER);
    let hint = if has_engines(path) {
        "keep this data directory, and copy the file SHEAF from another store of its cluster"
    } else {
        "name a directory that sheaf has made, or an empty one, with --data-dir"
    };
    let text = fs::read_to_string(&marker).map_err(|error| {
        let is_lost = error.kind() == io::ErrorKind::NotFound && has_engines(path);
        let code = if is_lost { Code::Refused } else { Code::Failed };
        Failure::new(code, format!("read {}", marker.display())).because(&error).hint(hint)
    })?;
    let format =
        text.trim().strip_prefix("sheaf data directory, format ").map(|it| it.parse().map(ClusterVersion));
    match format {
        Some(Ok(format)) if format.is_known() => Ok(format),
        Some(Ok(other)) => Err(Failure::new(
            Code::Refused,
            format!(
                "data directory {} has format {other}, and this binary knows the formats {} to {}",
                path.display(),
                ClusterVersion::OLDEST_STORED,
                ClusterVersion::LATEST
            ),
        )
        .hint("use the version of sheaf that wrote it, or a newer one")),
        Some(Err(_)) | None => Err(Failure::new(
            Code::Refused,
            format!("{} does not say which format data directory {} has", marker.display(), path.display()),
        )
        .hint(hint)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure_of(path: &Path) -> String {
        DataDir::open(path).err().expect("it is refused").to_string()
    }

    #[test]
    fn a_directory_has_one_owner_at_a_time() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("data");
        let first = DataDir::open(&path).expect("it is free");
        assert!(failure_of(&path).contains("another process uses"));
        drop(first);
        DataDir::open(&path).expect("it is free again");
    }

    #[test]
    fn the_format_rises_and_never_falls() {
        let folder = tempfile::tempdir().expect("a folder");
        let first = DataDir::open(folder.path()).expect("it is empty");
        assert_eq!(first.format(), ClusterVersion::OLDEST_RUNNING);
        first.raise_format(ClusterVersion::LATEST).expect("the disk works");
        first.raise_format(ClusterVersion::OLDEST_STORED).expect("there is nothing to do");
        drop(first);
        assert_eq!(DataDir::open(folder.path()).expect("it is known").format(), ClusterVersion::LATEST);
    }

    #[test]
    fn a_new_file_system_is_an_empty_directory() {
        let folder = tempfile::tempdir().expect("a folder");
        fs::create_dir(folder.path().join(LOST_AND_FOUND)).expect("a folder");
        drop(DataDir::open(folder.path()).expect("it is empty"));
        DataDir::open(folder.path()).expect("it is a data directory now");
    }

    #[test]
    fn foreign_and_newer_directories_are_refused() {
        let folder = tempfile::tempdir().expect("a folder");
        fs::write(folder.path().join("letters.txt"), "dear").expect("a file");
        assert!(failure_of(folder.path()).contains("not a data directory of sheaf"));
        assert_eq!(DataDir::check(folder.path()).unwrap_err().to_string(), failure_of(folder.path()));
        assert!(!folder.path().join(LOCK).exists(), "nothing is left in a foreign directory");

        let newer = tempfile::tempdir().expect("a folder");
        fs::write(newer.path().join(MARKER), "sheaf data directory, format 99\n").expect("a file");
        assert!(failure_of(newer.path()).contains("has format 99"));
        assert!(!newer.path().join(LOCK).exists(), "nothing is left in a newer directory");

        let corrupt = tempfile::tempdir().expect("a folder");
        fs::write(corrupt.path().join(MARKER), "\0\0\0").expect("a file");
        assert!(failure_of(corrupt.path()).contains("does not say which format"));
    }
}
