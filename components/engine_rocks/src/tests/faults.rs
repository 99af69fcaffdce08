//! Each fallible call of RocksDB fails once. The engine then works as before, or names the cause and works at the next attempt,
//! after a restart if it asks for one.
//!
//! The calls are listed from the source, so a new one fails this test until a scenario reaches it.

use std::{collections::BTreeSet, fs, mem, path::Path, thread, time::Duration};

use bytes::Bytes;
use engine::{Error, KvEngine, LogBatch, LogEngine, LogWrite, Result};
use types::{Chain, Entry, EntryKind, Index, RegionId, Term};

use super::{
    device::Device,
    injector::{Fault, Injector, Plan, Site},
    pairs::{check, delete_range, key, reclaim_all, shrink_to, until, value, write},
};
use crate::{Options, RocksKv, RocksLog, Salvage, Suspects, folder};

const SCENARIOS: [fn(&Device); 6] = [log, reads_and_ingestion, deleted_range, garbage, small_steps, salvage];

const FAULTS: [Fault; 3] = [
    Fault { cause: "Input/output error", takes_effect: false },
    Fault { cause: "No space left on device", takes_effect: false },
    Fault { cause: "No space left on device", takes_effect: true },
];

const TABLE_BYTES: u64 = 256 << 10;

/// The options of a KV with room and without garbage.
const USUAL_OPTIONS: &[&str] = &[
    "disable_auto_compactions=false",
    "max_bytes_for_level_base=2097152",
    "max_compaction_bytes=6553600",
    "enable_blob_files=true",
    "blob_garbage_collection_age_cutoff=0.000000",
    "blob_garbage_collection_force_threshold=1.000000",
];

#[test]
fn each_call_fails_once() {
    let (injector, mut failed) = (Injector::of_thread(), BTreeSet::new());
    for scenario in SCENARIOS {
        let run = |armed| {
            println!("{armed:?}");
            injector.0.lock().armed = armed;
            scenario(&Device::new(32 << 20));
            mem::take::<Plan>(&mut injector.0.lock())
        };
        for point in run(None).reached {
            for fault in FAULTS {
                failed.extend(run(Some((point.clone(), fault))).fired.map(|_| point.1.clone()));
            }
        }
    }
    let sites = call_sites();
    assert_eq!(&sites - &failed, BTreeSet::new(), "no scenario reaches these calls");
    assert_eq!(&failed - &sites, BTreeSet::new(), "the search of the source misses these calls");
}

#[test]
fn no_call_bypasses_the_injector() {
    let is_handle = |word: &str| {
        word.ends_with("DB")
            || ["DBCommon", "DBWithThreadMode", "SstFileWriter", "Env", "get_options_from_string"]
                .contains(&word)
    };
    for (site, line) in lines_of("").into_iter().filter(|((file, _), _)| !file.starts_with("rocks/")) {
        assert!(
            !line.split(is_separator).any(|word| word != "RocksDB" && is_handle(word)),
            "{site:?}: use `rocks`"
        );
    }
    let text: String = lines_of("rocks/").into_iter().map(|(_, line)| line).collect();
    for [before, function] in Vec::from_iter(text.split("pub(crate) fn ")).array_windows() {
        let signature = function.split('{').next().unwrap();
        // The status of an iterator is that of its last move.
        let can_fail = signature.contains("Result<") && !signature.starts_with("status(");
        assert!(!can_fail || before.ends_with("#[track_caller]"), "{signature}");
    }
}

/// Returns the lines that call a fallible function of `rocks`.
fn call_sites() -> BTreeSet<Site> {
    let text: String = lines_of("rocks/").into_iter().map(|(_, line)| line).collect();
    let functions = text.split("#[track_caller]pub(crate) fn ").skip(1);
    let names = Vec::from_iter(functions.filter_map(|function| function.split(is_separator).next()));
    let lines = lines_of("").into_iter().filter(|((file, _), _)| !file.starts_with("rocks/"));
    lines
        .filter(|(_, line)| line.split(is_separator).any(|word| names.contains(&word)))
        .map(|(site, _)| site)
        .collect()
}

fn is_separator(letter: char) -> bool {
    !letter.is_alphanumeric() && letter != '_'
}

/// Returns the lines of code in a folder below `src`, without tests.
fn lines_of(folder: &str) -> Vec<(Site, String)> {
    let mut lines = Vec::new();
    for file in
        fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("src").join(folder)).unwrap().flatten()
    {
        let name = format!("{folder}{}", file.file_name().display());
        if name.ends_with(".rs") {
            let text = fs::read_to_string(file.path()).unwrap();
            let product = text.lines().take_while(|line| *line != "mod tests {").map(str::trim);
            let code = (1..).zip(product).filter(|(_, line)| !line.starts_with("//"));
            lines.extend(code.map(|(number, line)| ((name.clone(), number), line.to_owned())));
        } else if file.path().is_dir() && name != "tests" {
            lines.extend(lines_of(&format!("{name}/")));
        }
    }
    lines
}

