//! The cluster as its services describe it, for every noun.

use std::{collections::BTreeMap, time::Duration};

use client::KeyRange;
use proto::{
    admin::{
        ClusterStatusRequest, ClusterStatusResponse, DrainRequest, ListRegionsRequest, ListRegionsResponse,
        Period, RegionProblem, Vitals, VitalsRequest,
    },
    placement::{RegionView, SettingsRow, StoreState, StoreView},
    vocabulary::{Peer, PeerRole, Region},
};
use serde::Serialize;

use crate::{
    Code, Context, Failure, Result,
    context::Admin,
    escape::escape_status,
    moment::Moment,
    table::{
        Cell,
        Column::{Left, Right, Wide},
        Table,
    },
    units,
};

/// A store, as answers show it.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct StoreLine {
    pub(crate) id: u64,
    pub(crate) address: String,
    pub(crate) state: &'static str,
    /// Absent: the store is heard, or was never heard.
    pub(crate) silent_seconds: Option<u64>,
    pub(crate) regions: Option<u64>,
    pub(crate) leads: Option<u64>,
    /// Bytes of the regions with a replica there.
    used_bytes: Option<u64>,
    pub(crate) free_bytes: Option<u64>,
    pub(crate) capacity_bytes: Option<u64>,
    /// True if the store should lead nothing now: its disk is full or stuck, its clock is off, or it is stopping.
    pub(crate) is_unfit: bool,
    /// True if it is unfit for a reason for which its replicas do not count.
    pub(crate) has_fault: bool,
    /// Regions whose log there differs from their leader's.
    pub(crate) diverged_regions: u64,
    /// The reason why regions stay on a store that drains.
    pub(crate) obstacle: Option<String>,
    pub(crate) version: String,
    /// The commit from which its binary was built. Absent: the binary does not say.
    pub(crate) commit: Option<String>,
    pub(crate) labels: Vec<String>,
    pub(crate) zone: String,
    pub(crate) started: Moment,
    /// Absent: the store has sent no stats.
    #[serde(flatten)]
    pub(crate) pace: Option<Pace>,
}

/// The load and the latency of a store during a few seconds.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Pace {
    pub(crate) at: Moment,
    pub(crate) writes_per_second: u64,
    pub(crate) reads_per_second: u64,
    pub(crate) write_p99_seconds: f64,
    pub(crate) read_p99_seconds: f64,
    /// The means of queue, log, replication and apply.
    pub(crate) stage_seconds: [f64; 4],
    pub(crate) fsync_seconds: f64,
    /// The share of their time for which threads with work waited for a processor.
    pub(crate) cpu_wait_percent: u64,
    pub(crate) clock_offset_seconds: f64,
    pub(crate) level0_files: u64,
    pub(crate) pending_compaction_bytes: u64,
    /// The share of the time for which the data engine has held writes back.
    pub(crate) write_stall_percent: u64,
    /// The share of the reads that memory has answered.
    pub(crate) cache_hit_percent: u64,
}

/// A region with its problems, the worst one first.
#[derive(Clone, Debug, Default)]
pub(crate) struct ListedRegion {
    pub(crate) view: RegionView,
    pub(crate) problems: Vec<RegionProblem>,
    /// The number of its replicas that count. Absent: it has no problem, or the store does not say.
    pub(crate) replica_count: Option<u32>,
}

impl Context {
    /// Asks for the state of the cluster.
    pub(crate) async fn status(&self) -> Result<ClusterStatusResponse> {
        self.status_with(None).await
    }

    /// Asks for the state of the cluster, and for these stats of each store.
    pub(crate) async fn status_with(&self, vitals: Option<VitalsRequest>) -> Result<ClusterStatusResponse> {
        self.status_for(ClusterStatusRequest { vitals, map: None }).await
    }

    pub(crate) async fn status_for(&self, request: ClusterStatusRequest) -> Result<ClusterStatusResponse> {
        let question = async |mut admin: Admin| admin.cluster_status(request.clone()).await;
        let status = self.request("ask for the cluster's status", question).await?;
        status.settings.iter().try_for_each(|settings| check_version(settings.cluster_version))?;
        Ok(escape_status(status))
    }

    /// Returns a store that is not removed.
    pub(crate) async fn store(&self, store_id: u64) -> Result<(StoreLine, ClusterStatusResponse)> {
        let status = self.status_with(Some(VitalsRequest::default())).await?;
        let line = store_lines(&status).into_iter().find(|line| line.id == store_id);
        Ok((line.ok_or_else(|| no_store(store_id))?, status))
    }

    /// Returns the address of a store.
    pub async fn address_of(&self, store_id: u64) -> Result<String> {
        Ok(self.store(store_id).await?.0.address)
    }

