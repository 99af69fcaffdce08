//! The effect of a split on the data: new descriptors, while every key stays where it is.

use std::{collections::BTreeMap, ops::ControlFlow, sync::Arc};

use engine::{BornRegion, KvBatch, KvEngine, LifecycleChange, LifecycleRecord};
use kv::keys::{self, Key};
use types::{PastEnd, Region, RegionId, SplitTrace};

use super::birth::first_position;
use crate::{
    apply::ApplyWorker,
    disk::codec::{self, ApplyState, RegionRow},
    limits::SESSION_COPY_BYTES,
    mail::{ApplyMail, Birth, OperationMail, SplitStage, UpkeepMail},
    operation::{
        journal,
        rows::{delete_data, keep_past_ends, put_rows, write_record},
    },
    size::SizeEstimate,
    view::{RegionView, ViewState},
};

impl ApplyWorker {
    /// Writes the effect, shows the new regions to everyone, and lets the children's peers begin.
    pub(in crate::operation) fn split(&mut self, record: LifecycleRecord, births: Vec<Birth>) {
        let LifecycleChange::Split { region, position, region_clock, change_id, children } = &record.change
        else {
            return;
        };
        let parent = region.id;
        // Behind a snapshot that came meanwhile there is nothing to divide.
        let Some(applier) = self.regions.get_mut(&parent).filter(|applier| applier.is_paused()) else {
            return self.parts.directory.end_change(parent);
        };
        if children.iter().any(|child| child.is_dropped) {
            // Keys go while reads in the parent's old range may still be answered: the view makes those reads start
            // again.
            applier.view.update(|view| view.installing_to = position.index);
        }
        let kv = &*self.parts.kv;
        let written = write_record(kv, &record, |rows| write_effect(kv, &record.change, rows));
        if self.parts.error_handler.or_fail_peer(parent, "split a region", written).is_none() {
            return;
        }
        let count = births.len() + 1;
        tracing::info!(name: telemetry::EVENT, region = parent.0, version = region.epoch.version, "region {parent} is split into {count} regions");
        let regions = parts(region, children);
        let sizes = applier.divide_size(&regions, *position);
        let waiting = applier.resume(region.clone(), *position, *change_id);
        let divided = Arc::clone(&applier.region);
        let state = ApplyState { region_clock: *region_clock, ..applier.state };
        self.effects.dirty.insert(parent);
        self.write_sizes(&births, &regions, &sizes, state);
        let sizes: BTreeMap<_, _> =
            regions.iter().map(|region| region.id).zip(sizes.iter().map(SizeEstimate::estimate)).collect();
        for birth in &births {
            let size = sizes.get(&birth.region.id).copied().unwrap_or_default();
            self.parts.views.insert(birth.region.id, RegionView::new(ViewState { size, ..birth.view() }));
        }
        let regions = std::iter::once(&divided).chain(births.iter().map(|birth| &birth.region));
        self.parts.directory.set_all(regions);
        self.parts.directory.end_change(parent);
        // The parent is published before its children can be heard of.
        self.commit();
        for birth in births {
            let child = birth.region.id;
            self.parts.router.send_apply(child, ApplyMail::Open(child));
            self.parts.router.send_operation(child, OperationMail::Split(SplitStage::Born(Box::new(birth))));
        }
        self.parts.router.upkeep.send(UpkeepMail::RecordApplied(Box::new(record)));
        for committed in waiting {
            self.on_mail(ApplyMail::Commit(committed));
        }
    }

    /// Writes the sizes of the children where the parent's applier knows them better than the record's effect does.
    fn write_sizes(
        &mut self,
        births: &[Birth],
        regions: &[Region],
        sizes: &[SizeEstimate],
        parent: ApplyState,
    ) {
        for (region, size) in regions.iter().zip(sizes).filter(|(_, size)| !size.is_rough) {
            let Some(birth) = births.iter().find(|birth| birth.region.id == region.id) else { continue };
            let state = ApplyState { position: birth.first, size: *size, ..parent };
            let key = keys::apply_state_key(region.id);
            self.round.put_encoded(&key, |row| codec::encode_apply_state(&state, row));
        }
    }
}

/// Adds the effect of a split's record to `rows`.
pub(in crate::operation) fn write_effect(
    kv: &dyn KvEngine,
    change: &LifecycleChange,
    rows: &mut KvBatch,
) -> engine::Result<()> {
    let LifecycleChange::Split { region, position, region_clock, change_id, children } = change else {
        return Ok(());
    };
    copy_sessions(kv, region.id, children)?;
    let past_ends = past_ends(kv, region, children)?;
    let trace = SplitTrace { change_id: *change_id, regions: parts(region, children), past_ends };
    let state = ApplyState::read(region.id, |key| kv.get(key))?;
    let size = state.map_or(SizeEstimate::UNKNOWN, |state| state.size).share(children.len() as u64 + 1);
    let state =
        ApplyState { position: *position, region_clock: *region_clock, size, ..state.unwrap_or_default() };
    put_rows(rows, region, Some(&trace), &state);
    let mut whole = region.range.clone();
    children.iter().for_each(|child| whole.widen(child.region.range.clone()));
    let journal = journal::of_children(region.id, &whole, kv)?;
    for BornRegion { region: child, is_dropped, .. } in children {
        if *is_dropped {
            delete_data(rows, child.id, &child.range);
        } else {
            kv::rows::inherit(child.id, region.id, kv, rows)?;
            journal.iter().for_each(|state| state.write(child.id, rows));
            put_rows(
                rows,
                child,
                None,
                &ApplyState { position: first_position(position, child.id), ..state },
            );
        }
    }
    Ok(())
}

/// Returns the regions of a split, in order of their keys.
fn parts(parent: &Region, children: &[BornRegion]) -> Vec<Region> {
    std::iter::once(parent).chain(children.iter().map(|child| &child.region)).cloned().collect()
}

/// Returns the end keys that the region had before this split and before earlier ones, as far as they are kept.
fn past_ends(kv: &dyn KvEngine, parent: &Region, children: &[BornRegion]) -> engine::Result<Vec<PastEnd>> {
    let earlier = RegionRow::read(parent.id, |key| kv.get(key))?.and_then(|row| row.last_split);
    let mut ends = earlier.map(|split| split.past_ends).unwrap_or_default();
    if let Some(last) = children.last() {
        let version = parent.epoch.version - children.len() as u64;
        ends.push(PastEnd { version, end_key: last.region.range.end_key.clone() });
    }
    keep_past_ends(&mut ends);
    Ok(ends)
}

/// Copies all sessions of the parent to each child that begins on this store, for a client may repeat any of its last writes to
/// any child. They may take several batches. That is safe: the children do not exist yet, and a replay writes the same rows again.
fn copy_sessions(kv: &dyn KvEngine, parent: RegionId, children: &[BornRegion]) -> engine::Result<()> {
    let range = keys::session_range(parent);
    let (mut batch, mut written) = (KvBatch::new(), Ok(()));
    kv.snapshot().scan(&range.start_key, &range.end_key, false, &mut |key, value| {
        let Some(Key::Session(_, row)) = keys::parse(key) else { return ControlFlow::Continue(()) };
        for child in children.iter().filter(|child| !child.is_dropped) {
            batch.put(&[&keys::session_key(child.region.id, row)], &[value]);
        }
        if batch.size_bytes() >= SESSION_COPY_BYTES {
            written = kv.write(&batch);
            batch.clear();
        }
        if written.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    written?;
    if batch.is_empty() { Ok(()) } else { kv.write(&batch) }
}
