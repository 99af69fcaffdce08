//! Rounds that stall inside a call of the KV engine, while the other actors go on.
//!
//! Such a round runs on a thread of its own, which only keeps its stack: the world waits while the round runs, and the round
//! waits while the world runs. So the seed still decides every order.
#![allow(clippy::disallowed_methods, reason = "one thread runs at a time")]

use std::{
    cell::RefCell,
    panic::resume_unwind,
    sync::{
        Arc,
        mpsc::{Receiver, Sender, channel},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use actor::{Now, Runnable};
use bytes::Bytes;
use engine::{KvBatch, KvEngine, KvSnapshot, Result, Spool, StagedFile};
use parking_lot::Mutex;

use super::{HostId, Rng, World, pool::Work, truth::Truth};

/// The share of all rounds that stall, in thousandths.
const ANY_PERMILLE: u64 = 5;
/// The share of an applier's rounds that stall while a split, merge, snapshot or removal waits for its effect, in
/// thousandths.
const CHANGING_PERMILLE: u64 = 500;

const STALL_MAX: Duration = Duration::from_millis(200);

thread_local! {
    static GATE: RefCell<Option<Gate>> = const { RefCell::new(None) };
}

/// The ends of a round's thread by which it stops at an engine call, and goes on.
struct Gate {
    stalls: Sender<EngineCall>,
    resumes: Receiver<()>,
}

/// The kind of a call that stalls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EngineCall {
    Read,
    Write,
}

/// A round that has begun. Dropping it ends the round where it stalls, as a kill does.
pub(super) struct StalledRound {
    stalls: Receiver<EngineCall>,
    running: Option<Running>,
}

struct Running {
    resumes: Sender<()>,
    thread: JoinHandle<Box<dyn Runnable>>,
}

/// The point that a round has reached.
pub(super) enum Progress {
    Stalls(StalledRound, EngineCall),
    Ended(Box<dyn Runnable>),
}

impl StalledRound {
    /// Runs a round up to its first engine call.
    pub(super) fn begin(mut actor: Box<dyn Runnable>, now: Now) -> Progress {
        let ((stalling, stalls), (resumes, resumed)) = (channel(), channel());
        let thread = thread::spawn(move || {
            GATE.set(Some(Gate { stalls: stalling, resumes: resumed }));
            actor.run(now);
            actor
        });
        StalledRound { stalls, running: Some(Running { resumes, thread }) }.wait()
    }

    /// Runs the round up to its next engine call.
    pub(super) fn resume(self) -> Progress {
        self.running.iter().for_each(|running| running.resumes.send(()).expect("the round waits"));
        self.wait()
    }

    fn wait(mut self) -> Progress {
        if let Ok(call) = self.stalls.recv() {
            return Progress::Stalls(self, call);
        }
        let running = self.running.take().expect("a round ends once");
        Progress::Ended(running.thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
    }
}

impl Drop for StalledRound {
    fn drop(&mut self) {
        if let Some(Running { resumes, thread }) = self.running.take() {
            drop(resumes);
            drop(thread.join());
        }
    }
}

impl EngineCall {
    pub(super) fn draw_length(self, rng: &mut Rng) -> Duration {
        let longest = match self {
            EngineCall::Read => Duration::from_millis(1),
            EngineCall::Write => STALL_MAX,
        };
        rng.skewed(longest / 1_000, longest)
    }

    fn stall(self) {
        GATE.with_borrow(|gate| {
            let Some(gate) = gate.as_ref().filter(|_| !thread::panicking()) else { return };
            if gate.stalls.send(self).is_err() || gate.resumes.recv().is_err() {
                resume_unwind(Box::new("the process has ended"));
            }
        });
    }
}

impl World {
    /// Lets rounds stall inside engine calls from now on.
    pub fn stall_engine_calls(&mut self) {
        self.stall_rng = Some(Rng::new(self.seed, "stalls"));
    }

    /// Returns whether a round is half done, so that the views of its store may differ from its data.
    #[must_use]
    pub fn has_stalled_round(&self) -> bool {
        self.hosts.iter().filter_map(|host| host.process.as_ref()).any(|process| process.pool.has_stalled())
    }

    /// Returns whether the next round of an actor stalls at its engine calls.
    pub(super) fn draw_stall(&mut self, id: HostId, work: Work) -> bool {
        let Some(rng) = self.stall_rng.as_mut().filter(|_| !self.is_calm) else { return false };
        let is_changing =
            self.hosts[id.0].process.as_ref().filter(|_| work == Work::Apply).is_some_and(|process| {
                let records = process.log.lifecycle_records().unwrap_or_default();
                let mark = |sequence| process.kv.get(&kv::keys::lifecycle_mark_key(sequence));
                records.iter().any(|record| matches!(mark(record.sequence), Ok(None)))
            });
        rng.happens(if is_changing { CHANGING_PERMILLE } else { ANY_PERMILLE })
    }
}

/// A KV engine whose calls stall in a [`StalledRound`], and whose writes the checks see.
pub(super) struct StallingKv(pub(super) Arc<dyn KvEngine>, pub(super) Arc<Mutex<Truth>>);

impl StallingKv {
    fn after(&self, call: EngineCall) -> &dyn KvEngine {
        call.stall();
        &*self.0
    }
}

impl KvEngine for StallingKv {
    fn write(&self, batch: &KvBatch) -> Result<()> {
        self.after(EngineCall::Write).write(batch)?;
        self.1.lock().on_write(batch);
        // Others may see a write long before its caller goes on.
        EngineCall::Write.stall();
        Ok(())
    }

    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.after(EngineCall::Read).get(key)
    }

    fn get_flushed(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.after(EngineCall::Read).get_flushed(key)
    }

    fn snapshot(&self) -> Box<dyn KvSnapshot> {
        self.after(EngineCall::Read).snapshot()
    }

    fn flush(&self) -> Result<()> {
        self.after(EngineCall::Write).flush()
    }

    fn unflushed_bytes(&self) -> u64 {
        self.0.unflushed_bytes()
    }

    fn stage_create(&self, name: &str) -> Result<()> {
        self.0.stage_create(name)
    }

    fn stage_append(&self, name: &str, pairs: &[(Bytes, Bytes)]) -> Result<()> {
        self.0.stage_append(name, pairs)
    }

    fn stage_sync(&self, name: &str) -> Result<()> {
        self.after(EngineCall::Write).stage_sync(name)
    }

    fn stage_list(&self) -> Result<Vec<StagedFile>> {
        self.0.stage_list()
    }

    fn spool(&self) -> Result<Box<dyn Spool>> {
        self.0.spool()
    }

    fn stage_delete(&self, name: &str) -> Result<()> {
        self.0.stage_delete(name)
    }

    fn ingest(&self, names: &[String]) -> Result<()> {
        self.after(EngineCall::Write).ingest(names)
    }

    fn disk_bytes(&self) -> u64 {
        self.0.disk_bytes()
    }

    fn free_bytes(&self) -> u64 {
        self.0.free_bytes()
    }
}
