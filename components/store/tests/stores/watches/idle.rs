//! A write costs only the watches of its keys.

use types::feed::{JournalCall, JournalStep, Position};

use super::*;

#[test]
fn writes_to_other_keys_neither_wake_a_watch_nor_make_it_read() {
    let mut cluster = with_feed(KeyRange::ALL);
    let mut consumer = Consumer::begin(&mut cluster, KeyRange::new("p", "q"));
    consumer.drain(&mut cluster).unwrap();
    let (began, mut steps) = (cluster.now(), Vec::new());
    for _ in 0..3 {
        consumer.watch(&mut cluster, |cluster, id, call| {
            if id == STORES[1] {
                steps.push(call.step);
                ["o", "q"].into_iter().for_each(|key| run(cluster, CHILD, put(key, "other")));
            }
        });
    }
    assert_eq!(steps, [JournalStep::Await, JournalStep::Resolve].repeat(6));
    assert!(cluster.now().since(began) > 5 * SECOND, "a mark comes once a second");
}

#[test]
fn a_write_wakes_each_watch_of_its_keys() {
    let mut cluster = with_feed(KeyRange::ALL);
    let ranges = [("", ""), ("n", "r"), ("o", "q"), ("p", "pa"), ("pa", "pb"), ("q", "r")];
    let deletion = Command::DeleteRange { range: KeyRange::new("p", "q") };
    for (command, expected) in [
        (put("p", "1"), [true, true, true, true, false, false]),
        (deletion, [true, true, true, true, true, false]),
    ] {
        let after = Position::end_of(timestamp(&cluster));
        cluster.pass(2 * SECOND);
        let mut answers = ranges.map(|(start, end)| {
            let (keys, (sender, answer)) = (KeyRange::new(start, end), futures::channel::oneshot::channel());
            let call = JournalCall {
                step: JournalStep::Await,
                feed_id: FEED,
                part: keys.clone(),
                keys,
                after,
                upto: after,
                bytes_max: 0,
                trimmed: Vec::new(),
            };
            cluster
                .store(STORES[1])
                .ask_journal(call, store::Responder::new(move |it| drop(sender.send(it))));
            answer
        });
        cluster.settle();
        assert!(answers.iter_mut().all(|it| it.try_recv() == Ok(None)));
        run(&mut cluster, CHILD, command);
        assert_eq!(answers.map(|mut it| it.try_recv() != Ok(None)), expected);
    }
}

/// The store has answered for these keys before, and gets a change of them without applying it.
#[test]
fn a_change_comes_in_a_snapshot() {
    let mut cluster = with_feed(KeyRange::ALL);
    let mut consumer = Consumer::begin(&mut cluster, KeyRange::new("x", ""));
    lead(&mut cluster, CHILD, FIRST);
    let peers = cluster.status(FIRST, CHILD).and_then(|it| it.region).expect("it has data").peers.clone();
    let mut peers = Vec::from_iter(peers.iter().map(|it| (it.id.0, it.store_id)));
    peers.retain(|(_, id)| *id != STORES[1]);
    cluster.move_region(CHILD, 20, &peers);
    cluster.pass(2 * SECOND);
    run(&mut cluster, CHILD, put("z", "1"));
    peers.push((20_000, STORES[1]));
    cluster.move_region(CHILD, 21, &peers);
    lead(&mut cluster, CHILD, STORES[1]);
    assert_eq!(consumer.drain(&mut cluster).as_deref(), Ok("z=1"));
}
