//! The findings about links between stores.

use proto::admin::ClusterStatusResponse;

use super::{Finding, kinds};
use crate::links::{DelayedLane, broken_links, delayed_lanes};

/// Returns a finding for each store whose messages do not arrive, or arrive late. Its first store is the sender.
pub(super) fn findings(status: &ClusterStatusResponse) -> impl Iterator<Item = Finding> {
    let broken = broken_links(status).into_iter().map(|links| {
        let next = "check the network, firewalls and names between them";
        let finding = Finding::new(kinds::BROKEN_LINK, links.to_string(), next);
        Finding { stores: [links.from].into_iter().chain(links.to).collect(), ..finding }
    });
    let delayed = delayed_lanes(status).filter_map(|lane @ DelayedLane(from, delay)| {
        let (kind, next) = match delay.is_stuck {
            true => (kinds::BROKEN_LINK, "check the MTU and firewalls between them"),
            false if delay.lane == "append" => (kinds::SLOW_LINK, "check the bandwidth between them"),
            // Snapshots take all that a link has.
            false => return None,
        };
        Some(Finding { stores: vec![from, delay.to_store_id], ..Finding::new(kind, lane.to_string(), next) })
    });
    broken.chain(delayed)
}
