//! Headless Chromium.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Stdio,
    time::Instant,
};

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};
use tempfile::TempDir;
use tests::eventually;
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader},
    process::{Child, ChildStdout, Command},
    time::timeout,
};

use super::TIMEOUT;

pub(crate) const DESKTOP: (u32, u32) = (1_400, 1_000);
pub(crate) const PHONE: (u32, u32) = (390, 844);

/// A browser with one page, which takes commands of the DevTools protocol through a pipe. An exception in the page
/// fails all further commands.
pub(crate) struct Browser {
    child: Child,
    answers: BufReader<ChildStdout>,
    session: Value,
    exceptions: Vec<Value>,
    profile: TempDir,
}

impl Browser {
    pub(crate) async fn open(url: &str) -> Result<Browser> {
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
            "--hide-scrollbars",
            "--no-first-run",
            "--disable-background-networking",
            "--disable-component-update",
        ]);
        command.arg(format!("--user-data-dir={}", profile.path().display()));
        command.args(rustix::process::geteuid().is_root().then_some("--no-sandbox"));
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
        let answers = BufReader::new(child.stdout.take().context("its output")?);
        let mut browser = Browser { child, answers, session: "".into(), exceptions: Vec::new(), profile };
        let mut target = browser.call("Target.createTarget", json!({ "url": url })).await?;
        target["flatten"] = true.into();
        browser.session = browser.call("Target.attachToTarget", target).await?["sessionId"].take();
        browser.call("Runtime.enable", json!({})).await?;
        browser.call("Emulation.setFocusEmulationEnabled", json!({ "enabled": true })).await?;
        browser.set_screen(DESKTOP, "light").await?;
        Ok(browser)
    }

    /// Sets the width and the height of the screen, and the preferred colour scheme.
    pub(crate) async fn set_screen(&mut self, (width, height): (u32, u32), scheme: &str) -> Result<()> {
        let screen =
            json!({ "width": width, "height": height, "deviceScaleFactor": 1, "mobile": width == PHONE.0 });
        self.call("Emulation.setDeviceMetricsOverride", screen).await?;
        let features = json!({ "features": [{ "name": "prefers-color-scheme", "value": scheme }] });
        self.call("Emulation.setEmulatedMedia", features).await.map(drop)
    }

    /// Presses keys one after the other, such as `Tab` or `Shift+ArrowRight`.
    pub(crate) async fn press(&mut self, keys: &[&str]) -> Result<()> {
        for key in keys {
            let (key, modifiers) = key.strip_prefix("Shift+").map_or((*key, 0), |key| (key, 8));
            // The browser itself acts on these two, and knows them by their codes.
            let code = [("Tab", 9), ("Enter", 13)].iter().find(|(name, _)| *name == key).map_or(0, |it| it.1);
            for kind in ["keyDown", "keyUp"] {
                let text = if key == "Enter" { "\r" } else { "" };
                let event = json!({ "type": kind, "key": key, "modifiers": modifiers, "windowsVirtualKeyCode": code, "text": text });
                self.call("Input.dispatchKeyEvent", event).await?;
            }
        }
        Ok(())
    }

    /// Presses the tabulator until an element has the focus.
    pub(crate) async fn tab_to(&mut self, selector: &str) -> Result<()> {
        for _ in 0..200 {
            if self.evaluate(&format!("document.activeElement.matches({selector:?})")).await? == true {
                return Ok(());
            }
            self.press(&["Tab"]).await?;
        }
        bail!("the keyboard does not reach {selector}")
    }

    /// Drags the mouse across an element, between two shares of its width.
    pub(crate) async fn drag(&mut self, selector: &str, from: f64, to: f64) -> Result<()> {
        let frame = self
            .evaluate(&format!("document.querySelector({selector:?}).getBoundingClientRect().toJSON()"))
            .await?;
        let [left, top, width, height] =
            ["left", "top", "width", "height"].map(|name| frame[name].as_f64().unwrap_or_default());
        for (kind, share, buttons) in
            [("mousePressed", from, 1), ("mouseMoved", to, 1), ("mouseReleased", to, 0)]
        {
            let event = json!({ "type": kind, "x": left + share * width, "y": top + height / 2.0, "button": "left", "buttons": buttons });
            self.call("Input.dispatchMouseEvent", event).await?;
        }
        Ok(())
    }

    pub(crate) async fn call(&mut self, method: &str, params: Value) -> Result<Value> {
        let request = json!({ "id": 1, "sessionId": self.session, "method": method, "params": params });
        self.child.stdin.as_mut().context("its input")?.write_all(format!("{request}\0").as_bytes()).await?;
        loop {
            let mut bytes = Vec::new();
            timeout(TIMEOUT, self.answers.read_until(0, &mut bytes)).await??;
            let mut answer: Value =
                serde_json::from_slice(bytes.split_last().context("chromium has ended")?.1)?;
            if answer["method"] == "Runtime.exceptionThrown" {
                self.exceptions.push(answer);
            } else if answer["id"] == 1 {
                ensure!(self.exceptions.is_empty(), "{:?}", self.exceptions);
                ensure!(answer["error"].is_null(), "{answer}");
                return Ok(answer["result"].take());
            }
        }
    }

    /// Returns the value of an expression on the page.
    pub(crate) async fn evaluate(&mut self, expression: &str) -> Result<Value> {
        Ok(
            self.call("Runtime.evaluate", json!({ "expression": expression, "returnByValue": true })).await?
                ["result"]["value"]
                .take(),
        )
    }

    /// Waits until an element with these words is on the page.
    pub(crate) async fn shows(&mut self, selector: &str, words: &str) -> Result<()> {
        let expression = format!(
            "[...document.querySelectorAll({selector:?})].some(it => it.textContent.includes({words:?}))"
        );
        let began = Instant::now();
        eventually(&expression, TIMEOUT, async || {
            if self.evaluate(&expression).await? != true {
                bail!("the page says: {}", self.evaluate("document.body.innerText").await?);
            }
            Ok(())
        })
        .await?;
        println!("{selector} shows {words:?} after {:?}", began.elapsed());
        Ok(())
    }

    /// Writes a picture of the manual, if `REWRITE` is set.
    pub(crate) async fn take_picture(&mut self, name: &str) -> Result<()> {
        match env::var_os("REWRITE") {
            Some(_) => {
                self.write_picture(
                    Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/manual").join(name),
                    false,
                )
                .await
            }
            None => Ok(()),
        }
    }

    /// Writes a picture of the screen, or of the whole page.
    pub(crate) async fn write_picture(&mut self, path: PathBuf, is_whole: bool) -> Result<()> {
        let picture =
            self.call("Page.captureScreenshot", json!({ "captureBeyondViewport": is_whole })).await?;
        let encoded = self.profile.path().join("picture");
        fs::write(&encoded, picture["data"].as_str().context("a picture")?)?;
        Ok(fs::write(path, Command::new("base64").arg("-d").arg(encoded).output().await?.stdout)?)
    }
}
