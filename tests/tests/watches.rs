//! Watches on real stores: the command, the rights, and consumers that are slow or many.

use std::{collections::BTreeMap, fs, process::Stdio, time::Duration};

use anyhow::{Context, Result, ensure};
use client::{Bytes, Client, Cursor, Edit, KeyMode, KeyRange, Watch, WatchError};
use futures::future::try_join_all;
use proto::changes::{WatchRequest, WatchResponse, changes_client::ChangesClient};
use rustix::process::{Pid, Signal, kill_process};
use script::by_tier;
use serde_json::Value;
use tests::{Cluster, Machines, Options, Verb, eventually, noise};
use tokio::{io::AsyncReadExt, time::timeout};
use tonic::{
    Streaming,
    transport::{Channel, Endpoint},
};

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

/// A consumer that shares its connection, and stays with its store.
struct Resuming {
    changes: ChangesClient<Channel>,
    request: WatchRequest,
    stream: Option<Streaming<WatchResponse>>,
    break_count: usize,
}

impl Resuming {
    fn new(changes: ChangesClient<Channel>, prefix: &str) -> Resuming {
        Resuming { changes, request: request_for(prefix), stream: None, break_count: 0 }
    }

    /// Calls again after `UNAVAILABLE`, as the protocol demands. An overloaded machine causes it.
    async fn next(&mut self) -> Result<WatchResponse> {
        loop {
            let stream = match &mut self.stream {
                Some(stream) => stream,
                None => self.stream.insert(self.changes.watch(self.request.clone()).await?.into_inner()),
            };
            match stream.message().await {
                Ok(Some(response)) => {
                    self.request.cursor.clone_from(&response.cursor);
                    return Ok(response);
                }
                Err(status) if status.code() == tonic::Code::Unavailable => self.break_count += 1,
                other => anyhow::bail!("the stream has ended: {other:?}"),
            }
            self.stream = None;
        }
    }
}

