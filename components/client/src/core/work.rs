//! The content of a request, and its division into regions.

use bytes::Bytes;
use types::{Command, CompareAndSwap, KeyRange, Pair, Query, Scan};

use super::txn::TxnWork;
use crate::limits::{BATCH_BYTES_MAX, BATCH_KEYS_MAX, LOAD_BYTES_MAX, LOAD_KEYS_MAX};

/// A request of an application. Unlike a [`Command`] or a [`Query`], it may span several regions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Work {
    /// The value of one key.
    Get { key: Bytes },
    /// The values of several keys.
    BatchGet { keys: Vec<Bytes> },
    /// Pairs of a range.
    Scan(Scan),
    /// The seconds until a value expires.
    KeyTtl { key: Bytes },
    /// The checksum of a range.
    Checksum { range: KeyRange },
    /// Sets one key.
    Put(Pair),
    /// Sets several keys. The pairs in one call to one region are set all or none.
    BatchPut {
        /// If a key repeats, its last pair wins.
        pairs: Vec<Pair>,
    },
    /// Removes one key.
    Delete { key: Bytes },
    /// Removes several keys.
    BatchDelete { keys: Vec<Bytes> },
    /// Removes every key of a range.
    DeleteRange { range: KeyRange },
    /// Changes one key if it has the expected value.
    CompareAndSwap(CompareAndSwap),
    /// A step of a transaction. Its reply is [`super::Reply::Parts`].
    Txn(TxnWork),
}

/// A [`Work`] in the vocabulary of the stores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    Write(Command),
    Read(Query),
}

/// A position in the keyspace at which a region is looked up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Position {
    /// The region that holds this key.
    At(Bytes),
    /// The region that holds the last key before this one, or the last region if this is empty.
    Before(Bytes),
}

impl Work {
    /// Returns whether the work changes data.
    #[must_use]
    pub fn is_write(&self) -> bool {
        match self {
            Work::Get { .. }
            | Work::BatchGet { .. }
            | Work::Scan(_)
            | Work::KeyTtl { .. }
            | Work::Checksum { .. } => false,
            Work::Put(_)
            | Work::BatchPut { .. }
            | Work::Delete { .. }
            | Work::BatchDelete { .. }
            | Work::DeleteRange { .. }
            | Work::CompareAndSwap(_) => true,
            Work::Txn(work) => matches!(work, TxnWork::Write(_)),
        }
    }

    /// Returns whether a second execution leaves the same state, and returns the same answer, as the first.
    #[must_use]
    pub fn is_idempotent(&self) -> bool {
        !matches!(self, Work::CompareAndSwap(_))
    }

    /// Changes the keys and ranges of raw work. The step of a transaction stays as it is.
    #[cfg(feature = "grpc")]
    pub(crate) fn change_raw_keys(&mut self, on_key: impl Fn(&mut Bytes), on_range: impl Fn(&mut KeyRange)) {
        match self {
            Work::Get { key }
            | Work::KeyTtl { key }
            | Work::Delete { key }
            | Work::Put(Pair { key, .. })
            | Work::CompareAndSwap(CompareAndSwap { key, .. }) => on_key(key),
            Work::BatchGet { keys } | Work::BatchDelete { keys } => keys.iter_mut().for_each(on_key),
            Work::BatchPut { pairs } => pairs.iter_mut().for_each(|pair| on_key(&mut pair.key)),
            Work::Scan(Scan { range, .. }) | Work::Checksum { range } | Work::DeleteRange { range } => {
                on_range(range)
            }
            Work::Txn(_) => {}
        }
    }

    /// Sorts the keys, so that they can be divided into regions. Of pairs with the same key only the last stays: a cut
    /// between them would make two calls, which may take effect in any order.
    pub(super) fn sort(&mut self) {
        match self {
            Work::BatchGet { keys } | Work::BatchDelete { keys } => {
                keys.sort_unstable();
                keys.dedup();
            }
            Work::Txn(work) => work.sort(),
            Work::BatchPut { pairs } => keep_last(pairs, |pair| &pair.key),
            Work::Get { .. }
            | Work::Scan(_)
            | Work::KeyTtl { .. }
            | Work::Checksum { .. }
            | Work::Put(_)
            | Work::Delete { .. }
            | Work::DeleteRange { .. }
            | Work::CompareAndSwap(_) => {}
        }
    }

    /// Returns whether there is nothing to do.
    pub(super) fn is_empty(&self) -> bool {
        match self {
            Work::BatchGet { keys } | Work::BatchDelete { keys } => keys.is_empty(),
            Work::BatchPut { pairs } => pairs.is_empty(),
            Work::Txn(work) => work.position().is_none(),
            Work::Scan(scan) => scan.limit == 0 || scan.range.is_empty(),
            Work::Checksum { range } | Work::DeleteRange { range } => range.is_empty(),
            Work::Get { .. }
            | Work::KeyTtl { .. }
            | Work::Put(_)
            | Work::Delete { .. }
            | Work::CompareAndSwap(_) => false,
        }
    }

