//! A cluster of raw keys, with every kind of write and of operation.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result, ensure};
use client::{Client, KeyRange, Ttl};
use proto::{
    admin::{DrainRequest, ForgetStoreRequest},
    pdpb::{RequestHeader, ScatterRegionRequest, pd_client::PdClient},
    placement::{OperationKind, OperationState},
};
use tests::{Cluster, Golden, GoldenValue, Options, eventually};

use crate::{TIMEOUT, back_up, begin_feed, end_feed, use_settings};

const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);

/// A cluster, with the keys that it should have.
struct Writer {
    cluster: Cluster,
    client: Client,
    pairs: BTreeMap<Vec<u8>, GoldenValue>,
    golden: Golden,
}

pub(crate) async fn write(options: Options, name: &str) -> Result<()> {
    let cluster = Cluster::start(Options { stores: 4, ..options }).await?;
    cluster.settle(3).await?;
    let client = cluster.client().await?;
    let mut writer = Writer { cluster, client, pairs: BTreeMap::new(), golden: Golden::default() };

    writer.write_keys(0).await?;
    writer.cluster.split_at(&(1..12).map(|at| format!("key-{:03}", 50 * at)).collect::<Vec<_>>()).await?;
    writer.move_regions().await?;
    writer.retire_fourth_store().await?;
    writer.write_keys(1).await?;
    writer.merge().await?;
    use_settings(&writer.cluster, &mut writer.golden).await?;
    // A clean stop flushes, so the data is in table files too.
    for at in 0..3 {
        writer.cluster.signal(at, rustix::process::Signal::TERM)?;
        writer.cluster.wait(at)?;
        writer.cluster.resume(at).await?;
        writer.cluster.whole(3).await?;
    }
    writer.cluster.split_at(&["key-025".to_owned()]).await?;
    for at in 0..3 {
        writer.cluster.transfer_leader(2, at).await?;
    }
    writer.cluster.whole(3).await?;
    writer.pin().await?;
    let cursor = begin_feed(&writer.cluster).await?;
    writer.write_keys(2).await?;
    let client_id = (now()? * 1_000) << 18;
    ensure!(Golden::swap(&writer.cluster, client_id).await?);
    writer.note(Golden::SESSION_KEY.into(), Golden::SESSION_KEY.into(), None);
    writer.golden.session = Some(client_id);
    end_feed(&writer.cluster, &mut writer.golden, &cursor).await?;
    back_up(&writer.cluster, &mut writer.golden).await?;
    writer.kill_and_pack(name).await
}

impl Writer {
    fn note(&mut self, key: Vec<u8>, value: Vec<u8>, expires_at: Option<u64>) {
        self.pairs.insert(key, GoldenValue { value, expires_at });
    }

    /// Writes by every kind of command. Each round overwrites and deletes some keys of the earlier ones.
    async fn write_keys(&mut self, round: u8) -> Result<()> {
        // This comes first, because a store flushes after a split while the writer waits here.
        let brief = format!("brief-{round}");
        self.client.put_with_ttl(brief.clone(), "brief", Duration::from_secs(1)).await?;
        eventually("a value to expire", TIMEOUT, async || {
            ensure!(self.client.ttl(brief.clone()).await? == Ttl::Absent);
            Ok(())
        })
        .await?;

        let store_id = self.cluster.store_id(self.cluster.leader().await?).await?;
        // The leader proposes the removal of the expired value.
        self.cluster.sheaf(&format!("store reclaim {store_id} --yes"), 0).await?;
        let step = usize::from(round) + 1;
        let value_of = |at: usize| format!("{round}-{at} ").repeat(at % 40).into_bytes();
        let mut pairs: Vec<_> = (0..600).step_by(step).map(|at| (key(at), value_of(at))).collect();
        pairs.extend([(vec![0, round], (0..=255).collect()), (vec![255, 255, round], vec![round; 70_000])]);
        self.client.batch_put(pairs.clone()).await?;
        pairs.into_iter().for_each(|(key, value)| self.note(key, value, None));

        let deleted: Vec<_> = (step..600).step_by(37).map(key).collect();
        let range = KeyRange::new(key(100 * step - 10), key(100 * step + 10));
        self.client.batch_delete(deleted.clone()).await?;
        self.client.delete_range(range.clone()).await?;
        self.pairs.retain(|key, _| !deleted.contains(key) && !range.contains_key(key));

        let (lasting, swapped) = (key(200 + 50 * step), format!("swap-{round}"));
        self.client.put_with_ttl(lasting.clone(), "lasting", CENTURY).await?;
        self.note(lasting, "lasting".into(), Some(now()? + CENTURY.as_secs()));
        ensure!(self.client.compare_and_swap(swapped.clone(), None, Some("new".into())).await?.is_swapped);
        self.note(swapped.into(), "new".into(), None);
        Ok(())
    }

