//! The kinds of balancing, each of which operators can switch off.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Balance {
    /// Stores get their shares of the peers.
    Replicas,
    /// Shares follow the sizes of disks and regions, and peers leave a disk that runs out of room.
    Space,
    /// Stores lead equally many regions.
    Leaders,
    /// Busy leaders and peers leave an overloaded store.
    Load,
    /// A region that alone overloads a store is split.
    Splits,
    /// A store with a slow disk hands over its leaderships.
    Speed,
}

/// The kinds that are switched on. By default all are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Balancing {
    stopped_bits: u8,
}

impl Balance {
    pub const ALL: [Balance; 6] =
        [Balance::Replicas, Balance::Space, Balance::Leaders, Balance::Load, Balance::Splits, Balance::Speed];

    /// Returns the name on disk, on the wire and on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Balance::Replicas => "copies",
            Balance::Space => "space",
            Balance::Leaders => "leaders",
            Balance::Load => "load",
            Balance::Splits => "splits",
            Balance::Speed => "speed",
        }
    }

    #[must_use]
    pub fn named(name: &str) -> Option<Balance> {
        Balance::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

impl Balancing {
    /// Returns the kinds for which `is_on` holds.
    pub fn of(is_on: impl Fn(Balance) -> bool) -> Balancing {
        let stopped = Balance::ALL.into_iter().filter(|kind| !is_on(*kind));
        Balancing { stopped_bits: stopped.map(|kind| 1 << kind as u8).sum() }
    }

    #[must_use]
    pub fn has(self, kind: Balance) -> bool {
        self.stopped_bits & (1 << kind as u8) == 0
    }

    /// Returns the names of the kinds that are on, or of those that are off.
    pub fn names(self, is_on: bool) -> impl Iterator<Item = &'static str> {
        Balance::ALL.into_iter().filter(move |kind| self.has(*kind) == is_on).map(Balance::name)
    }
}
