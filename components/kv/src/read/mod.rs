//! Queries and their answers. Each kind has a file of its own.
//!
//! The time of the scope decides about expiry, by the same rule as for commands (decision 0024).
//! Scans and checksums are cut to the region, because clients send a whole range to each region in it. An answer is
//! whole or refused, never cut short (see [`crate::limits::ANSWER_BYTES_MAX`]).
//!
//! A [`Reading`] works in slices, so that its caller can serve other requests in between. All slices see the same
//! snapshot.
//!
//! # Caveats
//!
//! A scan passes over expired values and [names them](Reading::passed_expired). Until their leader has removed these, its work is
//! bounded by the size of the region, and not by the limit of the scan.

pub(crate) mod answer_size;
mod budget;
mod checksum;
pub(crate) mod live;
mod page;
pub(crate) mod passed;
mod placement_rows;
mod point;
mod scan;
mod without_values;

use bytes::Bytes;
use engine::KvSnapshot;
use types::{Answer, KeyRange, Query, RegionId};

pub use self::{budget::Budget, page::page};
use self::{checksum::Checksum, point::BatchGet, scan::Scans, without_values::WithoutValues};
use crate::{
    Error, RegionTime, Result,
    limits::{QUERY_PAIRS_MAX, QUERY_RANGES_MAX},
    txn::TxnReading,
};

/// The region and the moment in which a query is answered.
#[derive(Clone, Copy, Debug)]
pub struct ReadScope<'a> {
    pub region_id: RegionId,
    /// The keys that the region holds in the snapshot. The placement group ignores it.
    pub range: &'a KeyRange,
    /// The time of the answer. Values that have expired by then do not exist.
    pub time: RegionTime,
}

/// The expiries of a region's values, as far as they are known without a look at them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiries {
    /// No value has one.
    None,
    /// None has come yet.
    Later,
    Any,
}

/// A query that is being answered.
pub struct Reading(Work);

/// The place that a read of ranges has reached.
#[derive(Debug)]
pub struct Progress {
    /// The number of ranges that are not finished.
    pub range_count: usize,
    /// The key between the pairs that are read in the first of them, and the others.
    pub key: Bytes,
}

enum Work {
    /// A query that is answered in one slice.
    Short(Query),
    /// The TTL of a key in a region without expiries.
    LastingTtl(Bytes),
    BatchGet(BatchGet),
    Scans(Scans),
    Checksum(Checksum),
    Txn(TxnReading),
}

impl Reading {
    /// Begins to answer a query. Fails if the query asks for too much.
    pub fn new(query: Query) -> Result<Reading> {
        Ok(Reading(match query {
            Query::Get { .. } | Query::KeyTtl { .. } | Query::PlacementRows { .. } => Work::Short(query),
            Query::BatchGet { keys } => {
                check_count("keys", keys.len(), QUERY_PAIRS_MAX)?;
                Work::BatchGet(BatchGet::new(keys))
            }
            Query::Txn(query) => Work::Txn(TxnReading::new(*query)?),
            Query::Scan(scan) => Work::Scans(Scans::new(vec![scan])?),
            Query::BatchScan { scans } => {
                check_count("ranges", scans.len(), QUERY_RANGES_MAX)?;
                Work::Scans(Scans::new(scans)?)
            }
            Query::Checksum { ranges } => Work::Checksum(Checksum::new(ranges, false)?),
            Query::DecodedChecksum { ranges } => Work::Checksum(Checksum::new(ranges, true)?),
        }))
    }

    /// Lets key-only scans pass over large values, as far as the region's `expiries` in the snapshot allow.
    pub fn spare_values(&mut self, expiries: impl FnOnce() -> Expiries) {
        if let Work::Scans(work) = &mut self.0 {
            work.spare_values(|| expiries() != Expiries::Any);
        }
    }

    /// Does the same, also for a TTL query. That needs a seek, which costs more than a get from the cache.
    pub fn spare_the_disk(&mut self, expiries: impl FnOnce() -> Expiries) {
        let Work::Short(Query::KeyTtl { key }) = &self.0 else { return self.spare_values(expiries) };
        if expiries() == Expiries::None {
            self.0 = Work::LastingTtl(key.clone());
        }
    }

    /// Returns whether one slice answers the query, whatever its budget.
    #[must_use]
    pub fn is_short(&self) -> bool {
        matches!(&self.0, Work::Short(_) | Work::LastingTtl(_))
            || matches!(&self.0, Work::Txn(work) if work.is_short())
    }

    /// Returns the bytes of an incomplete answer that are held in memory.
    #[must_use]
    pub fn gathered_bytes(&self) -> usize {
        match &self.0 {
            Work::Short(_) | Work::LastingTtl(_) | Work::Checksum(_) => 0,
            Work::BatchGet(work) => work.gathered_bytes(),
            Work::Scans(work) => work.gathered_bytes(),
            Work::Txn(work) => work.gathered_bytes(),
        }
    }

    /// Returns the place of an unfinished scan or checksum.
    #[must_use]
    pub fn progress(&self) -> Option<Progress> {
        match &self.0 {
            Work::Short(_) | Work::LastingTtl(_) | Work::BatchGet(_) => None,
            Work::Scans(work) => work.progress(),
            Work::Checksum(work) => work.progress(),
            Work::Txn(work) => work.progress(),
        }
    }

