//! Watches on real stores: the command, the rights, and consumers that are slow or many.

use std::{collections::BTreeMap, fs, process::Stdio, time::Duration};

use anyhow::{Context, Result, ensure};
use client::{Bytes, Client, Cursor, Edit, KeyMode, KeyRange, Watch, WatchError};
use proto::changes::{WatchRequest, changes_client::ChangesClient};
use rustix::process::{Pid, Signal, kill_process};
use script::by_tier;
use serde_json::Value;
use tests::{Cluster, Options, Verb, eventually, noise};
use tokio::{io::AsyncReadExt, time::timeout};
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

/// Runs `key watch` up to the present, and returns its lines.
async fn assert_prints(cluster: &Cluster, line: &str, expected: &[&str]) -> Result<Vec<Value>> {
    let output = cluster.sheaf(&format!("{line} --until-now"), 0).await?.output;
    let lines = output.lines().map(serde_json::from_str).collect::<Result<Vec<Value>, _>>()?;
    let show = |line: &Value| {
        Vec::from_iter(["type", "key", "value"].iter().filter_map(|it| line[it].as_str())).join(" ")
    };
    assert_eq!(Vec::from_iter(lines.iter().map(show)), expected);
    Ok(lines)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scan_shows_expiries_and_a_waiter_sees_the_holder_of_a_lock_go() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    let (client, hour) = (cluster.client().await?, Duration::from_hours(1));
    client.put("large", noise(0, 100_000)).await?;
    client.put("lock/lasting", "eve").await?;
    ensure!(client.compare_and_swap_with_ttl("lock/report", None, "ada", hour).await?.is_swapped);
    cluster.sheaf("feed create locks --prefix lock/ --yes", 0).await?;
    let expected = ["put lock/lasting eve", "put lock/report ada"];
    let lines = assert_prints(&cluster, "key watch --prefix lock/ --scan", &expected).await?;
    ensure!(lines[0]["expires_at"].is_null() && lines[1]["expires_at"].is_string(), "{lines:?}");

    let mut watch = client.watch(KeyRange::with_prefix(b"lock/"), None);
    watch.next().await?;
    ensure!(!client.compare_and_swap_with_ttl("lock/report", None, "bob", hour).await?.is_swapped);
    let second = Duration::from_secs(1);
    ensure!(
        client.compare_and_swap_with_ttl("lock/report", Some("ada".into()), "ada", second).await?.is_swapped
    );
    let gone = Edit::Delete { key: "lock/report".into() };
    while !timeout(TIMEOUT, next_edits(&mut watch)).await??.contains(&gone) {}
    ensure!(client.compare_and_swap_with_ttl("lock/report", None, "bob", hour).await?.is_swapped);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_command_ends_without_success_if_nothing_answers_or_nobody_reads() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    let unanswered = cluster.sheaf("key watch --exit-after 1s", 7).await?;
    ensure!(unanswered.error.contains("before any answer"), "{unanswered:?}");
    cluster.sheaf("feed create all --yes", 0).await?;
    cluster.client().await?.batch_put((0..200).map(|at| (format!("key-{at}"), "v".repeat(2_000)))).await?;
    for (time, has_signal, code) in [("1h", true, 130), ("3s", false, 7)] {
        let mut command = Verb::command()?;
        command.args(["key", "watch", "--scan", "--exit-after", time, "--addr", &cluster.addresses()[0]]);
        let mut watch = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let mut output = watch.stdout.take().context("its output")?;
        if has_signal {
            timeout(TIMEOUT, output.read_u8()).await??;
            let pid = watch.id().and_then(|id| Pid::from_raw(id.cast_signed())).context("it runs")?;
            kill_process(pid, Signal::TERM)?;
        }
        assert_eq!(timeout(TIMEOUT, watch.wait()).await??.code(), Some(code));
        let mut rest = String::new();
        output.read_to_string(&mut rest).await?;
        ensure!(rest.is_empty() || rest.ends_with("}\n"), "the last line is cut");
    }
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
    let refused = cluster.sheaf_as("app", "feed create all --yes", 5).await?;
    ensure!(refused.error.contains("needs the role operator"), "{refused:?}");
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
