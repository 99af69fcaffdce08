//! A restore under another prefix.

use client::KeyspacePart;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_keys_of_a_backup_come_back_beside_the_live_ones() -> Result<()> {
    for (keys, flags) in
        [(KeyMode::Raw, ""), (KeyMode::Txn, ""), (KeyMode::Keyspaces, "--keyspace DEFAULT --kind txn")]
    {
        let cluster = Cluster::start(Options { stores: 1, keys, ..Options::default() }).await?;
        let (mut client, place) = (cluster.client().await?, repository_of(&cluster));
        if keys == KeyMode::Keyspaces {
            client = client.in_keyspace(KeyspacePart::txn(0))?;
        }
        client.batch_put([("a/1", "old"), ("a/2", "old"), ("b", "old")]).await?;
        cluster.sheaf(&format!("backup create {place}"), 0).await?;
        client.batch_put([("a/1", "new"), ("undo/a/3", "new")]).await?;
        let line = format!("backup restore {place} {flags} --prefix a/ --yes --into-prefix");
        cluster.sheaf(&format!("{line} undo/a/"), 5).await?;
        ensure!(cluster.sheaf(&format!("{line} {}", "u".repeat(8_192)), 5).await?.error.contains("too long"));
        cluster.sheaf(&format!("{line} undo/a/ --replace"), 0).await?;
        let expected =
            [("a/1", "new"), ("a/2", "old"), ("b", "old"), ("undo/a/1", "old"), ("undo/a/2", "old")];
        assert_eq!(
            client.scan(KeyRange::ALL, 9).await?,
            expected.map(|(key, value)| (key.into(), value.into()))
        );
    }
    Ok(())
}
