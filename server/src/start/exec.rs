//! The replacement of this process by one with the same arguments, and a further variable in its environment.

use std::{
    env,
    ffi::OsStr,
    fs, io,
    os::unix::{ffi::OsStrExt, process::CommandExt},
    path::PathBuf,
    process::Command,
    sync::Arc,
};

use signal_hook::consts::SIGPIPE;

use crate::config::Settings;

/// The milliseconds for which the allocator keeps free pages. It reads them only from the environment, as a process starts.
const PURGE_DELAY: &str = "MIMALLOC_PURGE_DELAY";

/// The least sizes of `memory_limit` and `block_cache_size` together at which a store can spare the memory for that delay: those
/// that it chooses in 4 GiB and in 1 GiB. `None` is the allocator's default, a second.
const PURGE_DELAYS: [(u64, Option<&str>); 3] = [
    // Longer than a busy store takes to fill the next memtable. Otherwise the kernel takes the pages of each flushed one back,
    // and has to clear them again.
    (1_536 << 20, Some("30000")),
    (384 << 20, None),
    // A store that catches up frees hundreds of mebibytes in a second.
    (0, Some("10")),
];

/// Starts the process anew with an allocator that fits the store's sizes, unless it has one. The caller must have read no pipe,
/// which cannot be read twice.
pub(crate) fn fit_allocator(settings: &Settings) {
    let bytes = settings.store.memory_limit_bytes + settings.engines.block_cache_bytes as u64;
    let delay = PURGE_DELAYS.into_iter().find(|(bytes_min, _)| bytes >= *bytes_min).and_then(|(_, it)| it);
    if let Some(delay) = delay.filter(|_| env::var_os(PURGE_DELAY).is_none()) {
        // A store that cannot do this still works.
        drop(with(PURGE_DELAY, delay));
    }
}

/// Replaces the process. Returns only if that fails.
pub(super) fn with(variable: &str, value: &str) -> io::Error {
    // An upgrade may have replaced the file of the program.
    let program = env::current_exe()
        .ok()
        .filter(|path| path.exists())
        .unwrap_or_else(|| PathBuf::from("/proc/self/exe"));
    // If the dynamic loader was called by name, it is the program, and only the kernel's list has its arguments.
    let line = fs::read("/proc/self/cmdline").unwrap_or_default();
    let listed = line.strip_suffix(&[0]).map(|line| line.split(|byte| *byte == 0).map(OsStr::from_bytes));
    let arguments: Vec<_> =
        listed.map_or_else(|| env::args_os().collect(), |it| it.map(Into::into).collect());
    let mut arguments = arguments.into_iter();
    let name = arguments.next().unwrap_or_default();
    let error = Command::new(program).arg0(name).args(arguments).env(variable, value).exec();
    // The attempt has made SIGPIPE fatal again, and each client that leaves may raise it.
    signal_hook::flag::register(SIGPIPE, Arc::default()).err().unwrap_or(error)
}
