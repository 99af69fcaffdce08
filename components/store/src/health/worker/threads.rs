//! The threads that wait for the disk, and the time that each may take for a step.

use std::{sync::Arc, time::Duration};

use actor::Mailbox;
use telemetry::names;
use types::{Instant, Reason, Unfitness};

use super::progress::Progress;
use crate::{
    limits::{JOB_STUCK_AFTER, READ_STUCK_AFTER, STUCK_TIMEOUTS},
    shared::Shared,
};

const DISK_READ: &str = "disk-read";

pub(super) struct Threads(Vec<Kind>);

/// The threads with one job.
struct Kind {
    name: &'static str,
    /// The time without progress that makes the store unfit, and the reason.
    limit: Option<(Duration, Reason)>,
    threads: Vec<Thread>,
    /// The time without progress of the worst thread, at the last look.
    age: Duration,
}

struct Thread {
    mark: Box<dyn Fn() -> Option<u64> + Send>,
    progress: Progress,
}

impl Threads {
    pub(super) fn of(shared: &Shared) -> Threads {
        let (router, write_limit) = (&shared.router, shared.config.election_timeout * STUCK_TIMEOUTS);
        let job = Some((JOB_STUCK_AFTER, Reason::ReadStuck));
        Threads(vec![
            Kind::new("log-writer", Some((write_limit, Reason::LogStuck)), [&router.log_writer]),
            Kind::new("apply", Some((write_limit, Reason::ApplyStuck)), &router.apply),
            Kind::new(DISK_READ, Some((READ_STUCK_AFTER, Reason::ReadStuck)), &router.disk_readers.mailboxes),
            Kind::new("sizer", job, [&router.sizer]),
            Kind::new("remover", job, [&router.remover]),
            Kind::new("collector", job, [&router.collector]),
            Kind::new("journal", job, [&router.journal]),
            Kind::new("scrubber", job, [&router.scrubber]),
            // These wait for whole flushes and compactions, which take any time. If those hang, apply soon does.
            Kind::new("snapshot", None, [&router.snapshot]),
            Kind::new("upkeep", None, [&router.upkeep]),
        ])
    }

    /// Looks at every thread, and returns the reasons of those that are stuck.
    pub(super) fn judge(&mut self, now: Instant) -> Unfitness {
        self.0.iter_mut().fold(Unfitness::default(), |unfitness, kind| {
            let ages = kind.threads.iter_mut().map(|thread| thread.progress.note(now, (thread.mark)()));
            let age = ages.max().unwrap_or_default();
            kind.age = age;
            metrics::gauge!(names::STORE_OLDEST_WORK_SECONDS, "place" => kind.name).set(age.as_secs_f64());
            kind.limit.map_or(unfitness, |(limit, reason)| unfitness.and(reason, age > limit))
        })
    }

    /// Returns the time for which the slowest read for a client had lasted at the last look.
    pub(super) fn read_age(&self) -> Duration {
        self.0.iter().find(|kind| kind.name == DISK_READ).map_or(Duration::ZERO, |kind| kind.age)
    }

    pub(super) fn forgive(&mut self, lateness: Duration) {
        self.0.iter_mut().flat_map(|kind| &mut kind.threads).for_each(|it| it.progress.forgive(lateness));
    }
}

impl Kind {
    fn new<'a, M: Send + 'static>(
        name: &'static str,
        limit: Option<(Duration, Reason)>,
        mailboxes: impl IntoIterator<Item = &'a Arc<Mailbox<M>>>,
    ) -> Kind {
        let watch = |mailbox: Arc<Mailbox<M>>| Thread {
            mark: Box::new(move || mailbox.progress()),
            progress: Progress::default(),
        };
        Kind {
            name,
            limit,
            threads: mailboxes.into_iter().cloned().map(watch).collect(),
            age: Duration::ZERO,
        }
    }
}
