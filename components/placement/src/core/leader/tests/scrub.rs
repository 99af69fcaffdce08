//! The replicas on the stores of a script: their corruption, their digests, and their quarantines.

use std::collections::BTreeSet;

use types::{CorruptPeer, Digest, Index};

use super::{
    cluster::Cluster,
    scripts::{Output, region_id},
    *,
};
use crate::core::api::{
    protocol::Order,
    request::{Verdict, VerifyRegion},
};

#[derive(Default)]
pub(super) struct Disks {
    /// The hashes of the peers whose rows have changed unnoticed.
    hashes: BTreeMap<PeerId, u64>,
    /// The peers whose stores know of corruption, with `true` for those in quarantine.
    corrupt: BTreeMap<PeerId, bool>,
    /// The peers that have copied their rows, each with its first digest since.
    copied: BTreeMap<PeerId, WallTime>,
    digests: Vec<(StoreId, Digest)>,
    /// The stores that send no digests.
    mute: Vec<StoreId>,
    /// The stores that have heard of a dispute.
    warned: BTreeSet<StoreId>,
}

impl Disks {
    pub(super) fn add_findings(
        &mut self,
        mut report: StoreReport,
        regions: &BTreeMap<RegionId, Region>,
    ) -> StoreReport {
        report.digests = self
            .digests
            .extract_if(.., |(id, _)| *id == report.record.id)
            .map(|(_, digest)| digest)
            .collect();
        let corrupt = regions.values().filter_map(|region| {
            let peer_id = region.find_peer_on(report.record.id)?.id;
            Some(CorruptPeer { region_id: region.id, peer_id, is_quarantined: *self.corrupt.get(&peer_id)? })
        });
        StoreReport { corrupt_peers: corrupt.collect(), ..report }
    }
}

impl Cluster {
    /// Runs a command about corruption. `None`: it is another one.
    ///
    /// - `rot 2 b 7` gives a replica that hash, `unreadable 2 b` lets its store find corruption, and `copied 2 b` lets it take a snapshot.
    /// - `compare` finishes the comparisons that were ordered, as those before moves, without a change of the time.
    /// - `mute b c` names all stores that send no digests.
    /// - `verify 2` works until there is a verdict. `verified` shows the age of each region's last sound comparison.
    pub(super) fn scrub(&mut self, words: &[&str]) -> Option<Output> {
        match words {
            ["verify", id] => return Some(self.verify(region_id(id))),
            ["compare"] => self.compare(),
            ["mute", names @ ..] => self.disks.mute = self.store_ids(names),
            ["verified"] => return Some(self.show_soundness()),
            [verb @ ("rot" | "unreadable" | "copied"), id, name, hash @ ..] => {
                let peer_id = self.peer_id(region_id(id), self.store_id(name));
                match *verb {
                    "rot" => drop(self.disks.hashes.insert(peer_id, hash[0].parse().unwrap())),
                    "unreadable" => drop(self.disks.corrupt.insert(peer_id, false)),
                    _ => drop(self.disks.copied.insert(peer_id, WallTime(0))),
                }
            }
            _ => return None,
        }
        Some(Ok(Vec::new()))
    }

    pub(super) fn compare(&mut self) {
        self.follow_orders();
        while let Some((store_id, _)) = self.disks.digests.iter().find(|(id, _)| !self.silent.contains(id)) {
            self.send(*store_id, StoreReport::default());
            self.follow_orders();
        }
    }

    pub(super) fn follow_orders(&mut self) {
        let pushes = self.bench.pushes.iter_mut();
        for (receiver, order) in pushes.flat_map(|(to, push)| push.orders.drain(..).map(|it| (*to, it))) {
            match order {
                Order::Quarantine(_, peer_id) => drop(self.disks.corrupt.insert(peer_id, true)),
                Order::Dispute(_) => _ = self.disks.warned.insert(receiver),
                Order::Split(..) => panic!("no store has load"),
                Order::Digest(region_id, command) => {
                    for PeerIdentity { id: peer_id, store_id, .. } in self.regions[&region_id].peers.clone() {
                        let since = self.disks.copied.entry(peer_id).or_insert(Digest::ALWAYS);
                        *since = if *since == WallTime(0) { command.began } else { *since };
                        let (hash, began) =
                            (self.disks.hashes.get(&peer_id).copied().unwrap_or(0), command.began);
                        let copied_from = (*since != Digest::ALWAYS).then(|| self.leaders[&region_id]);
                        let digest = Digest {
                            region_id,
                            peer_id,
                            began,
                            index: Index(9),
                            hash,
                            own_since: *since,
                            copied_from,
                        };
                        if !self.disks.mute.contains(&store_id) {
                            self.disks.digests.push((store_id, digest));
                        }
                    }
                }
            }
        }
    }

    fn verify(&mut self, region_id: RegionId) -> Output {
        let mut since = WallTime(0);
        for _ in 0..100 {
            let answer = self.call(VerifyRegion { region_id, since })?;
            if answer.verdict != Verdict::Pending {
                return Ok(vec![format!("{:?}{}", answer.verdict, self.show_reason(&answer.text))]);
            }
            since = answer.since;
            self.run("work 1s")?;
        }
        panic!("region {region_id} gets no verdict");
    }

    fn show_soundness(&mut self) -> Output {
        let routes = self.call(ScanPage { range: KeyRange::ALL, limit: 0 })?;
        let show = |RegionRoute { region, soundness, .. }: RegionRoute| {
            let age =
                (soundness.verified.0 > 0).then(|| (self.bench.now.wall.0 - soundness.verified.0) / 1_000);
            let age = age.map_or_else(|| "never".to_owned(), |seconds| format!("{seconds} s ago"));
            format!("region {}: {age}{}", region.id, if soundness.is_disputed { ", disputed" } else { "" })
        };
        Ok(routes.into_iter().map(show).collect())
    }
}

#[test]
fn every_store_of_a_region_hears_of_its_dispute_with_the_verdict() {
    let mut cluster = Cluster::bootstrapped();
    cluster.run("cluster; rot 2 b 7; rot 2 c 8").unwrap();
    let region_id = region_id("2");
    let since = cluster.call(VerifyRegion { region_id, since: WallTime(0) }).unwrap().since;
    cluster.compare();
    assert_eq!(cluster.call(VerifyRegion { region_id, since }).unwrap().verdict, Verdict::Disputed);
    assert_eq!(Vec::from_iter(cluster.disks.warned.clone()), cluster.store_ids(&["a", "b", "c"]));
}
