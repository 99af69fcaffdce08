//! The finding for permanent pins that keep one store full, or another one empty.
//!
//! Pins are meant to stop balancing, and zones and disks make stores uneven too. So the finding needs a gross imbalance that
//! only the pins explain.

use proto::admin::ClusterStatusResponse;
use types::{Balance, ClusterSettings};

use super::{Finding, kinds};
use crate::{cluster::StoreLine, units};

/// The factor by which two stores may differ in replicas per byte of disk.
const IMBALANCE_MAX: u128 = 2;

/// The replicas on a store that is up.
#[derive(Clone, Copy, Debug)]
struct Replicas<'a> {
    store_id: u64,
    zone: &'a str,
    count: u64,
    pinned_count: u64,
    capacity_bytes: u64,
    is_nearly_full: bool,
}

/// Returns the finding for the worst pair of stores. `found` has the findings about their disks.
pub(super) fn finding(
    status: &ClusterStatusResponse,
    stores: &[StoreLine],
    found: &[Finding],
) -> Option<Finding> {
    let settings = ClusterSettings::try_from(status.settings.clone()?).ok()?;
    if !settings.balancing().has(Balance::Replicas) {
        return None;
    }
    let all = stores.iter().filter(|store| store.takes_regions()).filter_map(|store| {
        Some(Replicas {
            store_id: store.id,
            zone: &store.zone,
            count: store.regions?,
            pinned_count: status.pinned_counts.get(&store.id).copied().unwrap_or_default(),
            capacity_bytes: store.capacity_bytes?,
            is_nearly_full: found.iter().any(|it| it.code == kinds::DISK_FULL.0 && it.stores == [store.id]),
        })
    });
    let (from, to) = find_blocked_move(&all.collect::<Vec<_>>())?;
    let what = format!(
        "pins keep {} on store {}{}, while store {} has {}",
        units::counted(from.pinned_count, "replica"),
        from.store_id,
        if from.is_nearly_full { ", whose disk is nearly full" } else { "" },
        to.store_id,
        to.count
    );
    let finding = Finding::new(kinds::PINNED, what, &format!("sheaf region unpin --store {}", from.store_id));
    Some(Finding { stores: vec![from.store_id, to.store_id], ..finding })
}

/// Returns a store that should lose pinned replicas, and one that could take them.
fn find_blocked_move<'a>(all: &[Replicas<'a>]) -> Option<(Replicas<'a>, Replicas<'a>)> {
    let is_blocked = |(from, to): &(Replicas<'_>, Replicas<'_>)| {
        // With more pinned regions than these stores have replicas, one can move without getting a second replica in a zone.
        let rivals = all
            .iter()
            .filter(|it| it.store_id == to.store_id || (it.zone == to.zone && it.zone != from.zone));
        let free_count = from.count.saturating_sub(from.pinned_count);
        let is_uneven = u128::from(from.pinned_count) * u128::from(to.capacity_bytes)
            > IMBALANCE_MAX * u128::from(to.count + free_count + 1) * u128::from(from.capacity_bytes);
        (is_uneven || (from.is_nearly_full && from.pinned_count > free_count))
            && !to.is_nearly_full
            && from.pinned_count > rivals.map(|it| it.count).sum::<u64>()
    };
    let pairs = all.iter().flat_map(|from| all.iter().map(move |to| (*from, *to)));
    pairs.filter(is_blocked).max_by_key(|(from, to)| (from.is_nearly_full, from.pinned_count - to.count))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn store(store_id: u64, zone: &str, count: u64, pinned_count: u64) -> Replicas<'_> {
        Replicas { store_id, zone, count, pinned_count, capacity_bytes: 100, is_nearly_full: false }
    }

    #[test]
    fn pins_are_named_only_if_nothing_else_explains_the_imbalance() {
        let blocked =
            |all: &[Replicas<'_>]| find_blocked_move(all).map(|(from, to)| (from.store_id, to.store_id));
        let (pinned, empty) = (store(1, "a", 19, 18), store(2, "b", 1, 0));
        assert_eq!(blocked(&[pinned, empty]), Some((1, 2)));
        assert_eq!(blocked(&[store(1, "a", 100, 18), empty]), None, "other replicas can move");
        assert_eq!(blocked(&[pinned, Replicas { capacity_bytes: 10, ..empty }]), None, "the disk is small");
        assert_eq!(blocked(&[pinned, empty, store(3, "b", 18, 0)]), None, "the zone has every region");
        assert_eq!(blocked(&[pinned, Replicas { is_nearly_full: true, ..empty }]), None);
        let half = store(2, "a", 10, 0);
        assert_eq!(blocked(&[pinned, half]), None);
        assert_eq!(blocked(&[Replicas { is_nearly_full: true, ..pinned }, half]), Some((1, 2)));
    }
}