    /// Returns the id of the store that leads a region.
    pub async fn leader_of(&self, region_id: u64) -> Result<u64> {
        let leader = leader_store(&self.region(region_id).await?.view);
        leader.ok_or_else(|| Failure::new(Code::Unavailable, format!("region {region_id} has no leader")))
    }

    /// Returns the version of each store's binary, with its commit if the binary knows it.
    pub async fn builds(&self) -> Result<Vec<String>> {
        let build = |line: StoreLine| match line.commit {
            Some(commit) => format!("{} ({commit})", line.version),
            None => line.version,
        };
        Ok(store_lines(&self.status().await?).into_iter().map(build).collect())
    }

    /// Begins or ends the drain of a store's leaders. Returns the id of the operation that it begins.
    pub(crate) async fn set_resigned(&self, store_id: u64, is_resigned: bool) -> Result<u64> {
        let request = DrainRequest { store_id, is_undone: !is_resigned };
        let action = if is_resigned { "drain the leaders" } else { "let the store lead again" };
        let there = self.at(&self.address_of(store_id).await?)?;
        Ok(there.request(action, async |mut admin| admin.resign(request).await).await?.operation_id)
    }

    /// Returns the settings of the cluster, and the status that has their age.
    pub(crate) async fn settings(&self) -> Result<(SettingsRow, ClusterStatusResponse)> {
        let no_cluster = || {
            Failure::new(Code::Unavailable, "the store belongs to no cluster yet").hint("run `sheaf init`")
        };
        let status = self.status().await?;
        Ok((status.settings.clone().ok_or_else(no_cluster)?, status))
    }

    /// Returns the regions of a range with their problems and load, in the order of their keys; of one store, if it is named.
    pub(crate) async fn regions(&self, range: KeyRange, store_id: Option<u64>) -> Result<Vec<ListedRegion>> {
        self.known_regions(&ClusterStatusResponse::default(), range, store_id).await
    }

    /// Returns regions like [`Context::regions`], but only the store's own if `status` has no others.
    pub(crate) async fn known_regions(
        &self,
        status: &ClusterStatusResponse,
        range: KeyRange,
        store_id: Option<u64>,
    ) -> Result<Vec<ListedRegion>> {
        let filter = ListRegionsRequest {
            store_id: store_id.unwrap_or_default(),
            has_problems: true,
            has_load: true,
            has_only_own: status.has_only_own_regions,
            ..ListRegionsRequest::default()
        };
        self.filtered_regions(range, filter).await
    }

    /// Returns all pages of the answer to a request for the regions of a range.
    pub(crate) async fn filtered_regions(
        &self,
        range: KeyRange,
        filter: ListRegionsRequest,
    ) -> Result<Vec<ListedRegion>> {
        let mut regions = Vec::new();
        let mut next_key = Some(range.start_key);
        while let Some(start_key) = next_key {
            let range = proto::vocabulary::KeyRange { start_key, end_key: range.end_key.clone() };
            let request = ListRegionsRequest { range: Some(range), ..filter.clone() };
            let question = async |mut admin: Admin| admin.list_regions(request.clone()).await;
            let page = self.request("ask for the regions", question).await?;
            next_key = page.next_key.clone();
            regions.extend(regions_in(page));
        }
        Ok(regions)
    }

    /// Returns the region that holds a key.
    pub(crate) async fn region_at(&self, key: &[u8]) -> Result<ListedRegion> {
        // The first key behind this one has a zero byte more.
        let found = self.regions(KeyRange::new(key.to_vec(), [key, &[0]].concat()), None).await?.pop();
        found.ok_or_else(|| Failure::new(Code::NotFound, "no region holds the key"))
    }

    /// Returns one region, the placement group too.
    pub(crate) async fn region(&self, region_id: u64) -> Result<ListedRegion> {
        let request = ListRegionsRequest {
            region_id,
            has_problems: true,
            has_load: true,
            ..ListRegionsRequest::default()
        };
        let action = format!("ask for region {region_id}");
        let answer =
            self.request(&action, async |mut admin| admin.list_regions(request.clone()).await).await?;
        // The id zero asks for all regions.
        regions_in(answer).find(|found| region_of(&found.view).id == region_id).ok_or_else(|| {
            Failure::new(Code::NotFound, format!("there is no region {region_id}"))
                .hint("`sheaf region list` shows them")
        })
    }

    /// Returns a new id for a change: under it the change happens once, however often it is asked for.
    pub(crate) async fn change_id(&self) -> Result<u64> {
        let request = proto::placement::AllocateIds { count: 1 };
        let answer = self
            .request("get an id for the change", async |mut admin| admin.allocate_ids(request).await)
            .await?;
        Ok(answer.first_id)
    }
}

