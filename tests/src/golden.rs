//! Golden directories: three stores that a released binary has written, with a record of what they hold.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use client::{Client, KeyMode, KeyRange, TxnOptions, Watch};
use engine::{KvEngine, LogEngine};
use engine_rocks::{RocksKv, RocksLog};
use prost::Message;
use proto::{kvrpcpb, tikvpb::tikv_client::TikvClient};
use serde::{Deserialize, Serialize};
use types::{ClusterVersion, feed::Cursor, memcomparable::encode_key};

use crate::{Cluster, FaultyMachines, Options, eventually, region_context};

const STORES: [&str; 3] = ["store-1", "store-2", "store-3"];
const BACKUPS: &str = "backups";
const ENCRYPTED_BACKUPS: &str = "encrypted-backups";
const CONTINUOUS_BACKUP: &str = "continuous-backup";
const BACKUP_KEY: &str = "backup.key";
const RECORD: &str = "golden.json";
const DOWNTIME_SECONDS: i64 = 60;
const TIMEOUT: Duration = Duration::from_secs(60);

/// The contents of a golden cluster. Old archives have this form, or a part of it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Golden {
    /// Every key that has not expired, in order.
    pub pairs: Vec<(Vec<u8>, GoldenValue)>,
    /// The first key of each region.
    pub start_keys: Vec<Vec<u8>>,
    /// The store that each transfer and scatter has made the leader, by the id of the operation.
    pub leaders: BTreeMap<u64, u64>,
    /// The client whose session has created [`Golden::SESSION_KEY`].
    pub session: Option<u64>,
    /// Commands, and words that their output must have.
    pub outputs: Vec<(String, Vec<String>)>,
    /// The id of the backup in [`Golden::repository`].
    pub last_backup: Option<String>,
    /// True if [`Golden::encrypted_repository`] has a backup of the same keys.
    pub has_encrypted_backup: bool,
    /// The last changes of a feed. If there is one, [`Golden::continuous_repository`] ends with the same keys as the backups.
    pub feed: Option<GoldenFeed>,
    /// The keys of transactions that begin with `key-`, at some timestamps.
    pub snapshots: BTreeMap<u64, Vec<(String, String)>>,
    /// The start of each open transaction, by the name of its [`Golden::lock_keys`].
    pub locks: BTreeMap<String, u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GoldenValue {
    pub value: Vec<u8>,
    /// The end of its life, in seconds since 1970.
    pub expires_at: Option<u64>,
}

/// The changes of the keys that begin with `key-`, from a cursor up to a timestamp.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GoldenFeed {
    pub cursor: String,
    pub last_ts: u64,
    /// Each with its timestamp, in the bytes that journals and backups store.
    pub changes: Vec<(u64, Vec<u8>)>,
}

impl GoldenFeed {
    /// Returns a watch of those keys.
    #[must_use]
    pub fn watch(client: &Client, cursor: Option<Cursor>) -> Watch {
        client.watch(KeyRange::with_prefix(Golden::txn_key(client, "key-").as_bytes()), cursor)
    }

    /// Reads the changes from a cluster.
    pub async fn read(client: &Client, cursor: &str, last_ts: u64) -> Result<GoldenFeed> {
        let mut watch = GoldenFeed::watch(client, Some(cursor.parse()?));
        let mut feed = GoldenFeed { cursor: cursor.to_owned(), last_ts, changes: Vec::new() };
        loop {
            let next = watch.next().await?;
            for change in next.changes.iter().filter(|change| change.ts.0 <= last_ts) {
                let mut bytes = Vec::new();
                change.put(&mut bytes);
                feed.changes.push((change.ts.0, bytes));
            }
            if next.resolved_ts().0 >= last_ts {
                return Ok(feed);
            }
        }
    }
}

impl Golden {
    pub const SESSION_KEY: &str = "session";

    /// The raw key of a cluster with keyspaces.
    pub const RAW_KEY: &str = "r\0\0\x01raw";

    /// Returns the name of the archive of a format, from 2 on.
    #[must_use]
    pub fn name(format: ClusterVersion, keys: KeyMode) -> String {
        format!("format-{format}-{}", keys.name())
    }

    #[must_use]
    pub fn exists(name: &str) -> bool {
        archive(name).exists()
    }

    /// Returns the path of the backups beside a cluster's directories.
    #[must_use]
    pub fn repository(cluster: &Cluster) -> String {
        cluster.folder().join(BACKUPS).display().to_string()
    }

    /// Returns the path of the encrypted backups, with the flag that names their key.
    #[must_use]
    pub fn encrypted_repository(cluster: &Cluster) -> String {
        let path = cluster.folder().join(ENCRYPTED_BACKUPS);
        format!("{} --key-file {}", path.display(), Golden::key_file(cluster))
    }

    #[must_use]
    pub fn continuous_repository(cluster: &Cluster) -> String {
        cluster.folder().join(CONTINUOUS_BACKUP).display().to_string()
    }

    #[must_use]
    pub fn key_file(cluster: &Cluster) -> String {
        cluster.folder().join(BACKUP_KEY).display().to_string()
    }

    /// Returns a key of transactions, in keyspace 1 if the cluster has keyspaces.
    #[must_use]
    pub fn txn_key(client: &Client, name: &str) -> String {
        if client.key_mode() == KeyMode::Keyspaces { format!("x\0\0\x01{name}") } else { name.to_owned() }
    }

    /// Returns the options for such keys.
    #[must_use]
    pub fn txn_options() -> TxnOptions {
        TxnOptions { keyspace: None, ..TxnOptions::default() }
    }

