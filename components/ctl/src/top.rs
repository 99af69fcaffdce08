//! `sheaf top`: the busiest stores and regions.

use std::cmp::Reverse;

use client::KeyRange;
use proto::admin::VitalsRequest;
use serde_json::json;

use crate::{
    Code, Context, Result, clients,
    cluster::{Pace, store_lines},
    key_format::KeyFormat,
    output::{Answer, Reading},
    region::top::{self, Measure},
    table::{
        Cell,
        Column::{Left, Right},
        Table,
    },
    units,
};

const REGION_COUNT: usize = 5;

/// The flags of `top`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example: sheaf top --by latency --once\nExample: sheaf top --by client --once")]
pub struct Args {
    /// The order of the stores and regions. Regions have no latency, and are then sorted by writes. `client` lists the
    /// clients in their place.
    #[arg(long, value_enum, default_value_t = Order::Writes)]
    by: Order,
    /// Print once, and exit.
    #[arg(long, conflicts_with = "watch")]
    once: bool,
    #[command(flatten)]
    reading: Reading,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Order {
    Writes,
    Reads,
    Latency,
    Client,
}

pub(crate) async fn run(mut args: Args) -> Result<Code> {
    args.reading.output.watch = !args.once;
    args.reading.show(async |context| answer(context, args.by).await).await
}

async fn answer(context: &Context, order: Order) -> Result<Answer> {
    let key: fn(&Pace) -> Cell = match order {
        Order::Writes => |pace| Cell::count(pace.writes_per_second),
        Order::Reads => |pace| Cell::count(pace.reads_per_second),
        Order::Latency => |pace| pace.p99().into(),
        Order::Client => return clients::answer(context).await,
    };
    let status = context.status_with(Some(VitalsRequest::default())).await?;
    let stores = store_lines(&status);
    let mut paces: Vec<_> = stores.iter().filter_map(|store| Some((store.id, store.pace?))).collect();
    paces.sort_by_key(|(_, pace)| Reverse(key(pace)));
    let measure = if order == Order::Reads { Measure::Reads } else { Measure::Writes };
    let regions = top::busiest(
        &context.known_regions(&status, KeyRange::ALL, None).await?,
        measure,
        REGION_COUNT,
        KeyFormat::Text,
    );
    let writes = units::counted(paces.iter().map(|(_, pace)| pace.writes_per_second).sum(), "write");
    let reads = units::counted(paces.iter().map(|(_, pace)| pace.reads_per_second).sum(), "read");
    let head = format!("{writes} and {reads} a second, on {} of {} stores", paces.len(), stores.len());
    Ok(Answer::new("sheaf.top/v1", json!({ "stores": stores, "regions": regions }), head)
        .table("stores", pace_table(&paces))
        .dated(&status)
        .foot([top::table(&regions).to_string()])
        .code_if(paces.len() < stores.len(), Code::Partial))
}

/// Returns the table that shows where the time of a write goes on each store.
pub(crate) fn pace_table(paces: &[(u64, Pace)]) -> Table {
    let columns = [
        Left("STORE"),
        Right("WRITES/S"),
        Right("READS/S"),
        Right("P99"),
        Right("QUEUE"),
        Right("LOG"),
        Right("REPLICATION"),
        Right("APPLY"),
        Right("FSYNC"),
        Right("CPU WAIT"),
    ];
    let row = |(id, pace): &(u64, Pace)| {
        let [queue, log, replication, apply] = pace.stage_seconds.map(Cell::latency);
        [
            Cell::id(*id),
            Cell::count(pace.writes_per_second),
            Cell::count(pace.reads_per_second),
            pace.p99().into(),
            queue,
            log,
            replication,
            apply,
            Cell::latency(pace.fsync_seconds),
            Cell::percent(pace.cpu_wait_percent),
        ]
    };
    Table::new(columns, paces.iter().map(row))
}
