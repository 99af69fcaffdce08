//! Random writes and repetitions, restarts and idle sessions, against a list of first answers.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use engine::KvEngine;
use types::{
    Command, CompareAndSwap, KeyRange, Outcome, Pair, Random, RegionId, SessionRefusal, SessionStamp, Term,
    WallTime,
};

use super::Sessions;
use crate::{
    Error, Round,
    command::{self, Scope},
    keys,
    limits::SESSIONS_MAX,
    testing::{byte_below, engine_with},
};

const REGION_ID: RegionId = RegionId(2);
/// Sessions without a write for this long are over.
const LIFE: u64 = 2_000;

fn client_id(began: u64) -> u64 {
    began << 18
}

fn scope(clock: u64) -> Scope<'static> {
    static RANGE: KeyRange = KeyRange::ALL;
    Scope {
        closed: None,
        min_commit_ts: types::txn::Timestamp::ZERO,
        region_id: REGION_ID,
        range: &RANGE,
        term: Term(1),
        time: crate::RegionTime::new(WallTime(clock), WallTime(clock)),
        rules: crate::EntryRules::of(types::ClusterVersion::LATEST),
    }
}

fn any_command(random: &mut Random, value: u64) -> Command {
    let key = Bytes::from(vec![byte_below(random, 3)]);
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
                assert!(
                    may_answer_repetition(&result, write, client, clock),
                    "seed {seed}, step {step}: {result:?}"
                );
                counts[1] += 1;
                continue;
            }
            let at = usize::try_from(random.below(clients.len() as u64)).unwrap();
            let client = &mut clients[at];
            let mark = client.mark + random.below(client.next - client.mark + 1);
            let (client_id, holder) = (client.id, u32::from(at % 2 == 1));
            let stamp = SessionStamp { client_id, low_water_mark: mark, holder, ..stamp_of(0, client.next) };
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
        end_entry(&mut sessions, horizon, &mut round);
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

/// Returns whether a result is the first answer to a write, or a refusal that the client must expect.
fn may_answer_repetition(
    result: &Result<Outcome, Error>,
    write: &Write,
    client: &Client,
    clock: u64,
) -> bool {
    match result {
        Ok(answer) => *answer == write.answer,
        Err(Error::Session(SessionRefusal::Expired)) => clock - client.last_write > LIFE,
        Err(Error::Session(SessionRefusal::Acknowledged)) => write.stamp.sequence < client.mark,
        Err(Error::Session(SessionRefusal::ValueNotKept)) => {
            matches!(&write.answer, Outcome::Swapped { is_swapped: false, previous: Some(found) } if found.len() > 1_024)
        }
        Err(_) => false,
    }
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
    let stamp = |began| SessionStamp {
        client_id: client_id(began),
        sequence: 1,
        low_water_mark: 1,
        is_part: false,
        holder: 0,
    };
    let count = SESSIONS_MAX as u64;
    for began in 1..=count + 1 {
        sessions.apply(&stamp(began), &command, &scope(began), engine.as_ref(), &mut round).unwrap();
    }
    end_entry(&mut sessions, WallTime(0), &mut round);
    assert_eq!(sessions.by_client.len(), SESSIONS_MAX - SESSIONS_MAX / 8);
    let mut repeated =
        |began| sessions.apply(&stamp(began), &command, &scope(count), engine.as_ref(), &mut round);
    assert!(matches!(repeated(count / 8), Err(Error::Session(SessionRefusal::Expired))));
    assert_eq!(repeated(count).unwrap(), Outcome::Done);
}

const NEIGHBOUR_ID: RegionId = RegionId(3);

fn stamp_of(began: u64, sequence: u64) -> SessionStamp {
    SessionStamp { client_id: client_id(began), sequence, low_water_mark: 1, is_part: false, holder: 0 }
}

