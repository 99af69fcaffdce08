//! The system from which keys are copied, read in pages of one snapshot as far as it has those.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::PathBuf,
    time::Instant,
};

use backup::Stores;
use client::{
    Bytes, Client, Credentials, KeyMode, KeyRange, Options, Timestamp, Ttl, TxnOptions,
    core::{RetryPolicy, txn::Cluster as _},
};
use futures::{Stream, future::try_join_all, stream};
use tokio::time::sleep;
use types::{Pacer, StoredPair, WallTime};

use crate::{
    Code, Context, Failure, Moment, Result,
    backup::{failure::warn_of_disputes, stores::Cluster},
    etcd::Etcd,
    keyspace_args::KeyspaceArgs,
    parse_addresses,
    request::patiently,
};

/// A page aims at this size. The first one is small, because nothing is known of its values.
const PAGE_BYTES: u64 = 4 << 20;
const PAGE_PAIRS: (u32, u32) = (16, 8_192);

/// The flags that name the source.
#[derive(Debug, clap::Args)]
pub(super) struct SourceArgs {
    /// The other cluster: members of etcd, members of TiKV's PD, or stores of Sheaf, separated by commas.
    #[arg(long, value_name = "HOST:PORT,…")]
    source: String,
    /// The system that runs there.
    #[arg(long, value_enum)]
    pub(super) system: System,
    /// The API with which TiKV's keys were written. `raw-ttl` needs `storage.enable-ttl` there.
    #[arg(long, value_enum, required_if_eq("system", "tikv"))]
    source_keys: Option<TikvKeys>,
    /// Connect to the source with TLS, and the files ca.crt, tls.crt and tls.key in this directory.
    #[arg(long, value_name = "DIR")]
    source_certs: Option<PathBuf>,
    /// Allow plaintext to a source beyond the loopback interface.
    #[arg(long)]
    source_insecure: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum System {
    Tikv,
    Etcd,
    Sheaf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum TikvKeys {
    Raw,
    RawTtl,
    Txn,
}

pub(super) enum Source {
    Regions(Keys),
    Etcd(Etcd),
}

/// The keys of TiKV or Sheaf.
pub(super) struct Keys {
    pub(super) client: Client,
    /// TiKV without TTLs does not survive a question for one.
    has_ttls: bool,
    /// The way to the stores, unless they are TiKV's.
    sheaf: Option<Context>,
}

/// The moment at which a source is read.
#[derive(Clone, Copy, Debug)]
pub(super) enum Snapshot {
    /// Raw keys have none: each page is read at its own time.
    None,
    Timestamp(Timestamp),
    /// Without `has_ttls`, keys with a lease count as lasting.
    Revision {
        number: i64,
        has_ttls: bool,
    },
}

/// All pairs of a range.
pub(super) struct Page {
    pub(super) range: KeyRange,
    pub(super) pairs: Vec<StoredPair>,
    /// TTLs count from here, however long the page waits for its writes.
    pub(super) read_at: WallTime,
}

impl SourceArgs {
    pub(super) async fn connect(&self, keyspace: &KeyspaceArgs) -> Result<Source> {
        let addresses = parse_addresses(&self.source).map_err(|failure| failure.hint("correct --source"))?;
        let credentials =
            Credentials::load(self.source_certs.as_deref(), self.source_insecure).map_err(|flaw| {
                Failure::new(Code::Usage, "read the certificates of the source").because(&flaw)
            })?;
        let hint = "check --source and --system. Beyond the loopback interface, pass --source-certs or --source-insecure";
        let silent = |cause: String| {
            Failure::new(Code::Unreachable, format!("connect to the source: {cause}")).hint(hint)
        };
        match (self.system, self.source_keys) {
            (System::Etcd, _) => {
                let etcd = Etcd::new(&addresses, &credentials, RetryPolicy::default())?;
                etcd.follow_leader().await.map_err(|error| silent(error.to_string()))?;
                Ok(Source::Etcd(etcd))
            }
            (System::Sheaf, _) => {
                let context = Context::new(&addresses, &credentials)?;
                let mut client = context.client().await.map_err(|failure| failure.hint(hint))?;
                if client.key_mode() == KeyMode::Keyspaces {
                    client = Box::pin(keyspace.enter(&context, client)).await?;
                }
                Ok(Source::Regions(Keys {
                    has_ttls: !client.is_transactional(),
                    client,
                    sheaf: Some(context),
                }))
            }
            (System::Tikv, keys) => {
                let key_mode = if keys == Some(TikvKeys::Txn) { KeyMode::Txn } else { KeyMode::Raw };
                let leader = Context::new(&addresses, &credentials)?
                    .pd_leader()
                    .await
                    .map_err(|failure| failure.hint(hint))?;
                let addresses = [vec![leader], addresses].concat();
                let options = Options { credentials, ..Options::default() };
                let client = Client::connect_to_tikv(&addresses, options, key_mode)
                    .await
                    .map(|it| it.without_deadlines());
                let client = client.map_err(|error| silent(error.to_string()))?;
                Ok(Source::Regions(Keys { client, has_ttls: keys == Some(TikvKeys::RawTtl), sheaf: None }))
            }
        }
    }
}

impl Source {
    pub(super) async fn snapshot(&self, range: &KeyRange, has_ttls: bool) -> Result<Snapshot> {
        match self {
            Source::Regions(keys) => keys.snapshot().await,
            Source::Etcd(etcd) => {
                let answer = patiently("read the source", async || etcd.read(range, 1, 0).await).await?;
                Ok(Snapshot::Revision { number: answer.header.unwrap_or_default().revision, has_ttls })
            }
        }
    }

    /// Warns if the source may have answered from a wrong replica, and returns the exit code.
    pub(super) async fn judge(&self) -> Result<Code> {
        let Source::Regions(Keys { sheaf: Some(context), .. }) = self else { return Ok(Code::Done) };
        let cluster = Cluster::behind(context.clone()).await?;
        let flawed = cluster.flawed_regions(&KeyRange::ALL).await.map_err(|error| cluster.failure(error))?;
        let disputed = flawed.iter().filter(|route| route.replicas(|_| true).is_disputed);
        Ok(warn_of_disputes("the source", &Vec::from_iter(disputed.map(|route| route.region.id.0))))
    }

    /// Returns pages that cover a range, in order. It waits before a read, so that no page ages. A rate of zero is no limit.
    pub(super) fn pages(
        &self,
        range: KeyRange,
        snapshot: Snapshot,
        bytes_per_second: u64,
    ) -> impl Stream<Item = Result<Page>> {
        let first =
            Reading { rest: Some(range), limit: PAGE_PAIRS.0, prefix_len: 0, pacer: Pacer::default() };
        let began = Instant::now();
        let now = move || types::Instant::ZERO + began.elapsed();
        let page_bytes = if bytes_per_second == 0 { PAGE_BYTES } else { PAGE_BYTES.min(bytes_per_second) };
        stream::try_unfold(first, move |mut reading| async move {
            let Some(range) = reading.next_range() else { return Ok(None) };
            sleep(reading.pacer.ready_at().since(now().min(reading.pacer.ready_at()))).await;
            let page = loop {
                let read = match self {
                    Source::Regions(keys) => keys.page(&range, reading.limit, snapshot).await,
                    Source::Etcd(etcd) => etcd_page(etcd, &range, reading.limit, snapshot).await,
                };
                match read {
                    // The values may have become much larger.
                    Err(failure) if reading.limit > 1 && failure.code() == Code::Refused => reading.limit = 1,
                    read => break read?,
                }
            };
            reading.pacer.charge_bytes(now(), page.size_bytes(), bytes_per_second);
            reading.on_page(&page, page.range != range, page_bytes);
            Ok(Some((page, reading)))
        })
    }
}

/// The progress through a range.
struct Reading {
    rest: Option<KeyRange>,
    limit: u32,
    /// The next request ends with the keys that share this number of bytes with its start. etcd counts all keys of a request's range, whatever
    /// its limit is, so requests for the whole rest would take quadratic time.
    prefix_len: usize,
    pacer: Pacer,
}

impl Reading {
    fn next_range(&self) -> Option<KeyRange> {
        let rest = self.rest.as_ref().filter(|rest| !rest.is_empty())?;
        Some(rest.intersection(&KeyRange::with_prefix(&rest.start_key[..self.prefix_len])))
    }

    fn on_page(&mut self, page: &Page, is_full: bool, page_bytes: u64) {
        let start_key = page.range.end_key.clone();
        let shared =
            page.pairs.first().filter(|_| is_full).map(|first| {
                first.key.iter().zip(&start_key).take_while(|(one, other)| one == other).count()
            });
        self.prefix_len = shared.unwrap_or_else(|| self.prefix_len.saturating_sub(1)).min(start_key.len());
        self.rest = self
            .rest
            .take()
            .filter(|rest| rest.end_key != start_key)
            .map(|rest| KeyRange { start_key, ..rest });
        if let Some(fitting) = (page.pairs.len() as u64 * page_bytes).checked_div(page.size_bytes()) {
            self.limit =
                u32::try_from(fitting).unwrap_or(u32::MAX).clamp(1, PAGE_PAIRS.1.min(8 * self.limit));
        }
    }
}

impl Keys {
    pub(super) async fn snapshot(&self) -> Result<Snapshot> {
        if !self.client.is_transactional() {
            return Ok(Snapshot::None);
        }
        patiently("get a timestamp", async || self.client.timestamp().await).await.map(Snapshot::Timestamp)
    }

    /// Returns the first page of a range.
    async fn page(&self, range: &KeyRange, limit: u32, snapshot: Snapshot) -> Result<Page> {
        let client = &self.client;
        let scan = async || {
            let Snapshot::Timestamp(ts) = snapshot else { return client.scan(range.clone(), limit).await };
            let mut txn =
                client.begin_transaction(TxnOptions { start_ts: Some(ts), ..TxnOptions::default() }).await?;
            Ok(txn.scan(range.clone(), limit).await?)
        };
        let found = patiently("read the keys", scan).await?;
        let last = found.last().filter(|_| found.len() == limit as usize).map(|(key, _)| key.clone());
        Ok(Page::of(range, last, self.with_expiries(found).await?))
    }

    /// Adds the times at which pairs expire, by this machine's clock, which may differ from the source's. It leaves out keys that are gone.
    pub(super) async fn with_expiries(&self, found: Vec<(Bytes, Bytes)>) -> Result<Vec<StoredPair>> {
        let mut ttls = vec![Ttl::Never; found.len()];
        if self.has_ttls {
            let read = async || try_join_all(found.iter().map(|(key, _)| self.client.ttl(key.clone()))).await;
            ttls = patiently("read the TTLs", read).await?;
        }
        let pair = |((key, value), ttl)| match ttl {
            Ttl::Absent => None,
            Ttl::Never => Some(StoredPair { key, value, expires: None }),
            Ttl::Left(left) => Some(StoredPair { key, value, expires: Some(in_seconds(left.as_secs())) }),
        };
        Ok(found.into_iter().zip(ttls).filter_map(pair).collect())
    }
}

async fn etcd_page(etcd: &Etcd, range: &KeyRange, limit: u32, snapshot: Snapshot) -> Result<Page> {
    let Snapshot::Revision { number, has_ttls } = snapshot else {
        unreachable!("etcd is read at a revision")
    };
    let found = patiently("read the source", async || etcd.read(range, limit, number).await).await?;
    let last = found.pairs.last().filter(|_| found.has_more).map(|pair| pair.key.clone());
    // A lease may have been renewed since the last page.
    let ids = BTreeSet::from_iter(found.pairs.iter().map(|it| it.lease).filter(|id| has_ttls && *id != 0));
    let lefts =
        patiently("read the leases", async || try_join_all(ids.iter().map(|id| etcd.lease_left(*id))).await)
            .await?;
    // etcd rounds down.
    let ends = lefts.into_iter().map(|left| left.map_or(WallTime(0), |seconds| in_seconds(seconds + 1)));
    let leases = BTreeMap::from_iter(ids.into_iter().zip(ends));
    let pairs = found.pairs.into_iter().map(|it| StoredPair {
        expires: leases.get(&it.lease).copied(),
        key: it.key,
        value: it.value,
    });
    Ok(Page::of(range, last, pairs.collect()))
}

fn in_seconds(seconds: u64) -> WallTime {
    WallTime(Moment::now().0.saturating_add(seconds.saturating_mul(1_000)))
}

impl Page {
    /// `last` is the key at which the limit has ended the read, if it has.
    fn of(range: &KeyRange, last: Option<Bytes>, pairs: Vec<StoredPair>) -> Page {
        let end_key = last.map_or_else(|| range.end_key.clone(), |last| [&last[..], &[0]].concat().into());
        Page { range: KeyRange { end_key, ..range.clone() }, pairs, read_at: WallTime(Moment::now().0) }
    }

    pub(super) fn size_bytes(&self) -> u64 {
        self.pairs.iter().map(StoredPair::size_bytes).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_cover_every_key_once_and_their_ranges_have_few_more() {
        let numbered = (0..200_000).map(|number| format!("app/{number:07}").into_bytes());
        let odd =
            [&b"\0"[..], b"app", b"app/", b"b\xff\xff", b"b\xff\xff\0", b"\xff\xff"].map(<[u8]>::to_vec);
        let keys = Vec::from_iter(BTreeSet::from_iter(numbered.chain(odd).map(Bytes::from)));
        let mut reading =
            Reading { rest: Some(KeyRange::ALL), limit: 1, prefix_len: 0, pacer: Pacer::default() };
        let (mut read, mut counted, mut end_key) = (Vec::new(), 0, Bytes::new());
        while let Some(range) = reading.next_range() {
            assert_eq!(range.start_key, end_key);
            let rest = &keys[keys.partition_point(|key| *key < range.start_key)..];
            let within = &rest[..rest.partition_point(|key| range.contains_key(key))];
            let found = &within[..within.len().min(reading.limit as usize)];
            let pairs =
                found.iter().map(|key| StoredPair { key: key.clone(), value: Bytes::new(), expires: None });
            let page = Page::of(
                &range,
                found.last().filter(|_| found.len() < within.len()).cloned(),
                pairs.collect(),
            );
            reading.on_page(&page, page.range != range, 4_000);
            read.extend_from_slice(found);
            (counted, end_key) = (counted + within.len(), page.range.end_key);
        }
        assert!(read == keys && end_key.is_empty());
        // Requests for the whole rest would count each key about 270 times.
        assert!(counted < 20 * keys.len(), "{counted}");
    }
}
