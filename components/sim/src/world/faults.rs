//! The faults of a machine.

use std::{sync::Arc, time::Duration};

use engine::mem::MemDisk;
use placement::DiskSpace;
use store::{Account, Reason, Unreachable};
use types::{ClusterVersion, KeyRange};

use super::{
    AnswerBody, HostId, Moment, Step, World,
    agenda::{Event, HostEvent},
    host::{Clocks, DiskHealth, Pause},
    network::Site,
};

/// The number of faults of each kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Killed processes.
    pub crashes: u64,
    /// Machines that lost power.
    pub power_losses: u64,
    /// Paused processes and suspended machines.
    pub pauses: u64,
    /// Pauses that the monotonic clock did not count.
    pub suspensions: u64,
    /// Completely received snapshots.
    pub snapshots: u64,
    /// The bytes of the snapshots' chunks, with all repetitions.
    pub chunk_bytes: u64,
    /// Scans that a store answered for a region as it was.
    pub past_scans: u64,
    /// Frames between stores. A frame holds the messages that leave together on one lane of a connection.
    pub frames: u64,
    /// Messages of regions with keys, and items about them in lists.
    pub region_messages: u64,
    /// All other messages between stores.
    pub store_messages: u64,
    /// The bytes of the entries and chunks that have crossed the network.
    pub payload_bytes: u64,
    /// Requests that a store's ledger refused, counted at the end of its process.
    pub refusals: u64,
    /// Stores that stopped after a failure of their disk.
    pub stops: u64,
}

/// The size of a disk that no run fills.
const AMPLE_BYTES: u64 = 1 << 40;

impl World {
    /// Starts the processes that are down.
    pub(crate) fn start_all(&mut self) {
        self.hosts().for_each(|id| self.agenda.add(self.now, Event::Start(id)));
    }

    /// Leaves a disk this much room beside its data, or all that a run needs.
    pub(crate) fn limit_disk(&mut self, id: HostId, room_bytes: Option<u64>) {
        self.hosts[id.0].capacity_bytes =
            Some(self.used_bytes(id).zip(room_bytes).map_or(AMPLE_BYTES, |(used, room)| used + room));
    }

    /// Lets the free space of limited disks follow their data.
    pub(crate) fn measure_disks(&mut self) {
        for id in self.hosts() {
            let Some((capacity_bytes, used)) = self.hosts[id.0].capacity_bytes.zip(self.used_bytes(id))
            else {
                continue;
            };
            let available_bytes = capacity_bytes.saturating_sub(used);
            self.hosts[id.0].disk.set_free_bytes(available_bytes);
            self.set_space(id, DiskSpace { capacity_bytes, available_bytes });
            self.hosts[id.0].capacity_bytes.take_if(|bytes| *bytes == AMPLE_BYTES);
        }
    }

    fn used_bytes(&self, id: HostId) -> Option<u64> {
        self.engines(id).map(|(log, kv)| log.disk_bytes() + kv.disk_bytes())
    }

    /// Ends all faults for good.
    pub fn calm(&mut self) {
        self.is_calm = true;
        self.mend_all();
    }

    /// Ends the faults of the network and the disks, but no corruption. No store starts with an old binary any more.
    pub fn mend_all(&mut self) {
        self.network.calm();
        for host in &mut self.hosts {
            host.binary = ClusterVersion::LATEST;
            host.disk_health = DiskHealth::Good;
            host.capacity_bytes = host.capacity_bytes.and(Some(AMPLE_BYTES));
            host.disk.set_full(false);
            host.disk.set_free_bytes(u64::MAX);
            host.is_disk_full = false;
        }
        self.hosts().for_each(|id| self.set_resigned(id, false));
    }

    /// Drains the leaders of a running store, or takes that back.
    pub(crate) fn set_resigned(&mut self, id: HostId, is_resigned: bool) {
        if let Some(store) =
            self.store(id).filter(|it| it.condition().unfitness.has(Reason::Resigned) != is_resigned)
        {
            store.set_resigned(is_resigned);
        }
    }

    /// Returns whether a machine's store runs, on a disk that has room and its usual speed.
    pub(crate) fn is_healthy(&self, id: HostId) -> bool {
        let host = &self.hosts[id.0];
        self.is_awake(id)
            && !self.is_on_image(id)
            && !matches!(host.disk_health, DiskHealth::Slow(_))
            && host.reads_hang_until <= self.now
            && !self.has_small_disk(id)
    }

