//! A store's answers to a watch. The crate `watch` combines those of all stores.
//!
//! A leader's answer covers a region if, both before and after the engine snapshot, its replica here [is proven to lead](super::leadership),
//! in the same term and epoch, and has applied an entry of that term. Then the snapshot has every write of earlier leaders, this leader has
//! a claim for each of its own that the snapshot lacks, and a later leader fetches a higher timestamp before it writes.

use std::{collections::BTreeMap, ops::ControlFlow, sync::Arc};

use actor::Now;
use bytes::Bytes;
use engine::KvSnapshot;
use kv::{
    journal::{Head, malformed},
    keys::TxnRow,
    txn::codec::LockRow,
};
use types::{
    Fault, Feature, Index, KeyRange, PeerRole, Region,
    feed::{JournalAnswer, JournalCall, JournalStep, Position, Row, RowPage, TrimmedRegion},
    txn::Timestamp,
};

use super::{
    Parts,
    backlogs::{Backlogs, Reading},
    leadership::{Call, Leadership},
};
use crate::{
    error::{Error, Result},
    journal::{JournalState, Waiter},
    limits::JOURNAL_WAIT_MAX,
    mail::JournalRequest,
    view::{RegionView, ViewState},
};

/// The regions for which a store answers, and their data.
struct Covered {
    /// Ascending.
    regions: Vec<(Arc<Region>, Arc<JournalState>)>,
    snapshot: Box<dyn KvSnapshot>,
}

/// Answers a call, or lets it wait.
pub(super) fn answer(call: Call, leadership: &mut Leadership, backlogs: &mut Backlogs, parts: &Parts) {
    let (request, answer) = match call.request.call.step {
        JournalStep::Await => return wait(call.request, parts),
        JournalStep::Hold => unreachable!("the store's handle takes holds"),
        JournalStep::Recall => {
            let answer = recall(&call.request.call, backlogs, parts);
            (call.request, answer)
        }
        step @ (JournalStep::Resolve | JournalStep::Read) => {
            let regions = parts.directory.overlapping(&call.request.call.part);
            let views = regions.iter().filter_map(|it| parts.views.find(it.id));
            let led = Vec::from_iter(views.filter(|it| it.is_leader()));
            let Some(passed) = leadership.pass(call, &led, parts) else { return };
            let cover =
                || Covered::take(&led, |state, now| leadership.tenure(state, &passed, now, parts), parts);
            let answer = match step == JournalStep::Resolve {
                true => resolve(&passed.request.call, cover, parts),
                false => read(&passed.request.call, cover(), backlogs, parts),
            };
            (passed.request, answer)
        }
    };
    // This comes last, because a recovery drops the feeds before it lets a region go back in its history.
    let is_known = parts.journals.settings.lock().0.find(request.call.feed_id).is_some();
    request.responder.reply(if is_known {
        answer
    } else {
        Err(Error::busy("the store does not know the feed"))
    });
}

fn wait(JournalRequest { call, arrived, responder, .. }: JournalRequest, parts: &Parts) {
    let waiter = Waiter { after: call.after, until: arrived + JOURNAL_WAIT_MAX, responder };
    let mut watched = parts.journals.watched.lock();
    if watched.has_changed(arrived, &call.keys, call.after) {
        drop(watched);
        return waiter.wake();
    }
    let refused = watched.wait(arrived, &call.keys, waiter);
    drop(watched);
    if let Some(Waiter { responder, .. }) = refused {
        responder.reply(Err(Error::busy("too many watches wait on this store")));
    }
}

