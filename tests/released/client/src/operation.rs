//! The client without I/O, for a program that brings its own transport.

use std::{ops::Range, sync::Arc, time::Duration};

use bytes::Bytes;
use client::core::{
    Action, Attempt, Body, Call, CallError, Event, Operation, PartId, Position, RegionCache, RegionError,
    Reply, RetryPolicy, Route, SessionCalls, SessionOptions, Sessions, Work,
};
use types::{
    Answer, Command, CompareAndSwap, Instant, KeyRange, Outcome, Pair, Peer, Query, Region, RegionId,
    ReplicaRead, Scan, SessionRefusal, SessionStamp, Token,
};

type Seen = Result<Option<Token>, ()>;

const _: fn(Work, RetryPolicy) -> Operation = Operation::new;
const _: fn(&mut Operation) = Operation::run_again;
const _: fn(&mut Operation, &mut RegionCache) = Operation::end;
const _: [fn(&Operation) -> bool; 2] = [Operation::has_numbers, Operation::is_finished];
const _: fn(&mut Operation, Instant, &mut RegionCache, Event, &mut Vec<Action>) = Operation::step;

const _: for<'a> fn(&'a RegionCache, &Position) -> Option<&'a Route> = RegionCache::find;
const _: fn(&RegionCache) -> u64 = RegionCache::last_stamp;
const _: fn(&RegionCache, &Position, u64) -> bool = RegionCache::is_newer;
const _: fn(&mut RegionCache, Region, Option<Peer>) -> bool = RegionCache::insert;
const _: fn(&mut RegionCache, Region, Option<Peer>) -> bool = RegionCache::fill;
const _: fn(&mut RegionCache, RegionId, Peer) -> bool = RegionCache::set_leader;
const _: [fn(&mut RegionCache, RegionId, u64); 2] = [RegionCache::doubt, RegionCache::forget];
const _: fn(RegionCache) -> Sessions = |cache| cache.sessions;
const _: fn(Route) -> (Arc<Region>, Option<Peer>) = |route| (route.region, route.leader);
const _: fn(Route) -> (u64, bool) = |route| (route.stamp, route.is_stale);
const _: [fn(Bytes) -> Position; 2] = [Position::At, Position::Before];

const _: fn(&mut Sessions, Instant, Range<u64>) = Sessions::renew;
const _: fn(&Sessions) -> bool = Sessions::has_room;
const _: fn(&Sessions, Instant) -> bool = Sessions::is_old;
const _: fn(&mut Sessions, Instant) = Sessions::renew_later;

const _: fn(SessionOptions) -> SessionCalls = SessionCalls::new;
const _: fn(&mut SessionCalls, Instant, &Call) -> Attempt = SessionCalls::begin;
const _: fn(&mut SessionCalls, Instant, &Call, &Attempt, Seen) -> Option<Attempt> = SessionCalls::on_answer;
const _: fn(Attempt) -> (Peer, Option<ReplicaRead>) = |attempt| (attempt.peer, attempt.replica_read);
const _: fn(Call) -> (Arc<Region>, Peer) = |call| (call.region, call.peer);
const _: fn(Call) -> (Work, Option<SessionStamp>) = |call| (call.work, call.stamp);

const _: [fn(&Work) -> bool; 2] = [Work::is_write, Work::is_idempotent];
const _: fn(Work) -> Body = Body::from;
const _: fn(Command) -> Body = Body::Write;
const _: fn(Query) -> Body = Body::Read;
const _: fn(Outcome) -> Reply = Reply::Written;
const _: fn(Answer) -> Reply = Reply::Read;
const _: fn(Scan) -> Work = Work::Scan;
const _: fn(Pair) -> Work = Work::Put;
const _: fn(CompareAndSwap) -> Work = Work::CompareAndSwap;
const _: fn(Vec<Pair>) -> Work = |pairs| Work::BatchPut { pairs };
const _: [fn(Bytes) -> Work; 3] =
    [|key| Work::Get { key }, |key| Work::KeyTtl { key }, |key| Work::Delete { key }];
const _: [fn(Vec<Bytes>) -> Work; 2] = [|keys| Work::BatchGet { keys }, |keys| Work::BatchDelete { keys }];
const _: [fn(KeyRange) -> Work; 2] = [|range| Work::Checksum { range }, |range| Work::DeleteRange { range }];
// These have no default, so a program names every field.
const _: fn(Bytes, Bytes, u64) -> Pair = |key, value, ttl_seconds| Pair { key, value, ttl_seconds };
const _: fn(KeyRange, u32, bool, bool) -> Scan =
    |range, limit, is_key_only, is_reverse| Scan { range, limit, is_key_only, is_reverse };
const _: fn(Bytes, Option<Bytes>, Option<Bytes>, u64) -> CompareAndSwap =
    |key, expected, replacement, ttl_seconds| CompareAndSwap { key, expected, replacement, ttl_seconds };

const _: fn(PartId, Result<Reply, CallError>) -> Event = |part, result| Event::Answer { part, result };
const _: fn(PartId, Result<(), String>) -> Event = |part, result| Event::LookedUp { part, result };
const _: fn(PartId) -> Event = |part| Event::Wake { part };
const _: fn(PartId, Call) -> Action = |part, call| Action::Send { part, call };
const _: fn(PartId, Position, u64) -> Action =
    |part, position, newer_than| Action::LookUp { part, position, newer_than };
const _: fn(PartId) -> Action = |part| Action::BeginSession { part };
const _: fn(PartId, Instant) -> Action = |part, until| Action::Wait { part, until };
const _: fn(client::Result<Reply>) -> Action = Action::Finish;

const _: fn(RegionError) -> CallError = CallError::Region;
const _: [fn(String) -> CallError; 3] = [CallError::Refused, CallError::NotSent, CallError::Unanswered];
const _: fn(Option<Peer>) -> RegionError = |leader| RegionError::NotLeader { leader };
const _: fn(Vec<Region>) -> RegionError = |current| RegionError::EpochNotMatch { current };
const _: fn(u64) -> RegionError = |size_bytes| RegionError::EntryTooLarge { size_bytes };
const _: fn(String, Duration) -> RegionError =
    |reason, retry_after| RegionError::Busy { reason, retry_after };
const _: fn(SessionRefusal) -> RegionError = RegionError::Session;
const _: [fn(String) -> RegionError; 2] = [RegionError::Undetermined, RegionError::Other];
const _: [RegionError; 9] = [
    RegionError::StoreNotMatch,
    RegionError::RegionNotFound,
    RegionError::PeerMismatch,
    RegionError::NotInitialized,
    RegionError::StaleTerm,
    RegionError::KeyNotInRegion,
    RegionError::DiskFull,
    RegionError::ReadIndexNotReady,
    RegionError::DataNotReady,
];

/// Takes the first step of a read.
pub fn drive() {
    let mut operation: Operation = Operation::new(Work::Get { key: "a".into() }, RetryPolicy::default());
    let mut actions: Vec<Action> = Vec::new();
    operation.step(Instant::default(), &mut RegionCache::new(), Event::Start, &mut actions);
    println!("{actions:?}");
}
