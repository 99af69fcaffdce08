//! Compares variants of the KV engine's options: `tuning VALUE_BYTES COMPRESSED_PERCENT [VARIANT…]`.
//!
//! Memtables, files and cache have an eighth of their usual size, so the data of 384 MB stands for 3 GB. Each variant writes all
//! keys in random order, and then overwrites as many random ones, which is measured. `docs/reference/benchmarks.md` has figures.
#![allow(
    clippy::print_stdout,
    clippy::cast_precision_loss,
    clippy::disallowed_methods,
    reason = "a program that waits for compactions, and prints rounded figures"
)]

use std::{env, error::Error, fs, ops::ControlFlow, thread, time::Duration};

use engine::{KvBatch, KvEngine};
use engine_rocks::{BlockCache, Options, RocksKv};
use rustix::time::{ClockId, clock_gettime};
use types::{ClusterVersion, Random};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const DATA_BYTES: usize = 384_000_000;
const SCAN_PAIRS: usize = 100;

/// The names of the variants, with their options.
const VARIANTS: [(&str, &str); 6] = [
    ("default", ""),
    ("no-blobs", "min_blob_size=99999999"),
    ("blobs", "min_blob_size=128"),
    ("small-blocks", "block_based_table_factory={block_size=4096}"),
    ("zstd", "bottommost_compression=kZSTD"),
    ("small-levels", "level0_file_num_compaction_trigger=4;max_bytes_for_level_base=33554432"),
];

/// The pairs of a run.
struct Data {
    count: u64,
    value_bytes: usize,
    /// The part of each value that does not compress.
    random_bytes: usize,
}

fn main() -> Result<()> {
    let words: Vec<String> = env::args().skip(1).collect();
    let [value_bytes, percent, names @ ..] = &words[..] else {
        return Err("give the size of a value, and the percentage to which it compresses".into());
    };
    let (value_bytes, percent): (usize, usize) = (value_bytes.parse()?, percent.parse()?);
    let data = Data {
        count: (DATA_BYTES / value_bytes.max(1)) as u64,
        value_bytes,
        random_bytes: value_bytes * percent.min(100) / 100,
    };
    println!("| value | variant | put | bytes written per byte | space | get | scan, each pair |");
    for (name, variant) in
        VARIANTS.into_iter().filter(|(name, _)| names.is_empty() || names.iter().any(|it| it == name))
    {
        println!("| {value_bytes} B, {percent} % | {name} | {} |", measure(&data, variant)?);
    }
    Ok(())
}

fn measure(data: &Data, variant: &str) -> Result<String> {
    let (folder, random) = (tempfile::tempdir()?, &mut Random::new(1));
    let options = Options {
        block_cache: BlockCache::new(32 << 20),
        kv_memtable_bytes: 8 << 20,
        table_bytes: 8 << 20,
        open_files_max: 900,
        variant: variant.to_owned(),
        ..Options::default()
    };
    let kv = RocksKv::open(folder.path(), &options)?;
    kv.use_version(ClusterVersion::LATEST)?;
    write(&kv, data, |number, _| number)?;
    let written_before = written_bytes()?;
    let put = micros(data.count, || write(&kv, data, |_, random| random.below(data.count)))?;
    let per_byte = |bytes: u64| bytes as f64 / DATA_BYTES as f64;
    let (written, space) = (per_byte(written_bytes()? - written_before), per_byte(kv.disk_bytes()));
    let snapshot = kv.snapshot();
    let get = micros(50_000, || {
        Ok((0..50_000).try_for_each(|_| snapshot.get(&key(random.below(data.count))).map(drop))?)
    })?;
    let scan = micros(500 * SCAN_PAIRS as u64, || {
        for _ in 0..500 {
            let mut left = SCAN_PAIRS;
            snapshot.scan(&key(random.below(data.count)), &[u8::MAX], false, &mut |_, _| {
                left -= 1;
                if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })?;
        }
        Ok(())
    })?;
    Ok(format!("{put:.1} µs | {written:.1} | {space:.2} | {get:.1} µs | {scan:.2} µs"))
}

/// Writes as many pairs as there are keys, and waits until the engine is idle.
fn write(kv: &RocksKv, data: &Data, choose: impl Fn(u64, &mut Random) -> u64) -> Result<()> {
    let (random, mut batch, mut value) =
        (&mut Random::new(written_bytes()?), KvBatch::new(), vec![0; data.value_bytes]);
    for number in 0..data.count {
        value[..data.random_bytes]
            .chunks_exact_mut(8)
            .for_each(|word| word.copy_from_slice(&random.below(u64::MAX).to_le_bytes()));
        batch.put(&[&key(choose(number, random))], &[&value]);
        if batch.size_bytes() >= 64 << 10 || number + 1 == data.count {
            kv.write(&std::mem::take(&mut batch))?;
        }
        if kv.unflushed_bytes() >= 6 << 20 {
            kv.flush()?;
        }
    }
    kv.flush()?;
    let mut before = 0;
    // Longer than the reclaimer waits between its looks.
    while before != written_bytes()? {
        before = written_bytes()?;
        thread::sleep(Duration::from_secs(6));
    }
    Ok(())
}

/// Returns a key. Consecutive numbers lie far apart.
fn key(number: u64) -> Vec<u8> {
    format!("{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15)).into_bytes()
}

/// Returns the processor time of all threads for each of `count` operations.
fn micros(count: u64, work: impl FnOnce() -> Result<()>) -> Result<f64> {
    let now = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime));
    let began = now()?;
    work()?;
    Ok((now()? - began).as_secs_f64() * 1e6 / count as f64)
}

fn written_bytes() -> Result<u64> {
    let text = fs::read_to_string("/proc/self/io")?;
    Ok(text
        .lines()
        .find_map(|line| line.strip_prefix("wchar: "))
        .ok_or("the system counts no writes")?
        .parse()?)
}
