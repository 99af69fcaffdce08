//! The stores as a backup sees them. Its calls and sleeps become orders, which the world carries out after each poll.

use std::{
    cell::{Cell, RefCell},
    future::ready,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Wake, Waker},
    time::Duration,
};

use backup::{Error, Result, Stores};
use futures::channel::oneshot::{self, Sender};
use types::{CutReport, CutStep, Instant, Page, PinRead, StoreId};

use crate::{
    clients::instant,
    world::{AnswerBody, CallBody, World},
};

#[derive(Default)]
pub(super) struct Port {
    now: Cell<Instant>,
    stores: RefCell<Vec<StoreId>>,
    last_pin_id: Cell<u64>,
    orders: RefCell<Vec<Order>>,
    woken: Arc<Woken>,
}

pub(super) enum Order {
    Call(StoreId, Box<CallBody>, Sender<AnswerBody>),
    Sleep(Duration, Sender<()>),
}

#[derive(Default)]
struct Woken(AtomicBool);

impl Port {
    pub(super) fn show(&self, world: &World) {
        self.now.set(instant(world.now()));
        self.stores.replace(world.stores());
    }

    pub(super) fn take_orders(&self) -> Vec<Order> {
        self.orders.take()
    }

    pub(super) fn waker(&self) -> Waker {
        Arc::clone(&self.woken).into()
    }

    /// Returns whether the waker was called since the last time.
    pub(super) fn take_wake(&self) -> bool {
        self.woken.0.swap(false, Ordering::Relaxed)
    }

    async fn call(&self, store_id: StoreId, body: CallBody) -> AnswerBody {
        let (caller, answer) = oneshot::channel();
        self.orders.borrow_mut().push(Order::Call(store_id, Box::new(body), caller));
        answer.await.unwrap_or(AnswerBody::Refused)
    }
}

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Stores for Port {
    fn find(&self) -> impl Future<Output = Result<Vec<StoreId>>> {
        ready(Ok(self.stores.borrow().clone()))
    }

    async fn step(&self, store_id: StoreId, step: CutStep, pin_id: u64) -> Result<CutReport> {
        let answer = self.call(store_id, CallBody::Cut(step, pin_id)).await;
        if let AnswerBody::Cut(Ok(report)) = answer {
            Ok(report)
        } else {
            Err(Error::port(format!("{answer:?}")))
        }
    }

    async fn read(&self, store_id: StoreId, read: PinRead) -> Result<Page> {
        let answer = self.call(store_id, CallBody::ReadPin(read)).await;
        if let AnswerBody::Page(Ok(page)) = answer {
            Ok(page)
        } else {
            Err(Error::port(format!("{answer:?}")))
        }
    }

    fn now(&self) -> Instant {
        self.now.get()
    }

    async fn sleep(&self, time: Duration) {
        let (sleeper, end) = oneshot::channel();
        self.orders.borrow_mut().push(Order::Sleep(time, sleeper));
        end.await.unwrap_or_default();
    }

    fn draw_pin_id(&self) -> u64 {
        self.last_pin_id.update(|id| id + 1);
        self.last_pin_id.get()
    }
}
