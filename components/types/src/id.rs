//! Identifiers and log coordinates. Each is a type of its own, so that no function takes two bare integers.

use std::fmt;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                self.0.fmt(f)
            }
        }
    };
}

number! {
    /// The id of a cluster, which `init` draws at random. It is never zero.
    ClusterId
}
number! {
    /// The id of a store, which is one process's set of peers. Ids begin at 1000 and are never reused; zero means
    /// "none".
    StoreId
}
number! {
    /// The id of a region, and of the Raft group of its peers. 1 is the placement group, and 2 the first region of the
    /// client keyspace; later ids come from leased blocks. Zero means "none".
    RegionId
}
number! {
    /// The id of one peer of one region. Ids are never reused, so that a peer that has lost its state cannot return
    /// under its old id. Zero means "none".
    PeerId
}
number! {
    /// The number of starts of a store. Of two runs of the same store, the later one has the higher incarnation.
    Incarnation
}
number! {
    /// A Raft term.
    Term
}
number! {
    /// A position in a Raft log. The first entry that can be appended to a log has index 2 (decision 0026).
    Index
}

impl ClusterId {
    /// Returns the peer id for a number that placement has given out.
    ///
    /// Some stock clients name no cluster in their requests, and the ids of stores and regions are alike in all young
    /// clusters. But each request names a peer. So peer ids carry 24 bits of the cluster's id, and a store of another
    /// cluster refuses the request.
    #[must_use]
    pub fn peer_id(self, number: u64) -> PeerId {
        PeerId(self.peer_base() + number)
    }

    /// Returns the number behind a peer id. The oldest stored peers have the number itself as their id.
    #[must_use]
    pub fn number_of(self, peer_id: PeerId) -> u64 {
        peer_id.0.checked_sub(self.peer_base()).unwrap_or(peer_id.0)
    }

    /// Returns whether a peer id lies too far from this cluster's ids to be one of them.
    #[must_use]
    pub fn is_foreign(self, peer_id: PeerId) -> bool {
        self.number_of(peer_id) > u64::from(u32::MAX)
    }

    /// Returns a number below 2^48, so that JavaScript reads peer ids exactly. Unless it is zero, it leaves the first 2^24 ids
    /// to such peers.
    fn peer_base(self) -> u64 {
        (self.0 >> 40) << 24
    }
}

impl RegionId {
    /// The placement group (decision 0021). It is no part of the client keyspace, is never split or merged, and is
    /// invisible to clients.
    pub const PLACEMENT: RegionId = RegionId(1);
    /// The first region of the client keyspace. `init` creates it with every key.
    pub const FIRST: RegionId = RegionId(2);
}

impl Term {
    /// The term of a truncation point that `init` or a split writes: every new log begins after (1, 1).
    pub const FIRST: Term = Term(1);

    /// Returns the next term.
    #[must_use]
    pub fn next(self) -> Term {
        Term(self.0 + 1)
    }
}

impl Index {
    /// The index of the truncation point that `init` or a split writes.
    pub const FIRST: Index = Index(1);

    /// Returns the next index.
    #[must_use]
    pub fn next(self) -> Index {
        Index(self.0 + 1)
    }

    /// Returns the previous index, or zero for zero.
    #[must_use]
    pub fn prev(self) -> Index {
        Index(self.0.saturating_sub(1))
    }

    /// Returns the number of entries in `(other, self]`, or zero if `other` is not lower.
    #[must_use]
    pub fn since(self, other: Index) -> u64 {
        self.0.saturating_sub(other.0)
    }
}

/// The refusal of a request that is meant for another cluster. The ids are numbers, or the texts of a header.
#[derive(Debug, thiserror::Error)]
#[error("the request is for cluster {meant}, this is cluster {own}")]
pub struct OtherCluster<T> {
    pub meant: T,
    pub own: T,
}
