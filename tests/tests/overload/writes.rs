//! More bytes of writes at once than the stores have memory.

use std::time::Duration;

use anyhow::Result;
use proto::kvrpcpb::RawPutRequest;

use super::{
    answers::context_of,
    flood::{FLOOD_TIME, Flood, Store},
    watch::small_stores,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sixty_four_clients_with_the_largest_values_hold_up_no_other_client() -> Result<()> {
    // The limit of 6 MiB includes the key.
    put(Flood { client_count: 64, requests_at_once: 1, time: FLOOD_TIME, slack_bytes: 0 }, (6 << 20) - 1_024)
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_large_puts_at_once_hold_up_no_other_client() -> Result<()> {
    // The allocator keeps freed memory for a second, so this peak also depends on the speed of the machine.
    let slack_bytes = 128 << 20;
    put(Flood { client_count: 10, requests_at_once: 1_000, time: Duration::ZERO, slack_bytes }, 64 << 10)
        .await
}

/// Overwrites one key, so that the flood stays in the region of the other client.
async fn put(flood: Flood, value_bytes: usize) -> Result<()> {
    let cluster = small_stores(3).await?;
    let context = context_of(&cluster, "large").await?;
    let value = vec![7; value_bytes].into();
    let request = RawPutRequest { context, key: "large".into(), value, ..RawPutRequest::default() };
    let put = async |mut store: Store| {
        let answer = store.raw_put(request.clone()).await?.into_inner();
        assert_eq!(answer.error, "");
        Ok(answer.region_error)
    };
    flood.run(&cluster, put).await
}
