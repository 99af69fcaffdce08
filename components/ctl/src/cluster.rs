//! The cluster as its services describe it, for every noun.

use std::{collections::BTreeMap, time::Duration};

use client::KeyRange;
use proto::{
    admin::{
        ClusterStatusRequest, ClusterStatusResponse, ListOperationsRequest, ListRegionsRequest,
        ListRegionsResponse, RegionProblem,
    },
    placement::{OperationRow, RegionView, StoreState, StoreView},
    vocabulary::{Peer, PeerRole, Region},
};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::{
    Code, Context, Failure, Result,
    context::Admin,
    output::{Column, Table},
    units,
};

/// The time for which a status may be asked for again while something is unavailable: an election is over soon, and a new
/// placement leader has soon heard every store.
pub(crate) const SETTLE_MAX: Duration = Duration::from_secs(3);
pub(crate) const SETTLE_INTERVAL: Duration = Duration::from_millis(200);

/// A store, as answers show it.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct StoreLine {
    pub(crate) id: u64,
    pub(crate) address: String,
    pub(crate) state: &'static str,
    /// Absent: the store is heard, or was never heard.
    silent_seconds: Option<u64>,
    pub(crate) regions: Option<u64>,
    pub(crate) leads: Option<u64>,
    /// Bytes of the regions with a copy there.
    used_bytes: Option<u64>,
    free_bytes: Option<u64>,
    capacity_bytes: Option<u64>,
    /// True if the store should lead nothing now: its disk is full or stuck, its clock is off, or it is stopping.
    is_unfit: bool,
    /// The reason why regions stay on a store that drains.
    pub(crate) obstacle: Option<String>,
    pub(crate) version: String,
    pub(crate) labels: Vec<String>,
}

/// A region with its problems, the worst one first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Found {
    pub(crate) view: RegionView,
    pub(crate) problems: Vec<RegionProblem>,
}

impl Context {
    /// Asks for the state of the cluster.
    pub(crate) async fn status(&self) -> Result<ClusterStatusResponse> {
        let request = ClusterStatusRequest {};
        self.ask("ask for the cluster's status", async |mut admin| admin.cluster_status(request).await).await
    }

    /// Asks for the state of the cluster until it `is_settled`, for at most [`SETTLE_MAX`].
    pub(crate) async fn settled_status(
        &self,
        is_settled: impl Fn(&ClusterStatusResponse) -> bool,
    ) -> Result<ClusterStatusResponse> {
        let deadline = Instant::now() + SETTLE_MAX;
        loop {
            let status = self.status().await?;
            if is_settled(&status) || Instant::now() >= deadline {
                return Ok(status);
            }
            sleep(SETTLE_INTERVAL).await;
        }
    }

    /// Returns a store that is not removed.
    pub(crate) async fn store(&self, store_id: u64) -> Result<(StoreLine, ClusterStatusResponse)> {
        let status = self.status().await?;
        let line = store_lines(&status).into_iter().find(|line| line.id == store_id);
        Ok((line.ok_or_else(|| no_store(store_id))?, status))
    }

    /// Returns the regions of a range with their problems, in the order of their keys; of one store, if it is named.
    pub(crate) async fn regions(&self, range: KeyRange, store_id: Option<u64>) -> Result<Vec<Found>> {
        let mut regions = Vec::new();
        let mut next_key = Some(range.start_key);
        while let Some(start_key) = next_key {
            let range = proto::vocabulary::KeyRange { start_key, end_key: range.end_key.clone() };
            let request = ListRegionsRequest {
                range: Some(range),
                store_id: store_id.unwrap_or_default(),
                has_problems: true,
                ..ListRegionsRequest::default()
            };
            let question = async |mut admin: Admin| admin.list_regions(request.clone()).await;
            let page = self.ask("ask for the regions", question).await?;
            next_key = page.next_key.clone();
            regions.extend(found_in(page));
        }
        Ok(regions)
    }

    /// Returns one region, the placement group too.
    pub(crate) async fn region(&self, region_id: u64) -> Result<Found> {
        let request = ListRegionsRequest { region_id, has_problems: true, ..ListRegionsRequest::default() };
        let action = format!("ask for region {region_id}");
        let answer = self.ask(&action, async |mut admin| admin.list_regions(request.clone()).await).await?;
        found_in(answer).next().ok_or_else(|| {
            Failure::new(Code::NotFound, format!("there is no region {region_id}"))
                .hint("`sheaf region list` shows them")
        })
    }

    /// Returns the operations that run and, if wanted, those that have ended.
    pub(crate) async fn operations(&self, has_ended: bool) -> Result<Vec<OperationRow>> {
        let request = ListOperationsRequest { has_ended, ..ListOperationsRequest::default() };
        let answer =
            self.ask("ask for the operations", async |mut admin| admin.list_operations(request).await);
        Ok(answer.await?.operations)
    }