fn resolve(call: &JournalCall, cover: impl FnOnce() -> Covered, parts: &Parts) -> Result<JournalAnswer> {
    parts.health.note_timestamp(call.upto.ts.0);
    // An entry whose claim has ended by now is in the snapshot.
    let mut claims = parts.txns.max_ts.raise_all(call.upto.ts);
    let mut covered = cover();
    covered.regions.retain(|(_, journal)| journal.feeds.find(call.feed_id).is_some());
    claims.sort_unstable();
    let mut answer = covered.answer(call.upto);
    for (region, journal) in &covered.regions {
        let first = claims.get(claims.partition_point(|(id, _)| *id < region.id));
        if let Some((_, ts)) = first.filter(|(id, _)| *id == region.id) {
            answer.upto = answer.upto.min(Position::end_of(ts.previous()));
        }
        answer.newest = answer.newest.max(journal.newest_elsewhere());
    }
    if let Some((ts, start_ts)) =
        covered.first_lock(&call.keys, parts)?.filter(|(ts, _)| *ts <= answer.upto.ts)
    {
        (answer.upto, answer.lock_ts) = (Position::end_of(ts.previous()), start_ts);
    }
    // Both positions are upper bounds. The first is cheap, and ignores the changes of other keys.
    let of_keys = parts.journals.watched.lock().newest(parts.clock.monotonic(), &call.keys);
    if of_keys > call.after {
        let heads = covered.heads(&KeyRange::ALL, parts)?;
        answer.newest = heads.iter().map(|head| head.newest).fold(answer.newest, Ord::max);
    } else {
        answer.newest = of_keys;
    }
    answer.newest = answer.newest.min(of_keys);
    Ok(answer)
}

fn read(
    call: &JournalCall,
    mut covered: Covered,
    backlogs: &mut Backlogs,
    parts: &Parts,
) -> Result<JournalAnswer> {
    let mut answer = covered.answer(call.upto);
    let journals = || covered.regions.iter().map(|(_, journal)| journal);
    answer.floor = journals().map(|it| it.floor).max().unwrap_or_default();
    answer.origin_key =
        journals().filter(|it| it.inherited > call.after).map(|it| &it.origin_key).min().cloned();
    if answer.floor > call.after && !parts.version.get().has(Feature::JournalHolds) {
        return Ok(answer);
    }
    for (region, _) in covered.regions.extract_if(.., |(_, journal)| journal.floor > call.after) {
        answer.trimmed.push(describe(&region, parts).ok_or(Error::RegionNotFound(region.id))?);
    }
    covered.fill(answer, call, backlogs, parts)
}

fn recall(call: &JournalCall, backlogs: &mut Backlogs, parts: &Parts) -> Result<JournalAnswer> {
    let asked = BTreeMap::from_iter(call.trimmed.iter().map(|it| (it.region_id, it)));
    let views = Vec::from_iter(asked.keys().filter_map(|id| parts.views.find(*id)));
    let mut covered = Covered::take(&views, |state, _| proof(state, asked[&state.region_id]), parts);
    covered.regions.retain(|(_, journal)| journal.floor <= call.after);
    covered.regions.sort_by(|(left, _), (right, _)| left.range.start_key.cmp(&right.range.start_key));
    // A replica that only lags is in neither list, and is asked again.
    let lacking = |state: &ViewState| {
        let is_trimmed = state.journal.as_ref().is_some_and(|journal| journal.floor > call.after);
        (is_trimmed || state.is_quarantined).then(|| asked[&state.region_id].clone())
    };
    let answer = JournalAnswer {
        trimmed: views.iter().filter_map(|view| view.read(lacking)).collect(),
        recalled_ids: covered.regions.iter().map(|(region, _)| region.id).collect(),
        ..JournalAnswer::default()
    };
    covered.fill(answer, call, backlogs, parts)
}

impl Covered {
    /// Covers the regions whose proof is the same before and after the snapshot.
    fn take<T: PartialEq>(
        views: &[Arc<RegionView>],
        proof: impl Fn(&ViewState, Now) -> Option<T>,
        parts: &Parts,
    ) -> Covered {
        let now = parts.clock.now();
        let before = Vec::from_iter(views.iter().map(|view| view.read(|state| proof(state, now))));
        // It fills the cache: neighbouring anchors share a block in each file, which every seek would otherwise read and decompress.
        let snapshot = parts.kv.snapshot();
        let now = parts.clock.now();
        let regions = views.iter().zip(before).filter_map(|(view, before)| {
            view.read(|state| {
                let is_proven = before.is_some() && proof(state, now) == before;
                state.region.clone().zip(state.journal.clone()).filter(|_| is_proven)
            })
        });
        Covered { regions: regions.collect(), snapshot }
    }

