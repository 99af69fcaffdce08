//! The promises of restores and watches, judged by true time and by what clients saw. No timestamp of a store counts here.

use std::{collections::BTreeMap, ops::RangeInclusive};

use backup::mem::Pairs;
use bytes::Bytes;
use check::history::{Outcome, Record, Request};
use types::Instant;

/// A write of one key that has happened, or may have.
struct Write<'a> {
    /// `None` removes the key.
    value: Option<&'a [u8]>,
    began: Instant,
    /// [`Instant::MAX`] if the client does not know the outcome.
    acknowledged: Instant,
}

impl Write<'_> {
    fn of(record: &Record) -> Option<Write<'_>> {
        let value = match &record.request {
            Request::Get => return None,
            Request::Put { value } => Some(&value[..]),
            Request::Delete => None,
            Request::CompareAndSwap { replacement, .. } => replacement.as_deref(),
        };
        let acknowledged = match record.outcome {
            Outcome::Failed | Outcome::Value(_) | Outcome::Swapped { is_swapped: false, .. } => return None,
            Outcome::Undetermined => Instant::MAX,
            Outcome::Done | Outcome::Swapped { .. } => record.returned_at?,
        };
        Some(Write { value, began: record.called_at, acknowledged })
    }
}

/// Checks that a reader could have seen all of these keys as they were restored, at one moment among `times`.
pub(super) fn check_restore(
    records: &[Record],
    keys: impl Iterator<Item = Bytes>,
    pairs: &Pairs,
    times: &RangeInclusive<Instant>,
) -> Result<(), String> {
    let spans_of = |key: Bytes| {
        let spans = times_of(records, &key, pairs.get(&key).map(|pair| &pair.value[..]));
        (key, Vec::from_iter(spans.filter(|it| it.start() <= times.end() && times.start() <= it.end())))
    };
    let spans: BTreeMap<_, _> = keys.map(spans_of).collect();
    let mut moments = spans.values().flatten().map(|span| *span.start().max(times.start()));
    let is_common = |moment| spans.values().all(|own| own.iter().any(|span| span.contains(&moment)));
    moments.any(is_common).then_some(()).ok_or_else(|| {
        format!("W6: a restore has a state of no moment in {times:?}. Its keys had those values in {spans:?}")
    })
}

/// Returns the times in which a key may have had a value: from the beginning of a write of it, until a later write was acknowledged.
fn times_of<'a>(
    records: &'a [Record],
    key: &[u8],
    value: Option<&'a [u8]>,
) -> impl Iterator<Item = RangeInclusive<Instant>> + use<'a> {
    let absence = Write { value: None, began: Instant::ZERO, acknowledged: Instant::ZERO };
    let own = records.iter().filter(|record| record.key == key).filter_map(Write::of);
    let writes = Vec::from_iter([absence].into_iter().chain(own));
    let replaced_at = |write: &Write<'_>| {
        let later = writes.iter().filter(|other| other.began > write.acknowledged);
        later.map(|other| other.acknowledged).min().unwrap_or(Instant::MAX)
    };
    Vec::from_iter(writes.iter().filter(|it| it.value == value).map(|it| it.began..=replaced_at(it)))
        .into_iter()
}

/// Checks that a put was not acknowledged before one that the watch has shown earlier began. `latest` is the last such beginning.
pub(super) fn check_order(
    records: &[Record],
    key: &[u8],
    value: &[u8],
    latest: &mut Instant,
) -> Result<(), String> {
    let writes = || {
        records.iter().filter(|it| it.key == key).filter_map(Write::of).filter(|it| it.value == Some(value))
    };
    if let Some(acknowledged) = writes().map(|it| it.acknowledged).max().filter(|at| at < latest) {
        let key = key.escape_ascii();
        return Err(format!(
            "W7: a put of {key} was acknowledged at {acknowledged:?}, and follows one that began at {latest:?}"
        ));
    }
    *latest = writes().map(|it| it.began).min().unwrap_or(*latest).max(*latest);
    Ok(())
}
