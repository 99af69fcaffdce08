//! Keys come back from the copy that a store keeps of a removed peer.

use std::{fs, time::Duration};

use anyhow::{Result, ensure};
use client::{KeyRange, Ttl};
use tests::{Cluster, Options, eventually};

const DAY: Duration = Duration::from_secs(86_400);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_from_the_trash_restores_the_keys_that_a_cluster_lacks() -> Result<()> {
    let mut old = Cluster::start(Options { stores: 4, ..Options::default() }).await?;
    old.settle(3).await?;
    old.ended(old.move_peers(2, &[1, 2, 4]).await?).await?;
    // The peer that leaves is the leader until its move, so it has applied every write.
    let leaving = old.find_store(4).await?;
    old.transfer_leader(2, leaving).await?;
    let client = old.client().await?;
    client
        .batch_put((0..1_000).map(|number| (format!("user/{number:04}"), format!("{number:01000}"))))
        .await?;
    client.put_with_ttl("lasting", "1", DAY).await?;
    client.put_with_ttl("brief", "1", Duration::from_secs(1)).await?;
    let users = client.checksum(KeyRange::with_prefix(b"user/")).await?;
    eventually("a value to expire", Duration::from_secs(60), async || {
        ensure!(client.get("brief").await?.is_none());
        Ok(())
    })
    .await?;
    old.ended(old.move_peers(2, &[1, 2, 3]).await?).await?;
    let file = old.trash_file(leaving, 2).await?;
    (0..4).try_for_each(|at| old.kill(at))?;

    let new = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    let client = new.client().await?;
    client.put("user/0007", "newer").await?;
    let (mut bytes, corrupt) = (fs::read(&file)?, file.with_extension("damaged"));
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&corrupt, bytes)?;
    for (path, code) in [(&corrupt, 1), (&file.with_extension("missing"), 4)] {
        let error = new.sheaf(&format!("trash restore {} --yes", path.display()), code).await?.error;
        ensure!(error.contains("could not read"), "{error}");
    }
    assert_eq!(client.checksum(KeyRange::ALL).await?.total_pairs, 1);

    let restore = format!("trash restore {} --yes", file.display());
    let other =
        Cluster::start(Options { stores: 1, keys: client::KeyMode::Keyspaces, ..Options::default() }).await?;
    ensure!(other.sheaf(&restore, 5).await?.error.contains("into keyspaces"));
    assert_eq!(new.sheaf(&restore, 0).await?.output.trim(), "Restored 1,000 keys, and skipped 1");
    assert_eq!(client.get("user/0007").await?.as_deref(), Some(b"newer".as_slice()));
    assert_eq!(client.ttl("brief").await?, Ttl::Absent);
    let ttl = client.ttl("lasting").await?;
    ensure!(matches!(ttl, Ttl::Left(left) if (DAY / 2..=DAY).contains(&left)), "{ttl:?}");
    client.delete("user/0007").await?;
    assert_eq!(new.sheaf(&restore, 0).await?.output.trim(), "Restored 1 key, and skipped 1,000");
    assert_eq!(client.checksum(KeyRange::with_prefix(b"user/")).await?, users);
    Ok(())
}
