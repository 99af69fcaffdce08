//! Corruption of one region, and failures of the store as a whole (decision 0007).
//!
//! Corruption outside a quarantine passes through [`ErrorHandler::report`], which knows the region and decides what follows. A failed write or
//! fsync, a full disk and a lack of file descriptors belong to no region, and end the store. Only this file holds the
//! [`Fatal`] port, and `cargo tidy` lists the actions that may fail without a region.
//!
//! # Caveats
//!
//! A peer that cannot apply an entry or read its log goes into quarantine ([`crate::isolate`]). Corruption that stops the record
//! of an operation ends the store. Corruption that the start finds is an [`OpenError`](crate::OpenError), and a survey for a
//! recovery returns its error to the operator.

use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    fmt::Display,
    sync::Arc,
};

use engine::DiskAction;
use parking_lot::Mutex;
use telemetry::names;
use types::{CorruptPeer, PeerId, RegionId};

use crate::limits::CORRUPTION_ERRORS_MAX;

/// Called once when the store has to stop; the process ends.
pub type Fatal = Arc<dyn Fn(&str) + Send + Sync>;

/// The corruption that this run of the store has met, and the port that ends the store.
pub(crate) struct ErrorHandler {
    /// The regions whose peers are corrupt, with `true` for those in quarantine.
    regions: Mutex<BTreeMap<RegionId, bool>>,
    /// The first errors of the engine that have shown it.
    errors: Mutex<BTreeSet<String>>,
    /// The regions whose log differs from their leader's, with `true` for those whose peer must not be replaced.
    diverged: Mutex<BTreeMap<RegionId, bool>>,
    fatal: Fatal,
}

/// The way in which a region's corruption shows.
#[derive(Clone, Copy)]
pub(crate) enum Cause<'a> {
    /// The peer lacks a row or an entry without which it cannot reach the state of the other peers. The store ends.
    Peer { doing: &'a str, error: &'a dyn Display },
    /// A read for a client, a count or a snapshot has failed. The store hands over its leaderships, so that sound
    /// replicas serve, and tells placement.
    Read(&'a kv::Error),
    /// A read of a region's past has failed: of its earlier ranges, or of a removed peer's data. The store does without.
    Past { doing: &'a str, error: &'a dyn Display },
    /// The log differs from the leader's. The peer refuses the leader's entries, and either store may be the faulty one.
    Diverged { leader: PeerId, is_kept: bool },
}

impl ErrorHandler {
    pub(crate) fn new(fatal: Fatal) -> ErrorHandler {
        ErrorHandler {
            regions: Mutex::default(),
            errors: Mutex::default(),
            diverged: Mutex::default(),
            fatal,
        }
    }

    /// Logs the corruption of a region, and does what its cause demands.
    pub(crate) fn report(&self, region_id: RegionId, cause: Cause<'_>) {
        let region = region_id.0;
        let corrupt = || format!("the data of region {region} on this store is corrupt");
        match cause {
            Cause::Peer { doing, error } => {
                tracing::error!(region, doing, %error, "{}", corrupt());
                (self.fatal)(&format!("{}: {doing}: {error}", corrupt()));
            }
            Cause::Read(error) => {
                metrics::counter!(names::KV_DAMAGED_READS).increment(1);
                self.keep_error(error);
                if let Entry::Vacant(place) = self.regions.lock().entry(region_id) {
                    place.insert(false);
                    tracing::error!(region, %error, "{}", corrupt());
                }
            }
            Cause::Past { doing, error } => tracing::error!(region, doing, %error, "{}", corrupt()),
            Cause::Diverged { leader, is_kept } => {
                let is_new = self.diverged.lock().insert(region_id, is_kept).is_none();
                metrics::counter!(names::RAFT_LOGS_DIVERGED).increment(u64::from(is_new));
                let how = if is_kept {
                    "in a committed entry: other stores have lost acknowledged writes; keep this store's directory"
                } else {
                    "at the same index and term: the disk or the memory of this store or of the leader's is faulty"
                };
                tracing::error!(
                    region,
                    leader = leader.0,
                    "the log of this region differs from its leader's {how}"
                );
            }
        }
    }

    /// Reports the failure of a read, if it shows corruption. Returns whether it does.
    pub(crate) fn note(&self, region_id: RegionId, error: &kv::Error) -> bool {
        let is_corruption = is_kv_corruption(error);
        if is_corruption {
            self.report(region_id, Cause::Read(error));
        }
        is_corruption
    }

    /// Returns whether a peer is corrupt. One in quarantine counts: the leaders of a merge go by the other region's peer on their
    /// own store, and would wait for it for ever.
    pub(crate) fn has_corruption(&self) -> bool {
        !self.regions.lock().is_empty()
    }