    /// Returns the range of the deleted keys that a transaction's scan has passed, if they were many.
    #[must_use]
    pub fn passed_deletions(&self) -> Option<KeyRange> {
        if let Work::Txn(work) = &self.0 { work.passed_deletions() } else { None }
    }

    /// Returns the range of the expired values that a scan or a checksum has passed, if they were many.
    #[must_use]
    pub fn passed_expired(&self) -> Option<KeyRange> {
        match &self.0 {
            Work::Scans(work) => work.expired.if_many(),
            Work::Checksum(work) => work.expired.if_many(),
            Work::Short(_) | Work::LastingTtl(_) | Work::BatchGet(_) | Work::Txn(_) => None,
        }
    }

    /// Works until the answer is complete or the budget is spent. `None` means that there is more work, for which the
    /// caller must pass the same scope and the same snapshot. The snapshot must hold every write that the answer must
    /// show.
    pub fn advance(
        &mut self,
        scope: &ReadScope<'_>,
        snapshot: &dyn KvSnapshot,
        budget: &mut Budget,
    ) -> Result<Option<Answer>> {
        let is_placement = matches!(self.0, Work::Short(Query::PlacementRows { .. }));
        if is_placement != (scope.region_id == RegionId::PLACEMENT) {
            return Err(Error::WrongGroup { region_id: scope.region_id });
        }
        match &mut self.0 {
            Work::Short(query) => answer_short(query, scope, snapshot, budget).map(Some),
            Work::LastingTtl(key) => point::key_ttl(key, scope, &WithoutValues(snapshot), budget).map(Some),
            Work::BatchGet(work) => work.advance(scope, snapshot, budget),
            Work::Scans(work) => work.advance(scope, snapshot, budget),
            Work::Checksum(work) => work.advance(scope, snapshot, budget),
            Work::Txn(work) => Ok(work.advance(scope, snapshot, budget)?.map(Answer::Txn)),
        }
    }
}

impl Progress {
    pub(crate) fn new(range_count: usize, rest: &KeyRange, is_reverse: bool) -> Progress {
        // A read goes on at its last key with a zero behind it, which may be longer than a key may be.
        let last_key = rest.start_key.strip_suffix(&[0]).unwrap_or(&rest.start_key);
        let key = if is_reverse { rest.end_key.clone() } else { rest.start_key.slice_ref(last_key) };
        Progress { range_count, key }
    }
}

fn answer_short(
    query: &Query,
    scope: &ReadScope<'_>,
    snapshot: &dyn KvSnapshot,
    budget: &mut Budget,
) -> Result<Answer> {
    match query {
        Query::Get { key } => point::get(key, scope, snapshot, budget),
        Query::KeyTtl { key } => point::key_ttl(key, scope, snapshot, budget),
        Query::PlacementRows { prefix, after } => placement_rows::placement_rows(prefix, after, snapshot),
        Query::BatchGet { .. }
        | Query::Scan(_)
        | Query::BatchScan { .. }
        | Query::Checksum { .. }
        | Query::DecodedChecksum { .. }
        | Query::Txn(_) => {
            unreachable!("these work in slices")
        }
    }
}

pub(crate) fn check_count(things: &'static str, count: usize, count_max: usize) -> Result<()> {
    if count > count_max {
        return Err(Error::TooManyAsked { things, count, count_max });
    }
    Ok(())
}

/// Answers a query in slices of this size.
#[cfg(test)]
pub(crate) fn answer(
    query: &Query,
    scope: &ReadScope<'_>,
    snapshot: &dyn KvSnapshot,
    slice_bytes: usize,
) -> Result<Answer> {
    let mut reading = Reading::new(query.clone())?;
    loop {
        if let Some(answer) = reading.advance(scope, snapshot, &mut Budget::new(slice_bytes))? {
            return Ok(answer);
        }
    }
}

#[cfg(test)]
mod tests {
    use types::Scan;

    use super::*;

    fn scan(limit: u32) -> Scan {
        Scan { range: KeyRange::ALL, limit, is_key_only: false, is_reverse: false }
    }

    #[test]
    fn a_query_that_asks_for_too_much_is_refused_before_anything_is_read() {
        let allowed = [
            Query::BatchGet { keys: vec![Bytes::new(); QUERY_PAIRS_MAX] },
            Query::Scan(scan(65_536)),
            Query::BatchScan { scans: vec![scan(10); QUERY_RANGES_MAX] },
            Query::Checksum { ranges: vec![KeyRange::ALL; QUERY_RANGES_MAX] },
        ];
        let refused = [
            Query::BatchGet { keys: vec![Bytes::new(); QUERY_PAIRS_MAX + 1] },
            Query::Scan(scan(u32::MAX)),
            Query::BatchScan { scans: vec![scan(10), scan(65_537)] },
            Query::BatchScan { scans: vec![scan(10); QUERY_RANGES_MAX + 1] },
            Query::Checksum { ranges: vec![KeyRange::ALL; QUERY_RANGES_MAX + 1] },
        ];
        assert!(allowed.into_iter().all(|query| Reading::new(query).is_ok()));
        for query in refused {
            assert!(matches!(Reading::new(query), Err(Error::TooManyAsked { .. })));
        }
    }
}
