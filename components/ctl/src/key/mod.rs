//! `sheaf key`: the data of clients.

mod copy;
mod export;
mod file;
mod import;
mod pinned;
mod printer;
mod single;
mod upload;
mod watch;

use client::{
    Client, KeyMode, KeyRange,
    core::{Reply, Work},
};
use serde::Serialize;
use serde_json::json;
use tokio::task::JoinSet;
use types::{CompareAndSwap, Outcome};

use crate::{
    Code, Context, Failure, Result,
    change::Changing,
    key_format::{KeyFormat, RangeArgs},
    keyspace_args::KeyspaceArgs,
    output::{Answer, Reading},
    print_line,
    request::failure,
    table::{Column::Left, Table},
    units,
};

/// The verbs of a key.
#[derive(clap::Subcommand)]
pub enum Verb {
    /// Print the value of a key.
    #[command(after_help = "Example: sheaf key get fruit")]
    Get(single::GetArgs),
    /// Set the value of a key. Asks for confirmation unless you pass --yes.
    #[command(
        after_help = "Example: sheaf key put fruit apple --yes\nExample: sheaf key put fruit pear --ttl 1h --expect apple --yes"
    )]
    Put(single::PutArgs),
    /// Delete a key, or all keys with a prefix.
    #[command(
        after_help = "Example: sheaf key delete fruit --yes\nExample: sheaf key delete --prefix user/99 --yes"
    )]
    Delete(single::DeleteArgs),
    /// Print keys with their values, in order.
    #[command(after_help = "Example: sheaf key scan --prefix user/ --limit 10")]
    Scan {
        #[command(flatten)]
        range: RangeArgs,
        #[command(flatten)]
        keyspace: KeyspaceArgs,
        /// Maximum number of keys.
        #[arg(long, value_name = "N", default_value_t = 100)]
        limit: u32,
        /// The format of keys and values.
        #[arg(long, value_enum, default_value_t)]
        key_format: KeyFormat,
        #[command(flatten)]
        reading: Reading,
    },
    /// Count keys. Stores read all of them.
    #[command(after_help = "Example: sheaf key count --prefix user/")]
    Count {
        #[command(flatten)]
        range: RangeArgs,
        #[command(flatten)]
        keyspace: KeyspaceArgs,
        /// The format of keys.
        #[arg(long, value_enum, default_value_t)]
        key_format: KeyFormat,
        #[command(flatten)]
        reading: Reading,
    },
    /// Export keys with their values and expiry as JSON Lines or CSV. Raw keys are consistent within each region, but not
    /// across regions.
    #[command(after_help = "Example: sheaf key export --prefix user/ --out users.jsonl")]
    Export(export::Args),
    /// Import keys from JSON Lines, CSV, or an export of etcd or Consul. Every line is validated before the first write.
    #[command(after_help = "Example: sheaf key import users.jsonl --yes")]
    Import(import::Args),
    /// Copy a range of keys from TiKV, etcd or another Sheaf, with their TTLs. It never writes to the source.
    #[command(
        after_help = "Example: sheaf key copy --source 127.0.0.1:20168 --system sheaf --prefix old/ --yes"
    )]
    Copy(copy::CopyArgs),
    /// Name the keys in which this cluster differs from TiKV, etcd or another Sheaf. It exits with 0 only if there are none.
    #[command(
        after_help = "Example: sheaf key compare --source 127.0.0.1:20168 --system sheaf --prefix old/"
    )]
    Compare(copy::CompareArgs),
    /// Print the changes of keys as JSON Lines, as they happen. The keys must lie in a feed.
    #[command(after_help = "Example: sheaf key watch --prefix user/ --cursor users.cursor --exit-after 3s")]
    Watch(watch::Args),
}

/// A key with its value, as answers show them.
#[derive(Debug, Serialize)]
struct Pair {
    key: String,
    value: String,
    /// Without it, an import would take escapes or digits for the bytes themselves.
    encoding: &'static str,
}

