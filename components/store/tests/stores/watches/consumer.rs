//! A watch whose calls a test delivers.

use std::{
    cell::{Cell, RefCell},
    future::{poll_fn, ready},
    task::{Context, Poll, Waker},
};

use futures::{FutureExt, channel::oneshot};
use store::Responder;
use types::{
    Instant,
    feed::{Change, Edit, JournalAnswer, JournalCall, Position},
};
use watch::{Stores, Watcher};

use super::*;

pub(super) struct Consumer {
    watcher: Watcher,
    /// The changes that it has got, and not yet shown.
    changes: Vec<String>,
}

#[derive(Default)]
struct Port {
    now: Cell<Instant>,
    calls: RefCell<Vec<(StoreId, JournalCall, Responder<JournalAnswer>)>>,
    questions: RefCell<Vec<oneshot::Sender<Timestamp>>>,
}

impl Consumer {
    pub(super) fn begin(cluster: &mut Cluster, keys: KeyRange) -> Consumer {
        let mut consumer = Consumer { watcher: Watcher::new(FEED, keys, None), changes: Vec::new() };
        consumer.next(cluster, 5 * SECOND, |_, _, _| {}).expect("the watch begins").expect("it is served");
        consumer
    }

    /// Returns all changes up to now.
    pub(super) fn drain(&mut self, cluster: &mut Cluster) -> Result<String, WatchError> {
        let end = Position::end_of(timestamp(cluster));
        while self.next(cluster, 15 * SECOND, |_, _, _| {}).expect("a watch answers")? < end {}
        Ok(std::mem::take(&mut self.changes).join(" "))
    }

    /// Watches for a while. `before` runs before each call arrives.
    pub(super) fn watch(
        &mut self,
        cluster: &mut Cluster,
        mut before: impl FnMut(&mut Cluster, StoreId, &JournalCall),
    ) {
        for _ in 0..2 {
            self.next(cluster, 3 * SECOND / 2, &mut before).transpose().expect("it is served");
        }
    }

    fn next(
        &mut self,
        cluster: &mut Cluster,
        time_max: Duration,
        mut before: impl FnMut(&mut Cluster, StoreId, &JournalCall),
    ) -> Option<Result<Position, WatchError>> {
        let port = Port::default();
        let mut next = Box::pin(self.watcher.next(&port));
        for _ in 0..time_max.as_millis() {
            if let Poll::Ready(answer) = next.poll_unpin(&mut Context::from_waker(Waker::noop())) {
                self.changes.extend(answer.iter().flat_map(|(changes, _)| changes).map(show));
                return Some(answer.map(|(_, position)| position));
            }
            port.questions
                .take()
                .into_iter()
                .for_each(|question| question.send(timestamp(cluster)).unwrap_or_default());
            for (id, call, responder) in port.calls.take() {
                before(cluster, id, &call);
                if cluster.stores().contains(&id) {
                    cluster.store(id).ask_journal(call, responder);
                    cluster.settle();
                }
            }
            cluster.advance(SECOND / 1_000);
            port.now.update(|now| now + SECOND / 1_000);
        }
        None
    }
}

impl Stores for Port {
    type Room = ();

    fn ids(&self) -> Vec<StoreId> {
        STORES.into()
    }

    async fn timestamp(&self) -> Result<Timestamp, String> {
        let (question, answer) = oneshot::channel();
        self.questions.borrow_mut().push(question);
        answer.await.map_err(|error| error.to_string())
    }

    /// Each page has one row.
    async fn ask(&self, id: StoreId, call: JournalCall) -> Result<JournalAnswer, String> {
        let (sender, answer) = oneshot::channel();
        self.calls.borrow_mut().push((
            id,
            JournalCall { bytes_max: 1, ..call },
            Responder::new(move |it| drop(sender.send(it))),
        ));
        answer.await.expect("a responder answers").map_err(|error| error.to_string())
    }

    fn room(&self, wanted_bytes: usize) -> impl Future<Output = ((), usize)> {
        ready(((), wanted_bytes))
    }

    fn now(&self) -> Instant {
        self.now.get()
    }

    fn sleep(&self, time: Duration) -> impl Future<Output = ()> {
        let end = self.now() + time;
        poll_fn(move |context| {
            context.waker().wake_by_ref();
            if self.now() >= end { Poll::Ready(()) } else { Poll::Pending }
        })
    }
}

fn show(change: &Change) -> String {
    match &change.edit {
        Edit::Put { key, value, .. } => format!("{}={}", key.escape_ascii(), value.escape_ascii()),
        Edit::Delete { key } => format!("-{}", key.escape_ascii()),
        Edit::DeleteRange(range) => {
            format!("-{}..{}", range.start_key.escape_ascii(), range.end_key.escape_ascii())
        }
    }
}
