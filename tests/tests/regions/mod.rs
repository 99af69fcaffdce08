//! Real stores whose regions move under load, while other stores are killed, paused and cut off, and answers are lost.

mod addresses;
mod blow;
mod copies;
mod faults;
mod hot;
mod large;
mod late_disks;
mod links;
mod merges;
pub(crate) mod moves;
mod pins;
mod recovery;
mod repair;
mod scans;
mod sessions;
mod splits;
mod status;
mod trash;
mod zones;
