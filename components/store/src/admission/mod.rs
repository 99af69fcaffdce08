//! Admission: which requests may wait in this store, for how long, and with how much memory.

pub(crate) mod ledger;
pub(crate) mod read_queue;
pub(crate) mod waiting;
pub(crate) mod write_queue;
