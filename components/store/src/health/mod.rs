//! Health: the decisions on which stores are alive, and on whether this one is fit to lead.
//!
//! An idle region sends nothing, so it cannot notice that its leader has died. Instead every pair of stores exchanges
//! heartbeats (decision 0020), and one actor, the liveness [`worker`], judges for all regions. It also watches this store's
//! threads, disk, links and clock. Other actors read its results in [`state`], and an unfit store [hands its
//! leaderships over](hand_over).
//!
//! A store that is silent is suspected. A suspicion starts elections, and never shortens a promise. So safety does not
//! depend on it (decision 0023).

pub(crate) mod hand_over;
pub(crate) mod state;
pub(crate) mod worker;
