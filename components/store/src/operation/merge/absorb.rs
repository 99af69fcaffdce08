//! The last step of a merge: the target takes over the keys of the sealed source.
//!
//! The applier of the target has stopped at the command. The source's peer on this store first applies its own log up to
//! the `Freeze`, then leaves its actors. Only then does the record follow, so every earlier change of the source has its
//! record before.

use std::sync::Arc;

use engine::{EndedPeer, KvBatch, KvEngine, LifecycleChange, LifecycleRecord};
use kv::keys;
use types::{LogPosition, PastEnd, Region, RegionId, SplitTrace};

use crate::{
    apply::ApplyWorker,
    disk::codec::{self, ApplyState, RegionRow},
    error_handler::Cause,
    mail::{AbsorbDraft, ApplyMail, Closing, Effect, OperationMail, ReachedCommand, UpkeepMail},
    operation::{
        Context, Host, Peers, Rewrite,
        close::bury,
        journal,
        rows::{keep_past_ends, put_rows, write_record},
    },
    replica::Replica,
};

impl AbsorbDraft {
    pub(in crate::operation) fn new(
        target: &Region,
        source: Region,
        position: LogPosition,
        change_id: u64,
        frozen: LogPosition,
    ) -> AbsorbDraft {
        AbsorbDraft { region: merged(target, &source), position, change_id, source, frozen }
    }
}

/// Returns the descriptor of a target that has absorbed its source.
pub(in crate::operation) fn merged(target: &Region, source: &Region) -> Region {
    let mut region = target.clone();
    region.range.end_key = source.range.end_key.clone();
    // Of two regions that hold the same key one after the other, the later one has the higher version.
    region.epoch.version = target.epoch.version.max(source.epoch.version) + 1;
    region
}

/// Closes the source's peer on this store. The record follows when it is closed.
pub(super) fn close_source(host: &mut Host<'_, impl Peers>, draft: AbsorbDraft) {
    let (target_id, source_id) = (draft.region.id, draft.source.id);
    let Some(peer) = host.peers.get_mut(&target_id) else { return };
    let closing = Closing {
        closed_by: target_id,
        behind: Some(draft.frozen.index),
        successor: Some(Arc::new(draft.region.clone())),
    };
    peer.state_mut().begin_rewrite(Rewrite::Command(Box::new(ReachedCommand::Absorb(draft))));
    host.shared.router.send_operation(source_id, OperationMail::Close(Box::new(closing)));
}

/// Writes the record of a merge whose source is closed.
pub(super) fn record_merge(host: &mut Host<'_, impl Peers>, target_id: RegionId) {
    let Some(peer) = host.peers.get_mut(&target_id) else { return };
    let Some(reached) = peer.state_mut().reached_mut() else { return };
    let ReachedCommand::Absorb(draft) = std::mem::replace(reached, ReachedCommand::Recorded) else {
        return;
    };
    let store_id = host.shared.ident.store_id;
    let Some(ended) = draft.source.find_peer_on(store_id) else {
        let error = format!("its source, region {}, has no replica here", draft.source.id);
        return host
            .shared
            .error_handler
            .report(target_id, Cause::Peer { doing: "record a merge", error: &error });
    };
    // It holds the commit index, which a start without a quorum needs to repeat the merge.
    host.out.write_state(target_id, peer.raft_state());
    let source = EndedPeer { region_id: draft.source.id, peer_id: ended.id, range: draft.source.range };
    let change = LifecycleChange::Merge {
        region: draft.region,
        position: draft.position,
        change_id: draft.change_id,
        source,
        frozen: draft.frozen,
    };
    host.record(target_id, Some((target_id, draft.position.index)), change, Effect::Merge);
}

