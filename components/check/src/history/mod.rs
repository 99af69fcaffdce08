//! Histories of clients' requests and answers.
//!
//! Each key is a register. It is absent at first, and puts, deletes and compare-and-swaps change it. A history is
//! correct if each key has one order of its requests in which every request takes effect at one moment between its
//! call and its reply, and returns the value that the register then holds (Herlihy and Wing, 1990). Registers are
//! independent, so keys are checked one by one. A request on several keys is recorded as one request on each key.
//!
//! # Caveats
//!
//! Expiry is not modelled. Record values with a time to live under keys of their own, and do not check these.
//!
//! Give each write a value of its own. This shows more faults, because an old value cannot be mistaken for a new one,
//! and the check then takes only milliseconds for thousands of requests on a key. If many writes share a few values,
//! it may stay undecided.

mod explanation;
mod search;
mod shrink;

use std::collections::BTreeMap;

use types::Instant;

use self::search::{Decision, Register};

pub use explanation::Explanation;

/// A client. It has at most one request in flight, not counting those whose answer it no longer expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Client(pub u64);

/// A request that was called, and waits for its reply.
#[derive(Debug)]
pub struct Call(usize);

/// A moment among the events of a history.
#[derive(Clone, Copy, Debug)]
pub struct TimePoint(u64, Instant);

/// A client's request on one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    Get,
    Put {
        value: Vec<u8>,
    },
    Delete,
    /// Writes or removes the key if it has the expected value.
    CompareAndSwap {
        /// The expected value. `None` means that the key must not exist.
        expected: Option<Vec<u8>>,
        /// The new value. `None` removes the key.
        replacement: Option<Vec<u8>>,
    },
}

/// The result of a request for its client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A put or a delete has happened.
    Done,
    /// A get has found this value.
    Value(Option<Vec<u8>>),
    /// A compare-and-swap was decided.
    Swapped {
        /// True if the request has written.
        is_swapped: bool,
        /// The value that it found.
        previous: Option<Vec<u8>>,
    },
    /// The request has not happened and never will.
    Failed,
    /// The request may have happened, may happen later, or never.
    Undetermined,
}

/// A request in a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub client: Client,
    pub key: Vec<u8>,
    pub request: Request,
    /// `Undetermined` as long as there is no reply.
    pub outcome: Outcome,
    /// The time of the call, for people.
    pub called_at: Instant,
    /// The time of the reply, for people.
    pub returned_at: Option<Instant>,
    /// The place of the call among all events of the history.
    call_place: u64,
    /// The place of the reply.
    return_place: Option<u64>,
}

/// A recorder of requests.
///
/// The order of the calls of [`History::call`] and [`History::reply`] is the order of events that is checked. Call the
/// first before the request is sent, and the second after its answer has arrived. Instants are for people only.
#[derive(Debug, Default)]
pub struct History {
    records: Vec<Record>,
    event_count: u64,
}

/// The extent of a successful check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    pub key_count: usize,
    /// Requests with a known outcome, which constrain the order.
    pub determined_count: usize,
    /// Writes that may have happened.
    pub undetermined_count: usize,
    /// Attempted orders, over all keys.
    pub step_count: u64,
}

/// The reason why a history was not found to be correct.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// No order of a key's requests explains their answers.
    #[error("{0}")]
    NotLinearizable(Box<Explanation>),
    /// The search reached its limit. The history may be correct.
    #[error("key \"{}\": undecided after {step_count} steps", key.escape_ascii())]
    Undecided {
        key: Vec<u8>,
        /// The number of steps of the search.
        step_count: u64,
    },
}

impl History {
    /// Returns an empty history.
    #[must_use]
    pub fn new() -> History {
        History::default()
    }

    /// Records a client's call.
    pub fn call(&mut self, client: Client, key: &[u8], request: Request, now: Instant) -> Call {
        let call_place = self.next_place();
        self.records.push(Record {
            client,
            key: key.to_vec(),
            request,
            outcome: Outcome::Undetermined,
            called_at: now,
            returned_at: None,
            call_place,
            return_place: None,
        });
        Call(self.records.len() - 1)
    }

    /// Records the reply to a client.
    pub fn reply(&mut self, call: Call, outcome: Outcome, now: Instant) {
        let place = self.next_place();
        let record = &mut self.records[call.0];
        record.outcome = outcome;
        record.returned_at = Some(now);
        record.return_place = Some(place);
    }

    /// Returns the present moment.
    pub fn time_point(&mut self, now: Instant) -> TimePoint {
        TimePoint(self.next_place(), now)
    }

    /// Records a get that has taken effect between two earlier moments, and whose answer has become known later. Gets of several
    /// keys between two adjacent moments claim to show one instant.
    pub fn record_get(
        &mut self,
        client: Client,
        key: &[u8],
        value: Option<Vec<u8>>,
        from: TimePoint,
        to: TimePoint,
    ) {
        self.records.push(Record {
            client,
            key: key.to_vec(),
            request: Request::Get,
            outcome: Outcome::Value(value),
            called_at: from.1,
            returned_at: Some(to.1),
            call_place: from.0,
            return_place: Some(to.0),
        });
    }

    /// Returns the requests, in the order in which they were recorded.
    #[must_use]
    pub fn records(&self) -> &[Record] {
        &self.records
    }

    /// Checks that an order of the requests explains all answers. A request without a reply counts as
    /// undetermined.
    pub fn check(&self) -> Result<Summary, Violation> {
        let mut summary = Summary::default();
        for (key, records) in self.by_key() {
            let register = Register::new(&records);
            let (decision, step_count) = register.decide();
            summary.key_count += 1;
            summary.determined_count += register.determined_count();
            summary.undetermined_count += register.undetermined_count();
            summary.step_count += step_count;
            match decision {
                Decision::Linearizable => {}
                Decision::Stuck(stuck) => {
                    let explanation = Explanation::new(key, &register, &stuck);
                    return Err(Violation::NotLinearizable(Box::new(explanation)));
                }
                Decision::Undecided => return Err(Violation::Undecided { key: key.to_vec(), step_count }),
            }
        }
        Ok(summary)
    }

    /// Returns a few requests that prove the violation on a key by themselves: none of them can be left out. The key must be one
    /// for which [`History::check`] has found no order.
    #[must_use]
    pub fn smallest_violation(&self, key: &[u8]) -> Vec<Record> {
        shrink::shrink(self.by_key().remove(key).unwrap_or_default().into_iter().cloned().collect())
    }

    fn by_key(&self) -> BTreeMap<&[u8], Vec<&Record>> {
        let mut keys: BTreeMap<&[u8], Vec<&Record>> = BTreeMap::new();
        for record in &self.records {
            keys.entry(&record.key).or_default().push(record);
        }
        keys.values_mut().for_each(|records| records.sort_by_key(|record| record.call_place));
        keys
    }

    fn next_place(&mut self) -> u64 {
        self.event_count += 1;
        self.event_count
    }
}

#[cfg(test)]
mod tests;