fn request_for(prefix: &str) -> WatchRequest {
    let KeyRange { start_key, end_key } = KeyRange::with_prefix(prefix.as_bytes());
    WatchRequest { start_key, end_key, ..WatchRequest::default() }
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

/// Connects from a loopback address of its own, with a window that a consumer soon fills.
async fn connect_from(host: u8, address: &str) -> Result<ChangesClient<Channel>> {
    let endpoint = Endpoint::new(format!("http://{address}"))?.initial_stream_window_size(64 << 10);
    Ok(ChangesClient::new(endpoint.local_address(Some([127, 0, 1, host].into())).connect().await?))
}

/// Begins a watch that does not reconnect.
async fn stream_of(mut changes: ChangesClient<Channel>, prefix: &str) -> Result<Streaming<WatchResponse>> {
    let mut stream = changes.watch(request_for(prefix)).await?.into_inner();
    ensure!(stream.message().await?.is_some(), "the stream has ended");
    Ok(stream)
}

async fn next_keys(stream: &mut Streaming<WatchResponse>, count: usize) -> Result<Vec<Bytes>> {
    let mut keys = Vec::new();
    while keys.len() < count {
        let Some(response) = stream.message().await? else { anyhow::bail!("the stream has ended") };
        keys.extend(response.changes.into_iter().map(|change| change.key));
    }
    Ok(keys)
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
    let mut command = Verb::command()?;
    command.args(["key", "watch", "--scan", "--until-now", "--addr", &cluster.addresses()[0]]);
    let mut left = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
    drop(left.stdout.take());
    assert_eq!(timeout(TIMEOUT, left.wait()).await??.code(), Some(1));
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
        ensure!(streams.len() <= 512, "there is no limit");
        if streams.len() % 64 == 0 {
            changes = ChangesClient::new(endpoint.connect().await?);
        }
    };
    ensure!(refusal.message().contains("512 of one caller"), "{refusal}");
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_consumers_of_many_hosts_break_no_stream_and_lose_nothing() -> Result<()> {
    let configuration = "memory_limit = \"128MiB\"\n".to_owned();
    let cluster = Cluster::start(Options { stores: 1, configuration, ..Options::default() }).await?;
    cluster.sheaf("feed create all --yes", 0).await?;
    let (client, address, mut slow) = (cluster.client().await?, &cluster.addresses()[0], Vec::new());
    for number in 0..96 {
        slow.push(stream_of(connect_from(1 + number % 6, address).await?, "bulk/").await?);
    }
    let mut fast = stream_of(connect_from(7, address).await?, "conf/").await?;
    let keys = Vec::from_iter((0..20).map(|number| Bytes::from(format!("bulk/{number:02}"))));
    client.batch_put(keys.iter().map(|key| (key.clone(), noise(0, 100_000)))).await?;
    for (number, bytes) in [1, 500_000].repeat(5).into_iter().enumerate() {
        let key = format!("conf/{number}");
        client.put(key.clone(), noise(1, bytes)).await?;
        assert_eq!(timeout(TIMEOUT, next_keys(&mut fast, 1)).await??, [key]);
        assert_eq!(client.scan(KeyRange::with_prefix(b"bulk/"), 10).await?.len(), 10);
    }
    let all =
        timeout(TIMEOUT, try_join_all(slow.iter_mut().map(|stream| next_keys(stream, keys.len())))).await??;
    for mut got in all {
        got.sort();
        assert_eq!(got, keys);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_thousand_watchers_each_get_their_own_change() -> Result<()> {
    let configuration = "memory_limit = \"512MiB\"\n".to_owned();
    let cluster = Cluster::start(Options { configuration, ..Options::default() }).await?;
    cluster.whole(3).await?;
    cluster.sheaf("feed create all --yes", 0).await?;
    let (client, mut watchers) = (cluster.client().await?, Vec::new());
    let prefixes = Vec::from_iter((0..2_000).map(|number| format!("tenant-{number:04}/")));
    cluster.split_at(&[&prefixes[700], &prefixes[1_400]]).await?;
    let before_bytes = cluster.peak_memory_bytes()?;
    for (address, prefixes) in cluster.addresses().iter().cycle().zip(prefixes.chunks(100)) {
        let changes = connect_from(1, address).await?;
        let mut new = Vec::from_iter(prefixes.iter().map(|prefix| Resuming::new(changes.clone(), prefix)));
        timeout(TIMEOUT, try_join_all(new.iter_mut().map(Resuming::next))).await??;
        watchers.extend(new);
    }
    let keys = Vec::from_iter(prefixes.iter().map(|prefix| format!("{prefix}key")));
    let pairs = || keys.iter().map(|key| (key.clone(), "value"));
    eventually("the write", TIMEOUT, async || Ok(client.batch_put(pairs()).await?)).await?;
    let firsts = watchers.iter_mut().map(async |watcher| {
        loop {
            if let Some(change) = watcher.next().await?.changes.pop() {
                return anyhow::Ok(change.key);
            }
        }
    });
    assert_eq!(timeout(TIMEOUT, try_join_all(firsts)).await??, keys);
    println!("{} streams broke", watchers.iter().map(|it| it.break_count).sum::<usize>());
    println!(
        "peak memory: {} MiB, and {} MiB before",
        cluster.peak_memory_bytes()? >> 20,
        before_bytes >> 20
    );
    Ok(())
}

#[test]
fn a_new_watch_passes_the_stores_that_are_cut_off() -> Result<()> {
    Machines::run(6, async |machines| {
        let mut cluster = Cluster::start(Options { stores: 3, ..machines.options() }).await?;
        cluster.whole(3).await?;
        cluster.set_balancing(false).await?;
        cluster.sheaf("feed create all --yes", 0).await?;
        for _ in 0..3 {
            let at = cluster.add_store()?;
            eventually("the store to join", TIMEOUT, async || cluster.store_id(at).await.map(drop)).await?;
        }
        let cursor = cluster.client().await?.watch(KeyRange::ALL, None).next().await?.cursor;
        let addresses = Vec::from_iter(cluster.addresses().into_iter().rev());
        let options =
            client::Options { credentials: client::Credentials::Insecure, ..client::Options::default() };
        let client = Client::connect_with(&addresses, options).await?;
        client.put("key", "value").await?;
        for (near, far) in (0..3).flat_map(|near| (3..6).map(move |far| (near, far))) {
            machines.set_blocked(near, far, true)?;
            machines.set_blocked(far, near, true)?;
        }
        assert_eq!(next_edits(&mut client.watch(KeyRange::ALL, Some(cursor))).await?.len(), 1);
        Ok(())
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cursor_is_void_after_a_recovery_whose_survivor_never_knew_the_feed() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.whole(3).await?;
    cluster.kill(2)?;
    eventually("the feed", TIMEOUT, async || cluster.sheaf("feed create all --yes", 0).await.map(drop))
        .await?;
    let cursor = cluster.client().await?.watch(KeyRange::ALL, None).next().await?.cursor;
    cluster.kill(0)?;
    cluster.kill(1)?;
    cluster.spawn(2)?;
    let file = cluster.folder().join("plan.json").display().to_string();
    let plan = format!("recover plan --out {file}");
    eventually("ten seconds of silence", TIMEOUT, async || cluster.sheaf(&plan, 0).await.map(drop)).await?;
    cluster.sheaf(&format!("recover apply {file} --yes"), 0).await?;
    let resumed = cluster.client().await?.watch(KeyRange::ALL, Some(cursor)).next().await;
    ensure!(matches!(resumed, Err(WatchError::FellBehind(_))), "{resumed:?}");
    Ok(())
}
