//! The kernel's figures about this process and its disk.

use std::{fs, path::Path, time::Duration};

use placement::DiskSpace;

/// The unit of a process's CPU times in the kernel's files: hundredths of a second.
const TICKS_PER_SECOND: f64 = 100.0;

/// Returns the CPU time of the process in seconds, and its resident bytes.
pub(crate) fn process_use() -> Option<(f64, f64)> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    // The second field is a name in parentheses, with any characters. The other fields are counted from its end.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_whitespace().collect();
    let number = |place: usize| fields.get(place)?.parse::<f64>().ok();
    // `stat` counts memory in pages, whose size depends on the kernel.
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.strip_suffix("kB"))?;
    Some(((number(11)? + number(12)?) / TICKS_PER_SECOND, resident.trim().parse::<f64>().ok()? * 1_024.0))
}

/// Returns the bytes that the process has read from disks, and those that it has written to them.
pub(crate) fn disk_use() -> Option<(u64, u64)> {
    let io = fs::read_to_string("/proc/self/io").ok()?;
    let number = |name: &str| io.lines().find_map(|line| line.strip_prefix(name)?.parse().ok());
    Some((number("read_bytes: ")?, number("write_bytes: ")?))
}

/// Returns the time for which the present threads have run, and the time for which they have waited for a processor.
pub(crate) fn thread_times() -> [Duration; 2] {
    let mut times = [Duration::ZERO; 2];
    let threads = fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    for text in threads.flat_map(|thread| fs::read_to_string(thread.path().join("schedstat"))) {
        for (time, nanos) in times.iter_mut().zip(text.split(' ').flat_map(str::parse)) {
            *time += Duration::from_nanos(nanos);
        }
    }
    times
}

/// Returns the number of open files, and its limit.
pub(crate) fn open_files() -> Option<(usize, u64)> {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    Some((fs::read_dir("/proc/self/fd").ok()?.count(), limit.unwrap_or(u64::MAX)))
}

pub(crate) fn disk_space(path: &Path) -> DiskSpace {
    match rustix::fs::statvfs(path) {
        Ok(space) => DiskSpace {
            // Without the blocks that the file system reserves, so that shares agree with those of `df`.
            capacity_bytes: space
                .f_blocks
                .saturating_sub(space.f_bfree.saturating_sub(space.f_bavail))
                .saturating_mul(space.f_frsize),
            available_bytes: space.f_bavail.saturating_mul(space.f_frsize),
        },
        Err(error) => {
            tracing::warn!(%error, "the free space of the device is not known");
            DiskSpace::default()
        }
    }
}
