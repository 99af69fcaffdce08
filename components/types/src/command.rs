//! Commands and queries of clients, the form of commands in the log, and the answers.

use bytes::Bytes;

use crate::{
    ClusterVersion, Index, KeyRange, RegionSize, Term, WallTime,
    feed::Feeds,
    txn::{Timestamp, TxnAnswer, TxnCommand, TxnOutcome, TxnQuery},
};

/// A change of one region's data. Keys are user keys without the kind byte.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Sets one key.
    Put(Pair),
    /// Sets several keys, all or none.
    BatchPut {
        /// In the caller's order. If a key repeats, its last pair wins.
        pairs: Vec<Pair>,
    },
    /// Removes one key. It succeeds if the key does not exist.
    Delete { key: Bytes },
    /// Removes several keys, all or none.
    BatchDelete { keys: Vec<Bytes> },
    /// Removes every key of a range. The store cuts the range to the region before it proposes the command.
    DeleteRange { range: KeyRange },
    /// Changes one key if it has the expected value.
    CompareAndSwap(CompareAndSwap),
    /// Changes rows of the placement group. Every other region refuses it.
    Placement(PlacementTxn),
    /// Removes the values of a range that have expired at `expired_by`, and at the time of the entry. Only stores propose it.
    RemoveExpired { range: KeyRange, expired_by: WallTime },
    /// A step of a client's transaction.
    Txn(Box<TxnCommand>),
    /// Lets the region with these keys refuse every later write with an [owner](Request::owner) below this one.
    Fence {
        range: KeyRange,
        least_owner: u64,
        /// The whole range of the restore, if clients must stay out of it. In a box, so that other commands do not grow.
        closed: Option<Box<KeyRange>>,
    },
    /// Gives the region this list, unless it has a newer one. Only stores propose it.
    Feeds(Feeds),
    /// Ingests files that every peer has staged. Only stores propose it, in place of a batch put or a commit in one phase.
    Load(Box<Load>),
}

/// The files with the pairs of one request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Load {
    /// The smallest range with the keys.
    pub range: KeyRange,
    /// The only place in the log at which it takes effect. The leader has checked the state before it.
    pub term: Term,
    pub index: Index,
    /// The leader's numbers for the files.
    pub ids: Vec<u64>,
    /// Zero unless the keys are those of a transaction.
    pub start_ts: Timestamp,
    pub size: RegionSize,
    /// The earliest expiry among the values; zero if none expires.
    pub first_expiry: WallTime,
}

/// The effect of a command on the size of its region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SizeEffect {
    /// It writes values, so it needs room on the disk.
    Writes,
    /// It finishes work that the region has accepted. A refusal would leave locks, so it passes an overload and a full disk.
    Finishes,
    /// It removes single keys.
    RemovesKeys,
    /// It removes every key of a range.
    RemovesRange,
    /// It writes a row that does not count in the size, and passes an overload and a full disk.
    None,
}

/// A key and its new value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pair {
    pub key: Bytes,
    /// May be empty.
    pub value: Bytes,
    /// Seconds until the value expires, counted on the region clock from the moment at which the command is applied.
    /// Zero means never.
    pub ttl_seconds: u64,
}

/// A conditional change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompareAndSwap {
    pub key: Bytes,
    /// The value that the key must have. `None` means that it must not exist. (An expired value does not exist.)
    pub expected: Option<Bytes>,
    /// The new value. `None` means that the key is removed.
    pub replacement: Option<Bytes>,
    /// Seconds until the replacement expires. Zero means never.
    pub ttl_seconds: u64,
}

