//! Corruption of a chosen value in the files of a store.

use std::{fs, os::unix::fs::FileExt};

use anyhow::{Result, ensure};
use bytes::Bytes;

use crate::Cluster;

/// Returns bytes that do not compress, and so stand in a file as they are.
#[must_use]
pub fn noise(seed: u64, len: usize) -> Bytes {
    let words = (0_u64..).map(|at| xxhash_rust::xxh3::xxh3_64_with_seed(&at.to_le_bytes(), seed));
    words.flat_map(u64::to_le_bytes).take(len).collect()
}

/// Flips a bit of a value in each table and blob file of a store that has it. Fails if none has.
pub fn flip_in_file(cluster: &Cluster, at: usize, value: &[u8]) -> Result<()> {
    let (part, mut is_found) = (&value[value.len() / 2..][..32], false);
    let mut flip_in_all = || -> std::io::Result<()> {
        for file in fs::read_dir(cluster.data_dir(at).join("kv"))? {
            let path = file?.path();
            if path.extension().is_some_and(|ending| ending == "sst" || ending == "blob")
                && let Some(offset) = memchr::memmem::find(&fs::read(&path)?, part)
            {
                fs::File::options().write(true).open(path)?.write_all_at(&[part[0] ^ 1], offset as u64)?;
                is_found = true;
            }
        }
        Ok(())
    };
    // A compaction may replace a file after the listing.
    while let Err(error) = flip_in_all() {
        let is_replaced = error.kind() == std::io::ErrorKind::NotFound;
        ensure!(is_replaced && cluster.data_dir(at).join("kv").exists(), error);
    }
    ensure!(is_found, "no file of store {at} has the value");
    Ok(())
}
