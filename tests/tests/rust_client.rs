#![allow(dead_code, clippy::print_stderr, reason = "the program of the manual, with its `main`")]
//! The Rust program of docs/manual/clients.md, and below it its tests. `make clients` also builds it outside the checkout.

use std::{env, path::Path, time::Duration};

use client::{Client, Credentials, Edit, KeyRange, Options, Pair, SessionOptions, Ttl, core::Work};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

#[tokio::main]
async fn main() -> Result<()> {
    let addresses: Vec<String> = env::args().skip(1).collect();
    let certs = env::var_os("SHEAF_CERTS");
    run_all(&connect(&addresses, certs.as_ref().map(Path::new)).await?).await
}

async fn run_all(client: &Client) -> Result<()> {
    put_get_and_scan(client).await?;
    compare_and_swap(client).await?;
    time_to_live(client).await?;
    write_until_known(client).await?;
    session_reads(client).await?;
    share_a_lock(client).await
}

async fn connect(addresses: &[String], certs: Option<&Path>) -> Result<Client> {
    let credentials = Credentials::load(certs, false)?;
    Ok(Client::connect_with(addresses, Options { credentials, ..Options::default() }).await?)
}

async fn put_get_and_scan(client: &Client) -> Result<()> {
    client.put("fruit/apple", "red").await?;
    client.put("fruit/pear", "green").await?;
    assert_eq!(client.get("fruit/apple").await?, Some("red".into()));

    let pairs = client.scan(KeyRange::with_prefix(b"fruit/"), 10).await?;
    assert_eq!(pairs, [("fruit/apple".into(), "red".into()), ("fruit/pear".into(), "green".into())]);
    Ok(())
}

async fn compare_and_swap(client: &Client) -> Result<()> {
    client.delete("owner").await?;
    assert!(client.compare_and_swap("owner", None, Some("ada".into())).await?.is_swapped);

    let second = client.compare_and_swap("owner", None, Some("bob".into())).await?;
    assert_eq!((second.is_swapped, second.previous), (false, Some("ada".into())));
    Ok(())
}

async fn time_to_live(client: &Client) -> Result<()> {
    client.put_with_ttl("login", "ada", Duration::from_secs(3_600)).await?;
    assert!(matches!(client.ttl("login").await?, Ttl::Left(left) if left.as_secs() <= 3_600));
    Ok(())
}

const LOCK: &str = "lock/report";
const LOCK_TTL: Duration = Duration::from_secs(5);

async fn acquire(client: &Client, holder: &str) -> Result<()> {
    // The watch begins before the first attempt, so it misses no release and no expiry.
    let mut watch = client.watch(KeyRange::new(LOCK, format!("{LOCK}\0")), None);
    watch.next().await?;
    while !client.compare_and_swap_with_ttl(LOCK, None, holder.to_owned(), LOCK_TTL).await?.is_swapped {
        while watch.next().await?.changes.iter().all(|change| matches!(change.edit, Edit::Put { .. })) {}
    }
    Ok(())
}

/// Returns false if the lock is lost.
async fn renew(client: &Client, holder: &str) -> Result<bool> {
    let own = Some(holder.to_owned().into());
    Ok(client.compare_and_swap_with_ttl(LOCK, own, holder.to_owned(), LOCK_TTL).await?.is_swapped)
}

/// Returns false if the lock was lost before.
async fn release(client: &Client, holder: &str) -> Result<bool> {
    Ok(client.compare_and_swap(LOCK, Some(holder.to_owned().into()), None).await?.is_swapped)
}

async fn share_a_lock(client: &Client) -> Result<()> {
    acquire(client, "ada").await?;
    assert!(renew(client, "ada").await?);
    // Ada stops renewing, so Bob gets the lock when it has expired.
    acquire(client, "bob").await?;
    assert!(!renew(client, "ada").await? && !release(client, "ada").await?);
    assert!(release(client, "bob").await?);
    Ok(())
}

async fn write_until_known(client: &Client) -> Result<()> {
    let pair = Pair { key: "order/17".into(), value: "paid".into(), ttl_seconds: 0 };
    let mut write = client.begin(Work::Put(pair));
    for _ in 0..10 {
        match write.run().await {
            Ok(_) => return Ok(()),
            Err(error) if error.is_undetermined() => eprintln!("asking again: {error}"),
            Err(error) => return Err(error.into()),
        }
    }
    Err("the order may or may not be marked as paid".into())
}

async fn session_reads(client: &Client) -> Result<()> {
    let staleness_max = Some(Duration::from_secs(1));
    let session = client.session(SessionOptions { staleness_max, ..SessionOptions::default() });
    session.put("basket/ada", "2 apples").await?;
    assert_eq!(session.get("basket/ada").await?, Some("2 apples".into()));
    Ok(())
}

mod checks {
    use client::core::RetryPolicy;
    use rustix::process::Signal;
    use tests::{Cluster, Options};

    use super::{Duration, Result, connect, run_all, write_until_known};

    const FEED: &str = "feed create locks --prefix lock/ --yes";

    #[test]
    fn the_manual_shows_this_program() {
        let blocks = include_str!("../../docs/manual/clients.md").split("```rust\n").skip(1);
        let shown: Vec<&str> = blocks.map(|block| block.split_once("```").unwrap().0).collect();
        let source = include_str!("rust_client.rs");
        let program = &source[source.find("use std::").unwrap()..source.find("\nmod checks").unwrap()];
        assert_eq!(shown.join("\n"), program);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_program_runs_with_and_without_tls() -> Result<()> {
        let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
        cluster.sheaf(FEED, 0).await?;
        run_all(&connect(&cluster.addresses(), None).await?).await?;

        let cluster = Cluster::start(Options { has_tls: true, ..Options::default() }).await?;
        cluster.cert("client app")?;
        cluster.sheaf(FEED, 0).await?;
        run_all(&connect(&cluster.addresses(), Some(&cluster.certs("app"))).await?).await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn an_undetermined_write_runs_again() -> Result<()> {
        let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
        // Each run of a write is then one attempt.
        let retry = RetryPolicy { operation_timeout: Duration::ZERO, ..RetryPolicy::default() };
        let client = cluster.client_with(retry).await?;
        tests::eventually("a route and a session", Duration::from_secs(60), async || {
            Ok(client.put("order/17", "open").await?)
        })
        .await?;

        cluster.signal(0, Signal::STOP)?;
        // This write leaves after the first run, so that run has timed out when this one has.
        let resume = async {
            let result = client.put("other", "key").await;
            cluster.signal(0, Signal::CONT).map(|()| result)
        };
        let (written, other) = futures::join!(write_until_known(&client), resume);
        assert!(other?.is_err_and(|error| error.is_undetermined()));
        written?;
        assert_eq!(cluster.client().await?.get("order/17").await?, Some("paid".into()));
        Ok(())
    }
}
