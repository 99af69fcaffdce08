//! Headless Chromium.

use std::{path::Path, process::Stdio, time::Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tempfile::TempDir;
use tests::eventually;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStdout, Command},
    time::timeout,
};

use super::TIMEOUT;

/// A browser with one page, which takes commands of the DevTools protocol through a pipe.
pub(super) struct Browser {
    child: Child,
    answers: BufReader<ChildStdout>,
    session: Value,
    profile: TempDir,
}

impl Browser {
    pub(super) async fn open(url: &str) -> Result<Browser> {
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

    pub(super) async fn call(&mut self, method: &str, params: Value) -> Result<Value> {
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

    /// Returns the value of an expression on the page.
    pub(super) async fn evaluate(&mut self, expression: &str) -> Result<Value> {
        Ok(
            self.call("Runtime.evaluate", json!({ "expression": expression, "returnByValue": true })).await?
                ["result"]["value"]
                .take(),
        )
    }

    /// Waits until an element with these words is on the page.
    pub(super) async fn shows(&mut self, selector: &str, words: &str) -> Result<()> {
        let expression = format!(
            "[...document.querySelectorAll({selector:?})].some(it => it.textContent.includes({words:?}))"
        );
        let began = Instant::now();
        eventually(&expression, TIMEOUT, async || {
            ensure!(self.evaluate(&expression).await? == true);
            Ok(())
        })
        .await?;
        println!("{selector} shows {words:?} after {:?}", began.elapsed());
        Ok(())
    }

    /// Writes a picture of the manual, if `REWRITE` is set.
    pub(super) async fn take_picture(&mut self, name: &str) -> Result<()> {
        if std::env::var_os("REWRITE").is_some() {
            let (picture, encoded) =
                (self.call("Page.captureScreenshot", json!({})).await?, self.profile.path().join(name));
            std::fs::write(&encoded, picture["data"].as_str().context("a picture")?)?;
            let decoded = Command::new("base64").arg("-d").arg(encoded).output().await?.stdout;
            std::fs::write(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/manual").join(name), decoded)?;
        }
        Ok(())
    }
}