/// A transaction on placement's rows. If all conditions hold, all writes happen; otherwise none does (decision 0021).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlacementTxn {
    /// The term in which the placement leader leads group 1. The transaction is refused if its entry has another term.
    pub term: Term,
    pub conditions: Vec<Condition>,
    /// Rows to set (`Some`) or remove (`None`), keys without the kind byte.
    pub writes: Vec<(Bytes, Option<Bytes>)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The row does not exist.
    Absent { key: Bytes },
    /// The row has exactly this value.
    Equals { key: Bytes, value: Bytes },
    /// The row does not exist, or holds an 8-byte big-endian number not above this one. So a bound in a row never goes
    /// back.
    AtMost { key: Bytes, number: u64 },
}

impl Command {
    /// Returns the first of the single keys that the command names.
    #[must_use]
    pub fn first_key(&self) -> Option<&Bytes> {
        match self {
            Command::Put(Pair { key, .. })
            | Command::Delete { key }
            | Command::CompareAndSwap(CompareAndSwap { key, .. }) => Some(key),
            Command::BatchPut { pairs } => pairs.first().map(|pair| &pair.key),
            Command::BatchDelete { keys } => keys.first(),
            Command::Txn(command) => command.keys().next(),
            Command::DeleteRange { .. }
            | Command::Placement(_)
            | Command::RemoveExpired { .. }
            | Command::Feeds(_)
            | Command::Load(_)
            | Command::Fence { .. } => None,
        }
    }

    /// Returns the effect on the size of the region.
    #[must_use]
    pub fn size_effect(&self) -> SizeEffect {
        match self {
            Command::Put(_) | Command::BatchPut { .. } | Command::Load(_) | Command::Placement(_) => {
                SizeEffect::Writes
            }
            Command::CompareAndSwap(swap) if swap.replacement.is_some() => SizeEffect::Writes,
            Command::CompareAndSwap(_)
            | Command::Delete { .. }
            | Command::BatchDelete { .. }
            | Command::RemoveExpired { .. } => SizeEffect::RemovesKeys,
            Command::DeleteRange { .. } => SizeEffect::RemovesRange,
            Command::Txn(command) => command.size_effect(),
            Command::Fence { .. } | Command::Feeds(_) => SizeEffect::None,
        }
    }

    /// Returns whether the command begins a change of values in a range. The steps that end a transaction do not, nor does the
    /// upkeep of stores.
    #[must_use]
    pub fn begins_change_in(&self, range: &KeyRange) -> bool {
        match self {
            Command::Put(Pair { key, .. })
            | Command::Delete { key }
            | Command::CompareAndSwap(CompareAndSwap { key, .. }) => range.contains_key(key),
            Command::BatchPut { pairs } => pairs.iter().any(|pair| range.contains_key(&pair.key)),
            Command::BatchDelete { keys } => keys.iter().any(|key| range.contains_key(key)),
            Command::DeleteRange { range: deleted } => range.overlaps(deleted),
            Command::Load(load) => range.overlaps(&load.range),
            Command::Txn(command) => {
                command.doomed_range().is_some_and(|doomed| range.overlaps(doomed))
                    || (command.locking_ts().is_some() && command.keys().any(|key| range.contains_key(key)))
            }
            Command::Placement(_)
            | Command::RemoveExpired { .. }
            | Command::Fence { .. }
            | Command::Feeds(_) => false,
        }
    }

    /// Returns the step of a transaction, if the command is one.
    #[must_use]
    pub fn txn(&self) -> Option<&TxnCommand> {
        if let Command::Txn(command) = self { Some(command) } else { None }
    }

    /// Returns the shortest time to live of the values that the command may write; `None` if none of them expires.
    #[must_use]
    pub fn shortest_ttl_seconds(&self) -> Option<u64> {
        let expires = |ttl_seconds: &u64| *ttl_seconds > 0;
        match self {
            Command::Put(Pair { ttl_seconds, .. })
            | Command::CompareAndSwap(CompareAndSwap { ttl_seconds, .. }) => {
                Some(*ttl_seconds).filter(expires)
            }
            Command::BatchPut { pairs } => pairs.iter().map(|pair| pair.ttl_seconds).filter(expires).min(),
            Command::Delete { .. }
            | Command::BatchDelete { .. }
            | Command::DeleteRange { .. }
            | Command::Placement(_)
            | Command::RemoveExpired { .. }
            | Command::Fence { .. }
            | Command::Feeds(_)
            | Command::Load(_)
            | Command::Txn(_) => None,
        }
    }

