//! Calls every method of `Transaction` and `Loader`.

use std::time::Duration;

use client::{
    Bytes, Client, CommitMode, KeyError, KeyMode, KeyRange, Loader, Options, Pair, Timestamp, Transaction,
    TxnError, TxnOptions, TxnResult, Write, core::Reply,
};

pub async fn transact(client: &Client) -> TxnResult<Timestamp> {
    let [commit_mode, ..] = [CommitMode::TwoPhase, CommitMode::Async, CommitMode::OnePhase];
    let (timeout, commit_window) = (Duration::from_secs(9), Duration::from_secs(1));
    let options = TxnOptions { commit_mode, timeout, commit_window, ..TxnOptions::default() };
    let options =
        TxnOptions { start_ts: None::<Timestamp>, keyspace: None::<u32>, awaits_cleanup: true, ..options };
    let value: Option<Bytes> = client.transact(options, async |txn| txn.get("a").await).await?;

    let mut txn: Transaction = client.begin_transaction(options).await?;
    let _: (Timestamp, bool, Option<Bytes>) =
        (txn.start_ts(), txn.has_conflict(), txn.get_for_update("a").await?);
    let _: [crate::Pairs; 3] = [
        txn.batch_get(["a"]).await?,
        txn.scan(KeyRange::ALL, 9_u32).await?,
        txn.scan_reverse(KeyRange::ALL, 9_u32).await?,
    ];
    let _: Vec<Bytes> = txn.scan_keys(KeyRange::ALL, 9_u32).await?;
    txn.put("a", "1");
    txn.insert("b", "2");
    txn.delete("c");
    txn.set("d", value);
    let _: [fn(KeyError) -> TxnError; 2] = [TxnError::Conflict, TxnError::Refused];
    let _: fn(client::Error) -> TxnError = TxnError::Request;
    let _: fn(&TxnError) -> bool = TxnError::is_undetermined;
    txn.commit().await
}

pub async fn load(client: &Client) -> client::Result<Timestamp> {
    let (key_mode, range): (KeyMode, _) = (client.key_mode(), || KeyRange::new("x", "y"));
    let loader: Loader = Loader::connect(client.endpoints(), Options::default(), key_mode).await?;
    let _: [Write; 2] = [loader.put(Vec::<Pair>::new()), loader.delete(range())];
    let _: Reply = loader.put_versions(Vec::<Pair>::new()).await?;
    let (): () = loader.destroy(range()).await?;
    let _: usize = loader.end_transaction(range(), loader.timestamp().await?).await?;
    let owned: Loader = Loader::connect_as(client.endpoints(), Options::default(), key_mode, 0_u64).await?;
    let _: types::ClusterId = owned.cluster_id();
    loader.settle(range()).await
}
