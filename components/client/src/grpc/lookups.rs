//! The questions of requests to placement. Each runs in a task of its own, because others wait for its answer too.

use std::sync::Arc;

use futures::channel::oneshot;
use parking_lot::Mutex;

use super::{Clock, placement::Placement};
use crate::{
    core::{Lookups, Question, RegionCache},
    limits,
};

/// The way to a waiting request. Tokio's channel yields after some answers, which reorders the requests of one task.
type Waiter = oneshot::Sender<Result<(), String>>;

/// The cache, and its way to placement.
pub(super) struct Routing {
    placement: Arc<Placement>,
    clock: Clock,
    pub(super) state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) cache: RegionCache,
    lookups: Lookups<Waiter>,
}

impl Routing {
    pub(super) fn new(placement: Arc<Placement>, clock: Clock) -> Arc<Routing> {
        Arc::new(Routing { placement, clock, state: Mutex::default() })
    }

    /// Waits until the cache has the answer to a question.
    pub(super) async fn learn(self: &Arc<Routing>, question: Question) -> Result<(), String> {
        let (waiter, answer) = oneshot::channel();
        {
            let State { cache, lookups } = &mut *self.state.lock();
            if !lookups.push(cache, question, waiter) {
                return Ok(());
            }
            self.request_next(lookups);
        }
        answer.await.unwrap_or_else(|_| Err("the client is closed".to_owned()))
    }

    fn request_next(self: &Arc<Routing>, lookups: &mut Lookups<Waiter>) {
        while let Some((question, waiter)) = lookups.pop(Waiter::is_canceled) {
            tokio::spawn(Arc::clone(self).serve(question, waiter));
        }
    }

    async fn serve(self: Arc<Routing>, question: Question, first: Waiter) {
        let result = Arc::clone(&self).request(question).await;
        let others = {
            let State { cache, lookups } = &mut *self.state.lock();
            let others = lookups.on_end(cache, result.is_err());
            self.request_next(lookups);
            others
        };
        // A failed send means that the request no longer waits.
        [first].into_iter().chain(others).for_each(|waiter| drop(waiter.send(result.clone())));
    }

    /// Asks placement, and puts its answer into the cache.
    pub(super) async fn request(self: Arc<Routing>, question: Question) -> Result<(), String> {
        match question {
            Question::Region { position, .. } => {
                let ((region, leader), others) = self.placement.region_and_others(&position).await?;
                let cache = &mut self.state.lock().cache;
                cache.insert(region, leader);
                for (region, leader) in others {
                    cache.fill(region, leader);
                }
            }
            Question::Sessions => {
                let ids = self.placement.timestamps(limits::SESSIONS_PER_REQUEST).await?;
                self.state.lock().cache.sessions.renew(self.clock.now(), ids);
            }
        }
        Ok(())
    }
}
