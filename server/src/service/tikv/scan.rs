//! The help that single `RawScan` calls of two stock clients need.
//!
//! Java's client sends no end key, which a caller with prefixes needs. PyPI's `tikv-client` ignores region errors, so it gets
//! regions as it knows them ([`store::past_scan`] decides; here the parts are read), or else a failed call.

use proto::key_codec::PREFIX_BYTES;
use store::{
    Error, ReadRequest, RequestContext, Store,
    past_scan::{Action, Event, PastScan},
};
use tokio::time::sleep;
use tonic::Status;
use types::{Answer, KeyMode, KeyRange, Query, Region, Scan};

use crate::{
    access::Caller,
    service::{deadline::responder, tikv::region_error::Refusal},
};

/// Limits a forward scan without an end to the keys that its caller may use, if it begins among them. The answer may then
/// have more pairs than the scan's limit. `own` is empty for a caller that may use all keys.
pub(crate) fn within_prefixes(scan: Scan, own: &[KeyRange], key_mode: KeyMode) -> Query {
    let KeyRange { start_key, end_key } = &scan.range;
    let keyspace = start_key.get(..PREFIX_BYTES).filter(|_| key_mode == KeyMode::Keyspaces);
    let begins_within = own.iter().any(|range| range.contains_key(start_key));
    let is_open = || {
        end_key.is_empty()
            || keyspace.is_some_and(|it| {
                [KeyRange::with_prefix(it), Caller::range_of(it, key_mode)]
                    .iter()
                    .any(|all| all.end_key == end_key)
            })
    };
    if !begins_within || scan.is_reverse || !is_open() {
        return Query::Scan(scan);
    }
    // A short answer tells the client that the region has no more pairs, so the later prefixes belong to it too.
    let ranges = scan.range.parts_within(own);
    match <[KeyRange; 1]>::try_from(ranges) {
        Ok([range]) => Query::Scan(Scan { range, ..scan }),
        Err(ranges) => Query::BatchScan {
            scans: ranges.into_iter().map(|range| Scan { range, ..scan.clone() }).collect(),
        },
    }
}

/// Converts the refusal of a scan to the failure of its call.
pub(crate) fn failure(refusal: Refusal) -> Status {
    match refusal {
        Refusal::Region(error) => Status::unavailable(format!(
            "{}: get a key of the range, so that the client looks its region up again, and repeat the scan",
            error.message
        )),
        Refusal::Text(text) | Refusal::Final(text) => Status::invalid_argument(text),
    }
}

/// Answers a scan that this store has refused, if it can; else returns the refusal.
pub(crate) async fn follow(
    store: &Store,
    context: &RequestContext,
    scan: Scan,
    refusal: Error,
) -> store::Result<Answer> {
    // The parts of the scan name no peer, so nothing else would notice that the peer's id has the offset of another cluster.
    if context.peer.is_some_and(|(id, _)| store.ident().cluster_id.is_foreign(id)) {
        return Err(refusal);
    }
    let mut past_scan = PastScan::new(store.now().monotonic, context, scan, refusal)?;
    let mut event = Event::Waited;
    loop {
        event = match past_scan.on(store.now().monotonic, event) {
            Action::Look => Event::Looked(past_scan.look(store)),
            Action::Read(region, part) => Event::Read(read(store, &region, part).await),
            Action::Wait(pause) => {
                sleep(pause).await;
                Event::Waited
            }
            Action::Finish(result) => return result,
        };
    }
}

async fn read(store: &Store, region: &Region, scan: Scan) -> store::Result<Answer> {
    let (responder, receiver) = responder();
    store.read(vec![ReadRequest::of_part(region, scan, responder)]);
    receiver.await.map_or(Err(Error::Stopping), |(result, _)| result)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_open_scan_of_keyspace_255_stays_within_its_callers_keys() {
        for prefix in [&b"r\0\0\xff"[..], b"r\0\0\xffshop/"] {
            let own = [Caller::range_of(prefix, KeyMode::Keyspaces)];
            let scan = Scan {
                range: KeyRange::new(prefix, "r\0\x01\0"),
                limit: 9,
                is_key_only: false,
                is_reverse: false,
            };
            let query = within_prefixes(scan, &own, KeyMode::Keyspaces);
            assert!(matches!(query, Query::Scan(scan) if scan.range == own[0]));
            assert!(!own[0].contains_key(b"r\0\x01\0"));
        }
    }

    #[test]
    fn the_end_of_a_keyspace_is_no_end_of_a_scan() {
        let own = [KeyRange::with_prefix(b"r\0\0\0shop/")];
        let scan = |end_key: &'static str| Scan {
            range: KeyRange::new("r\0\0\0shop/a", end_key),
            limit: 9,
            is_key_only: false,
            is_reverse: false,
        };
        for (key_mode, end_key, expected) in [
            (KeyMode::Keyspaces, "r\0\0\x01", "r\0\0\0shop0"),
            (KeyMode::Keyspaces, "r\0\0\0z", "r\0\0\0z"),
            (KeyMode::Raw, "r\0\0\x01", "r\0\0\x01"),
        ] {
            assert_eq!(within_prefixes(scan(end_key), &own, key_mode), Query::Scan(scan(expected)));
        }
    }
}
