//! The manual's tour, and its calls with grpcurl, in a folder without the source tree.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use tests::{Cluster, Options, eventually};

use super::{TIMEOUT, block, shell};
use crate::commands::{
    documents::{Started, localized, root, shortened},
    samples::Page,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_tour_runs_measures_splits_and_moves() -> Result<()> {
    let (mut page, folder) = (Page::read(root().join("docs/manual/tour.md"))?, tempfile::tempdir()?);
    let (mut started, mut addresses, mut join, mut exports) =
        (Started::default(), BTreeMap::new(), String::new(), String::new());
    for step in page.steps() {
        let line = localized(&shortened(&step.line), &mut addresses)?
            .replace("/tmp/", "")
            .replace("$JOIN", &join)
            .replace("bench put", "bench put --allow-debug");
        if let Some(value) = line.strip_prefix("JOIN=") {
            value.clone_into(&mut join);
        } else if line.starts_with("export ") {
            exports = line;
        } else if let Some(arguments) = line.strip_prefix("sheaf start ") {
            started.start(folder.path(), arguments)?;
        } else {
            // A reader is slower than a store's start, or a transfer that follows a split.
            eventually(&line, TIMEOUT, async || {
                page.check(&step, &shell(folder.path(), &format!("{exports}\n{line}"))?)
            })
            .await?;
        }
    }
    eventually("the last move", TIMEOUT, async || {
        let rows = shell(
            folder.path(),
            &format!("{exports}\nsheaf region pins --no-header --columns from,pin,stores"),
        )?;
        let wanted = r#""" replicas 1,2,4 "" leader 4 "a" split "a" replicas 2,3,4 "a" leader 4 "b" split"#;
        ensure!(rows.split_whitespace().filter(|word| *word != "-").eq(wanted.split(' ')), "{rows}");
        Ok(())
    })
    .await?;
    let ended = shell(folder.path(), &format!("{exports}\nsheaf op list --ended"))?;
    ensure!(ended.matches("split region 2").count() >= 2, "{ended}");
    page.finish(&addresses)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpcurl_works_with_the_certificate_of_an_operator() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, has_tls: true, ..Options::default() }).await?;
    let calls = |page, heading| {
        let lines = block(page, heading)?.replace("127.0.0.1:20161", &cluster.addresses()[0]);
        anyhow::Ok(lines.replace("-plaintext", "-cacert ca.crt -cert tls.crt -key tls.key"))
    };
    let lines = calls("tour.md", "Split and move by RPC")?;
    let list_and_split: Vec<_> = lines.lines().take(2).collect();
    shell(&cluster.certs("operator"), &list_and_split.join("\n"))?;
    assert_eq!(cluster.regions().await?.len(), 2);

    cluster.sheaf("feed create users --prefix user/ --yes", 0).await?;
    let watch = calls("watch.md", "From a program")?;
    shell(&cluster.certs("operator"), &format!("grep -m 2 resolved < <({watch})"))?;
    Ok(())
}
