//! `sheaf status`: one sentence about the cluster, then its stores.

use proto::{
    admin::{ClusterStatusResponse, Vitals, VitalsRequest},
    vocabulary::{PeerRole, Region},
};
use serde::Serialize;
use serde_json::json;

use crate::{
    Code, Context, Result, check,
    cluster::{Pace, memory_remark, store_lines, store_table},
    op,
    output::{Answer, Reading},
    top, units,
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

/// The state of a cluster in one word.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Verdict {
    /// Every region has all its copies.
    Healthy,
    /// Every region can be read and written, and some have fewer copies than wanted.
    Degraded,
    /// Something can be neither read nor written.
    Unavailable,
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
    let ((verdict, mut summary, mut next), stores) = (verdict_of(status), store_lines(status));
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
    let data = json!({
        "verdict": verdict,
        "summary": summary,
        "stores_that_may_fail": if verdict == Verdict::Healthy { stores_that_may_fail(status) } else { 0 },
        "remark": memory_remark(status),
        "is_insecure": status.is_insecure,
        "answered_by": status.answered_by_store_id,
        // It is above 2^53.
        "cluster_id": settings.cluster_id.to_string(),
        "keys": settings.keys().as_str_name().trim_start_matches("KEYS_MODE_").to_lowercase(),
        "copies_wanted": settings.voter_count,
        "placement_leader": status.placement_leader_store_id,
        "regions": {
            "count": status.region_count,
            "without_majority": status.regions_without_majority_count,
            "without_leader": status.regions_without_leader_count,
            "with_few_copies": status.regions_with_few_copies_count,
        },
        "problems": problems,
        "stores": stores,
        "operations": operations,
        "next": next,
    });
    let running = match operations.map(|operations| operations.len() as u64) {
        None => String::new(),
        Some(0) => "No operation is running. ".to_owned(),
        Some(count) => format!("{} running: sheaf op list. ", units::counted(count, "operation")),
    };
    let regions = units::counted(status.region_count, "region");
    let totals = format!(
        "{regions}, {} copies wanted of each. {running}Cluster {}.",
        settings.voter_count, settings.cluster_id
    );
    let remarks = status.warnings.iter().map(|warning| format!("warning: {warning}")).chain([totals]);
    Answer::new("sheaf.status/v1", data, summary)
        .table("stores", store_table(&stores))
        .dated(status)
        .foot(remarks.filter(|_| status.settings.is_some()))
        .foot(next.iter().map(|next| format!("  {next}")))
        .code_if(verdict == Verdict::Unavailable, Code::Unavailable)
}

async fn local(context: &Context) -> Result<Answer> {
    let vitals = context
        .inspect("ask for the vitals", async |mut store| store.get_vitals(VitalsRequest::default()).await)
        .await?;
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

/// Returns the verdict with the sentence that explains it, and the next commands.
pub(crate) fn verdict_of(status: &ClusterStatusResponse) -> (Verdict, String, Vec<&'static str>) {
    let unavailable = |text: String, next| (Verdict::Unavailable, format!("UNAVAILABLE: {text}"), next);
    let count = status.region_count;
    if status.settings.is_none() {
        return unavailable("the store belongs to no cluster yet.".to_owned(), vec!["sheaf init"]);
    }
    if let Some(vitals) = unreadable_rows(status) {
        let text = format!(
            "placement on store {} cannot read its rows: {}.\n\
             Keep all data directories, and start the stores with the binary that wrote them, or with a newer one.",
            vitals.store_id, vitals.unreadable_rows
        );
        return unavailable(text, vec!["sheaf debug bundle"]);
    }
    if status.regions_without_majority_count > 0 {
        let lost = status.regions_without_majority_count;
        let text = format!(
            "{lost} of {count} regions can be neither read nor written. Most of their copies are on stores that are down.\n\
             Start these stores with the data directories that they had. Erase nothing: their disks may hold the only copies."
        );
        return unavailable(text, vec!["sheaf region list --problem no-majority"]);
    }
    if status.is_from_memory {
        let text = "placement does not answer. Regions neither split nor move, and clients get no timestamps.\n\
                    Start the stores that are down with the data directories that they had.";
        return unavailable(text.to_owned(), vec!["sheaf store list"]);
    }
    if status.regions_without_leader_count > 0 {
        let text = format!("{} of {count} regions have no leader.", status.regions_without_leader_count);
        return unavailable(text, vec!["sheaf region list --problem no-leader"]);
    }
    if status.regions_with_few_copies_count > 0 {
        let few = status.regions_with_few_copies_count;
        let text = format!(
            "Degraded. Every region can be read and written, but {few} of {count} have fewer copies than wanted."
        );
        return (Verdict::Degraded, text, vec!["sheaf region list --problem few-copies"]);
    }
    let may_fail = match stores_that_may_fail(status) {
        0 => "No store may fail.".to_owned(),
        1 => "Any one store may fail.".to_owned(),
        count => format!("Any {count} stores may fail."),
    };
    (Verdict::Healthy, format!("Healthy. Every region can be read and written. {may_fail}"), Vec::new())
}

/// Returns the vitals of a placement leader that cannot read its rows.
pub(crate) fn unreadable_rows(status: &ClusterStatusResponse) -> Option<&Vitals> {
    status.vitals.iter().find(|vitals| !vitals.unreadable_rows.is_empty())
}

/// Returns the number of stores whose loss no region would notice, in a cluster whose regions have all their copies.
pub(crate) fn stores_that_may_fail(status: &ClusterStatusResponse) -> usize {
    let spare = |voter_count: usize| voter_count.saturating_sub(1) / 2;
    let wanted = status.settings.as_ref().map_or(0, |settings| settings.voter_count as usize);
    let live = status.stores.iter().filter(|store| store.is_alive).count();
    let voters = |group: &Region| group.peers.iter().filter(|peer| peer.role() == PeerRole::Voter).count();
    let placement = status.placement_group.as_ref().map_or(0, voters);
    spare(wanted.min(live)).min(spare(placement))
}

#[cfg(test)]
mod tests {
    use proto::placement::SettingsRow;

    use super::*;

    #[test]
    fn the_verdict_names_the_worst_problem() {
        let whole = ClusterStatusResponse {
            settings: Some(SettingsRow::default()),
            region_count: 12,
            ..ClusterStatusResponse::default()
        };
        assert_eq!(verdict_of(&whole).0, Verdict::Healthy);
        let few = ClusterStatusResponse { regions_with_few_copies_count: 12, ..whole.clone() };
        assert_eq!(verdict_of(&few).0, Verdict::Degraded, "every region can be read and written");
        let problem = |status: &ClusterStatusResponse| {
            let (verdict, text, next) = verdict_of(status);
            assert_eq!(verdict, Verdict::Unavailable);
            assert!(!next.is_empty(), "{text}");
            text
        };
        let lost = ClusterStatusResponse {
            regions_without_majority_count: 6,
            regions_without_leader_count: 7,
            ..whole.clone()
        };
        assert!(problem(&lost).contains("6 of 12 regions can be neither read nor written"));
        let electing = ClusterStatusResponse { regions_without_leader_count: 1, ..whole.clone() };
        assert!(problem(&electing).contains("1 of 12 regions have no leader"));
        assert!(
            problem(&ClusterStatusResponse { is_from_memory: true, ..whole })
                .contains("placement does not answer")
        );
        assert!(problem(&ClusterStatusResponse::default()).contains("no cluster"));
    }
}
