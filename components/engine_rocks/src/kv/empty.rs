//! The ranges that are known to hold no pair, so that scans need not pass over their deleted keys (decision 0044).
//!
//! A deleted key stays as a tombstone until a compaction takes it to the last level, and every scan steps over it. The head of a
//! queue has thousands. A scan that meets many reports the place, and a thread finds the next pair from there.
//!
//! **Invariant:** no range in the set that a snapshot gets has a pair in that snapshot. So a put leaves the set before any read
//! can see it, and a finding counts only up to the nearest put since its own snapshot.

use std::{
    io,
    ops::ControlFlow,
    sync::Arc,
    thread::{self, JoinHandle},
};

use crossbeam_channel::{Receiver, Sender};
use engine::{KvBatch, KvOp};

use super::{
    intake::Intake,
    spans::{Span, Spans},
};

/// The most reports that wait. Most of them name the same place.
pub(super) const REPORTS_MAX: usize = 4;

/// A range whose first keys, in the order of a scan, are deleted.
#[derive(Clone)]
pub(super) struct Probe {
    pub(super) span: Span,
    pub(super) is_reverse: bool,
}

/// The empty ranges, and the search for another one. Only the holder of the intake's write lock changes them.
#[derive(Default)]
pub(super) struct EmptyRanges {
    /// Shared with snapshots, and copied for a change.
    known: Arc<Spans>,
    /// The part of the search under way that no put has reached.
    probe: Option<Probe>,
    /// Ingestions add keys that nobody has seen, so nothing is known while one runs.
    ingestion_count: usize,
}

impl EmptyRanges {
    pub(super) fn known(&self) -> Arc<Spans> {
        Arc::clone(&self.known)
    }

    /// Takes the puts of a batch out, which no read may see yet.
    pub(super) fn before_write(&mut self, batch: &KvBatch) {
        if !self.known.is_empty() || self.probe.is_some() {
            for op in batch.ops() {
                if let KvOp::Put { key, .. } = op {
                    self.on_put(key);
                }
            }
        }
    }

    /// Adds the deleted ranges of a batch, which every new snapshot shows.
    pub(super) fn after_write(&mut self, batch: &KvBatch) {
        for op in batch.ops() {
            match op {
                KvOp::Put { key, .. } => self.on_put(key),
                KvOp::Delete { .. } => {}
                KvOp::DeleteRange { start_key, end_key } => self.insert(Span::new(start_key, end_key)),
            }
        }
    }

    pub(super) fn begin_probe(&mut self, probe: Probe) {
        self.probe = (self.ingestion_count == 0).then_some(probe);
    }

    /// Ends the search. `empty` had no pair when it began.
    pub(super) fn end_probe(&mut self, empty: Span) {
        if let Some(Probe { span, .. }) = self.probe.take() {
            self.insert(Span { start: span.start.max(empty.start), end: span.end.min(empty.end) });
        }
    }

    pub(super) fn begin_ingestion(&mut self) {
        *self = EmptyRanges { ingestion_count: self.ingestion_count + 1, ..EmptyRanges::default() };
    }

    pub(super) fn is_ingesting(&self) -> bool {
        self.ingestion_count > 0
    }

    pub(super) fn end_ingestion(&mut self) {
        assert!(self.is_ingesting(), "an ingestion ends once");
        assert!(
            self.known.is_empty() && self.probe.is_none(),
            "no range counts as empty during an ingestion"
        );
        self.ingestion_count -= 1;
    }

    fn insert(&mut self, span: Span) {
        if self.ingestion_count == 0 {
            Arc::make_mut(&mut self.known).insert(span);
        }
    }

    fn on_put(&mut self, key: &[u8]) {
        if self.known.contains(key) {
            Arc::make_mut(&mut self.known).cut(key);
            debug_assert!(!self.known.contains(key), "scans would skip the put");
        }
        if let Some(Probe { span, is_reverse }) = &mut self.probe {
            span.keep_before(key, *is_reverse);
            debug_assert!(!span.contains(key), "the probe would report the put as absent");
        }
    }
}

/// The thread that follows the reports of scans.
pub(super) struct Prober {
    /// `None` ends the thread.
    reports: Sender<Option<Probe>>,
    thread: Option<JoinHandle<()>>,
}

impl Prober {
    pub(super) fn start(
        intake: Arc<Intake>,
        (reports, received): (Sender<Option<Probe>>, Receiver<Option<Probe>>),
    ) -> io::Result<Prober> {
        let thread = thread::Builder::new().name("prober".to_owned()).spawn(move || {
            while let Ok(Some(probe)) = received.recv() {
                let Some(snapshot) = intake.begin_probe(probe.clone()) else { continue };
                let mut empty = probe.span.clone();
                let scanned = snapshot.scan_all(probe.span, probe.is_reverse, &mut |key, _| {
                    empty.keep_before(key, probe.is_reverse);
                    ControlFlow::Break(())
                });
                // The reporting scan meets the same failure.
                intake.end_probe(if scanned.is_ok() { empty } else { Span::default() });
            }
        })?;
        Ok(Prober { reports, thread: Some(thread) })
    }
}

impl Drop for Prober {
    /// Waits for the thread, which keeps the database's folder locked.
    fn drop(&mut self) {
        drop(self.reports.send(None));
        drop(self.thread.take().map(JoinHandle::join));
    }
}
