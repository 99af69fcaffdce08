//! A reader who selects, clicks, searches and goes back, while the pages change.

use anyhow::{Result, ensure};
use serde_json::json;
use tests::{Cluster, Options};

use super::browser::{Browser, PHONE};

impl Browser {
    async fn ensure(&mut self, expression: &str) -> Result<()> {
        ensure!(self.evaluate(expression).await? == true, "{expression}");
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_selection_freezes_nothing_and_no_list_is_cut_silently() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.settle(3).await?;
    let keys = Vec::from_iter((1..600).map(|number| format!("--at k{number:03}")));
    for keys in keys.chunks(200) {
        cluster.sheaf(&format!("region split {} --yes", keys.join(" ")), 0).await?;
    }
    let mut browser = Browser::at_console(&cluster).await?;
    browser.shows(".totals", "3 of 3").await?;
    browser
        .evaluate("getSelection().selectAllChildren(document.querySelector('#advice small code'))")
        .await?;
    browser.shows("#stores a", "store").await?;
    browser.evaluate("window.pressed = document.querySelector('#stores a')").await?;
    let lost = cluster.store_id(2).await?;
    cluster.kill(2)?;
    browser.shows(".totals", "2 of 3").await?;
    browser.shows("#stores .unavailable", "down").await?;
    // A click needs the same element at its press and its release.
    browser.ensure("pressed.isConnected").await?;
    browser.shows(&format!("#events .degraded a[href='#/store/{lost}']"), "").await?;

    browser.go_to("#/pins").await?;
    browser.shows("#pins .gap", "more rows left out").await?;
    browser.go_to("#/").await?;
    browser.shows("#map p", "600 regions").await?;
    browser.drag("#map-cells", 0.55, 1.02).await?;
    browser.shows("#map p", "of 600 regions").await?;
    browser.shows("#heat .command", "--from='k3").await?;
    browser.shows("#heat .keys small:first-child", "k3").await?;

    browser.tab_to("#stores a").await?;
    browser.evaluate("window.place = [scrollY, document.activeElement]").await?;
    browser.ensure("scrollY > 0").await?;
    browser.press(&["Enter"]).await?;
    browser.shows("#store dt", "address").await?;
    browser.evaluate("history.back()").await?;
    browser.shows("#map:not(.stale) p", "of 600 regions").await?;
    browser.ensure("Math.abs(scrollY - place[0]) < 99 && document.activeElement === place[1]").await?;

    browser.set_screen(PHONE, "light").await?;
    let third = "document.querySelector('#map .keys small:nth-child(3)')";
    let offset =
        format!("{third}.getBoundingClientRect().left - {third}.parentElement.getBoundingClientRect().left");
    let width = format!(
        "parseFloat({third}.style.getPropertyValue('--width')) / 100 * {third}.parentElement.clientWidth"
    );
    browser.ensure(&format!("Math.abs({offset} - 2 * {width}) < 1")).await?;
    cluster.kill(0)?;
    browser.shows("#advice", "The store cannot be reached").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_search_keeps_its_key_and_shows_no_earlier_answer() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    let mut browser = Browser::at_console(&cluster).await?;
    browser.go_to("#/key?key=a%20%20b").await?;
    browser.shows("#region dd", "0 writes, 0 reads").await?;
    browser.ensure("document.querySelector('.command').innerText.includes('a  b')").await?;
    browser.call("Fetch.enable", json!({ "patterns": [{ "urlPattern": "*view=find*" }] })).await?;
    let long = "k".repeat(77);
    browser.go_to(&format!("#/key?key={long}")).await?;
    browser.shows("h2", &long).await?;
    browser.ensure("document.title.includes('kkk') && !document.querySelector('#region dd')").await?;
    browser.call("Fetch.disable", json!({})).await?;
    browser.look("long-key").await?;
    browser.go_to("#/region/1").await?;
    browser.shows("#region dd", "placement's metadata").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_continuous_backup_and_its_standby_show_their_ends_and_lags() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    let mut follow = tests::Verb::command()?;
    follow.args(["backup", "follow", "--addr", &cluster.addresses()[0]]).arg(cluster.folder().join("vault"));
    let _follow = follow.stdout(std::process::Stdio::null()).spawn()?;
    let mut browser = Browser::at_console(&cluster).await?;
    browser.go_to("#/maintenance").await?;
    browser.shows("#backups dd", "s behind").await?;
    browser.shows("#backups dd", "taken at").await?;
    browser.shows("#feeds td", "backup").await?;

    let standby = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    let line = format!("backup restore {}/vault --follow --yes", cluster.folder().display());
    let _keep = crate::commands::Running::start(&standby, &line)?;
    let mut browser = Browser::at_console(&standby).await?;
    browser.shows("#advice", "and refuses clients. It is ").await?;
    browser.shows("#advice", " behind").await?;
    browser.go_to("#/maintenance").await?;
    browser.shows("#backups dd", "It has the changes up to").await
}