    /// Returns the position of the first region. The work must be sorted and not empty.
    pub(super) fn position(&self) -> Position {
        let key = match self {
            Work::Get { key } | Work::KeyTtl { key } | Work::Delete { key } => key,
            Work::Put(pair) => &pair.key,
            Work::Txn(work) => return work.position().expect("the work is not empty"),
            Work::CompareAndSwap(swap) => &swap.key,
            Work::BatchGet { keys } | Work::BatchDelete { keys } => &keys[0],
            Work::BatchPut { pairs } => &pairs[0].key,
            Work::Checksum { range } | Work::DeleteRange { range } => &range.start_key,
            Work::Scan(scan) if scan.is_reverse => return Position::Before(scan.range.end_key.clone()),
            Work::Scan(scan) => &scan.range.start_key,
        };
        Position::At(key.clone())
    }

    /// Returns whether a store may write the work as files, if it is large and a part of a bulk load.
    #[must_use]
    pub fn may_be_load(&self) -> bool {
        matches!(self, Work::BatchPut { .. })
            || matches!(self, Work::Txn(work) if work.is_one_load(&KeyRange::ALL))
    }

    /// Keeps the part of the work for one call to the region with `range`, and returns the rest. The region must hold
    /// [`Work::position`]. A read asks for at most `pairs_max` pairs. A scan is not cut, because it is a cursor (see
    /// [`Work::page`]).
    pub(super) fn cut(&mut self, range: &KeyRange, pairs_max: u32, is_load: bool) -> Option<Work> {
        match self {
            Work::BatchGet { keys } => {
                let keys_max = usize::try_from(pairs_max).unwrap_or(usize::MAX).min(BATCH_KEYS_MAX);
                cut_keys(keys, range, keys_max).map(|keys| Work::BatchGet { keys })
            }
            Work::BatchDelete { keys } => {
                cut_keys(keys, range, BATCH_KEYS_MAX).map(|keys| Work::BatchDelete { keys })
            }
            Work::BatchPut { pairs } => {
                let sizes = pairs.iter().map(|pair| (&pair.key, pair.key.len() + pair.value.len()));
                let count = match is_load {
                    true => even_part(
                        prefix_within(sizes.clone(), range, usize::MAX, usize::MAX),
                        prefix_within(sizes, range, LOAD_KEYS_MAX, LOAD_BYTES_MAX),
                    ),
                    false => batch_prefix(sizes, range, BATCH_KEYS_MAX),
                };
                cut_off(pairs, count).map(|pairs| Work::BatchPut { pairs })
            }
            Work::Txn(work) if is_load && work.is_one_load(range) => None,
            Work::Txn(work) => work.cut(range).map(Work::Txn),
            Work::Checksum { range: own } => cut_range(own, range).map(|range| Work::Checksum { range }),
            Work::DeleteRange { range: own } => {
                cut_range(own, range).map(|range| Work::DeleteRange { range })
            }
            Work::Get { .. }
            | Work::Scan(_)
            | Work::KeyTtl { .. }
            | Work::Put(_)
            | Work::Delete { .. }
            | Work::CompareAndSwap(_) => None,
        }
    }

    /// Returns the work of the next call to the region with `range`: all of it, or the next page of a scan.
    pub(super) fn page(&self, range: &KeyRange, pairs_max: u32) -> Work {
        match self {
            Work::Scan(scan) => Work::Scan(Scan {
                range: scan.range.intersection(range),
                limit: scan.limit.min(pairs_max),
                ..scan.clone()
            }),
            Work::Txn(step) => Work::Txn(step.page(range)),
            Work::Get { .. }
            | Work::BatchGet { .. }
            | Work::KeyTtl { .. }
            | Work::Checksum { .. }
            | Work::Put(_)
            | Work::BatchPut { .. }
            | Work::Delete { .. }
            | Work::BatchDelete { .. }
            | Work::DeleteRange { .. }
            | Work::CompareAndSwap(_) => self.clone(),
        }
    }
}

/// Moves a scan past a page: `page` was answered with `count` pairs up to `last_key`. Returns false if the scan is
/// complete.
pub(super) fn advance(scan: &mut Scan, page: &Scan, count: u32, last_key: Option<&Bytes>) -> bool {
    scan.limit = scan.limit.saturating_sub(count);
    let is_full = count >= page.limit;
    match (scan.is_reverse, last_key.filter(|_| is_full)) {
        (false, Some(last_key)) => scan.range.start_key = behind(last_key),
        (false, None) if page.range.end_key.is_empty() => return false,
        (false, None) => scan.range.start_key = page.range.end_key.clone(),
        // An empty end would mean the last region, while no key lies before the empty key.
        (true, Some(last_key)) if last_key.is_empty() => return false,
        (true, Some(last_key)) => scan.range.end_key = last_key.clone(),
        (true, None) if page.range.start_key.is_empty() => return false,
        (true, None) => scan.range.end_key = page.range.start_key.clone(),
    }
    scan.limit > 0 && !scan.range.is_empty()
}

