#![allow(clippy::disallowed_methods, reason = "an application owns its runtime")]
//! Calls every method of `Client` on the cluster at the addresses in its arguments.
//!
//! Patterns end in `..` or `_`, because a struct may gain a field and an enum a variant.

mod core_api;
mod limits;
mod operation;
mod raft_api;
mod transactions;

use std::{env, time::Duration};

use bytes::Bytes;
use client::{
    Cause, Checksum, Client, Credentials, Error, KeyRange, Options, ReadFrom, Session, SessionOptions, Split,
    Swap, Ttl, Write,
    core::{Reply, RetryPolicy, Work},
};
use types::{ClusterId, Peer, Region, RegionId};

type Pairs = Vec<(Bytes, Bytes)>;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    operation::drive();
    limits::print();
    let addresses: Vec<String> = env::args().skip(1).collect();
    let client: Client = Client::connect(&addresses).await?;
    let (cluster_id, endpoints): (ClusterId, &[String]) = (client.cluster_id(), client.endpoints());
    println!("cluster {cluster_id} at {endpoints:?}");

    let _: Client = Client::connect_without_deadlines(&addresses, options()?).await?;
    let session: Session = Client::connect_with(&addresses, options()?).await?.session(session_options());
    // An application moves both into tasks.
    tokio::spawn(write(client.clone())).await?.inspect_err(explain)?;
    tokio::spawn(read(session.clone())).await?.inspect_err(explain)?;
    transactions::transact(&client).await?;
    transactions::load(&client).await?;
    Ok(inspect(&client).await?)
}

fn options() -> Result<Options, Box<dyn std::error::Error + Send + Sync>> {
    let mut retry: RetryPolicy = Options::default().retry;
    retry.backoffs_max = 3_u32;
    retry.backoff_min = Duration::from_millis(1);
    retry.backoff_max = Duration::from_secs(1);
    retry.call_timeout = Duration::from_secs(1);
    retry.operation_timeout = Duration::from_secs(9);
    retry.has_sessions = true;
    retry.retry_idempotent = false;
    let certs: Option<std::path::PathBuf> = env::var_os("CERTS").map(Into::into);
    let credentials: Credentials = match Credentials::load(certs.as_deref(), false)? {
        Credentials::Loopback => Credentials::default(),
        Credentials::Insecure => Credentials::plaintext(true),
        other => other,
    };
    let options: Options = Options { streams_per_store: 2_usize, ..Options::default() };
    Ok(Options { retry, credentials, ..options })
}

fn session_options() -> SessionOptions {
    let [read_from, ..]: [ReadFrom; 4] =
        [ReadFrom::default(), ReadFrom::Nearest, ReadFrom::Any, ReadFrom::Leader];
    let options: SessionOptions = SessionOptions { read_from, ..SessionOptions::default() };
    SessionOptions { staleness_max: Some(Duration::from_secs(1)), ..options }
}

async fn write(client: Client) -> client::Result<()> {
    let (): () = client.put("a", vec![1_u8]).await?;
    let (): () = client.put_with_ttl("b", "2", Duration::from_secs(60)).await?;
    let (): () = client.batch_put([("c", "3"), ("d", "4")]).await?;
    let (): () = client.delete(String::from("c")).await?;
    let (): () = client.batch_delete(["d"]).await?;
    let (): () = client.delete_range(KeyRange::new("x", "y")).await?;
    let Swap { is_swapped, previous, .. } = client.compare_and_swap("a", None, Some("1".into())).await?;
    let swap: (bool, Option<Bytes>) = (is_swapped, previous);
    let _: Swap = client.compare_and_swap_with_ttl("f", None, "1", Duration::from_secs(60)).await?;
    let mut write: Write = client.begin(Work::Delete { key: "e".into() });
    let replies: [Reply; 2] = [write.run().await?, client.run(Work::Get { key: "e".into() }).await?];
    println!("{swap:?} {replies:?}");
    Ok(())
}

async fn read(session: Session) -> client::Result<()> {
    let value: Option<Bytes> = session.get("a").await?;
    let pairs: [Pairs; 3] = [
        session.batch_get(["a", "b"]).await?,
        session.scan(KeyRange::ALL, 9_u32).await?,
        session.scan_reverse(KeyRange::with_prefix(b"a"), 9_u32).await?,
    ];
    let keys: Vec<Bytes> = session.scan_keys(KeyRange::ALL, 9_u32).await?;
    let ttl: Ttl = session.ttl("b").await?;
    let is_usual: bool = [Ttl::Absent, Ttl::Never, Ttl::Left(Duration::ZERO)].contains(&ttl);
    let Checksum { checksum, total_pairs, total_bytes, .. } = session.checksum(KeyRange::ALL).await?;
    let sums: [u64; 4] = [checksum, total_pairs, total_bytes, Checksum::default().checksum];
    println!("{value:?} {pairs:?} {keys:?} {ttl:?} {is_usual} {sums:?}");
    Ok(())
}

async fn inspect(client: &Client) -> client::Result<()> {
    let Split { finished_percent, born, .. } = client.split(["m"]).await?;
    let split: (u64, Vec<RegionId>) = (finished_percent, born);
    let regions: Vec<(Region, Option<Peer>)> = client.regions(KeyRange::ALL).await?;
    let Region { id, range, epoch, peers, .. } = client.find_region("a").await?;
    let numbers: [u64; 5] = [id.0, epoch.version, epoch.conf_version, peers[0].id.0, peers[0].store_id.0];
    let common: KeyRange = range.intersection(&KeyRange::ALL);
    let facts: [bool; 4] =
        [range.is_empty(), range.contains_key(b"a"), range.contains_range(&common), range.overlaps(&common)];
    let ends: [Bytes; 2] = [range.start_key, range.end_key];
    println!("{split:?} {regions:?} {numbers:?} {facts:?} {ends:?}");
    Ok(())
}

fn explain(error: &Error) {
    let is_undetermined: bool = error.is_undetermined();
    let kinds: [fn(Cause) -> Error; 3] = [Error::Failed, Error::TimedOutBeforeSending, Error::Undetermined];
    let kind: Option<usize> = kinds.iter().position(|kind| kind(error.cause().clone()) == *error);
    let causes: [fn(String) -> Cause; 4] =
        [Cause::Refused, Cause::NotSent, Cause::Unanswered, Cause::Placement];
    let others: [Cause; 2] = [Cause::Region(client::core::RegionError::DiskFull), Cause::Malformed("")];
    eprintln!("{error} {is_undetermined} {kind:?} {causes:?} {others:?}");
}
