//! The care of a repository in a directory that `object_store` leaves to its caller: it syncs no deletion, and its listings hide
//! the files of uploads that were killed.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use backup::BackupId;

/// The time without a write after which no command still works on an upload. One takes seconds.
const UPLOAD_ABANDONED_AFTER: Duration = Duration::from_secs(3_600);

/// Makes the deletion of a file durable. Folders that it has left empty are gone too, so this syncs the first one that remains.
pub(super) fn sync_deletion(file: &Path) -> io::Result<()> {
    for folder in file.ancestors().skip(1) {
        if let Some(folder) = unless_gone(File::open(folder))? {
            return folder.sync_all();
        }
    }
    Err(io::ErrorKind::NotFound.into())
}

/// Removes the files `NAME#1` that killed commands have left in the folders of backups. Returns their number.
pub(super) fn remove_abandoned_uploads(repository: &Path) -> io::Result<u64> {
    let is_number = |name: &str| name.parse::<u64>().is_ok();
    let is_own = |name: &str| name.parse::<BackupId>().is_ok() || is_number(name);
    let is_upload =
        |name: &str| name.split_once('#').is_some_and(|(_, number)| number.parse::<u32>().is_ok());
    let mut count = 0;
    let feeds = entries(&repository.join("changes"), is_number)?;
    for kind in ["backups", "chunks", "rolled"].map(|kind| repository.join(kind)).into_iter().chain(feeds) {
        for folder in entries(&kind, is_own)? {
            for file in entries(&folder, is_upload)? {
                let written = unless_gone(file.metadata().and_then(|metadata| metadata.modified()))?;
                if written
                    .and_then(|time| time.elapsed().ok())
                    .is_some_and(|age| age >= UPLOAD_ABANDONED_AFTER)
                {
                    count += u64::from(unless_gone(fs::remove_file(file))?.is_some());
                    // This fails unless the folder is empty.
                    drop(fs::remove_dir(&folder));
                }
            }
        }
    }
    Ok(count)
}

fn entries(folder: &Path, is_wanted: impl Fn(&str) -> bool) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in unless_gone(fs::read_dir(folder))?.into_iter().flatten() {
        let entry = entry?;
        if is_wanted(&entry.file_name().to_string_lossy()) {
            paths.push(entry.path());
        }
    }
    Ok(paths)
}

/// Returns `None` for a file that does not exist: other commands may work on the repository at the same time.
fn unless_gone<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn only_old_uploads_of_backups_are_removed() {
        let repository = tempfile::tempdir().unwrap();
        let files = [
            ("chunks/20261226T200311Z/a#1", true, false),
            ("backups/20261226T200311Z/manifest#2", true, false),
            ("backups/20261226T200311Z/manifest", true, true),
            ("chunks/20261227T200311Z/b#1", false, true),
            ("backups/notes/letter#1", true, true),
        ];
        for (name, is_old, _) in files {
            let path = repository.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            let file = File::create(path).unwrap();
            if is_old {
                file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
            }
        }
        assert_eq!(remove_abandoned_uploads(repository.path()).unwrap(), 2);
        for (name, _, is_kept) in files {
            assert_eq!(repository.path().join(name).exists(), is_kept, "{name}");
        }
        assert!(!repository.path().join("chunks/20261226T200311Z").exists());
    }
}
