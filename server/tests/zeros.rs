//! The simulator with the real log engine, whose last writes end in zeros after each loss of power.
//!
//! The log in memory has no bytes, so the simulator's own tests cannot express this fault. They do not link RocksDB, and
//! this crate does.
#![allow(clippy::unwrap_used, reason = "a test fails where it unwraps")]

use std::{
    fs::{self, File},
    os::unix::fs::FileExt,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use engine::{LifecycleRecord, LogBatch, LogEngine, RaftState, Result, StoreIdent, mem::Fault};
use engine_rocks::RocksLog;
use parking_lot::Mutex;
use sim::{
    checks::Violation,
    clients::{Clients, Workload},
    operator::Operator,
    plan::Plan,
    run::recover,
    scene::Scene,
    world::{Trace, World},
};
use types::{Entry, Index, LogPosition, RegionId};

const HOST_COUNT: usize = 3;
const SECTOR_BYTES: u64 = 512;

/// The log of one machine, over all runs of its store.
struct Log {
    folder: PathBuf,
    run: Mutex<Option<Run>>,
    /// The length of the write-ahead log's last file after the last sync that was reported as done.
    durable_bytes: AtomicU64,
    zeroed_count: AtomicU64,
}

struct Run {
    rocks: RocksLog,
    /// The simulator's log. It stays empty, and only decides which sync fails.
    faults: Arc<dyn LogEngine>,
}

impl Log {
    /// Opens the log as it is after a loss of power.
    fn open(&self, faults: Arc<dyn LogEngine>) -> Result<()> {
        let mut run = self.run.lock();
        if run.take().is_some() {
            self.zero_tail();
        }
        *run = Some(Run { rocks: RocksLog::open(&self.folder, &engine_rocks::Options::default())?, faults });
        self.durable_bytes.store(0, Ordering::Relaxed);
        Ok(())
    }

    /// Overwrites every sector behind the last durable one with zeros. The file keeps its length.
    fn zero_tail(&self) {
        let (path, length) = self.last_file();
        let first = self.durable_bytes.load(Ordering::Relaxed).next_multiple_of(SECTOR_BYTES);
        if first < length {
            let zeros = vec![0; usize::try_from(length - first).unwrap()];
            File::options().write(true).open(path).unwrap().write_all_at(&zeros, first).unwrap();
            self.zeroed_count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Returns the path and the length of the write-ahead log's last file.
    fn last_file(&self) -> (PathBuf, u64) {
        let paths = fs::read_dir(&self.folder).unwrap().map(|file| file.unwrap().path());
        let path = paths.filter(|path| path.extension().is_some_and(|it| it == "log")).max().unwrap();
        let length = path.metadata().unwrap().len();
        (path, length)
    }

    fn with<T>(&self, action: impl FnOnce(&Run) -> T) -> T {
        action(self.run.lock().as_ref().expect("the log is open"))
    }
}

impl LogEngine for Log {
    fn write(&self, batch: &LogBatch, is_synced: bool) -> Result<()> {
        self.with(|run| {
            run.rocks.write(batch, false)?;
            run.faults.write(&LogBatch::default(), is_synced)
        })?;
        if is_synced {
            self.durable_bytes.store(self.last_file().1, Ordering::Relaxed);
        }
        Ok(())
    }

    fn read_entries(&self, region: RegionId, first: Index, last: Index, bytes: usize) -> Result<Vec<Entry>> {
        self.with(|run| run.rocks.read_entries(region, first, last, bytes))
    }

    fn raft_states(&self) -> Result<Vec<(RegionId, RaftState)>> {
        self.with(|run| run.rocks.raft_states())
    }

    fn last_positions(&self, regions: &[RegionId]) -> Result<Vec<Option<LogPosition>>> {
        self.with(|run| run.rocks.last_positions(regions))
    }

    fn lifecycle_records(&self) -> Result<Vec<LifecycleRecord>> {
        self.with(|run| run.rocks.lifecycle_records())
    }

    fn ident(&self) -> Result<Option<StoreIdent>> {
        self.with(|run| run.rocks.ident())
    }

    fn local_rows(&self) -> Result<Vec<(Bytes, Bytes)>> {
        self.with(|run| run.rocks.local_rows())
    }

    fn disk_bytes(&self) -> u64 {
        self.with(|run| run.rocks.disk_bytes())
    }
}

/// The power fails during a sync, on each store in turn and then on all of them. Every store must start again, and the
/// cluster must keep every acknowledged write.
#[test]
fn stores_lose_nothing_when_their_last_writes_end_in_zeros() -> std::result::Result<(), Violation> {
    for seed in 1..4 {
        let folder = tempfile::tempdir().unwrap();
        let logs: [_; HOST_COUNT] = std::array::from_fn(|at| {
            let (folder, run) = (folder.path().join(at.to_string()), Mutex::new(None));
            Arc::new(Log { folder, run, durable_bytes: 0.into(), zeroed_count: 0.into() })
        });
        let mut scene = begin(seed, logs.clone());
        for turn in 0..16 {
            let end = scene.world.now() + Duration::from_secs(3);
            scene.advance(end, |_| false)?;
            let victim = turn % (HOST_COUNT + 1);
            for host in scene.world.hosts().filter(|host| host.0 == victim || victim == HOST_COUNT) {
                scene.world.fail_disk(host, Fault::LogSync);
            }
        }
        scene.advance(scene.world.now() + Duration::from_secs(3), |_| false)?;
        recover(&mut scene)?;
        let zeroed_count: u64 = logs.iter().map(|log| log.zeroed_count.load(Ordering::Relaxed)).sum();
        println!("seed {seed}: {zeroed_count} of {} logs ended in zeros", scene.world.counters().stops);
        assert!(zeroed_count > 0, "seed {seed}");
    }
    Ok(())
}

fn begin(seed: u64, logs: [Arc<Log>; HOST_COUNT]) -> Scene {
    let config = store::Config { reserve_bytes: 1, ..store::Config::default() };
    let mut world = World::new(seed, HOST_COUNT, config, Trace::new(false));
    world.set_logs(Box::new(move |host, faults| {
        logs[host.0].open(faults)?;
        Ok(Arc::clone(&logs[host.0]) as Arc<dyn LogEngine>)
    }));
    let workload = Workload { client_count: 6, key_count: 12, think_time_max: Duration::from_millis(40) };
    let (clients, operator) = (Clients::new(seed, workload), Operator::new(seed, workload.key_count, 4));
    let mut scene = Scene::new(world, clients, operator, Plan::new(seed, workload.client_count));
    scene.operator.begin(&mut scene.world);
    scene.clients.begin(&mut scene.world);
    scene
}