    /// Returns a new id for a change: under it the change happens once, however often it is asked for.
    pub(crate) async fn change_id(&self) -> Result<u64> {
        let request = proto::placement::AllocateIds { count: 1 };
        let answer = self.ask("name the change", async |mut admin| admin.allocate_ids(request).await).await?;
        Ok(answer.first_id)
    }
}

/// The failure of a command that names an unknown store.
pub(crate) fn no_store(store_id: u64) -> Failure {
    Failure::new(Code::NotFound, format!("there is no store {store_id}"))
        .hint("`sheaf store list` shows them")
}

fn found_in(answer: ListRegionsResponse) -> impl Iterator<Item = Found> {
    let ListRegionsResponse { regions, problems, .. } = answer;
    regions.into_iter().map(move |view| {
        let region_id = view.region.as_ref().map_or(0, |region| region.id);
        let of_region = problems.iter().find(|problems| problems.region_id == region_id);
        let problems = of_region.map(|found| found.problems().collect());
        Found { view, problems: problems.unwrap_or_default() }
    })
}

/// Returns the stores of a status, in order of their ids.
pub(crate) fn store_lines(status: &ClusterStatusResponse) -> Vec<StoreLine> {
    let now_millis = units::now_millis();
    let mut lines: Vec<StoreLine> =
        status.stores.iter().map(|view| store_line(view, &status.used_bytes, now_millis)).collect();
    lines.sort_unstable_by_key(|line| line.id);
    lines
}

fn store_line(view: &StoreView, used_bytes: &BTreeMap<u64, u64>, now_millis: u64) -> StoreLine {
    let row = view.store.clone().unwrap_or_default();
    let is_silent = !view.is_alive && view.last_report_at_millis > 0;
    let state = match (row.state(), view.is_alive) {
        (StoreState::Removed, _) => "removed",
        (_, false) => "down",
        (StoreState::Draining, true) => "draining",
        (StoreState::Up | StoreState::Unspecified, true) => "up",
    };
    let used_bytes = view.stats.map(|_| used_bytes.get(&row.id).copied().unwrap_or_default());
    StoreLine {
        id: row.id,
        address: row.address,
        state,
        silent_seconds: is_silent.then(|| now_millis.saturating_sub(view.last_report_at_millis) / 1_000),
        regions: view.stats.map(|stats| stats.peer_count),
        leads: view.stats.map(|stats| stats.leader_count),
        used_bytes,
        free_bytes: view.stats.map(|stats| stats.available_bytes),
        capacity_bytes: view.stats.map(|stats| stats.capacity_bytes),
        is_unfit: view.stats.is_some_and(|stats| stats.is_unfit),
        obstacle: Some(view.obstacle.clone()).filter(|obstacle| !obstacle.is_empty()),
        version: row.binary_version,
        labels: row.labels.iter().map(|label| format!("{}={}", label.key, label.value)).collect(),
    }
}

/// Returns the table of stores.
pub(crate) fn store_table(lines: &[StoreLine]) -> Table {
    use Column::{Left, Right};
    let mut table = Table::new(&[
        Left("STORE"),
        Left("ADDRESS"),
        Left("STATE"),
        Right("REGIONS"),
        Right("LEADS"),
        Right("USED"),
        Right("FREE"),
        Left("LABELS"),
    ]);
    let unknown = || "-".to_owned();
    let number = |number: Option<u64>| number.map_or_else(unknown, units::count);
    let size = |bytes: Option<u64>| bytes.map_or_else(unknown, units::size);
    for line in lines {
        table.row([
            line.id.to_string(),
            line.address.clone(),
            line.described_state(),
            number(line.regions),
            number(line.leads),
            size(line.used_bytes),
            size(line.free_bytes),
            line.labels.join(" "),
        ]);
    }
    table
}

impl StoreLine {
    /// Returns the state with its age, where that is known.
    pub(crate) fn described_state(&self) -> String {
        match self.silent_seconds {
            Some(seconds) => format!("{} for {}", self.state, units::about(Duration::from_secs(seconds))),
            None if self.is_unfit && self.state == "up" => "up, but unfit to lead".to_owned(),
            None => self.state.to_owned(),
        }
    }

    /// Returns true if regions may move there.
    pub(crate) fn takes_regions(&self) -> bool {
        self.state == "up"
    }
}

/// Returns the region of a view; stores never leave it out.
pub(crate) fn region_of(view: &RegionView) -> Region {
    view.region.clone().unwrap_or_default()
}

/// Returns the store of the peer that leads a region, if it is known.
pub(crate) fn leader_store(view: &RegionView) -> Option<u64> {
    let region = view.region.as_ref()?;
    region.peers.iter().find(|peer| peer.id == view.leader_peer_id).map(|peer| peer.store_id)
}

/// Returns true if the peer votes, or is about to.
pub(crate) fn is_voter(peer: &Peer) -> bool {
    !matches!(peer.role(), PeerRole::Learner)
}
