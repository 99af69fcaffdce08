//! The list of invariants, and the report of a violation.

use std::fmt;

use types::{Instant, RegionId};

/// The invariants of a cluster, as far as its status can show them.
///
/// The numbers are those of decision 0027. Other modules check the missing ones. [`crate::history`] checks
/// linearizability (I6), the survival of acknowledged writes (I7), and that reads see them (I13). Single answers (I8),
/// sessions (I14), and placement that comes to rest (I19) show in clients' answers and in the progress of operations,
/// not in a status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    /// I1: each term of a region has at most one leader.
    OneLeader,
    /// I2: if two logs of a region agree in index and term of an entry, they agree in all entries before it.
    LogMatching,
    /// I3: a committed entry stays committed, and every later leader has it.
    CommittedStays,
    /// I4: peers that have applied the same index hold the same data.
    SameData,
    /// I5: a committed entry is durable on a quorum of every configuration in force.
    DurableQuorum,
    /// I9: the regions of a store do not overlap. In a settled cluster they cover all keys.
    Tiling,
    /// I10: the descriptor of a peer never becomes older, and equal epochs mean equal descriptors.
    Epochs,
    /// I11: a destroyed peer does not return, and no region has two peers on one store.
    NoReturn,
    /// I12: while a peer holds a lease, no other peer does, and no other peer leads a later term.
    OneLease,
    /// I15: terms, votes, and the commit and applied indexes never go back.
    NoStepBack,
    /// I16: log and data fit together. The log holds all entries after the last durably applied one, and reaches the
    /// commit index.
    LogAndData,
    /// I17: the reserved bytes stay within their limit.
    Budget,
    /// I18: in a settled cluster each region has a leader, and each peer has all of its data.
    Served,
    /// I20: a peer with corrupt data does not lead.
    Quarantine,
}

/// A broken invariant.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{at}: {invariant}{}: {message}", OfRegion(*region_id))]
pub struct Violation {
    pub invariant: Invariant,
    /// The region, if the violation concerns a single one.
    pub region_id: Option<RegionId>,
    /// The time of the status.
    pub at: Instant,
    /// A description of the violation.
    pub message: String,
}

/// The result of a broken rule: the invariant and a description.
pub(super) type Finding = (Invariant, String);

impl Invariant {
    /// Returns the invariant's number in the project's list.
    #[must_use]
    pub fn number(self) -> u8 {
        match self {
            Invariant::OneLeader => 1,
            Invariant::LogMatching => 2,
            Invariant::CommittedStays => 3,
            Invariant::SameData => 4,
            Invariant::DurableQuorum => 5,
            Invariant::Tiling => 9,
            Invariant::Epochs => 10,
            Invariant::NoReturn => 11,
            Invariant::OneLease => 12,
            Invariant::NoStepBack => 15,
            Invariant::LogAndData => 16,
            Invariant::Budget => 17,
            Invariant::Served => 18,
            Invariant::Quarantine => 20,
        }
    }
}

impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "I{} {self:?}", self.number())
    }
}

struct OfRegion(Option<RegionId>);

impl fmt::Display for OfRegion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.map_or(Ok(()), |region_id| write!(f, ", region {region_id}"))
    }
}

/// Returns a finding unless the condition holds.
pub(super) fn ensure(
    is_right: bool,
    invariant: Invariant,
    message: impl FnOnce() -> String,
) -> Result<(), Finding> {
    if is_right { Ok(()) } else { Err((invariant, message())) }
}
