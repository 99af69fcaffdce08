//! Random writes and repetitions, restarts and idle sessions, against a list of first answers.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use engine::KvEngine;
use types::{
    Command, CompareAndSwap, KeyRange, Outcome, Pair, RegionId, SessionRefusal, SessionStamp, Term, WallTime,
};

use super::Sessions;
use crate::{
    Error, Round,
    command::{self, Scope},
    keys,
    limits::SESSIONS_MAX,
    testing::{Random, engine_with},
};

const REGION_ID: RegionId = RegionId(2);
/// Sessions without a write for this long are over.
const LIFE: u64 = 2_000;

fn client_id(began: u64) -> u64 {
    began << 18
}

fn scope(clock: u64) -> Scope<'static> {
    static RANGE: KeyRange = KeyRange::ALL;
    Scope { region_id: REGION_ID, range: &RANGE, term: Term(1), clock: WallTime(clock) }
}

fn any_command(random: &mut Random, value: u64) -> Command {
    let key = Bytes::from(vec![random.byte_below(3)]);
    // Some values are too large to be kept.
    let value = format!("{value}-{}", "x".repeat(usize::try_from(random.below(3)).unwrap() * 700));
    let value = Bytes::from(value);
    match random.below(4) {
        0 | 1 => Command::Put(Pair { key, value, ttl_seconds: 0 }),
        2 => Command::Delete { key },
        _ => Command::CompareAndSwap(CompareAndSwap {
            key,
            expected: None,
            replacement: Some(value),
            ttl_seconds: 0,
        }),
    }
}

/// A write, with the answer to its first execution.
struct Write {
    stamp: SessionStamp,
    command: Command,
    answer: Outcome,
    clock: u64,
}

/// A session as its client sees it.
struct Client {
    id: u64,
    next: u64,
    mark: u64,
    last_write: u64,
}

#[test]
fn each_write_happens_once() {
    for seed in 0..150 {
        run(seed);
    }
}

fn run(seed: u64) {
    let mut random = Random::new(seed);
    let engine = engine_with([]);
    // Executes each write once, without sessions.
    let (model, mut model_round) = (engine_with([]), Round::new());
    let mut sessions = Sessions::load(REGION_ID, engine.as_ref()).unwrap();
    let mut round = Round::new();
    let (mut clients, mut writes): (Vec<Client>, Vec<Write>) = (Vec::new(), Vec::new());
    let mut clock = 10_000;
    let mut counts = [0; 2];
    for step in 0..150 {
        clock += random.below(300);
        if clients.len() < 2 || random.below(30) == 0 {
            // Several sessions may begin in one millisecond.
            let id = client_id(clock) + clients.len() as u64;
            clients.push(Client { id, next: 1, mark: 1, last_write: clock });
        }
        for _ in 0..random.below(5) {
            if !writes.is_empty() && random.below(2) == 0 {
                let write = &writes[usize::try_from(random.below(writes.len() as u64)).unwrap()];
                let count = round.batch().len();
                let result =
                    sessions.apply(&write.stamp, &write.command, &scope(clock), engine.as_ref(), &mut round);
                assert_eq!(
                    round.batch().len(),
                    count,
                    "seed {seed}, step {step}: a repetition wrote something"
                );
                let client = clients.iter().find(|client| client.id == write.stamp.client_id).unwrap();
                match result {
                    Ok(answer) => assert_eq!(answer, write.answer, "seed {seed}, step {step}"),
                    Err(Error::Session(SessionRefusal::Expired)) => {
                        assert!(
                            clock - client.last_write > LIFE,
                            "seed {seed}, step {step}: forgotten early"
                        );
                    }
                    Err(Error::Session(SessionRefusal::Acknowledged)) => {
                        assert!(
                            write.stamp.sequence < client.mark,
                            "seed {seed}, step {step}: {:?}",
                            write.stamp
                        );
                    }
                    Err(Error::Session(SessionRefusal::ValueNotKept)) => {
                        let Outcome::Swapped { is_swapped: false, previous: Some(found) } = &write.answer
                        else {
                            panic!("seed {seed}, step {step}: {:?}", write.answer);
                        };
                        assert!(found.len() > 1_024);
                    }
                    Err(error) => panic!("seed {seed}, step {step}: {error}"),
                }
                counts[1] += 1;
                continue;
            }
            let at = usize::try_from(random.below(clients.len() as u64)).unwrap();
            let client = &mut clients[at];
            let mark = client.mark + random.below(client.next - client.mark + 1);
            let stamp = SessionStamp { client_id: client.id, sequence: client.next, low_water_mark: mark };
            let command = any_command(&mut random, writes.len() as u64);
            client.next += 1 + random.below(2);
            match sessions.apply(&stamp, &command, &scope(clock), engine.as_ref(), &mut round) {
                Ok(answer) => {
                    let expected = command::apply(&command, &scope(clock), model.as_ref(), &mut model_round);
                    assert_eq!(answer, expected.unwrap(), "seed {seed}, step {step}");
                    (client.mark, client.last_write) = (mark, clock);
                    writes.push(Write { stamp, command, answer, clock });
                }
                Err(Error::Session(SessionRefusal::Expired)) => assert!(clock - client.last_write > LIFE),
                Err(error) => panic!("seed {seed}, step {step}: {error}"),
            }
            counts[0] += 1;
        }
        // The horizon goes back at times, as if another leader had another clock.
        let horizon = WallTime(clock - LIFE - random.below(200));
        sessions.end_entry(horizon, &mut round);
        engine.write(round.batch()).unwrap();
        round.clear();
        let loaded = Sessions::load(REGION_ID, engine.as_ref()).unwrap();
        assert_eq!(loaded.by_client, sessions.by_client, "seed {seed}, step {step}");
        assert_eq!(loaded.forgotten_id, sessions.forgotten_id, "seed {seed}, step {step}");
        if random.below(5) == 0 {
            sessions = loaded;
        }
    }
    model.write(model_round.batch()).unwrap();
    assert_eq!(user_pairs(&engine), user_pairs(&model), "seed {seed}");
    assert!(writes.is_sorted_by_key(|write| write.clock) && counts[0] > 50 && counts[1] > 50, "{counts:?}");
}