/// Returns the first key after `key`.
pub(crate) fn behind(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// Sorts items by their keys. Of those with the same key only the last stays.
pub(crate) fn keep_last<T>(items: &mut Vec<T>, key: impl Fn(&T) -> &Bytes) {
    items.reverse();
    items.sort_by(|left, right| key(left).cmp(key(right)));
    items.dedup_by(|earlier, later| key(earlier) == key(later));
}

/// Cuts `own` at the end of the region, and returns the rest.
pub(super) fn cut_range(own: &mut KeyRange, region: &KeyRange) -> Option<KeyRange> {
    let rest = KeyRange { start_key: region.end_key.clone(), end_key: own.end_key.clone() };
    let is_inside = region.end_key.is_empty() || rest.is_empty();
    *own = own.intersection(region);
    (!is_inside).then_some(rest)
}

pub(super) fn cut_keys(keys: &mut Vec<Bytes>, range: &KeyRange, keys_max: usize) -> Option<Vec<Bytes>> {
    let count = batch_prefix(keys.iter().map(|key| (key, key.len())), range, keys_max);
    cut_off(keys, count)
}

/// Returns the items behind the first `count`, if there are any. The first ones keep no room for them: all parts of a long list
/// would take the square of its memory.
pub(super) fn cut_off<T>(items: &mut Vec<T>, count: usize) -> Option<Vec<T>> {
    let rest = Some(items.split_off(count)).filter(|rest| !rest.is_empty())?;
    items.shrink_to_fit();
    Some(rest)
}

/// Returns the number of sorted keys that one call to the region takes, which is at least one.
pub(super) fn batch_prefix<'a>(
    sizes: impl Iterator<Item = (&'a Bytes, usize)>,
    range: &KeyRange,
    keys_max: usize,
) -> usize {
    prefix_within(sizes, range, keys_max, BATCH_BYTES_MAX)
}

fn prefix_within<'a>(
    sizes: impl Iterator<Item = (&'a Bytes, usize)>,
    range: &KeyRange,
    keys_max: usize,
    bytes_max: usize,
) -> usize {
    let mut size_bytes = 0;
    let fitting = sizes.take(keys_max).take_while(|(key, len)| {
        size_bytes += len;
        (size_bytes == *len || size_bytes <= bytes_max) && (range.end_key.is_empty() || **key < range.end_key)
    });
    fitting.count().max(1)
}

/// Returns the size of the fewest equal parts of at most `part_max`. A small rest of a load would go through the log.
pub(crate) fn even_part(count: usize, part_max: usize) -> usize {
    count.div_ceil(count.div_ceil(part_max).max(1))
}

impl From<Work> for Body {
    fn from(work: Work) -> Body {
        match work {
            Work::Get { key } => Body::Read(Query::Get { key }),
            Work::BatchGet { keys } => Body::Read(Query::BatchGet { keys }),
            Work::Scan(scan) => Body::Read(Query::Scan(scan)),
            Work::KeyTtl { key } => Body::Read(Query::KeyTtl { key }),
            Work::Checksum { range } => Body::Read(Query::Checksum { ranges: vec![range] }),
            Work::Put(pair) => Body::Write(Command::Put(pair)),
            Work::BatchPut { pairs } => Body::Write(Command::BatchPut { pairs }),
            Work::Delete { key } => Body::Write(Command::Delete { key }),
            Work::BatchDelete { keys } => Body::Write(Command::BatchDelete { keys }),
            Work::DeleteRange { range } => Body::Write(Command::DeleteRange { range }),
            Work::CompareAndSwap(swap) => Body::Write(Command::CompareAndSwap(swap)),
            Work::Txn(TxnWork::Write(command)) => Body::Write(Command::Txn(command)),
            Work::Txn(TxnWork::Read(query)) => Body::Read(Query::Txn(query)),
        }
    }
}

#[cfg(test)]
mod tests {
    use types::txn::{LockScan, Timestamp, TxnQuery};

    use super::*;

    #[test]
    fn the_parts_of_a_long_list_take_no_more_memory_than_the_list() {
        let (mut rest, mut capacity) = (Some(vec![Bytes::from_static(b"k"); 10_000]), 0);
        while let Some(mut keys) = rest {
            rest = cut_keys(&mut keys, &KeyRange::ALL, 100);
            capacity += keys.capacity();
        }
        assert_eq!(capacity, 10_000);
    }

    #[test]
    fn a_scan_for_locks_names_only_keys_of_their_region() {
        let region = KeyRange { start_key: "b".into(), end_key: "c".into() };
        let scan = |range: &KeyRange| {
            let ranges = vec![range.clone()];
            Work::from(TxnQuery::Locks(LockScan { max_ts: Timestamp(1), ranges, limit: 1 }))
        };
        assert_eq!(scan(&KeyRange::ALL).page(&region, 1), scan(&region));
    }
}
