//! The transactions of the unmodified crate `tikv-client`.

use anyhow::{Result, ensure};
use tikv_client::{CheckLevel, Error, Key, KvPair, TransactionClient, TransactionOptions};

use super::divided;

fn key(text: &str) -> Key {
    text.to_owned().into()
}

fn text(pairs: impl Iterator<Item = KvPair>) -> String {
    pairs
        .map(|KvPair(key, value)| format!("{}={} ", Vec::from(key).escape_ascii(), value.escape_ascii()))
        .collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_mode_of_the_stock_client_works() -> Result<()> {
    let (cluster, _) = divided(3).await?;
    let client = TransactionClient::new(cluster.addresses()).await?;
    for base in [TransactionOptions::new_optimistic(), TransactionOptions::new_pessimistic()] {
        let base = base.drop_check(CheckLevel::None);
        for (options, last) in
            [(base.clone(), "z"), (base.clone().use_async_commit(), "z"), (base.try_one_pc(), "c")]
        {
            let (mut txn, mut rival) =
                (client.begin_with_options(options).await?, client.begin_optimistic().await?);
            assert_eq!(rival.get(key("b")).await?, None);
            for name in ["a", "b", last] {
                txn.put(key(name), name).await?;
            }
            txn.commit().await?;
            rival.put(key("b"), "lost").await?;
            let error: Error = rival.commit().await.expect_err("a conflict");
            ensure!(format!("{error:?}").contains("write conflict"), "{error:?}");
            rival.rollback().await?;

            let mut txn = client.begin_pessimistic().await?;
            assert_eq!(text(txn.scan(key("").., 10).await?), format!("a=a b=b {last}={last} "));
            assert_eq!(
                text(txn.scan_reverse(key("a")..key("f"), 1).await?),
                if last == "c" { "c=c " } else { "b=b " }
            );
            assert_eq!(txn.batch_get([key("a"), key("n"), key(last)]).await?.count(), 2);
            assert_eq!(txn.get_for_update(key("a")).await?, Some(b"a".to_vec()));
            ensure!(txn.send_heart_beat().await? > 0 && txn.insert(key("b"), "again").await.is_err());
            txn.rollback().await?;
            client.unsafe_destroy_range(key("a")..key("zz")).await?;
        }
    }
    let old = client.current_timestamp().await?;
    ensure!(client.gc(client.current_timestamp().await?).await?);
    let mut snapshot = client.snapshot(old, TransactionOptions::new_optimistic());
    tests::eventually("a refusal below the safe point", super::TIMEOUT, async || {
        ensure!(
            snapshot.scan(key("").., 1).await.is_err_and(|error| format!("{error:?}").contains("safe point"))
        );
        Ok(())
    })
    .await
}
