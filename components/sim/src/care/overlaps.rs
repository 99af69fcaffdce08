//! The count of how often two features were active in one region at once: between the same two looks.

use std::{collections::BTreeMap, fmt};

/// A feature or a lasting fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Activity {
    /// A replica has a corrupt value, or is in quarantine.
    Corruption,
    Dispute,
    /// The disk of a replica is full.
    Full,
    /// The store of a replica has been down for seconds.
    Down,
    /// The store of a replica has started from an older directory.
    Image,
    /// The peers change.
    Replicas,
    Split,
    Merge,
    Backup,
    /// A transaction has a lock.
    Txn,
    Upgrade,
}

/// The counts, by pairs in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overlaps(BTreeMap<(Activity, Activity), u64>);

const ALL: [Activity; 11] = {
    use Activity::*;
    [Corruption, Dispute, Full, Down, Image, Replicas, Split, Merge, Backup, Txn, Upgrade]
};

/// No disputed region merges, and an upgrade waits while a store runs on an image.
const IMPOSSIBLE: [(Activity, Activity); 2] =
    [(Activity::Dispute, Activity::Merge), (Activity::Image, Activity::Upgrade)];

impl Overlaps {
    pub(super) fn count(&mut self, is_active: impl Fn(Activity) -> bool) {
        let active: Vec<_> = ALL.into_iter().filter(|it| is_active(*it)).collect();
        pairs(&active).for_each(|pair| *self.0.entry(pair).or_default() += 1);
    }

    pub(crate) fn add(&mut self, other: &Overlaps) {
        other.0.iter().for_each(|(pair, count)| *self.0.entry(*pair).or_default() += count);
    }

    /// Returns the possible pairs that never met.
    #[must_use]
    pub fn missing(&self) -> Vec<(Activity, Activity)> {
        pairs(&ALL).filter(|pair| !self.0.contains_key(pair) && !IMPOSSIBLE.contains(pair)).collect()
    }
}

fn pairs(items: &[Activity]) -> impl Iterator<Item = (Activity, Activity)> {
    items.iter().enumerate().flat_map(|(at, later)| items[..at].iter().map(|earlier| (*earlier, *later)))
}

impl fmt::Display for Overlaps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "at once ")?;
        ALL[..ALL.len() - 1].iter().try_for_each(|it| write!(f, "{:>8}", format!("{it:?}")))?;
        for pair in pairs(&ALL) {
            if pair.0 == ALL[0] {
                write!(f, "\n{:8}", format!("{:?}", pair.1))?;
            }
            match self.0.get(&pair) {
                None if IMPOSSIBLE.contains(&pair) => write!(f, "{:>8}", "-")?,
                count => write!(f, "{:8}", count.unwrap_or(&0))?,
            }
        }
        Ok(())
    }
}
