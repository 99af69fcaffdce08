//! The facts that a restore shows before it asks.

use tokio::io::AsyncWriteExt;

use super::*;

/// Runs a command at a terminal, on which `typed` waits.
async fn at_terminal(cluster: &Cluster, line: &str, typed: &str, code: i32) -> Result<String> {
    let mut command = Command::new("script");
    command
        .args(["-qec", &format!("'{}' {line}", tests::binary()?.display()), "/dev/null"])
        .envs(cluster_variable(cluster));
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?;
    let mut keyboard = child.stdin.take().context("a pipe")?;
    keyboard.write_all(typed.as_bytes()).await?;
    Ok(end(child, code).await?.output)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restore_names_both_clusters_and_the_keys_that_go_and_come() -> Result<()> {
    let (source, target) = (start(1).await?, start(1).await?);
    let (from, into) = (source.client().await?, target.client().await?);
    from.batch_put(["a", "b", "z"].map(|key| (key, "it"))).await?;
    into.batch_put((0..873).map(|number| (key(number), "it"))).await?;
    source.sheaf(&format!("backup create {}", repository_of(&source)), 0).await?;
    let restore = format!("backup restore {} --replace", repository_of(&source));
    let (origin, own) = (from.cluster_id().0, into.cluster_id().0);
    let said = target.sheaf(&format!("{restore} --from b --dry-run"), 0).await?.output;
    for fact in
        [&format!("ANOTHER cluster, {origin}, into cluster {own}"), "DELETES 873 keys", "writes 2 keys"]
    {
        ensure!(said.contains(fact), "{said}");
    }
    ensure!(
        target.sheaf(&format!("{restore} --prefix= --dry-run"), 0).await?.output.contains("unset variable")
    );
    for flag in [format!("cluster {origin}"), format!("cluster {own}"), format!("origin {own}")] {
        target.sheaf(&format!("{restore} --yes --expect-{flag}"), 5).await?;
    }
    let by_none = format!("{restore} --prefix key-0001");
    ensure!(
        at_terminal(&target, &by_none, "y\nn\n", 5)
            .await?
            .contains("Confirm again: this replaces 100 keys with nothing")
    );
    assert_eq!(sum(&target).await?.total_pairs, 873);
    ensure!(
        !alone(&format!("backup list {}", repository_of(&source)), 0).await?.output.contains("has not ended")
    );
    at_terminal(&target, &by_none, "y\ny\n", 0).await?;
    assert_eq!(sum(&target).await?.total_pairs, 773);

    ensure!(target.sheaf(&format!("{restore} --yes"), 0).await?.output.contains("ANOTHER cluster"));
    target.sheaf(&format!("{restore} --yes --expect-cluster {own} --expect-origin {origin}"), 0).await?;
    assert_eq!(sum(&target).await?, sum(&source).await?);
    fs::remove_file(&chunks(repository_of(&source))[0])?;
    ensure!(target.sheaf(&format!("{restore} --dry-run"), 1).await?.error.contains("is corrupt"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_cannot_fit_deletes_nothing() -> Result<()> {
    let (source, target) = (filled(1).await?, crate::bad_input::disk::on_small_device().await?);
    source.sheaf(&format!("backup create {}", repository_of(&source)), 0).await?;
    target.client().await?.put("kept", "it").await?;
    let restore = format!("backup restore {} --replace", repository_of(&source));
    target.sheaf(&format!("{restore} --dry-run"), 0).await?;

    let device = format!("/proc/{}/root{}", target.pid(0)?, target.data_dir(0).display());
    let space = rustix::fs::statvfs(&*device)?;
    let left_bytes = (crate::bad_input::disk::RESERVE_MIB + 4) << 20;
    fs::write(
        format!("{device}/filler"),
        vec![1; usize::try_from(space.f_bavail * space.f_frsize)? - left_bytes],
    )?;
    eventually("placement to hear of the device", TIMEOUT, async || {
        target.sheaf(&format!("{restore} --dry-run"), 5).await.map(drop)
    })
    .await?;
    let refused = target.sheaf(&format!("{restore} --yes"), 5).await?;
    ensure!(refused.error.contains("the stores have space for"), "{refused:?}");
    assert_eq!(sum(&target).await?.total_pairs, 1);
    Ok(())
}
