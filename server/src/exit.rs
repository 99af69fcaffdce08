//! The end of a process that has opened engines.

use crate::spool;

/// Ends the process after its last lines, and without its exit handlers.
///
/// RocksDB registers destructors of its global state as exit handlers, while threads that this process cannot join (the
/// runtime's and RocksDB's) may still use that state. So an ordinary exit sometimes aborts or hangs. Without the
/// handlers nothing is lost, because all durable data is already synced.
pub(crate) fn at_once(code: u8) -> ! {
    spool::flush_all();
    signal_hook::low_level::exit(i32::from(code))
}
