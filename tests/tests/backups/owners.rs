//! A restore that hangs on its bucket, and the commands that come meanwhile.

use client::KeyMode;
use rustix::process::{Pid, Signal, kill_process};
use tokio::sync::watch;

use super::{
    bucket::{Bucket, Reply},
    *,
};

/// Returns a paused restore that has deleted the keys, and is about to write.
async fn paused_restore(bucket: &Bucket, cluster: &Cluster, id: &str) -> Result<(Child, Pid)> {
    let ((go_on, late), mut read_count) = (watch::channel(()), 0);
    // The first read of the only chunk verifies it.
    bucket.set_rule(move |request| {
        read_count += u32::from(request.starts_with("GET /vault/chunks"));
        if read_count > 1 { Reply::Late(late.clone()) } else { Reply::Served }
    });
    let restore = bucket.spawn(cluster, &format!("restore --id {id} --prefix user/ --replace --yes"), &[])?;
    eventually("the second read", TIMEOUT, async || {
        (go_on.receiver_count() > 1).then_some(()).context("none waits")
    })
    .await?;
    let pid = Pid::from_raw(restore.id().context("it runs")?.try_into()?).context("an id")?;
    kill_process(pid, Signal::STOP)?;
    Ok((restore, pid))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_restore_keeps_its_backup_and_a_former_owner_writes_nothing() -> Result<()> {
    for (keys, is_abandoned) in [(KeyMode::Raw, false), (KeyMode::Txn, true)] {
        let (bucket, mut cluster) =
            (Bucket::start().await?, Cluster::start(Options { keys, ..Options::default() }).await?);
        cluster.settle(3).await?;
        let (client, mut ids) = (cluster.client().await?, Vec::new());
        for value in ["wanted", "spoilt"] {
            client.batch_put([("user/a", value), ("user/z", value)]).await?;
            ids.extend(bucket.run(&cluster, "create", 0).await?.output.split(' ').nth(1).map(str::to_owned));
        }
        let (former, pid) = paused_restore(&bucket, &cluster, &ids[0]).await?;
        for refused in [bucket.run(&cluster, "create", 5).await?, cluster.sheaf("key export", 5).await?] {
            ensure!(
                refused.error.contains(&ids[0]) && refused.error.contains("from \"user/\" to \"user0\""),
                "{refused:?}"
            );
        }
        for refused in [client.get("user/a").await.map(drop), client.put("user/b", "lost").await.map(drop)] {
            ensure!(format!("{refused:?}").contains("a restore of these keys has not ended"), "{refused:?}");
        }
        client.put("other/a", "served").await?;
        assert_eq!(client.get("other/a").await?, Some("served".into()));
        cluster.sheaf("key export --prefix other/", 0).await?;
        let file = cluster.folder().join("keys.csv");
        fs::write(&file, "key,value\nuser/1,new\n")?;
        let warned = cluster.sheaf(&format!("key import {} --dry-run", file.display()), 0).await?;
        ensure!(warned.output.contains(&ids[0]), "{warned:?}");
        ensure!(
            bucket
                .run(&cluster, "prune --keep-last 1 --unfinished --yes", 0)
                .await?
                .error
                .contains("has not ended")
        );
        if is_abandoned {
            cluster.sheaf("backup abandon --yes", 0).await?;
        } else {
            bucket.run(&cluster, "restore --prefix user/ --replace --yes", 0).await?;
        }
        assert_eq!(client.get("user/a").await?, (!is_abandoned).then(|| "wanted".into()));

        client.batch_put([("user/a", "new"), ("user/z", "new")]).await?;
        let acknowledged = sum(&cluster).await?;
        cluster.split_at(&["user/m".to_owned()]).await?;
        cluster.kill(cluster.leader().await?)?;
        kill_process(pid, Signal::CONT)?;
        ensure!(end(former, 1).await?.error.contains("another command"));
        assert_eq!(sum(&cluster).await?, acknowledged);
        bucket.run(&cluster, "create", 0).await?;
        ensure!(
            bucket.run(&cluster, "prune --keep-last 1 --yes", 0).await?.output.contains("Removed 2 backups")
        );
    }
    Ok(())
}
