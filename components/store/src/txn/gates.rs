//! The gates behind which a leader deletes keys of transactions (docs/internals/transactions.md).
//!
//! A deletion removes locks that may be committed, and versions that tell other locks their status. So the locks in the range must
//! end first, the status of its versions must be kept, and no new one may come meanwhile. A gate refuses the prewrites of a range,
//! and the leader proposes a deletion only behind a gate whose owner has taken those steps. A gate lies in memory, and holds for one
//! [`Tenure`]: no other leader has taken a prewrite then, and a crash leaves no range closed.

use std::sync::{
    Arc, Weak,
    atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;
use parking_lot::Mutex;
use types::{
    ClusterVersion, Feature, KeyRange, RegionId, Request,
    txn::{KeepStatuses, Timestamp, TxnCommand},
};

use super::Tenure;
use crate::error::Error;

/// The refusal of prewrites in a part of a region. It ends when it is dropped.
pub struct DeletionGate {
    region_id: RegionId,
    tenure: Tenure,
    range: KeyRange,
    /// No lock asks for the status of a commit up to this.
    pub(crate) safe_point: Timestamp,
    is_settled: AtomicBool,
}

/// The gates of a store.
#[derive(Default)]
pub(crate) struct Gates(Mutex<Vec<Weak<DeletionGate>>>);

/// The gates of a leader, at the moment at which it joins requests into entries.
pub(crate) struct ClosedGates(Vec<Arc<DeletionGate>>);

impl DeletionGate {
    #[must_use]
    pub fn range(&self) -> &KeyRange {
        &self.range
    }

    /// Returns a write that changes no key, and fails if a restore has closed the range. Once the region has applied it, it has applied
    /// every prewrite that passed before the gate closed.
    #[must_use]
    pub fn barrier(&self) -> Request {
        self.keep_statuses(Vec::new())
    }

    pub(crate) fn keep_statuses(&self, keys: Vec<Bytes>) -> Request {
        TxnCommand::KeepStatuses(KeepStatuses {
            range: self.range.clone(),
            keys,
            safe_point: self.safe_point,
        })
        .into()
    }

    /// Lets deletions of the range pass. After the barrier, the caller has ended its locks and then kept its statuses.
    pub fn on_settled(&self) {
        self.is_settled.store(true, Ordering::Relaxed);
    }
}

impl Gates {
    pub(crate) fn close(
        &self,
        region_id: RegionId,
        tenure: Tenure,
        range: KeyRange,
        safe_point: Timestamp,
    ) -> Arc<DeletionGate> {
        let gate = Arc::new(DeletionGate {
            region_id,
            tenure,
            range,
            safe_point,
            is_settled: AtomicBool::new(false),
        });
        self.0.lock().push(Arc::downgrade(&gate));
        gate
    }

    pub(crate) fn has(&self, region_id: RegionId, range: &KeyRange) -> bool {
        let mut gates = self.0.lock();
        gates.retain(|gate| gate.strong_count() > 0);
        gates
            .iter()
            .filter_map(Weak::upgrade)
            .any(|gate| gate.region_id == region_id && gate.range.overlaps(range))
    }

    pub(crate) fn of(&self, region_id: RegionId, tenure: Option<Tenure>) -> ClosedGates {
        let mut gates = self.0.lock();
        gates.retain(|gate| gate.strong_count() > 0);
        let own = |gate: &Arc<DeletionGate>| gate.region_id == region_id && Some(gate.tenure) == tenure;
        ClosedGates(gates.iter().filter_map(Weak::upgrade).filter(own).collect())
    }
}

impl ClosedGates {
    /// Returns the reason why a request must not be proposed now. `gated` is its [`range_to_gate`].
    pub(crate) fn refusal(&self, request: &Request, gated: Option<&KeyRange>) -> Option<Error> {
        if let Some(command @ TxnCommand::Prewrite(_)) = request.command.txn() {
            let is_closed = self.0.iter().any(|gate| command.keys().any(|key| gate.range.contains_key(key)));
            return is_closed.then(|| Error::busy("the range of these keys is being deleted"));
        }
        let range = gated?;
        let is_settled = self
            .0
            .iter()
            .any(|gate| gate.is_settled.load(Ordering::Relaxed) && gate.range.contains_range(range));
        (!is_settled).then(|| Error::busy("the transactions of the range have not ended yet"))
    }
}

/// Returns the range of a deletion that needs a gate. That of a restore needs none: its fence has closed the range.
pub(crate) fn range_to_gate(request: &Request, version: ClusterVersion) -> Option<&KeyRange> {
    let TxnCommand::DeleteRange(range) = request.command.txn()? else { return None };
    (request.owner == 0 && !range.is_empty() && version.has(Feature::SettledDeletions)).then_some(range)
}
