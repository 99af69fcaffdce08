//! Pins: the leaders, replicas and boundaries that an operator has chosen.
//!
//! Balancing would undo an operator's move within seconds. A pin is a row that tells the scheduler to leave the result
//! alone. An operation writes its pin in the transaction that ends it, so the scheduler never sees the result without the
//! pin. Pins follow their keys through splits and merges, and every committed pin fits the peers of its region.

pub(super) mod checks;
mod events;

use std::collections::BTreeMap;

use types::{Instant, Pin, PinKind, PinTime, Region, RegionId, StoreId};

use self::checks::pins_for;
use super::{cluster::Cluster, transaction::Transaction};
use crate::core::{
    api::{
        Result,
        operation::Operation,
        request::{LeaderAnswer, PinRegions},
    },
    state::{directory::Replacement, rows::Row},
};

/// The committed pins, and the pinned leaders that do not lead.
#[derive(Debug, Default)]
pub(super) struct Pins {
    rows: BTreeMap<RegionId, Vec<Pin>>,
    displaced: BTreeMap<RegionId, Displaced>,
}

/// A pinned leader that does not lead.
#[derive(Debug)]
struct Displaced {
    since: Instant,
    /// The obstacle that an event has named.
    why: Option<String>,
}

impl Pins {
    /// Takes a row that was read or committed.
    pub(super) fn set(&mut self, id: RegionId, pins: Vec<Pin>) {
        if pins.is_empty() {
            self.rows.remove(&id);
        } else {
            self.rows.insert(id, pins);
        }
    }

    /// Keeps what was observed before the rows were read again.
    pub(super) fn resume(&mut self, earlier: Pins) {
        self.displaced = earlier.displaced;
    }

    pub(super) fn check_invariants(&self, cluster: &Cluster) {
        for (id, pins) in &self.rows {
            let region = cluster.directory.find_by_id(*id);
            assert!(
                region.is_some_and(|it| pins.iter().all(|pin| pin.fits(&it.peers))),
                "pins fit their region"
            );
        }
    }

    pub(super) fn of(&self, id: RegionId) -> &[Pin] {
        self.rows.get(&id).map_or(&[], Vec::as_slice)
    }

    /// Pins or releases regions. `None`: the request waits for the commit.
    pub(super) fn draft_request(
        &self,
        cluster: &Cluster,
        request: &PinRegions,
        txn: &mut Transaction,
    ) -> Result<Option<LeaderAnswer>> {
        if txn.changes_stores() || request.region_ids.iter().any(|id| txn.has_order_for(*id)) {
            return Ok(None);
        }
        pins_for(cluster, request)?
            .into_iter()
            .for_each(|(id, pin)| self.draft_pin(cluster, id, pin, request.time, txn));
        Ok(Some(LeaderAnswer::PinRegions(())))
    }

    pub(super) fn draft_pin(
        &self,
        cluster: &Cluster,
        id: RegionId,
        pin: Pin,
        time: PinTime,
        txn: &mut Transaction,
    ) {
        let mut pins = self.drafted_pins(id, txn).to_vec();
        replace(&mut pins, pin, time);
        pins.retain(|pin| cluster.directory.find_by_id(id).is_some_and(|region| pin.fits(&region.peers)));
        self.draft_row(cluster, id, pins, txn);
    }

    pub(super) fn expire(&self, cluster: &Cluster, txn: &mut Transaction) {
        for (id, pins) in &self.rows {
            if txn.has_room() && pins.iter().any(|pin| pin.has_expired(cluster.now.wall)) {
                self.draft_row(cluster, *id, self.drafted_pins(*id, txn).to_vec(), txn);
            }
        }
    }

    /// Gives each new descriptor the pins of the region that had its first key.
    pub(super) fn inherit(
        &self,
        cluster: &Cluster,
        replacement @ Replacement { removed, added }: &Replacement,
        txn: &mut Transaction,
    ) {
        let of_parent = |new: &Region| {
            let parent = removed.iter().find(|old| old.range.contains_key(&new.range.start_key))?;
            Some((new.id, self.inherited_pins(cluster, parent, new, txn)))
        };
        let gone = replacement.gone();
        let rows: Vec<_> =
            added.iter().filter_map(of_parent).chain(gone.map(|old| (old.id, Vec::new()))).collect();
        rows.into_iter().for_each(|(id, pins)| self.draft_row(cluster, id, pins, txn));
    }

    fn inherited_pins(
        &self,
        cluster: &Cluster,
        parent: &Region,
        new: &Region,
        txn: &Transaction,
    ) -> Vec<Pin> {
        let mut pins = self.drafted_pins(parent.id, txn).to_vec();
        pins.iter_mut().for_each(|pin| pin.follow(&parent.peers, &new.peers));
        // One report may show that an operation has reached its goal, and that the region was split after that.
        if let Some(operation) = cluster.operations.find_by_region(parent.id).filter(|_| new.id != parent.id)
            && let Some((pin, time)) = pin_of(cluster, operation)
            && (pin.kind == PinKind::Leader
                || new.has_stores_of(&Region { peers: operation.goal.peers().to_vec(), ..new.clone() }))
        {
            replace(&mut pins, pin, time);
        }
        pins.retain(|pin| {
            pin.fits(&new.peers)
                && (pin.kind != PinKind::Split || parent.range.start_key == new.range.start_key)
        });
        pins
    }

    fn drafted_pins<'a>(&'a self, id: RegionId, txn: &'a Transaction) -> &'a [Pin] {
        txn.pins.get(&id).map_or_else(|| self.of(id), Vec::as_slice)
    }

    fn draft_row(&self, cluster: &Cluster, id: RegionId, mut pins: Vec<Pin>, txn: &mut Transaction) {
        pins.retain(|pin| !pin.has_expired(cluster.now.wall));
        if pins != self.drafted_pins(id, txn) {
            txn.pins.insert(id, pins.clone());
            txn.add(Row::Pins(id, pins));
        }
    }
}

/// Puts a pin in the place of the one of its kind. An order that names no time does not shorten a pin that it agrees with.
fn replace(pins: &mut Vec<Pin>, new: Pin, time: PinTime) {
    let outlasts = |old: &Pin| old.store_id == new.store_id && (old.until.is_none() || old.until > new.until);
    match pins.binary_search_by_key(&new.kind, |pin| pin.kind) {
        Ok(at) if time == PinTime::Default && outlasts(&pins[at]) => {}
        Ok(at) => pins[at] = new,
        Err(at) => pins.insert(at, new),
    }
}

/// Returns whether a region can have pins. Nothing moves the placement group by choice.
fn may_pin(id: RegionId) -> bool {
    id != RegionId::PLACEMENT
}

/// Returns the pin that an operation leaves if it ends now.
pub(super) fn pin_of(cluster: &Cluster, operation: &Operation) -> Option<(Pin, PinTime)> {
    let (time, leader) = (operation.pin?, operation.goal.leader());
    let kind = if leader.is_some() { PinKind::Leader } else { PinKind::Replicas };
    Some((new_pin(cluster, kind, leader, time, &operation.author), time))
}

fn new_pin(cluster: &Cluster, kind: PinKind, store_id: Option<StoreId>, time: PinTime, author: &str) -> Pin {
    let until = time.length().map(|length| cluster.wall_after(length));
    Pin { kind, store_id, until, author: author.to_owned(), original_stores: Vec::new() }
}
