//! Connections that compete for the same places, and the choice of the one to evict.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use super::Usage;

/// The time without an answer after which a connection may be evicted even for one of its own host. Without such a wait, a host
/// with too many active connections would only replace them with each other.
pub(super) const IDLE_TIME_MIN: Duration = Duration::from_secs(10);

/// The most connections that one choice compares. The next choice looks at the following ones.
const CANDIDATES_MAX: usize = 64;

/// The host of a connection, and its serial number.
pub(super) type ConnectionId = (IpAddr, u64);

#[derive(Default)]
pub(super) struct Group {
    members: BTreeMap<ConnectionId, Arc<Usage>>,
    counts: BTreeMap<IpAddr, usize>,
    /// The entries of `counts`, in order of their counts.
    ranking: BTreeSet<(usize, IpAddr)>,
    /// The serial number at which the next choice begins.
    cursor: u64,
}

impl Group {
    pub(super) fn count(&self) -> usize {
        self.members.len()
    }

    pub(super) fn contains(&self, id: ConnectionId) -> bool {
        self.members.contains_key(&id)
    }

    /// Returns the most connections of any host, and that host.
    pub(super) fn largest(&self) -> Option<(usize, IpAddr)> {
        self.ranking.last().copied()
    }

    pub(super) fn insert(&mut self, id: ConnectionId, usage: Arc<Usage>) {
        assert!(self.members.insert(id, usage).is_none(), "a connection joins a group once");
        self.set_count(id.0, self.count_of(id.0) + 1);
    }

    pub(super) fn remove(&mut self, id: ConnectionId) -> Option<Arc<Usage>> {
        let usage = self.members.remove(&id)?;
        self.set_count(id.0, self.count_of(id.0) - 1);
        Some(usage)
    }

    /// Evicts a long-unused connection of the host with the most, for a new one of the host `rival`. One that is in use goes
    /// only if that makes the shares more even, or if there is no rival to compare with.
    pub(super) fn evict(&mut self, rival: Option<IpAddr>, now: Instant) -> Option<ConnectionId> {
        let (count, host) = self.largest()?;
        let start = (host, self.cursor);
        let candidates =
            self.members.range(start..=(host, u64::MAX)).chain(self.members.range((host, 0)..start));
        let candidates: Vec<_> =
            candidates.take(CANDIDATES_MAX).map(|(id, usage)| (usage.idle_for(now), *id)).collect();
        self.cursor = candidates.last().map_or(0, |(_, (_, serial))| serial + 1);
        let (idle_for, id) = candidates.into_iter().max()?;
        if idle_for < Some(IDLE_TIME_MIN) && rival.is_some_and(|rival| self.count_of(rival) + 2 > count) {
            return None;
        }
        self.remove(id)?.evict();
        Some(id)
    }

    fn count_of(&self, host: IpAddr) -> usize {
        self.counts.get(&host).copied().unwrap_or(0)
    }

    fn set_count(&mut self, host: IpAddr, count: usize) {
        if let Some(former) = self.counts.remove(&host) {
            self.ranking.remove(&(former, host));
        }
        if count > 0 {
            self.counts.insert(host, count);
            self.ranking.insert((count, host));
        }
    }
}
