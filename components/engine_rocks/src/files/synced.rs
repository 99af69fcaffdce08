//! The file beside a folder that notes how many writes were durable in it.
//!
//! A deleted write-ahead file looks like one that was never written, and an older manifest like one before a crash. Only a
//! note outside them shows the loss. The engine writes it after each sync, and before it acknowledges. The note itself is not
//! synced: after a loss of power it may be older, and is still true.
//!
//! **Invariant:** the note never counts a write that is not durable.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
};

use super::watch::is_same_file;
use crate::folder;

pub(crate) struct SyncedFile {
    path: PathBuf,
    file: File,
    sequence: u64,
}

impl SyncedFile {
    pub(crate) fn path_for(folder: &Path) -> PathBuf {
        folder.with_extension("synced")
    }

    /// Returns the noted sequence number, or zero if the file is missing or holds none.
    pub(super) fn read(path: &Path) -> io::Result<u64> {
        let text = match fs::read(path) {
            Err(failure) if failure.kind() == io::ErrorKind::NotFound => return Ok(0),
            read => read?,
        };
        let number = String::from_utf8_lossy(&text).split(' ').next().and_then(|number| number.parse().ok());
        Ok(number.filter(|number| text_of(*number).as_bytes() == text).unwrap_or(0))
    }

    pub(super) fn create(path: PathBuf, sequence: u64) -> io::Result<SyncedFile> {
        let (is_new, text) = (!path.exists(), text_of(sequence));
        let file = File::options().create(true).truncate(false).write(true).open(&path)?;
        file.write_all_at(text.as_bytes(), 0)?;
        file.set_len(text.len() as u64)?;
        file.sync_all()?;
        if is_new {
            folder::sync_name(&path)?;
        }
        Ok(SyncedFile { path, file, sequence })
    }

    /// Notes that all writes up to this one are durable.
    pub(super) fn note(&mut self, sequence: u64) {
        self.sequence = self.sequence.max(sequence);
        // After a failure the older note stays true, and `restore` tries again.
        self.file.write_all_at(text_of(self.sequence).as_bytes(), 0).ok();
    }

    /// Writes the file anew if it was deleted, changed or replaced. Returns its path then.
    pub(super) fn restore(&mut self) -> io::Result<Option<&Path>> {
        if is_same_file(&self.file, &self.path)? && SyncedFile::read(&self.path)? == self.sequence {
            return Ok(None);
        }
        *self = SyncedFile::create(self.path.clone(), self.sequence)?;
        Ok(Some(&self.path))
    }
}

fn text_of(sequence: u64) -> String {
    format!("{sequence:020} {:08x}\n", crc32c::crc32c(&sequence.to_le_bytes()))
}
