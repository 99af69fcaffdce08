//! Whatever a cluster has taken is restored and imported: keys, values and batches at their limits, in each form of keys.

use std::collections::BTreeMap;

use bytes::Bytes;
use client::{
    KeyMode, Loader, Pair, TxnOptions,
    limits::{ASYNC_KEYS_MAX, BATCH_BYTES_MAX, BATCH_KEYS_MAX},
};
use types::{
    Random,
    memcomparable::encode_key,
    size::{KEY_BYTES_MAX, value_bytes_max},
};

use super::*;

/// A form of keys: the mode of the cluster, and the beginning of each key.
#[derive(Clone, Copy, Debug)]
struct Form(KeyMode, &'static str);

impl Form {
    fn key(self, name: &str, len: usize) -> Bytes {
        format!("{}{name:~<len$}", self.1).into()
    }

    fn stored(self, key: &Bytes) -> Bytes {
        if self.0 == KeyMode::Raw { key.clone() } else { encode_key(key) }
    }

    /// Returns runs of pairs. The first key of a run is the primary of its transaction, if it follows a large pair.
    fn draw(self, seed: u64) -> BTreeMap<Bytes, Bytes> {
        let (mut random, mut pairs) = (Random::new(seed), BTreeMap::new());
        let mut pick = |choices: &[usize]| choices[random.place(choices.len())];
        let lens = [1, 7, 8, 9, 6_000, KEY_BYTES_MAX - 1, KEY_BYTES_MAX];
        // One run always has the longest primary, and the largest pair with the longest key.
        for (run, lens, counts) in [
            ('a', &lens[6..], &[BATCH_KEYS_MAX][..]),
            ('c', &lens, &[1, ASYNC_KEYS_MAX, BATCH_KEYS_MAX, 8 * BATCH_KEYS_MAX]),
        ] {
            pairs.insert(self.key(&format!("{run}!"), pick(lens)), value(seed, pick(&[0, 1])));
            let count = pick(counts) + pick(&[0, 1, 2]) - 1;
            let share = (BATCH_BYTES_MAX / count.max(1)).saturating_sub(pick(&[0, 16, 32]));
            let key_len = pick(&[6, share.min(KEY_BYTES_MAX)]);
            let filling = value(seed, pick(&[0, share.saturating_sub(key_len)]));
            pairs.extend((0..count).map(|at| (self.key(&format!("{run}{at:05}"), key_len), filling.clone())));
            let last = self.key(if run == 'a' { "b" } else { "d" }, pick(lens));
            pairs.insert(last.clone(), vec![b'v'; value_bytes_max(&self.stored(&last))].into());
        }
        pairs
    }

    /// Writes pairs as an application does, in a transaction with the shortest primary.
    async fn write(self, cluster: &Cluster, pairs: &BTreeMap<Bytes, Bytes>) -> Result<()> {
        let pairs = pairs.clone().into_iter().chain([(self.key("!", 1), Bytes::new())]);
        let retry = client::core::RetryPolicy {
            call_timeout: TIMEOUT,
            operation_timeout: TIMEOUT,
            ..Default::default()
        };
        if self.0 == KeyMode::Txn || self.1.starts_with('x') {
            let options = TxnOptions { keyspace: None, awaits_cleanup: true, ..TxnOptions::default() };
            let mut txn = cluster.client_with(retry).await?.begin_transaction(options).await?;
            pairs.for_each(|(key, value)| txn.put(key, value));
            return Ok(txn.commit().await.map(drop)?);
        }
        let loader =
            Loader::connect(&cluster.addresses(), client::Options { retry, ..Default::default() }, self.0)
                .await?;
        loader
            .put(pairs.map(|(key, value)| Pair { key: self.stored(&key), value, ttl_seconds: 0 }).collect())
            .run()
            .await?;
        Ok(())
    }
}

async fn round_trip(form: Form, seed: u64) -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, keys: form.0, ..Options::default() }).await?;
    let (pairs, repository) = (form.draw(seed), repository_of(&cluster));
    eventually("the pairs", TIMEOUT, async || form.write(&cluster, &pairs).await).await?;
    let (key, largest) = pairs.last_key_value().context("a pair")?;
    let too_large = Bytes::from([largest, &b"v"[..]].concat());
    ensure!(
        form.write(&cluster, &[(key.clone(), too_large.clone())].into()).await.is_err(),
        "the value was not at its limit"
    );
    cluster.sheaf(&format!("backup create {repository}"), 0).await?;
    let restored = cluster.sheaf(&format!("backup restore {repository} --replace --yes"), 0).await?.output;
    ensure!(restored.replace(',', "").contains(&format!("Restored {} keys", pairs.len() + 1)), "{restored}");
    if form.0 == KeyMode::Keyspaces {
        return Ok(());
    }
    let (client, file) = (
        cluster.client().await?,
        format!("{repository}/keys.{}", if seed.is_multiple_of(2) { "csv" } else { "jsonl" }),
    );
    cluster.sheaf(&format!("key export --from a --out {file}"), 0).await?;
    client.delete_range(KeyRange::ALL).await?;
    fs::write(format!("{file}.bad"), [&b"key,value\nfirst,1\n"[..], key, b",", &too_large].concat())?;
    let refused = cluster
        .sheaf(&format!("key import {file}.bad --yes"), if form.0 == KeyMode::Raw { 2 } else { 5 })
        .await?;
    ensure!(refused.error.contains("line 3"), "{refused:?}");
    cluster.sheaf(&format!("key import {file} --yes"), 0).await?;
    ensure!(client.scan(KeyRange::ALL, u32::MAX).await?.into_iter().eq(pairs), "the keys differ");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_pair_that_a_cluster_takes_is_restored_and_imported() -> Result<()> {
    let forms = [
        Form(KeyMode::Raw, ""),
        Form(KeyMode::Txn, ""),
        Form(KeyMode::Keyspaces, "r\0\0\x01"),
        Form(KeyMode::Keyspaces, "x\0\0\x01"),
    ];
    for round in 0..script::by_tier(1, 10) {
        for (seed, form) in (5 * round..).zip(forms) {
            Box::pin(round_trip(form, seed)).await.with_context(|| format!("{form:?}, seed {seed}"))?;
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_last_row_of_a_key_is_imported_and_counted() -> Result<()> {
    let cluster = start(1).await?;
    let file = cluster.folder().join("keys.csv");
    fs::write(
        &file,
        "key,value,expires_at\ntoken,valid,\na,1,\na,2,\ntoken,revoked,2020-01-01T00:00:00Z\na,3,\n",
    )?;
    let said = cluster.sheaf(&format!("key import {} --yes", file.display()), 0).await?;
    ensure!(
        said.output.contains("Imported 1 key, and skipped 1") && said.error.contains("skips 3 rows"),
        "{said:?}"
    );
    assert_eq!(cluster.client().await?.scan(KeyRange::ALL, 9).await?, [("a".into(), "3".into())]);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_shows_among_the_shares_of_background_work() -> Result<()> {
    let cluster = filled(1).await?;
    let await_share = async |is_zero: bool| {
        eventually("the share", TIMEOUT, async || {
            let page = cluster.get(0, "/metrics").await?;
            let share =
                page.lines().find_map(|it| it.strip_prefix("sheaf_background_share_ratio{work=\"backup\"} "));
            ensure!(share.is_some_and(|share| (share == "0") == is_zero), "{share:?}");
            Ok(())
        })
        .await
    };
    await_share(true).await?;
    let line = format!("backup create {}", repository_of(&cluster));
    tokio::try_join!(cluster.sheaf(&line, 0), await_share(false))?;
    await_share(true).await
}
