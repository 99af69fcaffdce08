//! The effect of a [load](crate::operation::snapshot): the applier ingests its file.
//!
//! An ingestion is durable at once, ahead of the applied index. So the entries before it are flushed first: applied again after a
//! crash, a compare-and-swap would meet the loaded pairs. Loads in a row need one flush, because they read nothing.

use engine::KvEngine;
use types::{Command, Entry, EntryKind, Load, WallTime};

use super::{Applier, ApplyError, effects::Effects};
use crate::{
    disk::{codec::begins_with_load, load_file::LoadFile},
    error::Error,
    limits::LOADS_REMEMBERED_MAX,
};

/// The answer to a load that has no effect, because the region is not in the state that its leader has checked.
pub(crate) fn overtaken() -> Error {
    Error::Refused("another entry has come before the load".to_owned())
}

/// Returns whether the engine must have all earlier entries before this one is applied.
pub(super) fn needs_own_round(entry: Option<&Entry>) -> bool {
    entry.is_some_and(|entry| entry.kind == EntryKind::Command && begins_with_load(&entry.payload))
}

impl Applier {
    /// Returns whether a command of the present entry is a load that was prepared for another one. Some peer may lack its file.
    /// A journal would lack its pairs.
    pub(super) fn is_overtaken(&self, command: &Command, request_count: usize) -> bool {
        let position = self.state.position;
        matches!(command, Command::Load(load)
            if (load.term, load.index, 1) != (position.term, position.index, request_count) || self.recorded_feeds().is_some())
    }

    pub(super) fn ingest(
        &mut self,
        load: &Load,
        engine: &dyn KvEngine,
        effects: &mut Effects,
    ) -> Result<(), ApplyError> {
        let (&Load { term, index, size, first_expiry, .. }, region_id) = (load, self.region_id());
        let files = load.ids.iter().map(|id| LoadFile { region_id, index, term, id: *id });
        if !effects.loads.contains(&(region_id, index.prev())) {
            engine.flush()?;
        }
        // No read may show the pairs under the token of an earlier entry.
        self.view.update(|view| view.installing_to = view.installing_to.max(index));
        if let Err(error) = engine.ingest(&Vec::from_iter(files.clone().map(LoadFile::name))) {
            let missing =
                LoadFile::list(engine).ok().and_then(|all| files.clone().find(|it| !all.contains(it)));
            let corrupt =
                |file: LoadFile| ApplyError::Corrupt(format!("the file {} is missing", file.name()));
            return Err(missing.map_or_else(|| error.into(), corrupt));
        }
        effects.loads.truncate(LOADS_REMEMBERED_MAX - 1);
        effects.loads.push_front((region_id, index));
        self.state.size.written += size;
        if first_expiry != WallTime(0) {
            self.state.size.expiring.note(size.size_bytes, first_expiry);
        }
        metrics::counter!(telemetry::names::LOADS_INGESTED).increment(1);
        Ok(())
    }
}
