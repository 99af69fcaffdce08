//! Scans of regions as they were.
//!
//! Clients know regions as they were a while ago. Most clients learn from a region error how a region has changed; one takes the
//! error for an answer without pairs (docs/reference/protocol.md). For that client a store answers a scan that it would refuse after a split
//! or a merge, if it has peers of every region that holds the keys now. The answer covers exactly the keys that the region
//! had when the client learnt of it, because the client goes on behind them. Each part is a linearizable read of its own region.
//!
//! [`PastScan`] decides; it does not read. The caller carries out each [`Action`] and reports its [`Event`].

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use kv::limits::ANSWER_BYTES_MAX;
use types::{Answer, Instant, KeyRange, Query, Region, RegionId, ReplicaRead, Scan};

use crate::{
    error::{Error, Result},
    handle::Store,
    request::{ReadRequest, RequestContext, Responder},
};

/// Regions that answer one scan together.
const PARTS_MAX: usize = 1_024;

/// The time for which a scan is tried again while its regions are changing or have no leader.
const TIMEOUT: Duration = Duration::from_millis(500);

/// The pause before each attempt of a scan.
const PAUSE: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub struct PastScan {
    scan: Scan,
    region_id: RegionId,
    /// The version of the region's epoch when the client learnt of it.
    version: u64,
    /// The answer if the scan is not possible here.
    refusal: Error,
    deadline: Instant,
    /// Regions that are left to read, with the keys to read there. The next one is the last.
    parts: Vec<Part>,
    pairs: Vec<(Bytes, Bytes)>,
    bytes: usize,
}

/// A region, and the keys of the scan that it holds.
type Part = (Arc<Region>, KeyRange);

/// The keys of a past region, and the regions with peers on this store that hold them now.
#[derive(Clone, Debug, Default)]
pub struct Past {
    /// The range that the region had at the client's version. `None`: this store does not know it.
    pub range: Option<KeyRange>,
    /// The version of the region's epoch here.
    pub version: Option<u64>,
    /// The regions that hold the keys of the range now, in key order. They end at the first gap, or when they are too many.
    pub regions: Vec<Arc<Region>>,
}

#[derive(Debug)]
pub enum Event {
    /// The store has answered [`Action::Look`].
    Looked(Past),
    /// The region has answered [`Action::Read`].
    Read(Result<Answer>),
    /// The time of [`Action::Wait`] is over.
    Waited,
}

#[derive(Debug, PartialEq, Eq)]
pub enum Action {
    /// Find the regions that hold the keys now: [`PastScan::look`].
    Look,
    /// Read a part of the scan from the region's peer on this store.
    Read(Arc<Region>, Scan),
    Wait(Duration),
    /// Answer the client. The last action.
    Finish(Result<Answer>),
}

impl PastScan {
    /// Begins when the store has refused a scan. Returns the refusal if the scan cannot be answered in another way.
    pub fn new(now: Instant, context: &RequestContext, scan: Scan, refusal: Error) -> Result<PastScan> {
        let version = context.epoch.map(|epoch| epoch.version);
        let Some(version) = version.filter(|_| is_passing(&refusal)) else { return Err(refusal) };
        Ok(PastScan {
            scan,
            region_id: context.region_id,
            version,
            refusal,
            deadline: now + TIMEOUT,
            parts: Vec::new(),
            pairs: Vec::new(),
            bytes: 0,
        })
    }

    /// Returns what the caller does next.
    pub fn on(&mut self, now: Instant, event: Event) -> Action {
        match event {
            Event::Waited => Action::Look,
            Event::Looked(past) => self.on_looked(now, past),
            Event::Read(Ok(Answer::Pairs(pairs))) => {
                self.bytes += pairs.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>();
                self.pairs.extend(pairs);
                if self.bytes > ANSWER_BYTES_MAX { self.refuse() } else { self.read() }
            }
            Event::Read(Err(error)) if is_passing(&error) => self.try_again(now),
            Event::Read(Ok(_) | Err(_)) => self.refuse(),
        }
    }

    /// Returns what `store` knows of the region and its keys.
    #[must_use]
    pub fn look(&self, store: &Store) -> Past {
        let range = store.range_at(self.region_id, self.version);
        let region = store.region(self.region_id).and_then(|status| status.region);
        let wanted = range.as_ref().map(|range| self.scan.range.intersection(range));
        let mut regions: Vec<Arc<Region>> = Vec::new();
        let mut next_key =
            wanted.as_ref().filter(|wanted| !wanted.is_empty()).map(|wanted| wanted.start_key.clone());
        while let (Some(key), Some(wanted)) = (next_key, &wanted)
            && regions.len() < PARTS_MAX
            && let Some(region) = store.find_region(&key)
        {
            next_key = (region.range.end() < wanted.end()).then(|| region.range.end_key.clone());
            regions.push(region);
        }
        Past { range, version: region.map(|region| region.epoch.version), regions }
    }

