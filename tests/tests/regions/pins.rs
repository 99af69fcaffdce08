//! The commands that pin and unpin regions, and what they say.

use std::time::Duration;

use anyhow::{Result, ensure};

use tests::{Cluster, Options, eventually, items};

const TIMEOUT: Duration = Duration::from_secs(120);

/// Gives an order as soon as its region has no operation.
async fn order(cluster: &Cluster, line: &str) -> Result<()> {
    eventually(line, TIMEOUT, async || cluster.sheaf(&format!("{line} --yes"), 0).await.map(drop)).await
}

async fn await_text(cluster: &Cluster, line: &str, text: &str) -> Result<()> {
    eventually(text, TIMEOUT, async || {
        let output = cluster.sheaf(line, 0).await?.output;
        ensure!(output.contains(text), "{output}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn orders_pin_a_region_and_its_parts_until_a_drain_overrules_them() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 4, ..Options::default() }).await?;
    cluster.settle(3).await?;
    cluster.ended(cluster.move_peers(2, &[1, 2, 3]).await?).await?;
    order(&cluster, "region move 2 --from 1 --to 4 --pin").await?;
    order(&cluster, "region lead 2 --on 4").await?;
    assert_eq!(items(&cluster.json("region split --at g --at m --yes", 0).await?["regions"]).len(), 3);
    let refusal = cluster.sheaf("region move 2 --from 2 --to 1 --yes", 5).await?.error;
    assert!(refusal.contains("sheaf region unpin 2"), "{refusal}");

    // Each part has the pins of its replicas and its leader, and two have that of their split.
    await_text(&cluster, "region pins", "8 pins").await?;
    await_text(
        &cluster,
        "region show 2",
        "Pinned: the replicas on stores 2, 3 and 4, until `sheaf region unpin 2`",
    )
    .await?;

    order(&cluster, "store drain 4").await?;
    for kind in ["replicas", "leader"] {
        await_text(&cluster, "events", &format!("cannot keep its pinned {kind}: store 4 is being drained"))
            .await?;
    }
    order(&cluster, "region unpin 2").await?;
    await_text(&cluster, "region pins", "4 pins").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unpin_names_the_parts_of_a_region_and_releases_no_others() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    cluster.settle(3).await?;
    order(&cluster, "region pin 2 --only replicas").await?;
    order(&cluster, "region split --at b --at c --at d --at e").await?;
    await_text(&cluster, "region pins", "9 pins").await?;
    await_text(&cluster, "events", "region 2 gets a permanent pin of its replicas\n").await?;
    let gap = cluster.json("region find d", 0).await?["id"].take();
    order(&cluster, &format!("region unpin {gap} --only replicas")).await?;
    let said = cluster.sheaf("region unpin 2 --yes", 0).await?.output;
    ensure!(said.contains("stays on 2 more regions"), "{said}");
    order(&cluster, said.trim_end().rsplit("sheaf ").next().unwrap_or_default()).await?;
    // The four splits stay, and the replicas behind the gap.
    await_text(&cluster, "region pins", "5 pins").await?;
    order(&cluster, "region unpin --all").await?;
    await_text(&cluster, "region pins", "0 pins").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_neighbour_that_is_pinned_to_other_stores_is_no_part() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.settle(3).await?;
    order(&cluster, "region pin 2 --only replicas").await?;
    order(&cluster, "region split --at m").await?;
    cluster.add_store()?;
    order(&cluster, "region move 2 --from 3 --to 4 --pin").await?;
    let said = cluster.sheaf("region unpin 2 --with-parts --yes", 0).await?.output;
    assert_eq!(said, "Unpinned the replicas of region 2\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_names_the_pins_that_keep_a_new_store_empty() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.settle(3).await?;
    order(&cluster, "region pin 2 --only replicas").await?;
    order(&cluster, "region split --at b --at c --at d --at e").await?;
    cluster.set_balancing(true).await?;
    cluster.add_store()?;
    eventually("the finding", TIMEOUT, async || {
        let found = cluster.json("check --only regions", 11).await?["problems"][0].take();
        ensure!(found["code"] == "pinned" && found["stores"][1] == 4, "{found}");
        order(&cluster, &found["next"][0].as_str().unwrap_or_default().replace("sheaf ", "")).await
    })
    .await?;
    await_text(&cluster, "region list --no-header --columns stores", ",4").await?;
    eventually("its end", TIMEOUT, async || cluster.sheaf("check --only regions", 0).await.map(drop)).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rules_of_zones_refuse_and_overrule_pins() -> Result<()> {
    let cluster = Cluster::start(Options {
        stores: 4,
        labels: vec!["zone=a", "zone=b", "zone=c", "zone=c"],
        ..Options::default()
    })
    .await?;
    cluster.settle(3).await?;
    let [a, b, c, other] = [
        cluster.store_id(0).await?,
        cluster.store_id(1).await?,
        cluster.store_id(2).await?,
        cluster.store_id(3).await?,
    ];
    eventually("a move", TIMEOUT, async || {
        cluster.ended(cluster.move_peers(2, &[a, b, c]).await?).await.map(drop)
    })
    .await?;
    let refusal =
        cluster.sheaf(&format!("region move 2 --from {a} --to {other} --pin --yes"), 5).await?.error;
    assert!(refusal.contains("shares a zone"), "{refusal}");

    order(&cluster, &format!("region lead 2 --on {a} --pin")).await?;
    order(&cluster, "setting set leader_zones b").await?;
    await_text(&cluster, "events", &format!("pinned leader: store {a} is not in leader_zones")).await?;
    order(&cluster, "setting unset leader_zones").await?;
    await_text(&cluster, "region show 2", &format!("led by store {a}")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_benchmark_scatters_its_own_regions_or_warns_of_pinned_ones() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    cluster.settle(3).await?;
    order(&cluster, "region split --at m").await?;
    order(&cluster, "region lead 2 --on 1").await?;
    for (prefix, is_spread) in [("x/", true), ("a/", false)] {
        let line =
            format!("bench put --prefix {prefix} --regions 3 --ops 30 --warmup 0s --allow-debug --yes");
        let verdict = cluster.json(&line, 0).await?["verdict"].take();
        assert_eq!(
            items(&verdict["findings"]).iter().all(|it| it["kind"] != "not_spread"),
            is_spread,
            "{verdict}"
        );
    }
    Ok(())
}
