//! The repair of regions with damaged copies.
//!
//! - Beside a majority that counts, a peer in quarantine is removed. Then the region gets a new voter, which may be on the same
//!   store.
//! - Without that majority the region needs the votes of its damaged peers. So a new voter comes first if a store is left for it,
//!   and they go one at a time.

use types::{Goal, PeerId, Region};

use super::{
    Change, ClusterView,
    repair::{candidates, next_voter, voters_of},
};

/// Returns the next step of a region with a peer that may go.
pub(super) fn heal(region: &Region, troubled: [&[PeerId]; 2], view: &ClusterView<'_>) -> Option<Change> {
    let copies = view.copies(region, troubled);
    let removable = region.peers.iter().filter(|peer| view.damaged.get(&peer.id) == Some(&true));
    let leaving =
        removable.min_by_key(|peer| ((copies.facts)(peer).is_heard, (copies.facts)(peer).is_current))?;
    let (mut voters, candidates) = (voters_of(region), candidates(region, view));
    let is_needed = voters.contains(&leaving.store_id) && !copies.can_spare(|id| id == leaving.store_id);
    let goal = if is_needed && !candidates.is_empty() {
        if voters.len() >= view.voter_count {
            voters.retain(|id| *id != leaving.store_id);
        }
        voters.push(next_voter(&voters, voters.len() + 1, &candidates, view)?);
        Goal::on_stores(region, &voters, &view.staying_learners(region, &voters))
    } else {
        Goal::Peers(region.peers.iter().filter(|peer| *peer != leaving).copied().collect())
    };
    copies.check_change(goal.peers()).ok()?;
    let sound = match copies.count() {
        1 => "one replica is".to_owned(),
        count => format!("{count} replicas are"),
    };
    Some(Change::new(
        region,
        goal,
        format!("its replica on store {} is corrupt, and {sound} healthy", leaving.store_id),
    ))
}
