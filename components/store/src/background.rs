//! The one budget for a store's background work (decision 0053).
//!
//! A job works for a slice, reports its time, and rests so long that it keeps to its share. Each job that has work gets its minimum,
//! and they divide the rest of the budget equally. The budget shrinks while clients wait. Urgent work never rests, and leaves all
//! other jobs their minimum.

use std::{sync::Arc, time::Duration};

use actor::Clock;
use parking_lot::Mutex;
use telemetry::names;
use types::{Instant, Pacer};

use crate::limits::{
    BACKGROUND_JOBS, BACKGROUND_MEMORY, BACKGROUND_PERCENT, BACKGROUND_PERCENT_BUSY, BACKGROUND_WINDOW,
    CLIENT_WAIT_LONG,
};

/// A kind of background work, in the order of [`BACKGROUND_JOBS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Job {
    Scrub,
    Sizes,
    Expiry,
    Versions,
    Reclaim,
    Snapshots,
    Backup,
    Trash,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Priority {
    /// The job has days for its work, and takes only its minimum.
    #[default]
    Low,
    Normal,
    /// A repair, work for which an operator waits, or work that ends an overdue engine snapshot.
    Urgent,
}

pub(crate) struct Background {
    clock: Arc<dyn Clock>,
    shares: Mutex<Shares>,
}

#[derive(Default)]
struct Shares {
    /// The budget grows with the machine, as the raft workers do.
    scale: u32,
    accounts: [Account; BACKGROUND_JOBS.len()],
    clients_wait_until: Instant,
    is_space_scarce: bool,
    published_at: Instant,
}

#[derive(Clone, Copy, Default)]
struct Account {
    pacer: Pacer,
    priority: Priority,
    /// The time until which the job counts as having work.
    active_until: Instant,
    unpublished: Duration,
}

impl Priority {
    pub(crate) fn urgent_if(is_urgent: bool) -> Priority {
        if is_urgent { Priority::Urgent } else { Priority::Normal }
    }
}

impl Background {
    pub(crate) fn new(clock: Arc<dyn Clock>, raft_worker_count: usize) -> Background {
        let scale = u32::try_from(raft_worker_count).expect("a store has at most 64 raft workers");
        Background { clock, shares: Mutex::new(Shares { scale, ..Shares::default() }) }
    }

    /// Counts a slice of work that ends now. Returns the earliest time of the next one, unless that is urgent.
    pub(crate) fn charge(&self, job: Job, priority: Priority, began: Instant) -> Instant {
        let now = self.clock.monotonic();
        self.shares.lock().charge(job, priority, began, now)
    }

    /// Returns the time until a job may go on.
    pub(crate) fn rest(&self, job: Job) -> Duration {
        let ready_at = self.shares.lock().accounts[job as usize].pacer.ready_at();
        ready_at.since(self.clock.monotonic())
    }

    /// Takes the time for which a client's request has waited on this store.
    pub(crate) fn note_wait(&self, now: Instant, waited: Duration) {
        if waited >= CLIENT_WAIT_LONG {
            self.shares.lock().clients_wait_until = now + BACKGROUND_MEMORY;
        }
    }

    pub(crate) fn set_space_scarce(&self, is_scarce: bool) {
        self.shares.lock().is_space_scarce = is_scarce;
    }

    /// Sets the metric of each job's share, once in each window. A longer slice counts in the following ones too.
    pub(crate) fn publish(&self, now: Instant) {
        let mut shares = self.shares.lock();
        let window = now.since(shares.published_at);
        if window < BACKGROUND_WINDOW {
            return;
        }
        shares.published_at = now;
        for (account, (name, ..)) in shares.accounts.iter_mut().zip(BACKGROUND_JOBS) {
            let worked = account.unpublished.min(window);
            account.unpublished = account.unpublished.saturating_sub(worked);
            metrics::gauge!(names::BACKGROUND_SHARE, "work" => name).set(worked.div_duration_f64(window));
        }
    }
}

impl engine::Pace for Background {
    fn charge(&self, time: Duration, is_urgent: bool) {
        Background::charge(self, Job::Reclaim, Priority::urgent_if(is_urgent), self.clock.monotonic() - time);
    }

    fn rest(&self) -> Duration {
        Background::rest(self, Job::Reclaim)
    }
}

