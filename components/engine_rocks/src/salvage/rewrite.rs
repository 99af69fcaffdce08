//! The writes that make corrupt tables needless. A small table may span all keys, and RocksDB does not show its deletions. So the
//! KV is compared with a view of itself that lacks the tables, and only the difference is written.

use std::{fs, io, mem, os::unix::fs::symlink, path::Path};

use engine::{DiskAction, Result};
use rocksdb::WriteBatch;

use super::{Salvage, Span, rows_of};
use crate::{Options, error, files, rocks::Db};

/// The bytes of the pairs that one batch writes anew.
const BATCH_BYTES: usize = 4 << 20;

/// The most keys in a row that are deleted one by one. Many deletions of ranges make reads slow.
const DELETIONS_MAX: usize = 256;

/// The folder of the view, inside that of the KV.
const VIEW: &str = "salvage";

/// A part of the difference.
enum Write<'a> {
    Put(&'a [u8], &'a [u8]),
    Delete(&'a [u8]),
    DeleteRange(&'a [u8], &'a [u8]),
}

impl Salvage {
    /// Writes the keys anew that would change without these tables, apart from those of the gaps.
    pub(super) fn rewrite(&self, tables: &[(u64, u64)]) -> Result<()> {
        let (folder, failed) = (self.path.join(VIEW), |failure| error::of(DiskAction::Write, failure));
        link_files(&self.path, &folder).and_then(|()| files::drop_tables(&folder, tables)).map_err(failed)?;
        let view = Db::open_read_only(&Options::read_only(), &folder);
        let written = view
            .map_err(|failure| error::of(DiskAction::Open, failure))
            .and_then(|view| self.write_difference(&view));
        fs::remove_dir_all(folder).map_err(failed)?;
        written
    }

    fn write_difference(&self, view: &Db) -> Result<()> {
        // A repair that fails half-way would leave the disk full.
        let mut size_bytes = 0;
        self.compare(view, &mut |write| {
            size_bytes += match write {
                Write::Put(one, other) | Write::DeleteRange(one, other) => one.len() + other.len(),
                Write::Delete(key) => key.len(),
            } as u64;
            Ok(())
        })?;
        self.check_room(size_bytes + size_bytes / 8)?;
        let mut batch = WriteBatch::default();
        self.compare(view, &mut |write| {
            match write {
                Write::Put(key, value) => batch.put(key, value),
                Write::Delete(key) => batch.delete(key),
                Write::DeleteRange(start, end) => batch.delete_range(start, end),
            }
            if batch.size_in_bytes() < BATCH_BYTES { Ok(()) } else { self.write(mem::take(&mut batch)) }
        })?;
        self.write(batch)
    }

    /// Shows the writes that give the view the readable pairs of the KV.
    fn compare(&self, view: &Db, visit: &mut dyn FnMut(Write<'_>) -> Result<()>) -> Result<()> {
        for (mut from, end) in self.readable() {
            let (mut rows, mut others) = (rows_of(&self.db, &from, &end), rows_of(view, &from, &end));
            rows.seek_to_first();
            others.seek_to_first();
            while from < end {
                rows.status().map_err(|failure| error::of(DiskAction::Read, failure))?;
                let next = rows.key().unwrap_or(&end);
                for _ in 0..DELETIONS_MAX {
                    let Some(other) = others.key().filter(|other| *other < next) else { break };
                    visit(Write::Delete(other))?;
                    others.step_forward();
                }
                // The tables may hide further corruption, in whose place the view could have any key.
                if others.status().is_err() || others.key().is_some_and(|other| other < next) {
                    visit(Write::DeleteRange(&from, next))?;
                    others.seek_for_next(next);
                }
                let Some((key, value)) = rows.item() else { break };
                if others.item() != Some((key, value)) {
                    visit(Write::Put(key, value))?;
                }
                if others.key() == Some(key) {
                    others.step_forward();
                }
                from = [key, &[0]].concat();
                rows.step_forward();
            }
        }
        Ok(())
    }

    /// Returns the ranges of the suspected tables without the gaps.
    fn readable(&self) -> Vec<Span> {
        let mut parts = Vec::new();
        for (start, end) in &self.spans {
            let mut from = start;
            for (gap_start, gap_end) in self.gaps.iter().filter(|gap| gap.0 < *end && *start < gap.1) {
                parts.push((mem::replace(&mut from, gap_end).clone(), gap_start.clone()));
            }
            parts.push((from.clone(), end.clone()));
        }
        parts.retain(|(start, end)| start < end);
        parts
    }
}

/// Makes a folder with links to the KV's data, and a copy of its manifest.
fn link_files(path: &Path, folder: &Path) -> io::Result<()> {
    if folder.try_exists()? {
        fs::remove_dir_all(folder)?;
    }
    fs::create_dir(folder)?;
    for file in fs::read_dir(path)? {
        let name = file?.file_name().to_string_lossy().into_owned();
        if name.ends_with(".sst") || name.ends_with(".blob") {
            symlink(format!("../{name}"), folder.join(name))?;
        } else if name == "CURRENT" || name.starts_with("MANIFEST-") {
            fs::copy(path.join(&name), folder.join(name))?;
        }
    }
    Ok(())
}
