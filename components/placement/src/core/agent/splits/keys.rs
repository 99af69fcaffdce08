//! The keys that the leader's store finds for a split.

use actor::Now;
use bytes::Bytes;
use types::{KeyMode, Region, memcomparable};

use super::no_leader;
use crate::core::{
    agent::{
        Agent, Locals,
        split_state::{LedSplit, LedStage, SplitKeysAnswer},
    },
    api::{Error, Result, SplitRequest},
    limits::CALL_DEADLINE,
};

impl Agent {
    /// Takes the keys that the store has found for a split, or the reason why it found none.
    pub(crate) fn on_keys_found(&mut self, now: Now, change_id: u64, found: Result<SplitKeysAnswer>) {
        self.now = now.monotonic;
        let Some(led) = self.splits.running.get_mut(&change_id) else { return };
        if !matches!(led.stage, LedStage::Finding) {
            return;
        }
        match found.and_then(|found| led.take_keys(found, self.settings.key_mode, &*self.locals)) {
            Ok(()) if !led.is_proposed() => {
                led.deadline = self.now + CALL_DEADLINE;
                self.propose_split(change_id);
            }
            result => self.end_split(change_id, result),
        }
    }
}

impl LedSplit {
    fn take_keys(&mut self, found: SplitKeysAnswer, key_mode: KeyMode, locals: &dyn Locals) -> Result<()> {
        let SplitRequest { region_id, change_id, .. } = self.request;
        let SplitKeysAnswer { epoch, keys, key_count, last_split } = found;
        if let Some((_, keys)) = last_split.filter(|(id, _)| *id == change_id) {
            // This very change has divided the region already.
            self.stage = LedStage::Proposed(keys);
            return Ok(());
        }
        if *self.request.epoch.get_or_insert(epoch) != epoch {
            return Err(Error::EpochNotMatch { region_id, current: epoch });
        }
        let region = locals.find_by_id(region_id).ok_or_else(|| no_leader(region_id))?.region;
        let keys = settle_keys(&keys, key_mode, &region);
        if !keys.is_empty() {
            self.stage = LedStage::Leasing(keys);
            return Ok(());
        }
        let reason = match key_count {
            0 => "it holds no key",
            1 => "it holds one key",
            2.. => "no boundary lies between its keys",
        };
        Err(Error::Invalid(format!(
            "region {region_id} cannot be split: {reason}. Name the keys of the split (--at KEY)"
        )))
    }
}

/// Turns stored keys into boundaries: everything that is stored of one key stays with that key. A boundary that would leave a
/// part empty is dropped.
pub(super) fn settle_keys(keys: &[Bytes], key_mode: KeyMode, region: &Region) -> Vec<Bytes> {
    let settle = |key: &Bytes| match key_mode {
        KeyMode::Raw => Some(key.clone()),
        KeyMode::Txn | KeyMode::Keyspaces => {
            memcomparable::round_down(key).filter(|key| *key != memcomparable::EMPTY_KEY)
        }
    };
    let is_inside = |key: &Bytes| key > &region.range.start_key && region.range.contains_key(key);
    let mut keys: Vec<Bytes> = keys.iter().filter_map(settle).filter(is_inside).collect();
    keys.dedup();
    keys
}
