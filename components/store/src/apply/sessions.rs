//! The tables of sessions in memory. An applier reads the rows of its region when a stamped write comes, and drops the table
//! when none has come for a while. So a region that sleeps, or whose clients use no sessions, has none.

use std::collections::BTreeSet;

use engine::KvEngine;
use kv::session::Sessions;
use types::{Instant, RegionId};

use super::{ApplyWorker, applier::Applier};
use crate::limits::SESSIONS_LOOK_INTERVAL;

/// A region's sessions in memory.
pub(crate) struct OpenSessions {
    table: Sessions,
    /// True if a stamped write has come since the last look.
    is_used: bool,
}

/// The regions of an apply worker whose sessions are in memory.
#[derive(Default)]
pub(crate) struct SessionWatch {
    regions: BTreeSet<RegionId>,
    next_look: Instant,
}

impl OpenSessions {
    /// Returns a region's sessions. If they are not in memory, the engine must have all of their rows: the round's batch
    /// can have none, for only a table writes them.
    pub(super) fn of<'a>(
        region_id: RegionId,
        slot: &'a mut Option<Box<OpenSessions>>,
        engine: &dyn KvEngine,
        watch: &mut SessionWatch,
    ) -> kv::Result<&'a mut Sessions> {
        let open = match slot {
            Some(open) => open,
            None => {
                watch.regions.insert(region_id);
                let table = Sessions::load(region_id, engine)?;
                slot.insert(Box::new(OpenSessions { table, is_used: true }))
            }
        };
        open.is_used = true;
        Ok(&mut open.table)
    }

    pub(super) fn write(&mut self, round: &mut kv::Round) {
        self.table.write(round);
    }

    pub(super) fn forgotten_id(&self) -> u64 {
        self.table.forgotten_id()
    }
}

impl SessionWatch {
    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.regions.is_empty()).then_some(self.next_look)
    }
}

impl ApplyWorker {
    /// Drops the tables that were not used since the last look. The round has not written anything yet.
    pub(super) fn drop_idle_sessions(&mut self, now: Instant) {
        let watch = &mut self.effects.sessions;
        if watch.regions.is_empty() || now < watch.next_look {
            return;
        }
        watch.next_look = now + SESSIONS_LOOK_INTERVAL;
        let appliers = &mut self.regions;
        watch.regions.retain(|region_id| appliers.get_mut(region_id).is_some_and(|it| it.keeps_sessions()));
    }
}

impl Applier {
    /// Returns whether the region's sessions are still in memory after a look.
    fn keeps_sessions(&mut self) -> bool {
        self.sessions.take_if(|open| !std::mem::take(&mut open.is_used));
        self.sessions.is_some()
    }
}

types::prefetch! { OpenSessions { table } }
