//! `sheaf store`: the processes of a cluster.

mod reclaim;

use std::collections::BTreeMap;

use client::KeyRange;
use proto::{
    admin::{
        ClusterStatusResponse, DrainRequest, ForgetStoreRequest, IntroduceRequest, ListStoresRequest,
        RegionProblem, VitalsRequest,
    },
    placement::{RegionView, SetStoreState, StoreState, rehearse::Change},
};
use serde_json::json;
use types::RegionId;

use crate::{
    Code, Context, Failure, Result,
    change::Changing,
    check,
    cluster::{no_store, region_of, store_lines, store_table},
    context::Admin,
    op,
    output::{Answer, Reading},
    print_error, print_line, restart, units,
    wait::WaitFlags,
};

/// The verbs of a store.
#[derive(clap::Subcommand)]
pub enum Verb {
    /// List the stores with their state, regions and free space.
    #[command(after_help = "Example: sheaf store list")]
    List {
        /// Only stores in this state.
        #[arg(long, value_parser = ["up", "draining", "down"])]
        state: Option<String>,
        #[command(flatten)]
        reading: Reading,
    },
    /// Show one store.
    #[command(after_help = "Example: sheaf store show 2")]
    Show {
        #[command(flatten)]
        store: Id,
        #[command(flatten)]
        reading: Reading,
    },
    /// Check whether every region keeps a majority if this store stops now. The exit code is 0 only if it does.
    #[command(after_help = "Example: sheaf store ok-to-stop 2")]
    OkToStop {
        #[command(flatten)]
        store: Id,
        #[command(flatten)]
        args: restart::Args,
    },
    /// Move every replica and every leader off a store, dead or alive, and wait until it is empty.
    #[command(
        after_help = "Example: sheaf store drain 4 --leaders-only --yes\nExample: sheaf store drain 4 --yes\nExample: sheaf store drain 4 --undo --yes"
    )]
    Drain {
        #[command(flatten)]
        store: Id,
        /// Cancel the drain: the store accepts replicas again.
        #[arg(long, conflicts_with_all = ["detach", "timeout"])]
        undo: bool,
        /// Move only the leaders, as before maintenance. The store leads again after --undo, or after its restart.
        #[arg(long)]
        leaders_only: bool,
        #[command(flatten)]
        waiting: WaitFlags,
        #[command(flatten)]
        changing: Changing,
    },
    /// Reclaim the disk space of expired, deleted and overwritten values now. Stores also do this in the background.
    #[command(after_help = "Example: sheaf store reclaim 2 --yes")]
    Reclaim {
        #[command(flatten)]
        store: Id,
        #[command(flatten)]
        args: reclaim::Args,
    },
    /// Retire the id of a store that is empty or dead. It never comes back under this id.
    #[command(after_help = "Example: sheaf store forget 5 --yes")]
    Forget {
        #[command(flatten)]
        store: Id,
        #[command(flatten)]
        changing: Changing,
    },
    /// Repair the address books: tell all stores that the stores of --addr listen there. It needs no majority.
    #[command(after_help = "Example: sheaf store introduce --addr 127.0.0.1:20160 --yes")]
    Introduce {
        #[command(flatten)]
        changing: Changing,
    },
}

/// The store that a verb is about.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Id {
    /// The store's id, as `sheaf store list` shows it.
    #[arg(value_name = "ID")]
    store_id: u64,
}

pub(crate) async fn run(verb: Verb) -> Result<Code> {
    match verb {
        Verb::List { state, reading } => {
            reading.show(async |context| list(context, state.as_deref()).await).await
        }
        Verb::Show { store, reading } => {
            reading.show(async |context| show(context, store.store_id).await).await
        }
        Verb::OkToStop { store, args } => restart::run(store.store_id, args).await,
        Verb::Drain { store, undo: true, changing, .. } => fill(&changing, store.store_id).await,
        Verb::Drain { store, leaders_only: true, waiting, changing, .. } => {
            resign(&changing, &waiting, store.store_id).await
        }
        Verb::Drain { store, waiting, changing, .. } => drain(&changing, &waiting, store.store_id).await,
        Verb::Reclaim { store, args } => reclaim::run(store.store_id, args).await,
        Verb::Forget { store, changing } => forget(&changing, store.store_id).await,
        Verb::Introduce { changing } => introduce(&changing).await,
    }
}

async fn list(context: &Context, state: Option<&str>) -> Result<Answer> {
    let status = context.status_with(Some(VitalsRequest::default())).await?;
    let mut stores = store_lines(&status);
    stores.retain(|store| state.is_none_or(|state| store.state == state));
    let data = json!({ "stores": stores });
    Ok(Answer::new("sheaf.store.list/v1", data, units::counted(stores.len() as u64, "store"))
        .table("stores", store_table(&stores).showing("COMMIT"))
        .dated(&status)
        .code_if(status.is_from_memory, Code::Partial))
}

