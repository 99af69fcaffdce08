//! The record of a run's requests, in a form that is small enough for millions of them.
//!
//! The first bytes of each written value are a stamp: a mark of the run, and the number of the write. The log keeps that number
//! and a checksum in place of the value.

use std::{
    collections::{BTreeSet, HashMap},
    hash::{BuildHasher, RandomState},
    ops::Bound,
    time::{Duration, Instant},
};

use bytes::Bytes;
use check::history::{Client, History, Outcome, Request};
use client::core::{Reply, Work};
use types::{Answer, Scan};

/// The length of a stamp, such as `@5f3a9c-00000042`.
pub(crate) const STAMP_BYTES: usize = 16;

/// The bytes of a stamp before its number.
const MARK_BYTES: usize = 8;

pub(super) struct Log {
    mark: String,
    may_have_keys: bool,
    /// The checksum of each written value, by its number.
    checksums: Vec<u32>,
    keys: Vec<Bytes>,
    places: HashMap<Bytes, u32>,
    /// The keys whose last acknowledged write has left a value. A scan that passes one of them over has found it absent.
    present: BTreeSet<Bytes>,
    entries: Vec<Entry>,
    /// The numbers of the clients without a request in flight, and the number of all.
    idle_clients: Vec<u32>,
    client_count: u32,
    created: Instant,
    /// The start of the run, in nanoseconds from `created`.
    start_nanos: u64,
    last_nanos: u64,
}

/// A request in flight.
pub(super) struct Call {
    work: Work,
    client: u32,
    called_nanos: u64,
}

/// A request on one key that has not failed.
#[derive(Clone, Copy)]
struct Entry {
    key: u32,
    client: u32,
    called_nanos: u64,
    returned_nanos: u64,
    access: Access,
    is_determined: bool,
}

#[derive(Clone, Copy)]
enum Access {
    Read {
        found: Value,
    },
    /// A put, or a delete.
    Write {
        value: Value,
    },
    /// An undetermined one counts as swapped.
    Swap {
        expected: Value,
        replacement: Value,
        found: Value,
        is_swapped: bool,
    },
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Value {
    Absent,
    /// The value of the write with this number.
    Written(u32),
    /// A value that this run has not written, with its checksum.
    Foreign(u32),
}

impl Log {
    pub(super) fn new(may_have_keys: bool) -> Log {
        Log {
            // The seed would give an earlier run on the same cluster the same mark.
            mark: format!("@{:06x}-", RandomState::new().hash_one(0) & 0xff_ffff),
            may_have_keys,
            checksums: Vec::new(),
            keys: Vec::new(),
            places: HashMap::new(),
            present: BTreeSet::new(),
            entries: Vec::new(),
            idle_clients: Vec::new(),
            client_count: 0,
            created: Instant::now(),
            start_nanos: 0,
            last_nanos: 0,
        }
    }

    /// Returns the number of entries, or that of stamps if more writes have failed.
    pub(super) fn len(&self) -> u64 {
        self.entries.len().max(self.checksums.len()) as u64
    }

    pub(super) fn mark_start(&mut self) {
        self.start_nanos = self.now();
    }

    /// Stamps the values of a request that is about to be sent.
    pub(super) fn call(&mut self, work: &mut Work) -> Call {
        if let Work::Put(pair) = work {
            self.stamp(&mut pair.value);
        } else if let Work::BatchPut { pairs } = work {
            pairs.iter_mut().for_each(|pair| self.stamp(&mut pair.value));
        } else if let Work::CompareAndSwap(swap) = work {
            swap.replacement.iter_mut().for_each(|value| self.stamp(value));
        }
        let client = self.idle_clients.pop().unwrap_or_else(|| {
            self.client_count += 1;
            self.client_count
        });
        Call { work: work.clone(), client, called_nanos: self.now() }
    }

    pub(super) fn reply(&mut self, call: Call, result: &client::Result<Reply>) {
        let (Call { work, client, called_nanos }, returned_nanos) = (call, self.now());
        self.idle_clients.push(client);
        if result.as_ref().is_err_and(|error| !error.is_undetermined() || !work.is_write()) {
            return;
        }
        for (key, access) in self.accesses(work, result.as_ref().ok()) {
            let is_determined = result.is_ok();
            match access.written().filter(|_| is_determined) {
                Some(Value::Absent) => drop(self.present.remove(&key)),
                Some(Value::Written(_) | Value::Foreign(_)) => drop(self.present.insert(key.clone())),
                None => {}
            }
            let key = self.place_of(&key);
            self.entries.push(Entry { key, client, called_nanos, returned_nanos, access, is_determined });
        }
    }

