//! The load of regions and stores, between the scheduler's looks.
//!
//! Request rates vary from one measurement to the next, and a move costs more than a short peak. So each rate is averaged
//! with the previous one, and expires if no store repeats it. The scheduler keeps no state, so this module also tells
//! it how long each load, each overload and a difference in bytes have lasted.

use std::{collections::BTreeMap, time::Duration};

use types::{Instant, RegionId, StoreId};

use super::Cluster;
use crate::core::{
    api::protocol::{BusyRegion, Order, Spread, Traffic},
    leader::outbox::Outbox,
    limits::{BUSY_RATE_MIN, BUSY_TIME, BYTES_APART_TIME, MEAN_LOAD_MIN, RATE_MAX, TRAFFIC_LIFE},
    scheduler::{Busy, Plan},
    state::directory::Replacement,
};

#[derive(Debug, Default)]
pub(crate) struct Loads {
    regions: BTreeMap<RegionId, RegionLoad>,
    /// The requests to each store beside those of `regions`.
    other_rates: BTreeMap<StoreId, u64>,
    overloaded_since: BTreeMap<StoreId, Instant>,
    bytes_apart_since: Option<Instant>,
    pub(crate) hot_spots: BTreeMap<StoreId, String>,
}

#[derive(Clone, Debug)]
struct RegionLoad {
    busy: Busy,
    since: Instant,
    /// The last change of the peers, or `since` if that is later.
    placed_at: Instant,
    measured_at: Instant,
}

impl Loads {
    /// Takes a store's measurement. Returns whether the store may be overloaded.
    pub(crate) fn take(&mut self, now: Instant, from: StoreId, traffic: Traffic) -> bool {
        let mut sum = traffic.other_rate.min(RATE_MAX);
        self.other_rates.insert(from, sum);
        for BusyRegion { region_id, read_rate, write_rate, spread } in traffic.regions {
            let known =
                self.regions.remove(&region_id).filter(|known| now.since(known.measured_at) < TRAFFIC_LIFE);
            let mut busy = Busy {
                read_rate: read_rate.min(RATE_MAX),
                write_rate: write_rate.min(RATE_MAX),
                spread,
                ..Busy::default()
            };
            if busy.read_rate + busy.write_rate < BUSY_RATE_MIN {
                continue;
            }
            sum += busy.read_rate + busy.write_rate;
            // One slow interval moves nothing.
            if let Some(RegionLoad { busy: earlier, .. }) = &known {
                busy.read_rate = busy.read_rate.midpoint(earlier.read_rate);
                busy.write_rate = busy.write_rate.midpoint(earlier.write_rate);
            }
            let (since, placed_at) = known.map_or((now, now), |known| (known.since, known.placed_at));
            self.regions.insert(region_id, RegionLoad { busy, since, placed_at, measured_at: now });
        }
        sum > MEAN_LOAD_MIN
    }

    /// Gives the parts of a split equal shares of its load, until they are measured. A region that has moved waits again
    /// before it moves for its load.
    pub(crate) fn inherit(&mut self, now: Instant, Replacement { removed, added }: &Replacement) {
        if let ([old], [new]) = (removed.as_slice(), added.as_slice())
            && old.peers != new.peers
        {
            self.regions.entry(new.id).and_modify(|load| load.placed_at = now);
        }
        let ([parent], count @ 2..) = (removed.as_slice(), added.len() as u64) else { return };
        let Some(RegionLoad { busy, since, placed_at, .. }) = self.regions.remove(&parent.id) else { return };
        let busy = Busy {
            read_rate: busy.read_rate / count,
            write_rate: busy.write_rate / count,
            ..Busy::default()
        };
        let part = RegionLoad { busy, since, placed_at, measured_at: now };
        self.regions.extend(added.iter().map(|region| (region.id, part.clone())));
    }

    pub(crate) fn expire(&mut self, now: Instant) {
        self.regions.retain(|_, load| now.since(load.measured_at) < TRAFFIC_LIFE);
    }

    pub(crate) fn busy(&self, now: Instant) -> BTreeMap<RegionId, Busy> {
        let busy = |load: &RegionLoad| match now.since(load.since) >= BUSY_TIME {
            true => load.busy.clone(),
            false => Busy { spread: Spread::Unknown, ..load.busy },
        };
        self.regions
            .iter()
            .map(|(id, load)| (*id, Busy { lasted: now.since(load.placed_at), ..busy(load) }))
            .collect()
    }

    pub(crate) fn other_rate(&self, id: StoreId) -> u64 {
        self.other_rates.get(&id).copied().unwrap_or(0)
    }

    pub(crate) fn overloaded_for(&self, now: Instant, id: StoreId) -> Duration {
        self.overloaded_since.get(&id).map_or(Duration::ZERO, |since| now.since(*since))
    }

    pub(crate) fn are_bytes_unconfirmed(&self, now: Instant) -> bool {
        self.bytes_apart_since.is_none_or(|since| now.since(since) < BYTES_APART_TIME)
    }
}

impl Cluster {
    /// Takes what a look has found out about load, and orders its splits.
    pub(crate) fn follow_load(&mut self, plan: &mut Plan, outbox: &mut Outbox) {
        let (loads, now) = (&mut self.reported.loads, self.now.monotonic);
        let since = |id: &StoreId| (*id, loads.overloaded_since.get(id).copied().unwrap_or(now));
        loads.overloaded_since = plan.overloaded.iter().map(since).collect();
        loads.bytes_apart_since = plan.are_bytes_apart.then_some(loads.bytes_apart_since.unwrap_or(now));
        loads.hot_spots = std::mem::take(&mut plan.hot_spots);
        metrics::gauge!(telemetry::names::PLACEMENT_HOT_SPOTS).set(loads.hot_spots.len() as f64);
        for (region_id, key, why) in std::mem::take(&mut plan.splits) {
            let Some(region) = self.directory.find_by_id(region_id) else { continue };
            let (Some(leader), epoch) = (self.reported.leader_store(region), region.epoch) else { continue };
            tracing::info!(name: telemetry::EVENT, region = region_id.0, why, "region {region_id} is split to spread its load: {why}");
            self.reported.loads.regions.entry(region_id).and_modify(|load| load.busy.is_splitting = true);
            outbox.order(leader, Order::Split(region_id, epoch, key));
        }
    }
}