    pub(crate) fn has_small_disk(&self, id: HostId) -> bool {
        self.engines(id).is_some_and(|(_, kv)| kv.free_bytes() <= AMPLE_BYTES / 2)
    }

    pub(crate) fn uptime(&self, id: HostId) -> Duration {
        self.now.since(self.hosts[id.0].started_at)
    }

    pub(crate) fn has_faulty_link(&self, id: HostId) -> bool {
        self.hosts().any(|other| !self.are_connected(id, other))
    }

    /// Returns whether the link between two machines carries all messages in both directions, perhaps with a delay.
    pub(crate) fn are_connected(&self, one: HostId, other: HostId) -> bool {
        let (one, other) = (Site::Host(one), Site::Host(other));
        [(one, other), (other, one)]
            .into_iter()
            .all(|(from, to)| !self.network.is_cut(from, to) && !self.network.flaws.has(from, to))
    }

    /// Returns whether a snapshot may take any time: each gap among its chunks costs a second, and it may have hundreds.
    pub(crate) fn delays_snapshots(&self) -> bool {
        self.network.leaves_gaps()
    }

    #[must_use]
    pub fn is_calm(&self) -> bool {
        self.is_calm
    }

    /// Returns whether a machine's process runs and is not paused.
    #[must_use]
    pub fn is_awake(&self, host: HostId) -> bool {
        let host = &self.hosts[host.0];
        host.process.is_some() && host.pause.is_none()
    }

    /// Kills the process of a machine, which restarts after `down`. The other ends of its connections notice.
    pub fn crash(&mut self, id: HostId, down: Duration) {
        if self.hosts[id.0].process.is_none() {
            return;
        }
        self.note(format_args!("host {} crashes", id.0));
        self.counters.crashes += 1;
        self.end_process(id);
        let rng = &mut self.disk_rng;
        self.hosts[id.0].disk.crash(&mut |bound| rng.below(bound));
        self.agenda.restart(self.now + down, id);
    }

    /// Cuts the power of several machines at once. They restart after `down`. The other ends of their connections do
    /// not notice.
    pub fn power_loss(&mut self, hosts: &[HostId], down: Duration) {
        for id in hosts {
            if self.hosts[id.0].process.is_none() {
                continue;
            }
            self.note(format_args!("host {} loses power", id.0));
            self.counters.power_losses += 1;
            self.count_refusals(*id);
            let host = &mut self.hosts[id.0];
            host.process = None;
            host.pause = None;
            host.is_powered = false;
            host.open_calls.clear();
            let rng = &mut self.disk_rng;
            host.disk.power_loss(&mut |bound| rng.below(bound));
            let down = down + self.rng.skewed(Duration::from_millis(1), Duration::from_millis(500));
            self.agenda.restart(self.now + down, *id);
        }
    }

    /// Removes the disk of a machine, and ends its process. The machine has no store until it gets a new one.
    pub fn wipe(&mut self, id: HostId) {
        self.note(format_args!("host {} loses its disk", id.0));
        if self.hosts[id.0].process.is_some() {
            self.counters.crashes += 1;
            self.end_process(id);
        }
        let host = &mut self.hosts[id.0];
        host.disk = MemDisk::new();
        host.marker = Arc::default();
        host.lost_generation = host.generation;
        host.origin = None;
        host.known_stores.clear();
        if let Some(store) = host.store_id.take() {
            self.host_of.remove(&store);
        }
    }

    /// Pauses a process, between any two steps of its actors. With `clocks`, the whole machine is suspended, and these
    /// clocks do not count the time. The monotonic clock alone may miss time only if the wall clock can show it.
    pub fn pause(&mut self, id: HostId, length: Duration, clocks: Option<Clocks>) {
        if !self.is_awake(id) {
            return;
        }
        let host = &mut self.hosts[id.0];
        let missed = clocks
            .map(|clocks| (clocks, length))
            .filter(|(clocks, _)| *clocks == Clocks::Both || host.clock.may_miss_time());
        host.pause_count += 1;
        let number = host.pause_count;
        host.pause = Some(Pause { number, held: Vec::new(), missed });
        self.counters.pauses += 1;
        self.counters.suspensions += u64::from(missed.is_some());
        self.note(format_args!("host {} pauses for {length:?}, clocks that stand: {missed:?}", id.0));
        self.agenda.add(self.now + length, Event::Resume(id, number));
    }

    /// Makes the next sync of a disk hang.
    pub fn hang_disk(&mut self, id: HostId) {
        self.note(format_args!("host {}: the next sync hangs", id.0));
        self.hosts[id.0].disk_health = DiskHealth::Hangs;
    }

