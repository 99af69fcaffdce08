//! The loads, and the client that sends them and checks every answer.

use std::{collections::BTreeMap, ops::Range, sync::Arc, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use proto::{
    Message,
    convert::{ApiVersion, RequestContext},
    kvrpcpb::{self, CommitRequest, Mutation, PrewriteRequest, RawGetRequest, RawPutRequest},
    tikvpb::{
        BatchCommandsRequest, BatchCommandsResponse,
        batch_commands_request::{Request, request::Cmd},
        batch_commands_response::response::Cmd as Reply,
    },
};
use types::{SessionStamp, StoreId};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    cluster::{CLUSTER, Cluster},
    serve::Stream,
    stage::{Stage, Stages},
};

/// The requests or transactions that arrive together, over all stores.
const BATCH_COUNT: u64 = 128;
const VALUE_BYTES: u64 = 256;

pub(crate) const LOADS: [Load; 8] = [
    Load { name: "put-1", kind: Kind::Put, region_count: 1, request_count: 3_840 },
    Load { name: "put-1000", kind: Kind::Put, region_count: 1_000, request_count: 3_840 },
    Load { name: "put-10000", kind: Kind::Put, region_count: 10_000, request_count: 3_840 },
    Load { name: "get-1", kind: Kind::Get, region_count: 1, request_count: 3_840 },
    Load { name: "get-1000", kind: Kind::Get, region_count: 1_000, request_count: 3_840 },
    Load { name: "get-10000", kind: Kind::Get, region_count: 10_000, request_count: 3_840 },
    Load { name: "txn-1-key", kind: Kind::Txn { key_count: 1 }, region_count: 32, request_count: 2_560 },
    Load { name: "txn-4-keys", kind: Kind::Txn { key_count: 4 }, region_count: 32, request_count: 640 },
];

#[derive(Clone, Copy)]
pub(crate) struct Load {
    pub(crate) name: &'static str,
    pub(crate) kind: Kind,
    pub(crate) region_count: u64,
    pub(crate) request_count: u64,
}

#[derive(Clone, Copy)]
pub(crate) enum Kind {
    /// Puts of new keys, with a session.
    Put,
    /// Gets from the block cache.
    Get,
    /// Optimistic transactions that put new keys: one in one phase, or several with an async commit.
    Txn { key_count: u64 },
}

struct Client<'a> {
    cluster: Cluster<'a>,
    client_id: u64,
    messages: BTreeMap<StoreId, BatchCommandsRequest>,
    waiting_count: u64,
}

impl Load {
    pub(crate) fn named(name: &str) -> Result<Load> {
        let found = LOADS.into_iter().find(|load| load.name == name);
        found.with_context(|| {
            format!("no load is named {name:?}: choose from {}", LOADS.map(|it| it.name).join(", "))
        })
    }

    /// Warms a cluster up until most regions are awake, and lets `measure` run the requests.
    pub(crate) fn run(
        &self,
        measure: impl FnOnce(&Stages, &mut dyn FnMut() -> Result<()>) -> Result<()>,
    ) -> Result<()> {
        let (stages, folder) = (Stages::start(), tempfile::tempdir()?);
        // Within its first eight bytes, a key is the same in memcomparable form.
        let boundary = |at| Bytes::from(format!("{:08x}", (at << 32) / self.region_count));
        let boundaries: Vec<_> = (1..self.region_count).map(boundary).collect();
        let cluster = Cluster::start(&stages, folder.path(), &boundaries)?;
        let client_id = cluster.world.timestamp();
        let mut client = Client { cluster, client_id, messages: BTreeMap::new(), waiting_count: 0 };
        let warm_count = self.request_count.max(3 * self.region_count).next_multiple_of(BATCH_COUNT);
        let measured = match self.kind {
            Kind::Get => client.run(Kind::Put, 0..self.request_count).map(|()| 0..self.request_count)?,
            Kind::Put | Kind::Txn { .. } => warm_count..warm_count + self.request_count,
        };
        client.run(self.kind, 0..warm_count.min(measured.end))?;
        measure(&stages, &mut || client.run(self.kind, measured.clone()))
    }
}

