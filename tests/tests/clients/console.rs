//! The console in headless Chromium. With `REWRITE=1` the test writes the pictures of docs/manual/monitor.md.

use anyhow::Result;
use tests::{Cluster, Load, Options};

use super::browser::Browser;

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
