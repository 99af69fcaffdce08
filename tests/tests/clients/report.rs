//! The page of `sheaf bench` in headless Chromium. With `REWRITE=1` the test writes the picture of docs/manual/measure.md.

use std::fs;

use anyhow::{Result, ensure};
use serde_json::json;
use tests::Verb;

use crate::bench::Bench;
use crate::console::browser::Browser;

const HOSTILE: &str =
    "</title></svg><img src=x onerror='document.body.remove()'><script>document.body.remove()</script>";

#[tokio::test]
async fn the_page_shows_runs_faults_and_sweeps_and_keeps_text_as_text() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let write =
        |name: &str, report: &serde_json::Value| fs::write(folder.path().join(name), report.to_string());
    let open = async |files: &[&str]| {
        let mut command = Verb::command()?;
        let ended = command
            .args(["bench", "report", "--html", "page.html"])
            .args(files)
            .current_dir(&folder)
            .output()
            .await?;
        ensure!(ended.status.success(), "{ended:?}");
        Browser::open(&format!("file://{}/page.html", folder.path().display())).await
    };
    let load = "mixed --spawn 3 --keys 10k --rate 5k --duration 20s --verify";
    let mut killed = Bench::run(&format!("{load} --fault kill_leader_at_5s"), 0).await?;
    write("kill.json", &killed)?;
    write("pause.json", &Bench::run(&format!("{load} --fault pause_leader_at_8s"), 0).await?)?;
    let mut browser = open(&["kill.json", "pause.json"]).await?;
    for chart in ["#throughput", "#latency", "#percentiles", "#gaps"] {
        for label in ["kill.json", "pause.json"] {
            browser.shows(&format!("{chart} circle title"), label).await?;
        }
    }
    browser.shows("#latency .fault", "pause.json: pause store").await?;
    browser.shows("#throughput .event", "kill.json: store").await?;
    browser.shows("#details", "linearizable").await?;
    browser.shows("#settings .differs", "kill leader at 5s").await?;
    browser.take_picture("report.png").await?;

    let widths = "[...document.querySelectorAll('#percentiles polyline[stroke-width=\"2\"]')].map(it => it.getBoundingClientRect().width > 200)";
    assert_eq!(browser.evaluate(widths).await?, json!([true, true]));
    assert_eq!(
        browser.evaluate(&format!("document.querySelector('#run-0').click(); {widths}")).await?,
        json!([false, true])
    );

    (killed["faults"][0]["text"], killed["events"][0]["text"]) = (HOSTILE.into(), HOSTILE.into());
    (killed["verdict"]["notes"][0], killed["meta"]["host"]["kernel"]) = (HOSTILE.into(), HOSTILE.into());
    write("<b>.json", &killed)?;
    write(
        "sweep.json",
        &Bench::run("sweep --spawn 1 --over concurrency --values 1,8,64 --duration 2s", 0).await?,
    )?;
    let mut browser = open(&["<b>.json", "sweep.json"]).await?;
    browser.shows("#curve circle title", "sweep.json, p99").await?;
    browser.shows("#concurrency circle title", " at 64").await?;
    browser.shows("#runs label", "<b>.json").await?;
    for place in ["#latency .fault", "#details li", "#details td", "#settings td"] {
        browser.shows(place, HOSTILE).await?;
    }
    let foreign = "document.querySelectorAll('script, img, b').length + performance.getEntriesByType('resource').length";
    assert_eq!(browser.evaluate(foreign).await?, 0);
    browser
        .call(
            "Emulation.setDeviceMetricsOverride",
            json!({ "width": 390, "height": 800, "deviceScaleFactor": 1, "mobile": true }),
        )
        .await?;
    assert_eq!(
        browser.evaluate("document.documentElement.scrollWidth").await?,
        390,
        "only sections scroll sideways"
    );
    Ok(())
}
