//! Commands and stores that die midway, a target that fills up, and corrupt objects.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_backup_resumes_and_outlives_a_store() -> Result<()> {
    let mut cluster = filled(3).await?;
    let (repository, variables) = (repository_of(&cluster), cluster_variable(&cluster));
    let mut killed = spawn(&format!("backup create {repository} --rate 1MiB"), &variables)?;
    await_chunk(&repository).await?;
    killed.kill().await?;
    ensure!(alone(&format!("backup list {repository}"), 0).await?.output.contains("unfinished"));
    let kept = chunks(&repository);
    alone(&format!("backup prune {repository} --keep-last 1 --yes"), 6).await?;
    let times = |chunks: &[PathBuf]| {
        chunks.iter().map(|path| Ok(path.metadata()?.modified()?)).collect::<Result<Vec<_>>>()
    };
    let written = times(&kept)?;

    let resumed = spawn(&format!("backup create {repository} --rate 2MiB"), &variables)?;
    eventually("a further chunk", TIMEOUT, async || {
        chunks(&repository).get(kept.len()).map(drop).context("none")
    })
    .await?;
    cluster.kill(0)?;
    let ended = end(resumed, 0).await?;
    ensure!(ended.output.contains("is resumed and complete") && ended.error.contains("s left"), "{ended:?}");
    assert_eq!(times(&kept)?, written, "no chunk is uploaded twice");
    assert_eq!(
        cluster.metrics(1, ["sheaf_backup_pins"]).await?.map(|count| count <= 1.0),
        [true],
        "the cut was kept"
    );
    alone(&format!("backup verify {repository}"), 0).await?;

    let target = start(1).await?;
    target.sheaf(&format!("backup restore {repository} --yes"), 0).await?;
    assert_eq!(sum(&target).await?, sum(&cluster).await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_killed_restore_shows_in_the_status_and_resumes_without_a_store() -> Result<()> {
    let (source, mut target) = (filled(1).await?, start(3).await?);
    let repository = repository_of(&source);
    source.sheaf(&format!("backup create {repository}"), 0).await?;
    // The restore waits for ever at a pipe in the place of a chunk.
    let (chunk, aside) = (chunks(&repository).swap_remove(0), source.folder().join("aside"));
    fs::rename(&chunk, &aside)?;
    ensure!(Command::new("mkfifo").arg(&chunk).status().await?.success());
    let restore = format!("backup restore {repository} --yes");
    let mut killed = spawn(&restore, &cluster_variable(&target))?;
    eventually("a part of the keys", TIMEOUT, async || {
        // The range refuses clients, so only the estimates of the stores show its keys.
        let listed = target.json("region list", 0).await?;
        let regions = listed["regions"].as_array().context("a list")?;
        ensure!(regions.iter().filter_map(|it| it["key_count"].as_u64()).sum::<u64>() >= KEY_COUNT / 2);
        ensure!(target.sheaf("status", 0).await?.output.contains("INCOMPLETE"));
        Ok(())
    })
    .await?;
    killed.kill().await?;
    ensure!(target.sheaf("check --only backup", 11).await?.output.contains("has not ended"));
    ensure!(
        target
            .sheaf(&format!("{restore} --prefix key-0001"), 5)
            .await?
            .error
            .contains("another restore is open")
    );

    fs::rename(&aside, &chunk)?;
    let resumed = spawn(&restore, &cluster_variable(&target))?;
    target.kill(target.leader().await?)?;
    let output = end(resumed, 0).await?.output;
    ensure!(output.contains("Restored 2,048 keys") && !output.contains("has written 2,048"), "{output}");
    assert_eq!(sum(&target).await?, sum(&source).await?);
    eventually("the status to forget the restore", TIMEOUT, async || {
        target.sheaf("check --only backup", 0).await.map(drop)
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_target_fails_the_backup_which_goes_on_once_there_is_room() -> Result<()> {
    let cluster = filled(1).await?;
    let script = "mount -t tmpfs -o size=3m none $1 || exit; $0 backup create $1; echo failed with $?; $0 backup list $1
                  mount -o remount,size=16m $1 && $0 backup create $1 && $0 backup verify $1";
    let (mut command, folder) = (Command::new("unshare"), tempfile::tempdir()?);
    command.args(["--map-root-user", "--mount", "sh", "-c", script]).arg(tests::binary()?).arg(folder.path());
    command.envs(cluster_variable(&cluster)).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let ended = end(command.spawn()?, 0).await?;
    let is_shown = |words: &&str| ended.output.contains(*words) || ended.error.contains(*words);
    ensure!(
        ["No space left", "failed with 1", "unfinished", "resumed", "Intact: 1 backup"].iter().all(is_shown),
        "{ended:?}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_objects_are_named_and_never_restored() -> Result<()> {
    let (source, target) = (filled(1).await?, start(1).await?);
    let repository = repository_of(&source);
    source.sheaf(&format!("backup create {repository}"), 0).await?;
    let harmed = &chunks(&repository)[..3];
    fs::remove_file(&harmed[0])?;
    fs::File::options().write(true).open(&harmed[1])?.set_len(1_000)?;
    let mut bytes = fs::read(&harmed[2])?;
    bytes[1_000] ^= 1;
    fs::write(&harmed[2], bytes)?;

    let verdict: serde_json::Value =
        serde_json::from_str(&alone(&format!("backup verify {repository} -o json"), 1).await?.output)?;
    let corruption = verdict["damage"].as_array().context("a list")?;
    assert_eq!(corruption.len(), 3);
    for ((found, path), cause) in corruption.iter().zip(harmed).zip(["missing", "truncated", "changed"]) {
        ensure!(
            path.ends_with(found["object"].as_str().context("a name")?)
                && found["cause"].to_string().contains(cause),
            "{found}"
        );
    }
    ensure!(
        target.sheaf(&format!("backup restore {repository} --yes"), 1).await?.error.contains("is corrupt")
    );
    target.sheaf("backup abandon --yes", 0).await?;

    source.sheaf(&format!("backup create {repository} --full"), 0).await?;
    alone(&format!("backup prune {repository} --keep-last 1 --yes"), 0).await?;
    alone(&format!("backup verify {repository}"), 0).await?;
    target.sheaf(&format!("backup restore {repository} --replace --yes"), 0).await?;
    assert_eq!(sum(&target).await?, sum(&source).await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_there_is_no_backup() -> Result<()> {
    let mut cluster = start(3).await?;
    cluster.whole(3).await?;
    cluster.kill(1)?;
    cluster.kill(2)?;
    let error =
        end(spawn(&format!("backup create {}", repository_of(&cluster)), &cluster_variable(&cluster))?, 10)
            .await?
            .error;
    // The survivor may not know a store that has joined a moment ago.
    ensure!(
        error.contains("1 region, such as 2") && error.contains("No answer came in time from store"),
        "{error}"
    );
    Ok(())
}