    /// Changes every user key with `on_key`, and every range of user keys with `on_range`. Ends at the first error.
    pub fn change_keys<E>(
        &mut self,
        on_key: impl Fn(&mut Bytes) -> Result<(), E>,
        on_range: impl Fn(&mut KeyRange),
    ) -> Result<(), E> {
        match self {
            Command::Put(pair) => on_key(&mut pair.key),
            Command::BatchPut { pairs } => pairs.iter_mut().try_for_each(|pair| on_key(&mut pair.key)),
            Command::Delete { key } => on_key(key),
            Command::BatchDelete { keys } => keys.iter_mut().try_for_each(on_key),
            Command::DeleteRange { range }
            | Command::RemoveExpired { range, .. }
            | Command::Fence { range, .. } => {
                on_range(range);
                Ok(())
            }
            Command::CompareAndSwap(swap) => on_key(&mut swap.key),
            Command::Txn(command) => command.change_keys(on_key, on_range),
            // No client sends these.
            Command::Placement(_) | Command::Feeds(_) | Command::Load(_) => Ok(()),
        }
    }
}

impl SessionStamp {
    /// The sequence numbers that a client may use above its low-water mark.
    pub const WINDOW: u64 = 1_024;

    /// Returns the client id that a timestamp makes.
    #[must_use]
    pub fn client_id(physical_ms: u64, logical: u64) -> u64 {
        Timestamp::at(WallTime(physical_ms)).0 | logical
    }

    /// Returns the time at which the session began.
    #[must_use]
    pub fn began(&self) -> WallTime {
        SessionStamp::time_of(self.client_id)
    }

    /// Returns the time in a client id.
    #[must_use]
    pub fn time_of(client_id: u64) -> WallTime {
        Timestamp(client_id).time()
    }

    /// Checks that the sequence number lies in the window of its low-water mark.
    pub fn check(&self) -> Result<(), SessionRefusal> {
        let distance = self.sequence.checked_sub(self.low_water_mark);
        let is_inside = (1..u64::MAX).contains(&self.sequence)
            && distance.is_some_and(|distance| distance < SessionStamp::WINDOW);
        if is_inside { Ok(()) } else { Err(SessionRefusal::OutsideWindow) }
    }
}

impl From<Command> for Request {
    fn from(command: Command) -> Request {
        Request { session: None, owner: 0, command }
    }
}

impl From<TxnCommand> for Request {
    fn from(command: TxnCommand) -> Request {
        Command::from(command).into()
    }
}

impl From<TxnCommand> for Command {
    fn from(command: TxnCommand) -> Command {
        Command::Txn(Box::new(command))
    }
}

impl From<TxnOutcome> for Outcome {
    fn from(outcome: TxnOutcome) -> Outcome {
        Outcome::Txn(Box::new(outcome))
    }
}

impl From<TxnQuery> for Query {
    fn from(query: TxnQuery) -> Query {
        Query::Txn(Box::new(query))
    }
}

impl Query {
    /// Returns whether the query asks for values in a range. A scan counts with all of its range, whatever its limit.
    #[must_use]
    pub fn reads_values_in(&self, range: &KeyRange) -> bool {
        match self {
            Query::Get { key } | Query::KeyTtl { key } => range.contains_key(key),
            Query::BatchGet { keys } => keys.iter().any(|key| range.contains_key(key)),
            Query::Scan(scan) => range.overlaps(&scan.range),
            Query::BatchScan { scans } => scans.iter().any(|scan| range.overlaps(&scan.range)),
            Query::Checksum { ranges } | Query::DecodedChecksum { ranges } => {
                ranges.iter().any(|own| range.overlaps(own))
            }
            Query::Txn(query) => query.reads_values_in(range),
            Query::PlacementRows { .. } => false,
        }
    }

