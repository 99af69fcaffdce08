//! The stores as a backup sees them.

use std::{future::ready, time::Duration};

use backup::{Error, Result, Stores};
use futures::channel::oneshot;
use types::{
    BackupRead, CutReport, CutStep, Instant, KeyRange, Page, RegionRoute, Restores, StoreId, txn::Timestamp,
};

use crate::{
    port::{Order, Port},
    world::{AnswerBody, CallBody},
};

impl Stores for Port {
    fn find(&self) -> impl Future<Output = Result<Vec<StoreId>>> {
        ready(Ok(self.store_ids()))
    }

    /// Backups are restored into a map, and never into the simulated cluster.
    fn restores(&self) -> impl Future<Output = Result<Restores>> {
        ready(Ok(Restores::default()))
    }

    /// Simulated backups do not ask placement: wrong values stand only under keys that no client checks.
    fn flawed_regions(&self, _: &KeyRange) -> impl Future<Output = Result<Vec<RegionRoute>>> {
        ready(Ok(Vec::new()))
    }

    /// The transactions' lock resolver does the work, over its own port.
    async fn settle(&self, range: &KeyRange) -> Result<Option<(KeyRange, Timestamp)>> {
        let (caller, answer) = oneshot::channel();
        self.order(Order::Settle(caller));
        let ts = answer.await.map_err(|_| Error::port("locks are in the way"))?;
        Ok(ts.map(|ts| (range.clone(), ts)))
    }

    async fn timestamp(&self) -> Result<Timestamp> {
        let answer = self.request(placement::AllocateTimestamps { count: 1 }).await;
        answer.map(|it| Timestamp(it.version())).ok_or_else(|| Error::port("placement does not answer"))
    }

    async fn step(&self, store_id: StoreId, step: CutStep, cut_id: u64) -> Result<CutReport> {
        let answer = self.call(store_id, CallBody::Cut(step, cut_id)).await;
        if let AnswerBody::Cut(Ok(report)) = answer {
            Ok(report)
        } else {
            Err(Error::port(format!("{answer:?}")))
        }
    }

    async fn read(&self, store_id: StoreId, read: BackupRead) -> Result<Page> {
        let answer = self.call(store_id, CallBody::ReadBackup(read)).await;
        if let AnswerBody::Page(Ok(page)) = answer {
            Ok(page)
        } else {
            Err(Error::port(format!("{answer:?}")))
        }
    }

    fn now(&self) -> Instant {
        self.time()
    }

    async fn sleep(&self, time: Duration) {
        self.pass(time).await;
    }

    fn draw_id(&self) -> u64 {
        self.new_id()
    }
}
