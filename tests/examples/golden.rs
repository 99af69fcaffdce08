#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "I/O shell: real processes, real time"
)]
//! Writes `tests/golden/NAME.tar.gz` with the binary of a release.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use client::{Client, KeyRange, Ttl};
use proto::{
    admin::{DrainRequest, ForgetStoreRequest},
    pdpb::{RequestHeader, ScatterRegionRequest, pd_client::PdClient},
    placement::{OperationKind, OperationState},
};
use tests::{Cluster, Golden, GoldenValue, Options, eventually};

const TIMEOUT: Duration = Duration::from_secs(20);
const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);

#[derive(Parser)]
struct Arguments {
    /// The binary that writes the directories.
    binary: PathBuf,
    /// The commit of that binary.
    name: String,
    /// Write no merges, sessions, roles and settings, because the binary has none.
    #[arg(long)]
    oldest: bool,
}

/// A cluster, with the keys that it should have.
struct Writer {
    cluster: Cluster,
    client: Client,
    pairs: BTreeMap<Vec<u8>, GoldenValue>,
    golden: Golden,
}

#[tokio::main]
async fn main() -> Result<()> {
    let Arguments { binary, name, oldest } = Arguments::parse();
    // The stores of a test dial these addresses until they know better, so no other test may have them.
    let addresses = (1..=4).map(|number| format!("127.0.83.{number}:7160")).collect();
    let options = Options { stores: 4, binaries: vec![binary; 4], addresses, ..Options::default() };
    let cluster = Cluster::start(options).await?;
    cluster.settle(3).await?;
    let client = cluster.client().await?;
    let mut writer = Writer { cluster, client, pairs: BTreeMap::new(), golden: Golden::default() };

    writer.write_keys(0).await?;
    writer.cluster.split_at(&(1..12).map(|at| format!("key-{:03}", 50 * at)).collect::<Vec<_>>()).await?;
    writer.move_regions().await?;
    writer.retire_fourth_store().await?;
    writer.write_keys(1).await?;
    if !oldest {
        writer.use_later_features().await?;
    }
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
    writer.write_keys(2).await?;
    if !oldest {
        let client_id = (now()? * 1_000) << 18;
        ensure!(Golden::swap(&writer.cluster, client_id).await?);
        writer.note(Golden::SESSION_KEY.into(), Golden::SESSION_KEY.into(), None);
        writer.golden.session = Some(client_id);
    }
    writer.kill_and_pack(&name).await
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
        // The oldest binary writes a row only for the transfers that placement begins.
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

    async fn use_later_features(&mut self) -> Result<()> {
        let merge = format!("region merge {}", self.client.find_region(key(300)).await?.id);
        let roles = ["role grant shop client --prefix shop/", "role revoke mallory"];
        let settings = ["setting set replace_after 3h", "setting set session_life 7h"];
        for change in [merge.as_str(), &merge].iter().chain(&roles).chain(&settings) {
            self.cluster.sheaf(&format!("{change} --yes"), 0).await?;
        }
        let outputs: [(&str, &[&str]); 4] = [
            ("role list", &["shop", "client", "shop/", "mallory"]),
            ("setting get replace_after", &["3h"]),
            ("setting get session_life", &["7h"]),
            ("op list --ended", &["is to absorb"]),
        ];
        let owned = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect();
        self.golden.outputs.extend(outputs.map(|(line, words)| (line.to_owned(), owned(words))));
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
            // The oldest binary names a peer.
            let peer = row.goal_peers.iter().find(|peer| peer.id == row.goal_leader_store_id);
            self.golden.leaders.insert(row.id, peer.map_or(row.goal_leader_store_id, |peer| peer.store_id));
        }
        self.golden.outputs.push(("setting get balancing".to_owned(), vec!["off".to_owned()]));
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
