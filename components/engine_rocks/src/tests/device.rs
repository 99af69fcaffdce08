//! A small file system in memory. It needs `unshare`, and root or user namespaces.

use std::{
    fs::{self, File},
    io::Read,
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use rustix::fs::{FallocateFlags, fallocate};
use tempfile::TempDir;

use crate::{BlockCache, Options, folder};

pub(super) struct Device {
    /// The only process with the mount. It ends with its input, however the test ends.
    holder: Child,
    root: PathBuf,
    /// The mount point. For this process it is an ordinary folder, where RocksDB's own log has room.
    outside: TempDir,
}

impl Device {
    pub(super) fn new(size_bytes: u64) -> Device {
        let outside = tempfile::tempdir().unwrap();
        let users = (!rustix::process::getuid().is_root()).then_some("--map-root-user");
        let script = format!("mount -t tmpfs -o size={size_bytes} sheaf-test \"$0\" && echo && exec cat");
        let mut command = Command::new("unshare");
        command.args(users).args(["--mount", "sh", "-c", &script]).arg(outside.path());
        let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        holder.stdout.as_mut().unwrap().read_exact(&mut [0]).expect("this user may use `unshare`");
        Device {
            root: format!("/proc/{}/root{}", holder.id(), outside.path().display()).into(),
            holder,
            outside,
        }
    }

    /// Returns the folder for an engine.
    pub(super) fn path(&self) -> PathBuf {
        self.root.join("engine")
    }

    pub(super) fn options(&self, table_bytes: u64) -> Options {
        let variant = format!("db_log_dir={}", self.outside.path().display());
        Options { block_cache: BlockCache::new(1 << 20), table_bytes, variant, ..Options::default() }
    }

    /// Takes all space but this much, as another program would.
    pub(super) fn leave(&self, free_bytes: u64) {
        let file = File::create(self.root.join("filler")).unwrap();
        fallocate(&file, FallocateFlags::empty(), 0, folder::free_bytes(&self.root) - free_bytes).unwrap();
    }

    pub(super) fn make_room(&self) {
        File::create(self.root.join("filler")).unwrap();
    }

    /// Returns whether a write of the KV has failed for lack of space.
    pub(super) fn has_overflowed(&self) -> bool {
        let mut logs =
            fs::read_dir(&self.outside).unwrap().map(|file| fs::read(file.unwrap().path()).unwrap());
        logs.any(|log| String::from_utf8_lossy(&log).contains("No space left"))
    }

    /// Returns whether RocksDB's newest options file has all these lines.
    pub(super) fn has_options(&self, lines: &[&str]) -> bool {
        let names =
            fs::read_dir(self.path()).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
        let newest = names.filter(|name| name.starts_with("OPTIONS-") && !name.contains('.')).max().unwrap();
        let text = fs::read_to_string(self.path().join(newest)).unwrap_or_default();
        lines.iter().all(|wanted| text.lines().any(|line| line.trim() == *wanted))
    }
}

impl Drop for Device {
    fn drop(&mut self) {
        // The wait closes its input.
        drop(self.holder.wait());
    }
}
