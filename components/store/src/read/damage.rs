//! Damaged data that reads have met. The store reports it, and hands over its leaderships, so that sound copies serve.
//!
//! # Caveats
//!
//! An applier that meets damage stops the store, because it could not reach the state of the other peers.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use types::{PeerRole, Region, RegionId};

use crate::{Error, apply::from_kv};

/// The regions in which this run of the store has met damage.
#[derive(Default)]
pub(crate) struct Damage(Mutex<BTreeSet<RegionId>>);

impl Damage {
    pub(crate) fn is_found(&self) -> bool {
        !self.0.lock().is_empty()
    }

    /// Notes the failure of a read, if it shows damage. Returns whether it does.
    pub(crate) fn note(&self, region_id: RegionId, error: &kv::Error) -> bool {
        match error {
            kv::Error::Engine(error) if error.is_limit() || matches!(error, engine::Error::Poisoned) => false,
            kv::Error::Engine(_) | kv::Error::Corruption { .. } => {
                self.report(region_id, error);
                true
            }
            kv::Error::NotInRegion { .. }
            | kv::Error::WrongGroup { .. }
            | kv::Error::AnswerTooLarge { .. }
            | kv::Error::TooManyAsked { .. }
            | kv::Error::Session(_) => false,
        }
    }

    /// Notes the failure of a client's read, and returns its answer. The client retries if another copy can take over.
    pub(crate) fn answer(&self, error: kv::Error, region: &Region) -> Error {
        let voter_count = region.peers.iter().filter(|peer| peer.role != PeerRole::Learner).count();
        if self.note(region.id, &error) && voter_count > 1 {
            return Error::busy(
                "this copy of the region is damaged, and its store hands over the leadership",
            );
        }
        from_kv(error, region)
    }

    fn report(&self, region_id: RegionId, error: &kv::Error) {
        metrics::counter!(telemetry::names::KV_DAMAGED_READS).increment(1);
        if self.0.lock().insert(region_id) {
            tracing::error!(region = region_id.0, %error, "the data of region {region_id} on this store is damaged");
        }
    }
}
