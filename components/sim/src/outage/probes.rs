//! The probes that show whether a region serves: a large write, and then a read, at its leader.
//!
//! The write is a compare-and-swap that fails, so that it fills logs and links, and leaves the data as it is.
//!
//! In a feed, a raw write needs a timestamp of placement. While placement need not serve, the read alone counts there.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use placement::AllocateTimestamps;
use store::RequestContext;
use types::{PeerRole, Query, Region, RegionId};

use super::Figures;
use crate::{
    care::corruption::failing_swap,
    checks::{self, Violation},
    world::{AnswerBody, Answered, CallBody, CallId, HostId, Moment, World, network::Site},
};

/// The longest downtime of a region with a healthy majority, in election timeouts and beside these: 10 s by default.
const DOWNTIME_TIMEOUTS: u32 = 10;
const DOWNTIME_BASE: Duration = Duration::from_secs(4);

/// The least time between two probes of a region.
const INTERVAL: Duration = Duration::from_millis(400);

/// The most regions that wait for a probe to succeed. The others get their turn later.
const WAITING_MAX: usize = 8;

/// The size of a large write, like the entry of several busy clients, and the part of a store's memory that it may take.
const WRITE_BYTES_MAX: u64 = 192 << 10;
const WRITES_PER_MEMORY: u64 = 32;

/// The bytes of a packet that passes a link with a wrong MTU, and the least bytes of a frame that does.
const PACKET_BYTES: u64 = 1_400;
const SMALL_BYTES_MIN: u64 = 256;

pub(super) struct Probes {
    filling: Bytes,
    regions: BTreeMap<RegionId, Probed>,
    calls: BTreeMap<CallId, Probe>,
    pub(super) figures: Figures,
}

struct Probed {
    region: Arc<Region>,
    asked_at: Moment,
    /// The beginning of the last probe that has succeeded.
    served_at: Option<Moment>,
    /// The first attempt since that success.
    waits_since: Option<Moment>,
}

#[derive(Clone)]
struct Probe {
    region_id: RegionId,
    began: Moment,
}

impl Probes {
    pub(super) fn new(world: &World, are_large: bool) -> Probes {
        let bytes = if are_large { large_bytes(world) } else { small_bytes_max(world) };
        Probes {
            filling: (0..bytes).map(|_| b'p').collect(),
            regions: BTreeMap::new(),
            calls: BTreeMap::new(),
            figures: Figures { outage_count: 1, ..Figures::default() },
        }
    }

    /// Sets the regions that have to serve.
    pub(super) fn demand(&mut self, regions: Vec<Arc<Region>>) {
        let mut earlier = std::mem::take(&mut self.regions);
        let keep = |region: Arc<Region>| match earlier.remove(&region.id) {
            Some(known) => (region.id, Probed { region, ..known }),
            None => {
                (region.id, Probed { region, asked_at: Moment::ZERO, served_at: None, waits_since: None })
            }
        };
        self.regions = regions.into_iter().map(keep).collect();
    }

    pub(super) fn served_at(&self, region_id: RegionId) -> Option<Moment> {
        self.regions.get(&region_id)?.served_at
    }

    /// Returns whether `end` has passed, every region has served, and none has been waiting since before `end`.
    pub(super) fn have_ended(&self, now: Moment, end: Moment) -> bool {
        now >= end
            && self
                .regions
                .values()
                .all(|it| it.served_at.is_some() && it.waits_since.is_none_or(|at| at >= end))
    }