/// Runs a step in which a call may fail. If the step fails, it must name the cause, and succeed when it is repeated.
fn step(name: &'static str, mut work: impl FnMut() -> Result<()>) {
    let plan = Injector::of_thread().0;
    plan.lock().step = Some(name);
    if let Err(error) = work() {
        let cause = plan.lock().fired.unwrap_or_else(|| panic!("{name}, without a fault: {error}")).cause;
        let is_full = matches!(error, Error::DiskFull { .. }) && cause.starts_with("No space");
        assert!(is_full || error.to_string().contains(cause), "{name}: {error}");
        work().unwrap_or_else(|error| panic!("{name}, repeated: {error}"));
    }
    plan.lock().step = None;
}

/// An engine that is reopened when its inspection fails.
struct Supervised<'a, E> {
    engine: Option<E>,
    device: &'a Device,
    open: fn(&Device) -> Result<E>,
    inspect: fn(&E) -> Result<Vec<String>>,
}

impl<E> Supervised<'_, E> {
    fn step(&mut self, name: &'static str, work: impl Fn(&E) -> Result<()>) {
        step(name, || {
            let engine = self.engine.take().map_or_else(|| (self.open)(self.device), Ok)?;
            let (result, inspected) = (work(&engine), (self.inspect)(&engine).map(drop));
            let is_sound = inspected.is_ok();
            let mut result =
                if matches!(result, Err(Error::Poisoned)) { inspected } else { result.and(inspected) };
            // A thread of the engine reports the cause a moment after it has poisoned the engine.
            for _ in 0..6_000 {
                let Err(Error::Poisoned) = result else { break };
                thread::sleep(Duration::from_millis(10));
                result = (self.inspect)(&engine).map(drop);
            }
            self.engine = is_sound.then_some(engine);
            result
        });
    }
}

fn open_kv(device: &Device) -> Result<RocksKv> {
    RocksKv::open(&device.path(), &device.options(TABLE_BYTES))
}

/// Returns a KV whose pairs lie in the last level.
fn filled(device: &Device, count: u64, len: usize) -> Supervised<'_, RocksKv> {
    let kv = open_kv(device).unwrap();
    write(&kv, 0..count, |_| Some(len)).and_then(|()| reclaim_all(&kv)).unwrap();
    Supervised { engine: Some(kv), device, open: open_kv, inspect: RocksKv::inspect }
}

fn log(device: &Device) {
    let open = |device: &Device| {
        RocksLog::open(&device.path(), &Options { log_memtable_bytes: 64 << 10, ..Options::default() })
    };
    let mut log = Supervised { engine: None, device, open, inspect: RocksLog::inspect };
    let (region_id, term, kind, mut chain) = (RegionId(2), Term(1), EntryKind::Command, Chain(1));
    let entries = Vec::from_iter((1..=4).map(Index).map(|index| {
        let payload = Bytes::from(value(index.0, 20_000));
        chain = chain.link(index, term, kind, &payload);
        Entry { index, term, kind, payload, chain }
    }));
    let batch_of = |write| LogBatch { writes: vec![LogWrite { region_id, ..write }], ..LogBatch::default() };
    log.step("write", |log| {
        log.write(&batch_of(LogWrite { entries: entries.clone(), ..LogWrite::default() }), false)?;
        let local_rows = ["a", "b"].map(|key| (key.into(), Some(Bytes::new()))).to_vec();
        log.write(&LogBatch { local_rows, ..LogBatch::default() }, false)?;
        log.write(&LogBatch::default(), true)
    });
    log.step("read", |log| {
        assert!(log.read_entries(region_id, Index(2), Index(4), usize::MAX)? == entries[1..]);
        assert_eq!(log.last_positions(&[region_id])?, [Some(entries[3].position())]);
        assert_eq!((log.local_rows()?.len(), log.ident()?), (2, None));
        Ok(())
    });
    log.step("clear", |log| {
        log.write(&batch_of(LogWrite { is_cleared: true, ..LogWrite::default() }), true)?;
        assert_eq!(log.last_positions(&[region_id])?, [None]);
        Ok(())
    });
    log.step("replace a lost file", |log| {
        let newest = folder::numbered_files(&device.path(), ".log").unwrap().pop().unwrap();
        // A copy takes its place, so that a restart has the writes.
        let bytes = fs::read(&newest).unwrap();
        fs::remove_file(&newest).and_then(|()| fs::write(&newest, bytes)).unwrap();
        assert_eq!((log.inspect()?.len(), log.local_rows()?.len()), (1, 2));
        Ok(())
    });
}

