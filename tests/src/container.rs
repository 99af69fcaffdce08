//! Stores with a memory limit, on a machine that seems to have many cores.

use std::{fs, path::PathBuf};

use anyhow::Result;
use tempfile::TempDir;

use crate::{Options, power::compile};

/// The surroundings of each store of a cluster. It must outlive them.
pub struct Container {
    folder: TempDir,
    memory_bytes: u64,
    /// A control group below that of the test, in which each store gets its own. `None`: the machine allows none, and only
    /// `/proc/meminfo` shows the limit.
    group: Option<PathBuf>,
}

impl Container {
    pub fn new(memory_bytes: u64, cores: u32) -> Result<Container> {
        let folder = tempfile::tempdir()?;
        compile(
            "cores.c",
            &folder.path().join("cores.so"),
            &["-shared", "-fPIC", &format!("-DCORES={cores}")],
        )?;
        fs::write(folder.path().join("meminfo"), format!("MemTotal: {} kB\n", memory_bytes >> 10))?;
        let groups = fs::read_to_string("/proc/self/cgroup")?;
        let own = groups.lines().find_map(|line| line.split_once(":memory:")).map(|(_, own)| own);
        let group = own.zip(folder.path().file_name());
        let group = group.map(|(own, name)| PathBuf::from(format!("/sys/fs/cgroup/memory{own}")).join(name));
        Ok(Container { group: group.filter(|group| fs::create_dir(group).is_ok()), folder, memory_bytes })
    }

    #[must_use]
    pub fn options(&self) -> Options {
        let (folder, limit) = (self.folder.path().display(), self.memory_bytes);
        let preload = format!(r#"LD_PRELOAD={folder}/cores.so exec "$@""#);
        let script = match &self.group {
            Some(group) => format!(
                r#"own={}/${{DATA_DIR##*/}}; mkdir -p "$own"; echo {limit} >"$own/memory.limit_in_bytes"; echo $$ >"$own/cgroup.procs"; {preload}"#,
                group.display()
            ),
            None => format!(
                r#"exec unshare -rm sh -ec 'mount --bind {folder}/meminfo /proc/meminfo; {preload}' sh "$@""#
            ),
        };
        Options { launcher: ["sh", "-ec", &script, "sh"].map(str::to_owned).into(), ..Options::default() }
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        let Some(group) = &self.group else { return };
        fs::read_dir(group).into_iter().flatten().flatten().for_each(|own| drop(fs::remove_dir(own.path())));
        drop(fs::remove_dir(group));
    }
}
