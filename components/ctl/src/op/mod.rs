//! `sheaf op`: changes of regions and drains of stores.

mod known;

use std::time::Duration;

use proto::{
    admin::CancelOperationRequest,
    placement::{OperationKind, OperationRow, OperationState},
};
use serde::Serialize;
use serde_json::json;

use crate::{
    Code, Context, Endpoints, Failure, Result,
    change::Changing,
    output::{Answer, Reading},
    print_line,
    table::{
        Cell,
        Column::{Left, Right, Wide},
        Table,
    },
    units,
    wait::{Meter, Progress, WaitFlags, Waited},
};

/// The verbs of an operation.
#[derive(clap::Subcommand)]
pub enum Verb {
    /// List running operations.
    #[command(after_help = "Example: sheaf op list --ended")]
    List {
        /// Also list recently ended operations.
        #[arg(long)]
        ended: bool,
        /// Only operations on this region.
        #[arg(long, value_name = "ID")]
        region: Option<u64>,
        /// Only operations that drain this store, or that place a replica on it.
        #[arg(long, value_name = "ID")]
        store: Option<u64>,
        #[command(flatten)]
        reading: Reading,
    },
    /// Show one operation.
    #[command(after_help = "Example: sheaf op show 42")]
    Show {
        #[command(flatten)]
        operation: Id,
        #[command(flatten)]
        reading: Reading,
    },
    /// Wait until an operation has ended.
    #[command(after_help = "Example: sheaf op wait 42 --timeout 5min")]
    Wait {
        #[command(flatten)]
        operation: Id,
        #[command(flatten)]
        waiting: WaitFlags,
        #[command(flatten)]
        endpoints: Endpoints,
    },
    /// Cancel a running operation, except a split. Replicas that have already moved are not moved back.
    #[command(after_help = "Example: sheaf op cancel 42 --yes")]
    Cancel {
        #[command(flatten)]
        operation: Id,
        #[command(flatten)]
        changing: Changing,
    },
}

/// The operation that a verb is about.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Id {
    /// The operation's id, as `sheaf op list` shows it.
    #[arg(value_name = "ID")]
    operation_id: u64,
}

/// An operation, as answers show it.
#[derive(Debug, Serialize)]
pub(crate) struct Line {
    id: u64,
    what: String,
    by: String,
    /// Absent: it drains a store.
    region: Option<u64>,
    /// Absent: it changes a region.
    store: Option<u64>,
    state: &'static str,
    done_percent: u32,
    copied_bytes: u64,
    total_bytes: u64,
    /// Absent: not known.
    left_seconds: Option<u64>,
    started: crate::Moment,
    age_seconds: u64,
    /// The stage, or the way in which it ended.
    reason: String,
    /// The reason why placement began it. Absent: an operator did, or the cluster did not keep it.
    why: Option<String>,
}

pub(crate) async fn run(verb: Verb) -> Result<Code> {
    match verb {
        Verb::List { ended, region, store, reading } => {
            reading.show(async |context| list(context, ended, region, store).await).await
        }
        Verb::Show { operation, reading } => {
            reading.show(async |context| show(context, operation.operation_id).await).await
        }
        Verb::Wait { operation, waiting, endpoints } => {
            wait(&endpoints.context()?, &waiting, operation.operation_id).await
        }
        Verb::Cancel { operation, changing } => cancel(&changing, operation.operation_id).await,
    }
}

/// Waits for the end of an operation, and prints it. Ctrl-C and the deadline end only the wait.
pub(crate) async fn wait(context: &Context, waiting: &WaitFlags, operation_id: u64) -> Result<Code> {
    let mut meter = Meter::new();
    let look = async || {
        let row = context.operation(operation_id).await?;
        let text = progress_text(&mut meter, &row);
        Ok(if row.state() == OperationState::Running {
            Progress::Running(text)
        } else {
            Progress::Ended(row)
        })
    };
    match waiting.watch(look).await? {
        Waited::Ended(row, time)
            if (row.state(), row.kind()) == (OperationState::Done, OperationKind::Drain) =>
        {
            print_line(&format!("store {} is empty after {}", row.store_id, units::about(time)));
            print_line(&format!("To remove it, stop it, then: sheaf store forget {}", row.store_id));
            Ok(Code::Done)
        }
        Waited::Ended(row, _)
            if (row.state(), row.kind()) == (OperationState::Done, OperationKind::DrainLeaders) =>
        {
            print_line(&format!("store {} leads no region", row.store_id));
            print_line(&format!("To let it lead again: sheaf store drain {} --undo", row.store_id));
            Ok(Code::Done)
        }
        Waited::Ended(row, time) if row.state() == OperationState::Done => {
            print_line(&format!(
                "operation {operation_id} is done after {}: {}",
                units::about(time),
                description(&row)
            ));
            Ok(Code::Done)
        }
        Waited::Ended(row, _) => {
            let cause = std::io::Error::other(row.reason.clone());
            let text = format!("operation {operation_id} is {}", state_of(&row));
            Err(Failure::new(Code::Failed, text).because(&cause))
        }
        Waited::Left(code) => {
            print_line(&format!("operation {operation_id} is still running: sheaf op wait {operation_id}"));
            Ok(code)
        }
    }
}

