//! The commands at the last of three stores.

use std::{fs, path::Path};

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use proto::admin::{PlanRequest, recovery_client::RecoveryClient};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tests::{Cluster, Fsync, Options, Verb, eventually};

use super::{DONE, END_TIMEOUT, help::commands, operations::begin, run};

/// Kills two stores, and waits until the first one would plan a recovery.
async fn lose_majority(cluster: &mut Cluster, folder: &Path) -> Result<()> {
    cluster.kill(1)?;
    cluster.kill(2)?;
    eventually("ten seconds of silence", END_TIMEOUT, async || {
        let planned = run(cluster, folder, "sheaf recover plan --out plan.json").await?;
        ensure!(planned.code == DONE, "{planned:?}");
        Ok(())
    })
    .await
}

/// Returns true if a reading command has said all that it can without a majority.
fn has_answered(noun: &str, ended: &Verb) -> bool {
    let has_answer = matches!(ended.code, Some(0 | 6 | 10)) && !ended.output.is_empty();
    match noun {
        "key" => ended.code == Some(10) && ended.error.contains("sheaf status"),
        "events" | "lock" => has_answer && ended.output.contains("are missing"),
        // An example asks for one store, which may be the live one.
        "history" => has_answer && ended.output.contains("are missing") == (ended.code != DONE),
        // They read files, or ask the live stores themselves, so their answers have no age.
        "cert" | "recover" | "explain" | "version" => has_answer,
        _ => has_answer && ended.output.contains("last reached placement at"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_reading_command_answers_without_a_majority_and_names_the_age() -> Result<()> {
    let (mut cluster, folder) = (Cluster::start(Options::default()).await?, tempfile::tempdir()?);
    cluster.whole(3).await?;
    run(&cluster, folder.path(), "sheaf cert ca").await?;
    let drain = begin(&cluster, "store drain 3").await?;
    cluster.sheaf("setting set replace_after 2h --yes", 0).await?;
    eventually("the first store to hear both changes", END_TIMEOUT, async || {
        ensure!(cluster.json("setting get replace_after", 0).await?["value"] == "2h");
        Ok(())
    })
    .await?;
    lose_majority(&mut cluster, folder.path()).await?;

    // `bench compare` and `bench report` need reports of runs, `backup list` and its like a repository, and no cluster.
    let mut reading = commands().await?;
    reading
        .retain(|command| command.has_flag("--watch") && !["bench", "backup"].contains(&&*command.path[0]));
    ensure!(reading.len() > 20, "the help is not read any more");
    let source = Cluster::start(Options { stores: 1, ..Options::default() }).await?;
    // The verbs of one noun go in order, because one may read the file of another.
    let nouns = reading.chunk_by(|one, other| one.path[0] == other.path[0]).map(async |verbs| {
        for example in verbs.iter().flat_map(|verb| verb.examples()) {
            let line = example.replace("127.0.0.1:20160", &cluster.addresses()[0]);
            let line = line.replace("127.0.0.1:20168", &source.addresses()[0]);
            let ended = run(&cluster, folder.path(), &line).await?;
            ensure!(has_answered(&verbs[0].path[0], &ended), "{line}: {ended:?}");
        }
        Ok(())
    });
    try_join_all(nouns).await?;
    let listed = cluster.json("op list", 6).await?;
    assert!(listed["operations"][0]["id"] == drain && listed["placement_heard_at"].is_string(), "{listed}");

    cluster.kill(0)?;
    cluster.spawn(0)?;
    eventually("an answer from the disk", END_TIMEOUT, async || {
        let output = cluster.sheaf("setting get replace_after", 0).await?.output;
        ensure!(output.starts_with("2h") && output.contains("from its disk"), "{output}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_recovery_shows_its_stage_and_resumes_after_ctrl_c() -> Result<()> {
    let mut cluster = Cluster::start(Options { has_power_supply: true, ..Options::default() }).await?;
    cluster.whole(3).await?;
    let folder = tempfile::tempdir()?;
    lose_majority(&mut cluster, folder.path()).await?;
    // After the first step, which is the fence, a hanging disk holds up the elections.
    let mut recovery = RecoveryClient::new(cluster.channel(0).await?);
    let plan = recovery.plan(PlanRequest::default()).await?.into_inner();
    assert_eq!(recovery.advance(plan).await?.into_inner().left_count, 2);
    cluster.set_fsync(0, Fsync::Hangs).await?;

    let (mut command, errors) = (Verb::command()?, folder.path().join("errors"));
    command.args(["recover", "apply", "plan.json", "--yes", "--addr", &cluster.addresses()[0]]);
    let mut child = command.current_dir(&folder).stderr(fs::File::create(&errors)?).spawn()?;
    eventually("its progress", END_TIMEOUT, async || {
        let text = fs::read_to_string(&errors)?;
        ensure!(text.contains("0 %  the placement group has no leader yet"), "{text}");
        Ok(())
    })
    .await?;
    kill_process(
        Pid::from_raw(child.id().context("it runs")?.try_into()?).context("a process id")?,
        Signal::INT,
    )?;
    assert_eq!(child.wait().await?.code(), Some(130));

    cluster.set_fsync(0, Fsync::GoesOn).await?;
    let text = fs::read_to_string(&errors)?;
    let (_, next) = text.trim().split_once("To resume it: ").context("the next command")?;
    let resumed = run(&cluster, folder.path(), &format!("{next} --yes")).await?;
    ensure!(resumed.code == DONE, "{resumed:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_does_not_know_all_regions_shows_its_own() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    cluster.settle(3).await?;
    cluster.split_at(&["m".to_owned()]).await?;
    let last = cluster.add_store()?;
    let id = cluster.store_id(last).await?;
    cluster.ended(cluster.move_peers(2, &[1, 2, id]).await?).await?;
    // The restart empties its memory of the other region.
    (0..=last).try_for_each(|at| cluster.kill(at))?;
    cluster.spawn(last)?;
    eventually("its answer", END_TIMEOUT, async || {
        let output = cluster.sheaf("status", 10).await?.output;
        ensure!(output.contains("only the regions of which it has a replica"), "{output}");
        Ok(())
    })
    .await?;
    assert!(cluster.sheaf("region list", 6).await?.output.starts_with("1 region,"));
    let page = cluster.get(last, "/console/overview").await?;
    let page: Value = serde_json::from_str(&page)?;
    assert_eq!(page["regions"][0]["id"], 2, "the console's map");
    cluster.sheaf("op list", 6).await.map(drop)
}
