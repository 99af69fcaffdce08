//! A client that deletes ranges all the time, as SurrealDB does for each deleted record.

use std::time::Duration;

use anyhow::{Result, ensure};
use client::KeyMode;
use proto::{
    kvrpcpb::{DeleteRangeRequest, UnsafeDestroyRangeRequest},
    tikvpb::tikv_client::TikvClient,
};
use tests::{Cluster, Options, eventually};

use super::answers::context_of;

/// More lines than the listing shows of one file.
const CALL_COUNT: usize = 2_200;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleted_ranges_are_recorded_and_displace_no_other_line() -> Result<()> {
    let cluster = Cluster::start(Options { stores: 1, keys: KeyMode::Txn, ..Options::default() }).await?;
    cluster.sheaf("setting set version_life 2h --yes", 0).await?;
    let mut store = TikvClient::new(cluster.channel(0).await?);
    let context = context_of(&cluster, "early").await?;
    store
        .kv_delete_range(DeleteRangeRequest { context, start_key: "early".into(), ..Default::default() })
        .await?;
    for at in 1..=CALL_COUNT {
        // Equal bounds spare the test an fsync for each call.
        let key = bytes::Bytes::from(format!("record-{at}"));
        let request = UnsafeDestroyRangeRequest { context: None, start_key: key.clone(), end_key: key };
        store.unsafe_destroy_range(request).await?;
    }
    let mut trail = String::new();
    eventually("the last call in the trail", Duration::from_secs(60), async || {
        trail = cluster.sheaf("events --audit", 0).await?.output;
        ensure!(trail.contains(&format!("record-{CALL_COUNT}")));
        Ok(())
    })
    .await?;
    for words in ["version_life", r#"keys from "early" to """#] {
        ensure!(trail.contains(words), "the trail lacks {words}");
    }
    let warning_count = cluster.log(0).matches("destroys a range").count();
    ensure!((1..100).contains(&warning_count), "{warning_count} warnings");
    Ok(())
}
