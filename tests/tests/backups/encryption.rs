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
