//! Schedules in which a simpler watch would lose or reorder a change. `make mutants` shows that each fails without its rule.

use types::feed::JournalStep;

use super::*;

/// The left store has answered. The regions merge, an old lock commits under the left anchor, and they split again. So the right
/// store sees neither lock nor row.
#[test]
fn a_commit_moves_to_a_region_that_has_answered() {
    let mut cluster = with_feed(KeyRange::ALL);
    let mut consumer = Consumer::begin(&mut cluster, KeyRange::ALL);
    let mut commit = Some(prewrite(&mut cluster, CHILD, "z", MutationKind::Put, "old"));
    consumer.watch(&mut cluster, |cluster, id, call| {
        if let Some(commit) = commit.take_if(|_| id == STORES[1] && call.step == JournalStep::Resolve) {
            merge(cluster);
            run(cluster, RegionId::FIRST, commit);
            split(cluster, "m");
        }
    });
    assert_eq!(consumer.drain(&mut cluster).as_deref(), Ok("z=old"));
}

/// A store answers from one snapshot, which has either the lock or the row. Here the commit is written during its answer.
#[test]
fn a_commit_is_written_while_its_store_answers() {
    let mut cluster = with_feed(KeyRange::ALL);
    let mut consumer = Consumer::begin(&mut cluster, KeyRange::new("m", ""));
    let mut commit = Some(prewrite(&mut cluster, CHILD, "z", MutationKind::Put, "old"));
    consumer.watch(&mut cluster, |cluster, id, call| {
        if let Some(commit) = commit.take_if(|_| id == STORES[1] && call.step == JournalStep::Resolve) {
            cluster.hang(id, "apply-0");
            start(cluster, CHILD, commit);
            cluster.settle();
            cluster.run_behind_next_snapshot(id, "apply-0");
        }
    });
    assert_eq!(consumer.drain(&mut cluster).as_deref(), Ok("z=old"));
}

#[test]
fn a_write_has_its_timestamp_and_is_not_applied() {
    let mut cluster = with_feed(KeyRange::ALL);
    let mut consumer = Consumer::begin(&mut cluster, KeyRange::ALL);
    cluster.hang(STORES[1], "apply-0");
    start(&mut cluster, CHILD, put("z", "slow"));
    consumer.watch(&mut cluster, |_, _, _| {});
    cluster.resume(STORES[1], "apply-0");
    assert_eq!(consumer.drain(&mut cluster).as_deref(), Ok("z=slow"));
}

/// The new leader has no claim for that entry.
#[test]
fn a_new_leader_has_not_applied_an_entry_of_the_old_one() {
    let mut cluster = with_feed(KeyRange::ALL);
    let mut consumer = Consumer::begin(&mut cluster, KeyRange::new("", "m"));
    cluster.hang(STORES[2], "apply-0");
    run(&mut cluster, RegionId::FIRST, put("a", "late"));
    assert_eq!(cluster.admin(FIRST, led_on(STORES[2])), Ok(()));
    consumer.watch(&mut cluster, |_, _, _| {});
    cluster.resume(STORES[2], "apply-0");
    assert_eq!(consumer.drain(&mut cluster).as_deref(), Ok("a=late"));
}

/// The changes of one key lie under three anchors, and each page ends after one of them.
#[test]
fn the_changes_of_a_key_lie_in_several_regions() {
    let mut cluster = with_feed(KeyRange::ALL);
    let mut consumer = Consumer::begin(&mut cluster, KeyRange::new("z", ""));
    ["1", "2"].into_iter().for_each(|value| run(&mut cluster, CHILD, put("z", value)));
    merge(&mut cluster);
    ["3", "4"].into_iter().for_each(|value| run(&mut cluster, RegionId::FIRST, put("z", value)));
    let child = split(&mut cluster, "x");
    ["5", "6"].into_iter().for_each(|value| run(&mut cluster, child, put("z", value)));
    assert_eq!(consumer.drain(&mut cluster).as_deref(), Ok("z=1 z=2 z=3 z=4 z=5 z=6"));
}

#[test]
fn a_page_ends_among_the_changes_of_one_timestamp() {
    let mut cluster = with_feed(KeyRange::ALL);
    let mut consumer = Consumer::begin(&mut cluster, KeyRange::ALL);
    let commits = ["y", "z"].map(|key| prewrite(&mut cluster, CHILD, key, MutationKind::Put, "1"));
    let commit_ts = timestamp(&cluster);
    for commit in commits {
        let TxnCommand::Commit(commit) = commit else { panic!("it is a commit") };
        run(&mut cluster, CHILD, TxnCommand::Commit(Commit { commit_ts, ..commit }));
    }
    assert_eq!(consumer.drain(&mut cluster).as_deref(), Ok("y=1 z=1"));
}

#[test]
fn a_write_is_proposed_behind_the_feed_before_that_is_applied() {
    let mut cluster = without_feed();
    cluster.hang(FIRST, "apply-0");
    set_feed(&cluster, KeyRange::ALL);
    cluster.advance(SECOND / 10);
    let pending = start(&mut cluster, RegionId::FIRST, put("b", "without a timestamp"));
    cluster.advance(SECOND / 10);
    cluster.resume(FIRST, "apply-0");
    assert_eq!((cluster.finish(pending), cluster.stored(FIRST, "b")), (Err(Error::StaleTerm), None));
}

/// The leader chooses the timestamp of a commit in one phase, and its own is older than the one at which the watch begins.
#[test]
fn a_write_follows_the_start_of_a_watch_at_once() {
    let mut cluster = with_feed(KeyRange::ALL);
    run(&mut cluster, CHILD, put("z", "before"));
    let request = Prewrite {
        mutations: vec![Mutation { key: "z".into(), value: "after".into(), ..Mutation::default() }],
        primary: "z".into(),
        start_ts: timestamp(&cluster),
        is_one_phase: true,
        ..Prewrite::default()
    };
    let mut consumer = Consumer::begin(&mut cluster, KeyRange::ALL);
    run(&mut cluster, CHILD, TxnCommand::Prewrite(request));
    assert_eq!(consumer.drain(&mut cluster).as_deref(), Ok("z=after"));
}

#[test]
fn the_last_row_is_trimmed_and_its_region_merges_and_splits() {
    let mut cluster = with_feed(KeyRange::ALL);
    let [mut late, mut recent] = [(); 2].map(|()| Consumer::begin(&mut cluster, KeyRange::new("z", "")));
    run(&mut cluster, CHILD, put("z", "gone"));
    assert_eq!(recent.drain(&mut cluster).as_deref(), Ok("z=gone"));
    set_time(&cluster, 120);
    cluster.pass(2 * SECOND);
    merge(&mut cluster);
    run(&mut cluster, RegionId::FIRST, put("z", "kept"));
    split(&mut cluster, "x");
    assert!(matches!(late.drain(&mut cluster), Err(WatchError::FellBehind(_))));
    assert_eq!(recent.drain(&mut cluster).as_deref(), Ok("z=kept"));
}

#[test]
fn the_wait_for_a_distant_placement_is_no_overload() {
    let mut cluster = with_feed(KeyRange::ALL);
    let last = cluster.placement.last_timestamp.lock().unwrap().take().unwrap();
    let write = start(&mut cluster, CHILD, put("z", "1"));
    cluster.pass(SECOND);
    let questions = std::mem::take(&mut *cluster.placement.timestamp_questions.lock().unwrap());
    questions.into_iter().for_each(|question| question.reply(Ok(last + 1)));
    assert_eq!(cluster.finish(write), Ok(Outcome::Done));
}
