//! Scripts in `testdata/`: blocks of commands, `----`, and their output. The commands of a block form one apply round,
//! which is written at the end of the block or before its first query. `REWRITE=1` writes the present output into the
//! file.
//!
//! Words are separated by spaces. `\xNN` stands for a byte, `#N` as a value for a number of eight bytes, `a..b` for a
//! range (either end may be empty), and `k=v@t` for a pair that expires after t seconds. `by S/N/M` before a command is its
//! stamp: the birth of its session, its number, and the low-water mark. `reload` reads the sessions from their rows.
//! `at` sets the region clock, the wall time of the following requests (by default the same), and the version of entries.
//! `reset A B` lowers the highest forgotten session from the one born at A to the one born at B.
//! `txn.rs` has the words of transactions.

use std::{fmt::Write as _, sync::Arc};

use bytes::Bytes;
use engine::KvEngine;
use types::{
    Answer, ClusterVersion, Command, CompareAndSwap, Condition, KeyRange, Outcome, Pair, PlacementTxn, Query,
    RegionId, Scan, SessionStamp, Term, WallTime, txn::Timestamp,
};

use super::txn;
use crate::{
    Error, RegionTime, Round,
    command::{self, Scope},
    read::{self, ReadScope},
    session::{ForgottenReset, Sessions},
    testing::{engine_with, survey},
};

#[test]
fn scripts_answer_as_written() {
    script::check_all(env!("CARGO_MANIFEST_DIR"), Machine::new, Machine::run);
}

struct Machine {
    engine: Arc<dyn KvEngine>,
    round: Round,
    region_id: RegionId,
    range: KeyRange,
    term: Term,
    clock: WallTime,
    wall: WallTime,
    version: ClusterVersion,
    /// `None` until the first command with a stamp.
    sessions: Option<Sessions>,
    horizon: WallTime,
    min_commit_ts: Timestamp,
}

/// The words of a line: plain ones in order, and those of the form `name=value` by name.
pub(super) struct Words<'a> {
    pub(super) words: Vec<&'a str>,
}

impl Machine {
    fn new() -> Machine {
        Machine {
            engine: engine_with([]),
            round: Round::new(),
            region_id: RegionId(2),
            range: KeyRange::ALL,
            term: Term(1),
            clock: WallTime(0),
            wall: WallTime(0),
            version: ClusterVersion::LATEST,
            sessions: None,
            horizon: WallTime(0),
            min_commit_ts: Timestamp::ZERO,
        }
    }

    fn run(&mut self, block: &script::Block<'_>) -> String {
        let mut output = String::new();
        for line in block.commands() {
            let answer = self.run_line(line);
            if !answer.is_empty() {
                writeln!(output, "{answer}").unwrap();
            }
        }
        self.write_round();
        output
    }

    fn run_line(&mut self, line: &str) -> String {
        let (verb, words) = line.split_once(' ').unwrap_or((line, ""));
        let words = Words { words: words.split_whitespace().collect() };
        match verb {
            "at" => self.set(&words),
            "dump" => self.dump(),
            "floor" => {
                self.min_commit_ts = Timestamp(words.words[0].parse().unwrap()).next();
                String::new()
            }
            "txn" => self.transact(&words),
            "reload" => {
                self.write_round();
                self.sessions = None;
                String::new()
            }
            "by" => {
                let (stamp, command) = words.words.split_first().unwrap();
                let words = Words { words: command[1..].to_vec() };
                self.horizon = WallTime(words.number("horizon")).max(self.horizon);
                self.apply(&parse_command(command[0], &words).unwrap(), Some(session_stamp(stamp)))
            }
            "reset" => {
                let [wrong_id, new_id] = [0, 1].map(|at| words.words[at].parse::<u64>().unwrap() << 18);
                let load = || Sessions::load(self.region_id, self.engine.as_ref()).unwrap();
                let sessions = self.sessions.get_or_insert_with(load);
                sessions.reset_forgotten(ForgottenReset { wrong_id, new_id }, &mut self.round);
                String::new()
            }
            "clip" => {
                let mut command = Command::DeleteRange { range: range(words.words[0]) };
                command::clip(&mut command, &self.range);
                let Command::DeleteRange { range } = command else { panic!("it became {command:?}") };
                format!("{range:?}")
            }
            _ => match parse_command(verb, &words) {
                Some(command) => self.apply(&command, None),
                None => self.answer(&parse_query(verb, &words)),
            },
        }
    }

    fn set(&mut self, words: &Words<'_>) -> String {
        let number = |name| words.named(name).map(|value| value.parse::<u64>().unwrap());
        self.round.known = None;
        self.region_id = number("region").map_or(self.region_id, RegionId);
        self.term = number("term").map_or(self.term, Term);
        self.clock = number("clock").map_or(self.clock, WallTime);
        self.wall = number("wall").or_else(|| number("clock")).map_or(self.wall, WallTime);
        self.version = words.named("version").map_or(self.version, |it| ClusterVersion(it.parse().unwrap()));
        self.range = words.named("range").map_or_else(|| self.range.clone(), range);
        String::new()
    }

