//! The engine snapshot of a round, and the states of the regions that it shows.
//!
//! Taking a snapshot for each read would cost too much, so the reads of a round share one. It may be ahead of the views,
//! because appliers write before they publish. A token must cover all that its answer shows, so its position comes from the
//! snapshot itself unless the region has nothing left to apply.

use std::sync::Arc;

use engine::KvSnapshot;
use types::{Index, LogPosition, Region, RegionId, Token};

use crate::disk::codec::ApplyState;

/// An engine snapshot that serves all reads of a round.
pub(super) struct RoundSnapshot<'a> {
    pub(super) snapshot: &'a Arc<dyn KvSnapshot>,
    pub(super) without_waiting: Box<dyn KvSnapshot + 'a>,
    /// The region whose position was read last, since most reads of a round are of few regions.
    last: Option<(RegionId, LogPosition)>,
}

impl<'a> RoundSnapshot<'a> {
    pub(super) fn new(snapshot: &'a Arc<dyn KvSnapshot>) -> RoundSnapshot<'a> {
        RoundSnapshot { snapshot, without_waiting: snapshot.without_waiting(), last: None }
    }

    /// Returns the state of a region that the snapshot shows. The indexes are those of the region's view after the
    /// snapshot was taken. `None`: it cannot be read, and the client must not rely on it.
    pub(super) fn token(
        &mut self,
        region: &Region,
        applied: LogPosition,
        commit_index: Index,
    ) -> Option<Token> {
        // An entry is published as committed before it is applied, and as applied afterwards. So if the two indexes are
        // equal, the snapshot shows nothing behind them.
        if applied.index >= commit_index {
            return Some(Token::new(region, applied));
        }
        if let Some((_, position)) = self.last.filter(|(region_id, _)| *region_id == region.id) {
            return Some(Token::new(region, position));
        }
        let row = ApplyState::read(region.id, |key| self.snapshot.get(key));
        let position = row.ok()??.position;
        self.last = Some((region.id, position));
        Some(Token::new(region, position))
    }
}
