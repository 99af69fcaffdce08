//! The cluster as the placement leader knows it, and the rules that need nothing else.
//!
//! Operators' calls, the scheduler, pins and the scrub ask the same questions, such as whether a region can spare a
//! replica. `Cluster` answers them from the committed rows and the stores' reports. It knows no caller and no queue. A rule
//! never changes a row in place: it adds the new row to a transaction.

pub(super) mod changes;
mod corruption;
pub(super) mod goals;
mod load;
mod merges;
mod progress;
mod region_size;
mod replicas;
pub(super) mod reported;
pub(super) mod retire;
mod safe_points;
pub(super) mod settings;
mod upgrade;

use std::{collections::BTreeMap, time::Duration};

use actor::Now;
use types::{ClusterSettings, Region, RegionId, StoreId, StoreLoad, StoreRecord, StoreState, WallTime};

use self::reported::ReportedState;
use crate::core::{
    limits::STORE_FULL_BELOW_PERCENT,
    scheduler::{ClusterView, Disk, Eligibility, Location, StoreSummary},
    state::{
        directory::Directory,
        learners::Learners,
        operations::Operations,
        registry::{Registry, is_displaced},
        rows::Verified,
    },
};

/// The committed rows, and the reports of stores, at the time of the present event.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub now: Now,
    pub settings: ClusterSettings,
    pub registry: Registry,
    pub directory: Directory,
    pub learners: Learners,
    pub verified: BTreeMap<RegionId, Verified>,
    pub operations: Operations,
    pub reported: ReportedState,
}

impl Cluster {
    /// Returns a region's descriptor, also the placement group's, which has no row.
    pub(crate) fn find_region(&self, id: RegionId) -> Option<&Region> {
        if id == RegionId::PLACEMENT {
            self.reported.placement_group.as_ref()
        } else {
            self.directory.find_by_id(id)
        }
    }

    /// Returns the descriptors of all regions, with the placement group's last.
    pub(crate) fn all_regions(&self) -> impl Iterator<Item = &Region> {
        self.directory.regions().chain(&self.reported.placement_group)
    }

    /// Returns the number of voters that a region of the client keyspace should have.
    pub(crate) fn voter_count(&self) -> usize {
        usize::try_from(self.settings.voter_count).unwrap_or(1)
    }

    pub(crate) fn next_settings(&self) -> ClusterSettings {
        ClusterSettings { revision: self.settings.revision + 1, ..self.settings.clone() }
    }

    /// Returns the wall time at which a span that begins now ends.
    pub(crate) fn wall_after(&self, span: Duration) -> WallTime {
        WallTime(self.now.wall.0.saturating_add(u64::try_from(span.as_millis()).unwrap_or(u64::MAX)))
    }

    pub(crate) fn is_full(&self, id: StoreId) -> bool {
        let load @ StoreLoad { capacity_bytes, .. } = self.reported.load(id);
        u128::from(load.room_bytes()) * 100
            < u128::from(capacity_bytes) * u128::from(STORE_FULL_BELOW_PERCENT)
    }

    /// Returns the stores and their rules, without any region or operation.
    pub(crate) fn view_of_stores(&self) -> ClusterView<'_> {
        let locations: Vec<_> = self.registry.records().map(StoreRecord::location).collect();
        let stores = self.registry.records().map(|it| (it.id, self.summary_of(it, &locations))).collect();
        ClusterView {
            stores,
            link_reports: self.reported.link_reports.clone(),
            voter_count: self.voter_count(),
            is_trimming: self.settings.is_trimming,
            ..ClusterView::default()
        }
    }

    fn summary_of(&self, record: &StoreRecord, locations: &[[&str; 3]]) -> StoreSummary {
        let load = self.reported.load(record.id);
        StoreSummary {
            location: Location::of(record, locations, &self.settings),
            eligibility: self.eligibility_of(record),
            is_suspected: self.reported.is_suspected(record.id),
            is_unfit: load.is_unfit,
            is_provisional: self.registry.is_provisional(record.id),
            is_displaced: is_displaced(record),
            disk: Disk::new(load.capacity_bytes.saturating_sub(load.reserve_bytes), load.room_bytes()),
            load: self.reported.loads.other_rate(record.id),
            overloaded_for: self.reported.loads.overloaded_for(self.now.monotonic, record.id),
            ..StoreSummary::default()
        }
    }

    fn eligibility_of(&self, record: &StoreRecord) -> Eligibility {
        let is_live = self.is_live(record.id);
        match record.state {
            StoreState::Up if self.is_lost(record) => Eligibility::Lost,
            StoreState::Up if !is_live => Eligibility::Silent,
            StoreState::Up if self.is_full(record.id) => Eligibility::Full,
            StoreState::Up => Eligibility::Open,
            StoreState::Draining => Eligibility::Draining { is_live },
            StoreState::Removed => Eligibility::Removed { is_live },
        }
    }
}
