//! Watches on real stores: the command, the rights, and consumers that are slow or many.

use std::{collections::BTreeMap, fs, time::Duration};

use anyhow::{Result, ensure};
use client::{Bytes, Client, Cursor, Edit, KeyMode, KeyRange, Watch, WatchError};
use proto::changes::{WatchRequest, changes_client::ChangesClient};
use script::by_tier;
use serde_json::Value;
use tests::{Cluster, Options, eventually, noise};
use tokio::time::timeout;
use tonic::transport::Endpoint;

const TIMEOUT: Duration = Duration::from_secs(120);

/// The copy of a consumer that has watched from the first write on.
pub(crate) struct Mirror {
    client: Client,
    cursor: Cursor,
    pairs: BTreeMap<Bytes, Bytes>,
}

impl Mirror {
    pub(crate) async fn begin(client: &Client) -> Result<Mirror> {
        let cursor = client.watch(KeyRange::ALL, None).next().await?.cursor;
        Ok(Mirror { client: client.clone(), cursor, pairs: BTreeMap::new() })
    }

    /// Watches from its cursor on, until it has this key.
    pub(crate) async fn follow(&mut self, last_key: &str) -> Result<()> {
        let mut watch = self.client.watch(KeyRange::ALL, Some(self.cursor.to_string().parse()?));
        while !self.pairs.contains_key(last_key.as_bytes()) {
            let next = match watch.next().await {
                Err(WatchError::Unavailable(_)) => continue,
                next => next?,
            };
            ensure!(next.changes.is_sorted_by_key(|it| it.ts), "the timestamps fall");
            for change in next.changes {
                ensure!(change.ts > self.cursor.position.resolved_ts(), "{change:?} comes after its mark");
                match change.edit {
                    Edit::Put { key, value, .. } => drop(self.pairs.insert(key, value)),
                    Edit::Delete { key } => drop(self.pairs.remove(&key)),
                    Edit::DeleteRange(range) => self.pairs.retain(|key, _| !range.contains_key(key)),
                }
            }
            self.cursor = next.cursor;
        }
        Ok(())
    }

    /// Catches up with a cluster that nobody writes to, and checks that it has the same pairs.
    pub(crate) async fn check(&mut self, new_key: &'static str) -> Result<()> {
        let pairs = BTreeMap::from_iter(self.client.scan(KeyRange::ALL, u32::MAX).await?);
        self.client.put(new_key, "").await?;
        timeout(TIMEOUT, self.follow(new_key)).await??;
        ensure!(self.pairs.iter().filter(|(key, _)| *key != new_key).eq(&pairs), "the copy differs");
        Ok(())
    }
}

async fn next_edits(watch: &mut Watch) -> Result<Vec<Edit>> {
    for _ in 0..1_000 {
        let changes = watch.next().await?.changes;
        if !changes.is_empty() {
            return Ok(changes.into_iter().map(|it| it.edit).collect());
        }
    }
    anyhow::bail!("no change comes")
}

