//! A row that placement cannot read.

use std::{process::Command, time::Instant};

use engine::{KvBatch, KvEngine};
use engine_rocks::{Options, RocksKv};
use proto::placement::KeysMode;

use super::host::{Host, TIMEOUT, binary};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn status_and_check_name_a_row_that_placement_cannot_read() {
    let mut host = Host::start(KeysMode::Raw).await;
    host.child.kill().expect("it runs");
    host.child.wait().expect("it ends");
    let folder = std::mem::replace(&mut host.folder, tempfile::tempdir().expect("a folder"));
    {
        let data = RocksKv::open(&folder.path().join("data/kv"), &Options::default()).expect("it opens");
        let mut batch = KvBatch::new();
        batch.put(&kv::keys::system_key(b"o\0\0\0\0\0\0\0\x2a"), &[b"\xff"]);
        data.write(&batch).and_then(|()| data.flush()).expect("the disk works");
    }

    let host = Host::spawn_in(folder, "127.0.0.1:0", &["--single"]).await;
    for verb in ["status", "check"] {
        let began = Instant::now();
        loop {
            let ended =
                Command::new(binary()).args([verb, "--addr", &host.address]).output().expect("it runs");
            let output = String::from_utf8_lossy(&ended.stdout);
            if output
                .contains("placement on store 1 cannot read its rows: the row of operation 42 is malformed")
            {
                assert_eq!(ended.status.code(), Some(10));
                assert!(!output.contains("that are down"), "{output}");
                break;
            }
            assert!(began.elapsed() < TIMEOUT, "{ended:?}");
        }
    }
}