impl Pair {
    fn new(key: &[u8], value: &[u8], format: KeyFormat) -> Pair {
        Pair { key: format.show(key), value: format.show(value), encoding: format.encoding() }
    }
}

pub(crate) async fn run(verb: Verb) -> Result<Code> {
    match verb {
        Verb::Get(args) => single::get(args).await,
        Verb::Put(args) => single::put(args).await,
        Verb::Delete(args) => single::delete(args).await,
        Verb::Export(args) => Box::pin(export::run(args)).await,
        Verb::Watch(args) => Box::pin(watch::run(args)).await,
        Verb::Import(args) => Box::pin(import::run(args)).await,
        Verb::Copy(args) => Box::pin(copy::copy(args)).await,
        Verb::Compare(args) => Box::pin(copy::compare(args)).await,
        Verb::Scan { range, keyspace, limit, key_format, reading } => {
            let is_json = reading.output.is_json();
            reading
                .show(async |context| scan(context, &range, &keyspace, limit, key_format, is_json).await)
                .await
        }
        Verb::Count { range, keyspace, key_format, reading } => {
            reading.show(async |context| count(context, &range, &keyspace, key_format).await).await
        }
    }
}

async fn scan(
    context: &Context,
    range: &RangeArgs,
    keyspace: &KeyspaceArgs,
    limit: u32,
    format: KeyFormat,
    is_json: bool,
) -> Result<Answer> {
    let range = range.range(format).map_err(|reason| Failure::new(Code::Usage, reason))?;
    let client = keyspace.client(context).await?;
    // One more key tells whether the limit has ended the scan.
    let found = client.scan(range.clone(), limit.saturating_add(1)).await;
    let mut found = found.map_err(|error| failure("scan the keys", &error))?;
    let rest = found.get(limit as usize).map(|(key, _)| KeyRange::new(key.clone(), range.end_key));
    found.truncate(limit as usize);
    let head = units::counted(found.len() as u64, "key");
    // A row takes several times its bytes in each form, so only the one that is shown is made.
    let mut pairs = found.into_iter().map(|(key, value)| Pair::new(&key, &value, format));
    let objects = Vec::from_iter(pairs.by_ref().take(if is_json { usize::MAX } else { 0 }));
    let table =
        Table::new([Left("KEY"), Left("VALUE")], pairs.map(|pair| [pair.key.into(), pair.value.into()]));
    Ok(Answer::new("sheaf.key.scan/v1", json!({ "has_more": rest.is_some() }), head)
        .with("pairs", objects)
        .table("pairs", table)
        .lacking(rest.map(|rest| {
            format!(
                "There are more: sheaf key scan {}{} --limit {limit}",
                format.flags_of(&rest),
                keyspace.flags()
            )
        })))
}

async fn count(
    context: &Context,
    range: &RangeArgs,
    keyspace: &KeyspaceArgs,
    format: KeyFormat,
) -> Result<Answer> {
    let range = range.range(format).map_err(|reason| Failure::new(Code::Usage, reason))?;
    let client = keyspace.client(context).await?;
    let sum = client.checksum(range).await.map_err(|error| failure("count the keys", &error))?;
    let head = format!(
        "{}, {} with their values",
        units::counted(sum.total_pairs, "key"),
        units::size(sum.total_bytes)
    );
    Ok(Answer::new("sheaf.key.count/v1", json!({ "keys": sum.total_pairs, "bytes": sum.total_bytes }), head))
}

/// Deletes all keys that begin with `prefix`, once the operator has seen their number.
pub fn delete_prefix(changing: &Changing, prefix: &str) -> Result<Code> {
    delete_prefix_in(changing, &KeyspaceArgs::default(), prefix)
}

/// Deletes like [`delete_prefix`], in a keyspace.
pub fn delete_prefix_in(changing: &Changing, keyspace: &KeyspaceArgs, prefix: &str) -> Result<Code> {
    crate::block_on(delete_below(changing, keyspace, prefix.as_bytes()))
}

