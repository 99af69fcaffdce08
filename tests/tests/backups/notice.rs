//! The traces of a backup: the timer, the status, the metrics, and the audit trail.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forgotten_backup_is_noticed_and_the_generated_unit_makes_one() -> Result<()> {
    let cluster = start(1).await?;
    let shows = async |is_overdue: bool| {
        eventually("the check and the metric", TIMEOUT, async || {
            cluster.sheaf("check --only backup", if is_overdue { 11 } else { 0 }).await?;
            ensure!((cluster.metrics(0, ["sheaf_backup_overdue"]).await?[0] > 0.0) == is_overdue);
            Ok(())
        })
        .await
    };
    shows(false).await?;

    let unit =
        alone("generate backup-service", 0).await?.output.replace("${REPOSITORY}", &repository_of(&cluster));
    let lines: Vec<_> = unit.lines().filter_map(|line| line.split_once("/usr/local/bin/sheaf ")).collect();
    let [(_, arm), (_, create), ("ExecStart=-", prune)] = lines[..] else { anyhow::bail!(unit) };
    let run = async |line, code| end(spawn(line, &cluster_variable(&cluster))?, code).await;
    run(arm, 0).await?;
    shows(true).await?;
    cluster.client().await?.put("key", "value").await?;
    run(create, 0).await?;
    // The next backup inherits this corruption, and so a full one follows.
    let chunk = chunks(repository_of(&cluster)).swap_remove(0);
    fs::write(&chunk, vec![0; fs::read(&chunk)?.len()])?;
    ensure!(run(create, 0).await?.error.contains("A full one follows"));
    ensure!(run(prune, 0).await?.error.contains("This keeps 2 "));
    shows(false).await?;
    // The full backup has repaired the first one.
    alone(&format!("backup verify {}", repository_of(&cluster)), 0).await?;
    let id = cluster.json("status", 0).await?["last_backup"]["id"].clone();
    alone(&format!("backup verify {} --id {}", repository_of(&cluster), id.as_str().context("an id")?), 0)
        .await?;
    cluster.sheaf("setting set backup_max_age 1s --yes", 0).await?;
    shows(true).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn check_names_corrupt_older_backups_until_they_are_repaired() -> Result<()> {
    let cluster = start(1).await?;
    let (client, repository) = (cluster.client().await?, repository_of(&cluster));
    let (create, repair) =
        (format!("backup create {repository}"), format!("backup repair {repository} --yes"));
    let check = async |code, text: &str| {
        eventually(text, TIMEOUT, async || {
            ensure!(cluster.sheaf("check --only backup", code).await?.output.contains(text));
            Ok(())
        })
        .await
    };
    for value in ["old", "new"] {
        client.put("key", value).await?;
        cluster.sheaf(&create, 0).await?;
    }
    let chunk = chunks(&repository).swap_remove(0);
    fs::write(&chunk, vec![0; fs::read(&chunk)?.len()])?;
    alone(&format!("backup verify {repository}"), 1).await?;
    ensure!(alone(&format!("backup list {repository}"), 0).await?.output.contains("damaged"));
    alone(&repair, 11).await?;
    client.put("key", "old").await?;
    ensure!(cluster.sheaf(&create, 0).await?.error.contains("1 corrupt backup"));
    check(11, "sheaf backup repair").await?;
    ensure!(alone(&repair, 0).await?.output.contains("Repaired 1 of 1"));
    cluster.sheaf(&create, 0).await?;
    check(0, "Nothing").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_operator_copies_the_keys_and_the_trail_shows_it() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, has_tls: true, ..Options::default() }).await?;
    cluster.cert("reader reader")?;
    let create = format!("backup create {}", repository_of(&cluster));
    for line in [&create, "key export"] {
        ensure!(cluster.sheaf_as("reader", line, 5).await?.error.contains("needs the role"));
    }
    cluster.sheaf(&create, 0).await?;
    cluster.sheaf(&format!("backup restore {} --yes", repository_of(&cluster)), 0).await?;
    eventually("the trail", TIMEOUT, async || {
        let trail = cluster.sheaf("events --audit -o jsonl", 0).await?.output;
        ensure!(
            ["Hold", "Pin", "backup snapshot", "is complete", "begins", "ends"]
                .iter()
                .all(|word| trail.contains(word)),
            "{trail}"
        );
        Ok(())
    })
    .await
}
