//! Sleep by agreement, for clusters below version 3 (docs/internals/life-of-a-sleep.md). Later ones have [`crate::support`].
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
//! | a peer, to its [`Sleep`] | `note_request`, `note_leader`, `stay_awake` after a change of its role | `is_asleep`, `absent_stores`, `agreed_by` |
//! | a peer, of itself | `wake_if_led_on`, `end_sleep` | `sleep_deadline` |
//! | a raft worker, to its [`Sleepers`] | `settle` for each touched peer | `deadline` |
//! | a raft worker, with its mail | `on_sleep`, `on_sleepers_store` | |
//! | a raft worker, in each round | `settle_sleep`, which sends all offers and wake requests together | [`AwakeTimes::among`] |

mod peer;
mod worker;

pub(crate) use self::{
    peer::{AwakeTimes, Sleep},
    worker::Sleepers,
};