/// Repeats `key watch` until it has printed as much as expected.
async fn assert_prints(cluster: &Cluster, line: &str, expected: &[&str]) -> Result<()> {
    let mut printed = Vec::new();
    for _ in 0..30 {
        for text in cluster.sheaf(&format!("{line} --exit-after 3s"), 0).await?.output.lines() {
            let fields: Value = serde_json::from_str(text)?;
            printed.push(
                Vec::from_iter(["type", "key", "value"].iter().filter_map(|it| fields[it].as_str()))
                    .join(" "),
            );
        }
        if printed.len() >= expected.len() {
            break;
        }
    }
    assert_eq!(printed, expected);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_resumes_at_its_cursor_or_says_why_it_cannot() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, keys: KeyMode::Txn, ..Options::default() }).await?;
    let (client, file) = (cluster.client().await?, cluster.folder().join("cursor"));
    let line = format!("key watch --prefix user/ --scan --cursor {}", file.display());
    client.put("user/1", "ada").await?;
    ensure!(cluster.sheaf(&line, 4).await?.error.contains("sheaf feed create"));
    cluster.sheaf("feed create users --prefix user --yes", 0).await?;
    cluster.sheaf("feed create users --prefix other --yes", 5).await?;
    assert_prints(&cluster, &line, &["put user/1 ada"]).await?;
    client.batch_put([("user/2", &b"\x1b[2J\xff"[..]), ("users", b"not watched")]).await?;
    client.delete("user/1").await?;
    assert_prints(&cluster, &line, &[r"put user/2 \x1b[2J\xff", "delete user/1"]).await?;
    ensure!(cluster.sheaf(&line.replace("user/ ", "user "), 5).await?.error.contains("other keys"));

    cluster.sheaf("setting set change_life 5s --yes", 0).await?;
    client.put("user/3", "never seen").await?;
    eventually("the journal to be trimmed", TIMEOUT, async || {
        let resumed = client
            .watch(KeyRange::with_prefix(b"user/"), Some(fs::read_to_string(&file)?.trim().parse()?))
            .next()
            .await;
        ensure!(matches!(resumed, Err(WatchError::FellBehind(_))));
        Ok(())
    })
    .await?;
    let late = cluster.sheaf(&line, 14).await?;
    ensure!(late.output.is_empty() && late.error.contains("fallen behind"), "{late:?}");
    fs::write(&file, "12345")?;
    cluster.sheaf(&line, 2).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_watches_only_its_prefix_and_only_while_it_may() -> Result<()> {
    let cluster = Cluster::start(Options { has_tls: true, ..Options::default() }).await?;
    cluster.cert("client app --prefix app/")?;
    cluster.sheaf_as("app", "feed create all --yes", 5).await?;
    cluster.sheaf("feed create all --yes", 0).await?;
    let (operator, app, own) =
        (cluster.client().await?, cluster.client_as("app").await?, KeyRange::with_prefix(b"app/"));
    let cursor = operator.watch(KeyRange::ALL, None).next().await?.cursor;
    for (keys, cursor) in [(KeyRange::ALL, None), (KeyRange::ALL, Some(cursor)), (own.clone(), Some(cursor))]
    {
        ensure!(matches!(app.watch(keys, cursor).next().await, Err(WatchError::Refused(_))));
    }
    let mut watch = app.watch(own.clone(), None);
    watch.next().await?;
    operator.put("secret", "1").await?;
    operator.delete_range(KeyRange::new("a", "secret")).await?;
    assert_eq!(next_edits(&mut watch).await?, [Edit::DeleteRange(own)]);
    cluster.sheaf("role revoke app --yes", 0).await?;
    ensure!(
        timeout(TIMEOUT, next_edits(&mut watch)).await?.is_err_and(|it| it.to_string().contains("revoked"))
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consumers_that_read_nothing_hold_up_no_write_and_no_other_watch() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, ..Options::with_little_memory() }).await?;
    cluster.sheaf("feed create all --yes", 0).await?;
    let client = cluster.client().await?;
    let (mut mirror, mut streams) = (Mirror::begin(&client).await?, Vec::new());
    // They come from another host, because they may use up its share of the memory for answers.
    let endpoint = Endpoint::new(format!("http://{}", cluster.addresses()[0]))?
        .local_address(Some([127, 0, 0, 9].into()));
    let (mut changes, request) = (ChangesClient::new(endpoint.connect().await?), WatchRequest::default);
    let refusal = loop {
        match changes.watch(request()).await {
            Ok(stream) => streams.push(stream),
            Err(status) => break status,
        }
        ensure!(streams.len() <= 256, "there is no limit");
        if streams.len() % 64 == 0 {
            changes = ChangesClient::new(endpoint.connect().await?);
        }
    };
    ensure!(refusal.message().contains("256 of one caller"), "{refusal}");
    streams.truncate(by_tier(32, 250));
    for number in 0..by_tier(100, 1_000) {
        client.put(format!("key-{}", number % 10), noise(number, 200_000)).await?;
    }
    client.put("largest", noise(0, 5 << 20)).await?;
    mirror.check("end").await?;
    drop((streams, changes));
    eventually("the watches to end", TIMEOUT, async || {
        ensure!(cluster.metrics(0, ["sheaf_watches"]).await?[0] < 1.0);
        Ok(())
    })
    .await?;

    // Nor does a stream keep the memory of an answer that it has sent.
    let (cursor, mut watches) = (mirror.cursor, Vec::new());
    client.put("largest", noise(1, 5 << 20)).await?;
    for _ in 0..110 {
        let mut watch = client.watch(KeyRange::ALL, Some(cursor));
        next_edits(&mut watch).await?;
        watches.push(watch);
    }
    ensure!(cluster.peak_memory_bytes()? < 512 << 20);
    Ok(())
}
