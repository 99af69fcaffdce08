//! The reasons for which this store should lead nothing now.
//!
//! The liveness worker judges it. An unfit store hands its leaderships to fit stores that answer, and waits longer than
//! others before it campaigns. It tells the other stores with every heartbeat, and placement with every report, so that
//! none of them gives it a leadership. If no other store can lead a region, the unfit one goes on.

use crate::limits::{NOT_PREFERRED_PRIORITY, PREFERRED_PRIORITY, UNFIT_PRIORITY};

/// A reason for which a store should lead nothing now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub enum Reason {
    /// It is being stopped.
    Stopping = 1,
    /// Its wall clock differs from those of a majority of stores.
    ClockOff = 1 << 1,
    /// Its disk has no more room than the reserve.
    DiskFull = 1 << 2,
    /// An apply worker has not ended a round for long: the data engine stalls.
    ApplyStuck = 1 << 3,
    /// The log writer has not ended a write for long: the disk hangs.
    LogStuck = 1 << 4,
    /// An operator has asked for it.
    Resigned = 1 << 5,
    /// It has a damaged peer.
    Damaged = 1 << 6,
    /// Its fsyncs take much longer than those of the other stores.
    Slow = 1 << 7,
}

/// The reasons for which a store should lead nothing now. Without any, it is fit to lead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unfitness(u32);

impl Reason {
    /// Every reason.
    pub const ALL: [Reason; 8] = [
        Reason::Stopping,
        Reason::ClockOff,
        Reason::DiskFull,
        Reason::ApplyStuck,
        Reason::LogStuck,
        Reason::Resigned,
        Reason::Damaged,
        Reason::Slow,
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
            Reason::Damaged => "damaged",
            Reason::Slow => "slow",
        }
    }

    /// Returns the fault, and the remedy for the operator.
    pub(crate) fn advice(self) -> &'static str {
        match self {
            Reason::Stopping => "it is being stopped",
            Reason::ClockOff => {
                "its wall clock differs from those of most stores: check the time synchronisation of this machine"
            }
            Reason::DiskFull => "its disk is full: make room on the device of the data directory",
            Reason::ApplyStuck => {
                "its data engine does not finish a write: look at the disk's load and at compactions"
            }
            Reason::LogStuck => "its disk does not finish a write of the log: check the device",
            Reason::Resigned => "an operator has drained its leaders",
            Reason::Damaged => "its data is damaged: check the device",
            Reason::Slow => "its disk is slow: check the device",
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
    pub(crate) fn and(self, reason: Reason, is_given: bool) -> Unfitness {
        Unfitness(self.0 | if is_given { reason as u32 } else { 0 })
    }
}

/// The place in which the cluster's settings want leaders, as one store sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LeaderPreference {
    #[default]
    Anywhere,
    /// This store's zone should lead.
    Here,
    /// Other zones should lead.
    Elsewhere,
}

impl LeaderPreference {
    /// Returns the priority of a store's peers in elections.
    pub(crate) fn priority(self, unfitness: Unfitness) -> i32 {
        match self {
            _ if !unfitness.is_fit() => UNFIT_PRIORITY,
            LeaderPreference::Anywhere => 0,
            LeaderPreference::Here => PREFERRED_PRIORITY,
            LeaderPreference::Elsewhere => NOT_PREFERRED_PRIORITY,
        }
    }
}
