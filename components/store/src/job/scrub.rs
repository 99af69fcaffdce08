//! The scrubber hashes the rows of one peer after the other, a slice at a time, for placement's comparison of the replicas
//! (`docs/internals/scrub.md`).

use std::collections::VecDeque;

use actor::{Now, Worker};
use engine::KvSnapshot;
use kv::read::Budget;
use telemetry::names;
use types::{Digest, Instant};

use crate::{
    background::{Background, Job, Priority},
    error_handler::ErrorHandler,
    limits::{COUNT_SLICE_BYTES, DIGESTS_WAITING_MAX, SCRUB_SLICE_TIME_MAX},
    mail::Hashing,
    ports::PlacementClient,
    shared::{Shared, parts},
    view::Views,
};

parts! {
    background: Background,
    error_handler: ErrorHandler,
    placement: dyn PlacementClient,
    views: Views,
}

/// The actor.
pub(crate) struct Scrubber {
    parts: Parts,
    waiting: VecDeque<Box<Hashing>>,
    /// The earliest time of the next slice that is not urgent.
    next_slice: Instant,
}

impl Hashing {
    /// Returns the time from which its slices follow each other without a rest.
    fn urgent_at(&self) -> Instant {
        match self.snapshot {
            _ if self.is_urgent => Instant::ZERO,
            Some(_) => self.overdue_at,
            None => Instant::MAX,
        }
    }

    /// Hashes a slice of the rows, or then reads one from the files. Returns whether both are at their end.
    fn advance(&mut self) -> kv::Result<bool> {
        if let Some(snapshot) = self.snapshot.take() {
            self.hash_slice(&*snapshot)?;
            self.snapshot = (!self.walk.is_done()).then_some(snapshot);
            return Ok(self.walk.is_done() && self.files.is_none());
        }
        while let (Some(files), Some(range)) = (&mut self.files, self.unread.last_mut()) {
            if let Some(key) = files.verify(&range.start_key, &range.end_key, COUNT_SLICE_BYTES)? {
                range.start_key = key;
                self.due_at += SCRUB_SLICE_TIME_MAX;
                return Ok(false);
            }
            self.unread.pop();
        }
        Ok(true)
    }

    fn hash_slice(&mut self, snapshot: &dyn KvSnapshot) -> kv::Result<()> {
        let mut size_bytes = 0;
        self.walk.advance(snapshot, &mut Budget::new(COUNT_SLICE_BYTES), |key, value| {
            for part in [key, value] {
                self.hasher.update(&(part.len() as u64).to_le_bytes());
                self.hasher.update(part);
                size_bytes += part.len() as u64;
            }
        })?;
        metrics::counter!(names::SCRUB_BYTES).increment(size_bytes);
        Ok(())
    }
}

impl Scrubber {
    pub(crate) fn new(shared: &Shared) -> Scrubber {
        Scrubber { parts: Parts::of(shared), waiting: VecDeque::new(), next_slice: Instant::ZERO }
    }

    /// Returns whether the rows are at their end, or cannot be read.
    fn run_slice(&self, hashing: &mut Hashing) -> bool {
        let read = hashing.advance();
        let Hashing { digest, hasher, .. } = hashing;
        let is_same_peer =
            |id| self.parts.views.find(digest.region_id).is_some_and(|it| it.read(|view| view.peer.id) == id);
        match read {
            _ if !is_same_peer(digest.peer_id) => {}
            Ok(false) => return false,
            Ok(true) => {
                assert!(hashing.walk.is_done(), "a digest covers every row");
                assert!(
                    hashing.files.is_none() || hashing.unread.is_empty(),
                    "a digest follows the check of the files"
                );
                self.parts.placement.report_digest(Digest { hash: hasher.digest(), ..*digest });
            }
            Err(error) if self.parts.error_handler.note(digest.region_id, &error) => {}
            Err(error) => {
                tracing::error!(region = digest.region_id.0, %error, "the files of a replica cannot be checked")
            }
        }
        true
    }
}

impl Worker for Scrubber {
    type Mail = Box<Hashing>;

    fn round(&mut self, now: Now, mail: &mut Vec<Box<Hashing>>) {
        for mut hashing in mail.drain(..) {
            hashing.due_at = now.monotonic;
            // Placement no longer waits for an earlier digest of the region. The oldest one is next to time out.
            self.waiting.retain(|other| other.digest.region_id != hashing.digest.region_id);
            self.waiting.drain(..self.waiting.len().saturating_sub(DIGESTS_WAITING_MAX - 1));
            self.waiting.push_back(hashing);
        }
        assert!(self.waiting.len() <= DIGESTS_WAITING_MAX, "few digests hold an engine snapshot");
        let is_urgent = self.waiting.iter().any(|hashing| hashing.urgent_at() <= now.monotonic);
        // An engine snapshot keeps the replaced values of all regions on the disk, so hashes go before equally urgent checks of files.
        let first = self
            .waiting
            .iter()
            .enumerate()
            .min_by_key(|(_, it)| (now.monotonic < it.urgent_at(), it.snapshot.is_none()));
        let Some((at, _)) = first.filter(|_| is_urgent || self.next_slice <= now.monotonic) else { return };
        let Some(mut hashing) = self.waiting.remove(at) else { return };
        let has_ended = self.run_slice(&mut hashing);
        // Only a single check of files that is on time can do with the minimum.
        let has_time =
            self.waiting.is_empty() && hashing.snapshot.is_none() && now.monotonic < hashing.due_at;
        let priority = if has_time && !is_urgent { Priority::Low } else { Priority::urgent_if(is_urgent) };
        self.next_slice = self.parts.background.charge(Job::Scrub, priority, now.monotonic);
        if !has_ended {
            self.waiting.insert(at, hashing);
        }
    }

    fn deadline(&self) -> Option<Instant> {
        self.waiting.iter().map(|hashing| hashing.urgent_at().min(self.next_slice)).min()
    }
}
