//! The receiving peer: Raft decides whether a snapshot that has arrived replaces the peer's log and data.

use std::sync::Arc;

use engine::{EndedPeer, LifecycleChange, LifecycleRecord};
use types::{Index, Instant, PeerId, Region, RegionId};

use crate::{
    mail::{
        ApplyMail, Closing, Effect, OperationMail, ReceivedSnapshot, SnapshotInstall, SnapshotMail, Wanted,
    },
    operation::{Context, Host, Peers, Rewrite, create},
    replica::{Replica, RoundOutput},
    shared::Shared,
};

/// A snapshot at the peer that receives it.
pub(crate) enum Incoming {
    /// Its data is staged, and Raft accepts or refuses it in this round.
    Received(Box<ReceivedSnapshot>),
    /// Raft has accepted the snapshot at this index.
    Installing(Index, InstallStage),
}

/// The stage of a snapshot that Raft has accepted.
pub(crate) enum InstallStage {
    /// The record becomes durable with the Ready of this number.
    Recording(u64, Box<SnapshotInstall>),
    /// The peers that end with the snapshot leave their actors. Those of these regions have not left yet.
    Closing(Vec<RegionId>, Box<SnapshotInstall>),
    /// The applier puts the data in place.
    Applying,
}

/// Offers a snapshot to the peer that it is for, which may have to be created.
pub(super) fn on_received(
    host: &mut Host<'_, impl Peers>,
    now: Instant,
    mut received: Box<ReceivedSnapshot>,
) {
    let header = &received.header;
    let region_id = header.region.id;
    if host.peers.get(&region_id).is_none() && !host.is_barred(region_id, header.to.id) {
        create::add_empty_peer(host, now, region_id, header.to, header.region.range.clone());
    }
    let peer = host.peers.get(&region_id).filter(|peer| peer.me().id == header.to.id);
    // Two snapshots may have been admitted while neither was there: the leader sends the second one again, later.
    let can_take = peer.is_some_and(|peer| {
        peer.state().rewrite.is_none()
            && !peer.is_silenced(host.shared)
            && !peer.keeps_log_from(header.from.id)
    });
    let reserved = if can_take { host.shared.directory.reserve(&received.header.region) } else { None };
    let Some(absorbed) = reserved else {
        return host.out.operations.snapshots.push(SnapshotMail::Finished { files: received.files });
    };
    let end = |region: Arc<Region>| {
        let peer_id = host.shared.views.find(region.id)?.read(|view| view.peer.id);
        Some(EndedPeer { region_id: region.id, peer_id, range: region.range.clone() })
    };
    received.ended = absorbed.into_iter().filter_map(end).collect();
    host.with_peer(region_id, |peer, _| {
        peer.offer_snapshot(now, &received.header);
        peer.state_mut().begin_rewrite(Rewrite::Snapshot(Incoming::Received(received)));
    });
}

/// Asks the snapshot worker to send this region's data to a peer that lacks log entries which are truncated here.
pub(in crate::operation) fn send_snapshot(
    peer: &mut impl Context,
    now: Instant,
    to: PeerId,
    out: &mut RoundOutput,
) {
    if peer.is_quarantined() || peer.keeps_replica_of(to) {
        peer.report_snapshot(now, to, raft::SnapshotOutcome::Failed);
    } else if let Some(to) = peer.find_identity(to) {
        let (from, term) = (peer.me(), peer.group().term());
        let is_repair = peer.lacks_replicas(now);
        let wanted = Wanted { region_id: peer.region_id(), from, to, term, is_repair };
        out.operations.snapshots.push(SnapshotMail::Send(wanted));
    }
}