    fn on_looked(&mut self, now: Instant, past: Past) -> Action {
        let Some(range) = past.range else {
            // A follower may not have applied yet what the client has heard of.
            let is_behind = past.version.is_some_and(|version| version < self.version);
            return if is_behind { self.try_again(now) } else { self.refuse() };
        };
        let Some(mut parts) = parts_of(self.scan.range.intersection(&range), past.regions) else {
            // Keys that pass from one region to another may be found in neither.
            return self.try_again(now);
        };
        // The next part is taken from the end.
        if !self.scan.is_reverse {
            parts.reverse();
        }
        (self.parts, self.pairs, self.bytes) = (parts, Vec::new(), 0);
        self.read()
    }

    /// Reads the next part, or finishes if the answer is whole.
    fn read(&mut self) -> Action {
        let limit = self.scan.limit.saturating_sub(u32::try_from(self.pairs.len()).unwrap_or(u32::MAX));
        match self.parts.pop() {
            Some((region, range)) if limit > 0 => {
                Action::Read(region, Scan { range, limit, ..self.scan.clone() })
            }
            Some(_) | None => Action::Finish(Ok(Answer::Pairs(std::mem::take(&mut self.pairs)))),
        }
    }

    fn try_again(&self, now: Instant) -> Action {
        if now < self.deadline { Action::Wait(PAUSE) } else { self.refuse() }
    }

    fn refuse(&self) -> Action {
        Action::Finish(Err(self.refusal.clone()))
    }
}

impl ReadRequest {
    /// Returns the request that carries out an [`Action::Read`]. The peer on this store answers it, even as a follower.
    #[must_use]
    pub fn of_part(region: &Region, part: Scan, responder: Responder<Answer>) -> ReadRequest {
        let context = RequestContext {
            region_id: region.id,
            epoch: Some(region.epoch),
            replica_read: Some(ReplicaRead::default()),
            ..RequestContext::default()
        };
        ReadRequest { context, query: Query::Scan(part), responder }
    }
}

/// Returns whether a refusal concerns only the region or its peer, so that this store may still be able to read the keys.
fn is_passing(error: &Error) -> bool {
    matches!(
        error,
        Error::EpochNotMatch { .. }
            | Error::NotLeader { .. }
            | Error::PeerMismatch { .. }
            | Error::ReadIndexNotReady(_)
            | Error::NotInitialized(_)
            | Error::RegionNotFound(_)
    )
}