    /// Returns the keys that some request has written or may have written, in ascending order.
    pub(super) fn written_keys(&self) -> Vec<Bytes> {
        let mut is_written = vec![false; self.keys.len()];
        self.entries
            .iter()
            .for_each(|entry| is_written[entry.key as usize] |= entry.access.written().is_some());
        let mut keys: Vec<_> =
            self.keys.iter().zip(is_written).filter(|(_, is)| *is).map(|(key, _)| key.clone()).collect();
        keys.sort_unstable();
        keys
    }

    /// Returns the numbers of acknowledged and of undetermined writes.
    pub(super) fn write_counts(&self) -> (u64, u64) {
        let writes = || self.entries.iter().filter(|entry| entry.access.written().is_some());
        let acknowledged_count = writes().filter(|entry| entry.is_determined).count() as u64;
        (acknowledged_count, writes().count() as u64 - acknowledged_count)
    }

    /// Returns the history of one key after the other.
    pub(super) fn histories(&mut self) -> impl Iterator<Item = (&[u8], History)> {
        self.entries.sort_unstable_by_key(|entry| (entry.key, entry.called_nanos));
        let log = &*self;
        log.entries.chunk_by(|one, other| one.key == other.key).map(|entries| {
            let key = &log.keys[entries[0].key as usize][..];
            (key, log.history(key, entries))
        })
    }

    fn history(&self, key: &[u8], entries: &[Entry]) -> History {
        let mut history = History::new();
        let is_foreign = |value: &Value| matches!(value, Value::Foreign(_));
        let first = entries.iter().filter_map(|entry| entry.access.found()).find(is_foreign);
        if let Some(value) = first.filter(|_| self.may_have_keys).and_then(Value::label) {
            let call = history.call(Client(0), key, Request::Put { value }, types::Instant::ZERO);
            history.reply(call, Outcome::Done, types::Instant::ZERO);
        }
        let times = |(at, entry): (usize, &Entry)| [(entry.called_nanos, at), (entry.returned_nanos, at)];
        let mut events: Vec<_> = entries.iter().enumerate().flat_map(times).collect();
        events.sort_unstable();
        let mut calls: Vec<_> = entries.iter().map(|_| None).collect();
        for (nanos, at) in events {
            let now = types::Instant::ZERO + Duration::from_nanos(nanos.saturating_sub(self.start_nanos));
            let entry = &entries[at];
            match calls[at].take() {
                None => {
                    calls[at] =
                        Some(history.call(Client(entry.client.into()), key, entry.access.request(), now))
                }
                Some(call) if entry.is_determined => history.reply(call, entry.access.outcome(), now),
                Some(call) => history.reply(call, Outcome::Undetermined, now),
            }
        }
        history
    }

    /// Returns what a request has done to each of its keys. An undetermined write has no reply.
    fn accesses(&self, work: Work, reply: Option<&Reply>) -> Vec<(Bytes, Access)> {
        let read =
            |key: &Bytes, found: Option<&Bytes>| (key.clone(), Access::Read { found: self.value_of(found) });
        let put = |pair: types::Pair| (pair.key, Access::Write { value: self.value_of(Some(&pair.value)) });
        match (work, reply) {
            (Work::Put(pair), _) => vec![put(pair)],
            (Work::BatchPut { pairs }, _) => pairs.into_iter().map(put).collect(),
            (Work::Delete { key }, _) => vec![(key, Access::Write { value: Value::Absent })],
            (Work::CompareAndSwap(swap), reply) => {
                let [expected, replacement] =
                    [&swap.expected, &swap.replacement].map(|it| self.value_of(it.as_ref()));
                let (is_swapped, found) = match reply {
                    Some(Reply::Written(types::Outcome::Swapped { is_swapped, previous })) => {
                        (*is_swapped, self.value_of(previous.as_ref()))
                    }
                    Some(_) | None => (true, expected),
                };
                vec![(swap.key, Access::Swap { expected, replacement, found, is_swapped })]
            }
            (Work::Get { key }, Some(Reply::Read(Answer::Value(found)))) => vec![read(&key, found.as_ref())],
            (Work::BatchGet { keys }, Some(Reply::Read(Answer::Pairs(pairs)))) => {
                let found: HashMap<_, _> = pairs.iter().map(|(key, value)| (key, value)).collect();
                keys.iter().map(|key| read(key, found.get(key).copied())).collect()
            }
            (Work::Scan(scan), Some(Reply::Read(Answer::Pairs(pairs)))) => {
                let found = pairs.iter().map(|(key, value)| read(key, Some(value)));
                found.chain(self.passed_over(&scan, pairs).map(|key| read(key, None))).collect()
            }
            (work, reply) => unreachable!("no workload has {work:?}, or no driver answers it with {reply:?}"),
        }
    }