    /// Returns the key at which the query begins.
    #[must_use]
    pub fn first_key(&self) -> Option<&Bytes> {
        match self {
            Query::Get { key } | Query::KeyTtl { key } => Some(key),
            Query::BatchGet { keys } => keys.first(),
            Query::Scan(scan) => Some(&scan.range.start_key),
            Query::BatchScan { scans } => scans.first().map(|scan| &scan.range.start_key),
            Query::Txn(query) => match &**query {
                TxnQuery::Get { keys, .. } => keys.first(),
                TxnQuery::Scan(scan) => scan.ranges.first().map(|range| &range.start_key),
                TxnQuery::Locks(_) => None,
            },
            Query::Checksum { .. } | Query::DecodedChecksum { .. } | Query::PlacementRows { .. } => None,
        }
    }

    /// Returns the read of a transaction, if the query is one.
    #[must_use]
    pub fn txn(&self) -> Option<&TxnQuery> {
        if let Query::Txn(query) = self { Some(query) } else { None }
    }

    /// Changes every user key with `on_key`, and every range of user keys with `on_range`. Ends at the first error.
    pub fn change_keys<E>(
        &mut self,
        on_key: impl Fn(&mut Bytes) -> Result<(), E>,
        on_range: impl Fn(&mut KeyRange),
    ) -> Result<(), E> {
        match self {
            Query::Get { key } | Query::KeyTtl { key } => return on_key(key),
            Query::BatchGet { keys } => return keys.iter_mut().try_for_each(on_key),
            Query::Txn(query) => return query.change_keys(on_key, on_range),
            Query::Scan(scan) => on_range(&mut scan.range),
            Query::BatchScan { scans } => scans.iter_mut().for_each(|scan| on_range(&mut scan.range)),
            Query::Checksum { ranges } | Query::DecodedChecksum { ranges } => {
                ranges.iter_mut().for_each(on_range)
            }
            // Its rows are no keys of users.
            Query::PlacementRows { .. } => {}
        }
        Ok(())
    }
}

/// The name of a request within its session, by which a retry gets the answer of the first attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SessionStamp {
    /// A timestamp of the cluster, so that it is unique and tells the time at which the session began.
    pub client_id: u64,
    /// Counts the requests of the session from one on.
    pub sequence: u64,
    /// The client needs no answer to any request below this number any more, so they may be forgotten.
    pub low_water_mark: u64,
    /// True if the request is one of several parts of a write that a split has divided after its first attempt. The parts
    /// share the number, and a merge may bring them to one region again.
    pub is_part: bool,
    /// Zero, or a hash of the name of a client that is limited to prefixes. Sessions of different holders share nothing, so such a
    /// client cannot read the answers of another one, or suppress its writes, by using its id.
    pub holder: u32,
}

/// The reason why a region refused a request of a session. It did not carry the request out this time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionRefusal {
    /// The session was idle for too long, or its client id is no timestamp of the cluster. If there was an earlier attempt,
    /// the region may have carried that out.
    #[error("the session has expired: begin a new one, with a new timestamp of the cluster as its client id")]
    Expired,
    /// The client has said that it needs the answer no more.
    #[error(
        "the sequence number is below the session's low-water mark, so the region has dropped its answer"
    )]
    Acknowledged,
    #[error(
        "the sequence number is zero, below its low-water mark, or {} or more above it: a session has at most {} \
         writes open",
        SessionStamp::WINDOW,
        SessionStamp::WINDOW
    )]
    OutsideWindow,
    /// An earlier attempt has changed nothing, and no later one will.
    #[error(
        "an earlier attempt of this compare-and-swap found another value and changed nothing; the value was too large to \
         be kept, so repeat the request under a new sequence number"
    )]
    ValueNotKept,
}

