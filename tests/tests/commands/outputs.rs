//! The texts that commands print: rows, columns, filters and the next command.

use anyhow::{Context, Result, ensure};
use tests::{Cluster, Options};

use crate::{DONE, run};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_command_of_a_scan_continues_it_to_the_end_of_its_range() -> Result<()> {
    let (cluster, folder) =
        (Cluster::start(Options { stores: 1, ..Options::default() }).await?, tempfile::tempdir()?);
    cluster.client().await?.batch_put(["-a/1", "-a/it's", "-a/z", "b"].map(|key| (key, "v"))).await?;
    for (flags, wanted) in [
        ("--prefix=-a/", ["-a/1", "-a/it's", "-a/z"]),
        ("--to 62 --key-format hex", ["2d612f31", "2d612f69742773", "2d612f7a"]),
    ] {
        let (mut next, mut keys) = (Some(format!("sheaf key scan {flags} --limit 1")), Vec::new());
        while let Some(line) = next {
            let page = run(&cluster, folder.path(), &line).await?;
            ensure!(page.code == DONE && keys.len() <= wanted.len(), "{line}: {page:?}");
            let row = page.output.lines().skip_while(|line| !line.starts_with("KEY")).nth(1);
            keys.extend(row.and_then(|row| row.split(' ').next()).map(str::to_owned));
            let last = page.output.lines().last().context("an answer")?;
            next = last.strip_prefix("There may be more: ").map(str::to_owned);
        }
        assert_eq!(keys, wanted);
    }
    Ok(())
}
