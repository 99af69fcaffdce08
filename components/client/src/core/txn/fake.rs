//! A cluster for unit tests that answers at once, and whose time stands still.

use std::time::Duration;

use types::{
    Instant,
    txn::{Heartbeat, Timestamp, TxnCommand},
};

use super::Cluster;
use crate::core::{Reply, Work};

/// The part of a [`Cluster`] that a test chooses.
pub(super) trait Fake {
    const QUEUE_TIME_MAX: Duration = Duration::ZERO;

    fn latest_ts(&self) -> Timestamp;
    fn answer(&self, work: Work) -> crate::Result<Reply>;
}

impl<T: Fake> Cluster for T {
    type Heart = ();

    async fn carry_out(&self, work: Work) -> crate::Result<Reply> {
        self.answer(work)
    }
    async fn timestamp(&self) -> crate::Result<Timestamp> {
        Ok(self.latest_ts())
    }
    fn has_keyspaces(&self) -> bool {
        false
    }
    fn queue_time_max(&self) -> Duration {
        T::QUEUE_TIME_MAX
    }
    fn now(&self) -> Instant {
        Instant::ZERO
    }
    async fn sleep(&self, _: Duration) {}
    fn detach(&self, command: TxnCommand) {
        panic!("{command:?}")
    }
    fn start_heart(&self, _: Heartbeat) {}
}
