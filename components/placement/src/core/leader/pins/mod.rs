//! Pins at the placement leader. An operation leaves its pin with the transaction that ends it, so the scheduler never sees the
//! result without the pin. Pins follow their keys through splits and merges.

mod checks;
mod events;

use types::{Feature, Pin, PinKind, PinTime, Region, RegionId, StoreId, WallTime};

use super::{serving::Serving, transact::Transaction};
use crate::core::{
    api::{
        Result,
        operation::Operation,
        request::{LeaderAnswer, PinRegions},
    },
    state::{directory::Replacement, rows::Row},
};

impl Serving {
    pub(super) fn pins_of(&self, id: RegionId) -> &[Pin] {
        self.pins.get(&id).map_or(&[], Vec::as_slice)
    }

    /// Returns whether a region can have pins. Nothing moves the placement group by choice.
    pub(super) fn may_pin(&self, id: RegionId) -> bool {
        self.settings.cluster_version.has(Feature::Pins) && id != RegionId::PLACEMENT
    }

    /// Returns the pin that an operation leaves if it ends now.
    pub(super) fn pin_of(&self, operation: &Operation) -> Option<(Pin, PinTime)> {
        let (time, leader) = (operation.pin?, operation.goal.leader());
        let kind = if leader.is_some() { PinKind::Leader } else { PinKind::Copies };
        Some((self.new_pin(kind, leader, time, &operation.author), time))
    }

    fn new_pin(&self, kind: PinKind, store_id: Option<StoreId>, time: PinTime, author: &str) -> Pin {
        let millis = time.length().map(|length| u64::try_from(length.as_millis()).unwrap_or(u64::MAX));
        let until = millis.map(|millis| WallTime(self.now.wall.0.saturating_add(millis)));
        Pin { kind, store_id, until, author: author.to_owned() }
    }

    /// Pins or releases regions. `None`: the request waits for the commit.
    pub(super) fn draft_pins(
        &self,
        request: &PinRegions,
        txn: &mut Transaction,
    ) -> Result<Option<LeaderAnswer>> {
        if txn.changes_stores() || request.region_ids.iter().any(|id| txn.has_order_for(*id)) {
            return Ok(None);
        }
        self.pins_for(request)?.into_iter().for_each(|(id, pin)| self.draft_pin(id, pin, request.time, txn));
        Ok(Some(LeaderAnswer::PinRegions(())))
    }

    pub(super) fn draft_pin(&self, id: RegionId, pin: Pin, time: PinTime, txn: &mut Transaction) {
        let mut pins = self.drafted_pins(id, txn).to_vec();
        replace(&mut pins, pin, time);
        pins.retain(|pin| self.directory.find_by_id(id).is_some_and(|region| pin.fits(&region.peers)));
        self.draft_row(id, pins, txn);
    }

    pub(super) fn expire_pins(&self, txn: &mut Transaction) {
        for (id, pins) in &self.pins {
            if txn.has_room() && pins.iter().any(|pin| pin.has_expired(self.now.wall)) {
                self.draft_row(*id, self.drafted_pins(*id, txn).to_vec(), txn);
            }
        }
    }

    /// Gives each new descriptor the pins of the region that had its first key.
    pub(super) fn inherit_pins(&self, Replacement { removed, added }: &Replacement, txn: &mut Transaction) {
        let of_parent = |new: &Region| {
            let parent = removed.iter().find(|old| old.range.contains_key(&new.range.start_key))?;
            Some((new.id, self.inherited_pins(parent, new, txn)))
        };
        let gone = removed.iter().filter(|old| added.iter().all(|new| new.id != old.id));
        let rows: Vec<_> =
            added.iter().filter_map(of_parent).chain(gone.map(|old| (old.id, Vec::new()))).collect();
        rows.into_iter().for_each(|(id, pins)| self.draft_row(id, pins, txn));
    }

    fn inherited_pins(&self, parent: &Region, new: &Region, txn: &Transaction) -> Vec<Pin> {
        let mut pins = self.drafted_pins(parent.id, txn).to_vec();
        // One report may show that an operation has reached its goal, and that the region was split after that.
        if let Some(operation) = self.operations.find_by_region(parent.id).filter(|_| new.id != parent.id)
            && let Some((pin, time)) = self.pin_of(operation)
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
        txn.pins.get(&id).map_or_else(|| self.pins_of(id), Vec::as_slice)
    }

    fn draft_row(&self, id: RegionId, mut pins: Vec<Pin>, txn: &mut Transaction) {
        pins.retain(|pin| !pin.has_expired(self.now.wall));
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
