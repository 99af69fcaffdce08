//! A temporary file with groups of pairs. Each key and each value follows its length.
//!
//! **Invariant:** a group is returned as it was pushed, or not at all. Its checksum stays in memory.

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::PathBuf,
};

use bytes::{Buf, Bytes};
use engine::{DiskAction, Result, Spool};
use xxhash_rust::xxh3::xxh3_64;

use crate::error;

pub(super) struct SpoolFile {
    path: PathBuf,
    file: File,
    groups: Vec<Group>,
}

struct Group {
    offset: u64,
    len: usize,
    checksum: u64,
}

impl SpoolFile {
    pub(super) fn create(path: PathBuf) -> Result<SpoolFile> {
        let file = File::create_new(&path).map_err(|failure| error::of(DiskAction::Stage, failure))?;
        Ok(SpoolFile { path, file, groups: Vec::new() })
    }
}

impl Spool for SpoolFile {
    fn push(&mut self, pairs: &[(Bytes, Bytes)]) -> Result<()> {
        let mut bytes = Vec::new();
        for part in pairs.iter().flat_map(|(key, value)| [key, value]) {
            bytes.extend(u32::try_from(part.len()).expect("a row has less than 4 GiB").to_le_bytes());
            bytes.extend_from_slice(part);
        }
        let offset = self.groups.last().map_or(0, |last| last.offset + last.len as u64);
        self.file.write_all_at(&bytes, offset).map_err(|failure| error::of(DiskAction::Stage, failure))?;
        self.groups.push(Group { offset, len: bytes.len(), checksum: xxh3_64(&bytes) });
        Ok(())
    }

    fn get(&self, at: usize) -> Result<Vec<(Bytes, Bytes)>> {
        let Group { offset, len, checksum } = self.groups[at];
        let mut bytes = vec![0; len];
        self.file
            .read_exact_at(&mut bytes, offset)
            .map_err(|failure| error::of(DiskAction::Read, failure))?;
        if xxh3_64(&bytes) != checksum {
            return Err(error::io_error(
                DiskAction::Read,
                format!("wrong checksum in {}", self.path.display()),
            ));
        }
        let mut rest = Bytes::from(bytes);
        let mut next_part = || rest.try_get_u32_le().ok().map(|len| rest.split_to(len as usize));
        Ok(std::iter::from_fn(|| next_part().zip(next_part())).collect())
    }
}

impl Drop for SpoolFile {
    fn drop(&mut self) {
        // The next start deletes a file that stays.
        fs::remove_file(&self.path).ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spool_returns_only_intact_groups_and_leaves_no_file() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("spool");
        let mut spool = SpoolFile::create(path.clone()).expect("a file");
        let pair = |key: &'static str, value: &'static str| (Bytes::from(key), Bytes::from(value));
        let groups = [vec![pair("a", "1"), pair("b", "")], vec![], vec![pair("c", "3")]];
        groups.iter().try_for_each(|pairs| spool.push(pairs)).expect("there is room");
        assert_eq!([0, 1, 2].map(|at| spool.get(at).expect("it is intact")), groups);

        spool.file.write_all_at(b"x", 4).expect("there is room");
        assert!(spool.get(0).is_err() && spool.get(2).is_ok());
        drop(spool);
        assert!(!path.exists());
    }
}