/// Records the snapshot that Raft has just accepted. Every earlier record of this region is flushed first: the
/// snapshot empties the log that their replay would need.
pub(in crate::operation) fn accept_snapshot(
    peer: &mut impl Context,
    shared: &Shared,
    meta: &raft::SnapshotMeta,
    ready_number: u64,
    out: &mut RoundOutput,
) {
    let Some(received) = take_received(peer) else { return };
    assert_eq!(received.header.position, meta.position, "Raft accepts the snapshot that was stepped in");
    if shared.error_handler.or_fatal("flush before a snapshot", shared.kv.flush()).is_none() {
        return;
    }
    let replaced_range = peer.region().map(|region| region.range.clone());
    peer.view().update(|view| view.installing_to = meta.position.index);
    let record = LifecycleRecord {
        sequence: shared.next_record(),
        cause: None,
        change: LifecycleChange::Snapshot {
            region: received.header.region,
            peer_id: peer.me().id,
            position: meta.position,
            configuration: meta.configuration.clone(),
            region_clock: received.header.region_clock,
            files: received.files,
            replaced_range,
            last_split: received.header.last_split,
            ended: received.ended,
        },
    };
    out.batch.records.push(record.clone());
    let install =
        Box::new(SnapshotInstall { record, source: received.header.from.store_id, size: received.size });
    let stage = InstallStage::Recording(ready_number, install);
    peer.state_mut().begin_rewrite(Rewrite::Snapshot(Incoming::Installing(meta.position.index, stage)));
}

/// Hands a snapshot to the applier once its record is durable. It goes before the entries behind it, which the same
/// Ready may commit.
pub(in crate::operation) fn install_recorded(
    peer: &mut impl Context,
    ready_number: u64,
    out: &mut RoundOutput,
) {
    let closed_by = peer.region_id();
    if let Some((_, stage)) = installing(peer)
        && matches!(stage, InstallStage::Recording(waits_for, _) if *waits_for <= ready_number)
        && let InstallStage::Recording(_, install) = std::mem::replace(stage, InstallStage::Applying)
    {
        let LifecycleChange::Snapshot { ended, .. } = &install.record.change else { return };
        let ended: Vec<_> = ended.iter().map(|ended| ended.region_id).collect();
        for region_id in &ended {
            let closing = Closing { closed_by, behind: None, successor: None };
            out.operations.regions.push((*region_id, OperationMail::Close(Box::new(closing))));
        }
        *stage = InstallStage::Closing(ended, install);
        install_if_closed(peer, out);
    }
}

/// Notes that a peer which ends with the snapshot has left its actors.
pub(super) fn on_absorbed_closed(peer: &mut impl Context, closed: RegionId, out: &mut RoundOutput) {
    if let Some((_, InstallStage::Closing(waiting, _))) = installing(peer) {
        waiting.retain(|region_id| *region_id != closed);
        install_if_closed(peer, out);
    }
}

fn install_if_closed(peer: &mut impl Context, out: &mut RoundOutput) {
    if let Some((_, stage)) = installing(peer)
        && matches!(stage, InstallStage::Closing(waiting, _) if waiting.is_empty())
        && let InstallStage::Closing(_, install) = std::mem::replace(stage, InstallStage::Applying)
    {
        out.applies.push((peer.region_id(), ApplyMail::Effect(Box::new(Effect::Snapshot(*install)))));
    }
}

/// Drops a snapshot that Raft has not accepted: it is behind the log, from an old term, or Raft had no memory to
/// read the log and decide. Raft must not accept it later, without its data.
pub(in crate::operation) fn drop_refused_snapshot(
    peer: &mut impl Context,
    shared: &Shared,
    out: &mut RoundOutput,
) {
    if let Some(received) = take_received(peer) {
        peer.withdraw_snapshot();
        shared.directory.release(peer.region_id());
        received.ended.iter().for_each(|ended| shared.directory.end_change(ended.region_id));
        tracing::debug!(index = received.header.position.index.0, "a received snapshot is not needed");
        out.operations.snapshots.push(SnapshotMail::Finished { files: received.files });
    }
}

/// Ends the installation once the applier has reached the snapshot.
pub(in crate::operation) fn finish_install(peer: &mut impl Context, applied: Index) {
    if installing(peer).is_some_and(|(index, _)| index <= applied) {
        peer.state_mut().rewrite = None;
    }
}

fn take_received(peer: &mut impl Context) -> Option<Box<ReceivedSnapshot>> {
    if peer.state().has_undecided_snapshot()
        && let Some(Rewrite::Snapshot(Incoming::Received(received))) = peer.state_mut().rewrite.take()
    {
        return Some(received);
    }
    None
}

fn installing(peer: &mut impl Context) -> Option<(Index, &mut InstallStage)> {
    if peer.state().is_installing()
        && let Some(Rewrite::Snapshot(Incoming::Installing(index, stage))) = &mut peer.state_mut().rewrite
    {
        return Some((*index, stage));
    }
    None
}
