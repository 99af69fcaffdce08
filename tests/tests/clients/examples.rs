//! The programs of docs/manual/clients.md, which scripts/examples.sh has taken from the page.

use anyhow::{Result, ensure};
use tests::{Cluster, Options};
use tokio::{process::Command, time::timeout};

use super::{TIMEOUT, installed};

/// Runs a program on a cluster without TLS and on one with it. It must write its apple and print `line`, if there is one.
async fn run(names: &[&str], line: Option<&str>) -> Result<()> {
    let words =
        names.iter().map(|name| installed(&format!("examples/{name}"))).collect::<Result<Vec<_>>>()?;
    for has_tls in [false, true] {
        let cluster = Cluster::start(Options { has_tls, ..Options::default() }).await?;
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]).args(cluster.addresses()).env_remove("SHEAF_CERTS").kill_on_drop(true);
        if has_tls {
            cluster.cert("client app")?;
            command.env("SHEAF_CERTS", cluster.certs("app"));
        }
        let ended = timeout(TIMEOUT, command.output()).await??;
        let output = String::from_utf8_lossy(&ended.stdout);
        ensure!(ended.status.success(), "{ended:?}");
        ensure!(line.is_none_or(|line| output.lines().any(|printed| printed == line)), "{output}");
        ensure!(cluster.client().await?.get("fruit/apple").await? == Some("red".into()));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rust_built_outside_the_checkout() -> Result<()> {
    run(&["example-rust"], None).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn go() -> Result<()> {
    run(&["example-go"], Some("fruit/apple is red")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python() -> Result<()> {
    run(&["python/bin/python", "example.py"], Some("fruit/apple is red")).await
}