/// Refuses a cluster that would ignore parts of today's requests, such as the owner of a restore. Version 1 reports a zero.
fn check_version(number: u32) -> Result<()> {
    let (version, oldest) = (number.max(1), types::ClusterVersion::OLDEST_RUNNING);
    if version >= oldest.0 {
        return Ok(());
    }
    let text = format!("the cluster runs at version {version}, and this binary needs {oldest} or later");
    Err(Failure::new(Code::Refused, text).hint("until the cluster is upgraded, use the binary of its stores"))
}

/// The failure of a command that names an unknown store.
pub(crate) fn no_store(store_id: u64) -> Failure {
    Failure::new(Code::NotFound, format!("there is no store {store_id}"))
        .hint("`sheaf store list` shows them")
}

fn regions_in(answer: ListRegionsResponse) -> impl Iterator<Item = ListedRegion> {
    let ListRegionsResponse { regions, problems, .. } = answer;
    regions.into_iter().map(move |view| {
        let region_id = view.region.as_ref().map_or(0, |region| region.id);
        let of_region = problems.iter().find(|problems| problems.region_id == region_id);
        let problems = of_region.map(|found| found.problems().collect());
        ListedRegion {
            view,
            problems: problems.unwrap_or_default(),
            replica_count: of_region.and_then(|found| found.copy_count),
        }
    })
}

/// Returns the stores of a status, in order of their ids.
pub(crate) fn store_lines(status: &ClusterStatusResponse) -> Vec<StoreLine> {
    let now_millis = units::now_millis();
    let mut lines: Vec<StoreLine> =
        status.stores.iter().map(|view| store_line(view, status, now_millis)).collect();
    lines.sort_unstable_by_key(|line| line.id);
    lines
}

fn store_line(view: &StoreView, status: &ClusterStatusResponse, now_millis: u64) -> StoreLine {
    let row = view.store.clone().unwrap_or_default();
    let is_silent = !view.is_alive && view.last_report_at_millis > 0;
    let state = match (row.state(), view.is_alive) {
        (StoreState::Removed, _) => "removed",
        (_, false) => "down",
        (StoreState::Draining, true) => "draining",
        (StoreState::Up | StoreState::Unspecified, true) => "up",
    };
    // A store that has just joined has sent no report yet, and may have replicas already.
    let is_counted = view.stats.is_some() || !status.is_from_memory;
    let of_store =
        |sums: &BTreeMap<u64, u64>| is_counted.then(|| sums.get(&row.id).copied().unwrap_or_default());
    // A store's own numbers reach placement a second after the directory has changed, by which other commands judge.
    let (regions, leads) = (of_store(&status.region_counts), of_store(&status.leader_counts));
    StoreLine {
        id: row.id,
        address: row.address,
        state,
        silent_seconds: is_silent.then(|| now_millis.saturating_sub(view.last_report_at_millis) / 1_000),
        regions,
        leads,
        used_bytes: of_store(&status.used_bytes),
        free_bytes: view.stats.map(|stats| stats.available_bytes),
        capacity_bytes: view.stats.map(|stats| stats.capacity_bytes),
        is_unfit: view.stats.is_some_and(|stats| stats.is_unfit),
        has_fault: stats_of(status, row.id)
            .is_some_and(|it| !it.unfit_reasons.iter().all(|it| types::Reason::is_harmless_name(it))),
        diverged_regions: view.stats.map_or(0, |stats| stats.diverged_region_count),
        obstacle: Some(view.obstacle.clone()).filter(|obstacle| !obstacle.is_empty()),
        version: row.binary_version,
        commit: Some(row.commit).filter(|commit| !commit.is_empty()),
        zone: row
            .labels
            .iter()
            .filter(|label| label.key == "zone")
            .map(|label| label.value.as_str())
            .collect(),
        started: Moment(row.started_at_millis),
        pace: stats_of(status, row.id).and_then(|vitals| vitals.recent.as_ref()).map(Pace::new),
        labels: row.labels.iter().map(|label| format!("{}={}", label.key, label.value)).collect(),
    }
}

