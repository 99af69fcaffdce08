//! The sizer counts regions and finds keys that divide them, a slice at a time, so that it delays no other work.
//!
//! Each slice has an engine snapshot of its own, because a snapshot keeps the replaced values of all regions on the disk. So a
//! write during a count may count twice, as an overwrite does.

use std::collections::VecDeque;

use actor::{Clock, Now, Worker};
use engine::{KvEngine, KvSnapshot};
use kv::{
    read::Budget,
    rows::{RegionRows, SizeWalk},
};
use telemetry::names;
use types::{Instant, LogPosition, Region, RegionId, SplitTrace};

use crate::{
    background::{Background, Job, Priority},
    disk::codec::{ApplyState, RegionRow},
    error::{Error, Result},
    error_handler::ErrorHandler,
    health::state::own::OwnHealth,
    limits::{COUNT_EXCESS_BYTES, COUNT_PARTS_MAX, COUNT_RETRY_AFTER, COUNT_SLICE_BYTES, COUNTS_ASKED_MAX},
    mail::{ApplyMail, Measured, SizeMail},
    request::{
        Responder,
        admin::{LastSplit, SplitKeys},
    },
    router::Router,
    shared::{Shared, parts},
    size::{
        SizeEstimate,
        split_keys::{KeySampler, SplitKey},
    },
};

parts! {
    background: Background,
    clock: dyn Clock,
    error_handler: ErrorHandler,
    health: OwnHealth,
    kv: dyn KvEngine,
    router: Router,
}

/// The actor that counts regions.
pub(crate) struct Sizer {
    parts: Parts,
    asked: VecDeque<(RegionId, u64, Responder<SplitKeys>)>,
    wanted: VecDeque<RegionId>,
    running: Option<Scan>,
    /// The earliest time of the next slice.
    next_slice: Instant,
}

/// The receiver of a scan's result.
enum Purpose {
    /// A caller waits for the keys that divide the region into this many parts.
    Answer(u64, Responder<SplitKeys>),
    Applier,
}

struct Scan {
    purpose: Purpose,
    region: Region,
    last_split: Option<SplitTrace>,
    position: LogPosition,
    known: SizeEstimate,
    walk: SizeWalk,
    sampler: KeySampler,
}

impl Worker for Sizer {
    type Mail = SizeMail;

    fn round(&mut self, now: Now, mail: &mut Vec<SizeMail>) {
        for mail in mail.drain(..) {
            self.on_mail(mail);
        }
        if self.next_slice > now.monotonic && self.asked.is_empty() {
            return;
        }
        if self.running.is_none() {
            self.start_next();
        }
        // One slice a round, so that new mail is read and other threads get the core.
        self.run_slice(now.monotonic);
    }

    fn deadline(&self) -> Option<Instant> {
        if !self.asked.is_empty() {
            return Some(Instant::ZERO);
        }
        (self.running.is_some() || !self.wanted.is_empty()).then_some(self.next_slice)
    }
}

impl Sizer {
    pub(crate) fn new(shared: &Shared) -> Sizer {
        let (asked, wanted) = (VecDeque::new(), VecDeque::new());
        Sizer { parts: Parts::of(shared), asked, wanted, running: None, next_slice: Instant::ZERO }
    }

    fn on_mail(&mut self, mail: SizeMail) {
        match mail {
            SizeMail::Find { region_id, part_count, responder } => {
                if let Err(error) = check_count(region_id, part_count) {
                    return responder.reply(Err(error));
                }
                if self.asked.len() >= COUNTS_ASKED_MAX {
                    let reason = "regions wait to be counted";
                    return responder.reply(Err(Error::Busy { reason, retry_after: COUNT_RETRY_AFTER }));
                }
                self.asked.push_back((region_id, part_count, responder));
            }
            // An applier has one count under way, so there are no more than regions.
            SizeMail::Measure(region_id) => self.wanted.push_back(region_id),
        }
    }

