//! A row that placement cannot read.

use anyhow::{Result, ensure};
use client::KeyMode;
use engine::{KvBatch, KvEngine};
use engine_rocks::{Options, RocksKv};
use tests::{Verb, eventually};

use super::{TIMEOUT, api::single};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_and_check_name_a_row_that_placement_cannot_read() -> Result<()> {
    let (mut cluster, _) = single(KeyMode::Raw).await;
    cluster.kill(0)?;
    {
        let data = RocksKv::open(&cluster.data_dir(0).join("kv"), &Options::default())?;
        let mut batch = KvBatch::new();
        batch.put(&kv::keys::system_key(b"o\0\0\0\0\0\0\0\x2a"), &[b"\xff"]);
        data.write(&batch).and_then(|()| data.flush())?;
    }

    cluster.readdress(0)?;
    cluster.spawn(0)?;
    let words = "placement on store 1 cannot read its rows: the row of operation 42 is malformed";
    for verb in ["status", "check"] {
        eventually(verb, TIMEOUT, async || {
            let ended = Verb::run(&[verb, "--addr", &cluster.addresses()[0]]).await?;
            ensure!(ended.output.contains(words), "{ended:?}");
            assert_eq!(ended.code, Some(10));
            assert!(!ended.output.contains("that are down"), "{ended:?}");
            Ok(())
        })
        .await?;
    }
    Ok(())
}
