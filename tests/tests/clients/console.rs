//! The console in headless Chromium. With `REWRITE=1` the test writes the pictures of docs/manual/monitor.md.

use std::{path::Path, process::Stdio, time::Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tempfile::TempDir;
use tests::{Cluster, Load, Options, eventually};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStdout, Command},
    time::timeout,
};

use super::TIMEOUT;

/// A browser with one page, which takes commands of the DevTools protocol through a pipe.
struct Browser {
    child: Child,
    answers: BufReader<ChildStdout>,
    session: Value,
    profile: TempDir,
}

impl Browser {
    async fn open(url: &str) -> Result<Browser> {
        let (mut command, profile) = (Command::new("sh"), TempDir::new()?);
        command.args([
            "-c",
            r#"exec chromium "$@" 3<&0 4>&1 >/dev/null 2>&1"#,
            "-",
            "--headless",
            "--remote-debugging-pipe",
        ]);
        command.args([
            "--disable-gpu",
            "--no-first-run",
            "--disable-background-networking",
            "--disable-component-update",
        ]);
        command.arg(format!("--user-data-dir={}", profile.path().display()));
        command.args(rustix::process::geteuid().is_root().then_some("--no-sandbox"));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let answers = BufReader::new(child.stdout.take().context("its output")?);
        let mut browser = Browser { child, answers, session: "".into(), profile };
        let mut target = browser.call("Target.createTarget", json!({ "url": url })).await?;
        target["flatten"] = true.into();
        browser.session = browser.call("Target.attachToTarget", target).await?["sessionId"].take();
        let screen = json!({ "width": 1_400, "height": 900, "deviceScaleFactor": 1, "mobile": false });
        browser.call("Emulation.setDeviceMetricsOverride", screen).await?;
        Ok(browser)
    }

    async fn call(&mut self, method: &str, params: Value) -> Result<Value> {
        let request = json!({ "id": 1, "sessionId": self.session, "method": method, "params": params });
        self.child.stdin.as_mut().context("its input")?.write_all(format!("{request}\0").as_bytes()).await?;
        loop {
            let mut bytes = Vec::new();
            timeout(TIMEOUT, self.answers.read_until(0, &mut bytes)).await??;
            let mut answer: Value =
                serde_json::from_slice(bytes.split_last().context("chromium has ended")?.1)?;
            if answer["id"] == 1 {
                ensure!(answer["error"].is_null(), "{answer}");
                return Ok(answer["result"].take());
            }
        }
    }

    /// Waits until an element with these words is on the page.
    async fn shows(&mut self, selector: &str, words: &str) -> Result<()> {
        let expression = format!(
            "[...document.querySelectorAll({selector:?})].some(it => it.textContent.includes({words:?}))"
        );
        let began = Instant::now();
        eventually(&expression, TIMEOUT, async || {
            ensure!(
                self.call("Runtime.evaluate", json!({ "expression": expression })).await?["result"]["value"]
                    == true
            );
            Ok(())
        })
        .await?;
        println!("{selector} shows {words:?} after {:?}", began.elapsed());
        Ok(())
    }

    async fn take_picture(&mut self, name: &str) -> Result<()> {
        if std::env::var_os("REWRITE").is_some() {
            let (picture, encoded) =
                (self.call("Page.captureScreenshot", json!({})).await?, self.profile.path().join(name));
            std::fs::write(&encoded, picture["data"].as_str().context("a picture")?)?;
            let decoded = Command::new("base64").arg("-d").arg(encoded).output().await?.stdout;
            std::fs::write(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(name), decoded)?;
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_console_shows_splits_moves_and_kills_also_without_a_majority() -> Result<()> {
    let mut cluster = Cluster::start(Options { stores: 4, ..Options::default() }).await?;
    let (first, third, fourth) =
        (cluster.store_id(0).await?, cluster.store_id(2).await?, cluster.store_id(3).await?);
    cluster.settle(3).await?;
    cluster.ended(cluster.move_peers(2, &[cluster.store_id(1).await?, third, fourth]).await?).await?;
    assert!(cluster.get(0, "/console/page.js").await?.len() < 150 << 10);
    let mut browser = Browser::open(&format!("http://{}/", cluster.addresses()[0])).await?;
    browser.shows(".healthy", "Any one store may fail").await?;
    browser.shows("#stores", &cluster.addresses()[3]).await?;
    let load = Load::start(cluster.client().await?, 2, 90);

    cluster.sheaf("region split 2 --at key-2 --at key-4 --at key-6 --at key-8 --at z<b>z --yes", 0).await?;
    browser.shows("#map", "z<b>z").await?;
    cluster.sheaf(&format!("region move 2 --from {fourth} --to {first} --yes"), 0).await?;
    browser.shows(&format!("#map tr:nth-child(2) td:nth-child({}) .copy", 2 + first), "").await?;
    browser.shows("#events", "region 2 is split into 6 regions").await?;
    browser.shows("#hottest", "sheaf region split").await?;
    browser.shows("#latency rect:nth-of-type(25)", "").await?;

    cluster.kill(3)?;
    browser.shows("#map .down", "down").await?;
    browser.shows("#latency .event", &format!("store {fourth} is suspected")).await?;
    browser.shows("header.degraded", "fewer copies").await?;
    browser.take_picture("console.png").await?;
    load.finish().await?;
    browser.shows("#stores .down", &cluster.addresses()[3]).await?;
    // Only two other stores are up, so this drain cannot end.
    cluster.sheaf(&format!("store drain {third} --yes --detach"), 0).await?;
    browser.shows("#operations", &format!("store {third} is to be emptied")).await?;

    (1..3).try_for_each(|at| cluster.kill(at))?;
    browser.shows("header.unavailable", "answers from memory").await?;
    browser.shows("#map .unavailable .stopped", "no majority").await?;
    browser.shows("#map:not(:has(.unavailable .leader, .unavailable .follower))", "").await?;
    browser.take_picture("console-unavailable.png").await?;
    cluster.kill(0)?;
    browser.shows(".stale", "does not answer").await
}