    /// Moves a region to the fourth store, lets placement move leaders, and scatters all.
    async fn move_regions(&self) -> Result<()> {
        let cluster = &self.cluster;
        let stores = [cluster.store_id(1).await?, cluster.store_id(2).await?, cluster.store_id(3).await?];
        cluster.ended(cluster.move_peers(2, &stores).await?).await?;
        // The operations that placement begins have a reason in their rows.
        cluster.set_balancing(true).await?;
        eventually("a transfer", TIMEOUT, async || self.check_done(OperationKind::TransferLeader).await)
            .await?;
        cluster.settle(3).await?;
        let regions = cluster.regions().await?.into_iter().filter_map(|view| view.region);
        let request = ScatterRegionRequest {
            header: Some(RequestHeader::default()),
            regions_id: regions.map(|region| region.id).collect(),
            ..ScatterRegionRequest::default()
        };
        PdClient::new(cluster.channel(0).await?).scatter_region(request).await?;
        cluster.whole(3).await
    }

    async fn retire_fourth_store(&mut self) -> Result<()> {
        let store_id = self.cluster.store_id(3).await?;
        let drain = DrainRequest { store_id, is_undone: false };
        self.cluster.operate(async |mut admin| admin.drain(drain).await).await?;
        let forget = ForgetStoreRequest { store_id };
        eventually("the store to be empty", TIMEOUT, async || {
            self.cluster.operate(async |mut admin| admin.forget_store(forget).await).await.map(drop)
        })
        .await?;
        self.cluster.kill(3)?;
        self.cluster.whole(3).await
    }

    async fn merge(&mut self) -> Result<()> {
        let merge = format!("region merge {} --yes", self.client.find_region(key(300)).await?.id);
        self.cluster.sheaf(&merge, 0).await?;
        self.cluster.sheaf(&merge, 0).await?;
        self.golden.expect("op list --ended", &["merge region"]);
        Ok(())
    }

    /// Leaves a pin of each kind. They have no end, so they are there in any year.
    async fn pin(&mut self) -> Result<()> {
        self.cluster.sheaf("region split --at key-575 --pin --yes", 0).await?;
        self.cluster.whole(3).await?;
        let id = self.cluster.client().await?.find_region(key(575)).await?.id;
        self.cluster.sheaf(&format!("region pin {id} --yes"), 0).await?;
        let end = format!("until `sheaf region unpin {id}`");
        self.golden.expect(&format!("region show {id}"), &[&end]);
        self.golden.expect("region pins", &["split", "replicas", "leader"]);
        Ok(())
    }

    async fn check_done(&self, kind: OperationKind) -> Result<()> {
        let operations = self.cluster.operations().await?;
        let is_done = operations.iter().any(|row| row.kind() == kind && row.state() == OperationState::Done);
        ensure!(is_done, "no operation of the kind {kind:?} is done");
        Ok(())
    }

    async fn kill_and_pack(mut self, name: &str) -> Result<()> {
        for kind in [OperationKind::MovePeers, OperationKind::TransferLeader, OperationKind::Scatter] {
            self.check_done(kind).await?;
        }
        let operations = self.cluster.operations().await?;
        for row in operations.iter().filter(|row| row.goal_leader_store_id != 0) {
            self.golden.leaders.insert(row.id, row.goal_leader_store_id);
        }
        self.golden.expect("setting get balancing", &["off"]);
        self.golden.pairs = self.pairs.into_iter().collect();
        for at in 0..3 {
            eventually("unflushed data", TIMEOUT, async || {
                let [bytes] = self.cluster.metrics(at, ["sheaf_kv_unflushed_bytes"]).await?;
                ensure!(bytes > 0.0, "store {at} has flushed everything");
                Ok(())
            })
            .await?;
        }
        // A store flushes within half a second of a split. Until then it keeps a lifecycle record.
        self.cluster.split_at(&["key-075".to_owned()]).await?;
        for view in self.cluster.regions().await? {
            let range = view.region.and_then(|region| region.range).context("a range")?;
            self.golden.start_keys.push(range.start_key.into());
        }
        (0..3).try_for_each(|at| self.cluster.kill(at))?;
        self.golden.pack(&self.cluster, name)
    }
}

fn key(at: usize) -> Vec<u8> {
    format!("key-{at:03}").into_bytes()
}

fn now() -> Result<u64> {
    Ok(SystemTime::UNIX_EPOCH.elapsed()?.as_secs())
}
