//! `sheaf upgrade`: the versions of the stores, and the step that ends the way back.
//!
//! It asks each store for its own versions: its row in placement lags behind a restart.

use futures::future::join_all;
use proto::{
    admin::{ClusterStatusResponse, VitalsRequest},
    placement::{FinalizeUpgrade, StoreRow},
};
use serde::Serialize;
use serde_json::json;
use tokio::time::timeout;
use types::ClusterVersion;

use crate::{
    Code, Context, Failure, Result,
    change::Changing,
    context::Admin,
    output::{Answer, Reading},
    print_line,
    restart::Replicas,
    settle::SETTLE_MAX,
    table::{
        Cell,
        Column::{Left, Right},
        Table,
    },
    units,
    wait::{Progress, WaitFlags, Waited},
};

const MIGRATE: &str = "stop all stores that have an older binary, and then start them with this one";

/// The verbs of an upgrade.
#[derive(clap::Subcommand)]
pub enum Verb {
    /// Show the versions of the cluster and of its stores, and the next step.
    #[command(after_help = "Example: sheaf upgrade status")]
    Status {
        #[command(flatten)]
        reading: Reading,
    },
    /// Make the newest version active. Older binaries then no longer start.
    #[command(after_help = "Example: sheaf upgrade finalize --yes")]
    Finalize {
        #[command(flatten)]
        waiting: WaitFlags,
        #[command(flatten)]
        changing: Changing,
    },
}

/// The versions in a cluster.
struct Versions {
    active: u32,
    /// The version that is being finalized, or else the active one.
    target: u32,
    /// The highest version that a store or this command knows.
    newest: u32,
    stores: Vec<StoreVersions>,
}

/// The versions of a store: by its own account, or by placement's row if it is silent.
#[derive(Debug, Serialize)]
struct StoreVersions {
    id: u64,
    is_silent: bool,
    version: String,
    commit: Option<String>,
    cluster_version_min: u32,
    cluster_version_max: u32,
    data_format: u32,
    /// Absent: the store is silent.
    cluster_version: Option<u32>,
}

pub(crate) async fn run(verb: Verb) -> Result<Code> {
    match verb {
        Verb::Status { reading } => reading.show(status).await,
        Verb::Finalize { waiting, changing } => finalize(&changing, &waiting).await,
    }
}

pub(crate) async fn status(context: &Context) -> Result<Answer> {
    let replicas = Replicas::fetch(context).await?;
    let versions = Versions::fetch(context, &replicas.status).await;
    let row = |store: &StoreVersions| {
        let (min, max) = (store.cluster_version_min, store.cluster_version_max);
        [
            Cell::id(store.id),
            if store.is_silent { "unresponsive" } else { "up" }.into(),
            store.version.clone().into(),
            store.commit.clone().map(Cell::from).into(),
            if min == max { min.to_string() } else { format!("{min} to {max}") }.into(),
            Cell::count(store.data_format.into()),
            Cell::count(replicas.behind_count(store.id)),
        ]
    };
    let columns = [
        Left("STORE"),
        Left("STATE"),
        Left("BINARY"),
        Left("COMMIT"),
        Left("SUPPORTS"),
        Right("FORMAT"),
        Right("REGIONS BEHIND"),
    ];
    let next = versions.next_step(&replicas);
    let mut data = json!({
        "cluster_version": versions.active,
        "target_version": versions.target,
        "newest_version": versions.newest,
        "can_roll_back": versions.can_roll_back(),
        "stores": versions.stores,
        "next": next,
    });
    for (at, store) in versions.stores.iter().enumerate() {
        data["stores"][at]["regions_behind"] = replicas.behind_count(store.id).into();
    }
    Ok(Answer::new("sheaf.upgrade.status/v1", data, versions.summary())
        .table("stores", Table::new(columns, versions.stores.iter().map(row)))
        .dated(&replicas.status)
        .foot(next)
        .code_if(replicas.status.is_from_memory, Code::Partial))
}

