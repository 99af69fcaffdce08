//! Real stores that are killed and paused under load. No acknowledged write may be lost, and no read may be wrong.

use std::time::Duration;

use anyhow::Result;
use client::{ReadFrom, SessionOptions};
use rustix::process::Signal;
use tests::{Cluster, Load, Options};

const KEYS: u64 = 12;
const CLIENTS: u64 = 8;

/// Only a write at the moment of the fault may be undetermined.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_fails_while_the_leaders_store_is_killed_paused_or_cut_off() -> Result<()> {
    let mut cluster = Cluster::start(Options { has_wires: true, ..Options::default() }).await?;
    cluster.whole(3).await?;
    let load = Load::start(cluster.client().await?, CLIENTS, KEYS);
    type SetFault = fn(&mut Cluster, usize, bool) -> Result<()>;
    let faults: [SetFault; 3] = [
        |cluster, at, is_on| if is_on { cluster.kill(at) } else { cluster.spawn(at) },
        |cluster, at, is_on| cluster.signal(at, if is_on { Signal::STOP } else { Signal::CONT }),
        |cluster, at, is_on| cluster.set_cut_off(at, is_on),
    ];
    for set_fault in faults {
        load.run_for(300).await?;
        let leader = cluster.leader().await?;
        for is_on in [true, false] {
            set_fault(&mut cluster, leader, is_on)?;
            load.run_for(500).await?;
        }
        cluster.whole(3).await?;
    }
    let tally = load.finish().await?;
    assert_eq!(tally.failed, 0, "{tally:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killing_every_store_loses_nothing() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    let load = Load::start(cluster.client().await?, CLIENTS, KEYS);
    for _ in 0..2 {
        load.run_for(1_000).await?;
        (0..3).try_for_each(|at| cluster.kill(at))?;
        (0..3).try_for_each(|at| cluster.spawn(at))?;
        load.run_for(500).await?;
    }
    println!("{:?}", load.finish().await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_store_answers_reads_of_sessions() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    cluster.wait_for_voters(3).await?;
    let client = cluster.client().await?;
    let session = client.session(SessionOptions { read_from: ReadFrom::Any, ..SessionOptions::default() });
    for number in 0..500 {
        let value = number.to_string();
        session.put("key", value.clone()).await?;
        assert_eq!(session.get("key").await?.as_deref(), Some(value.as_bytes()), "it reads its own write");
    }

    let endpoints = cluster.addresses().join(",");
    let load = ["--keys", "1k", "--warmup", "1s", "--duration", "2s", "--quiet", "--output", "json"];
    let arguments = ["bench", "get", "--addr", &endpoints, "--replicas", "any", "--allow-debug"];
    let output = Cluster::run(&[&arguments[..], &load[..]].concat())?;
    let report: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    let count = |address: &String| report["servers"]["stores"][address]["session_reads"].as_f64();
    let counts: Vec<f64> = cluster.addresses().iter().filter_map(count).collect();
    println!("{counts:?}");
    let total: f64 = counts.iter().sum();
    assert!(counts.len() == 3 && total > 0.0, "{counts:?}");
    assert!(counts.iter().all(|count| *count > total / 5.0), "each store answers its share: {counts:?}");
    Ok(())
}

/// Each store gets the usual limit of a shell.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_stores_run_with_1024_open_files_each() -> Result<()> {
    let launcher = ["sh", "-c", "ulimit -n 1024 && exec \"$@\"", "sh"].map(str::to_owned).to_vec();
    let mut cluster = Cluster::start(Options { launcher, ..Options::default() }).await?;
    let mut clients = Vec::new();
    for _ in 0..50 {
        clients.push(cluster.client().await?);
    }
    let load = Load::start(cluster.client().await?, CLIENTS, KEYS);
    load.run_for(1_000).await?;
    for (at, client) in clients.iter().enumerate() {
        client.put(format!("client-{at}"), "1").await?;
    }
    let leader = cluster.leader().await?;
    cluster.kill(leader)?;
    cluster.spawn(leader)?;
    load.run_for(1_000).await?;
    println!("{:?}", load.finish().await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_may_open_too_few_files_says_what_to_raise() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let output = tokio::process::Command::new("sh")
        .args(["-c", "ulimit -n 100 && exec \"$@\"", "sh"])
        .arg(tests::binary()?)
        .args(["start", "--single", "--addr", &tests::free_address()?, "--data-dir"])
        .arg(folder.path().join("data"))
        .kill_on_drop(true)
        .output();
    let output = tokio::time::timeout(Duration::from_secs(60), output).await??;
    let error = String::from_utf8(output.stderr)?;
    assert_eq!(output.status.code(), Some(5), "{error}");
    for words in ["100 open files", "ulimit -n", "open_files_max"] {
        assert!(error.contains(words), "{words} is missing in {error}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_store_that_is_asked_to_stop_hands_over_and_exits_cleanly() -> Result<()> {
    let mut cluster = Cluster::start(Options::default()).await?;
    let load = Load::start(cluster.client().await?, CLIENTS, KEYS);
    load.run_for(500).await?;
    let leader = cluster.leader().await?;
    cluster.signal(leader, Signal::TERM)?;
    let status = cluster.wait(leader)?;
    assert_eq!(status.code(), Some(0));
    load.run_for(500).await?;
    let tally = load.finish().await?;
    assert_eq!(tally.failed, 0, "{tally:?}");
    Ok(())
}