async fn delete_below(changing: &Changing, keyspace: &KeyspaceArgs, prefix: &[u8]) -> Result<Code> {
    let context = changing.endpoints.context()?;
    let (client, range) = (keyspace.client(&context).await?, KeyRange::with_prefix(prefix));
    let sum = client.checksum(range.clone()).await.map_err(|error| failure("count the keys", &error))?;
    let keys =
        format!("{} below \"{}\"", units::counted(sum.total_pairs, "key"), KeyFormat::Text.show(prefix));
    if changing.is_agreed(&format!("This deletes {keys} ({})", units::size(sum.total_bytes)))? {
        client.delete_range(range).await.map_err(|error| failure("delete the keys", &error))?;
        print_line(&format!("Deleted {keys}"));
    }
    Ok(Code::Done)
}

/// Writes the pairs of `source` whose keys do not exist, once the operator has seen their number. `read_page` returns the next
/// pairs from a key on, and none at the end.
pub fn restore_keys(
    changing: &Changing,
    source: &str,
    has_versions: bool,
    read_page: impl Fn(&[u8]) -> Result<Vec<types::Pair>>,
) -> Result<Code> {
    let pages = || {
        std::iter::successors(Some(read_page(&[])), |page| {
            Some(read_page(&[&page.as_ref().ok()?.last()?.key[..], &[0]].concat()))
        })
    };
    // This pass also finds corruption before the first write.
    let (mut count, mut first, mut last) = (0, None, String::new());
    for page in pages() {
        for pair in page? {
            (count, last) = (count + 1, KeyFormat::Text.show(&pair.key));
            first.get_or_insert_with(|| last.clone());
        }
    }
    let first = first.ok_or_else(|| Failure::new(Code::NotFound, format!("{source} has no user keys")))?;
    let consequences = format!(
        "{source} has {}, from \"{first}\" to \"{last}\". This writes each one that the cluster lacks, even if a client has \
         deleted it since",
        units::counted(count, "key")
    );
    crate::block_on(async {
        let client = changing.endpoints.context()?.client().await?;
        if client.key_mode() == KeyMode::Keyspaces {
            return Err(Failure::new(
                Code::Refused,
                "nothing was done: keys from the trash cannot be restored into keyspaces",
            )
            .hint("restore a backup"));
        }
        let mode = if has_versions { KeyMode::Txn } else { KeyMode::Raw };
        if mode != client.key_mode() {
            let keys = mode.name();
            let text = format!(
                "nothing was done: {source} has {keys} keys, and the cluster {}",
                client.key_mode().name()
            );
            return Err(Failure::new(Code::Refused, text)
                .hint(format!("name a cluster of `sheaf init --keys {keys}`")));
        }
        if changing.is_agreed(&consequences)? {
            let mut written = 0;
            for page in pages() {
                written += put_absent(&client, page?).await.map_err(|error| {
                    failure("restore the keys", &error).hint(
                        "check `sheaf status`, and repeat the command: it skips the keys that it has written",
                    )
                })?;
            }
            let (written, existing) =
                (units::counted(written, "key"), units::count(count.saturating_sub(written)));
            print_line(&format!("Restored {written}, and skipped {existing}"));
        }
        Ok(Code::Done)
    })
}

/// Writes each pair unless its key exists. Returns the number of written pairs.
async fn put_absent(client: &Client, pairs: Vec<types::Pair>) -> client::Result<u64> {
    let mut swaps = JoinSet::new();
    for types::Pair { key, value, ttl_seconds } in pairs {
        let (client, swap) =
            (client.clone(), CompareAndSwap { key, expected: None, replacement: Some(value), ttl_seconds });
        swaps.spawn(async move { client.run(Work::CompareAndSwap(swap)).await });
    }
    let is_written = |reply| matches!(reply, Reply::Written(Outcome::Swapped { is_swapped: true, .. }));
    swaps.join_all().await.into_iter().map(|reply| Ok(u64::from(is_written(reply?)))).sum()
}