    fn apply(&mut self, command: &Command, stamp: Option<SessionStamp>) -> String {
        let scope = Scope {
            closed: None,
            min_commit_ts: self.min_commit_ts,
            region_id: self.region_id,
            range: &self.range,
            term: self.term,
            time: RegionTime::new(self.clock, self.wall),
            rules: crate::EntryRules::of(self.version),
        };
        self.clock = scope.time.clock;
        let (count, engine) = (self.round.batch().len(), self.engine.as_ref());
        let result = match stamp {
            None => command::apply(command, &scope, engine, &mut self.round),
            Some(stamp) => {
                let load = || Sessions::load(self.region_id, engine).unwrap();
                let sessions = self.sessions.get_or_insert_with(load);
                sessions.apply(&stamp, command, &scope, engine, &mut self.round)
            }
        };
        match result {
            Ok(outcome) => show_outcome(&outcome),
            Err(error) => {
                assert_eq!(self.round.batch().len(), count, "a refused command wrote something");
                show_error(&error)
            }
        }
    }

    fn answer(&mut self, query: &Query) -> String {
        self.write_round();
        let scope = ReadScope {
            region_id: self.region_id,
            range: &self.range,
            time: RegionTime::new(self.clock, self.wall),
        };
        match read::answer(query, &scope, self.engine.snapshot().as_ref(), usize::MAX) {
            Ok(answer) => show_answer(&answer),
            Err(error) => show_error(&error),
        }
    }

    fn transact(&mut self, words: &Words<'_>) -> String {
        let known = self.round.end_entry();
        self.round.begin_entry(known);
        if let Some(command) = txn::parse_command(words).map(Command::from) {
            return command::check(&command)
                .map_or_else(|invalid| format!("invalid: {invalid}"), |()| self.apply(&command, None));
        }
        self.write_round();
        match words.words[0] {
            "rows" => txn::show_rows(&*self.engine),
            "collect" => {
                let command = txn::collect(self.region_id, words, &*self.engine);
                command
                    .map_or_else(|| "nothing is due".to_owned(), |command| self.apply(&command.into(), None))
            }
            _ => self.answer(&txn::parse_query(words).into()),
        }
    }

    fn dump(&mut self) -> String {
        self.write_round();
        let mut lines = Vec::new();
        let mut line = |key: &[u8], value: &[u8]| {
            lines.push(format!("{} -> {}", key.escape_ascii(), value.escape_ascii()));
            std::ops::ControlFlow::Continue(())
        };
        self.engine.snapshot().scan(b"", b"", false, &mut line).unwrap();
        lines.join("\n")
    }

    fn write_round(&mut self) {
        if let Some(sessions) = &mut self.sessions {
            sessions.end_entry(std::mem::take(&mut self.horizon), &mut self.round);
            sessions.write(&mut self.round);
        }
        self.engine.write(self.round.batch()).unwrap();
        self.round.clear();
        survey(&mut self.round, &self.range, &*self.engine);
    }
}

impl<'a> Words<'a> {
    pub(super) fn named(&self, name: &str) -> Option<&'a str> {
        self.all_named(name).next()
    }

    fn all_named(&self, name: &str) -> impl Iterator<Item = &'a str> {
        self.words.iter().filter_map(move |word| word.strip_prefix(name)?.strip_prefix('='))
    }

    pub(super) fn number(&self, name: &str) -> u64 {
        self.named(name).map_or(0, |value| value.parse().unwrap())
    }

    pub(super) fn has(&self, flag: &str) -> bool {
        self.words.contains(&flag)
    }

    pub(super) fn ranges(&self) -> Vec<KeyRange> {
        self.words.iter().filter(|word| word.contains("..")).map(|word| range(word)).collect()
    }
}

fn parse_command(verb: &str, words: &Words<'_>) -> Option<Command> {
    Some(match verb {
        "put" => Command::Put(pair(words.words[0])),
        "batch-put" => Command::BatchPut { pairs: words.words.iter().map(|word| pair(word)).collect() },
        "delete" => Command::Delete { key: bytes(words.words[0]) },
        "batch-delete" => Command::BatchDelete { keys: words.words.iter().map(|word| bytes(word)).collect() },
        "delete-range" => Command::DeleteRange { range: range(words.words[0]) },
        "compare-and-swap" => Command::CompareAndSwap(CompareAndSwap {
            key: bytes(words.words[0]),
            expected: words.named("expected").map(bytes),
            replacement: words.named("replacement").map(bytes),
            ttl_seconds: words.number("ttl"),
        }),
        "placement" => Command::Placement(transaction(words)),
        _ => return None,
    })
}