    /// Returns the stored keys that an open transaction has prewritten, locked and rolled back.
    #[must_use]
    pub fn lock_keys(client: &Client, name: &str) -> [Bytes; 3] {
        ["", "-pessimistic", "-undone"]
            .map(|kind| encode_key(Golden::txn_key(client, &format!("{name}{kind}")).as_bytes()))
    }

    /// Notes words that the output of a command must have.
    pub fn expect(&mut self, line: &str, words: &[&str]) {
        self.outputs.push((line.to_owned(), words.iter().map(|word| (*word).to_owned()).collect()));
    }

    /// Packs this record and the directories of three killed stores. It never replaces an archive.
    pub fn pack(&self, cluster: &Cluster, name: &str) -> Result<()> {
        ensure!(!archive(name).exists(), "a golden archive is never written again");
        fs::write(cluster.folder().join(RECORD), serde_json::to_vec(self)?)?;
        let mut tar = Command::new("tar");
        // RocksDB's diagnostic logs are large, and no part of the format.
        tar.args([
            "--exclude=LOG",
            "--exclude=LOG.old.*",
            "--owner=0",
            "--group=0",
            "--numeric-owner",
            "-czf",
        ]);
        tar.arg(archive(name)).arg("-C").arg(cluster.folder());
        run(tar.args([RECORD, BACKUPS, ENCRYPTED_BACKUPS, CONTINUOUS_BACKUP, BACKUP_KEY]).args(STORES))
    }

    /// Starts the binary under test on the directories of an archive, at new addresses.
    pub fn unpack(name: &str) -> Result<(Golden, Cluster)> {
        let mut cluster = Cluster::prepare(Options::default())?;
        let golden = Golden::extract(name, &cluster)?;
        (0..STORES.len()).try_for_each(|at| cluster.spawn(at))?;
        Ok((golden, cluster))
    }

    /// Does the same with the stores' clocks set back to the time at which the archive was written. From format 3 on a lock
    /// lives for an hour at most, so at the present time the stores would roll the archive's open transactions back.
    pub fn unpack_in_its_time(name: &str) -> Result<(Golden, FaultyMachines)> {
        let mut machines = FaultyMachines::prepare()?;
        let golden = Golden::extract(name, &machines.cluster)?;
        let written = fs::metadata(machines.cluster.folder().join(RECORD))?.mtime();
        let now = i64::try_from(SystemTime::UNIX_EPOCH.elapsed()?.as_secs())?;
        for at in 0..STORES.len() {
            machines.shift_clock(at, written + DOWNTIME_SECONDS - now)?;
            machines.cluster.spawn(at)?;
        }
        Ok((golden, machines))
    }

    /// Returns for each store of an archive the number of entries that only its log has, and that a start must apply.
    pub fn unapplied_counts(name: &str) -> Result<Vec<u64>> {
        let (cluster, options) = (Cluster::prepare(Options::default())?, engine_rocks::Options::default());
        Golden::extract(name, &cluster)?;
        let count = |at| {
            let log = RocksLog::open(&cluster.data_dir(at).join("log"), &options)?;
            let data = RocksKv::open(&cluster.data_dir(at).join("kv"), &options)?;
            let mut count = 0;
            for (region_id, state) in log.raft_states_with_ends()? {
                let row = data.get(&kv::keys::apply_state_key(region_id))?.unwrap_or_default();
                let applied = proto::disk::ApplyState::decode(row)?.position;
                count += applied.map_or(0, |it| state.last.index.0.saturating_sub(it.index));
            }
            Ok(count)
        };
        (0..STORES.len()).map(count).collect()
    }

    /// Puts the directories of an archive in the place of those of a prepared cluster.
    pub fn extract(name: &str, cluster: &Cluster) -> Result<Golden> {
        run(Command::new("tar")
            .args(["--no-same-owner", "-xzf"])
            .arg(archive(name))
            .arg("-C")
            .arg(cluster.folder()))?;
        Ok(serde_json::from_slice(&fs::read(cluster.folder().join(RECORD))?)?)
    }

    /// Creates [`Golden::SESSION_KEY`] if it is absent, as the first write of a session. Returns whether the answer is a success.
    pub async fn swap(cluster: &Cluster, client_id: u64) -> Result<bool> {
        let (client, mut is_swapped) = (cluster.client().await?, false);
        eventually("an answer to the swap", TIMEOUT, async || {
            let region = client.find_region(Golden::SESSION_KEY).await?;
            let context = kvrpcpb::Context {
                sheaf_client_id: client_id,
                sheaf_sequence: 1,
                sheaf_low_water_mark: 1,
                ..region_context(&region)
            };
            let request = kvrpcpb::RawCasRequest {
                context: Some(context),
                key: Golden::SESSION_KEY.into(),
                value: Golden::SESSION_KEY.into(),
                previous_not_exist: true,
                ..kvrpcpb::RawCasRequest::default()
            };
            let leader = cluster.channel(cluster.leader_of(region.id.0).await?).await?;
            let answer = TikvClient::new(leader).raw_compare_and_swap(request).await?.into_inner();
            ensure!(answer.region_error.is_none() && answer.error.is_empty(), "{answer:?}");
            is_swapped = answer.succeed;
            Ok(())
        })
        .await?;
        Ok(is_swapped)
    }
}

fn archive(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("golden/{name}.tar.gz"))
}

fn run(tar: &mut Command) -> Result<()> {
    ensure!(tar.status().context("run tar")?.success(), "{tar:?} has failed");
    Ok(())
}
