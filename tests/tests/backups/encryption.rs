//! Key files, and the modes of new files.

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_its_key_and_its_owner_open_an_encrypted_repository() -> Result<()> {
    let cluster = start(1).await?;
    let (client, repository) = (cluster.client().await?, repository_of(&cluster));
    let [right, wrong] = ["right", "wrong"].map(|name| format!("{repository}/{name}.key"));
    fs::create_dir(&repository)?;
    for (file, code) in [(&right, 0), (&wrong, 0), (&right, 5)] {
        alone(&format!("backup keygen {file}"), code).await?;
    }
    let run = async |verb: &str, flags: &str, code| {
        end(spawn(&format!("backup {verb} {repository} {flags}"), &cluster_variable(&cluster))?, code).await
    };
    let modes = async || {
        let found = Command::new("find")
            .args([&repository, "-mindepth", "1", "-printf", "%p %T@ %m\n"])
            .output()
            .await?;
        anyhow::Ok(String::from_utf8(found.stdout)?)
    };
    client.put("key", "old").await?;
    run("create", &format!("--key-file {right}"), 0).await?;
    client.put("key", "new").await?;
    let before = modes().await?;
    ensure!(before.contains("manifest") && before.lines().all(|line| line.ends_with("00")), "{before}");

    let verbs = [
        "list",
        "show",
        "verify",
        "restore --replace --yes",
        "create",
        "prune --keep-last 1 --unfinished --yes",
    ];
    for verb in verbs {
        ensure!(run(verb, "", 5).await?.error.contains("its key is missing"));
        ensure!(run(verb, &format!("--key-file {wrong}"), 5).await?.error.contains("the key is wrong"));
    }
    assert_eq!((modes().await?, client.get("key").await?), (before, Some("new".into())));
    for verb in verbs {
        run(verb, &format!("--key-file {right}"), 0).await?;
    }
    assert_eq!(client.get("key").await?, Some("old".into()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_changes_and_comes_from_a_command() -> Result<()> {
    let cluster = start(1).await?;
    let (client, place) = (cluster.client().await?, repository_of(&cluster));
    let [old, new] = ["old", "new"].map(|name| format!("{place}-{name}.key"));
    for file in [&old, &new] {
        alone(&format!("backup keygen {file}"), 0).await?;
    }
    client.put("key", "old").await?;
    cluster.sheaf(&format!("backup create {place} --key-file {old}"), 0).await?;
    let rekey = format!("backup rekey {place} --key-file {old} --new-key-file {new} --yes");
    alone(&rekey, 0).await?;
    ensure!(alone(&rekey, 5).await?.error.contains("the key is wrong"));
    client.put("key", "new").await?;
    let [addresses] = cluster_variable(&cluster);
    for (command, code) in
        [("exit 3".to_owned(), 1), ("echo short".to_owned(), 1), (format!("/bin/cat {new}"), 0)]
    {
        let variables = [addresses.clone(), ("SHEAF_BACKUP_KEY_COMMAND", command)];
        end(spawn(&format!("backup restore {place} --replace --yes"), &variables)?, code).await?;
    }
    assert_eq!(client.get("key").await?, Some("old".into()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_continuous_backup_stops_when_its_key_is_replaced() -> Result<()> {
    let cluster = start(1).await?;
    let place = repository_of(&cluster);
    let [old, new] = ["old", "new"].map(|name| format!("{place}-{name}.key"));
    for file in [&old, &new] {
        alone(&format!("backup keygen {file}"), 0).await?;
    }
    let saver = spawn(&format!("backup follow {place} --key-file {old}"), &cluster_variable(&cluster))?;
    continuous::await_saved(&format!("{place} --key-file {old}")).await?;
    alone(&format!("backup rekey {place} --key-file {old} --new-key-file {new} --yes"), 0).await?;
    ensure!(end(saver, 5).await?.error.contains("the key is wrong"));
    cluster.client().await?.put("key", "late").await?;
    cluster.sheaf(&format!("backup follow {place} --key-file {new} --exit-after 2s"), 0).await?;
    cluster.sheaf(&format!("backup restore {place} --key-file {new} --at latest --replace --yes"), 0).await?;
    assert_eq!(cluster.client().await?.get("key").await?, Some("late".into()));
    Ok(())
}
