//! The end of a comparison: its row, its consequences for peers, and the answer to operators.

use telemetry::names;
use types::{Digest, PeerId, Region, RegionId, StoreId, WallTime};

use super::{
    Run, Scrubber,
    judge::{Judgement, is_independent, judge},
};
use crate::core::{
    api::{operation::name_stores, protocol::Order, request::Verdict},
    leader::transaction::Transaction,
    state::rows::{Row, Verified},
};

/// Returns a verdict's label in the metrics.
fn label_of(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Pending => "pending",
        Verdict::Sound => "sound",
        Verdict::Corrupt => "damaged",
        Verdict::Disputed => "disputed",
        Verdict::Unknown => "unknown",
    }
}

impl Scrubber<'_> {
    /// Returns whether a comparison has ended.
    pub(super) fn end_run(&mut self, run: &Run, txn: &mut Transaction) -> bool {
        let Run { region, members, command, deadline, digests, .. } = run;
        if self.cluster.find_region(region.id).is_none_or(|present| !run.is_of(present))
            || self.has_lost_digest(run)
        {
            // An urgent comparison is repeated. A move that still waits begins its own.
            self.scrubs.wanted.extend((command.is_urgent && run.before_move.is_none()).then_some(region.id));
            return true;
        }
        let digests: Vec<Digest> = digests.values().copied().collect();
        let most = digests
            .chunk_by(|one, other| one.index == other.index)
            .max_by_key(|it| it.len())
            .unwrap_or_default();
        if self.drops_early_learners(run, most) {
            return false;
        }
        let mut peers = region.peers.iter().filter(|peer| members.contains(&peer.id));
        let missing = peers.find(|peer| most.iter().all(|digest| digest.peer_id != peer.id));
        let has_corrupt = members.iter().any(|id| self.cluster.reported.corruption.contains(region.id, *id));
        let (verdict, text) = match (self.verdict_on_corruption(region).filter(|_| has_corrupt), missing) {
            (Some(corrupt), _) => corrupt,
            (None, Some(_)) if self.has_move_waited_enough(run, most) => self.compare(run, most, txn),
            (None, Some(_)) if self.cluster.now.monotonic < *deadline => return false,
            // A store that cannot send a digest must not keep the others from proving their replicas.
            (None, Some(_)) if members.len() < region.peers.len() && !most.is_empty() => {
                self.compare(run, most, txn)
            }
            (None, Some(peer)) => {
                // A dispute stays open until it has been compared.
                let is_disputed = self.cluster.verified_of(region.id).is_disputed;
                self.scrubs.wanted.extend(is_disputed.then_some(region.id));
                (Verdict::Unknown, format!("store {} has sent no digest in time", peer.store_id))
            }
            (None, None) => self.compare(run, most, txn),
        };
        if verdict != Verdict::Pending {
            metrics::counter!(names::PLACEMENT_SCRUBS, "verdict" => label_of(verdict)).increment(1);
            self.tell(region.id, command.began, verdict, text);
        }
        true
    }

    /// Judges the digests, and writes the region's row.
    fn record(
        &mut self,
        Run { region, members, command, .. }: &Run,
        digests: &[Digest],
        txn: &mut Transaction,
    ) -> Judgement {
        let (before, scrubs) = (self.cluster.verified_of(region.id), &mut self.scrubs);
        // A conviction has decided the dispute, if the wrong replica is out of the way.
        let is_decided = scrubs
            .convicted
            .get(&region.id)
            .is_some_and(|id| self.cluster.reported.corruption.contains(region.id, *id));
        let judgement =
            judge(region, digests, Verified { is_disputed: before.is_disputed && !is_decided, ..before });
        let row = if judgement == Judgement::Equal {
            scrubs.disputes.remove(&region.id);
            let (at, hashed_at) = match (digests.len() == region.peers.len(), command.skips_files) {
                // A missing digest is never equal.
                (false, _) => (before.at, before.hashed_at),
                (true, true) => (before.at, command.began),
                (true, false) => (command.began, WallTime(0)),
            };
            Verified { at, hashed_at, ..Verified::default() }
        } else {
            scrubs.disputes.insert(region.id, (region.epoch, members.clone()));
            // A store that is cut off before the next repetition would truncate the log that the last correct replica lacks.
            region.peers.iter().for_each(|peer| self.outbox.order(peer.store_id, Order::Dispute(region.id)));
            let is_first = before.disputed_at == WallTime(0);
            Verified {
                is_disputed: true,
                disputed_at: if is_first { command.began } else { before.disputed_at },
                ..before
            }
        };
        if row != before {
            txn.add(Row::Verified(region.id, row));
        }
        judgement
    }

    fn compare(&mut self, run: &Run, digests: &[Digest], txn: &mut Transaction) -> (Verdict, String) {
        let (region, judgement) = (&run.region, self.record(run, digests, txn));
        self.decide_move(run, digests, judgement == Judgement::Equal, txn);
        let stores = |ids: &[PeerId]| {
            let mut ids: Vec<_> = ids.iter().filter_map(|id| Some(region.find_peer(*id)?.store_id)).collect();
            ids.sort_unstable();
            name_stores(ids.iter().map(StoreId::to_string).collect())
        };
        let (scrubs, id) = (&mut self.scrubs, region.id.0);
        let suspect = scrubs.suspects.remove(&region.id);
        let (verdict, text) = match judgement {
            // Repairs and operators wait for the check of the files.
            Judgement::Equal if run.command.skips_files => return (Verdict::Pending, String::new()),
            Judgement::Equal if digests.len() < region.peers.len() => {
                self.on_proven(region.id);
                return (Verdict::Pending, String::new());
            }
            Judgement::Unproven(peers) => (
                Verdict::Disputed,
                format!(
                    "its replicas differed, and the data on {} is corrupt or was copied since",
                    stores(&peers)
                ),
            ),
            Judgement::Equal if digests.len() == 1 => {
                return (Verdict::Sound, "its only replica is readable".to_owned());
            }
            Judgement::Equal => return (Verdict::Sound, format!("its {} replicas are equal", digests.len())),
            Judgement::Outvoted(peer_id) if suspect != Some(peer_id) => {
                scrubs.suspects.insert(region.id, peer_id);
                scrubs.wanted.insert(region.id);
                return (Verdict::Pending, String::new());
            }
            Judgement::Outvoted(peer_id) => {
                scrubs.convicted.insert(region.id, peer_id);
                let others: Vec<_> =
                    digests.iter().map(|it| it.peer_id).filter(|id| *id != peer_id).collect();
                let (odd, others) = (stores(&[peer_id]), stores(&others));
                (
                    Verdict::Corrupt,
                    format!("its replica on {odd} differs from those on {others}, and is being replaced"),
                )
            }
            Judgement::Split(groups) => {
                let groups: Vec<_> = groups.iter().map(|group| stores(group)).collect();
                (
                    Verdict::Disputed,
                    format!(
                        "its replicas differ ({}), and no majority is known to be correct",
                        groups.join(" against ")
                    ),
                )
            }
        };
        let text = match verdict == Verdict::Disputed {
            true => text + &describe_sources(region, digests, self.cluster.verified_of(region.id)),
            false => text,
        };
        tracing::warn!(region = id, "region {id} is corrupt: {text}");
        (verdict, text)
    }

    /// Returns the verdict on a region with a peer that its store has reported.
    pub(super) fn verdict_on_corruption(&self, region: &Region) -> Option<(Verdict, String)> {
        let store_id = *self.cluster.reported.corruption.stores_of(region).first()?;
        let is_undecided = self.cluster.verified_of(region.id).is_disputed
            && !self.scrubs.convicted.contains_key(&region.id);
        Some(match self.cluster.may_quarantine(region, store_id) && !is_undecided {
            true => (
                Verdict::Corrupt,
                format!("its replica on store {store_id} is corrupt, and is being replaced"),
            ),
            false => (
                Verdict::Disputed,
                format!("its replica on store {store_id} is corrupt, and no healthy majority is up"),
            ),
        })
    }

    /// Gives an operator the verdict of a comparison, if that began late enough.
    pub(super) fn tell(&mut self, region_id: RegionId, began: WallTime, verdict: Verdict, text: String) {
        if let Some((_, answer)) = self.scrubs.asked.get_mut(&region_id)
            && answer.verdict == Verdict::Pending
            && answer.since <= began
        {
            (answer.verdict, answer.text) = (verdict, text);
        }
    }
}

/// Returns the sentence that tells an operator which replicas only repeat another one, if any do.
fn describe_sources(region: &Region, digests: &[Digest], before: Verified) -> String {
    let describe = |digest: &Digest| {
        let source =
            digest.copied_from.map_or_else(|| "another replica".to_owned(), |id| format!("store {id}"));
        Some(format!("store {} was copied from {source}", region.find_peer(digest.peer_id)?.store_id))
    };
    let copied: Vec<_> =
        digests.iter().filter(|it| !is_independent(it, before)).filter_map(describe).collect();
    if copied.is_empty() {
        return String::new();
    }
    format!(
        ". Since the replicas were last known to be equal, {}. A replica that agrees with its source proves nothing",
        copied.join(", and ")
    )
}
