//! Admission: which requests may wait in this store, for how long, and with how much memory.
//!
//! [`policy`] has every rule about overload. The two queues hold requests, report facts about them to the policy, and do
//! what it answers. [`crate::ledger`] counts memory.

pub(crate) mod policy;
pub(crate) mod read_queue;
#[cfg(test)]
mod tests;
pub(crate) mod waiting;
pub(crate) mod write_queue;
