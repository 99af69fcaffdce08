//! One call to all leaders of a range. No directory is needed: each store says which keys its answer covers.

use std::{
    collections::BTreeSet,
    pin::pin,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use futures::{
    StreamExt,
    future::{Either, select},
    stream::FuturesUnordered,
};
use types::{
    Instant, RangeSet, StoreId,
    feed::{JournalAnswer, JournalCall, WatchError},
};

use crate::{
    Stores,
    limits::{LEADER_WAIT_MAX, RETRY_PAUSE, RETRY_PAUSE_MAX},
};

/// Repeats a call until the answers cover its part and the origins that they name. Returns the stores that have covered keys.
///
/// Each store is asked at its own pace, so a silent one is not needed once others lead its regions. Retries wait for the first answers
/// of the last `leaders`, which usually cover the rest: a store that is asked again repeats all its work.
pub(crate) async fn cover(
    stores: &impl Stores,
    leaders: &BTreeSet<StoreId>,
    mut call: JournalCall,
    deadline: Instant,
    mut take: impl FnMut(JournalAnswer),
) -> Result<BTreeSet<StoreId>, WatchError> {
    let first_pause =
        |id| if leaders.is_empty() || leaders.contains(&id) { Duration::ZERO } else { RETRY_PAUSE };
    let (mut awaited, awaited_until) = (leaders.clone(), stores.now() + LEADER_WAIT_MAX);
    let have_answered = &AtomicBool::new(awaited.is_empty());
    let ask = |id: StoreId, call: JournalCall, pause: Duration| async move {
        if !pause.is_zero() {
            stores.sleep(pause).await;
            while !have_answered.load(Ordering::Relaxed) && stores.now() < awaited_until {
                stores.sleep(RETRY_PAUSE).await;
            }
        }
        (id, pause, stores.ask(id, call).await)
    };
    let mut calls: FuturesUnordered<_> =
        stores.ids().into_iter().map(|id| ask(id, call.clone(), first_pause(id))).collect();
    let (mut needed, mut covered, mut covering, mut cause) =
        (call.part.clone(), RangeSet::default(), BTreeSet::new(), String::new());
    let mut timeout = pin!(stores.sleep(deadline.since(stores.now())));
    while let Either::Left((Some((store_id, pause, answer)), _)) = select(calls.next(), &mut timeout).await {
        awaited.remove(&store_id);
        have_answered.store(awaited.is_empty(), Ordering::Relaxed);
        let mut pause = (2 * pause).clamp(RETRY_PAUSE, RETRY_PAUSE_MAX);
        match answer {
            Ok(answer) if answer.covered.is_empty() => {}
            Ok(mut answer) => {
                covering.insert(store_id);
                covered.extend(answer.covered.drain(..));
                if let Some(origin_key) = answer.origin_key.take_if(|key| *key < needed.start_key) {
                    (needed.start_key, pause) = (origin_key, Duration::ZERO);
                }
                take(answer);
            }
            Err(error) => cause = format!(" (store {store_id}: {error})"),
        }
        let Some(rest) = covered.rest_of(&needed) else { return Ok(covering) };
        call.part = rest;
        calls.push(ask(store_id, call.clone(), pause));
    }
    Err(WatchError::Unavailable(format!(
        "the watch waits for a region that has no leader, or does not have the feed yet{cause}"
    )))
}

#[cfg(test)]
mod tests {
    use std::{cell::Cell, future::poll_fn, task::Poll};

    use futures::FutureExt;
    use types::{
        KeyRange,
        feed::{JournalStep, Position},
        txn::Timestamp,
    };

    use super::*;
    use crate::{Watcher, limits::STALL_MAX};

    /// Store 1 leads the keys before `m`, and answers at once. Store 2 has led the others, and is slow.
    struct Fake {
        delay: Duration,
        second_leader: StoreId,
        now: Cell<Instant>,
        call_count: Cell<usize>,
    }

    impl Stores for Fake {
        type Room = ();

        fn ids(&self) -> Vec<StoreId> {
            (1..=3).map(StoreId).collect()
        }

        async fn timestamp(&self) -> Result<Timestamp, String> {
            unreachable!()
        }

        async fn ask(&self, id: StoreId, _: JournalCall) -> Result<JournalAnswer, String> {
            self.call_count.update(|count| count + 1);
            if id == StoreId(2) {
                self.sleep(self.delay).await;
            }
            let all = [(StoreId(1), KeyRange::new("", "m")), (self.second_leader, KeyRange::new("m", ""))];
            let covered = all.into_iter().filter_map(|(leader, keys)| (leader == id).then_some(keys));
            Ok(JournalAnswer { covered: covered.collect(), ..JournalAnswer::default() })
        }

        async fn room(&self, _: usize) -> ((), usize) {
            unreachable!()
        }

        fn now(&self) -> Instant {
            self.now.get()
        }

        fn sleep(&self, time: Duration) -> impl Future<Output = ()> {
            let until = self.now() + time;
            poll_fn(move |context| {
                context.waker().wake_by_ref();
                if self.now() < until { Poll::Pending } else { Poll::Ready(()) }
            })
        }
    }

    /// Returns the calls and the virtual milliseconds until all keys are covered.
    fn run(delay_millis: u64, second_leader: u64) -> (usize, u128) {
        let (delay, second_leader) = (Duration::from_millis(delay_millis), StoreId(second_leader));
        let stores = Fake { delay, second_leader, now: Instant::ZERO.into(), call_count: 0.into() };
        let (leaders, zero) = (BTreeSet::from([StoreId(1), StoreId(2)]), Position::default());
        let call = Watcher::new(1, KeyRange::ALL, None).call(JournalStep::Read, zero, zero);
        let mut covering = pin!(cover(&stores, &leaders, call, Instant::ZERO + STALL_MAX, drop));
        loop {
            if let Some(covering) = covering.as_mut().now_or_never() {
                assert_eq!(covering.unwrap(), BTreeSet::from([StoreId(1), second_leader]));
                return (stores.call_count.get(), stores.now().since(Instant::ZERO).as_millis());
            }
            stores.now.update(|now| now + Duration::from_millis(1));
        }
    }

    #[test]
    fn a_slow_leader_causes_no_calls_to_other_stores() {
        assert_eq!(run(825, 2).0, 2);
    }

    #[test]
    fn a_new_leader_is_found_soon_after_the_old_one_answers_or_stays_silent() {
        assert!(run(20, 3).1 < 100);
        assert!(run(60_000, 3).1 < 1_100);
    }
}
