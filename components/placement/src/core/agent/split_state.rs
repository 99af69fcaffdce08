//! The splits that an agent holds, and the check before it takes one. [`super::splits`] drives them.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use types::{Epoch, Instant, KeyMode, RegionId, StoreId};

use crate::core::{
    api::{Error, Result, SplitAt, SplitRequest, check_boundaries, protocol::Caller},
    limits::{SPLIT_KEYS_MAX, SPLIT_PARTS_MAX},
};

/// The keys that a store has found to divide a region into equal parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SplitKeysAnswer {
    /// The region's epoch when the store read it.
    pub epoch: Epoch,
    /// Keys at which the region can be divided, in their stored form.
    pub keys: Vec<Bytes>,
    pub key_count: u64,
    /// The change id of the region's last split, and the keys at which its new regions began.
    pub last_split: Option<(u64, Vec<Bytes>)>,
}

/// A split that a caller on this store requested.
#[derive(Debug)]
pub(super) struct SplitJob {
    /// The change id is zero until the agent has one.
    pub(super) request: SplitRequest,
    /// True if the caller named the epoch, and not the placement leader.
    pub(super) is_epoch_asked: bool,
    /// True if the outcome of an attempt is unknown.
    pub(super) is_uncertain: bool,
    /// The store that leads the region according to another store.
    pub(super) hint: Option<StoreId>,
}

impl SplitJob {
    /// Begins with a request, unless it is invalid for every region.
    pub(super) fn new(request: SplitRequest, key_mode: KeyMode) -> Result<SplitJob> {
        check_request(&request, key_mode)?;
        let is_epoch_asked = request.epoch.is_some();
        Ok(SplitJob { request, is_epoch_asked, is_uncertain: false, hint: None })
    }
}

/// The splits that this store carries out, and those that it carried out last.
#[derive(Debug, Default)]
pub(super) struct Splits {
    /// By change id.
    pub(super) running: BTreeMap<u64, LedSplit>,
    /// The oldest first.
    pub(super) ended: VecDeque<Ended>,
}

/// A split that this store carries out.
#[derive(Debug)]
pub(super) struct LedSplit {
    pub(super) request: SplitRequest,
    /// There are none if the store itself wanted the split.
    pub(super) callers: Vec<Caller>,
    pub(super) stage: LedStage,
    /// The split ends then, unless it has been proposed.
    pub(super) deadline: Instant,
}

/// The progress of a [`LedSplit`].
#[derive(Debug)]
pub(super) enum LedStage {
    /// The store looks for keys.
    Finding,
    /// The agent leases ids for the parts that begin at these keys.
    Leasing(Vec<Bytes>),
    /// The store carries out the split at these keys.
    Proposed(Vec<Bytes>),
}

#[derive(Debug)]
pub(super) struct Ended {
    pub(super) change_id: u64,
    pub(super) region_id: RegionId,
    pub(super) keys: Vec<Bytes>,
}

impl Splits {
    pub(super) fn deadline(&self) -> Option<Instant> {
        let unproposed = self.running.values().filter(|led| !led.is_proposed());
        unproposed.map(|led| led.deadline).min()
    }
}

impl LedSplit {
    pub(super) fn is_proposed(&self) -> bool {
        matches!(self.stage, LedStage::Proposed(_))
    }
}

/// Refuses requests that are invalid for every region.
pub(super) fn check_request(request: &SplitRequest, key_mode: KeyMode) -> Result<()> {
    if request.region_id == RegionId::PLACEMENT {
        return Err(Error::Invalid("the placement group has no keys to split".to_owned()));
    }
    match &request.at {
        SplitAt::Keys(keys) => check_keys(keys, key_mode),
        SplitAt::Parts(count) if (2..=SPLIT_PARTS_MAX).contains(count) => Ok(()),
        SplitAt::Parts(count) => {
            Err(Error::Invalid(format!("a region is split into 2 to {SPLIT_PARTS_MAX} parts, not {count}")))
        }
    }
}

fn check_keys(keys: &[Bytes], key_mode: KeyMode) -> Result<()> {
    if keys.is_empty() || keys.len() > SPLIT_KEYS_MAX {
        let count = keys.len();
        return Err(Error::Invalid(format!("a split has from 1 to {SPLIT_KEYS_MAX} keys, not {count}")));
    }
    if let Some(pair) = keys.windows(2).find(|pair| pair[0] >= pair[1]) {
        let [before, after] = [&pair[0], &pair[1]].map(|key| key.escape_ascii());
        let text = format!("split keys ascend, each once: \"{before}\" comes before \"{after}\"");
        return Err(Error::Invalid(text));
    }
    check_boundaries(keys, key_mode)
}
