//! `sheaf slow`: the slowest recent requests of all stores.

use std::time::Duration;

use proto::admin::{SlowRequest, VitalsRequest};
use serde::Serialize;
use serde_json::json;

use crate::{
    Code, Context, Moment, Result,
    clients::silent_remark,
    output::{Answer, Reading},
    table::{
        Cell,
        Column::{Left, Right},
        Table,
    },
    units,
};

pub(crate) const LIMIT_DEFAULT: usize = 20;
/// The time for which stores keep their slow requests.
pub(crate) const SINCE_MAX: Duration = Duration::from_hours(1);

/// The flags of `slow`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example: sheaf slow --since 1h --limit 50")]
pub struct Args {
    /// Only requests newer than this, up to 1h.
    #[arg(long, value_name = "DURATION", default_value = "5min", value_parser = parse_since)]
    since: Duration,
    /// Only requests of this certificate name, or without TLS of this IP address.
    #[arg(long, value_name = "NAME")]
    client: Option<String>,
    /// Maximum number of requests.
    #[arg(long, value_name = "N", default_value_t = LIMIT_DEFAULT, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..))]
    limit: usize,
    #[command(flatten)]
    reading: Reading,
}

#[derive(Debug, Serialize)]
struct Line {
    ended: Moment,
    store: u64,
    client: String,
    method: String,
    region: u64,
    size_bytes: u64,
    seconds: f64,
    /// Queue, log, replication and apply. Empty: the request has not got through them.
    stage_seconds: Vec<f64>,
    error: Option<String>,
}

pub(crate) async fn run(args: Args) -> Result<Code> {
    args.reading
        .show(async |context| answer(context, args.since, args.client.as_deref(), args.limit).await)
        .await
}

pub(crate) async fn answer(
    context: &Context,
    since: Duration,
    client: Option<&str>,
    limit: usize,
) -> Result<Answer> {
    let request = VitalsRequest { slow_span_millis: since.as_secs() * 1_000, ..VitalsRequest::default() };
    let status = context.status_with(Some(request)).await?;
    let of_stores =
        status.vitals.iter().flat_map(|it| it.slow_requests.iter().map(|slow| Line::new(it.store_id, slow)));
    let mut lines: Vec<_> = of_stores.filter(|line| client.is_none_or(|name| line.client == name)).collect();
    lines.sort_by(|one, other| other.seconds.total_cmp(&one.seconds));
    let omitted_count = lines.drain(limit.min(lines.len())..).count() as u64;
    let head = match lines.len() as u64 {
        0 => format!("No request of the last {} is known.", units::about(since)),
        count => {
            format!("The slowest of the last {}: {}", units::about(since), units::counted(count, "request"))
        }
    };
    let silent = silent_remark(&status, "requests");
    let omitted = (omitted_count > 0)
        .then(|| format!("{} more are left out: raise --limit.", units::count(omitted_count)));
    let withheld_count: u64 = status.vitals.iter().map(|it| it.omitted_slow_count).sum();
    let withheld = format!(
        "Stores with many clients leave out {} faster ones: lower --since.",
        units::count(withheld_count)
    );
    let omitted = omitted.or_else(|| (withheld_count > 0).then_some(withheld));
    let omitted_count = omitted_count + withheld_count;
    Ok(Answer::new("sheaf.slow/v1", json!({ "requests": lines, "omitted": omitted_count }), head)
        .table("requests", table(&lines))
        .dated(&status)
        .code_if(silent.is_some(), Code::Partial)
        .lacking(silent)
        .lacking(omitted)
        .foot(
            lines
                .first()
                .map(|_| "For a read, REPLICATION is the leader's confirmation, and APPLY the reading."),
        ))
}

fn parse_since(text: &str) -> std::result::Result<Duration, String> {
    let since = Some(input::duration(text)?).filter(|it| (Duration::from_secs(1)..=SINCE_MAX).contains(it));
    since.ok_or_else(|| "it is from 1s to 1h, because stores keep slow requests for an hour".to_owned())
}

impl Line {
    fn new(store: u64, slow: &SlowRequest) -> Line {
        Line {
            ended: Moment(slow.ended_at_millis),
            store,
            client: slow.caller.clone(),
            method: slow.method.clone(),
            region: slow.region_id,
            size_bytes: slow.size_bytes,
            seconds: slow.seconds,
            stage_seconds: slow.stage_seconds.clone(),
            error: Some(slow.error.clone()).filter(|error| !error.is_empty()),
        }
    }
}

fn table(lines: &[Line]) -> Table {
    let columns = [
        Left("ENDED"),
        Left("STORE"),
        Left("CLIENT"),
        Left("METHOD"),
        Left("REGION"),
        Right("SIZE"),
        Right("TIME"),
        Right("QUEUE"),
        Right("LOG"),
        Right("REPLICATION"),
        Right("APPLY"),
        Left("ERROR"),
    ];
    let row = |line: &Line| {
        let stage = |at: usize| line.stage_seconds.get(at).copied().map(Cell::latency).into();
        [
            Cell::moment(line.ended),
            Cell::id(line.store),
            line.client.clone().into(),
            line.method.clone().into(),
            Cell::id(line.region),
            Cell::size(line.size_bytes),
            Cell::latency(line.seconds),
            stage(0),
            stage(1),
            stage(2),
            stage(3),
            line.error.clone().unwrap_or_default().into(),
        ]
    };
    Table::new(columns, lines.iter().map(row))
}
