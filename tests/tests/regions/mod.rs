//! Changes of regions on real stores. The tests of `store`, placement's scripts and the simulator show their rules.

mod addresses;
mod hot;
mod large;
mod late_disks;
mod links;
mod merges;
pub(crate) mod moves;
mod pins;
mod recovery;
mod repair;
mod sessions;
mod splits;
mod trash;
