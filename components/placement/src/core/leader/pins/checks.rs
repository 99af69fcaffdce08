//! The refusal of pins that cannot be met, and of orders that would break a pin by mistake.

use types::{Goal, Pin, PinKind, PinTime, Region, RegionId};

use super::{Pins, may_pin, new_pin};
use crate::core::{
    api::{ChangeRequest, Error, RegionChange, Result, request::PinRegions},
    leader::cluster::Cluster,
    limits::SPLIT_KEYS_MAX,
    scheduler::breaks,
};

impl Pins {
    /// Checks an order against the pins without an end, unless it names a time, and then its own pin. Other pins give way to it.
    pub(crate) fn check_order(
        &self,
        cluster: &Cluster,
        request: &ChangeRequest,
        region: &Region,
        goal: &Goal,
    ) -> Result<()> {
        if let RegionChange::Merge(other_id) = request.change {
            return self.check_merged_pins(cluster, [request.region_id, other_id], request.pin);
        }
        let kind = if goal.leader().is_some() { PinKind::Leader } else { PinKind::Replicas };
        if request.pin == PinTime::Default
            && let Some(pin) = self.lasting_pins(region.id).find(|pin| breaks(goal, region, pin))
        {
            let (id, kind) = (region.id, pin.kind);
            return Err(Error::Invalid(format!(
                "region {id} has a pin of its {kind}: pass --pin to replace it, or release it with `sheaf region unpin {id} --only {kind}`"
            )));
        }
        let peers = if goal.peers().is_empty() { &region.peers } else { goal.peers() };
        let pin = new_pin(cluster, kind, goal.leader(), request.pin, "");
        check_pin(cluster, &Region { peers: peers.to_vec(), ..region.clone() }, &pin, request.pin)
    }

    fn check_merged_pins(&self, cluster: &Cluster, mut ids: [RegionId; 2], time: PinTime) -> Result<()> {
        ids.sort_by_key(|id| cluster.find_region(*id).map(|region| &region.range.start_key));
        let [left, right] = ids;
        let pair = cluster.find_region(left).zip(cluster.find_region(right));
        let may_meet = pair.is_some_and(|(left, right)| left.has_stores_of(right))
            || self.lasting_pins(right).next().is_none();
        if time.is_demanded() {
            Err(Error::Invalid("a merge cannot be pinned: a region that grows has to split".to_owned()))
        } else if may_meet && Pin::allow_merge(self.lasting_pins(left), self.lasting_pins(right)) {
            Ok(())
        } else {
            Err(Error::Invalid(format!(
                "pins keep regions {left} and {right} apart: release them with `sheaf region unpin`"
            )))
        }
    }

    fn lasting_pins(&self, id: RegionId) -> impl Iterator<Item = &Pin> {
        self.of(id).iter().filter(|pin| pin.until.is_none())
    }
}

/// Returns the time for which the result of an order is pinned. Replicas that placement must change again get no pin, because it
/// would hold placement's choice.
pub(crate) fn pin_time_of(
    cluster: &Cluster,
    request: &ChangeRequest,
    region: &Region,
    goal: &Goal,
) -> Option<PinTime> {
    let moved = Region { peers: goal.peers().to_vec(), ..region.clone() };
    let is_kept =
        || moved.peers.is_empty() || cluster.view_of_stores().obstacle_to_replicas(&moved).is_none();
    let has_pin = may_pin(region.id) && !matches!(request.change, RegionChange::Merge(_));
    has_pin.then(|| if is_kept() { request.pin } else { PinTime::NONE })
}

/// Returns the pins that a request asks for, unless one of them cannot be met.
pub(crate) fn pins_for(cluster: &Cluster, request: &PinRegions) -> Result<Vec<(RegionId, Pin)>> {
    if !(1..=SPLIT_KEYS_MAX).contains(&request.region_ids.len()) {
        return Err(Error::Invalid(format!("name from 1 to {SPLIT_KEYS_MAX} regions")));
    }
    let mut pins = Vec::new();
    for id in &request.region_ids {
        let region = cluster.find_region(*id).ok_or(Error::RegionNotFound(*id))?;
        for kind in
            PinKind::ALL.into_iter().filter(|kind| request.kinds.is_empty() || request.kinds.contains(kind))
        {
            let leader = cluster.reported.leader_store(region).filter(|_| kind == PinKind::Leader);
            let pin = new_pin(cluster, kind, leader, request.time, &request.author);
            if request.time != PinTime::NONE {
                check_steady(cluster, region, &pin)?;
                // The request has no other effect than its pins, so it demands them.
                check_pin(cluster, region, &pin, PinTime::UntilReleased)?;
            }
            pins.push((*id, pin));
        }
    }
    Ok(pins)
}

/// Refuses to pin what is changing.
fn check_steady(cluster: &Cluster, region: &Region, pin: &Pin) -> Result<()> {
    let is_merging =
        cluster.operations.find_by_region(region.id).is_some_and(|it| it.region_ids().count() > 1);
    if pin.kind != PinKind::Split || is_merging {
        cluster.check_free(region)?;
    }
    if pin.kind == PinKind::Leader && pin.store_id.is_none() {
        return Err(Error::Unready {
            region_id: region.id,
            reason: format!("region {} has no leader now", region.id),
        });
    }
    Ok(())
}

/// Refuses a demanded pin that placement would overrule at once.
fn check_pin(cluster: &Cluster, region: &Region, pin: &Pin, time: PinTime) -> Result<()> {
    let obstacle = match (pin.kind, pin.store_id) {
        _ if !time.is_demanded() => None,
        _ if !may_pin(region.id) => Some("balancing leaves the placement group alone".to_owned()),
        (PinKind::Replicas, _) => cluster.view_of_stores().obstacle_to_replicas(region),
        (PinKind::Leader, Some(id)) => cluster.view_of_stores().obstacle_to_leader(id),
        (PinKind::Split | PinKind::Leader, _) => None,
    };
    obstacle.map_or(Ok(()), |why| {
        Err(Error::Invalid(format!("the {} of region {} cannot be pinned: {why}", pin.kind, region.id)))
    })
}