    /// Adds the next page of these regions to an answer. None of them has trimmed a row after the cursor.
    fn fill(
        &self,
        mut answer: JournalAnswer,
        call: &JournalCall,
        backlogs: &mut Backlogs,
        parts: &Parts,
    ) -> Result<JournalAnswer> {
        let page = self.read_page(call, &self.answer(call.upto).covered, backlogs, parts)?;
        answer.upto = page.upto();
        for row in page.into_rows() {
            let mut bytes = Vec::new();
            let changes = row.changes(&call.keys).ok_or_else(|| failed(None, malformed(), parts))?;
            changes.iter().for_each(|change| change.put(&mut bytes));
            answer.rows.extend((!bytes.is_empty()).then(|| Row { bytes: bytes.into(), ..row }));
        }
        Ok(answer)
    }

    fn read_page(
        &self,
        call: &JournalCall,
        covered: &[KeyRange],
        backlogs: &mut Backlogs,
        parts: &Parts,
    ) -> Result<RowPage> {
        let bytes_max = parts.ledger.slice_bytes(usize::try_from(call.bytes_max).unwrap_or(usize::MAX));
        let (mut page, mut reading) = (RowPage::new(call.upto, bytes_max), backlogs.take(call));
        let Reading { merge, heads, scanned, .. } = &mut reading;
        // A retry asks for fewer keys, and leaders change. Neither is a reason to scan the heads of all regions again.
        let mut missing = covered.iter().filter_map(|range| scanned.rest_of(range));
        if let Some(mut keys) = missing.next() {
            missing.for_each(|range| keys.widen(range));
            heads
                .extend(self.heads(&keys, parts)?.into_iter().filter(|it| !scanned.contains_key(&it.anchor)));
            scanned.extend(covered.iter().cloned());
        }
        heads.retain(|head| head.newest > call.after);
        let heads = Vec::from_iter(heads.iter().filter(|head| self.find(&head.anchor).is_some()).cloned());
        merge
            .fill(&mut page, &heads, backlogs.ahead_bytes(bytes_max, heads.len(), parts), &*self.snapshot)
            .map_err(|(head, error)| failed(self.find(&head.anchor), error, parts))?;
        backlogs.keep(call, reading, page.upto(), parts);
        Ok(page)
    }

    fn answer(&self, upto: Position) -> JournalAnswer {
        let runs = self.regions.chunk_by(|(left, _), (right, _)| left.range.end_key == right.range.start_key);
        let covered = runs.filter_map(|run| hull(run.iter().map(|(region, _)| region))).collect();
        JournalAnswer { covered, upto, ..JournalAnswer::default() }
    }

    fn heads(&self, keys: &KeyRange, parts: &Parts) -> Result<Vec<Head>> {
        let mut heads = self.scan(parts, |range| match range.overlaps(keys) {
            true => Head::all_in(&range.intersection(keys), &*self.snapshot),
            false => Ok(Vec::new()),
        })?;
        heads.retain(|head| self.find(&head.anchor).is_some());
        Ok(heads)
    }

    /// Returns the least timestamp at which a lock on these keys can commit, with the start of its transaction.
    fn first_lock(&self, keys: &KeyRange, parts: &Parts) -> Result<Option<(Timestamp, Timestamp)>> {
        let firsts = self.scan(parts, |range| {
            let (rows, mut first, mut is_malformed) =
                (TxnRow::Lock.range(&range.intersection(keys)), None, false);
            if rows.start_key < rows.end_key {
                self.snapshot.scan(&rows.start_key, &rows.end_key, false, &mut |key, value| {
                    let (key, _) = TxnRow::Lock.split(key);
                    match self.find(key).map(|_| LockRow::decode(key, Bytes::copy_from_slice(value))) {
                        Some(Ok(row)) => {
                            first = row
                                .least_change_ts()
                                .map(|ts| {
                                    (ts.max(parts.txns.pushes.least_commit_ts(&row.lock)), row.lock.start_ts)
                                })
                                .into_iter()
                                .chain(first)
                                .min()
                        }
                        Some(Err(_)) => is_malformed = true,
                        None => {}
                    }
                    ControlFlow::Continue(())
                })?;
            }
            if is_malformed { Err(malformed()) } else { Ok(Vec::from_iter(first)) }
        })?;
        Ok(firsts.into_iter().min())
    }

