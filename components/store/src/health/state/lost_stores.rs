//! The stores that an operator has declared lost for good (decision 0033).
//!
//! Invariants, on which the recovery of a lost quorum rests:
//!
//! - A store that is lost is lost for good. Its row is durable before a recovery relies on it, and no call removes it.
//! - Nothing that a lost store sends is carried out here. But it is heard: it shows that the store lives.
//! - This store declares another one lost, and forces a leader, only while every lost store is silent.

use std::collections::BTreeMap;

use bytes::Bytes;
use engine::{LogBatch, LogEngine};
use parking_lot::Mutex;
use types::{Instant, StoreId};

use crate::{
    error::{Error, Result},
    limits::LOST_AFTER,
};

/// The prefix of the rows of lost stores in the log engine. The id follows, in 8 bytes.
const ROW_PREFIX: &[u8] = b"lost:";

/// The lost stores, and the last sign of life of every store.
pub(crate) struct LostStores {
    opened_at: Instant,
    stores: Mutex<BTreeMap<StoreId, KnownStore>>,
}

/// Another store.
#[derive(Clone, Copy, Default)]
struct KnownStore {
    heard_at: Option<Instant>,
    is_lost: bool,
}

impl LostStores {
    pub(crate) fn load(log: &dyn LogEngine, now: Instant) -> engine::Result<LostStores> {
        let lost = saved(log)?.into_iter();
        let stores = lost.map(|id| (id, KnownStore { heard_at: None, is_lost: true })).collect();
        Ok(LostStores { opened_at: now, stores: Mutex::new(stores) })
    }

    /// Notes a sign of life of a store. Returns whether the store is lost.
    pub(crate) fn note(&self, now: Instant, store: StoreId) -> bool {
        let mut stores = self.stores.lock();
        let known = stores.entry(store).or_default();
        known.heard_at = Some(now);
        known.is_lost
    }

    pub(crate) fn is_lost(&self, store: StoreId) -> bool {
        self.stores.lock().get(&store).is_some_and(|known| known.is_lost)
    }

    pub(crate) fn ids(&self) -> Vec<StoreId> {
        self.stores.lock().iter().filter(|(_, known)| known.is_lost).map(|(id, _)| *id).collect()
    }

    /// Returns the stores that have given a sign of life a short while ago.
    pub(crate) fn heard_stores(&self, now: Instant) -> Vec<StoreId> {
        let is_heard = |known: &KnownStore| known.heard_at.is_some_and(|at| now.since(at) < LOST_AFTER);
        self.stores.lock().iter().filter(|(_, known)| is_heard(known)).map(|(id, _)| *id).collect()
    }

    /// Returns a lost store that has given a sign of life a short while ago. After a start, every one counts as heard.
    pub(crate) fn living(&self, now: Instant) -> Option<StoreId> {
        self.ids().into_iter().find(|store| !self.is_silent(now, *store))
    }

    pub(crate) fn is_silent(&self, now: Instant, store: StoreId) -> bool {
        let heard_at = self.stores.lock().get(&store).and_then(|known| known.heard_at);
        now.since(heard_at.unwrap_or(self.opened_at)) >= LOST_AFTER
    }

    fn close(&self, lost: &[StoreId]) {
        let mut stores = self.stores.lock();
        lost.iter().for_each(|id| stores.entry(*id).or_default().is_lost = true);
    }

    /// Shuts stores out, durably. Blocks.
    pub(crate) fn save(&self, lost: &[StoreId], log: &dyn LogEngine) -> Result<()> {
        let row = |id: &StoreId| ([ROW_PREFIX, &id.0.to_be_bytes()].concat().into(), Some(Bytes::new()));
        let batch = LogBatch { local_rows: lost.iter().map(row).collect(), ..LogBatch::default() };
        let written = log.write(&batch, true);
        written.map_err(|error| Error::Refused(format!("the lost stores cannot be recorded: {error}")))?;
        self.close(lost);
        Ok(())
    }
}

/// Returns the lost stores that a log engine remembers.
fn saved(log: &dyn LogEngine) -> engine::Result<Vec<StoreId>> {
    let rows = log.local_rows()?;
    let ids = rows.iter().filter_map(|(key, _)| key.strip_prefix(ROW_PREFIX)?.try_into().ok());
    Ok(ids.map(u64::from_be_bytes).map(StoreId).collect())
}
