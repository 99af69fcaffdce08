//! The first page of clusters with 50 and with 10,000 regions, healthy and broken.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use script::by_tier;
use serde_json::json;
use tests::{Cluster, Options, Verb, eventually};

use super::{
    TIMEOUT,
    browser::{Browser, DESKTOP},
};

/// The time after which the reports that follow splits have ended. They would count as the cost of the console.
const SETTLING: Duration = Duration::from_secs(65);

const COLOURS: [&str; 4] = ["leader", "size", "load", "state"];

/// Waits until no cell looks usable, and ensures that for each colouring.
async fn shows_only_alarms(browser: &mut Browser) -> Result<()> {
    browser.shows("header.unavailable", "answers from memory").await?;
    for colour in COLOURS {
        browser.go_to(&format!("#/?colour={colour}")).await?;
        browser.shows("#map .legend", &format!("no {colour}").replace("no state", "healthy")).await?;
        browser
            .shows("#map-cells:has(.is-unavailable):not(:has(path:not(.is-unavailable, .is-down)))", "")
            .await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fifty_regions_show_a_hot_spot_a_split_a_move_and_kills() -> Result<()> {
    let labels = vec!["zone=a", "zone=b", "zone=c", "zone=c", "zone=a", "zone=b"];
    let mut cluster = Cluster::start(Options { stores: 6, labels, ..Options::default() }).await?;
    let mut browser = Browser::at_console(&cluster).await?;
    // The pictures of the manual need a history that fills the charts.
    let seconds = if std::env::var_os("REWRITE").is_some() { 290 } else { by_tier(20, 60) };
    let bench = format!(
        "bench mixed --keys 20k --regions 50 --dist sequential --key-order ordered --rate 200 --warmup 0s --duration {seconds}s \
         --yes --allow-debug --addr {}",
        cluster.addresses()[0]
    );
    let ended = Verb::command()?.args(bench.split(' ')).output().await?;
    ensure!(ended.status.success(), "{ended:?}");
    browser.shows("#map p", "50 regions").await?;
    browser.shows("#heat-cells .heat-6", "").await?;
    browser.shows("#charts circle title", "write p50").await?;
    browser.shows("#charts .event", "").await?;
    let covers = "[...document.querySelectorAll('figure:has(.event)')].some((chart) => \
                  chart.querySelector('.event line').getBoundingClientRect().bottom \
                  > Math.min(...[...chart.querySelectorAll('polyline')].map((it) => it.getBoundingClientRect().top)))";
    assert_eq!(browser.evaluate(covers).await?, false);
    browser.look("fifty").await?;
    browser.set_screen((DESKTOP.0, 1_135), "light").await?;
    browser.take_picture("console.png").await?;
    browser.set_screen(DESKTOP, "light").await?;

    cluster.set_balancing(false).await?;
    browser.shows("#operations", "No operation is running").await?;
    let first = cluster.regions().await?.remove(0).region.context("a region")?;
    cluster.sheaf(&format!("region split {} --at ! --yes", first.id), 0).await?;
    browser.shows("#map p", "51 regions").await?;
    // A tick names only its first events, and the earlier splits may share one with the starts of the stores.
    browser.shows("#charts .event", "region").await?;
    let (one, other) = (cluster.store_id(2).await?, cluster.store_id(3).await?);
    let (from, to) =
        if first.peers.iter().any(|peer| peer.store_id == one) { (one, other) } else { (other, one) };
    browser.tab_to("#map-cells").await?;
    // The stores of the zone c are the last two rows.
    browser.press(&["Home"]).await?;
    browser.press(&["ArrowDown"; 5][..if to > from { 5 } else { 4 }]).await?;
    browser.shows("#map-detail", &format!("store {to}: no replica")).await?;
    cluster.sheaf(&format!("region move {} --from {from} --to {to} --yes", first.id), 0).await?;
    browser.shows("#map-detail", &format!("store {to}: healthy; 1 replica")).await?;

    browser.drag("#map-cells", 10.5 / 51.0, 19.5 / 51.0).await?;
    browser.shows("#map p", "10 of 51 regions").await?;
    browser.press(&["Escape"]).await?;
    browser.shows("#map p:not(:has(a), .detail)", "51 regions").await?;

    cluster.kill(3)?;
    browser.shows("#map-cells:has(.is-down):has(.is-few-copies):has(.is-sound):has(.is-leading)", "").await?;
    browser.shows("header.degraded", "fewer replicas").await?;
    browser.shows("#stores .unavailable", &cluster.addresses()[3]).await?;
    browser.shows("#heat .gap", &format!("store {other} are missing")).await?;
    browser.look("fifty-degraded").await?;

    [1, 2, 4, 5].into_iter().try_for_each(|at| cluster.kill(at))?;
    shows_only_alarms(&mut browser).await?;
    browser.shows(".totals", "– in all replicas").await?;
    browser.look("fifty-unavailable").await?;
    browser.set_screen((DESKTOP.0, 630), "dark").await?;
    browser.take_picture("console-unavailable.png").await?;
    cluster.signal(0, Signal::STOP)?;
    browser.shows("header.stale", "does not answer").await?;
    cluster.signal(0, Signal::CONT)?;
    browser.shows("header.unavailable + main #map:not(.stale)", "").await
}

/// Measures the share of a core that the first store takes in half a minute, after a pause.
async fn cpu_percent(cluster: &Cluster, pause: Duration) -> Result<f64> {
    tokio::time::sleep(pause).await;
    let (began, used) = (Instant::now(), cluster.cpu_time(0)?);
    tokio::time::sleep(Duration::from_secs(30)).await;
    Ok(100.0 * (cluster.cpu_time(0)? - used).as_secs_f64() / began.elapsed().as_secs_f64())
}

/// In the full tier it prints the figures of docs/reference/benchmarks.md.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_regions_fit_on_the_map_and_the_keyboard_reaches_one() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.settle(3).await?;
    for keys in Vec::from_iter((1..10_000).map(|number| format!("user/{number:04}"))).chunks(2_000) {
        cluster.split_at(keys).await?;
    }
    eventually("a healthy cluster", TIMEOUT, async || {
        ensure!(cluster.json("status", 0).await?["verdict"] == "healthy");
        Ok(())
    })
    .await?;
    let closed = if by_tier(false, true) { Some(cpu_percent(&cluster, SETTLING).await?) } else { None };
    let mut browser = Browser::at_console(&cluster).await?;
    browser
        .shows(
            "main:has(#map-cells):has(#heat-cells):has(figure svg):has(#events table) #map p",
            "10,000 regions, 64 in",
        )
        .await?;
    println!(
        "the first page is complete after {:.0} ms",
        browser.evaluate("performance.now()").await?.as_f64().unwrap_or_default()
    );
    if let Some(closed) = closed {
        let open = cpu_percent(&cluster, Duration::ZERO).await?;
        println!("the store takes {closed:.1} % of a core, and {open:.1} % with an open console");
    }
    browser.look("many").await?;

    browser.tab_to("#map-cells").await?;
    browser.press(&["Home", "PageDown", "Shift+ArrowRight", "Enter"]).await?;
    browser.shows("#map p", "128 of 10,000 regions").await?;
    browser.press(&["Home", "ArrowRight", "Enter"]).await?;
    browser.shows("#region dd", r#""user/0641" to "user/0642""#).await?;

    browser.go_to("#/").await?;
    browser.shows("#map p", "64 in a column").await?;
    cluster.sheaf("region split 2 --at ! --yes", 0).await?;
    browser.shows("#map p", "10,001 regions").await?;
    // The browser holds back the next maps, as the elections in a larger cluster would.
    browser.call("Fetch.enable", json!({ "patterns": [{ "urlPattern": "*view=cluster*" }] })).await?;
    cluster.kill(2)?;
    browser.shows("#map-cells:has(.is-down):not(:has(.is-sound, .is-leading))", "").await?;
    browser.call("Fetch.disable", json!({})).await?;
    browser.shows("#map-cells:has(.is-down):has(.is-few-copies)", "").await?;
    cluster.kill(1)?;
    shows_only_alarms(&mut browser).await?;
    browser.look("many-unavailable").await
}
