//! Regions that are split under load, while all stores lose power.

use std::time::Duration;

use anyhow::Result;
use tests::{Cluster, Load, Options, Tail};

const CLIENTS: u64 = 8;
const KEYS: usize = 48;

fn key(at: usize) -> String {
    format!("key-{at:03}")
}

/// All stores lose power at once, during splits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn splits_survive_a_power_loss_of_every_store() -> Result<()> {
    let mut cluster = Cluster::start(Options { has_power_supply: true, ..Options::default() }).await?;
    let load = Load::over(cluster.client().await?, CLIENTS, (0..KEYS).map(key).collect());
    for (round, tail) in (0..).zip([Tail::Missing, Tail::Zeros]) {
        load.run_for(300).await?;
        let keys: Vec<String> = (round + 1..KEYS).step_by(4).map(key).collect();
        let (known, dying) = keys.split_at(keys.len() / 2);
        cluster.split_at(known).await?;
        {
            let splitting = cluster.split_at(dying);
            // The splits have begun, and the test does not wait for their end.
            drop(tokio::time::timeout(Duration::from_millis(20), splitting).await);
        }
        cluster.lose_power(tail)?;
        load.set_read_only(true);
        (0..3).try_for_each(|at| cluster.spawn(at))?;
        load.run_for(100).await?;
        load.set_read_only(false);
        // The acknowledged splits are there, and the others can be repeated.
        cluster.split_at(known).await?;
        cluster.split_at(dying).await?;
    }
    cluster.whole(3).await?;
    println!("{:?}", load.finish().await?);
    Ok(())
}