/// A request within a log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The session of the request, if it has one.
    pub session: Option<SessionStamp>,
    /// The [owner](crate::OpenRestore::owner) of the restore that writes, or zero.
    pub owner: u64,
    pub command: Command,
}

/// The payload of an [`crate::EntryKind::Command`] entry: all requests that were joined into one proposal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogCommand {
    /// The proposer's active version. It alone chooses the rules by which the requests are applied.
    pub version: ClusterVersion,
    /// The proposer's wall clock. Applying the entry raises the region clock to it.
    pub wall: WallTime,
    /// Sessions without a write since this time are over. Zero if no request belongs to a session.
    pub session_horizon: WallTime,
    /// A highest forgotten client id that placement has not given out, and the id that replaces it before the requests.
    pub forgotten_reset: Option<(u64, u64)>,
    /// The least commit timestamp that the region may choose in this entry: no read has named it. Zero: it may choose none.
    /// It is also the timestamp of the entry's raw changes in a feed.
    pub min_commit_ts: Timestamp,
    /// The requests are applied in order. Each gets an answer of its own.
    pub requests: Vec<Request>,
}

/// The result of an applied command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The command took effect.
    Done,
    /// A compare-and-swap was decided.
    Swapped {
        /// True if the key had the expected value and was changed.
        is_swapped: bool,
        /// The earlier value of the key. `None` means that it did not exist.
        previous: Option<Bytes>,
    },
    /// A placement transaction was decided. If a condition did not hold, or its term had passed, nothing changed.
    Placement {
        /// True if the writes happened.
        is_committed: bool,
    },
    /// A step of a client's transaction was decided.
    Txn(Box<TxnOutcome>),
}

/// A question about one region's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Query {
    /// The value of one key.
    Get { key: Bytes },
    /// The values of several keys. The answer leaves out keys that do not exist.
    BatchGet { keys: Vec<Bytes> },
    /// The pairs of a range, in ascending or descending order.
    Scan(Scan),
    /// Several scans of one region's data at the same moment.
    BatchScan { scans: Vec<Scan> },
    /// The seconds until a value expires.
    KeyTtl { key: Bytes },
    /// The XOR of CRC-64/XZ over key and value of each pair, with counts.
    Checksum { ranges: Vec<KeyRange> },
    /// The same for keys that are stored in memcomparable form. It sums them as their client has written them.
    DecodedChecksum { ranges: Vec<KeyRange> },
    /// A page of placement's rows, in order of their keys. Only the placement group answers it.
    PlacementRows {
        prefix: Bytes,
        /// The last key of the previous page. Empty for the first page.
        after: Bytes,
    },
    /// A read of a client's transaction.
    Txn(Box<TxnQuery>),
}

/// A scan. The store cuts it to its region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    /// The requested keys, in ascending form even if `is_reverse` is set.
    pub range: KeyRange,
    /// The most pairs in the answer. Zero asks for none.
    pub limit: u32,
    /// True if the answer leaves out the values.
    pub is_key_only: bool,
    /// True if the pairs come in descending order.
    pub is_reverse: bool,
}

/// The answer to a [`Query`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The answer to `Get`.
    Value(Option<Bytes>),
    /// The answer to `BatchGet`, `Scan`, `BatchScan` (in the order of the scans) and `PlacementRows` (an empty answer
    /// means that the previous page was the last).
    Pairs(Vec<(Bytes, Bytes)>),
    /// The answer to `KeyTtl`. `None` means that the key does not exist, and zero that its value never expires.
    Ttl(Option<u64>),
    /// The answer to `Checksum` and `DecodedChecksum`.
    Checksum {
        /// The XOR of the pairs' checksums.
        checksum: u64,
        total_pairs: u64,
        /// Bytes of keys and values.
        total_bytes: u64,
    },
    /// The answer to `Txn`.
    Txn(TxnAnswer),
}