pub(crate) fn progress_text(meter: &mut Meter, row: &OperationRow) -> String {
    let way_out = match row.kind() == OperationKind::Split {
        true => format!("To see its replicas: sheaf region show {}", row.region_id),
        false => format!("To cancel it: sheaf op cancel {}", row.id),
    };
    let copied = copied_text(row.copied_bytes, row.total_bytes).map(|text| format!(" ({text})"));
    let what = format!("{}: {}{}", description(row), row.reason, copied.unwrap_or_default());
    meter.text(row.progress_percent.into(), Duration::from_millis(row.eta_millis), &what, &way_out)
}

pub(crate) async fn list(
    context: &Context,
    has_ended: bool,
    region: Option<u64>,
    store: Option<u64>,
) -> Result<Answer> {
    let mut known = context.operations(has_ended).await?;
    let rows = &mut known.rows;
    rows.retain(|row| region.is_none_or(|region| row.region_id == region));
    rows.retain(|row| {
        store.is_none_or(|id| {
            [row.store_id, row.goal_leader_store_id].contains(&id)
                || row.goal_peers.iter().any(|peer| peer.store_id == id)
        })
    });
    let lines: Vec<Line> = rows.iter().map(Line::new).collect();
    let head = match rows.iter().filter(|row| row.state() == OperationState::Running).count() {
        count if count < rows.len() => {
            format!(
                "{}: {count} running, {} ended.",
                units::counted(rows.len() as u64, "operation"),
                rows.len() - count
            )
        }
        0 if known.is_from_memory => "No running operation is known.".to_owned(),
        0 => "No operation is running.".to_owned(),
        count => format!("{} running.", units::counted(count as u64, "operation")),
    };
    let answer = Answer::new("sheaf.op.list/v1", json!({ "operations": lines }), head);
    Ok(known
        .qualify(context, answer)
        .await?
        .table("operations", table(&lines))
        .foot(lines.iter().find_map(Line::next_command)))
}

pub(crate) async fn show(context: &Context, operation_id: u64) -> Result<Answer> {
    let known = context.operations(true).await?;
    let line = match known.find(operation_id) {
        Err(failure) if failure.may_pass() => {
            let data = json!({ "id": operation_id, "state": "unknown" });
            let answer =
                Answer::new("sheaf.op/v1", data, format!("operation {operation_id} is not known now"));
            return known.qualify(context, answer.code_if(true, Code::Partial)).await;
        }
        found => Line::new(&found?),
    };
    let answer = Answer::new("sheaf.op/v1", &line, format!("operation {operation_id} is {}", line.state));
    let answer = answer.foot(line.why.as_ref().map(|why| format!("Why: {why}")));
    Ok(known.qualify(context, answer).await?.foot(line.next_command()).table("", table(&[line])))
}

async fn cancel(changing: &Changing, operation_id: u64) -> Result<Code> {
    let context = changing.endpoints.context()?;
    let row = context.operation(operation_id).await?;
    let is_running = row.state() == OperationState::Running;
    if is_running && row.kind() == OperationKind::Split {
        return Err(Failure::new(Code::Refused, "a split cannot be cancelled")
            .hint(format!("to undo it after its end: sheaf region merge {}", row.region_id)));
    }
    let consequences = match is_running {
        true => format!(
            "operation {operation_id} will stop at {} %: {}. Replicas that have moved are not moved back",
            row.progress_percent,
            description(&row)
        ),
        false => format!("operation {operation_id} has already ended: it is {}", state_of(&row)),
    };
    if !changing.is_agreed(&consequences)? {
        return Ok(Code::Done);
    }
    if is_running {
        if row.kind() == OperationKind::DrainLeaders {
            context.set_resigned(row.store_id, false).await?;
        } else {
            let request = CancelOperationRequest { operation_id };
            let action = format!("cancel operation {operation_id}");
            context.request(&action, async |mut admin| admin.cancel_operation(request).await).await?;
        }
        print_line(&format!("operation {operation_id} is cancelled"));
    } else {
        print_line(&format!("operation {operation_id} is {}: nothing is left to cancel", state_of(&row)));
    }
    Ok(Code::Done)
}