fn user_pairs(engine: &Arc<dyn KvEngine>) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let (start_key, end_key) = keys::user_range(&KeyRange::ALL);
    let mut pairs = BTreeMap::new();
    let visit = &mut |key: &[u8], value: &[u8]| {
        pairs.insert(key.to_vec(), value.to_vec());
        std::ops::ControlFlow::Continue(())
    };
    engine.snapshot().scan(&start_key, &end_key, false, visit).unwrap();
    pairs
}

#[test]
fn a_region_forgets_the_oldest_sessions_when_it_has_too_many() {
    let engine = engine_with([]);
    let mut sessions = Sessions::load(REGION_ID, engine.as_ref()).unwrap();
    let mut round = Round::new();
    let command = Command::Delete { key: "k".into() };
    let stamp = |began| SessionStamp { client_id: client_id(began), sequence: 1, low_water_mark: 1 };
    let count = SESSIONS_MAX as u64;
    for began in 1..=count + 1 {
        sessions.apply(&stamp(began), &command, &scope(began), engine.as_ref(), &mut round).unwrap();
    }
    sessions.end_entry(WallTime(0), &mut round);
    assert_eq!(sessions.by_client.len(), SESSIONS_MAX - SESSIONS_MAX / 8);
    let mut repeated =
        |began| sessions.apply(&stamp(began), &command, &scope(count), engine.as_ref(), &mut round);
    assert!(matches!(repeated(count / 8), Err(Error::Session(SessionRefusal::Expired))));
    assert_eq!(repeated(count).unwrap(), Outcome::Done);
}

/// The answers of either region would be wrong for keys of the other one.
#[test]
fn a_merge_ends_the_sessions_of_both_regions() {
    let engine = engine_with([]);
    let neighbour = RegionId(3);
    let command = Command::Delete { key: "k".into() };
    let stamp = |began| SessionStamp { client_id: client_id(began), sequence: 1, low_water_mark: 1 };
    let mut round = Round::new();
    for (region_id, began) in [(REGION_ID, 100), (neighbour, 200)] {
        let mut sessions = Sessions::load(region_id, engine.as_ref()).unwrap();
        let scope = Scope { region_id, ..scope(300) };
        sessions.apply(&stamp(began), &command, &scope, engine.as_ref(), &mut round).unwrap();
        sessions.end_entry(WallTime(0), &mut round);
    }
    engine.write(round.batch()).unwrap();
    round.clear();
    super::end_all([REGION_ID, neighbour], engine.as_ref(), round.batch_mut()).unwrap();
    engine.write(round.batch()).unwrap();
    round.clear();
    assert!(Sessions::load(neighbour, engine.as_ref()).unwrap().by_client.is_empty());
    let mut sessions = Sessions::load(REGION_ID, engine.as_ref()).unwrap();
    let mut apply = |began| sessions.apply(&stamp(began), &command, &scope(400), engine.as_ref(), &mut round);
    for began in [100, 200] {
        assert!(matches!(apply(began), Err(Error::Session(SessionRefusal::Expired))), "begun at {began}");
    }
    assert_eq!(apply(201).unwrap(), Outcome::Done, "a client goes on under a new session");
}

/// The clocks of all stores were ahead for a while, and the region clock does not go back.
#[test]
fn new_sessions_are_taken_after_the_clocks_were_wrong() {
    let engine = engine_with([]);
    let mut sessions = Sessions::load(REGION_ID, engine.as_ref()).unwrap();
    let mut round = Round::new();
    let command = Command::Delete { key: "k".into() };
    let (right, ahead) = (10_000, 10_000_000);
    let stamp = |began| SessionStamp { client_id: client_id(began), sequence: 1, low_water_mark: 1 };
    sessions.apply(&stamp(right), &command, &scope(ahead), engine.as_ref(), &mut round).unwrap();
    sessions.end_entry(WallTime(ahead + LIFE), &mut round);
    assert!(sessions.by_client.is_empty());
    let mut write = |began| {
        sessions.apply(&stamp(began), &command, &scope(ahead + 2 * LIFE), engine.as_ref(), &mut round)
    };
    assert!(matches!(write(right), Err(Error::Session(SessionRefusal::Expired))));
    assert_eq!(write(right + 1).unwrap(), Outcome::Done);
}
