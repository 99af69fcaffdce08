//! Staged snapshot files.
//!
//! A region's snapshot arrives in chunks, and must become visible at once or not at all. So its pairs go into table files in
//! a folder of their own, which RocksDB ingests later. A file is written as `NAME.part`, synced, and renamed to `NAME.sst`.
//!
//! **Invariant:** a file `NAME.sst` is complete and durable, and only such a file is ingested. A restart deletes the others.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use bytes::Bytes;
use engine::{DiskAction, Error, Result, StagedFile};
use self_cell::self_cell;

use crate::{
    error::{self, Failure, Health},
    folder,
    rocks::TableWriter,
};

const SYNCED: &str = ".sst";
const UNFINISHED: &str = ".part";

/// The folder of staged files.
pub(crate) struct Staging {
    path: PathBuf,
    options: Arc<rocksdb::Options>,
    health: Arc<Health>,
    writing: BTreeMap<String, Writing>,
    spool_count: u64,
}

/// A file that is being written.
struct Writing {
    writer: OwnedWriter,
    last_key: Option<Bytes>,
}

self_cell! {
    /// A writer together with its options.
    struct OwnedWriter {
        owner: Arc<rocksdb::Options>,
        #[covariant]
        dependent: TableWriter,
    }
}

impl Staging {
    /// Returns the folder `staged` in `path`, and deletes the unfinished files of an earlier process.
    pub(crate) fn open(path: &Path, options: rocksdb::Options, health: Arc<Health>) -> Result<Staging> {
        let options = Arc::new(options);
        let staging =
            Staging { path: folder_in(path), options, health, writing: BTreeMap::new(), spool_count: 0 };
        let open = || {
            fs::create_dir_all(&staging.path)?;
            for file in fs::read_dir(&staging.path)? {
                let file = file?;
                if folder::strip_ending(&file.file_name(), UNFINISHED).is_some() {
                    fs::remove_file(file.path())?;
                }
            }
            folder::sync_names(path)
        };
        open().map_err(|failure| error::of(DiskAction::Open, failure))?;
        Ok(staging)
    }

    pub(crate) fn create(&mut self, name: &str) -> Result<()> {
        StagedFile::check_name(name)?;
        self.delete(name)?;
        let path = self.path_of(name, UNFINISHED);
        let options = Arc::clone(&self.options);
        let writer = OwnedWriter::try_new(options, |options| TableWriter::create_table(options, &path));
        let writer = writer.map_err(|failure| self.failed(failure))?;
        let replaced = self.writing.insert(name.to_owned(), Writing { writer, last_key: None });
        assert!(replaced.is_none(), "a staged file has one writer");
        Ok(())
    }

