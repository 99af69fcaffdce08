//! Pins: the orders of operators that placement does not undo by choice.

use std::{fmt, time::Duration};

use crate::{PeerIdentity, PeerRole, StoreId, WallTime};

/// An order that holds for a region. A region has at most one of each kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pin {
    pub kind: PinKind,
    /// The store that should lead; `None` for the other kinds.
    pub store_id: Option<StoreId>,
    /// `None`: until an operator releases it.
    pub until: Option<WallTime>,
    pub author: String,
    /// The stores of the pinned replicas, while the region has further voters. Else it is empty.
    pub original_stores: Vec<StoreId>,
}

/// The subject of a pin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PinKind {
    /// A region goes on beginning at this region's first key.
    Split,
    /// The replicas stay on their stores.
    Replicas,
    /// One store keeps its replica, and leads whenever it can.
    Leader,
}

/// The time for which an order holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PinTime {
    /// [`PinTime::USUAL`], as far as the cluster allows. The operator has named no time.
    Default,
    /// Zero leaves no pin.
    For(Duration),
    UntilReleased,
}

impl Pin {
    #[must_use]
    pub fn has_expired(&self, now: WallTime) -> bool {
        self.until.is_some_and(|until| until <= now)
    }

    /// Returns the fields in which two pins agree if they have the same effect.
    #[must_use]
    pub fn terms(&self) -> (PinKind, Option<StoreId>, Option<WallTime>) {
        (self.kind, self.store_id, self.until)
    }

    /// Returns whether balancing must leave the region's replica on this store, if it has one there.
    #[must_use]
    pub fn holds_replica_on(&self, id: StoreId) -> bool {
        self.kind == PinKind::Replicas || self.store_id == Some(id)
    }

    /// Returns false if it names a store on which none of these peers votes.
    #[must_use]
    pub fn fits(&self, peers: &[PeerIdentity]) -> bool {
        self.store_id
            .is_none_or(|id| peers.iter().any(|peer| peer.store_id == id && peer.role != PeerRole::Learner))
    }

    /// Follows a change of the region's peers. A pin of replicas remembers its stores while the region has more voters, so
    /// that the added ones go first. Once the number is as it was, the pin holds the voters that the region then has.
    pub fn follow(&mut self, old: &[PeerIdentity], new: &[PeerIdentity]) {
        let is_voter = |peer: &&PeerIdentity| peer.role != PeerRole::Learner;
        if self.kind == PinKind::Replicas && self.original_stores.is_empty() {
            self.original_stores = old.iter().filter(is_voter).map(|peer| peer.store_id).collect();
        }
        if new.iter().filter(is_voter).count() <= self.original_stores.len() {
            self.original_stores.clear();
        }
    }

    /// Returns whether one region can keep all pins of two neighbours.
    pub fn allow_merge<'a>(
        left: impl IntoIterator<Item = &'a Pin>,
        right: impl IntoIterator<Item = &'a Pin>,
    ) -> bool {
        left.into_iter()
            .filter(|pin| pin.kind != PinKind::Split)
            .map(Pin::terms)
            .eq(right.into_iter().map(Pin::terms))
    }
}

impl PinKind {
    pub const ALL: [PinKind; 3] = [PinKind::Split, PinKind::Replicas, PinKind::Leader];

    /// Returns the name in JSON. Messages use `Display`.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            PinKind::Split => "split",
            PinKind::Replicas => "copies",
            PinKind::Leader => "leader",
        }
    }
}

impl fmt::Display for PinKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == PinKind::Replicas { "replicas" } else { self.name() })
    }
}

impl PinTime {
    /// Long enough for a measurement or a maintenance, and short enough that a forgotten order does no harm.
    pub const USUAL: Duration = Duration::from_hours(1);

    pub const NONE: PinTime = PinTime::For(Duration::ZERO);

    /// Returns whether the operator has asked for a pin, and so gets either the pin or a refusal.
    #[must_use]
    pub fn is_demanded(self) -> bool {
        ![PinTime::Default, PinTime::NONE].contains(&self)
    }

    /// Returns the length; `None`: until it is released.
    #[must_use]
    pub fn length(self) -> Option<Duration> {
        match self {
            PinTime::Default => Some(PinTime::USUAL),
            PinTime::For(time) => Some(time),
            PinTime::UntilReleased => None,
        }
    }
}