    /// Lets the reads that miss a machine's cache hang for this long, and makes them frequent.
    pub fn hang_reads(&mut self, id: HostId, length: Duration) {
        self.note(format_args!("host {}: reads of the disk hang for {length:?}", id.0));
        self.hosts[id.0].reads_hang_until = self.now + length;
        self.set_cold(id, true);
    }

    /// Restarts two stores, each at the other's address.
    pub fn swap_addresses(&mut self, one: HostId, other: HostId, down: Duration) {
        self.note(format_args!("hosts {} and {} swap their addresses", one.0, other.0));
        let [first, second] = [one, other].map(|id| self.hosts[id.0].address_of.or(Some(id)));
        (self.hosts[one.0].address_of, self.hosts[other.0].address_of) = (second, first);
        self.crash(one, down);
        self.crash(other, down);
    }

    /// Makes the next round of a machine's applier take `length`.
    pub fn stall_applier(&mut self, id: HostId, length: Duration) {
        self.note(format_args!("host {}: the applier stalls for {length:?}", id.0));
        self.hosts[id.0].disk_health = DiskHealth::StallsApplier(length);
    }

    /// Makes the syncs of a disk take up to `longest`. `None` restores their normal speed.
    pub fn slow_disk(&mut self, id: HostId, longest: Option<Duration>) {
        self.note(format_args!("host {}: syncs take up to {longest:?}", id.0));
        self.hosts[id.0].disk_health = longest.map_or(DiskHealth::Good, DiskHealth::Slow);
    }

    /// Lets the cache of a machine lack half of the keys, or none.
    pub fn set_cold(&mut self, id: HostId, is_cold: bool) {
        self.note(format_args!("host {}: the cache is cold: {is_cold}", id.0));
        self.hosts[id.0].disk.set_cold(is_cold);
    }

    /// Lets a store remove the expired values of the regions that it leads.
    pub fn reclaim(&mut self, id: HostId) {
        self.note(format_args!("host {} removes expired values", id.0));
        if let Some(store) = self.store(id) {
            store.remove_expired(store.ident().store_id);
        }
    }

    /// Fills a disk. Usually a little space is left, so that the store notices it in time and accepts no more writes.
    /// With `is_sudden` there is none, so that the store's next write fails and it stops.
    pub fn fill_disk(&mut self, id: HostId, is_sudden: bool) {
        self.note(format_args!("host {}: the disk is full, at once: {is_sudden}", id.0));
        let host = &mut self.hosts[id.0];
        host.disk.set_free_bytes(0);
        host.disk.set_full(is_sudden);
        host.is_disk_full = is_sudden;
    }

    /// Lets a running store report this space to placement, until it ends.
    pub fn set_space(&mut self, id: HostId, space: DiskSpace) {
        self.note(format_args!("host {}: {space:?}", id.0));
        if let Some(process) = &self.hosts[id.0].process {
            *process.news.space.lock() = Some(space);
        }
    }

    /// Frees the space of a disk.
    pub fn clear_disk(&mut self, id: HostId) {
        self.note(format_args!("host {}: the disk has space", id.0));
        let host = &mut self.hosts[id.0];
        host.disk.set_free_bytes(u64::MAX);
        host.disk.set_full(false);
        host.is_disk_full = false;
    }

    /// Makes an operation of the disk fail once. The store then stops by itself and restarts.
    pub fn fail_disk(&mut self, id: HostId, fault: engine::mem::Fault) {
        if self.hosts[id.0].process.is_some() {
            self.note(format_args!("host {}: the disk will fail: {fault:?}", id.0));
            self.hosts[id.0].disk.fail_next(fault);
            self.hosts[id.0].is_disk_failing = true;
        }
    }

    /// Overwrites a client's value on a disk with this row, if the disk has the key. Returns whether it has.
    pub fn corrupt(&mut self, id: HostId, key: &[u8], row: &[u8]) -> bool {
        let key = kv::keys::user_key(key);
        let Some(kv) = self.idle_data(id) else { return false };
        let mut batch = engine::KvBatch::new();
        batch.put(&key, &[row]);
        let is_done = matches!(kv.get(&kv::keys::join(key)), Ok(Some(_)))
            && kv.write(&batch).and_then(|()| kv.flush()).is_ok();
        self.note(format_args!("host {}: a value is damaged: {is_done}", id.0));
        if is_done {
            (self.hosts[id.0].has_had_corruption, self.corrupted_at) = (true, self.now);
        }
        is_done
    }

