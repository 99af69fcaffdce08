//! The pins of a store: engine snapshots that backups read. A pin keeps replaced and deleted values on the disk, so it has a lease.

use std::{collections::BTreeMap, sync::Arc};

use engine::KvSnapshot;
use parking_lot::Mutex;
use types::{Instant, WallTime};

use crate::limits::{PIN_LEASE, PINS_MAX};

pub(crate) struct Pin {
    pub(crate) snapshot: Box<dyn KvSnapshot>,
    /// The store's time at the snapshot.
    pub(crate) wall: WallTime,
}

/// The pins by their ids, each with the time of its last use. Dropping one calls the engine, and so happens after the lock.
#[derive(Default)]
pub(crate) struct Pins(Mutex<BTreeMap<u64, (Arc<Pin>, Instant)>>);

impl Pins {
    /// Keeps a pin, if need be in place of the one that was unused for longest. An id keeps its first pin.
    pub(crate) fn insert(&self, now: Instant, pin_id: u64, pin: Pin) {
        let (pin, mut pins) = (Arc::new(pin), self.0.lock());
        let oldest = pins.iter().min_by_key(|(_, (_, used_at))| *used_at).map(|(id, _)| *id);
        pins.entry(pin_id).or_insert_with(|| (Arc::clone(&pin), now));
        let _evicted = oldest.filter(|_| pins.len() > PINS_MAX).and_then(|id| pins.remove(&id));
        assert!(pins.len() <= PINS_MAX, "few pins hold an engine snapshot");
        assert!(pins.contains_key(&pin_id), "a new pin evicts only an older one");
        drop(pins);
    }

    pub(crate) fn renew(&self, now: Instant, pin_id: u64) -> Option<Arc<Pin>> {
        self.0.lock().get_mut(&pin_id).map(|(pin, used_at)| {
            *used_at = now;
            Arc::clone(pin)
        })
    }

    pub(crate) fn remove(&self, pin_id: u64) {
        let _removed = self.0.lock().remove(&pin_id);
    }

    /// Drops the pins whose lease has ended, or all of them if the disk needs their room. Returns the number that is left.
    pub(crate) fn expire(&self, now: Instant, needs_room: bool) -> usize {
        let is_over =
            |_: &u64, (_, used_at): &mut (Arc<Pin>, Instant)| needs_room || now.since(*used_at) >= PIN_LEASE;
        let _expired: Vec<_> = self.0.lock().extract_if(.., is_over).collect();
        self.0.lock().len()
    }
}