    fn start_next(&mut self) {
        let (region_id, purpose) = match (self.asked.pop_front(), self.wanted.is_empty()) {
            (Some((region_id, part_count, responder)), _) => {
                (region_id, Purpose::Answer(part_count, responder))
            }
            (None, true) => return,
            (None, false) => {
                let Some(region_id) = self.wanted.pop_front() else { return };
                (region_id, Purpose::Applier)
            }
        };
        metrics::counter!(names::SIZE_COUNTS).increment(1);
        let wall = self.parts.health.time(self.parts.clock.monotonic()).wall;
        let snapshot = self.parts.kv.snapshot();
        match read_rows(region_id, &*snapshot) {
            Ok(Some((RegionRow { region, last_split }, state))) => {
                let time = kv::RegionTime::new(state.region_clock, wall.min(state.region_clock));
                let walk = RegionRows::new(region_id, &region.range).walk_sizes(time);
                self.running = Some(Scan {
                    purpose,
                    region,
                    last_split,
                    position: state.position,
                    known: state.size,
                    walk,
                    sampler: KeySampler::new(),
                });
            }
            Ok(None) => self.end_without_result(region_id, purpose, Error::RegionNotFound(region_id)),
            Err(error) => self.fail(region_id, purpose, error.into()),
        }
    }

    fn run_slice(&mut self, began: Instant) {
        let Some(mut scan) = self.running.take() else { return };
        let is_waited_for = matches!(scan.purpose, Purpose::Answer(..));
        // A count that rests could follow ascending writes for ever.
        let is_chasing = scan.sampler.seen_bytes() > scan.known.estimate().size_bytes + COUNT_EXCESS_BYTES;
        match scan.run_slice(&*self.parts.kv.size_snapshot()) {
            Ok(true) => self.finish(scan),
            Ok(false) => self.running = Some(scan),
            Err(error) => self.fail(scan.region.id, scan.purpose, error),
        }
        self.next_slice =
            self.parts.background.charge(Job::Sizes, Priority::urgent_if(is_waited_for || is_chasing), began);
    }

    fn finish(&self, scan: Scan) {
        let region_id = scan.region.id;
        let counted = scan.sampler.finish();
        metrics::counter!(names::SIZE_COUNTED_BYTES).increment(counted.size.size_bytes);
        match scan.purpose {
            Purpose::Answer(part_count, responder) => {
                let split_keys = counted.divide(part_count);
                let keys = split_keys.into_iter().map(|SplitKey { key, .. }| key).collect();
                let last_split = scan.last_split.map(|split| LastSplit::of(&split));
                let found = SplitKeys { region: scan.region, keys, size: counted.size, last_split };
                responder.reply(Ok(found));
            }
            Purpose::Applier => {
                let measured = Measured { position: scan.position, known: scan.known, counted };
                self.answer_applier(region_id, Some(measured));
            }
        }
    }

    /// Ends a count that has found corrupt data. A client that reads these keys gets an error as well.
    fn fail(&self, region_id: RegionId, purpose: Purpose, error: kv::Error) {
        if !self.parts.error_handler.note(region_id, &error) {
            tracing::warn!(region = region_id.0, %error, "cannot count the region");
        }
        let error = Error::Refused(format!("region {region_id} cannot be read: {error}"));
        self.end_without_result(region_id, purpose, error);
    }

    fn end_without_result(&self, region_id: RegionId, purpose: Purpose, error: Error) {
        match purpose {
            Purpose::Answer(_, responder) => responder.reply(Err(error)),
            Purpose::Applier => self.answer_applier(region_id, None),
        }
    }

    fn answer_applier(&self, region_id: RegionId, measured: Option<Measured>) {
        let measured = measured.map(Box::new);
        self.parts.router.send_apply(region_id, ApplyMail::Measured { region_id, measured });
    }
}

impl Scan {
    /// Counts one slice. Returns whether the region is at its end.
    fn run_slice(&mut self, snapshot: &dyn KvSnapshot) -> kv::Result<bool> {
        let mut budget = Budget::new(COUNT_SLICE_BYTES);
        self.walk.advance(snapshot, &mut budget, |key, size_bytes| self.sampler.visit(key, size_bytes))?;
        Ok(self.walk.is_done())
    }
}

fn check_count(region_id: RegionId, part_count: u64) -> Result<()> {
    if region_id == RegionId::PLACEMENT {
        return Err(Error::Invalid("the placement group has no keys to split".to_owned()));
    }
    if !(2..=COUNT_PARTS_MAX).contains(&part_count) {
        return Err(Error::Invalid(format!(
            "a region is split into 2 to {COUNT_PARTS_MAX} parts, not {part_count}"
        )));
    }
    Ok(())
}

/// Returns the rows of a region as the snapshot has them; `None` if it has no data here.
fn read_rows(
    region_id: RegionId,
    snapshot: &dyn KvSnapshot,
) -> engine::Result<Option<(RegionRow, ApplyState)>> {
    let region = RegionRow::read(region_id, |key| snapshot.get(key))?;
    Ok(region.zip(ApplyState::read(region_id, |key| snapshot.get(key))?))
}