fn table(lines: &[Line]) -> Table {
    let columns = [
        Left("OP"),
        Left("WHAT"),
        Left("BY"),
        Left("STATE"),
        Wide("AGE"),
        Right("DONE"),
        Right("LEFT"),
        Left("WAITS FOR"),
        Wide("WHY"),
        Left("CAUSE"),
        Right("COPIED"),
    ];
    let row = |line: &Line| {
        [
            Cell::id(line.id),
            line.what.clone().into(),
            line.by.clone().into(),
            line.state.into(),
            Cell::seconds(line.age_seconds),
            Cell::percent(line.done_percent.into()),
            line.left_seconds.map(Cell::seconds).into(),
            if line.state == "running" { &line.reason } else { "" }.into(),
            line.why.clone().map(Cell::from).into(),
            if ["running", "done"].contains(&line.state) { "" } else { &line.reason }.into(),
            copied_text(line.copied_bytes, line.total_bytes).unwrap_or_default().into(),
        ]
    };
    Table::new(columns, lines.iter().map(row))
}

impl Line {
    fn next_command(&self) -> Option<String> {
        (self.state == "running").then(|| format!("To wait for it: sheaf op wait {}", self.id))
    }

    pub(crate) fn new(row: &OperationRow) -> Line {
        Line {
            id: row.id,
            what: description(row),
            by: if row.author.is_empty() { "placement" } else { &row.author }.to_owned(),
            region: (row.region_id != 0).then_some(row.region_id),
            store: (row.store_id != 0).then_some(row.store_id),
            state: state_of(row),
            done_percent: if row.state() == OperationState::Done { 100 } else { row.progress_percent },
            copied_bytes: row.copied_bytes,
            total_bytes: row.total_bytes,
            left_seconds: (row.eta_millis > 0).then_some(row.eta_millis / 1_000),
            started: crate::Moment(row.created_at_millis),
            age_seconds: units::now_millis().saturating_sub(row.created_at_millis) / 1_000,
            reason: row.reason.clone(),
            why: Some(input::escaped(&row.why)).filter(|why| !why.is_empty()),
        }
    }
}

fn copied_text(copied_bytes: u64, total_bytes: u64) -> Option<String> {
    (total_bytes > 0).then(|| format!("{} of {}", units::size(copied_bytes), units::size(total_bytes)))
}

fn state_of(row: &OperationRow) -> &'static str {
    match row.state() {
        OperationState::Running => "running",
        OperationState::Done => "done",
        OperationState::Cancelled => "cancelled",
        OperationState::Failed => "failed",
        OperationState::Unspecified => "unknown",
    }
}

/// Returns the goal of an operation in words.
fn description(row: &OperationRow) -> String {
    let mut stores: Vec<u64> = row.goal_peers.iter().map(|peer| peer.store_id).collect();
    stores.sort_unstable();
    let (region, stores) = (row.region_id, units::listed(&stores));
    match row.kind() {
        OperationKind::TransferLeader => {
            format!("transfer the leader of region {region} to store {}", row.goal_leader_store_id)
        }
        OperationKind::MovePeers | OperationKind::Scatter => {
            format!("place region {region} on stores {stores}")
        }
        OperationKind::Merge if row.then_merges_region_id != 0 => {
            format!(
                "place region {region} on stores {stores}, and merge it with region {}",
                row.then_merges_region_id
            )
        }
        OperationKind::Merge => {
            format!("merge region {region} with region {}", row.goal_absorbs.unwrap_or_default().region_id)
        }
        OperationKind::Split => format!("split region {region}"),
        OperationKind::Drain => format!("drain store {}", row.store_id),
        OperationKind::DrainLeaders => format!("drain the leaders of store {}", row.store_id),
        OperationKind::Unspecified => format!("change region {region}"),
    }
}

#[cfg(test)]
mod tests {
    use proto::vocabulary::Peer;

    use super::*;

    #[test]
    fn an_operation_says_what_it_aims_at() {
        let on = |store_id| Peer { store_id, ..Peer::default() };
        let mut row = OperationRow {
            region_id: 17,
            kind: OperationKind::MovePeers.into(),
            goal_peers: vec![on(4), on(1), on(2)],
            ..OperationRow::default()
        };
        assert_eq!(description(&row), "place region 17 on stores 1, 2 and 4");
        row.kind = OperationKind::TransferLeader.into();
        (row.goal_peers, row.goal_leader_store_id) = (vec![], 4);
        assert_eq!(description(&row), "transfer the leader of region 17 to store 4");
    }
}