    /// Takes answers, checks the downtimes, and sends the next probe.
    pub(super) fn step(&mut self, world: &mut World, answers: Vec<Answered>) -> Result<(), Violation> {
        answers.iter().for_each(|answered| self.on_answer(world, answered));
        let (now, within) = (world.now(), DOWNTIME_BASE + DOWNTIME_TIMEOUTS * world.election_timeout_max());
        let waits = || self.regions.iter().filter_map(|(id, it)| Some((now.since(it.waits_since?), *id)));
        if let Some((downtime, region_id)) = waits().max() {
            self.figures.downtime_max = self.figures.downtime_max.max(downtime);
            if downtime > within {
                return Err(Violation::Unavailable { region_id, within, statuses: checks::show(world) });
            }
        }
        let has_room = waits().count() < WAITING_MAX;
        let has_placement = self.regions.contains_key(&RegionId::PLACEMENT);
        let due = self
            .regions
            .values_mut()
            .filter(|it| now.since(it.asked_at) >= INTERVAL && (has_room || it.waits_since.is_some()));
        let Some(probed) = due.min_by_key(|it| (it.waits_since.is_none(), it.asked_at)) else {
            return Ok(());
        };
        (probed.asked_at, probed.waits_since) = (now, probed.waits_since.or(Some(now)));
        let region_id = probed.region.id;
        let Some((host, _)) = world.leader_of(region_id) else { return Ok(()) };
        let probe = Probe { region_id, began: now };
        let write = |filling| failing_swap(region_id, key_in(&probed.region), filling);
        let bodies = if region_id == RegionId::PLACEMENT {
            vec![CallBody::Placement(AllocateTimestamps { count: 1 }.into())]
        } else if (!has_placement || lacks_placement(world, host, &probed.region))
            && has_journal(world, host, region_id)
        {
            // Large writes would fill the store's memory while they wait for placement.
            vec![write(self.filling.slice(..1)), read_of(&probed.region)]
        } else {
            vec![write(self.filling.clone())]
        };
        for body in bodies {
            self.calls.insert(world.call(Site::Probes, host, body), probe.clone());
        }
        Ok(())
    }

    fn on_answer(&mut self, world: &mut World, answered: &Answered) {
        let Some(probe) = self.calls.remove(&answered.id) else { return };
        let Some(probed) = self.regions.get_mut(&probe.region_id) else { return };
        if matches!(answered.body, AnswerBody::Written(Ok(_))) {
            self.calls.insert(world.call(Site::Probes, answered.from, read_of(&probed.region)), probe);
        } else if matches!(answered.body, AnswerBody::Read(Ok(_)) | AnswerBody::Placement(Ok(_))) {
            (probed.served_at, probed.waits_since) = (probed.served_at.max(Some(probe.began)), None);
            self.figures.probe_count += 1;
        }
    }
}

/// Returns whether a region's only voter has no link to a placement leader. It has its majority, but no timestamps, and no other
/// store to hand over to.
fn lacks_placement(world: &World, host: HostId, region: &Region) -> bool {
    let reaches = |other| other == host || world.are_connected(host, other);
    let reaches_placement = match world.leader_of(RegionId::PLACEMENT) {
        Some((leader, _)) => reaches(leader),
        None => world.hosts().any(|other| other != host && reaches(other)),
    };
    !reaches_placement && region.peers.iter().filter(|peer| peer.role != PeerRole::Learner).count() == 1
}

/// Returns whether a region has ever had keys of a feed.
fn has_journal(world: &World, host: HostId, region_id: RegionId) -> bool {
    let state = world.engines(host).map(|(_, kv)| kv.get(&kv::keys::journal_state_key(region_id)));
    matches!(state, Some(Ok(Some(_))))
}

/// Returns the size of the largest frame that passes a link which drops the writes of probes.
pub(super) fn small_bytes_max(world: &World) -> u64 {
    large_bytes(world).min(PACKET_BYTES)
}

fn large_bytes(world: &World) -> u64 {
    (world.memory_limit_bytes() / WRITES_PER_MEMORY).clamp(SMALL_BYTES_MIN, WRITE_BYTES_MAX)
}

fn read_of(region: &Region) -> CallBody {
    let context = RequestContext { region_id: region.id, ..RequestContext::default() };
    CallBody::Read(context, Query::Get { key: key_in(region) })
}

/// Returns a key of a region that never has a value, or else the region's only key.
fn key_in(region: &Region) -> Bytes {
    let second = Bytes::from([&region.range.start_key[..], b"\0"].concat());
    if region.range.contains_key(&second) { second } else { region.range.start_key.clone() }
}