    pub(crate) fn append(&mut self, name: &str, pairs: &[(Bytes, Bytes)]) -> Result<()> {
        StagedFile::check_name(name)?;
        let Some(writing) = self.writing.get_mut(name) else { return Err(self.not_writing(name)) };
        let mut last_key = writing.last_key.as_ref();
        for (key, _) in pairs {
            if last_key.is_some_and(|last_key| last_key >= key) {
                return Err(refused(format!("keys for staged file {name} are not ascending")));
            }
            last_key = Some(key);
        }
        writing.last_key = last_key.cloned();
        let put = |writer: &mut TableWriter<'_>| {
            pairs.iter().try_for_each(|(key, value)| writer.put_pair(key, value))
        };
        let result = writing.writer.with_dependent_mut(|_, writer| put(writer));
        result.or_else(|failure| self.abandon(name, failure))
    }

    pub(crate) fn sync(&mut self, name: &str) -> Result<()> {
        StagedFile::check_name(name)?;
        let Some(mut writing) = self.writing.remove(name) else {
            return if self.path_of(name, SYNCED).exists() { Ok(()) } else { Err(self.not_writing(name)) };
        };
        self.finish(name, &mut writing).or_else(|failure| self.abandon(name, failure))
    }

    pub(crate) fn list(&self) -> Result<Vec<StagedFile>> {
        let mut files = BTreeMap::new();
        let synced = || -> io::Result<Vec<(String, u64)>> {
            let mut synced = Vec::new();
            for file in fs::read_dir(&self.path)? {
                let file = file?;
                if let Some(name) = folder::strip_ending(&file.file_name(), SYNCED) {
                    synced.push((name, file.metadata()?.len()));
                }
            }
            Ok(synced)
        };
        files.extend(synced().map_err(|failure| self.failed(failure))?);
        let size = |writing: &Writing| writing.writer.borrow_dependent().file_size();
        files.extend(self.writing.iter().map(|(name, writing)| (name.clone(), size(writing))));
        Ok(files.into_iter().map(|(name, size_bytes)| StagedFile { name, size_bytes }).collect())
    }

    pub(crate) fn delete(&mut self, name: &str) -> Result<()> {
        StagedFile::check_name(name)?;
        if self.writing.remove(name).is_some() {
            remove(&self.path_of(name, UNFINISHED)).map_err(|failure| self.failed(failure))?;
        }
        let delete = || -> io::Result<()> {
            // The caller may rely on the deletion, so the name must not return after a loss of power.
            if remove(&self.path_of(name, SYNCED))? { folder::sync_names(&self.path) } else { Ok(()) }
        };
        delete().map_err(|failure| self.failed(failure))
    }

    /// Returns a new path for a spool. It counts as unfinished, so a restart deletes it. No staged file's name has a `+`.
    pub(crate) fn next_spool_path(&mut self) -> PathBuf {
        self.spool_count += 1;
        self.path_of(&format!("spool+{}", self.spool_count), UNFINISHED)
    }

    /// Completes a file, and makes it durable under its name.
    fn finish(&self, name: &str, writing: &mut Writing) -> std::result::Result<(), Failure> {
        let (unfinished, synced) = (self.path_of(name, UNFINISHED), self.path_of(name, SYNCED));
        if writing.last_key.is_some() {
            writing.writer.with_dependent_mut(|_, writer| writer.finish_table())?;
            File::open(&unfinished)?.sync_all()?;
        } else {
            // RocksDB does not write files without pairs.
            File::create(&unfinished)?.sync_all()?;
        }
        fs::rename(unfinished, synced)?;
        folder::sync_names(&self.path)?;
        Ok(())
    }

    /// Deletes a file that could not be written, which frees space on a full disk.
    fn abandon<T>(&mut self, name: &str, failure: impl Into<Failure>) -> Result<T> {
        self.writing.remove(name);
        let error = self.failed(failure);
        // The first failure says more than one of the deletion, and the next start deletes the file, too.
        remove(&self.path_of(name, UNFINISHED)).ok();
        Err(error)
    }

    fn failed(&self, failure: impl Into<Failure>) -> Error {
        self.health.side_step(DiskAction::Stage, failure)
    }

    fn not_writing(&self, name: &str) -> Error {
        if self.path_of(name, SYNCED).exists() {
            refused(format!("staged file {name} is finished"))
        } else {
            refused(format!("no staged file {name}"))
        }
    }

    fn path_of(&self, name: &str, ending: &str) -> PathBuf {
        path_in(&self.path, name, ending)
    }
}

/// Returns the folder of staged files of the KV in `path`.
pub(crate) fn folder_in(path: &Path) -> PathBuf {
    path.join("staged")
}

/// Returns the paths of synced files in the folder of staged files, without those that have no pairs. It needs no lock: ingestion
/// does not wait for files that are being written.
pub(crate) fn synced_paths(folder: &Path, names: &[String]) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::with_capacity(names.len());
    for name in names {
        StagedFile::check_name(name)?;
        let path = path_in(folder, name, SYNCED);
        match fs::metadata(&path) {
            Ok(metadata) if metadata.len() == 0 => {}
            Ok(_) => paths.push(path),
            Err(failure) if failure.kind() == io::ErrorKind::NotFound => {
                return Err(error::io_error(DiskAction::Ingest, format!("no synced staged file {name}")));
            }
            Err(failure) => return Err(error::of(DiskAction::Ingest, failure)),
        }
    }
    Ok(paths)
}

/// Gives each file a second name, which an ingestion may consume. `None`: the file system cannot.
pub(crate) fn link_all(paths: &[PathBuf]) -> Option<Vec<PathBuf>> {
    let links = Vec::from_iter(paths.iter().map(|path| path.with_extension(format!("link{UNFINISHED}"))));
    if paths.iter().zip(&links).all(|(path, link)| fs::hard_link(path, link).is_ok()) {
        return Some(links);
    }
    // A restart deletes those that stay.
    links.iter().for_each(|link| drop(remove(link)));
    None
}

fn path_in(folder: &Path, name: &str, ending: &str) -> PathBuf {
    folder.join(format!("{name}{ending}"))
}

/// Deletes a file. Returns whether it existed.
fn remove(path: &Path) -> io::Result<bool> {
    match fs::remove_file(path) {
        Ok(()) => Ok(true),
        Err(failure) if failure.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(failure) => Err(failure),
    }
}

fn refused(message: String) -> Error {
    error::io_error(DiskAction::Stage, message)
}
