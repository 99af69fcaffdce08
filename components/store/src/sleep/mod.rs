//! Sleep: the peers of a region without work send no heartbeats and do not tick, so that an idle region costs nothing
//! (docs/internals/life-of-a-sleep.md).
//!
//! The leader offers sleep, every other peer agrees, and then all of them sleep under the heartbeats of their stores.
//! `peer.rs` is one peer's part in this, `worker.rs` that of a raft worker, and `message/sleep.rs` has the messages
//! between stores.
//!
//! # The door
//!
//! Other rooms report events and ask questions. Only this room makes an offer, agrees to one, or sends a wake list.
//!
//! | caller | reports | asks |
//! | --- | --- | --- |
//! | a peer, to its [`Sleep`] | `note_request`, `note_leader`, `stay_awake` after a change of its role | `is_asleep`, `absent_stores` |
//! | a peer, of itself | | `has_work`, `sleep_deadline` |
//! | a raft worker, to its [`Sleepers`] | `settle` for each touched peer, `remove` for one that ends | `deadline`, `is_premature`, `health_of`, `has_full_store` |
//! | a raft worker, with its mail | `on_sleep`, `on_store_health`, `list_sleepers` | |
//! | a raft worker, in each round | `settle_sleep`, which sends all offers and wake requests together | [`AwakeTimes::among`] |

mod peer;
mod worker;

pub(crate) use self::{
    peer::{AwakeTimes, Sleep},
    worker::Sleepers,
};
