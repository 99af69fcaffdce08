//! Everything that placement decides, without a store, a clock, a thread or unseeded randomness. The folders group the code
//! by where it runs. Each imports only from those above it, and from `limits`.
//!
//! | folder | runs | contents |
//! | --- | --- | --- |
//! | `api` | everywhere | calls, answers, and the messages between stores |
//! | `state` | mostly on the placement leader | the rows, and the directory, registry, ids and timestamps built on them |
//! | `codec` | on every store | the bytes of messages and rows |
//! | `drivers` | in a caller | procedures of several calls, such as bootstrap and recovery |
//! | `agent` | on every store | forwards calls, caches routes, reports, and splits regions |
//! | `scheduler` | on the placement leader | a function from a view of the cluster to goals for regions |
//! | `leader` | on the placement leader | answers calls, commits rows, and follows operations |

pub(crate) mod agent;
pub mod api;
pub(crate) mod codec;
mod drivers;
pub(crate) mod leader;
pub mod limits;
mod scheduler;
pub(crate) mod state;

pub use self::{
    api::{need, operation, problems, request},
    drivers::{bootstrapping, contact, division, recovery, scattering},
};

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
