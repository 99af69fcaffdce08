//! The writes and reads of clients.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use store::{Proposal, ReadRequest, RequestContext, Responder, Result};
use types::{
    Answer, Command, Outcome, Pair, PeerId, Query, RegionId, ReplicaRead, Request, SessionStamp, StoreId,
};

use super::Cluster;

/// The place for an answer that may not have arrived yet.
pub(crate) type Pending<T> = Arc<Mutex<Option<Result<T>>>>;

impl Cluster {
    pub(crate) fn start_put(&mut self, to: StoreId, key: &str, value: &str) -> Pending<Outcome> {
        self.start_put_with(
            to,
            RequestContext { region_id: RegionId::FIRST, ..RequestContext::default() },
            key,
            value,
        )
    }

    fn start_put_with(
        &mut self,
        to: StoreId,
        context: RequestContext,
        key: &str,
        value: &str,
    ) -> Pending<Outcome> {
        let pair = Pair {
            key: Bytes::copy_from_slice(key.as_bytes()),
            value: Bytes::copy_from_slice(value.as_bytes()),
            ttl_seconds: 0,
        };
        self.start_submit(to, context, Command::Put(pair))
    }

    pub(crate) fn start_submit(
        &mut self,
        to: StoreId,
        context: RequestContext,
        command: Command,
    ) -> Pending<Outcome> {
        self.start_request(to, context, Request::from(command))
    }

    /// Sends a command with its stamp to the leader of a region.
    pub(crate) fn start_submit_as(
        &mut self,
        region_id: RegionId,
        stamp: SessionStamp,
        command: Command,
    ) -> Pending<Outcome> {
        let leader = self.leader(region_id).expect("the region has a leader");
        let context = RequestContext { region_id, ..RequestContext::default() };
        self.start_request(leader, context, Request { session: Some(stamp), owner: 0, command })
    }

    pub(crate) fn submit_as(
        &mut self,
        region_id: RegionId,
        stamp: SessionStamp,
        command: Command,
    ) -> Result<Outcome> {
        let pending = self.start_submit_as(region_id, stamp, command);
        self.finish(pending)
    }

    pub(crate) fn start_request(
        &mut self,
        to: StoreId,
        context: RequestContext,
        request: Request,
    ) -> Pending<Outcome> {
        let (pending, responder) = pending();
        self.stores[&to].store.submit(vec![Proposal { context, request, responder }]);
        self.settle();
        pending
    }

    pub(crate) fn submit(
        &mut self,
        to: StoreId,
        context: RequestContext,
        command: Command,
    ) -> Result<Outcome> {
        let pending = self.start_submit(to, context, command);
        self.finish(pending)
    }

    pub(crate) fn put(&mut self, to: StoreId, key: &str, value: &str) -> Result<Outcome> {
        let pending = self.start_put(to, key, value);
        self.finish(pending)
    }

    pub(crate) fn put_to_peer(&mut self, to: StoreId, peer: PeerId, store: StoreId) -> Result<Outcome> {
        let context = RequestContext {
            region_id: RegionId::FIRST,
            peer: Some((peer, store)),
            ..RequestContext::default()
        };
        let pending = self.start_put_with(to, context, "a", "1");
        self.finish(pending)
    }

    /// Writes a pair through the leader of a region.
    pub(crate) fn put_to(&mut self, region_id: RegionId, key: &str, value: &str) -> Result<Outcome> {
        let leader = self.leader(region_id).expect("the region has a leader");
        let context = RequestContext { region_id, ..RequestContext::default() };
        let pending = self.start_put_with(leader, context, key, value);
        self.finish(pending)
    }

    /// Writes a pair to each of these regions, which [`Cluster::split_into`] has made, through their leaders.
    pub(crate) fn put_to_each(&mut self, regions: &[RegionId]) {
        let mut answers = Vec::new();
        for region_id in regions {
            let leader = self.leader(*region_id).expect("the region has a leader");
            let (answer, responder) = pending();
            answers.push(answer);
            let key = Bytes::from(format!("k{:06}", region_id.0));
            let command = Command::Put(Pair { key, value: Bytes::from_static(b"value"), ttl_seconds: 0 });
            let context = RequestContext { region_id: *region_id, ..RequestContext::default() };
            let request = Request::from(command);
            self.stores[&leader].store.submit(vec![Proposal { context, request, responder }]);
        }
        answers.into_iter().for_each(|answer| assert_eq!(self.finish(answer), Ok(Outcome::Done)));
    }

    /// Does the same as `put_to`, without waiting for the answer.
    pub(crate) fn start_submit_to(
        &mut self,
        region_id: RegionId,
        key: &str,
        value: &str,
    ) -> Pending<Outcome> {
        let leader = self.leader(region_id).expect("the region has a leader");
        self.start_put_with(leader, RequestContext { region_id, ..RequestContext::default() }, key, value)
    }

    pub(crate) fn read(&mut self, to: StoreId, query: Query) -> Result<Answer> {
        self.read_with(to, query, false)
    }

    pub(crate) fn read_replica(&mut self, to: StoreId, query: Query) -> Result<Answer> {
        self.read_with(to, query, true)
    }

    pub(crate) fn start_read(&mut self, to: StoreId, query: Query) -> Pending<Answer> {
        self.start_read_with(to, query, false)
    }

    pub(crate) fn start_read_at_replica(&mut self, to: StoreId, query: Query) -> Pending<Answer> {
        self.start_read_with(to, query, true)
    }

    fn read_with(&mut self, to: StoreId, query: Query, is_replica_read: bool) -> Result<Answer> {
        let pending = self.start_read_with(to, query, is_replica_read);
        self.finish(pending)
    }

    fn start_read_with(&mut self, to: StoreId, query: Query, is_replica_read: bool) -> Pending<Answer> {
        let replica_read = is_replica_read.then(ReplicaRead::default);
        let context =
            RequestContext { region_id: RegionId::FIRST, replica_read, ..RequestContext::default() };
        self.start_read_in(to, context, query)
    }

    pub(crate) fn start_read_in(
        &mut self,
        to: StoreId,
        context: RequestContext,
        query: Query,
    ) -> Pending<Answer> {
        let (pending, responder) = pending();
        self.stores[&to].store.read(vec![ReadRequest { context, query, responder }]);
        self.settle();
        pending
    }

    /// Reads from a store's peer of a region, which must lead.
    pub(crate) fn read_of(&mut self, to: StoreId, region_id: RegionId, query: Query) -> Result<Answer> {
        let (pending, responder) = pending();
        let context = RequestContext { region_id, ..RequestContext::default() };
        self.stores[&to].store.read(vec![ReadRequest { context, query, responder }]);
        self.finish(pending)
    }

    /// Waits for an answer for at most five seconds.
    pub(crate) fn finish<T>(&mut self, pending: Pending<T>) -> Result<T> {
        for _ in 0..5_000 {
            if let Some(result) = pending.lock().expect("no test panics here").take() {
                return result;
            }
            self.advance(Duration::from_millis(1));
        }
        panic!("no answer in five seconds");
    }
}

pub(super) fn pending<T: Send + 'static>() -> (Pending<T>, Responder<T>) {
    let pending: Pending<T> = Arc::default();
    let answer = Arc::clone(&pending);
    (pending, Responder::new(move |result| *answer.lock().expect("no test panics here") = Some(result)))
}
