//! The regions that a client with prefixes sees.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use client::{KeyMode, KeyRange};
use futures::stream;
use prost::Message;
use proto::{
    kvrpcpb::{self, RawGetRequest, RawPutRequest},
    metapb, pdpb,
    tikvpb::{BatchCommandsRequest, batch_commands_request as batch},
};
use tests::{Cluster, Options, eventually, streamed};

use super::{TIMEOUT, channel};

/// The bounds of the regions. The foreign ones are whole keys, as an operator, a restore or an earlier release may choose them.
const BOUNDS: [&str; 6] =
    ["bank/secret", "login/secret", "shop/m", "tax/secret", "user/secret", "zoo/secret"];

/// Starts a store with a key at each bound, and makes the certificate `shop`.
async fn start(keys: KeyMode) -> Result<Cluster> {
    let cluster = Cluster::start(Options { stores: 1, keys, has_tls: true, ..Options::default() }).await?;
    cluster.cert("client shop --prefix shop/")?;
    cluster.sheaf("setting set balancing off --yes", 0).await?;
    let client = cluster.client().await?;
    client.batch_put(BOUNDS.into_iter().chain(["shop/a"]).map(|key| (key, "1"))).await?;
    client.split(BOUNDS).await?;
    eventually("the regions", TIMEOUT, async || {
        ensure!(client.regions(KeyRange::ALL).await?.len() == BOUNDS.len() + 1);
        Ok(())
    })
    .await?;
    Ok(cluster)
}