fn reads_and_ingestion(device: &Device) {
    let mut kv = Supervised { engine: None, device, open: open_kv, inspect: RocksKv::inspect };
    kv.step("write", |kv| write(kv, 0..8, |_| Some(8)));
    kv.step("delete a range", |kv| delete_range(kv, 0, 3));
    kv.step("ingest", |kv| {
        kv.stage_create("file")?;
        kv.stage_append(
            "file",
            &[8, 9].map(|number| (key(number).to_vec().into(), value(number, 8).into())),
        )?;
        kv.stage_sync("file")?;
        kv.ingest(&["file".to_owned()])
    });
    kv.step("read", |kv| {
        assert!(kv.get(&key(5))?.is_some() && kv.snapshot().get(&key(9))?.is_some());
        assert_eq!(kv.file_reader().unwrap().verify(&key(0), &key(10), 32)?, Some(key(5).to_vec()));
        check(kv, 10, |number| (number >= 3).then_some(8))
    });
    assert!(device.has_options(USUAL_OPTIONS));
}

fn deleted_range(device: &Device) {
    let mut kv = filled(device, 2_000, 896);
    kv.step("free a range", |kv| {
        if kv.get(&key(100))?.is_some() || kv.get(&key(1_999))?.is_some() {
            delete_range(kv, 100, 2_000)?;
        }
        shrink_to(kv, 2 * TABLE_BYTES)
    });
    check(&kv.engine.unwrap(), 100, |_| Some(896)).unwrap();
}

fn garbage(device: &Device) {
    let mut kv = filled(device, 200, 8_192);
    write(kv.engine.as_ref().unwrap(), (0..200).filter(|number| number % 10 > 0), |_| None).unwrap();
    kv.step("collect garbage", |kv| {
        reclaim_all(kv)?;
        until(kv, || kv.disk_bytes() < 1_400_000 && device.has_options(USUAL_OPTIONS))
    });
    check(&kv.engine.unwrap(), 200, |number| (number % 10 == 0).then_some(8_192)).unwrap();
}

fn small_steps(device: &Device) {
    let mut kv = filled(device, 2_000, 896);
    device.leave(4 * TABLE_BYTES);
    write(kv.engine.as_ref().unwrap(), (1..2_000).step_by(2), |_| None).unwrap();
    kv.step("free keys on a full device", |kv| {
        until(kv, || {
            kv.free_bytes() > 4 * TABLE_BYTES || device.has_options(&["disable_auto_compactions=true"])
        })?;
        reclaim_all(kv)?;
        until(kv, || kv.disk_bytes() < 4 * TABLE_BYTES)
    });
    device.make_room();
    kv.step("resume compactions", |kv| until(kv, || device.has_options(USUAL_OPTIONS)));
    assert!(!device.has_overflowed());
    check(&kv.engine.unwrap(), 2_000, |number| (number % 2 == 0).then_some(896)).unwrap();
}

fn salvage(device: &Device) {
    let (kv, path) = (filled(device, 600, 8).engine.unwrap(), device.path());
    // The newest table hides a long run of keys, and its middle block is corrupt.
    let len_of = |number| (number >= 300).then_some(256);
    write(&kv, 0..600, len_of).unwrap();
    drop(kv);
    let table = folder::numbered_files(&path, ".sst").unwrap().pop().unwrap();
    let mut bytes = fs::read(&table).unwrap();
    bytes[40_000] ^= 4;
    fs::write(&table, bytes).unwrap();
    let (mut suspects, mut gaps) = (Suspects { has_blobs: true, ..Suspects::default() }, Vec::new());
    suspects.add(&path, &format!("Corruption: in {}", table.display()));
    step("salvage", || {
        let mut salvage = Salvage::open(&path, &device.options(TABLE_BYTES), suspects.clone())?;
        assert!(salvage.get(&key(599))?.is_some());
        gaps.extend_from_slice(salvage.find_gaps(&[])?);
        salvage.finish()
    });
    let is_lost =
        |number: &u64| gaps.iter().any(|(start, end)| (start..end).contains(&&key(*number).to_vec()));
    assert!((1..70).contains(&(0..600).filter(is_lost).count()), "a block has about 62 keys: {gaps:?}");
    check(&open_kv(device).unwrap(), 600, |number| len_of(number).filter(|_| !is_lost(&number))).unwrap();
    assert!(!table.exists());
}