impl Shares {
    fn charge(&mut self, job: Job, priority: Priority, began: Instant, now: Instant) -> Instant {
        let frees_space = matches!(job, Job::Expiry | Job::Versions | Job::Reclaim | Job::Trash);
        let priority = if frees_space && self.is_space_scarce { Priority::Urgent } else { priority };
        let (percent, (.., rest_max)) = (self.percent(job, priority, now), BACKGROUND_JOBS[job as usize]);
        let account = &mut self.accounts[job as usize];
        account.pacer.charge(began, now.since(began) * 100 / percent);
        account.pacer.limit(if priority == Priority::Urgent { now } else { now + rest_max });
        account.unpublished += now.since(began);
        (account.priority, account.active_until) =
            (priority, now.max(account.pacer.ready_at()) + BACKGROUND_MEMORY);
        account.pacer.ready_at()
    }

    /// Returns a job's share of a thread's time.
    fn percent(&self, job: Job, priority: Priority, now: Instant) -> u32 {
        let (_, own_min, _) = BACKGROUND_JOBS[job as usize];
        let budget = if now < self.clients_wait_until { BACKGROUND_PERCENT_BUSY } else { BACKGROUND_PERCENT };
        let (mut spare, mut sharing_count) = ((budget * self.scale).saturating_sub(own_min), 1);
        for (at, (other, (_, min, _))) in self.accounts.iter().zip(BACKGROUND_JOBS).enumerate() {
            if at != job as usize && now < other.active_until {
                spare = spare.saturating_sub(if other.priority == Priority::Urgent { u32::MAX } else { min });
                sharing_count += u32::from(other.priority == Priority::Normal);
            }
        }
        own_min + if priority == Priority::Low { 0 } else { spare / sharing_count }
    }
}

#[cfg(test)]
mod tests {
    use super::{Job::*, Priority::*, *};

    /// Returns the percentage of the time that each job gets, if all have work without end.
    fn run<const N: usize>(shares: Shares, jobs: [(Job, Priority); N]) -> [u64; N] {
        let (mut shares, mut ready, mut counts) = (Shares { scale: 1, ..shares }, [Instant::ZERO; N], [0; N]);
        while let Some(at) =
            (0..N).min_by_key(|at| ready[*at]).filter(|at| ready[*at] < Instant::from_millis(100_000))
        {
            let now = ready[at] + Duration::from_millis(1);
            ready[at] = now.max(shares.charge(jobs[at].0, jobs[at].1, ready[at], now));
            counts[at] += 1;
        }
        counts.map(|count| (count + 500) / 1_000)
    }

    fn busy() -> Shares {
        Shares { clients_wait_until: Instant::MAX, ..Shares::default() }
    }

    #[test]
    fn jobs_share_one_budget_which_shrinks_while_clients_wait() {
        let jobs = [(Scrub, Low), (Sizes, Normal), (Backup, Normal)];
        assert_eq!(run(Shares::default(), jobs), [4, 47, 49]);
        assert_eq!(run(busy(), jobs), [4, 9, 11]);
        assert_eq!(run(busy(), [(Backup, Normal)]), [25]);
    }

    #[test]
    fn each_job_keeps_its_minimum() {
        let jobs = [Scrub, Sizes, Expiry, Versions, Reclaim, Snapshots, Backup, Trash];
        assert_eq!(jobs.map(|job| format!("{job:?}").to_lowercase()), BACKGROUND_JOBS.map(|it| it.0));
        assert_eq!(run(busy(), jobs.map(|job| (job, Normal))), BACKGROUND_JOBS.map(|it| u64::from(it.1)));
    }

    #[test]
    fn repairs_and_scarce_space_go_first() {
        assert_eq!(run(busy(), [(Snapshots, Urgent), (Backup, Normal)]), [100, 5]);
        let scarce = Shares { is_space_scarce: true, ..Shares::default() };
        assert_eq!(run(scarce, [(Versions, Normal), (Backup, Normal)]), [100, 5]);
    }

    #[test]
    fn a_slice_in_a_paused_process_causes_no_long_rest() {
        let now = Instant::from_millis(60_000);
        assert_eq!(busy().charge(Snapshots, Normal, Instant::ZERO, now).since(now).as_millis(), 500);
    }
}
