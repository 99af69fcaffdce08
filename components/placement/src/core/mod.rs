//! Everything that placement decides, without store, clock, thread or chance that is not seeded.
//!
//! - `request`, `api`: the calls and their answers.
//! - `leader`: what happens where the placement group is led; `rows` are its truth, `registry`, `directory`, `learners`, `tso`,
//!   `ids` and `operation` the parts of it, `scheduler` what it decides, `need` which stores it must not retire.
//! - `bootstrapping`: where a cluster begins, and how a process without an identity joins one.
//! - `contact`: the stores to which a store says hello after its start, and the consequences of their answers.
//! - `division`, `scattering`: the calls of clients that split at many keys, and spread many regions.
//! - `recovery`: the plan and the steps by which regions go on without their majorities.
//! - `problems`: the state of a region, as operators are told it.
//! - `agent`: what happens on every store.
//! - `protocol`, `codec`: the messages between stores, and the bytes of messages and rows.

pub(crate) mod agent;
pub mod api;
pub(crate) mod bootstrap;
pub mod bootstrapping;
pub(crate) mod codec;
pub mod contact;
mod deadlocks;
mod directory;
pub mod division;
mod ids;
pub(crate) mod leader;
mod learners;
pub mod limits;
mod links;
pub mod need;
pub mod operation;
pub mod problems;
pub(crate) mod protocol;
pub mod recovery;
mod registry;
pub mod request;
pub(crate) mod rows;
pub mod scattering;
mod scheduler;
mod stand_in;
mod tso;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

#[deprecated = "use `bootstrapping`"]
pub mod founding {
    pub use super::bootstrapping::*;
    pub type Founding = Bootstrapping;
    pub type FoundingError = BootstrapError;
}

#[deprecated = "use `request`"]
pub mod ask {
    pub use super::request::{PlacementRequest as Ask, *};
    pub type Found = RouteAnswer;
}
