//! Reads that trust no clock: the stores of a quorum confirm their support.

use store::{Confirmation, ReadRequest, RequestContext, Responder};
use types::Answer;

use super::*;
use crate::{get, value};

fn is_question(message: &StoreMessage) -> bool {
    matches!(message, StoreMessage::Support(SupportMessage::Question(_)))
}

fn is_confirmation(message: &StoreMessage) -> bool {
    matches!(message, StoreMessage::Support(SupportMessage::Confirmation(_)))
}

/// Stops the first store with its clocks, until another leader has acknowledged the value 2. Messages to it are lost meanwhile.
fn replace_paused_leader(cluster: &mut Cluster) {
    const PAUSE: Duration = millis(100);
    cluster.cut(FIRST);
    for _ in 0..20 {
        cluster.stall(FIRST, PAUSE);
        cluster.parts(FIRST).1.miss(PAUSE);
    }
    let next = cluster.leaders(RegionId::FIRST).into_iter().find(|store| *store != FIRST);
    assert_eq!(cluster.put(next.expect("another store leads"), "a", "2"), Ok(Outcome::Done));
}

#[test]
fn a_leader_that_has_paused_with_its_clocks_answers_no_read() {
    for is_cut_off in [true, false] {
        let mut cluster = fortified();
        assert_eq!(cluster.read(FIRST, get("a")), value("1"));
        replace_paused_leader(&mut cluster);
        if !is_cut_off {
            cluster.heal(FIRST);
            cluster.lose(|_, to, message| to == FIRST && !is_confirmation(message));
        }
        assert!(cluster.read(FIRST, get("a")).is_err(), "cut off: {is_cut_off}");
        assert_eq!(sent_count(&cluster, is_confirmation) > 2, !is_cut_off);
    }
}

#[test]
fn a_follower_that_has_paused_with_its_clocks_exceeds_no_bound_on_staleness() {
    let mut cluster = fortified();
    let read = |cluster: &mut Cluster| {
        let replica_read = Some(types::ReplicaRead { token: None, staleness_max: Some(millis(1_000)) });
        let context =
            RequestContext { region_id: RegionId::FIRST, replica_read, ..RequestContext::default() };
        let pending = cluster.start_read_in(THIRD, context, get("a"));
        cluster.finish(pending)
    };
    assert_eq!(read(&mut cluster), value("1"));
    cluster.cut(THIRD);
    assert_eq!(cluster.put(FIRST, "a", "2"), Ok(Outcome::Done));
    cluster.stall(THIRD, millis(2_000));
    cluster.parts(THIRD).1.miss(millis(2_000));
    assert!(read(&mut cluster).is_err());
}

#[test]
fn an_answer_to_an_earlier_question_or_run_confirms_nothing() {
    let mut cluster = fortified();
    assert_eq!(cluster.read(FIRST, get("a")), value("1"));
    let earlier = cluster.sent.iter().find_map(|(_, message)| {
        let StoreMessage::Support(SupportMessage::Confirmation(it)) = message else { return None };
        Some(*it)
    });
    let earlier = earlier.expect("a store has confirmed the read");
    cluster.lose(|_, _, message| is_question(message));
    let read = cluster.start_read(FIRST, get("a"));
    let mut is_answered_after = |number, run| {
        let question = store::Question { number, run, ..earlier.question };
        let answer =
            StoreMessage::Support(SupportMessage::Confirmation(Confirmation { question, ..earlier }));
        cluster.receive(FIRST, SECOND, answer);
        read.lock().expect("no test panics here").is_some()
    };
    let store::Question { number, run, .. } = earlier.question;
    assert!(!is_answered_after(number, run));
    assert!(!is_answered_after(number + 1, run ^ 1));
    assert!(!is_answered_after(number + 1_000, run), "that question has not left");
    assert!(is_answered_after(number + 1, run));
}

#[test]
fn the_reads_of_many_regions_share_a_question_and_wake_none() {
    let mut cluster = fortified();
    let regions = cluster.split_into(FIRST, 40);
    cluster.pass(millis(14_000));
    cluster.sent.clear();
    let (answers, answered) = std::sync::mpsc::channel();
    let reads = regions.iter().map(|&region_id| {
        let region = cluster.status(FIRST, region_id).and_then(|it| it.region).expect("it is there");
        let (query, answers) = (types::Query::Get { key: region.range.start_key.clone() }, answers.clone());
        let responder = Responder::new(move |answer| answers.send(answer).expect("the test listens"));
        ReadRequest { context: RequestContext { region_id, ..RequestContext::default() }, query, responder }
    });
    cluster.store(FIRST).read(reads.collect());
    cluster.settle();
    assert_eq!(answered.try_iter().filter(|it| matches!(it, Ok(Answer::Value(_)))).count(), regions.len());
    assert_eq!(sent_count(&cluster, is_question), 2 * store::Config::default().read_worker_count);
    assert_eq!(raft_count(&cluster), 0);
    assert!(STORES.iter().all(|store| cluster.asleep_count(*store) == cluster.peer_count(*store)));
}

#[test]
fn only_a_quorum_is_asked_and_another_store_stands_in_for_a_silent_one() {
    for silent in [SECOND, THIRD] {
        let mut cluster = fortified();
        (0..10).for_each(|_| assert_eq!(cluster.read(FIRST, get("a")), value("1")));
        assert_eq!(sent_count(&cluster, is_question), 2 + 9, "the first read asks both");
        cluster.cut(silent);
        let began = cluster.now();
        (0..10).for_each(|_| assert_eq!(cluster.read(FIRST, get("a")), value("1")));
        assert!(cluster.now().since(began) <= millis(10));
        assert_eq!(raft_count(&cluster), 0);
    }
}

#[test]
fn a_lost_question_is_repeated() {
    let mut cluster = fortified();
    cluster.lose(|_, _, message| is_question(message));
    let read = cluster.start_read(FIRST, get("a"));
    cluster.lose_nothing();
    assert_eq!(cluster.finish(read), value("1"));
    assert_eq!(raft_count(&cluster), 0);
}

#[test]
fn a_read_that_no_store_confirms_uses_a_read_index() {
    let mut cluster = fortified();
    cluster.lose(|_, _, message| is_confirmation(message));
    assert_eq!(cluster.read(FIRST, get("a")), value("1"));
    assert!(raft_count(&cluster) > 0);
}

#[test]
fn reads_use_a_read_index_until_version_5_is_active() {
    let mut cluster = Cluster::unfinalized(3);
    cluster.grow_to_three_voters();
    cluster = put_to_sleep(cluster);
    assert_eq!(cluster.read(FIRST, get("a")), value("1"));
    assert!(raft_count(&cluster) > 0 && sent_count(&cluster, is_question) == 0);
    cluster.finalize();
    cluster.sent.clear();
    assert_eq!(cluster.read(FIRST, get("a")), value("1"));
    assert!(raft_count(&cluster) == 0 && sent_count(&cluster, is_question) > 0);
}
