//! `sheaf lock`: the locks of transactions, and the requests that wait for them.

use std::time::Duration;

use proto::admin::{ListLocksRequest, ListLocksResponse};
use serde::Serialize;
use serde_json::json;
use types::txn::Timestamp;

use crate::{
    Changing, Code, Context, Failure, Result,
    backup::stores::Cluster,
    key_format::KeyFormat,
    output::{Answer, Reading},
    print_line,
    request::failure,
    table::{
        Cell,
        Column::{Left, Right},
        Table,
    },
    units,
};

/// The verbs of a lock.
#[derive(clap::Subcommand)]
pub enum Verb {
    /// List the locks of old transactions, and the requests that wait for locks.
    #[command(after_help = "Example: sheaf lock list --older-than 10s")]
    List(Args),
    /// Resolve the locks of a transaction. Unless it has committed, it is rolled back.
    #[command(after_help = "Example: sheaf lock end 461373440000000000 --yes")]
    End {
        /// The transaction's start timestamp, as `lock list` shows it.
        transaction: u64,
        #[command(flatten)]
        changing: Changing,
    },
}

/// The flags of `lock list`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Only locks of transactions that began at least this long ago.
    #[arg(long, value_name = "DURATION", default_value = "1s", value_parser = input::duration)]
    older_than: Duration,
    /// Maximum number of locks, and of waiting requests.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    limit: u32,
    /// The format of keys.
    #[arg(long, value_enum, default_value_t)]
    key_format: KeyFormat,
    #[command(flatten)]
    reading: Reading,
}

/// A lock, or a wait for one. Timestamps are texts, because JSON's numbers end at 2^53 in many programs.
#[derive(Serialize)]
struct Line {
    state: &'static str,
    key: String,
    transaction: String,
    seconds: f64,
    store: u64,
    primary: Option<String>,
    waits_for: Option<String>,
}

pub(crate) async fn run(verb: Verb) -> Result<Code> {
    match verb {
        Verb::List(args) => args.reading.show(async |context| list(context, &args).await).await,
        Verb::End { transaction, changing } => end(&changing, Timestamp(transaction)).await,
    }
}

async fn end(changing: &Changing, start_ts: Timestamp) -> Result<Code> {
    let key_mode = Cluster::connect(&changing.endpoints).await?.settings.key_mode;
    let range = key_mode
        .txn_range()
        .ok_or_else(|| Failure::new(Code::Refused, "this cluster has raw keys, and so no locks"))?;
    if changing.is_agreed(&format!("transaction {start_ts} will lose its locks. Unless it is committed, it is rolled back, even if its client is alive"))? {
        let loader = changing.endpoints.context()?.loader(key_mode, 0).await?;
        let count = Box::pin(loader.end_transaction(range, start_ts)).await.map_err(|error| failure("end the locks", &error))?;
        print_line(&if count == 0 { format!("transaction {start_ts} has no lock: sheaf lock list") } else { format!("the locks of transaction {start_ts} are gone") });
    }
    Ok(Code::Done)
}

async fn list(context: &Context, args: &Args) -> Result<Answer> {
    let age_min_millis = u64::try_from(args.older_than.as_millis()).unwrap_or(u64::MAX);
    let request = ListLocksRequest { age_min_millis, limit: args.limit, is_local: false };
    let found =
        context.gather("ask for the locks", async |mut store| store.list_locks(request).await).await?;
    let (lines, is_partial) = (lines(&found, args.key_format), !found.silent_store_ids.is_empty());
    let head = format!(
        "{} older than {}, and {}",
        units::counted(found.lock_count, "lock"),
        units::exactly(args.older_than),
        units::counted(found.wait_count, "wait")
    );
    let row = |line: &Line| {
        [
            line.key.clone().into(),
            line.state.into(),
            line.transaction.clone().into(),
            Cell::latency(line.seconds),
            Cell::id(line.store),
            line.primary.clone().map(Cell::from).into(),
            line.waits_for.clone().map(Cell::from).into(),
        ]
    };
    let columns = [
        Left("KEY"),
        Left("STATE"),
        Left("TRANSACTION"),
        Right("AGE"),
        Left("STORE"),
        Left("PRIMARY"),
        Left("WAITS FOR"),
    ];
    let data = json!({ "locks": lines, "lock_count": found.lock_count, "wait_count": found.wait_count, "is_partial": is_partial });
    let is_cut = (lines.len() as u64) < found.lock_count + found.wait_count;
    Ok(Answer::new("sheaf.lock.list/v1", data, head)
        .table("locks", Table::new(columns, lines.iter().map(row)))
        .foot(is_cut.then_some("These are the oldest. For more, raise --limit."))
        .foot((found.lock_count > 0).then_some(
            "Stores resolve the locks of dead clients automatically. To end others: sheaf lock end TRANSACTION",
        ))
        .lacking(is_partial.then(|| {
            format!("The events of {} are missing: sheaf status", units::stores(&found.silent_store_ids))
        }))
        .code_if(is_partial, Code::Partial))
}

fn lines(found: &ListLocksResponse, format: KeyFormat) -> Vec<Line> {
    let locks = found.locks.iter().map(|lock| Line {
        state: if lock.is_pessimistic { "locked" } else { "committing" },
        key: format.show(&lock.key),
        transaction: lock.start_ts.to_string(),
        seconds: lock.age_millis as f64 / 1_000.0,
        store: lock.store_id,
        primary: Some(format.show(&lock.primary)),
        waits_for: None,
    });
    let waits = found.waits.iter().map(|wait| Line {
        state: "waiting",
        key: format.show(&wait.key),
        transaction: wait.waiter_ts.to_string(),
        seconds: wait.waited_millis as f64 / 1_000.0,
        store: wait.store_id,
        primary: None,
        waits_for: Some(wait.holder_ts.to_string()),
    });
    locks.chain(waits).collect()
}