async fn finalize(changing: &Changing, waiting: &WaitFlags) -> Result<Code> {
    let context = changing.endpoints.context()?;
    let look = async || Ok::<_, Failure>(Versions::fetch(&context, &context.settings().await?.1).await);
    let versions = look().await?;
    let version = versions.newest;
    if let Some((obstacle, remedy)) = versions.obstacle().filter(|_| versions.target < version) {
        return Err(Failure::new(Code::Refused, format!("nothing was done: {obstacle}")).hint(remedy));
    }
    let consequences = match versions.active == version {
        true => format!("Cluster version {version} is active already, and stays"),
        false => format!(
            "Cluster version {version} will become active. Older binaries will no longer start: you cannot roll back"
        ),
    };
    if !changing.is_agreed(&consequences)? {
        return Ok(Code::Done);
    }
    let request = FinalizeUpgrade { version, author: String::new() };
    let begin = async || {
        let question = async |mut admin: Admin| admin.finalize_upgrade(request.clone()).await;
        context.request("finalize the upgrade", question).await.map(drop)
    };
    if versions.target < version {
        begin().await?;
    }
    let progress = async || {
        let versions = look().await?;
        if versions.is_finalized(version) {
            return Ok(Progress::Ended(()));
        }
        // A recovery of placement may have lost the request.
        if versions.target < version && versions.obstacle().is_none() {
            begin().await?;
        }
        Ok(Progress::Running(versions.progress(version)))
    };
    match waiting.watch(progress).await? {
        Waited::Ended(..) => {
            print_line(&format!("Cluster version {version} is active. Older binaries no longer start."));
            Ok(Code::Done)
        }
        Waited::Left(code) => {
            print_line(&format!("Cluster version {version} is being finalized: sheaf upgrade status"));
            Ok(code)
        }
    }
}

impl Versions {
    async fn fetch(context: &Context, status: &ClusterStatusResponse) -> Versions {
        let rows = status.stores.iter().filter_map(|view| view.store.as_ref());
        let stores = join_all(rows.map(|row| StoreVersions::fetch(context, row))).await;
        let settings = status.settings.clone().unwrap_or_default();
        // The store that has answered for the cluster may not have heard the news yet.
        let used = stores.iter().filter_map(|store| store.cluster_version);
        let active = used.fold(ClusterVersion::of_field(settings.cluster_version).0, u32::max);
        let newest = stores.iter().map(|it| it.cluster_version_max).fold(ClusterVersion::LATEST.0, u32::max);
        Versions { active, target: settings.target_version.max(active), newest, stores }
    }

    fn ids(&self, is_meant: impl Fn(&StoreVersions) -> bool) -> Vec<u64> {
        self.stores.iter().filter(|store| is_meant(store)).map(|store| store.id).collect()
    }

    fn old_ids(&self) -> Vec<u64> {
        self.ids(|store| store.cluster_version_max < self.newest)
    }

    /// Returns a store that runs at a version which migrated stores refuse.
    fn find_unmigrated(&self) -> Option<u64> {
        let oldest = ClusterVersion::OLDEST_RUNNING.0;
        self.ids(|store| store.cluster_version.is_some_and(|it| it < oldest)).first().copied()
    }

    fn can_roll_back(&self) -> bool {
        self.target < self.newest && self.stores.iter().all(|store| store.data_format <= self.active)
    }

    fn is_finalized(&self, version: u32) -> bool {
        self.active >= version
            && self.stores.iter().all(|it| it.cluster_version.is_none_or(|it| it >= version))
    }