/// Sends a region a write to these keys at the time `clock`. Returns true if it was executed, and false if it was known.
fn is_executed(
    engine: &dyn KvEngine,
    region_id: RegionId,
    clock: u64,
    stamp: SessionStamp,
    keys: &[&'static str],
) -> Result<bool, Error> {
    let (mut sessions, mut round) = (Sessions::load(region_id, engine)?, Round::new());
    let command = Command::BatchDelete { keys: keys.iter().copied().map(Bytes::from).collect() };
    sessions.apply(
        &stamp,
        &command,
        &Scope { min_commit_ts: types::txn::Timestamp::ZERO, region_id, ..scope(clock) },
        engine,
        &mut round,
    )?;
    let is_executed = !round.batch().is_empty();
    end_entry(&mut sessions, WallTime(clock.saturating_sub(LIFE)), &mut round);
    engine.write(round.batch())?;
    Ok(is_executed)
}

fn merge(engine: &dyn KvEngine) {
    let mut round = Round::new();
    super::join(REGION_ID, NEIGHBOUR_ID, engine, round.batch_mut()).unwrap();
    engine.write(round.batch()).unwrap();
    assert!(Sessions::load(NEIGHBOUR_ID, engine).unwrap().by_client.is_empty());
}

#[test]
fn a_merged_region_has_the_answers_of_both() {
    let engine = engine_with([]);
    let writes =
        [(REGION_ID, stamp_of(1, 1)), (NEIGHBOUR_ID, stamp_of(1, 2)), (NEIGHBOUR_ID, stamp_of(2, 1))];
    let send = |region_id, stamp| is_executed(&*engine, region_id, 10, stamp, &["k"]).unwrap();
    assert!(writes.iter().all(|(region_id, stamp)| send(*region_id, *stamp)));
    merge(&*engine);
    assert!(writes.iter().all(|(_, stamp)| !send(REGION_ID, *stamp)));
    assert!(send(REGION_ID, stamp_of(1, 3)));
}

#[test]
fn each_part_of_a_divided_write_is_executed_once_across_a_merge() {
    let engine = engine_with([]);
    let part = SessionStamp { is_part: true, ..stamp_of(1, 1) };
    let send = |region_id, keys| is_executed(&*engine, region_id, 10, part, keys).unwrap();
    assert!(send(REGION_ID, &["a", "b"]) && send(NEIGHBOUR_ID, &["x", "y"]));
    merge(&*engine);
    assert!(send(REGION_ID, &["m"]), "the other parts say nothing of this one");
    for keys in [&["a", "b"][..], &["m"], &["x", "y"], &["y"]] {
        assert!(!send(REGION_ID, keys), "{keys:?}");
    }
}

#[test]
fn a_session_that_one_region_has_forgotten_ends_with_the_merge() {
    for (forgetting, other) in [(REGION_ID, NEIGHBOUR_ID), (NEIGHBOUR_ID, REGION_ID)] {
        let engine = engine_with([]);
        let send = |region_id, clock, stamp| is_executed(&*engine, region_id, clock, stamp, &["k"]);
        send(forgetting, 10, stamp_of(1, 1)).unwrap();
        send(forgetting, 2 * LIFE, stamp_of(2, 1)).unwrap();
        send(other, 2 * LIFE, stamp_of(1, 2)).unwrap();
        merge(&*engine);
        assert!(matches!(
            send(REGION_ID, 2 * LIFE, stamp_of(1, 1)),
            Err(Error::Session(SessionRefusal::Expired))
        ));
    }
}

/// The clocks of all stores were ahead for a while, and the region clock does not go back.
#[test]
fn new_sessions_are_taken_after_the_clocks_were_wrong() {
    let engine = engine_with([]);
    let mut sessions = Sessions::load(REGION_ID, engine.as_ref()).unwrap();
    let mut round = Round::new();
    let command = Command::Delete { key: "k".into() };
    let (right, ahead) = (10_000, 10_000_000);
    let stamp = |began| SessionStamp {
        client_id: client_id(began),
        sequence: 1,
        low_water_mark: 1,
        is_part: false,
        holder: 0,
    };
    sessions.apply(&stamp(right), &command, &scope(ahead), engine.as_ref(), &mut round).unwrap();
    end_entry(&mut sessions, WallTime(ahead + LIFE), &mut round);
    assert!(sessions.by_client.is_empty());
    let mut write = |began| {
        sessions.apply(&stamp(began), &command, &scope(ahead + 2 * LIFE), engine.as_ref(), &mut round)
    };
    assert!(matches!(write(right), Err(Error::Session(SessionRefusal::Expired))));
    assert_eq!(write(right + 1).unwrap(), Outcome::Done);
}

/// Ends an entry that is a run of its own.
fn end_entry(sessions: &mut Sessions, horizon: WallTime, round: &mut Round) {
    sessions.end_entry(horizon, round);
    sessions.write(round);
}
