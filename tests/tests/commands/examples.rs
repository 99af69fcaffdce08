//! The walk through all commands. The class of each says which rules hold for it.

use std::{collections::BTreeMap, path::Path};

use anyhow::{Context, Result, ensure};
use client::KeyMode;
use script::by_tier;
use serde_json::Value;
use tests::{Cluster, Options, eventually};

use super::{
    DONE, END_TIMEOUT, REFUSED, Running,
    classes::{self, Class},
    documents,
    help::commands,
    run,
    state::State,
};
use crate::backups::standby::await_standby;

/// Makes a cluster in which the examples make sense: five stores, of which the fifth is drained, region 2 on the first three,
/// some keys, a file from the trash, and an operation that has ended. Returns that operation's id.
async fn prepare(cluster: &Cluster, folder: &Path) -> Result<String> {
    for line in [
        "sheaf setting set balancing off --yes",
        "sheaf store drain 5 --yes",
        "sheaf key put fruit apple --yes",
    ] {
        let done = run(cluster, folder, line).await?;
        ensure!(done.code == DONE, "{line}: {done:?}");
    }
    let client = cluster.client().await?;
    client.batch_put((0..10_000).map(|number| (format!("user/{number:04}"), "x".repeat(100)))).await?;
    let mut operation_id = 0;
    for stores in [[1, 2, 4], [1, 2, 3]] {
        operation_id = cluster.move_peers(2, &stores).await?;
        cluster.ended(operation_id).await?;
    }
    let trashed = cluster.trash_file(cluster.find_store(4).await?, 2).await?;
    std::fs::copy(trashed, folder.join("trash-2-1093.sst"))?;
    Ok(operation_id.to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_command_has_help_with_examples_that_run() -> Result<()> {
    let mut cluster = Cluster::start(Options { stores: 5, ..Options::default() }).await?;
    // With five stores the placement group has more voters than other regions.
    for at in 0..5 {
        cluster.store_id(at).await?;
    }
    let folder = tempfile::tempdir()?;
    let operation_id = prepare(&cluster, folder.path()).await?;
    // The store at the first address may have any id, also the one that an example retires.
    let first = cluster.addresses().swap_remove(cluster.find_store(1).await?);
    let mut addresses = BTreeMap::from([("127.0.0.1:20160".to_owned(), first)]);
    let shared =
        Cluster::start(Options { stores: 1, keys: KeyMode::Keyspaces, ..Options::default() }).await?;
    let source = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    source.client().await?.put("old/key", "1").await?;
    addresses.insert("127.0.0.1:20168".to_owned(), source.addresses().swap_remove(0));
    let commands = commands().await?;
    for (command, class) in classes::classify(&commands)? {
        let cluster =
            if command.path.iter().any(|word| ["keyspace", "lock", "follow"].contains(&word.as_str())) {
                &shared
            } else {
                &cluster
            };
        let standby = stage(cluster, folder.path(), &command.path.join(" ")).await?;
        let (cluster, examples) = (standby.as_ref().unwrap_or(cluster), command.examples());
        ensure!(!examples.is_empty(), "{:?} has no example: {}", command.path, command.help);
        for example in examples {
            ensure!(example.starts_with(&format!("sheaf {}", command.path.join(" "))), "{example}");
            // The default address stands for a store of this cluster, and 42 for its operation.
            let line = documents::localized(example, &mut addresses)?;
            let line = line.replace(" 42", &format!(" {operation_id}"));
            // A report for a comparison needs some seconds.
            let is_whole = class != Class::Measures || by_tier(line.contains("--report"), true);
            let line = if is_whole { line } else { documents::shortened(&line) };
            println!("{line}");
            check(cluster, folder.path(), class, &line).await.with_context(|| line.clone())?;
        }
    }
    documents::run_all(&mut cluster, &documents::GUIDES).await
}

/// Makes what the example of a command needs besides those before it. Returns its cluster, if it has its own.
async fn stage(cluster: &Cluster, folder: &Path, command: &str) -> Result<Option<Cluster>> {
    if command == "backup rekey" {
        for line in ["sheaf backup keygen new.key", "sheaf backup create safe --key-file backup.key"] {
            ensure!(run(cluster, folder, line).await?.code == DONE, "{line}");
        }
    } else if command == "backup promote" {
        let standby =
            Cluster::start(Options { stores: 1, keys: KeyMode::Keyspaces, ..Options::default() }).await?;
        let _follower =
            Running::start(&standby, &format!("backup restore {}/vault --follow --yes", folder.display()))?;
        await_standby(&standby, jiff::Timestamp::UNIX_EPOCH).await?;
        return Ok(Some(standby));
    }
    Ok(None)
}

/// Runs an example by the rules of its class.
async fn check(cluster: &Cluster, folder: &Path, class: Class, line: &str) -> Result<()> {
    let line = &if class == Class::Measures { format!("{line} --allow-debug") } else { line.to_owned() };
    match class {
        Class::Changes | Class::Creates | Class::Measures => {
            check_consent(cluster, folder, class, line).await?
        }
        Class::Reads | Class::Waits | Class::Serves | Class::Generates => {}
    }
    let done = run(cluster, folder, line).await?;
    ensure!(done.code == DONE, "{done:?}");
    match class {
        Class::Reads => {
            check_json(cluster, folder, line).await?;
            let rows = run(cluster, folder, &format!("{line} -o jsonl")).await?;
            ensure!(rows.code == DONE && rows.output.lines().all(has_schema), "{rows:?}");
            let wide = run(cluster, folder, &format!("{line} -o wide --no-header")).await?;
            ensure!(wide.code == DONE, "{wide:?}");
        }
        Class::Measures => check_json(cluster, folder, line).await?,
        Class::Generates => ensure!(!done.output.trim().is_empty(), "it prints no file"),
        Class::Changes | Class::Creates | Class::Waits | Class::Serves => {}
    }
    Ok(())
}

async fn check_json(cluster: &Cluster, folder: &Path, line: &str) -> Result<()> {
    let json = run(cluster, folder, &format!("{line} --output json")).await?;
    ensure!(has_schema(&json.output), "{json:?}");
    Ok(())
}

fn has_schema(json: &str) -> bool {
    let answer = serde_json::from_str::<Value>(json).unwrap_or_default();
    answer["schema"].as_str().is_some_and(|schema| schema.starts_with("sheaf."))
}

/// Tries a change without consent, and as a dry run. Neither may change anything.
async fn check_consent(cluster: &Cluster, folder: &Path, class: Class, line: &str) -> Result<()> {
    let bare = line.split_once(" --yes").map_or(line, |(bare, _)| bare);
    let before = State::read(cluster, folder).await?;
    if class == Class::Changes {
        let refused = run(cluster, folder, bare).await?;
        ensure!(refused.code == REFUSED && refused.error.contains("--yes"), "without --yes: {refused:?}");
    }
    let shown = run(cluster, folder, &format!("{bare} --dry-run")).await?;
    ensure!(shown.code == DONE && shown.output.contains("Nothing was done"), "as a dry run: {shown:?}");
    let after = State::read(cluster, folder).await?;
    ensure!(after.is_still(&before), "something has changed:\n{before:?}\n{after:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exit_codes_tell_failures_apart() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.whole(3).await?;
    let folder = tempfile::tempdir()?;
    let nobody = tests::free_address()?;
    for (line, code) in [
        (format!("sheaf status --addr {nobody},{}", cluster.addresses()[0]), 0),
        ("sheaf region list --problem none".to_owned(), 2),
        ("sheaf setting set balancing perhaps --yes".to_owned(), 2),
        (format!("sheaf status --addr {nobody}"), 3),
        ("sheaf store list --sort colour".to_owned(), 2),
        ("sheaf setting set balancing on --expect off --yes".to_owned(), 5),
        ("sheaf store list --sort store -o json".to_owned(), 2),
        ("sheaf bench put --keys 1M --key-len 1 --allow-debug".to_owned(), 2),
        ("sheaf store forget 1 --dry-run".to_owned(), 5),
        ("sheaf store show 99".to_owned(), 4),
        ("sheaf region show 99".to_owned(), 4),
        ("sheaf op show 99".to_owned(), 4),
        ("sheaf key get nothing".to_owned(), 4),
        ("sheaf store forget 1 --yes".to_owned(), 5),
        ("sheaf region move 2 --from 1 --to 2 --yes".to_owned(), 5),
        // With three stores and three replicas wanted, no store can be emptied.
        ("sheaf store drain 3 --yes --timeout 2s".to_owned(), 7),
        ("sheaf store drain 3 --undo --yes".to_owned(), 0),
    ] {
        let ended = run(&cluster, folder.path(), &line).await?;
        ensure!(ended.code == Some(code), "{line} should end with {code}: {ended:?}");
    }
    cluster.kill(1)?;
    cluster.kill(2)?;
    eventually("the loss to be noticed", END_TIMEOUT, async || {
        let status = run(&cluster, folder.path(), "sheaf status").await?;
        ensure!(status.code == Some(10) && status.output.starts_with("UNAVAILABLE"), "{status:?}");
        let regions = run(&cluster, folder.path(), "sheaf region list --problem no-majority").await?;
        ensure!(regions.code == DONE && regions.output.starts_with("1 region,"), "{regions:?}");
        ensure!(cluster.json("status", 10).await?["problems"][0]["regions"] == 1);
        Ok(())
    })
    .await
}
