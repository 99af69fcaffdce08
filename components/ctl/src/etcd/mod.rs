//! A client of etcd, for `key copy` and the load generator. It sends each request to the leader, with the timeouts and retries of our
//! client.
//!
//! A batch is a transaction, and so is a compare-and-swap. Values with a time to live share one lease for each second. Reads
//! are linearizable.

mod copying;
mod messages;

use std::{cell::Cell, error::Error as _, time::Duration};

use anyhow::{Context, anyhow};
use bytes::Bytes;
use client::{
    Cause, Credentials, Error, Result,
    core::{Reply, RetryPolicy, Work},
};
use prost::Message;
use tokio::{
    sync::Mutex,
    time::{Instant, sleep, timeout},
};
use tonic::{Code, client::Grpc, codegen::http::uri::PathAndQuery, transport::Channel};
use tonic_prost::ProstCodec;
use types::{Answer, CompareAndSwap, Outcome, Pair, Scan};

use self::messages::{
    Decided, Equals, Grant, Granted, Members, Nothing, Put, Range, RangeAnswer, Status, Step, Transaction,
};

const RANGE: &str = "/etcdserverpb.KV/Range";
const PUT: &str = "/etcdserverpb.KV/Put";
const DELETE: &str = "/etcdserverpb.KV/DeleteRange";
const TRANSACTION: &str = "/etcdserverpb.KV/Txn";
const GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
const STATUS: &str = "/etcdserverpb.Maintenance/Status";
const MEMBERS: &str = "/etcdserverpb.Cluster/MemberList";

/// The time for which puts share a lease. A time to live counts in whole seconds.
const LEASE_SHARED_FOR: Duration = Duration::from_secs(1);

/// A client of etcd.
pub struct Etcd {
    channels: Vec<Channel>,
    /// The place of the channel that gets the requests.
    current: Cell<usize>,
    retry: RetryPolicy,
    /// The newest lease, and the time of its grant. All values of a run have the same time to live.
    lease: Mutex<Option<(i64, Instant)>>,
}

/// The leader, as a member names it.
pub struct Leader {
    pub id: u64,
    /// The place of that member's channel.
    asked: usize,
    version: String,
}

/// The effect that a call may have had if it gets no answer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    None,
    Write,
}

impl Etcd {
    /// Prepares connections to members. It must be called on a runtime.
    pub fn new(addresses: &[String], credentials: &Credentials, retry: RetryPolicy) -> anyhow::Result<Etcd> {
        let channels =
            addresses.iter().map(|address| credentials.channel(address).map_err(|reason| anyhow!(reason)));
        Ok(Etcd {
            channels: channels.collect::<anyhow::Result<_>>()?,
            current: Cell::new(0),
            retry,
            lease: Mutex::default(),
        })
    }

    /// Sends further requests to the leader, if it is among the members that were named. Returns the version of etcd.
    pub async fn follow_leader(&self) -> anyhow::Result<String> {
        let leader = self.find_leader().await?;
        self.current.set(leader.asked);
        Ok(leader.version)
    }

    /// Returns the leader, as it says itself or else as another member does.
    pub async fn find_leader(&self) -> anyhow::Result<Leader> {
        let mut known = None;
        for (asked, channel) in self.channels.iter().enumerate() {
            let Ok(status) = self.attempt::<_, Status>(channel, STATUS, Nothing {}).await else { continue };
            let leader = Leader { id: status.leader_id, asked, version: status.version };
            if status.header.is_some_and(|header| header.member_id == leader.id) {
                return Ok(leader);
            }
            known = known.or_else(|| (leader.id != 0).then_some(leader));
        }
        known.context("no member of etcd knows a leader")
    }

    /// Returns the id of each member that has started, and its address for clients.
    pub async fn members(&self) -> Result<Vec<(u64, String)>> {
        let Members { members } = self.call(MEMBERS, Effect::None, Nothing {}).await?;
        let address = |url: &String| net::address_of(url).to_owned();
        Ok(members
            .iter()
            .filter_map(|member| Some((member.id, address(member.client_urls.first()?))))
            .collect())
    }

    pub async fn execute(&self, work: Work) -> Result<Reply> {
        let written = |_: Nothing| Reply::Written(Outcome::Done);
        match work {
            Work::Get { key } => {
                let found = self.call(RANGE, Effect::None, only(key)).await?;
                Ok(Reply::Read(Answer::Value(pairs(Some(found)).next().map(|(_, value)| value))))
            }
            Work::Scan(scan) => {
                let found = self.call(RANGE, Effect::None, range_of(scan)).await?;
                Ok(Reply::Read(Answer::Pairs(pairs(Some(found)).collect())))
            }
            Work::BatchGet { keys } => {
                let then = keys.into_iter().map(get).collect();
                let request = Transaction { then, ..Transaction::default() };
                let decided: Decided = self.call(TRANSACTION, Effect::None, request).await?;
                Ok(Reply::Read(Answer::Pairs(
                    decided.answers.into_iter().flat_map(|step| pairs(step.found)).collect(),
                )))
            }
            Work::Put(pair) => self.call(PUT, Effect::Write, self.put(pair).await?).await.map(written),
            Work::BatchPut { pairs } => {
                self.call(TRANSACTION, Effect::Write, self.puts(pairs).await?).await.map(written)
            }
            Work::Delete { key } => self.call(DELETE, Effect::Write, only(key)).await.map(written),
            Work::CompareAndSwap(swap) => self.swap(swap).await,
            Work::KeyTtl { .. }
            | Work::Checksum { .. }
            | Work::BatchDelete { .. }
            | Work::DeleteRange { .. }
            | Work::Txn(_) => {
                unreachable!("no workload has this request")
            }
        }
    }

