//! The leader's side of a read barrier. `read/follower.rs` has the protocol.
//!
//! A barrier takes the path of any other transactional read, so each rule for the leader's own reads holds for those of its followers.

use std::sync::Arc;

use types::{Epoch, StoreId};

use crate::{
    handle::Store,
    limits::BARRIER_WAIT_MAX,
    message::{BarrierMessage, BarrierRequest, BarrierResponse},
    request::{
        ReadRequest, RequestContext, Responder,
        read::{ReadMail, barrier_query},
    },
    router::Router,
};

impl Store {
    /// Runs the requests of another store as reads, and hands its responses to the read workers.
    pub(crate) fn receive_barriers(&self, from: StoreId, messages: Vec<BarrierMessage>) {
        let (mut reads, mut responses) = (Vec::new(), Vec::new());
        for message in messages {
            match message {
                BarrierMessage::Request(request) => reads.push(self.barrier_read(from, request)),
                BarrierMessage::Response(response) => responses.push(response),
            }
        }
        if !reads.is_empty() {
            self.read(reads);
        }
        if !responses.is_empty() {
            let workers = &self.inner.router.read;
            for (at, responses) in Router::by_worker(workers.len(), responses, |it| it.id.region_id) {
                workers[at].send(ReadMail::BarriersAnswered(responses));
            }
        }
    }

    fn barrier_read(&self, from: StoreId, request: BarrierRequest) -> ReadRequest {
        let BarrierRequest { id, version, ts } = request;
        let context = RequestContext {
            region_id: id.region_id,
            epoch: Some(Epoch { version, ..Epoch::default() }),
            timeout: Some(BARRIER_WAIT_MAX),
            // An overloaded leader that refused barriers would get its followers' reads too.
            is_light: true,
            ..RequestContext::default()
        };
        let router = &self.inner.router;
        // Weak, because the read waits in this mailbox.
        let worker = Arc::downgrade(&router.read[router.read_at(id.region_id)]);
        let responder = Responder::for_client(
            worker,
            |_| false,
            move |worker, result, token| {
                let index = token.filter(|_| result.is_ok()).map(|token| token.index);
                if let Some(worker) = worker.upgrade() {
                    worker.send(ReadMail::AnswerBarrier(from, BarrierResponse { id, index }));
                }
            },
        );
        ReadRequest { context, query: barrier_query(ts), responder }
    }
}
