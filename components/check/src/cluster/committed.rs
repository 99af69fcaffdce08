//! The committed entries of a region, as far as they are known.

use std::collections::BTreeMap;

use types::{Index, LogPosition, Term};

use super::{
    invariant::{Finding, Invariant, ensure},
    trim,
};

/// The committed part of a region's log, as statuses have shown it. It is a *ghost*: no store holds it. No later
/// status may contradict it.
#[derive(Clone, Debug, Default)]
pub struct CommittedLog {
    /// For each index the committed position, and the lowest term in which it was seen committed.
    positions: BTreeMap<Index, (LogPosition, Term)>,
    /// For each term, the highest index that was seen committed in it, if that is higher than in all earlier terms.
    highest: BTreeMap<Term, Index>,
}

impl CommittedLog {
    /// Records that a peer in `term` knows this position as committed.
    pub(super) fn record(&mut self, position: LogPosition, term: Term) -> Result<(), Finding> {
        let (known, seen_in) = self.positions.entry(position.index).or_insert((position, term));
        ensure(*known == position, Invariant::CommittedStays, || {
            format!(
                "{} was committed as {}, and is seen committed as {}",
                position.index,
                show(*known),
                show(position)
            )
        })?;
        *seen_in = term.min(*seen_in);
        trim(&mut self.positions);
        if self.must_reach(term) < position.index {
            self.highest.insert(term, position.index);
            // A later term needs an element of its own only if its index is higher.
            while let Some((later, _)) =
                self.highest.range(term.next()..).next().filter(|(_, at)| **at <= position.index)
            {
                let later = *later;
                self.highest.remove(&later);
            }
            trim(&mut self.highest);
        }
        Ok(())
    }

    /// Returns the index that the log of a leader of `term` must reach. A leader has all entries that were committed in
    /// its term or before (Raft, 5.4.3), and the term of a peer is at least the one in which it learnt of a commit.
    #[must_use]
    pub fn must_reach(&self, term: Term) -> Index {
        self.highest.range(..=term).next_back().map_or(Index(0), |(_, index)| *index)
    }

    /// Returns the position that a leader of `term` must have at an index, if it is known.
    #[must_use]
    pub fn must_have(&self, index: Index, term: Term) -> Option<LogPosition> {
        self.positions.get(&index).filter(|(_, seen_in)| *seen_in <= term).map(|(position, _)| *position)
    }
}

pub(super) fn show(position: LogPosition) -> String {
    format!("{} of term {} with chain {}", position.index, position.term, position.chain)
}