    /// Returns the keys that should have a value, and that a scan has not returned although it has passed them.
    fn passed_over<'a>(
        &'a self,
        scan: &'a Scan,
        pairs: &'a [(Bytes, Bytes)],
    ) -> impl Iterator<Item = &'a Bytes> {
        let last = pairs.last().filter(|_| pairs.len() >= scan.limit as usize).map(|(key, _)| key);
        let behind =
            self.present.range::<Bytes, _>((Bound::Included(&scan.range.start_key), Bound::Unbounded));
        let passed =
            behind.take_while(move |key| scan.range.contains_key(key) && last.is_none_or(|last| *key < last));
        passed.filter(|key| pairs.binary_search_by(|(other, _)| other.cmp(key)).is_err())
    }

    fn stamp(&mut self, value: &mut Bytes) {
        let stamp = format!("{}{:08}", self.mark, self.checksums.len());
        *value = [stamp.as_bytes(), &value[STAMP_BYTES..]].concat().into();
        self.checksums.push(crc32c::crc32c(value));
    }

    fn value_of(&self, value: Option<&Bytes>) -> Value {
        let Some(value) = value else { return Value::Absent };
        let checksum = crc32c::crc32c(value);
        let digits = value.get(MARK_BYTES..STAMP_BYTES).filter(|_| value.starts_with(self.mark.as_bytes()));
        let number = digits.and_then(|digits| str::from_utf8(digits).ok()?.parse::<u32>().ok());
        number
            .filter(|number| self.checksums.get(*number as usize) == Some(&checksum))
            .map_or(Value::Foreign(checksum), Value::Written)
    }

    fn place_of(&mut self, key: &Bytes) -> u32 {
        if let Some(place) = self.places.get(key) {
            return *place;
        }
        // A key of an answer would keep the whole message in memory.
        let (key, place) =
            (Bytes::copy_from_slice(key), u32::try_from(self.keys.len()).expect("the history is bounded"));
        self.keys.push(key.clone());
        self.places.insert(key, place);
        place
    }

    /// Returns the time. No two events share one, so the times give their order.
    fn now(&mut self) -> u64 {
        let nanos = u64::try_from(self.created.elapsed().as_nanos()).unwrap_or(u64::MAX);
        self.last_nanos = nanos.max(self.last_nanos + 1);
        self.last_nanos
    }
}

impl Access {
    fn found(self) -> Option<Value> {
        match self {
            Access::Read { found } | Access::Swap { found, .. } => Some(found),
            Access::Write { .. } => None,
        }
    }

    fn written(self) -> Option<Value> {
        match self {
            Access::Write { value } | Access::Swap { replacement: value, is_swapped: true, .. } => {
                Some(value)
            }
            Access::Read { .. } | Access::Swap { .. } => None,
        }
    }

    fn request(self) -> Request {
        match self {
            Access::Read { .. } => Request::Get,
            Access::Write { value } => value.label().map_or(Request::Delete, |value| Request::Put { value }),
            Access::Swap { expected, replacement, .. } => {
                Request::CompareAndSwap { expected: expected.label(), replacement: replacement.label() }
            }
        }
    }

    fn outcome(self) -> Outcome {
        match self {
            Access::Read { found } => Outcome::Value(found.label()),
            Access::Write { .. } => Outcome::Done,
            Access::Swap { found, is_swapped, .. } => {
                Outcome::Swapped { is_swapped, previous: found.label() }
            }
        }
    }
}

impl Value {
    /// Returns the text that stands for the value in a history.
    fn label(self) -> Option<Vec<u8>> {
        match self {
            Value::Absent => None,
            Value::Written(number) => Some(format!("value {number}").into()),
            Value::Foreign(checksum) => Some(format!("foreign value {checksum:08x}").into()),
        }
    }
}
