//! One store's part in the cut of a backup: it holds the writes, takes a snapshot of its data, and reports its logs. The crate
//! `backup` runs the rounds over all stores, and has the proof. `handle/cut.rs` takes the steps.

mod hold;
pub(crate) mod snapshots;

pub(crate) use self::{hold::Hold, snapshots::BackupSnapshots};