impl Client<'_> {
    fn run(&mut self, kind: Kind, numbers: Range<u64>) -> Result<()> {
        for batch in numbers.start / BATCH_COUNT..numbers.end / BATCH_COUNT {
            let numbers = batch * BATCH_COUNT..(batch + 1) * BATCH_COUNT;
            match kind {
                Kind::Put => self.put(numbers)?,
                Kind::Get => self.get(numbers)?,
                Kind::Txn { key_count } => self.transact(numbers, key_count)?,
            }
        }
        // The wait before a flush would count the timers of idle regions.
        if matches!(kind, Kind::Get) { Ok(()) } else { self.cluster.flush() }
    }

    fn put(&mut self, numbers: Range<u64>) -> Result<()> {
        let (client_id, low_water_mark) = (self.client_id, numbers.start + 1);
        for number in numbers {
            let stamp =
                SessionStamp { client_id, sequence: number + 1, low_water_mark, is_part: false, holder: 0 };
            self.add(number, Some(stamp), |context, key| {
                Cmd::RawPut(RawPutRequest { context, key, value: value_of(number), ..Default::default() })
            })?;
        }
        self.expect(&Reply::RawPut(Default::default()))
    }

    fn get(&mut self, numbers: Range<u64>) -> Result<()> {
        for number in numbers.clone() {
            self.add(number, None, |context, key| {
                Cmd::RawGet(RawGetRequest { context, key, cf: String::new() })
            })?;
        }
        for (number, reply) in numbers.zip(self.send()?) {
            ensure!(
                matches!(&reply, Reply::RawGet(it) if it.value == value_of(number)),
                "a get has {reply:?}"
            );
        }
        Ok(())
    }

    fn transact(&mut self, numbers: Range<u64>, key_count: u64) -> Result<()> {
        let begin = |number| (self.cluster.world.timestamp(), number * key_count..(number + 1) * key_count);
        let txns: Vec<_> = numbers.map(begin).collect();
        for (start_version, keys) in txns.iter().cloned() {
            let min_commit_ts = self.cluster.world.timestamp() + 1;
            for number in keys.clone() {
                self.add(number, None, |context, key| {
                    Cmd::Prewrite(Box::new(PrewriteRequest {
                        context,
                        mutations: vec![Mutation { key, value: value_of(number), ..Default::default() }],
                        primary_lock: key_of(keys.start),
                        secondaries: keys
                            .clone()
                            .skip(1)
                            .filter(|_| number == keys.start)
                            .map(key_of)
                            .collect(),
                        start_version,
                        min_commit_ts,
                        lock_ttl: 3_000,
                        use_async_commit: true,
                        try_one_pc: key_count == 1,
                        ..Default::default()
                    }))
                })?;
            }
        }
        let mut commit_version = 0;
        for reply in self.send()? {
            let Reply::Prewrite(it) = &reply else { bail!("a prewrite has {reply:?}") };
            let chosen = if key_count == 1 { it.one_pc_commit_ts } else { it.min_commit_ts };
            ensure!(it.errors.is_empty() && chosen > 0, "a prewrite has {reply:?}");
            commit_version = commit_version.max(chosen);
        }
        if key_count == 1 {
            return Ok(());
        }
        for (start_version, keys) in txns {
            for number in keys {
                self.add(number, None, |context, key| {
                    Cmd::Commit(CommitRequest { context, start_version, commit_version, keys: vec![key] })
                })?;
            }
        }
        self.expect(&Reply::Commit(Default::default()))
    }

    /// Adds a request for a key to the next message to its leader.
    fn add(
        &mut self,
        number: u64,
        session: Option<SessionStamp>,
        request: impl FnOnce(Option<kvrpcpb::Context>, Bytes) -> Cmd,
    ) -> Result<()> {
        let key = key_of(number);
        let (region, leader) = self.cluster.locate(&key).context("a key has no leader")?;
        let context = RequestContext {
            region_id: region.id,
            epoch: region.epoch,
            peer: Some(leader),
            term: None,
            cluster_id: Some(CLUSTER),
            api_version: ApiVersion::V1,
            is_replica_read: false,
            token: None,
            staleness_max: None,
            is_stale_read: false,
            session,
            owner: 0,
            is_load: false,
            timeout: Some(Duration::from_secs(10)),
        };
        let message = self.messages.entry(leader.store_id).or_default();
        message.requests.push(Request { cmd: Some(request(Some(context.into()), key)) });
        message.request_ids.push(self.waiting_count);
        self.waiting_count += 1;
        Ok(())
    }

    fn expect(&mut self, expected: &Reply) -> Result<()> {
        let other = self.send()?.into_iter().find(|reply| reply != expected);
        ensure!(other.is_none(), "a write has {other:?}");
        Ok(())
    }

    /// Sends the messages, and returns the replies in the order of their requests.
    fn send(&mut self) -> Result<Vec<Reply>> {
        let (stream, stages) = (Stream::default(), self.cluster.stages);
        for (to, message) in std::mem::take(&mut self.messages) {
            let (stream, stores, message) =
                (stream.clone(), Arc::clone(&self.cluster.stores), message.encode_to_vec());
            stages.run(Stage::Server, move || stream.accept(&stores[&to], message.into()))?;
        }
        self.cluster.step()?;
        let answers =
            BatchCommandsResponse::decode(stages.run(Stage::Server, move || stream.encode_answers()))?;
        let by_id: BTreeMap<_, _> = answers.request_ids.into_iter().zip(answers.responses).collect();
        let replies: Vec<_> = by_id.into_values().filter_map(|it| it.cmd).collect();
        ensure!(replies.len() as u64 == std::mem::take(&mut self.waiting_count), "a request has no answer");
        Ok(replies)
    }
}

fn key_of(number: u64) -> Bytes {
    format!("{:016x}", xxh3_64(&number.to_le_bytes())).into()
}

/// Returns a value that does not compress.
fn value_of(number: u64) -> Bytes {
    let words: Vec<_> =
        (0..VALUE_BYTES / 8).map(|at| xxh3_64(&(number << 8 | at).to_be_bytes()).to_le_bytes()).collect();
    words.into_flattened().into()
}
