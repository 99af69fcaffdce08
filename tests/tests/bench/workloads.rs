//! Each workload makes its kinds of requests, and leaves the keys that it should.

use anyhow::{Context, Result};
use client::{KeyRange, Ttl};
use tests::{Cluster, Options};

use super::{Bench, check_verified};

/// The flags of each workload, its kinds of requests, and the number of keys that it leaves.
pub(crate) const WORKLOADS: [(&str, &[&str], usize); 8] = [
    ("batch-put --batch 100 --verify", &["batch_put"], 50),
    ("scan --verify", &["scan"], 50),
    ("delete --verify", &["delete"], 0),
    ("cas --dist sequential --verify", &["cas"], 50),
    ("ascending --verify", &["put"], 200),
    ("queue --verify", &["pop", "put"], 50),
    ("mixed --compress-ratio 0.5 --verify", &["get", "put"], 50),
    ("ttl --dist sequential --ttl 1h", &["put"], 50),
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_workload_does_what_its_name_says() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    let client = cluster.client().await?;
    for (at, (flags, kinds, key_count)) in WORKLOADS.into_iter().enumerate() {
        let (prefix, address) = (format!("{at}/"), &cluster.addresses()[0]);
        let line = format!(
            "run --workload {flags} --keys 50 --ops 200 --concurrency 8 --prefix {prefix} --addr {address}"
        );
        let report = Bench::run(&line, 0).await?;
        assert!(report["ops"].as_object().context("requests")?.keys().eq(kinds), "{flags}");
        let pairs = client.scan(KeyRange::with_prefix(prefix.as_bytes()), 1_000).await?;
        assert_eq!(pairs.len(), key_count, "{flags}");
        if flags.ends_with("--verify") {
            check_verified(&report)?;
        } else {
            assert!(matches!(client.ttl(pairs[0].0.clone()).await?, Ttl::Left(_)));
        }
    }
    Ok(())
}
