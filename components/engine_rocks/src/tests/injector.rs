//! The record of the calls of RocksDB that a scenario makes, and the failure of one of them.

use std::{collections::BTreeSet, panic::Location, sync::Arc};

use parking_lot::Mutex;

/// A file below `src`, and a line.
pub(super) type Site = (String, u32);

/// The first call from a site during the step of this name.
pub(super) type Point = (&'static str, Site);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Fault {
    pub(crate) cause: &'static str,
    /// True if the call does its work, and fails nevertheless.
    pub(crate) takes_effect: bool,
}

/// The injector of a test. A handle keeps that of the thread which has opened it, so the engine's threads use it too.
#[derive(Clone, Default)]
pub(crate) struct Injector(pub(super) Arc<Mutex<Plan>>);

#[derive(Default)]
pub(super) struct Plan {
    /// Calls outside a step neither count nor fail.
    pub(super) step: Option<&'static str>,
    pub(super) reached: BTreeSet<Point>,
    pub(super) armed: Option<(Point, Fault)>,
    pub(super) fired: Option<Fault>,
}

impl Injector {
    pub(crate) fn of_thread() -> Injector {
        thread_local!(static OWN: Injector = Injector::default());
        OWN.with(Injector::clone)
    }

    pub(crate) fn fault_at(&self, caller: &Location<'_>) -> Option<Fault> {
        let mut plan = self.0.lock();
        let point = (plan.step?, (caller.file().rsplit("src/").next()?.to_owned(), caller.line()));
        let fault = plan.armed.take_if(|(armed, _)| *armed == point).map(|(_, fault)| fault);
        plan.reached.insert(point);
        plan.fired = plan.fired.or(fault);
        fault
    }
}
