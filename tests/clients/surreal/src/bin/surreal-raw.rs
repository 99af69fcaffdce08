//! Raw keys. Every scan must return each key once and in order, and in the end every acknowledged write must be there.

use anyhow::Result;
use surreal_client::{SPAN_COUNT, addresses, config, load, span, spanned};
use tikv_client::{KvPair, RawClient};

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<()> {
    let client = RawClient::new_with_config(addresses(), config()).await?;
    for key in ["rs/a", ""] {
        points(&client.with_atomic_for_cas(), key).await?;
    }
    let pairs = Vec::from_iter((0..SPAN_COUNT).map(|at| KvPair::new(spanned(at), at.to_string())));
    client.batch_put(pairs.clone()).await?;
    let scan = async || {
        // A scan that stays below its limit begins again after the last region.
        assert_eq!(client.scan(span(), SPAN_COUNT).await?, pairs);
        Ok(())
    };
    let keys = load(async |_, key| Ok(client.put(key, "1").await?), scan).await?;
    for keys in keys.chunks(500) {
        assert_eq!(client.batch_get(keys.to_vec()).await?.len(), keys.len());
    }
    client.delete_range(span()).await?;
    assert_eq!(client.batch_get((0..SPAN_COUNT).map(spanned)).await?, []);
    Ok(())
}

async fn points(client: &RawClient, key: &str) -> Result<()> {
    let (key, one) = (|| key.to_owned(), || Some(b"1".to_vec()));
    client.put_with_ttl(key(), "1", 10_000).await?;
    assert_eq!(client.get(key()).await?, one());
    assert!(matches!(client.get_key_ttl_secs(key()).await?, Some(1..=10_000)));
    assert_eq!(client.compare_and_swap(key(), None, "2").await?, (one(), false));
    assert_eq!(client.compare_and_swap(key(), one(), "2").await?, (one(), true));
    client.delete(key()).await?;
    assert_eq!(client.get(key()).await?, None);
    Ok(())
}
