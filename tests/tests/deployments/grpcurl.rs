//! The manual's calls with grpcurl, in a folder without the source tree.

use anyhow::{Result, ensure};
use tests::{Cluster, Options, eventually};

use super::{TIMEOUT, block, shell};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpcurl_lists_the_methods_and_splits_and_moves_a_region() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 4, ..Options::default() }).await?;
    cluster.settle(3).await?;
    cluster.ended(cluster.move_peers(2, &[1, 2, 3]).await?).await?;
    let lines =
        block("operate.md", "Without the command line")?.replace("127.0.0.1:20161", &cluster.addresses()[0]);
    let printed = shell(tempfile::tempdir()?.path(), &lines)?;
    ensure!(
        printed.contains("sheaf.admin.v1.Admin.MergeRegions") && printed.contains("operationId"),
        "{printed}"
    );
    eventually("the split and the move", TIMEOUT, async || {
        let rows = cluster.sheaf("region list --no-header --columns from,stores", 0).await?.output;
        ensure!(rows.split_whitespace().eq([r#""""#, "1,2,4", r#""m""#, "1,2,3"]), "{rows}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grpcurl_works_with_the_certificate_of_an_operator() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, has_tls: true, ..Options::default() }).await?;
    let lines =
        block("operate.md", "Without the command line")?.replace("127.0.0.1:20161", &cluster.addresses()[0]);
    let lines = lines.replace("-plaintext", "-cacert ca.crt -cert tls.crt -key tls.key");
    let list_and_split: Vec<_> = lines.lines().take(2).collect();
    shell(&cluster.certs("operator"), &list_and_split.join("\n"))?;
    assert_eq!(cluster.regions().await?.len(), 2);
    Ok(())
}
