//! Regions and lists of regions for clients of PD, as their [`RegionView`] shows them.
//!
//! PD's protocol cannot say that more regions follow, and clients take a short list for the whole. So a list is complete, or its
//! call fails. It is read page by page, and each page extends its reservation in the connection's account.

use std::sync::Arc;

use http::Extensions;
use placement::{FindRegion, ScanJob};
use store::Account;
use tonic::Status;
use types::{KeyRange, RegionRoute};

use crate::{
    access::{Caller, RegionView},
    listener::{Admitted, ConnectionMemory, HeldBytes},
    service::{
        limits::{LISTED_KEY_COPIES, LISTED_REGION_BYTES, REGION_QUERIES_MAX},
        status::status_of,
    },
    state::Running,
};

/// Returns the view of the caller of a request with these extensions.
pub(super) fn view_of(running: &Running, extensions: &Extensions) -> RegionView {
    let caller = extensions.get::<Arc<Caller>>().expect("the listener adds it to every request");
    caller.region_view(&running.store, running.key_mode)
}

/// Returns one region.
pub(super) async fn find_region(
    running: &Running,
    view: &RegionView,
    find: FindRegion,
) -> placement::Result<Option<RegionRoute>> {
    let show = |route: Option<RegionRoute>| view.show_route(route?);
    let find = match find {
        FindRegion::ByKey(key) => FindRegion::ByKey(view.key_at(key)),
        FindRegion::BeforeKey(key) if !view.is_whole() => {
            let next = running.call(FindRegion::ByKey(view.key_at(key))).await?;
            let Some(next) = show(next) else { return Ok(None) };
            let start_key = next.region.range.start_key;
            view.key_before(&start_key).map_or(FindRegion::BeforeKey(start_key), FindRegion::ByKey)
        }
        FindRegion::BeforeKey(_) | FindRegion::ById(_) | FindRegion::Awaited { .. } => find,
    };
    running.call(find).await.map(show)
}

/// Returns the first `limit` regions of some ranges, or all if that is zero or less, with the reservation for the response.
/// `extensions` are those of the request.
pub(super) async fn list_regions(
    running: &Running,
    extensions: &Extensions,
    ranges: Vec<KeyRange>,
    limit: i64,
) -> Result<(Vec<RegionRoute>, Admitted), Status> {
    if ranges.len() > REGION_QUERIES_MAX {
        let text = format!("{} ranges at once: the limit is {REGION_QUERIES_MAX}", ranges.len());
        return Err(Status::invalid_argument(text));
    }
    let limit = usize::try_from(limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
    let view = view_of(running, extensions);
    let mut scan = ScanJob::new(view.ranges_at(ranges), limit).map_err(status_of)?;
    let memory = extensions.get::<Arc<ConnectionMemory>>().expect("the listener adds it to every request");
    let mut reserved = Reserved { held: memory.hold(Account::Answers), bytes: 0 };
    while !scan.is_done() {
        let page = running.call(scan.next_call()).await.map_err(status_of)?;
        reserved.add(&page)?;
        scan.take(page);
    }
    let routes = scan.routes.into_iter().filter_map(|route| view.show_route(route)).collect();
    Ok((routes, Admitted::room(reserved.held)))
}

/// The memory of a list and of its encoded form.
struct Reserved {
    held: HeldBytes,
    bytes: usize,
}

impl Reserved {
    fn add(&mut self, page: &[RegionRoute]) -> Result<(), Status> {
        for KeyRange { start_key, end_key } in page.iter().map(|route| &route.region.range) {
            self.bytes += LISTED_REGION_BYTES + LISTED_KEY_COPIES * (start_key.len() + end_key.len());
        }
        // Only an answer that is reserved in one step may exceed its connection's part.
        self.held.shrink(usize::MAX);
        if self.held.grow(self.bytes) {
            return Ok(());
        }
        Err(Status::resource_exhausted(
            "the store has no memory for this list of regions now: retry, or set a limit and continue from the last end key",
        ))
    }
}

#[cfg(test)]
mod tests {
    use types::{Epoch, Region, RegionId};

    use super::*;

    #[test]
    fn a_list_may_exceed_the_part_of_its_connection_but_not_the_limit_of_the_store() {
        let region = Region { id: RegionId(7), range: KeyRange::ALL, epoch: Epoch::FIRST, peers: vec![] };
        let mebibyte = vec![crate::operator::route_of(region, None); (1 << 20) / LISTED_REGION_BYTES];
        let held = ConnectionMemory::for_tests(16 << 20).hold(Account::Answers);
        let mut reserved = Reserved { held, bytes: 0 };
        let count = (0..16).take_while(|_| reserved.add(&mebibyte).is_ok()).count();
        assert!((4..16).contains(&count), "{count} MiB");
        assert_eq!(reserved.held.bytes(), 0);
    }
}
