//! `sheaf trash`: the copies that stores keep of removed peers.
//!
//! The command reads a file and not a store, so it also works if the file's cluster is gone. It lives here and not in `ctl`,
//! because it knows the disk format.

use std::{
    ops::ControlFlow,
    path::{Path, PathBuf},
};

use actor::Clock;
use anyhow::Context;
use bytes::Bytes;
use ctl::Changing;
use engine::{KvEngine, KvSnapshot};
use engine_rocks::{Options, RocksKv};
use kv::{
    keys::{self, TxnRow},
    read::Budget,
    txn::codec::Version,
    value,
};
use types::{
    KeyRange, Pair, WallTime,
    memcomparable::{decode_key, encode_key},
    txn::LockKind,
};

use crate::{
    clock::SystemClock,
    failure::{Code, Failure, Result},
};

/// The most pairs and bytes that are written at the same time.
const PAGE_PAIRS_MAX: usize = 128;
const PAGE_BYTES_MAX: usize = 4 << 20;

#[derive(clap::Subcommand)]
pub(crate) enum Verb {
    /// Write the keys of a file to a cluster. Keys that exist there keep their values.
    #[command(after_help = "Example: sheaf trash restore trash-2-1093.sst --yes")]
    Restore {
        /// A file trash-REGION-INDEX.sst from the folder kv/staged of a data directory.
        file: PathBuf,
        #[command(flatten)]
        changing: Changing,
    },
}

pub(crate) fn run(Verb::Restore { file, changing }: Verb) -> Result<Code> {
    let unreadable = |code, cause: &(dyn std::error::Error + 'static)| {
        Failure::new(code, format!("could not read {}", file.display()))
            .because(cause)
            .hint("name a file trash-REGION-INDEX.sst from the folder kv/staged of a data directory")
    };
    std::fs::File::open(&file).map_err(|error| unreadable(Code::NotFound, &error))?;
    let folder = tempfile::tempdir().context("make a temporary directory")?;
    let snapshot = load(&file, folder.path()).map_err(|error| unreadable(Code::Failed, &error))?;
    let clock = SystemClock::new();
    let first_versions = name_locks(&*snapshot).and_then(|()| read_versions(&*snapshot, &[]));
    let has_versions = !first_versions.map_err(|error| unreadable(Code::Failed, &*error))?.is_empty();
    if has_versions
        && !read_page(&*snapshot, &[], clock.wall())
            .map_err(|error| unreadable(Code::Failed, &*error))?
            .is_empty()
    {
        let text = format!(
            "nothing was done: {} has both kinds of keys, so it is from a cluster with keyspaces",
            file.display()
        );
        return Err(Failure::new(Code::Refused, text).hint("restore a backup"));
    }
    ctl::restore_keys(&changing, &file.display().to_string(), has_versions, |start_key| {
        let page = if has_versions {
            read_versions(&*snapshot, start_key)
        } else {
            read_page(&*snapshot, start_key, clock.wall())
        };
        page.map_err(|error| unreadable(Code::Failed, &*error))
    })
}

/// Prints the locks, whose transactions may have committed.
fn name_locks(snapshot: &dyn KvSnapshot) -> anyhow::Result<()> {
    let mut rest = Some(KeyRange::ALL);
    while let Some(range) = rest {
        let locks;
        (locks, rest) = kv::txn::find_locks(&range, snapshot, &mut Budget::new(PAGE_BYTES_MAX))?;
        for lock in locks.iter().filter(|lock| matches!(lock.kind, LockKind::Put | LockKind::Delete)) {
            let key = decode_key(&lock.key).unwrap_or_default();
            ctl::print_line(&format!(
                "left out: the write of transaction {} to \"{}\", which had not ended",
                lock.start_ts,
                key.escape_ascii()
            ));
        }
    }
    Ok(())
}

/// Returns the next keys of transactions from `start_key` on, each with its newest value.
fn read_versions(snapshot: &dyn KvSnapshot, start_key: &[u8]) -> anyhow::Result<Vec<Pair>> {
    let rows = TxnRow::Newest.range(&KeyRange::new(encode_key(start_key), ""));
    read_rows(snapshot, &rows.start_key, &rows.end_key, |key, stored| {
        let (stored_key, _) = TxnRow::Newest.split(key);
        let key = decode_key(stored_key).context("a row has no user key")?;
        let Some(value) = Version::decode(Bytes::copy_from_slice(stored))?.value else { return Ok(None) };
        let value = value.read(stored_key, snapshot)?.context("the row of a large value is missing")?;
        Ok(Some(Pair { key, value, ttl_seconds: 0 }))
    })
}

/// Returns the content of a file. RocksDB reads a table only as part of a database, so this creates one in `folder`.
fn load(file: &Path, folder: &Path) -> engine::Result<Box<dyn KvSnapshot>> {
    let kv = RocksKv::open(folder, &Options::default())?;
    kv.ingest_files(vec![file.to_owned()])?;
    Ok(kv.snapshot())
}

/// Returns the next pairs of clients from `start_key` on, each with the rest of its time to live.
fn read_page(snapshot: &dyn KvSnapshot, start_key: &[u8], now: WallTime) -> anyhow::Result<Vec<Pair>> {
    let (start_key, end_key) = keys::user_range(&KeyRange::new(start_key.to_vec(), ""));
    read_rows(snapshot, &start_key, &end_key, |key, stored| live_pair(key, stored, now))
}

fn read_rows(
    snapshot: &dyn KvSnapshot,
    start_key: &[u8],
    end_key: &[u8],
    pair_of: impl Fn(&[u8], &[u8]) -> anyhow::Result<Option<Pair>>,
) -> anyhow::Result<Vec<Pair>> {
    let (mut rows, mut size_bytes) = (Vec::new(), 0);
    snapshot.scan(start_key, end_key, false, &mut |key, stored| {
        let row = pair_of(key, stored).transpose();
        size_bytes += row.iter().flatten().map(|pair| pair.key.len() + pair.value.len()).sum::<usize>();
        rows.extend(row);
        let is_full = rows.len() == PAGE_PAIRS_MAX || (size_bytes >= PAGE_BYTES_MAX && !rows.is_empty());
        if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    rows.into_iter().collect()
}

/// Converts a row of the engine. Returns `None` if its value has expired.
fn live_pair(key: &[u8], stored: &[u8], now: WallTime) -> anyhow::Result<Option<Pair>> {
    let (key, stored) = (keys::parse_user(key).context("a row has no user key")?, value::decode(stored)?);
    let time = kv::RegionTime::new(now, now);
    if !time.is_live(&stored) {
        return Ok(None);
    }
    let ttl_seconds = stored.expiry.map_or(0, |expiry| time.seconds_until(expiry));
    Ok(Some(Pair {
        key: Bytes::copy_from_slice(key),
        value: Bytes::copy_from_slice(stored.user_value),
        ttl_seconds,
    }))
}
