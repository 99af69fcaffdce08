//! Transfers between accounts in every mode. The accounts must sum to zero in every snapshot, and in the end every
//! acknowledged transfer must have its receipt.

use anyhow::Result;
use surreal_client::{SPAN_COUNT, addresses, config, load, span, spanned};
use tikv_client::{CheckLevel, Transaction, TransactionClient, TransactionOptions};

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<()> {
    let client = TransactionClient::new_with_config(addresses(), config()).await?;
    calls(&client).await?;
    let write = async |turn, receipt| {
        let mut txn = begin(&client, turn).await?;
        let result = transfer(&mut txn, turn, receipt).await;
        if result.is_err() {
            // SurrealDB does this also after a commit of unknown outcome.
            txn.rollback().await?;
        }
        result
    };
    let receipts = load(write, async || audit(&client).await).await?;
    assert_eq!(begin(&client, 0).await?.batch_get(receipts.clone()).await?.count(), receipts.len());
    assert!(client.gc(client.current_timestamp().await?).await?);
    audit(&client).await
}

async fn calls(client: &TransactionClient) -> Result<()> {
    let (mut txn, mut rival) = (begin(client, 2).await?, begin(client, 2).await?);
    for at in 0..10 {
        txn.insert(spanned(at), at.to_string()).await?;
    }
    txn.commit().await?;
    assert_eq!(rival.get(spanned(1)).await?, None);
    rival.put(spanned(1), "lost").await?;
    let conflict = format!("{:?}", rival.commit().await);
    assert!(conflict.contains("WriteConflict"), "{conflict}");
    rival.rollback().await?;

    let last = begin(client, 0).await?.scan_reverse(span(), 2).await?;
    assert_eq!(Vec::from_iter(last.map(|pair| balance(pair.value()))), [9, 8]);
    client.unsafe_destroy_range(span()).await?;
    assert_eq!(begin(client, 0).await?.scan_keys(span(), 1).await?.count(), 0);
    Ok(())
}

async fn transfer(txn: &mut Transaction, turn: u32, receipt: String) -> Result<()> {
    for (at, amount) in [(turn * 37, -1), (turn * 91 + 1, 1)] {
        let key = spanned(at % SPAN_COUNT);
        let old = txn.get_for_update(key.clone()).await?.map_or(0, |value| balance(&value));
        txn.put(key, (old + amount).to_string()).await?;
    }
    txn.put(receipt, "1").await?;
    txn.commit().await?;
    Ok(())
}

async fn audit(client: &TransactionClient) -> Result<()> {
    let accounts = begin(client, 0).await?.scan(span(), SPAN_COUNT).await?;
    assert_eq!(accounts.map(|pair| balance(pair.value())).sum::<i64>(), 0);
    Ok(())
}

/// Begins a transaction in one of four modes. Mode 2 is SurrealDB's default.
async fn begin(client: &TransactionClient, mode: u32) -> Result<Transaction> {
    let options = match mode % 4 {
        0 => TransactionOptions::new_optimistic(),
        1 => TransactionOptions::new_pessimistic(),
        2 => TransactionOptions::new_optimistic().use_async_commit().try_one_pc(),
        _ => TransactionOptions::new_pessimistic().use_async_commit().try_one_pc(),
    };
    Ok(client.begin_with_options(options.drop_check(CheckLevel::None)).await?)
}

fn balance(value: &[u8]) -> i64 {
    String::from_utf8_lossy(value).parse().expect("an account holds a number")
}
