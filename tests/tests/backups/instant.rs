//! One instant, while a client writes and regions change.

use client::KeyMode;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use super::*;
use crate::protocol::merge_at;

const CHAIN: [&str; 8] = ["a", "c", "e", "g", "i", "k", "m", "o"];

/// Writes each number to the keys of the chain, one after the other. At any instant they descend by at most one.
async fn write_chain(client: client::Client) -> Result<()> {
    for number in 1_u64.. {
        for key in CHAIN {
            let pair = client::Pair { key: key.into(), value: number.to_string().into(), ttl_seconds: 0 };
            let mut write = client.begin(client::core::Work::Put(pair));
            let deadline = Instant::now() + TIMEOUT;
            while let Err(error) = write.run().await {
                ensure!(Instant::now() < deadline, error);
            }
        }
    }
    Ok(())
}

/// Splits and merges one region, and moves another one, again and again.
async fn change_regions(cluster: &Cluster) -> Result<()> {
    for stores in [[1, 2, 4], [1, 2, 3]].iter().cycle() {
        cluster.split_at(&["n".to_owned()]).await?;
        merge_at(cluster, &["n".to_owned()]).await?;
        cluster.ended(cluster.move_peers(2, stores).await?).await?;
        // Changes without any pause would leave no valid cut on a busy machine.
        sleep(Duration::from_millis(300)).await;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_shows_one_instant_during_splits_merges_moves_and_with_a_store_down() -> Result<()> {
    let (mut source, target) = (start(4).await?, start(1).await?);
    source.settle(3).await?;
    source.split_at(&["b", "d", "f", "h", "j", "l"].map(str::to_owned)).await?;
    let (client, repository) = (source.client().await?, repository_of(&source));
    client.batch_put(CHAIN.map(|key| (key, "0"))).await?;
    let (writer, restored) = (tokio::spawn(write_chain(client)), target.client().await?);
    let back_up = async |source: &Cluster| {
        let mut firsts = Vec::new();
        while firsts.len() < 4 || firsts.first() == firsts.last() {
            ensure!(!writer.is_finished(), "the writer has failed");
            source.sheaf(&format!("backup create {repository}"), 0).await?;
            target.sheaf(&format!("backup restore {repository} --replace --yes"), 0).await?;
            let values = restored.scan(KeyRange::ALL, 9).await?.into_iter();
            let numbers: Vec<u64> =
                values.map(|(_, value)| Ok(str::from_utf8(&value)?.parse()?)).collect::<Result<_>>()?;
            ensure!(
                numbers.len() == 8 && numbers.iter().rev().is_sorted() && numbers[0] - numbers[7] <= 1,
                "{numbers:?}"
            );
            firsts.push(numbers[0]);
        }
        Ok(())
    };
    tokio::select! {
        ended = Box::pin(change_regions(&source)) => ended?,
        ended = Box::pin(back_up(&source)) => ended?,
    }
    source.whole(3).await?;
    source.kill(source.leader().await?)?;
    Box::pin(back_up(&source)).await?;
    writer.abort();
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_gets_its_instant_with_the_command_or_a_leader_100_ms_away() -> Result<()> {
    for (keys, shown) in [(KeyMode::Raw, "It is consistent as of"), (KeyMode::Txn, "It is a snapshot")] {
        let cluster = Cluster::start(Options { keys, has_wires: true, ..Options::default() }).await?;
        cluster.settle(3).await?;
        cluster.split_at(&["f", "l"].map(str::to_owned)).await?;
        let (client, repository) = (cluster.client().await?, repository_of(&cluster));
        let mut writers = JoinSet::new();
        for (number, (key, client)) in (0..).zip(CHAIN.repeat(2).into_iter().zip(std::iter::repeat(client))) {
            writers.spawn(async move {
                loop {
                    drop(client.put(format!("{key}{number}"), "it").await);
                    sleep(Duration::from_millis(10 + number)).await;
                }
            });
        }
        for far in [Some(cluster.leader().await?), None] {
            cluster.set_distance(far, Duration::from_millis(100))?;
            let said = cluster.sheaf(&format!("backup create {repository}"), 0).await?.output;
            ensure!(
                said.contains(shown) && said.contains("at most 0 ms") == (keys == KeyMode::Txn),
                "{said}"
            );
        }
        writers.shutdown().await;
        ensure!(
            cluster
                .sheaf(&format!("backup restore {repository} --replace --yes"), 0)
                .await?
                .output
                .contains("Restored 16 keys")
        );
    }
    Ok(())
}