fn transaction(words: &Words<'_>) -> PlacementTxn {
    let row = |word: &str| {
        let (key, value) = word.split_once(':').unwrap();
        (bytes(key), bytes(value))
    };
    let mut txn = PlacementTxn { term: Term(words.number("term")), ..PlacementTxn::default() };
    txn.conditions.extend(words.all_named("absent").map(|key| Condition::Absent { key: bytes(key) }));
    txn.conditions
        .extend(words.all_named("equals").map(row).map(|(key, value)| Condition::Equals { key, value }));
    txn.conditions.extend(words.all_named("at-most").map(|word| {
        let (key, number) = word.split_once(':').unwrap();
        Condition::AtMost { key: bytes(key), number: number.parse().unwrap() }
    }));
    txn.writes.extend(words.all_named("set").map(row).map(|(key, value)| (key, Some(value))));
    txn.writes.extend(words.all_named("remove").map(|key| (bytes(key), None)));
    txn
}

fn parse_query(verb: &str, words: &Words<'_>) -> Query {
    let scan = |range| Scan {
        range,
        limit: u32::try_from(words.number("limit")).unwrap(),
        is_key_only: words.has("key-only"),
        is_reverse: words.has("reverse"),
    };
    match verb {
        "get" => Query::Get { key: bytes(words.words[0]) },
        "batch-get" => Query::BatchGet { keys: words.words.iter().map(|word| bytes(word)).collect() },
        "scan" => Query::Scan(scan(range(words.words[0]))),
        "batch-scan" => Query::BatchScan { scans: words.ranges().into_iter().map(scan).collect() },
        "ttl" => Query::KeyTtl { key: bytes(words.words[0]) },
        "checksum" => Query::Checksum { ranges: words.ranges() },
        "rows" => Query::PlacementRows {
            prefix: words
                .words
                .iter()
                .find(|word| !word.contains('='))
                .map_or(Bytes::new(), |word| bytes(word)),
            after: words.named("after").map_or(Bytes::new(), bytes),
        },
        other => panic!("unknown verb {other}"),
    }
}

fn session_stamp(word: &str) -> SessionStamp {
    let mut numbers = word.split('/').map(|number| number.parse::<u64>().unwrap());
    let mut next = || numbers.next().unwrap();
    SessionStamp {
        client_id: next() << 18,
        sequence: next(),
        low_water_mark: next(),
        is_part: false,
        holder: 0,
    }
}

fn pair(word: &str) -> Pair {
    let (key, value) = word.split_once('=').unwrap();
    let (value, ttl_seconds) = value.split_once('@').unwrap_or((value, "0"));
    Pair { key: bytes(key), value: bytes(value), ttl_seconds: ttl_seconds.parse().unwrap() }
}

fn range(word: &str) -> KeyRange {
    let (start_key, end_key) = word.split_once("..").unwrap();
    KeyRange::new(bytes(start_key), bytes(end_key))
}

fn bytes(word: &str) -> Bytes {
    if let Some(number) = word.strip_prefix('#') {
        return Bytes::copy_from_slice(&number.parse::<u64>().unwrap().to_be_bytes());
    }
    let mut pieces = word.split("\\x");
    let mut bytes = pieces.next().unwrap().as_bytes().to_vec();
    for piece in pieces {
        let (byte, rest) = piece.split_at(2);
        bytes.push(u8::from_str_radix(byte, 16).unwrap());
        bytes.extend_from_slice(rest.as_bytes());
    }
    Bytes::from(bytes)
}

fn show_outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Done => "done".to_owned(),
        Outcome::Swapped { is_swapped, previous } => {
            format!("{}, was {}", if *is_swapped { "swapped" } else { "kept" }, show_value(previous.as_ref()))
        }
        Outcome::Placement { is_committed } => if *is_committed { "committed" } else { "refused" }.to_owned(),
        Outcome::Txn(outcome) => txn::show_outcome(outcome),
    }
}

fn show_answer(answer: &Answer) -> String {
    match answer {
        Answer::Value(value) => show_value(value.as_ref()),
        Answer::Pairs(pairs) if pairs.is_empty() => "nothing".to_owned(),
        Answer::Pairs(pairs) => {
            let pairs =
                pairs.iter().map(|(key, value)| format!("{}={}", key.escape_ascii(), value.escape_ascii()));
            pairs.collect::<Vec<_>>().join(" ")
        }
        Answer::Ttl(None) => "absent".to_owned(),
        Answer::Ttl(Some(seconds)) => format!("{seconds} s"),
        Answer::Checksum { checksum, total_pairs, total_bytes } => {
            format!("{checksum:016x} of {total_pairs} pairs, {total_bytes} bytes")
        }
        Answer::Txn(answer) => txn::show_answer(answer),
    }
}

fn show_value(value: Option<&Bytes>) -> String {
    value.map_or_else(|| "absent".to_owned(), |value| format!("'{}'", value.escape_ascii()))
}

fn show_error(error: &Error) -> String {
    let outcome = if error.is_deterministic() { "refused" } else { "failed" };
    format!("{outcome}: {error}")
}
