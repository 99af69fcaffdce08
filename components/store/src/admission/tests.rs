//! The scripts of the policy, run on both queues. A block with a comment begins with empty queues.
//!
//! | command | effect |
//! | --- | --- |
//! | `write NAME COUNT`, `read NAME COUNT` | requests arrive together. Options: `bytes=N` of each, `timeout=MS`, `pending=N` |
//! | `region placement` | the following commands concern the placement group |
//! | `wait MS` | time passes |
//! | `judge writes`, `judge reads` | the queue refuses late requests, and says which new ones it refuses |
//! | `propose`, `apply` | a batch of writes enters the log; the oldest batch is applied |
//! | `pause` | a hand-over keeps the writes waiting |
//! | `begin COUNT` | the worker begins reads |
//!
//! `pending` is the number of requests that the client has pending: a great many, unless the command says otherwise.

use std::{
    fmt::Write,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use types::{Command, Index, Instant, Query, RegionId, Request};

use super::{
    policy::{Overload, is_light_client, refuses_unseen},
    read_queue::ReadQueue,
    write_queue::{Batch, WriteQueue},
};
use crate::{
    error::Error,
    ledger::{Account, Ledger},
    request::{Admitted, Proposal, ReadRequest, RequestContext, Responder},
};

#[test]
fn scripts_answer_as_written() {
    script::check_all(env!("CARGO_MANIFEST_DIR"), Queues::new, Queues::run);
}

struct Queues {
    now: Instant,
    region_id: RegionId,
    writes: WriteQueue,
    write_overload: Overload,
    proposed: Index,
    applied: Index,
    reads: ReadQueue,
    are_reads_full: bool,
    /// The name and the outcome of each request that has left, in order.
    outcomes: Arc<Mutex<Vec<(String, &'static str)>>>,
}

impl Queues {
    fn new() -> Queues {
        Queues {
            now: Instant::ZERO,
            region_id: RegionId::FIRST,
            writes: WriteQueue::default(),
            write_overload: Overload::None,
            proposed: Index(0),
            applied: Index(0),
            reads: ReadQueue::default(),
            are_reads_full: false,
            outcomes: Arc::default(),
        }
    }

    fn run(&mut self, block: &script::Block<'_>) -> String {
        if block.has_title() {
            *self = Queues::new();
        }
        let mut output = String::new();
        for line in block.commands() {
            let answer = self.run_line(&line.split_whitespace().collect::<Vec<_>>());
            let outcomes = std::mem::take(&mut *self.outcomes.lock().unwrap());
            for run in outcomes.chunk_by(PartialEq::eq) {
                writeln!(output, "{} {}: {}", run.len(), run[0].0, run[0].1).unwrap();
            }
            if let Some(answer) = answer {
                writeln!(output, "{answer}").unwrap();
            }
        }
        output
    }

    fn run_line(&mut self, words: &[&str]) -> Option<String> {
        match words {
            ["write", name, count, options @ ..] => self.write(name, count.parse().unwrap(), options),
            ["read", name, count, options @ ..] => self.read(name, count.parse().unwrap(), options),
            ["region", "placement"] => self.region_id = RegionId::PLACEMENT,
            ["wait", ms] => self.now += Duration::from_millis(ms.parse().unwrap()),
            ["judge", "writes"] => {
                self.writes.expire(self.now, self.region_id, &Error::late("the write waited for too long"));
                self.write_overload = self.writes.judge_overload(self.now, self.region_id);
                return Some(describe(self.write_overload));
            }
            ["judge", "reads"] => {
                self.reads.expire(self.now);
                self.are_reads_full = self.reads.judge_overload(self.now);
                return Some(describe(Overload::of_shared_queue(self.are_reads_full, self.region_id)));
            }
            ["propose"] => return self.propose(),
            ["apply"] => {
                self.applied = self.applied.next();
                self.writes.on_applied(self.applied);
            }
            ["pause"] => self.writes.pause(self.now),
            ["begin", count] => {
                let reads = std::iter::from_fn(|| self.reads.pop(self.now)).take(count.parse().unwrap());
                reads.for_each(|read| tell(read.request.responder, "begun"));
            }
            _ => panic!("unknown command: {words:?}"),
        }
        None
    }

    fn write(&mut self, name: &str, count: usize, options: &[&str]) {
        let (context, size_bytes) = (self.context(options), option(options, "bytes=").unwrap_or(100));
        let overload = self.write_overload.arrive(count);
        let ledger = Ledger::new(1 << 30);
        for _ in 0..count {
            let responder = self.responder(name);
            if overload.refuses(context.is_light, || size_bytes) {
                tell(responder, "refused at once");
                continue;
            }
            let request = Request::from(Command::Delete { key: Bytes::new() });
            let proposal = Proposal { context, request, responder };
            let reservation = ledger.reserve(Account::Proposals, 1).unwrap();
            self.writes.push(Admitted { proposal, arrived: self.now, size_bytes, reservation });
        }
    }

    fn read(&mut self, name: &str, count: usize, options: &[&str]) {
        let context = self.context(options);
        let read = |_| ReadRequest {
            context,
            query: Query::Get { key: Bytes::new() },
            responder: self.responder(name),
        };
        let reads: Vec<_> = (0..count).map(read).collect();
        if refuses_unseen(context.is_light, || Overload::of_shared_queue(self.are_reads_full, self.region_id))
        {
            return reads.into_iter().for_each(|read| tell(read.responder, "refused at once"));
        }
        self.reads.push(reads, self.now);
    }

    fn propose(&mut self) -> Option<String> {
        let batch = self.writes.take_batch(self.now, self.region_id);
        if batch.is_empty() {
            return Some("nothing is proposed".to_owned());
        }
        self.proposed = self.proposed.next();
        self.writes.on_proposed(Batch {
            last_index: self.proposed,
            proposed_at: self.now,
            write_count: batch.len(),
            size_bytes: batch.iter().map(|write| write.size_bytes).sum(),
        });
        batch.into_iter().for_each(|write| tell(write.responder, "proposed"));
        None
    }

    fn context(&self, options: &[&str]) -> RequestContext {
        RequestContext {
            region_id: self.region_id,
            timeout: option(options, "timeout=").map(|ms| Duration::from_millis(ms as u64)),
            is_light: is_light_client(option(options, "pending=").unwrap_or(usize::MAX)),
            ..RequestContext::default()
        }
    }

    fn responder<T>(&self, name: &str) -> Responder<T> {
        let (outcomes, name) = (Arc::clone(&self.outcomes), name.to_owned());
        Responder::new(move |result| {
            if let Err(Error::Busy { reason, .. }) = result {
                outcomes.lock().unwrap().push((name, reason));
            }
        })
    }
}

/// Notes the outcome of a request in the way in which a queue notes a refusal.
fn tell<T>(responder: Responder<T>, outcome: &'static str) {
    responder.reply(Err(Error::busy(outcome)));
}

fn option(options: &[&str], prefix: &str) -> Option<usize> {
    options.iter().find_map(|option| option.strip_prefix(prefix)).map(|number| number.parse().unwrap())
}

fn describe(overload: Overload) -> String {
    match overload {
        Overload::None => "not overloaded".to_owned(),
        Overload::Large => "overloaded for large requests".to_owned(),
        Overload::Beyond(0) => "overloaded".to_owned(),
        Overload::Beyond(room) => format!("room for {room} more"),
    }
}
