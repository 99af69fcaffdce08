//! The reasons for which a store should lead nothing now.

use crate::RegionId;

/// A reason for which a store should lead nothing now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Reason {
    /// It is being stopped.
    Stopping = 1,
    /// Its wall clock differs from those of a majority of stores.
    ClockOff = 1 << 1,
    /// Its disk has no room for further writes.
    DiskFull = 1 << 2,
    /// An apply worker has not ended a round for long: the data engine stalls.
    ApplyStuck = 1 << 3,
    /// The log writer has not ended a write for long: the disk hangs.
    LogStuck = 1 << 4,
    /// An operator has asked for it.
    Resigned = 1 << 5,
    /// It has a corrupt peer.
    Corrupt = 1 << 6,
    /// Its fsyncs take much longer than those of the other stores.
    Slow = 1 << 7,
    /// A thread has not ended a read for long: the disk hangs.
    ReadStuck = 1 << 8,
    /// Appends do not pass between it and most other stores, although heartbeats do.
    LinksStuck = 1 << 9,
    /// Its round trips take much longer than those of the other stores.
    SlowLinks = 1 << 10,
    /// It has failed repeatedly, and its pause has not ended.
    Flapping = 1 << 11,
    /// It does not reach placement, without whose timestamps it serves no transactions.
    NoTimestamps = 1 << 12,
}

/// The reasons for which a store should lead nothing now. Without any, it is fit to lead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unfitness(u32);

impl Reason {
    /// Every reason.
    pub const ALL: [Reason; 13] = [
        Reason::Stopping,
        Reason::ClockOff,
        Reason::DiskFull,
        Reason::ApplyStuck,
        Reason::LogStuck,
        Reason::Resigned,
        Reason::Corrupt,
        Reason::Slow,
        Reason::ReadStuck,
        Reason::LinksStuck,
        Reason::SlowLinks,
        Reason::Flapping,
        Reason::NoTimestamps,
    ];

    /// Returns the label of its metric.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Reason::Stopping => "stopping",
            Reason::ClockOff => "clock_off",
            Reason::DiskFull => "disk_full",
            Reason::ApplyStuck => "apply_stuck",
            Reason::LogStuck => "log_stuck",
            Reason::Resigned => "resigned",
            Reason::Corrupt => "damaged",
            Reason::Slow => "slow",
            Reason::ReadStuck => "read_stuck",
            Reason::LinksStuck => "links_stuck",
            Reason::SlowLinks => "slow_links",
            Reason::Flapping => "flapping",
            Reason::NoTimestamps => "no_timestamps",
        }
    }

    /// Returns the reason with this name; `None` for one of a later version.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Reason> {
        Reason::ALL.into_iter().find(|reason| reason.name() == name)
    }

    /// Returns whether the store follows as well as any other, so that its replicas count.
    #[must_use]
    pub fn is_harmless(self) -> bool {
        Fault::of(self).is_none()
    }

    /// Returns the same for a name. A reason of a later version is not known to be harmless.
    #[must_use]
    pub fn is_harmless_name(name: &str) -> bool {
        Reason::from_name(name).is_some_and(Reason::is_harmless)
    }

    /// Returns the fault, and the remedy for the operator.
    #[must_use]
    pub fn advice(self) -> &'static str {
        match self {
            Reason::Stopping => "it is being stopped",
            Reason::ClockOff => {
                "its wall clock differs from those of most stores: check the time synchronisation of this machine"
            }
            Reason::DiskFull => "its disk is full: free up space on the device of the data directory",
            Reason::ApplyStuck => {
                "writes of its data engine hang: look at the disk's load and at compactions"
            }
            Reason::LogStuck => "its disk hangs on a write of the Raft log: check the device",
            Reason::Resigned => "an operator has drained its leaders",
            Reason::Corrupt => "its data is corrupt: check the device",
            Reason::Slow => "its disk is slow: check the device",
            Reason::ReadStuck => "its disk reads hang: check the device",
            Reason::LinksStuck => "its links carry heartbeats and no entries: check its network, and the MTU",
            Reason::SlowLinks => {
                "its links are slow: check its network, or set leader_zones if it is far away"
            }
            Reason::Flapping => "it has failed repeatedly: check its network, and its log for crashes",
            Reason::NoTimestamps => "it gets no timestamps: check its link to the placement leader",
        }
    }
}

impl Unfitness {
    /// Restores the reasons from [`Unfitness::bits`]. It keeps the reasons of later versions, which count as well.
    #[must_use]
    pub fn from_bits(bits: u32) -> Unfitness {
        Unfitness(bits)
    }

    /// Returns one bit for each reason.
    #[must_use]
    pub fn bits(self) -> u32 {
        self.0
    }

    /// Returns whether there is no reason.
    #[must_use]
    pub fn is_fit(self) -> bool {
        self.0 == 0
    }

    /// Returns whether this is one of the reasons.
    #[must_use]
    pub fn has(self, reason: Reason) -> bool {
        self.0 & reason as u32 != 0
    }

    /// Adds a reason if `is_given`.
    #[must_use]
    pub fn and(self, reason: Reason, is_given: bool) -> Unfitness {
        Unfitness(self.0 | if is_given { reason as u32 } else { 0 })
    }
}

/// The state of a store whose replicas do not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// It serves, but not for long.
    Leaving,
    /// It takes the writes of the placement group only.
    Full,
    /// It finishes no write.
    Stuck,
    /// It takes writes, and cannot read all of its data.
    Corrupt,
    /// It takes writes, and finishes no read of its disk.
    ReadsStuck,
    /// Its entries do not reach most stores, or theirs do not reach it.
    CutOff,
}

impl Fault {
    /// Returns the faults behind the reasons for which a store leads nothing.
    pub fn all(unfitness: Unfitness) -> impl Iterator<Item = Fault> {
        Reason::ALL.into_iter().filter(move |reason| unfitness.has(*reason)).filter_map(Fault::of)
    }

    fn of(reason: Reason) -> Option<Fault> {
        match reason {
            // The store follows as well as any other, and leads if no other one can.
            Reason::ClockOff
            | Reason::Resigned
            | Reason::Slow
            | Reason::SlowLinks
            | Reason::Flapping
            | Reason::NoTimestamps => None,
            Reason::Stopping => Some(Fault::Leaving),
            Reason::DiskFull => Some(Fault::Full),
            Reason::ApplyStuck | Reason::LogStuck => Some(Fault::Stuck),
            Reason::Corrupt => Some(Fault::Corrupt),
            Reason::ReadStuck => Some(Fault::ReadsStuck),
            Reason::LinksStuck => Some(Fault::CutOff),
        }
    }

    /// Returns whether the store takes no write of a region.
    #[must_use]
    pub fn stops_writes(self, region_id: RegionId) -> bool {
        match self {
            // A store that is cut off may still have the links that the region needs: ask `Links`.
            Fault::Leaving | Fault::Corrupt | Fault::ReadsStuck | Fault::CutOff => false,
            Fault::Full => region_id != RegionId::PLACEMENT,
            Fault::Stuck => true,
        }
    }
}