    /// Scans all regions at once. After an error it scans each alone: the corrupt rows may be those of a replica between them.
    fn scan<T>(&self, parts: &Parts, scan: impl Fn(&KeyRange) -> engine::Result<Vec<T>>) -> Result<Vec<T>> {
        let regions = || self.regions.iter().map(|(region, _)| region);
        hull(regions()).map_or(Ok(Vec::new()), |range| scan(&range)).or_else(|_| {
            let each = regions()
                .map(|region| scan(&region.range).map_err(|error| failed(Some(region), error, parts)));
            Ok(each.collect::<Result<Vec<_>>>()?.into_iter().flatten().collect())
        })
    }

    fn find(&self, key: &[u8]) -> Option<&Region> {
        let (region, _) =
            self.regions.get(self.regions.partition_point(|(it, _)| !it.range.end().is_behind(key)))?;
        region.range.contains_key(key).then_some(region)
    }
}

/// Returns the keys from the first to the last of these regions.
fn hull<'a>(mut regions: impl DoubleEndedIterator<Item = &'a Arc<Region>>) -> Option<KeyRange> {
    let first = regions.next()?;
    Some(KeyRange::new(
        first.range.start_key.clone(),
        regions.next_back().unwrap_or(first).range.end_key.clone(),
    ))
}

fn failed(region: Option<&Region>, error: engine::Error, parts: &Parts) -> Error {
    let error = kv::Error::from(error);
    region.into_iter().for_each(|region| _ = parts.error_handler.note(region.id, &error));
    Error::Refused(format!("the journal cannot be read: {error}"))
}

/// Describes a region that this store leads. A watch waits for the stores that it names, so they must be able to answer.
fn describe(region: &Region, parts: &Parts) -> Option<TrimmedRegion> {
    // The view's commit index is written before an applier gets the entry.
    let (index, own) = parts.views.find(region.id)?.read(|state| (state.commit_index, state.peer.id));
    let condition = parts.health.condition.lock();
    let is_failing = |fault| [Fault::Full, Fault::Stuck, Fault::ReadsStuck, Fault::CutOff].contains(&fault);
    let voters = region.peers.iter().filter(|peer| peer.id != own && peer.role != PeerRole::Learner);
    let store_ids = voters.map(|peer| peer.store_id).filter(|id| {
        let mut unfit = condition.unfit_stores.iter().filter(|(other, _)| other == id);
        !condition.suspected.contains(id)
            && !unfit.any(|(_, unfitness)| Fault::all(*unfitness).any(is_failing))
    });
    Some(TrimmedRegion {
        region_id: region.id,
        version: region.epoch.version,
        index,
        store_ids: store_ids.collect(),
    })
}

/// Returns a value if the replica has reached its leader's state. The value changes when a snapshot or a split replaces the data.
///
/// The leader has every row up to a resolved position, and names its epoch version and commit index. Apply is deterministic, so a
/// replica that has reached both has written the same rows. It need not know whether that leader still leads.
fn proof(state: &ViewState, leaders: &TrimmedRegion) -> Option<Index> {
    let has_reached = state.region.as_ref().is_some_and(|region| region.epoch.version == leaders.version)
        && state.applied.index >= leaders.index;
    (has_reached && !state.is_installing() && !state.is_frozen() && !state.is_quarantined)
        .then_some(state.installing_to)
}