impl ApplyWorker {
    /// Writes the effect, shows the larger region to everyone, and goes on behind the command.
    pub(in crate::operation) fn absorb(&mut self, record: LifecycleRecord) {
        let LifecycleChange::Merge { region, source, .. } = &record.change else { return };
        let (target_id, source_id) = (region.id, source.region_id);
        let kv = &*self.parts.kv;
        let written = write_record(kv, &record, |rows| write_effect(kv, &record.change, rows));
        if self.parts.error_handler.or_fail_peer(target_id, "merge two regions", written).is_none() {
            return;
        }
        self.parts.directory.absorb(&Arc::new(region.clone()), source_id);
        let region = target_id.0;
        tracing::info!(name: telemetry::EVENT, region, "region {region} has absorbed region {source_id}");
        let before = self.regions.remove(&target_id);
        let (paused, reads) =
            before.map(|mut applier| (applier.take_paused(), applier.take_waiting())).unzip();
        self.parts.views.remove(source_id);
        self.open(target_id);
        if let Some(applier) = self.regions.get_mut(&target_id) {
            applier.set_waiting(reads.unwrap_or_default());
            self.effects.dirty.insert(target_id);
        }
        self.commit();
        self.parts.directory.end_change(target_id);
        self.parts.router.upkeep.send(UpkeepMail::RecordApplied(Box::new(record)));
        for committed in paused.unwrap_or_default() {
            self.on_mail(ApplyMail::Commit(committed));
        }
    }
}

/// Adds the effect of a merge's record to `rows`.
pub(in crate::operation) fn write_effect(
    kv: &dyn KvEngine,
    change: &LifecycleChange,
    rows: &mut KvBatch,
) -> engine::Result<()> {
    let LifecycleChange::Merge { region, position, change_id, source, frozen } = change else {
        return Ok(());
    };
    let target = RegionRow::read(region.id, |key| kv.get(key))?;
    let state = ApplyState::read(region.id, |key| kv.get(key))?.unwrap_or_default();
    let absorbed = ApplyState::read(source.region_id, |key| kv.get(key))?.unwrap_or_default();
    assert!(
        absorbed.position.index >= frozen.index,
        "a region ends with every write that it has acknowledged"
    );
    let mut past_ends = Vec::new();
    if let Some(RegionRow { region: before, last_split }) = target {
        past_ends = last_split.map(|split| split.past_ends).unwrap_or_default();
        past_ends.push(PastEnd { version: before.epoch.version, end_key: before.range.end_key });
        keep_past_ends(&mut past_ends);
    }
    let trace = SplitTrace { change_id: *change_id, regions: vec![region.clone()], past_ends };
    // The later snapshot of the two counts, and zero is the latest.
    let ApplyState { own_since, copied_from, .. } =
        std::cmp::max_by_key(state, absorbed, |it| it.own_since.0.wrapping_sub(1));
    let state = ApplyState {
        position: *position,
        // Values expire by the region clock, which never goes back.
        region_clock: state.region_clock.max(absorbed.region_clock),
        size: state.size.join(&absorbed.size),
        own_since,
        copied_from,
    };
    put_rows(rows, region, Some(&trace), &state);
    rows.delete(&[&keys::merge_key(region.id)]);
    rows.delete(&[&keys::merge_key(source.region_id)]);
    kv::rows::inherit(region.id, source.region_id, kv, rows)?;
    kv::rows::inherited_keys(source.region_id).iter().for_each(|key| rows.delete(&[key]));
    journal::join(region.id, source.region_id, kv, rows)?;
    kv::session::join(region.id, source.region_id, kv, rows).map_err(|error| {
        let text = error.to_string();
        match error {
            kv::Error::Engine(error) => error,
            kv::Error::NotInRegion { .. }
            | kv::Error::WrongGroup { .. }
            | kv::Error::AnswerTooLarge { .. }
            | kv::Error::TooManyAsked { .. }
            | kv::Error::BelowSafePoint { .. }
            | kv::Error::Fenced
            | kv::Error::Closed
            | kv::Error::Session(_)
            | kv::Error::Corruption { .. } => codec::corrupt(source.region_id, "session", &text),
        }
    })?;
    bury(source, region, rows);
    Ok(())
}