pub(crate) async fn show(context: &Context, store_id: u64) -> Result<Answer> {
    let (line, status) = context.store(store_id).await?;
    let (mut data, differing) = (json!(line), check::differing_settings(&status, store_id));
    data["differing_settings"] = json!(differing);
    let disk = line.free_bytes.zip(line.capacity_bytes);
    Ok(Answer::new("sheaf.store/v1", data, format!("store {store_id} is {}", line.described_state()))
        .table("", store_table(std::slice::from_ref(&line)))
        .dated(&status)
        .foot([format!("version {}, started {}", line.version, line.started)])
        .foot(line.commit.iter().map(|commit| format!("commit {commit}")))
        .foot(disk.map(|(free, all)| format!("disk: {} of {} free", units::size(free), units::size(all))))
        .foot(line.pace.map(|pace| format!("clock: {:+} s from the majority's", pace.clock_offset_seconds)))
        .foot(line.pace.map(|pace| format!("engine: {}", pace.engine())))
        .foot(line.labels.iter().map(|label| format!("label: {label}")))
        .foot(differing.iter().map(|setting| format!("unlike most stores: {setting}")))
        .foot(line.obstacle.map(|obstacle| format!("It cannot be drained yet: {obstacle}")))
        .foot([format!("Its regions: sheaf region list --store {store_id}")]))
}

async fn resign(changing: &Changing, waiting: &WaitFlags, store_id: u64) -> Result<Code> {
    let context = changing.endpoints.context()?;
    let (line, _) = context.store(store_id).await?;
    let count = units::counted(line.leads.unwrap_or_default(), "region");
    if !changing
        .is_agreed(&format!("store {store_id}: other stores will lead its {count}. Its replicas stay"))?
    {
        return Ok(Code::Done);
    }
    op::wait(&context, waiting, context.set_resigned(store_id, true).await?).await
}

async fn drain(changing: &Changing, waiting: &WaitFlags, store_id: u64) -> Result<Code> {
    let context = changing.endpoints.context()?;
    let (_, status) = context.store(store_id).await?;
    let regions = regions_on(&context, &status, store_id).await?;
    if !changing.is_agreed(&drain_consequences(&status, store_id, &regions))? {
        return Ok(Code::Done);
    }
    let request = DrainRequest { store_id, is_undone: false };
    let action = format!("drain store {store_id}");
    let started = context.request(&action, async |mut admin| admin.drain(request).await).await?;
    op::wait(&context, waiting, started.operation_id).await
}

/// Returns the regions with a replica on a store, the placement group among them.
async fn regions_on(
    context: &Context,
    status: &ClusterStatusResponse,
    store_id: u64,
) -> Result<Vec<RegionView>> {
    let found = context.regions(KeyRange::ALL, Some(store_id)).await?;
    let mut regions: Vec<RegionView> = found.into_iter().map(|found| found.view).collect();
    let group = status.placement_group.iter();
    let group = group.filter(|group| group.peers.iter().any(|peer| peer.store_id == store_id));
    regions.extend(group.map(|group| RegionView { region: Some(group.clone()), ..RegionView::default() }));
    Ok(regions)
}

fn drain_consequences(status: &ClusterStatusResponse, store_id: u64, regions: &[RegionView]) -> String {
    if regions.is_empty() {
        return format!("store {store_id} has no regions, and will get no new ones");
    }
    let has_group = regions.iter().any(|view| region_of(view).id == RegionId::PLACEMENT.0);
    let size = regions.iter().map(|view| view.size_bytes).sum();
    let others =
        store_lines(status).into_iter().filter(|store| store.id != store_id && store.takes_regions());
    let others: Vec<u64> = others.map(|store| store.id).collect();
    let wanted = status.settings.as_ref().map_or(0, |settings| settings.voter_count as usize);
    let mut text = format!(
        "store {store_id}: {}{} ({}) must move to other stores. Available stores: {}",
        units::counted((regions.len() - usize::from(has_group)) as u64, "region"),
        if has_group { " and the placement group" } else { "" },
        units::estimated(&units::size(size)),
        units::listed(&others)
    );
    if others.len() < wanted {
        text.push_str(&format!(
            "\n{wanted} replicas of each region are wanted, so the drain cannot end before a store is added"
        ));
    }
    text
}