    pub(crate) fn concerns(&self, region_id: RegionId) -> bool {
        self.regions.lock().contains_key(&region_id)
    }

    /// Ends a store whose directory went back in time.
    pub(crate) fn on_outdated(&self, witness: types::StoreId) {
        (self.fatal)(&crate::error::OpenError::Outdated(witness).to_string());
    }

    pub(crate) fn keep_error(&self, error: &dyn Display) {
        let mut errors = self.errors.lock();
        if errors.len() < CORRUPTION_ERRORS_MAX {
            errors.insert(error.to_string());
        }
    }

    pub(crate) fn errors(&self) -> Vec<String> {
        self.errors.lock().iter().cloned().collect()
    }

    pub(crate) fn peers(&self, peer_of: impl Fn(RegionId) -> Option<PeerId>) -> Vec<CorruptPeer> {
        let [mut regions, diverged] = [&self.regions, &self.diverged].map(|regions| {
            let mut regions = regions.lock();
            // A long read may fail after its peer has ended.
            regions.retain(|region_id, _| peer_of(*region_id).is_some());
            regions.clone()
        });
        for (region_id, _) in diverged.into_iter().filter(|(_, is_kept)| !is_kept) {
            regions.entry(region_id).or_insert(false);
        }
        let describe = |(region_id, is_quarantined)| {
            Some(CorruptPeer { region_id, peer_id: peer_of(region_id)?, is_quarantined })
        };
        regions.into_iter().filter_map(describe).collect()
    }

    pub(crate) fn on_quarantine(&self, region_id: RegionId) {
        self.regions.lock().insert(region_id, true);
    }

    pub(crate) fn on_peer_ended(&self, region_id: RegionId) {
        self.regions.lock().remove(&region_id);
        self.diverged.lock().remove(&region_id);
    }

    pub(crate) fn on_log_confirmed(&self, region_id: RegionId) {
        self.diverged.lock().remove(&region_id);
    }

    pub(crate) fn diverged_region_count(&self) -> u64 {
        self.diverged.lock().len() as u64
    }

    /// Unwraps an engine's result that a region's peer needs to go on.
    pub(crate) fn or_fail_peer<T>(
        &self,
        region_id: RegionId,
        doing: &str,
        result: engine::Result<T>,
    ) -> Option<T> {
        unless_failed(result, |error| self.fail_peer(region_id, doing, error))
    }

    /// Takes an engine's error after which a region's peer cannot go on: corruption, or else a failure of the store.
    pub(crate) fn fail_peer(&self, region_id: RegionId, doing: &str, error: &engine::Error) {
        if !is_corruption(error) {
            return self.end_store(&format!("{doing} (region {region_id})"), error);
        }
        // A merge also reads the rows of its source.
        let owner = if let engine::Error::Corruption { region, .. } = error { *region } else { None };
        self.report(owner.unwrap_or(region_id), Cause::Peer { doing, error });
    }

    /// Unwraps an engine's result that belongs to no region. A failure ends the store.
    pub(crate) fn or_fatal<T>(&self, doing: &str, result: engine::Result<T>) -> Option<T> {
        unless_failed(result, |error| self.end_store(doing, error))
    }

    /// Ends the store, which no longer knows the state of its disk.
    pub(crate) fn end_store(&self, doing: &str, error: &engine::Error) {
        (self.fatal)(&format!("{doing}: {error}"));
    }
}

/// Unwraps a result, or passes its error to `fail`.
fn unless_failed<T>(result: engine::Result<T>, fail: impl FnOnce(&engine::Error)) -> Option<T> {
    match result {
        Ok(value) => return Some(value),
        // The failure that has poisoned the engine ends the store, and tells the cause.
        Err(engine::Error::Poisoned) => {}
        Err(error) => fail(&error),
    }
    None
}

/// Returns whether stored data cannot be read. After a failure of any other action the whole engine is in doubt.
pub(crate) fn is_corruption(error: &engine::Error) -> bool {
    match error {
        engine::Error::Io { action, .. } | engine::Error::Corruption { action, .. } => {
            *action == DiskAction::Read
        }
        engine::Error::DiskFull { .. }
        | engine::Error::TooManyFiles { .. }
        | engine::Error::Poisoned
        | engine::Error::WouldWait => false,
    }
}

/// Does the same as [`is_corruption`] for an error of the state machine.
pub(crate) fn is_kv_corruption(error: &kv::Error) -> bool {
    if let kv::Error::Engine(error) = error { is_corruption(error) } else { !error.is_deterministic() }
}
