//! `sheaf status`: one sentence about the cluster, then its stores.

use proto::admin::{ClusterStatusResponse, VitalsRequest};
use serde_json::{Value, json};

use crate::{
    Code, Context, Result,
    backup::records::Records,
    check,
    cluster::{Pace, keys_of, memory_remark, store_lines, store_table},
    machines, op,
    output::{Answer, Reading},
    top, units,
    verdict::{Judgement, Verdict, stores_that_may_fail},
    zones,
};

/// The flags of `status`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example: sheaf status --addr 127.0.0.1:20160")]
pub struct Args {
    /// Show only the store that answers, and ask no other.
    #[arg(long)]
    local: bool,
    #[command(flatten)]
    reading: Reading,
}

pub(crate) async fn run(args: Args) -> Result<Code> {
    if args.local {
        return args.reading.show(local).await;
    }
    args.reading
        .show(async |context| {
            Ok(answer(context, &context.settled_status(VitalsRequest::default()).await?).await)
        })
        .await
}

pub(crate) async fn answer(context: &Context, status: &ClusterStatusResponse) -> Answer {
    let (judgement, stores) = (Judgement::of(status), store_lines(status));
    let (verdict, mut summary, mut next) =
        (judgement.verdict, judgement.summary(), Vec::from_iter(judgement.next));
    let settings = status.settings.clone().unwrap_or_default();
    let is_known = status.settings.is_some() && !status.is_from_memory;
    let operations = if is_known { context.operations(false).await.ok() } else { None };
    let operations: Option<Vec<_>> = operations
        .filter(|known| !known.is_from_memory)
        .map(|known| known.rows.iter().map(op::Line::new).collect());
    let problems = check::findings(status);
    if next.is_empty() && !problems.is_empty() {
        next.push("sheaf check");
    }
    if status.is_insecure {
        summary +=
            "\nINSECURE: without TLS, anybody who reaches a store can read, change and destroy all data.";
    }
    let records = Records::of(status);
    summary.extend(records.open_restore().map(|text| format!("\nINCOMPLETE: {text}")));
    summary.extend(records.standby().map(|(_, text)| format!("\nSTANDBY: {text}")));
    let [last_backup, restore] = records.to_json();
    let data = json!({
        "verdict": verdict,
        "summary": summary,
        "stores_that_may_fail": if verdict == Verdict::Healthy { stores_that_may_fail(status) } else { 0 },
        "may_any_zone_fail": zones::may_any_fail(status),
        "may_any_machine_fail": machines::may_any_fail(status),
        "remark": memory_remark(status),
        "is_insecure": status.is_insecure,
        "answered_by": status.answered_by_store_id,
        // It is above 2^53.
        "cluster_id": settings.cluster_id.to_string(),
        "keys": keys_of(&settings),
        "copies_wanted": status.copies_wanted,
        "placement_leader": status.placement_leader_store_id,
        "regions": region_counts(status),
        "last_backup": last_backup,
        "backed_up_to": records.backed_up_to(),
        "restore": restore,
        "standby": records.standby().map(|(it, _)| json!({ "at": crate::Moment(it.at.time().0) })),
        "problems": problems,
        "stores": stores,
        "operations": operations,
        "next": next,
    });
    let totals = totals(status, operations.map(|operations| operations.len() as u64));
    let remarks = status
        .warnings
        .iter()
        .cloned()
        .chain(status.vitals.iter().filter_map(check::missing_witnesses))
        .map(|warning| format!("warning: {warning}"))
        .chain([totals, records.last_backup()])
        .chain(records.continuous_backup());
    Answer::new("sheaf.status/v1", data, summary)
        .table("stores", store_table(&stores))
        .dated(status)
        .foot(remarks.filter(|_| status.settings.is_some()))
        .foot(next.iter().map(|next| format!("Next: {next}")))
        .code_if(verdict == Verdict::Unavailable, Code::Unavailable)
}

fn totals(status: &ClusterStatusResponse, running_count: Option<u64>) -> String {
    let running = match running_count {
        None => String::new(),
        Some(0) => "No operation is running. ".to_owned(),
        Some(count) => format!("{} running: sheaf op list. ", units::counted(count, "operation")),
    };
    let regions = units::counted(status.region_count, "region");
    let replicas = units::counted(status.copies_wanted.into(), "replica");
    let zones = if zones::are_labelled(status) { "" } else { "No store has a zone. " };
    format!(
        "{regions}, {replicas} configured for each. {zones}{running}Cluster {}.",
        status.settings.as_ref().map_or(0, |settings| settings.cluster_id)
    )
}

fn region_counts(status: &ClusterStatusResponse) -> Value {
    json!({
        "count": status.region_count,
        "without_majority": status.regions_without_majority_count,
        "without_leader": status.regions_without_leader_count,
        "without_writes": status.regions_without_writes_count,
        "without_reads": status.regions_without_reads_count,
        "with_few_copies": status.regions_with_few_copies_count,
        "damaged": status.regions_damaged_count,
        "verified": status.regions_verified_count,
        "unverified": status.regions_unverified_count,
    })
}

async fn local(context: &Context) -> Result<Answer> {
    let vitals = context.stats("ask for the stats", VitalsRequest::default()).await?;
    let (id, pace) = (vitals.store_id, Pace::new(&vitals.recent.unwrap_or_default()));
    let head = match vitals.unfit_reasons.as_slice() {
        [] => format!("store {id} is up"),
        reasons => format!("store {id} is up, but unfit to lead: {}", reasons.join(", ")),
    };
    let data = json!({ "id": id, "unfit_reasons": vitals.unfit_reasons, "pace": pace });
    Ok(Answer::new("sheaf.status.local/v1", data, head)
        .table("", top::pace_table(&[(id, pace)]))
        .foot(["For the whole cluster: sheaf status"]))
}
