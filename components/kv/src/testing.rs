//! Helpers for the tests of this crate: an engine with some pairs, and reproducible random numbers.

use std::sync::Arc;

use engine::{KvBatch, KvEngine, mem::MemDisk};
use types::{KeyRange, Random};

use crate::{Round, read::Budget};

/// Returns an engine in memory that holds these engine keys and values.
pub(crate) fn engine_with<'a>(pairs: impl IntoIterator<Item = (&'a [u8], &'a [u8])>) -> Arc<dyn KvEngine> {
    let (_, engine) = MemDisk::new().open();
    for (key, value) in pairs {
        put(engine.as_ref(), key, value);
    }
    engine
}

pub(crate) fn put(engine: &dyn KvEngine, key: &[u8], value: &[u8]) {
    let mut batch = KvBatch::new();
    batch.put(&[key], &[value]);
    engine.write(&batch).unwrap();
}

/// Runs the survey of the round's region if it is due, one record in each slice.
pub(crate) fn survey(round: &mut Round, range: &KeyRange, engine: &dyn KvEngine) {
    let Some(mut survey) = round.known.as_mut().and_then(|known| known.begin_survey(range)) else { return };
    while !survey.is_done() {
        survey.advance(&*engine.snapshot(), &mut Budget::new(1)).unwrap();
    }
}

pub(crate) fn byte_below(random: &mut Random, bound: u8) -> u8 {
    u8::try_from(random.below(u64::from(bound))).unwrap()
}
