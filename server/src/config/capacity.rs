//! The part of the machine that a store has, and the values that follow from it for keys that are `auto`.

use std::{fmt, fs, path::Path};

use rustix::process::{Resource, getrlimit};

const MIB: u64 = 1 << 20;

/// The memory of a machine that does not tell.
const MEMORY_BYTES_ASSUMED: u64 = 2_048 * MIB;

/// The memory that a store needs for each core that it uses. Every thread has a stack, and a heap that grows in huge pages.
const CORE_MEMORY_BYTES: u64 = 256 * MIB;

/// The resources that a process may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Capacity {
    pub(super) cores: u64,
    pub(crate) memory_bytes: u64,
    /// The limit to which the process can raise its open files.
    pub(super) open_files: u64,
}

impl Capacity {
    /// Returns the resources of this process, within the limits of its container.
    pub(crate) fn find() -> Capacity {
        Capacity {
            // The standard library looks at the affinity, and at the quota of the control group.
            cores: std::thread::available_parallelism().map_or(1, |count| count.get() as u64),
            memory_bytes: memory_bytes(Path::new("/")).unwrap_or(MEMORY_BYTES_ASSUMED),
            open_files: getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX),
        }
    }

    /// Returns the part of one among some stores. Each process has its own limit of open files.
    pub(super) fn shared_by(self, store_count: u64) -> Capacity {
        Capacity {
            cores: (self.cores / store_count).max(1),
            memory_bytes: self.memory_bytes / store_count,
            ..self
        }
    }

    /// Returns the value of each key that follows the machine. docs/reference/thresholds.md has these rules as a table.
    pub(super) fn values(self) -> [(&'static str, String); 12] {
        let Capacity { cores, memory_bytes, open_files } = self;
        let cores = cores.min(memory_bytes / CORE_MEMORY_BYTES).max(1);
        let threads = |cores_each: u64, min: u64| (cores / cores_each).clamp(min, 64).to_string();
        let size = |bytes: u64| format!("{}MiB", bytes / MIB);
        let memtable = (memory_bytes / 32).clamp(4 * MIB, 64 * MIB);
        // More memory for requests in progress would only make queues longer, unless more cores work them off.
        let ledger = (memory_bytes / 4).clamp(64 * MIB, 512 * MIB * (cores / 4).max(1));
        // The rest is for regions and connections, and for the page cache, which holds blocks compressed.
        let cache = (memory_bytes / 8).max((memory_bytes.saturating_sub(ledger + 16 * memtable)) * 2 / 5);
        [
            // Tokio wakes a second thread for most events, which two cores have no time to run.
            ("runtime_threads", threads(4, if cores > 2 { 2 } else { 1 })),
            ("raft_workers", threads(4, 1)),
            ("apply_workers", threads(8, 1)),
            ("read_workers", threads(4, 1)),
            ("disk_readers", (4 * cores).clamp(8, 64).to_string()),
            ("compaction_threads", threads(4, 1)),
            ("memory_limit", size(ledger)),
            ("block_cache_size", size(cache.clamp(8 * MIB, 1 << 40))),
            ("log_memtable_size", size(2 * memtable)),
            ("kv_memtable_size", size(memtable)),
            ("flush_size", size(memtable * 3 / 4)),
            ("open_files_max", (open_files / 16).clamp(100, 65_535).to_string()),
        ]
    }
}

impl fmt::Display for Capacity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (cores, files) = (ctl::counted(self.cores, "core"), ctl::counted(self.open_files, "open file"));
        write!(f, "{cores}, {} of memory and {files}", ctl::size(self.memory_bytes))
    }
}

/// Returns the least of the machine's memory and of the limits of this process's control groups. The kernel's files lie below
/// `root`.
fn memory_bytes(root: &Path) -> Option<u64> {
    let read = |path: &Path| fs::read_to_string(root.join(path)).unwrap_or_default();
    let total = |line: &str| line.strip_prefix("MemTotal:")?.split_whitespace().next()?.parse::<u64>().ok();
    let mut limits = Vec::from_iter(
        read(Path::new("proc/meminfo")).lines().find_map(total).map(|kibibytes| kibibytes * 1_024),
    );
    for line in read(Path::new("proc/self/cgroup")).lines() {
        let (mount, names, group): (_, &[&str], _) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => ("sys/fs/cgroup", &["memory.max", "memory.high"], group),
            [_, controllers, group] if controllers.split(',').any(|name| name == "memory") => {
                ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"], group)
            }
            _ => continue,
        };
        // The limit of any group above holds too. A container may see its own group as the top one.
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let limit =
                |name: &&str| read(&Path::new(mount).join(group).join(name)).trim().parse::<u64>().ok();
            limits.extend(names.iter().filter_map(limit));
        }
    }
    limits.into_iter().min()
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn memory_with(files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in
            [("proc/meminfo", "MemTotal:       16777216 kB\nMemFree: 1 kB\n")].iter().chain(files)
        {
            fs::create_dir_all(root.path().join(name).parent().unwrap()).unwrap();
            fs::write(root.path().join(name), text).unwrap();
        }
        memory_bytes(root.path())
    }

    #[test]
    fn memory_is_the_least_limit_of_the_machine_and_of_all_groups() {
        let (service, docker) = (
            ("proc/self/cgroup", "0::/system.slice/sheaf.service\n"),
            ("proc/self/cgroup", "4:memory:/docker/1f\n0::/\n"),
        );
        let own = |text| ("sys/fs/cgroup/system.slice/sheaf.service/memory.max", text);
        assert_eq!(memory_with(&[service, own("max\n")]), Some(16 * GIB));
        assert_eq!(memory_with(&[service, own("4294967296\n")]), Some(4 * GIB));
        assert_eq!(
            memory_with(&[
                service,
                own("4294967296\n"),
                ("sys/fs/cgroup/system.slice/memory.high", "1073741824\n")
            ]),
            Some(GIB)
        );
        assert_eq!(
            memory_with(&[docker, ("sys/fs/cgroup/memory/memory.limit_in_bytes", "2147483648\n")]),
            Some(2 * GIB)
        );
        assert_eq!(
            memory_with(&[docker, ("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n")]),
            Some(16 * GIB)
        );
        assert_eq!(memory_bytes(Path::new("/no/such/root")), None);
    }

    #[test]
    fn a_small_container_gets_no_more_threads_on_a_large_machine() {
        let values = |cores, memory_bytes| Capacity { cores, memory_bytes, open_files: 1_024 }.values();
        assert_eq!(values(96, GIB / 2), values(2, GIB / 2));
        assert_eq!(values(96, 4 * GIB), values(16, 4 * GIB));
        assert_ne!(values(16, 4 * GIB), values(8, 4 * GIB));
    }

    #[test]
    fn the_manual_has_the_values_of_some_machines() {
        let machines =
            [(1, GIB / 2, 1_024), (2, 2 * GIB, 65_536), (8, 32 * GIB, 65_536), (32, 128 * GIB, 65_536)];
        let columns = machines
            .map(|(cores, memory_bytes, open_files)| Capacity { cores, memory_bytes, open_files }.values());
        let page =
            fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/thresholds.md"))
                .unwrap();
        for (row, (key, _)) in columns[0].iter().enumerate() {
            let cells = columns.each_ref().map(|column| column[row].1.as_str()).join(" | ");
            let line = page.lines().find(|line| line.starts_with(&format!("| `{key}` |")));
            assert!(line.is_some_and(|line| line.ends_with(&format!("| {cells} |"))), "{key}: {cells}");
        }
    }
}