/// Returns the parts of a range, in key order. `None` if the regions do not hold all of its keys.
fn parts_of(range: KeyRange, regions: Vec<Arc<Region>>) -> Option<Vec<Part>> {
    let (mut parts, mut left) = (Vec::new(), range);
    if left.is_empty() {
        return Some(parts);
    }
    for region in regions {
        if !region.range.contains_key(&left.start_key) {
            return None;
        }
        let (part, is_last) = (left.intersection(&region.range), region.range.end() >= left.end());
        left.start_key = region.range.end_key.clone();
        parts.push((region, part));
        if is_last {
            return Some(parts);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use types::{Epoch, Random, RangeMap, RegionId};

    use super::*;

    const KEYS: [&str; 10] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];

    /// Regions that go on splitting while a scan reads them. Every key has a pair.
    struct Regions {
        map: RangeMap<Region>,
        random: Random,
    }

    impl Regions {
        fn split(&mut self) {
            let key = Bytes::from(KEYS[self.random.place(KEYS.len())]);
            let parent = Region::clone(self.map.find(&key).expect("there is no gap"));
            if parent.range.start_key == key {
                return;
            }
            let epoch = Epoch { version: parent.epoch.version + 1, ..parent.epoch };
            let child_range = KeyRange { start_key: key.clone(), end_key: parent.range.end_key.clone() };
            let id = RegionId(parent.id.0 + 1 + self.map.len() as u64 * 100);
            let range = KeyRange { end_key: key, ..parent.range.clone() };
            self.map.insert(Region { range, epoch, ..parent.clone() });
            self.map.insert(Region { id, range: child_range, epoch, ..parent });
        }

        fn read(&mut self, region: &Region, scan: &Scan) -> Result<Answer> {
            if self.random.place(3) == 0 {
                self.split();
            }
            let known = self.map.find_by_id(region.id).map(|known| known.epoch);
            if known != Some(region.epoch) {
                return Err(Error::EpochNotMatch { current: vec![] });
            }
            assert!(region.range.contains_range(&scan.range) && !scan.range.is_empty());
            Ok(Answer::Pairs(pairs_of(scan)))
        }
    }

    fn pairs_of(scan: &Scan) -> Vec<(Bytes, Bytes)> {
        let mut pairs: Vec<_> = KEYS
            .into_iter()
            .filter(|key| scan.range.contains_key(key.as_bytes()))
            .map(|key| (Bytes::from(key), Bytes::from("value")))
            .collect();
        if scan.is_reverse {
            pairs.reverse();
        }
        pairs.truncate(scan.limit as usize);
        pairs
    }

    fn region(range: KeyRange) -> Region {
        Region { id: RegionId(2), range, epoch: Epoch::FIRST, peers: vec![] }
    }

    fn begin(scan: Scan, refusal: Error) -> Result<PastScan> {
        let context =
            RequestContext { region_id: RegionId(2), epoch: Some(Epoch::FIRST), ..RequestContext::default() };
        PastScan::new(Instant::ZERO, &context, scan, refusal)
    }

    #[test]
    fn the_answer_has_the_keys_of_the_region_that_the_client_knows() {
        let mut answered = 0;
        for seed in 0..2_000 {
            let mut regions = Regions { map: RangeMap::default(), random: Random::new(seed) };
            let past_range = KeyRange::new("b", "i");
            regions.map.insert(region(past_range.clone()));
            regions.map.insert(Region { id: RegionId(3), ..region(KeyRange::new("", "b")) });
            regions.map.insert(Region { id: RegionId(4), ..region(KeyRange::new("i", "")) });
            (0..3).for_each(|_| regions.split());
            let (start, end) = (regions.random.place(5), 4 + regions.random.place(6));
            let scan = Scan {
                range: KeyRange::new(KEYS[start], if end == 9 { "" } else { KEYS[end] }),
                limit: 1 + u32::try_from(regions.random.place(8)).unwrap(),
                is_key_only: false,
                is_reverse: regions.random.place(2) == 0,
            };
            let refusal = Error::EpochNotMatch { current: vec![] };
            let mut past_scan = begin(scan.clone(), refusal.clone()).unwrap();
            let (mut now, mut action) = (Instant::ZERO, Action::Look);
            let result = loop {
                now += Duration::from_millis(1);
                let event = match action {
                    Action::Look => Event::Looked(Past {
                        range: Some(past_range.clone()),
                        version: Some(9),
                        regions: regions
                            .map
                            .overlapping(&scan.range.intersection(&past_range))
                            .cloned()
                            .collect(),
                    }),
                    Action::Read(region, part) => Event::Read(regions.read(&region, &part)),
                    Action::Wait(_) => Event::Waited,
                    Action::Finish(result) => break result,
                };
                action = past_scan.on(now, event);
            };
            let expected = Scan { range: scan.range.intersection(&past_range), ..scan };
            match result {
                Ok(answer) => {
                    assert_eq!(answer, Answer::Pairs(pairs_of(&expected)), "seed {seed}");
                    answered += 1;
                }
                Err(error) => assert_eq!(error, refusal),
            }
        }
        assert!(answered > 1_900, "{answered} of 2,000 scans");
    }

    #[test]
    fn a_scan_is_refused_where_keys_are_elsewhere() {
        let scan = Scan { range: KeyRange::ALL, limit: 10, is_key_only: false, is_reverse: false };
        let refusal = Error::NotLeader { region_id: RegionId(2), leader: None };
        let refused = Action::Finish(Err(refusal.clone()));
        let mut past_scan = begin(scan.clone(), refusal).unwrap();
        let with_gap = [KeyRange::new("", "c"), KeyRange::new("d", "")];
        let regions: Vec<_> = with_gap.into_iter().map(|range| Arc::new(region(range))).collect();
        let past = Past { range: Some(KeyRange::ALL), version: Some(2), regions };
        assert_eq!(past_scan.on(Instant::ZERO, Event::Looked(past.clone())), Action::Wait(PAUSE));
        assert_eq!(past_scan.on(Instant::ZERO + TIMEOUT, Event::Looked(past.clone())), refused);
        let without_end = Past { regions: past.regions[..1].to_vec(), ..past };
        assert_eq!(past_scan.on(Instant::ZERO + TIMEOUT, Event::Looked(without_end)), refused);
        // This store has not applied the split that the client knows, and then never does.
        let behind = Past { version: Some(0), ..Past::default() };
        assert_eq!(past_scan.on(Instant::ZERO, Event::Looked(behind.clone())), Action::Wait(PAUSE));
        assert_eq!(past_scan.on(Instant::ZERO + TIMEOUT, Event::Looked(behind)), refused);
        assert!(begin(scan, Error::StaleTerm).is_err(), "another refusal stays");
    }
}