/// Returns calls whose answers have the bounds of a region, or of all.
fn questions(region: &metapb::Region) -> Vec<(&'static str, Vec<u8>)> {
    let key = region.start_key.clone();
    let by_key = pdpb::GetRegionRequest { region_key: key.clone(), ..Default::default() }.encode_to_vec();
    let by_id = pdpb::GetRegionByIdRequest { region_id: region.id, ..Default::default() };
    let scan =
        pdpb::BatchScanRegionsRequest { ranges: vec![pdpb::KeyRange::default()], ..Default::default() };
    let (keys, prev_keys) = (vec![key.clone()], vec![key]);
    let query = pdpb::QueryRegionRequest { ids: vec![region.id], keys, prev_keys, ..Default::default() };
    let mut questions = vec![
        ("/pdpb.PD/GetRegion", by_key.clone()),
        ("/pdpb.PD/GetPrevRegion", by_key),
        ("/pdpb.PD/GetRegionByID", by_id.encode_to_vec()),
        ("/pdpb.PD/ScanRegions", Vec::new()),
        ("/pdpb.PD/BatchScanRegions", scan.encode_to_vec()),
        ("/pdpb.PD/QueryRegion", query.encode_to_vec()),
    ];
    // The first epoch is outdated. With the present one, the key is outside the region, or the request succeeds.
    for region_epoch in [Some(metapb::RegionEpoch { conf_ver: 1, version: 1 }), region.region_epoch] {
        let context = Some(kvrpcpb::Context { region_id: region.id, region_epoch, ..Default::default() });
        let get = RawGetRequest { context: context.clone(), key: "shop/a".into(), ..Default::default() };
        let put = RawPutRequest { context, key: "shop/a".into(), value: "1".into(), ..Default::default() };
        questions.push(("/tikvpb.Tikv/RawGet", get.encode_to_vec()));
        questions.push(("/tikvpb.Tikv/RawPut", put.encode_to_vec()));
        for cmd in [batch::request::Cmd::RawGet(get), batch::request::Cmd::RawPut(put)] {
            let requests = vec![batch::Request { cmd: Some(cmd) }];
            let message = BatchCommandsRequest { requests, request_ids: vec![1], ..Default::default() };
            questions.push(("/tikvpb.Tikv/BatchCommands", message.encode_to_vec()));
        }
    }
    questions
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_answer_shows_a_limited_client_a_foreign_bound() -> Result<()> {
    let cluster = start(KeyMode::Raw).await?;
    let regions = cluster.client().await?.regions(KeyRange::ALL).await?;
    let mut leaks = std::collections::BTreeSet::new();
    for name in ["operator", "shop"] {
        let channel = channel(&cluster, name, 0)?;
        for region in regions.iter().map(|(region, _)| metapb::Region::from(region.clone())) {
            for (place, (method, question)) in questions(&region).into_iter().enumerate() {
                let mut answers = streamed(&channel, method, stream::iter([Bytes::from(question)])).await?;
                let answer = answers.message().await?.context("an answer")?;
                leaks.extend(
                    String::from_utf8_lossy(&answer)
                        .contains("secret")
                        .then(|| (name, format!("{method} {place}"))),
                );
            }
            let (by_id, by_key) = (format!("region/id/{}", region.id), "region/key/login");
            for (place, path) in
                ["regions", "regions/key", "regions/store/1", &by_id, by_key].iter().enumerate()
            {
                let page = cluster.get_as(name, 0, &format!("/pd/api/v1/{path}")).await?;
                leaks.extend(page.body.contains("736563726574").then(|| (name, format!("page {place}"))));
            }
        }
    }
    // Each of the 14 calls and 5 pages shows the bounds to a caller without prefixes.
    ensure!(leaks.len() == 19 && leaks.iter().all(|(name, _)| *name == "operator"), "{leaks:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_limited_client_has_a_region_for_every_key_and_misses_no_key_that_it_is_granted_later() -> Result<()>
{
    for keys in [KeyMode::Raw, KeyMode::Txn] {
        let cluster = start(keys).await?;
        let shop = cluster.client_as("shop").await?;
        let ranges: Vec<_> = shop.regions(KeyRange::ALL).await?.into_iter().map(|(it, _)| it.range).collect();
        assert_eq!(
            ranges,
            [KeyRange::new("", "shop/m"), KeyRange::new("shop/m", "shop0"), KeyRange::new("shop0", "")]
        );
        let own = if keys == KeyMode::Raw { KeyRange::with_prefix(b"shop/") } else { KeyRange::ALL };
        assert_eq!(shop.scan_keys(own.clone(), 9).await?, ["shop/a", "shop/m"]);
        let reversed = shop.scan_reverse(own, 9).await?;
        assert_eq!(Vec::from_iter(reversed.into_iter().map(|(key, _)| key)), ["shop/m", "shop/a"]);

        // The client takes the region of `shop/a` for that of `bank/` too.
        cluster.sheaf("role grant shop client --prefix shop/ --prefix bank/ --yes", 0).await?;
        eventually("the grant", TIMEOUT, async || {
            cluster.sheaf_as("shop", "key get bank/secret", 0).await.map(drop)
        })
        .await?;
        assert_eq!(shop.scan_keys(KeyRange::with_prefix(b"bank/"), 9).await?, ["bank/secret"]);
    }
    Ok(())
}

#[cfg(feature = "stock-client")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stock_client_with_a_prefix_writes_and_scans_across_splits() -> Result<()> {
    let cluster = start(KeyMode::Txn).await?;
    let [ca, chain, key] = ["ca.crt", "tls.crt", "tls.key"].map(|name| cluster.certs("shop").join(name));
    let config = tikv_client::Config::default().with_security(ca, chain, key).with_timeout(TIMEOUT);
    let client = tikv_client::TransactionClient::new_with_config(cluster.addresses(), config).await?;
    for (key, bound, count) in
        [("shop/b", "mail/secret", 3), ("shop/z", "shop/x", 4), ("shop/c", "shop/c", 5)]
    {
        let mut txn = client.begin_optimistic().await?;
        txn.put(key.to_owned(), "1").await?;
        txn.commit().await?;
        cluster.client().await?.split([bound]).await?;
        let mut txn = client.begin_optimistic().await?;
        let found_count = txn.scan_keys(.., 9).await?.count();
        txn.commit().await?;
        assert_eq!(found_count, count);
    }
    Ok(())
}
