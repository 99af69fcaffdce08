//! The environment of a run: the machine, the disk, and the resources that processes use.

use std::{
    fs::{self, File},
    io::{Seek, SeekFrom, Write},
    os::unix::fs::MetadataExt,
    path::Path,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};

use crate::{limits::FSYNC_PROBES, record::Latencies};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Host {
    pub(crate) cpu_model: String,
    pub(crate) cores: usize,
    pub(crate) kernel: String,
    pub(crate) memory_bytes: u64,
}

impl Host {
    pub(crate) fn look() -> Host {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let field = |text: &str, name: &str| {
            let line = text.lines().find(|line| line.starts_with(name)).unwrap_or_default();
            line.split_once(':').map_or_else(String::new, |(_, value)| value.trim().to_owned())
        };
        let memory = field(&read("/proc/meminfo"), "MemTotal");
        let kibibytes = memory.split(' ').next().and_then(|number| number.parse::<u64>().ok());
        Host {
            cpu_model: field(&read("/proc/cpuinfo"), "model name"),
            cores: std::thread::available_parallelism().map_or(1, Into::into),
            kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
            memory_bytes: kibibytes.unwrap_or(0) * 1_024,
        }
    }
}

/// The latency of a small synced write.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct FsyncProbe {
    pub(crate) p50_seconds: f64,
    pub(crate) p99_seconds: f64,
}

/// Writes and syncs 4 KiB repeatedly, in a file of its own in `dir`.
pub(crate) fn probe_fsync(dir: &Path) -> std::io::Result<FsyncProbe> {
    let path = dir.join("fsync-probe");
    let mut file = File::create(&path)?;
    let mut latencies = Latencies::default();
    for _ in 0..FSYNC_PROBES {
        file.seek(SeekFrom::Start(0))?;
        let started = Instant::now();
        file.write_all(&[0x5a; 4_096])?;
        file.sync_data()?;
        latencies.record(started.elapsed());
    }
    fs::remove_file(path)?;
    let seconds = |fraction| latencies.quantile_of_few(fraction).as_secs_f64();
    Ok(FsyncProbe { p50_seconds: seconds(0.5), p99_seconds: seconds(0.99) })
}

/// The resources that a process has used since its start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    /// User and system time.
    pub(crate) cpu: Duration,
    /// Bytes from disks, and not from the page cache.
    pub(crate) read_bytes: u64,
    pub(crate) written_bytes: u64,
    /// The number of times that its present threads have got a processor.
    pub(crate) switch_count: u64,
    pub(crate) peak_memory_bytes: u64,
}

impl Usage {
    /// Returns `None` if the process has ended.
    pub(crate) fn of(process: u32) -> Option<Usage> {
        let read = |name: &str| fs::read_to_string(format!("/proc/{process}/{name}")).ok();
        let number = |text: &str, name: &str| {
            text.lines()
                .find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse::<u64>().ok())
        };
        let io = read("io").unwrap_or_default();
        let threads = fs::read_dir(format!("/proc/{process}/task")).ok()?.flatten();
        let schedules = threads.flat_map(|thread| fs::read_to_string(thread.path().join("schedstat")));
        Some(Usage {
            cpu: parse_stat(&read("stat")?)?,
            read_bytes: number(&io, "read_bytes:").unwrap_or(0),
            written_bytes: number(&io, "write_bytes:").unwrap_or(0),
            switch_count: schedules
                .filter_map(|text| text.split_whitespace().nth(2)?.parse::<u64>().ok())
                .sum(),
            peak_memory_bytes: number(&read("status")?, "VmHWM:")? * 1_024,
        })
    }

    /// Returns the usage of two processes, of which one has followed the other.
    pub(crate) fn then(self, later: Usage) -> Usage {
        Usage {
            cpu: self.cpu + later.cpu,
            read_bytes: self.read_bytes + later.read_bytes,
            written_bytes: self.written_bytes + later.written_bytes,
            switch_count: self.switch_count + later.switch_count,
            peak_memory_bytes: self.peak_memory_bytes.max(later.peak_memory_bytes),
        }
    }
}

/// Returns the threads of a process: their ids, names and processor times.
pub(crate) fn threads_of(process: u32) -> Vec<(u32, String, Duration)> {
    let threads = fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    let read = |thread: fs::DirEntry| {
        let [name, stat] = ["comm", "stat"].map(|file| fs::read_to_string(thread.path().join(file)).ok());
        Some((thread.file_name().to_str()?.parse().ok()?, name?.trim().to_owned(), parse_stat(&stat?)?))
    };
    threads.filter_map(read).collect()
}

/// Returns the user and system time of this process.
pub(crate) fn own_cpu_time() -> Duration {
    Usage::of(std::process::id()).unwrap_or_default().cpu
}

/// Returns the bytes that the files below a directory take on the disk.
pub(crate) fn disk_bytes(dir: &Path) -> u64 {
    let bytes = |file: fs::DirEntry| match file.metadata() {
        Ok(metadata) if metadata.is_dir() => disk_bytes(&file.path()),
        Ok(metadata) => metadata.blocks() * 512,
        Err(_) => 0,
    };
    fs::read_dir(dir).into_iter().flatten().flatten().map(bytes).sum()
}

/// Parses `/proc/<id>/stat`. The process name may hold any character, so the fields are counted from its closing
/// parenthesis. Linux reports these times to programs in hundredths of a second.
fn parse_stat(stat: &str) -> Option<Duration> {
    let (_, fields) = stat.rsplit_once(") ")?;
    let fields: Vec<_> = fields.split(' ').collect();
    let ticks = |at: usize| fields.get(at)?.parse::<u64>().ok();
    Some(Duration::from_millis(10 * (ticks(11)? + ticks(12)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_read_behind_any_name() {
        let stat =
            "5768 (a ) b) R 9986 9986 9986 0 -1 4194368 107 0 0 0 250 50 0 0 20 0 1 0 309187 6082560 850";
        assert_eq!(parse_stat(stat), Some(Duration::from_secs(3)));
        assert_eq!(parse_stat("nonsense"), None);
        assert!(Usage::of(std::process::id()).unwrap().peak_memory_bytes > 1 << 20);
        assert!(Usage::of(u32::MAX).is_none());
    }

    #[test]
    fn the_disk_is_probed_and_left_clean() {
        let dir = tempfile::tempdir().unwrap();
        let probe = probe_fsync(dir.path()).unwrap();
        assert!(probe.p50_seconds > 0.0);
        assert!(probe.p50_seconds <= probe.p99_seconds);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