/// Returns the table of stores.
pub(crate) fn store_table(lines: &[StoreLine]) -> Table {
    let columns = [
        Left("STORE"),
        Left("ADDRESS"),
        Left("ZONE"),
        Left("STATE"),
        Right("REGIONS"),
        Right("LEADS"),
        Right("USED"),
        Right("FREE"),
        Right("WRITES/S"),
        Right("P99"),
        Wide("READS/S"),
        Wide("CPU WAIT"),
        Wide("VERSION"),
        Wide("LABELS"),
        Wide("COMMIT"),
    ];
    let row = |line: &StoreLine| {
        [
            Cell::id(line.id),
            line.address.clone().into(),
            line.zone.clone().into(),
            line.described_state().into(),
            line.regions.map(Cell::count).into(),
            line.leads.map(Cell::count).into(),
            line.used_bytes.map(|bytes| Cell::size(bytes).estimated()).into(),
            line.free_bytes.map(Cell::size).into(),
            line.pace.map(|pace| Cell::count(pace.writes_per_second)).into(),
            line.pace.and_then(Pace::p99).into(),
            line.pace.map(|pace| Cell::count(pace.reads_per_second)).into(),
            line.pace.map(|pace| Cell::percent(pace.cpu_wait_percent)).into(),
            line.version.clone().into(),
            line.labels.join(" ").into(),
            line.commit.clone().map(Cell::from).into(),
        ]
    };
    Table::new(columns, lines.iter().map(row))
}

pub(crate) fn stats_of(status: &ClusterStatusResponse, store_id: u64) -> Option<&Vitals> {
    status.vitals.iter().find(|vitals| vitals.store_id == store_id)
}

/// Returns whether a region of this size should have been split long ago, by any store.
pub(crate) fn is_large(status: &ClusterStatusResponse, size_bytes: u64) -> bool {
    let split_bytes = status.stores.iter().filter_map(|store| Some(store.stats?.region_split_bytes)).max();
    split_bytes.is_some_and(|bytes| bytes > 0 && size_bytes > 2 * bytes)
}

/// Returns the remark that an answer is not placement's, if it is not.
pub(crate) fn memory_remark(status: &ClusterStatusResponse) -> Option<String> {
    status.is_from_memory.then(|| {
        let store = status.answered_by_store_id;
        let age = match status.placement_heard_at_millis {
            0 => {
                format!("Store {store} answers from its disk: it has not reached placement since its start.")
            }
            at => format!("Store {store} answers from memory: it last reached placement at {}.", Moment(at)),
        };
        if status.has_only_own_regions {
            age + " It counts only the regions of which it has a replica."
        } else {
            age
        }
    })
}

impl Pace {
    #[expect(clippy::cast_possible_truncation, reason = "rates are rounded, and far below 2^53")]
    pub(crate) fn new(period: &Period) -> Pace {
        let [writes, reads, fsyncs] =
            [period.writes, period.reads, period.fsyncs].map(Option::unwrap_or_default);
        Pace {
            at: Moment(period.end_millis),
            writes_per_second: writes.per_second.ceil() as u64,
            reads_per_second: reads.per_second.ceil() as u64,
            write_p99_seconds: writes.p99_seconds,
            read_p99_seconds: reads.p99_seconds,
            stage_seconds: [
                period.queue_seconds,
                period.log_seconds,
                period.replication_seconds,
                period.apply_seconds,
            ],
            fsync_seconds: fsyncs.mean_seconds,
            cpu_wait_percent: (100.0 * period.waiting_threads
                / (period.waiting_threads + period.running_threads)) as u64,
            clock_offset_seconds: period.clock_offset_millis as f64 / 1_000.0,
            level0_files: period.level0_files,
            pending_compaction_bytes: period.pending_compaction_bytes,
            write_stall_percent: (100.0 * period.write_stall_share) as u64,
            cache_hit_percent: (100.0 * (1.0 - period.cache_miss_share)) as u64,
        }
    }

    /// Returns the state of the data engine in words.
    pub(crate) fn engine(self) -> String {
        format!(
            "{} in level 0, {} of compactions pending, writes stalled {} % of the time, {} % cache hits",
            units::counted(self.level0_files, "file"),
            units::size(self.pending_compaction_bytes),
            self.write_stall_percent,
            self.cache_hit_percent
        )
    }

    /// Returns the higher of the two percentiles; `None` without requests.
    pub(crate) fn p99(self) -> Option<Cell> {
        Some(self.write_p99_seconds.max(self.read_p99_seconds))
            .filter(|seconds| *seconds > 0.0)
            .map(Cell::latency)
    }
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

impl ListedRegion {
    /// Returns the store that leads the region. The directory may still name one that is down, or has lost its majority.
    pub(crate) fn leader(&self) -> Option<u64> {
        leader_store(&self.view).filter(|_| !self.problems.contains(&RegionProblem::NoLeader))
    }
}

/// Returns the key mode, as `sheaf init --keys` names it.
pub(crate) fn keys_of(settings: &SettingsRow) -> String {
    settings.keys().as_str_name().trim_start_matches("KEYS_MODE_").to_lowercase()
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