async fn fill(changing: &Changing, store_id: u64) -> Result<Code> {
    let context = changing.endpoints.context()?;
    let (line, _) = context.store(store_id).await?;
    if changing.is_agreed(&format!(
        "the drain of store {store_id} will be cancelled, and the store keeps its replicas"
    ))? {
        let request = DrainRequest { store_id, is_undone: true };
        let action = format!("end the drain of store {store_id}");
        context.request(&action, async |mut admin| admin.drain(request).await).await?;
        if line.state != "down" {
            context.set_resigned(store_id, false).await?;
        }
        print_line(&format!("store {store_id} accepts replicas again"));
    }
    Ok(Code::Done)
}

async fn forget(changing: &Changing, store_id: u64) -> Result<Code> {
    let context = changing.endpoints.context()?;
    let request = ListStoresRequest { has_removed: true };
    let stores = context
        .request("ask for the stores", async |mut admin| admin.list_stores(request).await)
        .await?
        .stores;
    let row = stores.into_iter().filter_map(|view| view.store).find(|row| row.id == store_id);
    match row.as_ref().map(|row| row.state()) {
        None => return Err(no_store(store_id)),
        Some(StoreState::Removed) => {
            print_line(&format!("store {store_id} was already removed"));
            return Ok(Code::Done);
        }
        Some(StoreState::Up | StoreState::Draining | StoreState::Unspecified) => {}
    }
    let regions = context.known_regions(&context.status().await?, KeyRange::ALL, Some(store_id)).await?;
    let lost = regions.iter().filter(|found| found.problems.contains(&RegionProblem::NoMajority)).count();
    // Placement knows the whole rule, but may have lost its majority too.
    let advised = |failure: Failure| {
        if lost == 0 || !failure.may_pass() {
            return failure;
        }
        let count = units::counted(lost as u64, "region");
        Failure::new(
            Code::Refused,
            format!("store {store_id} is still needed: it has replicas of {count} without a majority"),
        )
        .hint("start the stores that are down. If their disks are lost: sheaf recover plan --out plan.json")
    };
    let action = format!("forget store {store_id}");
    let change = SetStoreState { store_id, state: StoreState::Removed.into(), author: String::new() };
    changing.rehearse(&context, &action, Change::SetStoreState(change)).await.map_err(advised)?;
    let consequences = match regions.as_slice() {
        [] => format!("store {store_id} has no replica of any region. Its id will be retired permanently"),
        regions => format!(
            "Store {store_id} still has replicas of {} (first: region {}). The cluster refuses to forget it while it needs one",
            units::counted(regions.len() as u64, "region"),
            region_of(&regions[0].view).id
        ),
    };
    if changing.is_agreed(&consequences)? {
        let request = ForgetStoreRequest { store_id };
        context
            .request(&action, async |mut admin| admin.forget_store(request).await)
            .await
            .map_err(advised)?;
        print_line(&format!("store {store_id} is removed permanently: no region needs it"));
    }
    Ok(Code::Done)
}

/// Introduces the named stores to one another, and then to the other stores in their books.
async fn introduce(changing: &Changing) -> Result<Code> {
    let request = IntroduceRequest { addresses: changing.endpoints.context()?.addresses() };
    let named = request.addresses.join(", ");
    if !changing.is_agreed(&format!(
        "Every store will ask which store listens at {named}, and correct its address book"
    ))? {
        return Ok(Code::Done);
    }
    let call = async |address: &str| {
        let question = async |mut admin: Admin| admin.introduce(request.clone()).await;
        changing.endpoints.context_at(address)?.request("repair the address book", question).await
    };
    let mut answers = Vec::new();
    for address in &request.addresses {
        answers.push(call(address).await?);
    }
    let books = answers.iter().flat_map(|answer| &answer.address_book);
    let others = books.filter(|entry| answers.iter().all(|answer| answer.store_id != entry.store_id));
    let others: BTreeMap<_, _> = others.map(|entry| (entry.store_id, entry.address.clone())).collect();
    let mut problems = Vec::new();
    for (store_id, address) in others {
        match call(&address).await {
            Ok(answer) if answer.store_id == store_id => answers.push(answer),
            Ok(_) | Err(_) => problems.push(format!(
                "store {store_id} does not answer at {address}: if it runs, add its address to --addr"
            )),
        }
    }
    for answer in &answers {
        let store_id = answer.store_id;
        problems.extend(answer.failures.iter().map(|failure| format!("store {store_id} rejects {failure}")));
        if answer.failures.is_empty() {
            print_line(&format!("store {store_id} knows the addresses"));
        }
    }
    problems.iter().for_each(|problem| print_error(problem));
    Ok(if problems.is_empty() { Code::Done } else { Code::Partial })
}
