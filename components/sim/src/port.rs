//! The world as asynchronous procedures see it. Their calls and sleeps become orders, which their owner carries out after each poll.

use std::{
    cell::{Cell, RefCell},
    pin::pin,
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
    future::{Either, select},
};
use placement::PlacementRequest;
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
    pub(crate) fn with_ids_from(first_id: u64) -> Port {
        Port { last_id: Cell::new(first_id), ..Port::default() }
    }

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

    /// Returns the answer to a call, if it comes within two seconds.
    pub(crate) async fn call_briefly(&self, store_id: StoreId, body: CallBody) -> Option<AnswerBody> {
        match select(pin!(self.call(store_id, body)), pin!(self.pass(Duration::from_secs(2)))).await {
            Either::Left((answer, _)) => Some(answer),
            Either::Right(_) => None,
        }
    }

    /// Asks placement through some store.
    pub(crate) async fn request<C: PlacementRequest>(&self, request: C) -> Option<C::Answer> {
        let stores = self.store_ids();
        let at = usize::try_from(self.time().0 / 1_000).ok()?.checked_rem(stores.len())?;
        let AnswerBody::Placement(answer) =
            self.call_briefly(stores[at], CallBody::Placement(request.into())).await?
        else {
            return None;
        };
        answer.and_then(C::unwrap).ok()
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