    /// Returns the data of a store, if the simulator may write to it. A planned failure of the disk is for the store to meet.
    pub(crate) fn idle_data(&self, id: HostId) -> Option<&dyn engine::KvEngine> {
        let is_failing = self.hosts[id.0].is_disk_failing || self.hosts[id.0].is_disk_full;
        self.engines(id).map(|(_, kv)| kv).filter(|_| !is_failing && !self.has_stalled_round())
    }

    pub(crate) fn note_corrupt(&mut self, id: HostId, range: &KeyRange) {
        if !self.corrupt_ranges(id).contains(range) {
            self.hosts[id.0].corrupt_ranges.push(range.clone());
        }
    }

    pub(crate) fn corrupt_ranges(&self, id: HostId) -> &[KeyRange] {
        &self.hosts[id.0].corrupt_ranges
    }

    #[must_use]
    pub fn has_had_corruption(&self, id: HostId) -> bool {
        self.hosts[id.0].has_had_corruption
    }

    pub(crate) fn has_had_any_corruption(&self) -> bool {
        self.hosts.iter().any(|host| host.has_had_corruption)
    }

    /// Adds up the refusals of the ledger of a store that is about to end.
    pub fn count_refusals(&mut self, id: HostId) {
        if let Some(store) = self.store(id) {
            let ledger = store.ledger();
            let refusals: u64 = Account::ALL.iter().map(|account| ledger.refusal_count(*account)).sum();
            self.counters.refusals += refusals;
        }
    }

    pub(super) fn resume(&mut self, id: HostId, number: u64) -> Step {
        let host = &mut self.hosts[id.0];
        let Some(pause) = host.pause.take_if(|pause| pause.number == number) else { return Step::Host(id) };
        host.resumed_at = self.now;
        match pause.missed {
            Some((Clocks::Monotonic, missed)) => host.clock.miss_time(missed),
            Some((Clocks::Both, missed)) => host.clock.stand_still(missed),
            None => {}
        }
        self.note(format_args!("host {} goes on", id.0));
        let mut at = self.now;
        for event in pause.held {
            at = Moment(at.0 + 1 + self.rng.below(20_000));
            self.agenda.add(at, Event::Host(id, event));
        }
        Step::Host(id)
    }

    /// Ends the process of a store that has stopped by itself, as if it were killed.
    pub(super) fn stop_itself(&mut self, id: HostId, reason: String) -> Step {
        self.note(format_args!("host {} stops by itself: {reason}", id.0));
        let host = &mut self.hosts[id.0];
        let is_expected = std::mem::take(&mut host.is_disk_failing) || host.is_disk_full;
        self.end_process(id);
        let rng = &mut self.disk_rng;
        self.hosts[id.0].disk.crash(&mut |bound| rng.below(bound));
        if !self.drop_image(id) && !is_expected {
            return Step::Stopped(id, reason);
        }
        self.counters.stops += 1;
        let down = self.rng.skewed(Duration::from_millis(10), Duration::from_secs(2));
        self.agenda.restart(self.now + down, id);
        Step::Host(id)
    }

    /// Ends a process. The kernel closes its connections, so the other ends notice, unless they are cut off.
    fn end_process(&mut self, id: HostId) {
        self.count_refusals(id);
        let host = &mut self.hosts[id.0];
        host.process = None;
        host.is_disk_failing = false;
        let store_id = host.store_id;
        let mut broken: Vec<_> = std::mem::take(&mut host.open_calls).into_iter().collect();
        let held = host.pause.take().map(|pause| pause.held).unwrap_or_default();
        broken.extend(held.into_iter().filter_map(|event| match event {
            HostEvent::Call(call) => Some((call.id, call.from)),
            HostEvent::Look { .. }
            | HostEvent::Round { .. }
            | HostEvent::Scan { .. }
            | HostEvent::Frame { .. }
            | HostEvent::Unreachable { .. } => None,
        }));
        for (call, client) in broken {
            self.answer(id, call, client, AnswerBody::Broken, None);
        }
        for other in self.hosts().filter(|other| *other != id) {
            let is_cut = self.network.is_cut(Site::Host(id), Site::Host(other));
            if let Some(store) = store_id
                && self.hosts[other.0].process.is_some()
                && !is_cut
            {
                self.tell_unreachable(other, store, Unreachable::Refused, Duration::from_millis(50));
            }
        }
    }
}
