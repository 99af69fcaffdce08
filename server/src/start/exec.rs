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

use crate::config::Capacity;

/// The milliseconds for which the allocator keeps free pages. It reads them only from the environment, as a process starts.
const PURGE_DELAY: &str = "MIMALLOC_PURGE_DELAY";

/// Longer than a busy store takes to fill the next memtable. With the default of a second, the kernel takes the pages of each
/// flushed memtable back, and has to clear them again.
const PURGE_DELAY_MS: &str = "30000";

/// The least memory of a machine or container that has room for the kept pages.
const KEEPING_MEMORY_BYTES_MIN: u64 = 4 << 30;

/// Starts the process anew with an allocator that keeps free pages, unless it has one or memory is scarce. The caller must not have
/// read any input, because a pipe cannot be read twice.
pub(crate) fn keep_free_pages() {
    if env::var_os(PURGE_DELAY).is_none() && Capacity::find().memory_bytes >= KEEPING_MEMORY_BYTES_MIN {
        // A store that cannot do this is only slower.
        drop(with(PURGE_DELAY, PURGE_DELAY_MS));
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
