//! The time that writes spend in each stage on their leader.

use std::time::Duration;

use telemetry::Latency;
use types::Instant;

/// The latencies of a store. The first four add up to that of a write.
#[derive(Debug, Default)]
pub struct Stages {
    /// Until the write is proposed.
    pub queue: Latency,
    /// Then until it is durable on this store.
    pub log: Latency,
    /// Then until a majority has it.
    pub replication: Latency,
    /// Then until it is answered.
    pub apply: Latency,
    /// Each synced write of the log, also on a follower.
    pub fsync: Latency,
}

/// The times at which one request has passed the stages. Zero: it has not got there, or had no need to.
#[derive(Clone, Copy, Debug, Default)]
pub struct Marks {
    /// A write has got the timestamp of placement for which it waited.
    pub stamped: Instant,
    /// It has left the queue.
    pub taken: Instant,
    /// A write is durable on this store.
    pub durable: Instant,
    /// A majority has a write, or has confirmed a read.
    pub confirmed: Instant,
}

/// The times at which the writes of one entry reached each stage.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StageTimes {
    /// The mean over the writes.
    pub(crate) arrived: Instant,
    pub(crate) proposed: Instant,
    pub(crate) durable: Option<Instant>,
    pub(crate) committed: Instant,
}

impl StageTimes {
    pub(crate) fn note_in(self, marks: &mut Marks) {
        let durable = self.durable.unwrap_or(self.committed);
        (marks.taken, marks.durable, marks.confirmed) = (self.proposed, durable, self.committed);
    }

    /// Returns the time that the writes have spent on this store, without the wait for other stores.
    pub(crate) fn own_wait(self, applied: Instant) -> Duration {
        self.durable.unwrap_or(self.committed).since(self.arrived) + applied.since(self.committed)
    }
}

impl Stages {
    pub(crate) fn record(&self, times: StageTimes, applied: Instant, write_count: usize) {
        let durable = times.durable.unwrap_or(times.committed);
        self.queue.record(times.proposed.since(times.arrived), write_count);
        self.log.record(durable.since(times.proposed), write_count);
        self.replication.record(times.committed.since(durable), write_count);
        self.apply.record(applied.since(times.committed), write_count);
    }
}
