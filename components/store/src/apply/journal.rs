//! A region's journal, as its applier writes and trims it.

use std::sync::{Arc, atomic::Ordering};

use engine::KvEngine;
use kv::journal::{Capture, Head, Trim};
use types::{
    RegionId,
    feed::{Feeds, Position},
};

use super::{Applier, ApplyWorker, effects::Effects};
use crate::journal::{JournalState, Journals, Waiter};

pub(super) struct Journal {
    state: Arc<JournalState>,
    /// That of the region's own anchor, if it has been read.
    head: Option<Head>,
}

impl Applier {
    /// Takes the row from the engine, or from the round that has just written it.
    pub(super) fn load_journal(
        &mut self,
        get: impl FnOnce(&[u8]) -> engine::Result<Option<bytes::Bytes>>,
    ) -> engine::Result<()> {
        let state = JournalState::read(self.region_id(), get)?.map(Arc::new);
        self.view.update(|view| view.journal.clone_from(&state));
        self.journal = state.map(|state| Box::new(Journal { state, head: None }));
        Ok(())
    }

    /// Reports the rows that the replica has at its opening. Unreadable heads may hide any.
    pub(super) fn report_journal(&self, engine: &dyn KvEngine, journals: &Journals) {
        let Some(journal) = &self.journal else { return };
        let newest = Head::all_in(&self.region.range, &*engine.snapshot()).map_or(Position::MAX, |heads| {
            heads.iter().map(|head| head.newest).fold(journal.state.newest_elsewhere(), Ord::max)
        });
        journals.watched.lock().on_open(newest);
    }

    /// Begins to capture the changes of an entry, if the region has keys of a feed.
    pub(super) fn begin_capture(&self, round: &mut kv::Round) -> Option<Capture> {
        self.recorded_feeds().map(|feeds| Capture::begin(feeds, round))
    }

    /// Returns the feeds, if the region has keys of one.
    pub(super) fn recorded_feeds(&self) -> Option<&Arc<Feeds>> {
        let feeds = &self.journal.as_ref()?.state.feeds;
        feeds.overlapping(&self.region.range).next().map(|_| feeds)
    }

    pub(super) fn end_capture(
        &mut self,
        capture: Capture,
        engine: &dyn KvEngine,
        round: &mut kv::Round,
        effects: &mut Effects,
    ) -> kv::Result<()> {
        let head = &mut self.journal.as_mut().expect("a region keeps its journal").head;
        let before_bytes = round.batch().size_bytes();
        let last = capture.write(&self.region, self.state.position.index, head, engine, round)?;
        effects.journal_bytes += round.batch().size_bytes() - before_bytes;
        effects.journal_rows.extend(last.map(|last| (Arc::clone(&self.region), last)));
        Ok(())
    }

    /// Takes a newer list. It holds from the next entry on.
    pub(super) fn set_feeds(
        &mut self,
        feeds: &Feeds,
        engine: &dyn KvEngine,
        round: &mut kv::Round,
        effects: &mut Effects,
    ) -> engine::Result<()> {
        let mut state = self.journal_state();
        if feeds.revision > state.feeds.revision {
            state.feeds = Arc::new(feeds.clone());
            effects.has_new_journal = true;
            self.write_journal(&state, engine, round)?;
        }
        Ok(())
    }

    /// Removes rows, unless the anchor has changed its region, or has been trimmed, since the plan.
    fn trim(&mut self, trim: &Trim, engine: &dyn KvEngine, round: &mut kv::Round) -> engine::Result<()> {
        if self.is_paused() || !self.region.range.contains_key(&trim.head.anchor) {
            return Ok(());
        }
        let head = Head::read(&trim.head.anchor, |key| round.get(engine, key))?;
        let Some(head) = head.filter(|head| head.oldest == trim.head.oldest) else { return Ok(()) };
        let mut state = self.journal_state();
        state.floor = state.floor.max(trim.upto);
        self.write_journal(&state, engine, round)?;
        head.trim(trim, round.batch_mut());
        Ok(())
    }

    fn journal_state(&self) -> JournalState {
        self.journal.as_ref().map(|journal| (*journal.state).clone()).unwrap_or_default()
    }

    /// Reads the row back, because the keys of a command's list are slices that would keep their entry in the ledger.
    fn write_journal(
        &mut self,
        state: &JournalState,
        engine: &dyn KvEngine,
        round: &mut kv::Round,
    ) -> engine::Result<()> {
        state.write(self.region_id(), round.batch_mut());
        self.load_journal(|key| round.get(engine, key))
    }
}

impl ApplyWorker {
    /// Reports the rows of the round before they are written. Returns the calls to answer afterwards.
    pub(super) fn report_journal_rows(&mut self) -> Vec<Waiter> {
        let (lasts, journals) = (std::mem::take(&mut self.effects.journal_rows), &self.parts.journals);
        if lasts.is_empty() {
            return Vec::new();
        }
        journals
            .new_bytes
            .fetch_add(std::mem::take(&mut self.effects.journal_bytes) as u64, Ordering::Relaxed);
        journals.watched.lock().on_batch(&lasts, self.round.batch())
    }

    pub(super) fn trim(&mut self, trims: Vec<(RegionId, Trim)>) {
        // In a batch of their own, because a range deletion slows the reads of all commands in its round.
        self.commit();
        for (region_id, trim) in trims {
            let Some(applier) = self.regions.get_mut(&region_id) else { continue };
            if let Err(error) = applier.trim(&trim, &*self.parts.kv, &mut self.round) {
                self.parts.error_handler.note(region_id, &error.into());
            }
        }
        self.commit();
    }
}
