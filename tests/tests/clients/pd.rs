//! PD's own client for its HTTP API.

use anyhow::{Result, ensure};
use tests::{Cluster, Options};
use tokio::{process::Command, time::timeout};

use super::{TIMEOUT, installed};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_http_client_reads_members_stores_and_regions() -> Result<()> {
    for has_tls in [false, true] {
        let cluster = Cluster::start(Options { has_tls, ..Options::default() }).await?;
        cluster.settle(3).await?;
        cluster.split_at(&["b".to_owned(), "m/ x".to_owned()]).await?;
        cluster.whole(3).await?;
        let mut program = Command::new(installed("go-pd")?);
        if has_tls {
            cluster.cert("client app")?;
            program.env("SHEAF_CERTS", cluster.certs("app"));
        }
        let ended = timeout(TIMEOUT, program.args(cluster.addresses()).kill_on_drop(true).output()).await??;
        ensure!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
    }
    Ok(())
}
