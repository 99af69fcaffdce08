//! The quarantine of a corrupt peer: it does not serve, apply further entries or send snapshots. Placement removes it, and it
//! ends like any removed peer.
//!
//! It still votes and acknowledges, so one whole replica has the majority that it needs to replace the others. It may even be
//! elected, because its log may be the longest. Then it passes the log on, and hands over.
//!
//! | cause | after a restart |
//! | --- | --- |
//! | placement's order, after a failed read or a wrong digest | a local row keeps it |
//! | keys that were lost with a table file | the same |
//! | an entry that cannot be applied, or a log that cannot be read | the peer tries again: the cause may be a defect that all peers share |
//! | a merge whose source is in quarantine here | the peer reaches the merge again |

use bytes::Bytes;
use engine::LogBatch;
use kv::{keys::EngineRange, rows::RegionRows};
use types::{Instant, PeerId, RegionId};

use super::{Context, Host, Peers, close};
use crate::{
    disk::loss::LOSS_PREFIX,
    error::{Error, Result},
    limits::QUARANTINE_WAIT_MAX,
    mail::{Isolation, OperationMail, ReachedCommand},
    replica::Replica,
    shared::Shared,
};

/// The local rows of peers in quarantine. The region's id follows, and the value is the peer's id. A start deletes those of
/// peers that have ended.
const ROW_PREFIX: &[u8] = b"quarantine:";

/// Puts the peers of a store that starts into the quarantines that its rows name.
pub(crate) fn resume(shared: &Shared, peers: &mut [impl Context]) -> engine::Result<()> {
    let mut rows = shared.log.local_rows()?;
    rows.retain(|(key, _)| key.starts_with(ROW_PREFIX) || key.starts_with(LOSS_PREFIX));
    if rows.is_empty() {
        return Ok(());
    }
    let lost = rows.iter().filter_map(|(key, start_len)| {
        let start_len = usize::try_from(u64::from_be_bytes(start_len.as_ref().try_into().ok()?)).ok()?;
        key.strip_prefix(LOSS_PREFIX)?.split_at_checked(start_len)
    });
    let lost: Vec<_> = lost.collect();
    let mut local_rows: Vec<_> = rows.iter().map(|(key, _)| (key.clone(), None)).collect();
    for peer in peers {
        let has_lost = |own: &EngineRange| {
            lost.iter().any(|(start, end)| **start < *own.end_key && *own.start_key < **end)
        };
        let has_lost =
            peer.region().is_some_and(|it| RegionRows::new(it.id, &it.range).ranges().any(has_lost));
        let (key, value) = row_of(peer);
        if has_lost || rows.contains(&(key.clone(), value.clone())) {
            local_rows.push((key, Some(value)));
            peer.enter_quarantine(shared.clock.monotonic(), shared);
        }
    }
    shared.log.write(&LogBatch { local_rows, ..LogBatch::default() }, true)
}

fn row_of(peer: &impl Context) -> (Bytes, Bytes) {
    (
        [ROW_PREFIX, &peer.region_id().0.to_be_bytes()].concat().into(),
        Bytes::copy_from_slice(&peer.me().id.0.to_be_bytes()),
    )
}

/// Carries out placement's order, which is repeated each second.
pub(super) fn on_quarantine(
    host: &mut Host<'_, impl Peers>,
    now: Instant,
    region_id: RegionId,
    peer_id: PeerId,
) -> Result<()> {
    let peer = host.peers.get_mut(&region_id).filter(|peer| peer.me().id == peer_id);
    let peer = peer.ok_or(Error::RegionNotFound(region_id))?;
    if peer.state().has_undecided_snapshot() || delays_quarantine(peer, now) {
        return Err(Error::busy("the replica cannot go into quarantine yet"));
    }
    let (key, value) = row_of(peer);
    host.out.batch.local_rows.push((key, Some(value)));
    host.out.is_synced = true;
    on_isolate(host, now, region_id, Isolation::Failed(peer_id));
    Ok(())
}

pub(super) fn on_isolate(
    host: &mut Host<'_, impl Peers>,
    now: Instant,
    region_id: RegionId,
    cause: Isolation,
) {
    let Some(peer) = host.peers.get_mut(&region_id) else { return };
    match cause {
        Isolation::Failed(peer_id) if peer_id != peer.me().id => return,
        // Raft decides on the snapshot in this round.
        Isolation::Failed(_) if peer.state().has_undecided_snapshot() => {
            return host.shared.router.send_operation(region_id, OperationMail::Isolate(cause));
        }
        Isolation::Failed(_) => {}
        Isolation::Absorbs => {
            if !matches!(peer.state().reached(), Some(ReachedCommand::Absorb(_))) {
                return;
            }
            peer.state_mut().rewrite = None;
            host.shared.directory.end_change(region_id);
        }
    }
    peer.enter_quarantine(now, host.shared);
    close::spare_neighbour(host, region_id);
    host.peers.touch(region_id);
}

/// Returns whether the log has a region command to apply first. If that is a split, the new regions may need this store's
/// vote. The wait is bounded, because a diverged log never commits.
fn delays_quarantine(peer: &mut impl Context, now: Instant) -> bool {
    !peer.is_quarantined()
        && peer.state().region_entries.last().is_some_and(|index| *index > peer.group().applied_index())
        && now < *peer.notes().quarantine_due.get_or_insert(now + QUARANTINE_WAIT_MAX)
}