    /// Returns the reason why the newest version cannot become active, and the remedy.
    fn obstacle(&self) -> Option<(String, String)> {
        if let Some(id) = self.find_unmigrated() {
            return Some((format!("store {id} is not migrated"), MIGRATE.to_owned()));
        }
        if let Some(id) = self.ids(|store| store.is_silent).first() {
            let remedy = format!("start store {id}. If it is gone permanently: sheaf store forget {id}");
            return Some((format!("store {id} is unresponsive"), remedy));
        }
        let (id, newest) = (*self.old_ids().first()?, self.newest);
        let obstacle = format!("the binary of store {id} does not support version {newest}");
        Some((obstacle, format!("restart store {id} with the new binary: sheaf upgrade status")))
    }

    fn progress(&self, version: u32) -> String {
        let lacking = self.ids(|store| store.data_format < version);
        match self.obstacle() {
            _ if lacking.is_empty() => format!("waiting for placement to make version {version} active"),
            Some((obstacle, remedy)) => format!("{obstacle}: {remedy}"),
            None => format!("waiting for format {version} on {}", units::stores(&lacking)),
        }
    }

    fn summary(&self) -> String {
        let Versions { active, newest, .. } = self;
        if active == newest {
            return format!("Cluster version {active}. No store knows a newer one.");
        }
        let (count, supporting) = (self.stores.len(), self.stores.len() - self.old_ids().len());
        let way_back = match self.can_roll_back() {
            // A store that has migrated an older directory cannot return to its former binary.
            true => format!("You can roll back to a binary that supports version {active}."),
            false => "Finalizing has begun, so you cannot roll back.".to_owned(),
        };
        format!(
            "Cluster version {active}. {supporting} of {count} stores support version {newest}. {way_back}"
        )
    }

    /// Returns the operator's next step. It names a store to restart only when no region is behind.
    fn next_step(&self, replicas: &Replicas) -> Option<String> {
        if let Some(id) = self.find_unmigrated() {
            return Some(format!("Store {id} is not migrated, and others are: {MIGRATE}."));
        }
        if self.active == self.newest {
            return None;
        }
        if let Some(id) = self.ids(|store| store.is_silent).first() {
            return Some(format!("Start store {id}. If it is gone permanently: sheaf store forget {id}"));
        }
        let Some(&id) = self.old_ids().first() else {
            return Some(match self.target == self.newest {
                true => format!(
                    "The cluster is {}. To wait for it: sheaf upgrade finalize",
                    self.progress(self.newest)
                ),
                false => {
                    "To finish the upgrade, which rules out a rollback: sheaf upgrade finalize".to_owned()
                }
            });
        };
        let behind = self.ids(|store| replicas.behind_count(store.id) > 0);
        Some(match replicas.obstacle(id) {
            _ if !behind.is_empty() => format!("Wait: regions are behind on {}.", units::stores(&behind)),
            None => format!("Restart store {id} with the new binary. Then: sheaf upgrade status"),
            Some(obstacle) => format!("Store {id} is next, but {obstacle}."),
        })
    }
}

impl StoreVersions {
    async fn fetch(context: &Context, row: &StoreRow) -> StoreVersions {
        let asked =
            async { context.at(&row.address)?.stats("ask for the versions", VitalsRequest::default()).await };
        let vitals = timeout(SETTLE_MAX, asked).await.ok().and_then(Result::ok);
        let vitals = vitals.filter(|vitals| vitals.store_id == row.id);
        let own = vitals.as_ref().and_then(|vitals| vitals.store.as_ref()).unwrap_or(row).clone();
        // A silent store may not have started since it wrote a row of format 1, which has no numbers.
        let version = |number: u32| number.max(ClusterVersion::OLDEST_STORED.0);
        StoreVersions {
            id: row.id,
            is_silent: vitals.is_none(),
            version: own.binary_version,
            commit: Some(own.commit).filter(|commit| !commit.is_empty()),
            cluster_version_min: version(own.cluster_version_min),
            cluster_version_max: version(own.cluster_version_max),
            data_format: version(own.data_format),
            cluster_version: vitals.map(|vitals| vitals.cluster_version),
        }
    }
}
