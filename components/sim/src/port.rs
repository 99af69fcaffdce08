//! The world as asynchronous procedures see it. Their calls and sleeps become orders, which their owner carries out after each poll.

use std::{
    cell::{Cell, RefCell},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

use futures::{
    Stream, StreamExt,
    channel::oneshot::{self, Sender},
};
use types::{Instant, StoreId, txn::Timestamp};

use crate::{
    clients::instant,
    world::{AnswerBody, CallBody, World},
};

#[derive(Default)]
pub(crate) struct Port {
    now: Cell<Instant>,
    stores: RefCell<Vec<StoreId>>,
    last_id: Cell<u64>,
    orders: RefCell<Vec<Order>>,
    woken: Arc<Woken>,
}

pub(crate) enum Order {
    Call(StoreId, Box<CallBody>, Sender<AnswerBody>),
    Sleep(Duration, Sender<()>),
    /// A backup wants the timestamp for transactions, if there are any.
    Settle(Sender<Option<Timestamp>>),
}

#[derive(Default)]
struct Woken(AtomicBool);

impl Port {
    /// Polls procedures for as long as they wake themselves, or until one ends.
    pub(crate) fn poll<T>(
        &self,
        world: &World,
        procedures: &mut (impl Stream<Item = T> + Unpin),
    ) -> Option<T> {
        self.now.set(instant(world.now()));
        self.stores.replace(world.stores());
        let waker = Waker::from(Arc::clone(&self.woken));
        loop {
            if let Poll::Ready(ended) = procedures.poll_next_unpin(&mut Context::from_waker(&waker)) {
                return ended;
            }
            if !self.woken.0.swap(false, Ordering::Relaxed) {
                return None;
            }
        }
    }

    pub(crate) fn order(&self, order: Order) {
        self.orders.borrow_mut().push(order);
    }

    pub(crate) fn take_orders(&self) -> Vec<Order> {
        self.orders.take()
    }

    pub(crate) fn time(&self) -> Instant {
        self.now.get()
    }

    pub(crate) fn store_ids(&self) -> Vec<StoreId> {
        self.stores.borrow().clone()
    }

    /// Returns a number that it has not returned before.
    pub(crate) fn new_id(&self) -> u64 {
        self.last_id.update(|id| id + 1);
        self.last_id.get()
    }

    /// Returns the answer to a call, which may never come.
    pub(crate) async fn call(&self, store_id: StoreId, body: CallBody) -> AnswerBody {
        let (caller, answer) = oneshot::channel();
        self.order(Order::Call(store_id, Box::new(body), caller));
        answer.await.unwrap_or(AnswerBody::Refused)
    }

    pub(crate) async fn pass(&self, time: Duration) {
        let (sleeper, end) = oneshot::channel();
        self.order(Order::Sleep(time, sleeper));
        end.await.unwrap_or_default();
    }
}

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}
