//! The empty key, which as the end of a range means "no bound".

use client::KeyMode;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_empty_key_passes_through_splits_scans_backups_and_exports() -> Result<()> {
    for keys in [KeyMode::Raw, KeyMode::Txn] {
        let cluster = Cluster::start(Options { stores: 1, keys, ..Options::default() }).await?;
        let (client, repository) = (cluster.client().await?, repository_of(&cluster));
        // The first page of a transaction's reverse scan has 16 pairs, and so ends with the empty key.
        let names: Vec<_> = (0..16).map(|length| "k".repeat(length)).collect();
        client.batch_put(names.iter().map(|name| (name.clone(), "old"))).await?;
        let reversed = timeout(TIMEOUT, client.scan_reverse(KeyRange::ALL, 100)).await??;
        ensure!(reversed.iter().rev().map(|(key, _)| key).eq(&names), "{reversed:?}");
        cluster.split_at(&["k".to_owned()]).await?;

        let file = cluster.folder().join("keys.jsonl");
        fs::write(&file, cluster.sheaf("key export", 0).await?.output)?;
        cluster.sheaf(&format!("backup create {repository}"), 0).await?;
        for line in
            [format!("backup restore {repository} --replace"), format!("key import {}", file.display())]
        {
            client.delete("").await?;
            assert_eq!(client.get("").await?, None);
            cluster.sheaf(&format!("{line} --yes"), 0).await?;
            assert_eq!(client.get("").await?, Some("old".into()), "{line}");
            assert_eq!(client.scan_keys(KeyRange::ALL, 100).await?, names, "{line}");
        }
    }
    Ok(())
}