    async fn put(&self, Pair { key, value, ttl_seconds }: Pair) -> Result<Put> {
        if ttl_seconds == 0 {
            return Ok(Put { key, value, lease: 0 });
        }
        let mut newest = self.lease.lock().await;
        let lease = match *newest {
            Some((lease, granted)) if granted.elapsed() < LEASE_SHARED_FOR => lease,
            Some(_) | None => {
                // With a second more, the last value of the lease lives as long as it should.
                let Granted { lease } =
                    self.call(GRANT, Effect::None, Grant { ttl_seconds: ttl_seconds + 1 }).await?;
                newest.insert((lease, Instant::now())).0
            }
        };
        Ok(Put { key, value, lease })
    }

    async fn puts(&self, mut pairs: Vec<Pair>) -> Result<Transaction> {
        // A transaction may name a key only once. The last pair wins, as with our client.
        pairs.reverse();
        pairs.sort_by(|one, other| one.key.cmp(&other.key));
        pairs.dedup_by(|one, other| one.key == other.key);
        let mut transaction = Transaction::default();
        for pair in pairs {
            transaction.then.push(Step { get: None, put: Some(self.put(pair).await?) });
        }
        Ok(transaction)
    }

    async fn swap(&self, swap: CompareAndSwap) -> Result<Reply> {
        let CompareAndSwap { key, expected, replacement, ttl_seconds } = swap;
        let value = replacement.expect("no workload deletes by compare-and-swap");
        let condition = match expected.clone() {
            None => Equals { key: key.clone(), version: Some(0), ..Equals::default() },
            value => Equals { subject: Equals::VALUE, key: key.clone(), version: None, value },
        };
        let puts = self.puts(vec![Pair { key: key.clone(), value, ttl_seconds }]).await?;
        let request = Transaction { condition: Some(condition), otherwise: Some(get(key)), ..puts };
        let Decided { is_met, answers } = self.call(TRANSACTION, Effect::Write, request).await?;
        let found = answers.into_iter().flat_map(|step| pairs(step.found)).next().map(|(_, value)| value);
        Ok(Reply::Written(Outcome::Swapped {
            is_swapped: is_met,
            previous: if is_met { expected } else { found },
        }))
    }

    /// Calls one member after the other, as long as no attempt may have written.
    async fn call<Q: Message + Clone + 'static, A: Message + Default + 'static>(
        &self,
        method: &'static str,
        effect: Effect,
        request: Q,
    ) -> Result<A> {
        let RetryPolicy { backoffs_max, backoff_min, backoff_max, .. } = self.retry;
        let (mut backoff, mut backoff_count) = (types::Backoff::new(backoff_min, backoff_max), 0);
        loop {
            let at = self.current.get();
            let cause = match self.attempt(&self.channels[at], method, request.clone()).await {
                Ok(answer) => return Ok(answer),
                Err(cause @ Cause::Refused(_)) => return Err(Error::Failed(cause)),
                Err(cause) => cause,
            };
            if self.current.get() == at {
                self.current.set((at + 1) % self.channels.len());
            }
            if effect == Effect::Write && matches!(cause, Cause::Unanswered(_)) {
                return Err(Error::Undetermined(cause));
            }
            if backoff_count == backoffs_max {
                return Err(Error::Failed(cause));
            }
            sleep(backoff.pause()).await;
            backoff_count += 1;
        }
    }

    async fn attempt<Q: Message + 'static, A: Message + Default + 'static>(
        &self,
        channel: &Channel,
        method: &'static str,
        request: Q,
    ) -> std::result::Result<A, Cause> {
        let mut grpc =
            Grpc::new(channel.clone()).max_decoding_message_size(client::limits::MESSAGE_DECODE_BYTES_MAX);
        let call = async {
            grpc.ready().await.map_err(|error| Cause::NotSent(error.to_string()))?;
            let path = PathAndQuery::from_static(method);
            let answer = grpc.unary(tonic::Request::new(request), path, ProstCodec::default()).await;
            answer.map(tonic::Response::into_inner).map_err(|status| cause_of(&status))
        };
        let silent = |_| Cause::Unanswered("the member is unresponsive".to_owned());
        timeout(self.retry.call_timeout, call).await.map_err(silent)?
    }
}

/// Returns the cause of a failed attempt. A full database is no refusal: etcd reports it after it has applied the write.
fn cause_of(status: &tonic::Status) -> Cause {
    let (message, mut sources) =
        (status.message().to_owned(), std::iter::successors(status.source(), |error| (*error).source()));
    let refusals = [
        Code::InvalidArgument,
        Code::NotFound,
        // The answer is too large, or its revision is compacted.
        Code::OutOfRange,
        Code::PermissionDenied,
        Code::Unauthenticated,
        Code::Unimplemented,
    ];
    if sources.any(|error| error.is::<tonic::ConnectError>()) || message == "etcdserver: too many requests" {
        Cause::NotSent(message)
    } else if refusals.contains(&status.code()) {
        Cause::Refused(message)
    } else {
        Cause::Unanswered(message)
    }
}

fn only(key: Bytes) -> Range {
    Range { key, ..Range::default() }
}

fn get(key: Bytes) -> Step {
    Step { get: Some(only(key)), put: None }
}

fn range_of(scan: Scan) -> Range {
    let [key, end_key] = bounds_of(scan.range);
    Range { key, end_key, limit: scan.limit.into(), revision: 0 }
}

fn bounds_of(range: types::KeyRange) -> [Bytes; 2] {
    [range.start_key, range.end_key].map(|key| if key.is_empty() { Bytes::from_static(&[0]) } else { key })
}

fn pairs(found: Option<RangeAnswer>) -> impl Iterator<Item = (Bytes, Bytes)> {
    found.into_iter().flat_map(|found| found.pairs).map(|pair| (pair.key, pair.value))
}
