//! The messages about support between stores (decision 0023).

use std::num::NonZeroU64;

use types::{Instant, PeerId, RegionId, Term, WallTime};

/// The name of an unbroken time in which one store supports one run of another. It never returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SupportEpoch(pub NonZeroU64);

/// The part of a store heartbeat that asks for support.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SupportRequest {
    /// A random number of the sender's run: an older copy of a directory repeats incarnations.
    pub run: u64,
    /// On the sender's clock.
    pub sent_at: Instant,
}

/// A worker's question for the epoch in which another store supports this one now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Question {
    /// A random number of the sender's run, because an answer may arrive after a restart.
    pub run: u64,
    /// The worker that gets the answer.
    pub asker: u64,
    /// Counts that worker's questions.
    pub number: u64,
}

/// The answer to a [`Question`]. Without an epoch, the sender gives no support.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Confirmation {
    pub question: Question,
    pub epoch: Option<SupportEpoch>,
    /// The sender's time, if the question asks for it and the sender does not doubt it.
    pub time: Option<WallTime>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SupportMessage {
    /// The answer to a store heartbeat. Without an epoch, the sender gives no support. It has waited for `held_micros`,
    /// to leave with a heartbeat.
    Answer {
        request: SupportRequest,
        epoch: Option<SupportEpoch>,
        held_micros: u32,
    },
    /// One step of the release of these followers.
    Release(ReleaseStep, Vec<Follower>),
    Question(Question),
    Confirmation(Confirmation),
}

/// The steps by which a follower stops fortifying a leader whose store lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReleaseStep {
    /// The follower asks whether it is still led. It gets a heartbeat, or the next step.
    Asked,
    /// The leader's store relies on the follower no more. It repeats this until the next step.
    Granted,
    Acknowledged,
}

/// A peer in one term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Follower {
    pub region_id: RegionId,
    pub peer_id: PeerId,
    pub term: Term,
}

impl SupportEpoch {
    /// Returns the epoch with this number in a run of the supporting store.
    pub(crate) fn new(run: u64, number: u64) -> SupportEpoch {
        SupportEpoch(NonZeroU64::MIN.saturating_add(run / 2).saturating_add(number))
    }
}
