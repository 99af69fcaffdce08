//! The interface for applications.

use std::{ops::Deref, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use types::{
    Answer, ClusterId, CompareAndSwap, KeyMode, KeyRange, Outcome, Pair, PeerIdentity, Region, Scan,
};

use crate::{
    Cause, Error, Result, TxnOptions,
    checksum::ScannedSum,
    core::{RegionError, Reply, RetryPolicy, SessionCalls, SessionOptions, Work},
    grpc::{Driver, Execution, Options, SharedCalls, Split},
};

/// A client of a cluster. Clones share their connections and their knowledge of regions.
///
/// Keys and values are bytes, and keys are ordered byte by byte. The client sends a request to all regions that it
/// touches, and retries it. Reads are linearizable. Writes have numbers, so that a repeated write happens once, and its
/// answer is that of the first attempt. If the future of a write is dropped, the write may still happen.
///
/// The error of a write tells whether the write happened. With [`Error::Failed`] and [`Error::TimedOutBeforeSending`] it
/// did not; with [`Error::Undetermined`] it may have, because no store could tell before the request's timeout. A write
/// that runs again tells later: see [`Client::begin`].
///
/// In a cluster of `sheaf init --keys txn` each request is a transaction. There no value expires, and [`Client::begin`] is
/// refused. For transactions of several requests, see [`Client::transact`]. In a cluster with keyspaces, call
/// [`Client::in_keyspace`] first.
///
/// ```no_run
/// # async fn example() -> client::Result<()> {
/// use client::{Client, KeyRange};
///
/// let client = Client::connect(&["127.0.0.1:20160"]).await?;
/// client.put("fruit/apple", "red").await?;
/// client.put("fruit/pear", "green").await?;
/// assert_eq!(client.get("fruit/apple").await?.as_deref(), Some(&b"red"[..]));
/// for (key, value) in client.scan(KeyRange::new("fruit/", "fruit0"), 10).await? {
///     println!("{key:?} is {value:?}");
/// }
/// client.compare_and_swap("fruit/pear", Some("green".into()), Some("yellow".into())).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Client {
    pub(crate) driver: Arc<Driver>,
    pub(crate) session: Option<SharedCalls>,
}

/// A client that reads its own writes, and never goes back in time, while any peer answers its reads.
///
/// It has all methods of [`Client`]. Each read includes every write that this session has made, and everything that it has
/// read before. It may miss newer writes of other clients. Clones belong to the same session. A request includes those that
/// were answered before it began.
///
/// ```no_run
/// # async fn example(client: client::Client) -> client::Result<()> {
/// use client::SessionOptions;
///
/// let session = client.session(SessionOptions::default());
/// session.put("fruit/apple", "green").await?;
/// // The nearest store answers, once it has this write.
/// assert_eq!(session.get("fruit/apple").await?.as_deref(), Some(&b"green"[..]));
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct Session(Client);

impl Deref for Session {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.0
    }
}

/// `core` checks the kind of each reply, so this does not occur.
const OTHER_KIND: Cause = Cause::Malformed("it is of another kind");

/// The result of a compare-and-swap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Swap {
    /// True if the key had the expected value and was changed.
    pub is_swapped: bool,
    /// The earlier value of the key. `None` means that it did not exist.
    pub previous: Option<Bytes>,
}

/// The time until a value expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ttl {
    /// The key does not exist.
    Absent,
    /// The value never expires.
    Never,
    Left(Duration),
}

/// A checksum of a set of pairs. Equal sets have equal checksums.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checksum {
    /// The XOR of CRC-64/XZ over key and value of each pair.
    pub checksum: u64,
    pub total_pairs: u64,
    /// Bytes of keys and values.
    pub total_bytes: u64,
}

/// A write that happens once, however often it runs.
pub struct Write {
    execution: Execution<Arc<Driver>>,
    reply: Option<Reply>,
}

impl Write {
    /// Carries out the write, or finds out that an earlier run has done so. The answer is always that of the first success.
    /// After an error, or if the future was dropped, the write may run again, as long as its session lives: the time is a
    /// setting of the cluster, ten minutes by default.
    pub async fn run(&mut self) -> Result<Reply> {
        if let Some(reply) = &self.reply {
            return Ok(reply.clone());
        }
        self.execution.run_again();
        let reply = self.execution.run().await?;
        self.reply = Some(reply.clone());
        Ok(reply)
    }
}

impl Client {
    /// Connects to a cluster, given the addresses (`host:port`) of one or more of its stores. The connections run on
    /// the present tokio runtime.
    ///
    /// # Errors
    ///
    /// If no store answers, or none belongs to a cluster yet.
    pub async fn connect(addresses: &[impl AsRef<str>]) -> Result<Client> {
        Client::connect_with(addresses, Options::default()).await
    }

    /// Connects like [`Client::connect`], with these options.
    ///
    /// # Errors
    ///
    /// If no store answers, or none belongs to a cluster yet.
    pub async fn connect_with(addresses: &[impl AsRef<str>], options: Options) -> Result<Client> {
        let addresses: Vec<_> = addresses.iter().map(|address| address.as_ref().to_owned()).collect();
        Ok(Client { driver: Arc::new(Driver::connect(&addresses, options).await?), session: None })
    }

    /// Connects like [`Client::connect_with`], for a tool that must finish over any link. `operation_timeout` ends only the
    /// retries of a request, and no attempt that makes progress. The client refuses no backlog, so the caller must bound it.
    ///
    /// # Errors
    ///
    /// If no store answers, or none belongs to a cluster yet.
    pub async fn connect_without_deadlines(addresses: &[String], options: Options) -> Result<Client> {
        let driver = Driver::connect_without_deadlines(addresses, options).await?;
        Ok(Client { driver: Arc::new(driver), session: None })
    }

    /// Returns the cluster.
    #[must_use]
    pub fn cluster_id(&self) -> ClusterId {
        self.driver.cluster_id()
    }

    /// Returns the form of the cluster's keys. TiKV does not tell it, and counts as raw.
    #[must_use]
    pub fn key_mode(&self) -> KeyMode {
        self.driver.key_mode()
    }

    /// Returns the addresses of the cluster's stores that were known when this client connected.
    #[must_use]
    pub fn endpoints(&self) -> &[String] {
        self.driver.endpoints()
    }

    /// Begins a session, which has seen nothing. It shares the connections of this client.
    #[must_use]
    pub fn session(&self, options: SessionOptions) -> Session {
        let calls = SessionCalls::new(options);
        Session(Client { driver: Arc::clone(&self.driver), session: Some(Arc::new(Mutex::new(calls))) })
    }

    /// Returns the value of a key, or `None` if it does not exist.
    pub async fn get(&self, key: impl Into<Bytes>) -> Result<Option<Bytes>> {
        let reply = self.run(Work::Get { key: key.into() }).await?;
        let Reply::Read(Answer::Value(value)) = reply else { return Err(Error::Failed(OTHER_KIND)) };
        Ok(value)
    }

    /// Returns the pairs of those keys that exist, in order of the keys. Keys of different regions are read at
    /// different moments.
    pub async fn batch_get(
        &self,
        keys: impl IntoIterator<Item = impl Into<Bytes>>,
    ) -> Result<Vec<(Bytes, Bytes)>> {
        self.pairs(Work::BatchGet { keys: keys.into_iter().map(Into::into).collect() }).await
    }

    /// Sets a key.
    pub async fn put(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<()> {
        self.write(Work::Put(Pair { key: key.into(), value: value.into(), ttl_seconds: 0 })).await
    }

    /// Sets a key to a value that expires. Stores count whole seconds, so the time is rounded up. Zero means that the
    /// value never expires.
    pub async fn put_with_ttl(
        &self,
        key: impl Into<Bytes>,
        value: impl Into<Bytes>,
        ttl: Duration,
    ) -> Result<()> {
        self.write(Work::Put(Pair { key: key.into(), value: value.into(), ttl_seconds: seconds(ttl) })).await
    }

    /// Sets several keys. If a key repeats, its last value wins. This is not atomic: the client divides the pairs by
    /// region and by size, and each part is applied as a whole or not at all.
    pub async fn batch_put(
        &self,
        pairs: impl IntoIterator<Item = (impl Into<Bytes>, impl Into<Bytes>)>,
    ) -> Result<()> {
        let pairs = pairs.into_iter().map(|(key, value)| Pair {
            key: key.into(),
            value: value.into(),
            ttl_seconds: 0,
        });
        self.write(Work::BatchPut { pairs: pairs.collect() }).await
    }

    /// Removes a key. It succeeds if the key does not exist.
    pub async fn delete(&self, key: impl Into<Bytes>) -> Result<()> {
        self.write(Work::Delete { key: key.into() }).await
    }

    /// Removes several keys. This is not atomic, like [`Client::batch_put`].
    pub async fn batch_delete(&self, keys: impl IntoIterator<Item = impl Into<Bytes>>) -> Result<()> {
        self.write(Work::BatchDelete { keys: keys.into_iter().map(Into::into).collect() }).await
    }

    /// Removes every key of a range. This is atomic only within each region.
    pub async fn delete_range(&self, range: KeyRange) -> Result<()> {
        self.write(Work::DeleteRange { range }).await
    }

    /// Returns the first `limit` pairs of a range, in order of the keys. Each page of them is read at a different
    /// moment.
    pub async fn scan(&self, range: KeyRange, limit: u32) -> Result<Vec<(Bytes, Bytes)>> {
        self.pairs(Work::Scan(Scan { range, limit, is_key_only: false, is_reverse: false })).await
    }

    /// Returns the last `limit` pairs of a range, the last one first.
    pub async fn scan_reverse(&self, range: KeyRange, limit: u32) -> Result<Vec<(Bytes, Bytes)>> {
        self.pairs(Work::Scan(Scan { range, limit, is_key_only: false, is_reverse: true })).await
    }

    /// Returns the first `limit` keys of a range, in order.
    pub async fn scan_keys(&self, range: KeyRange, limit: u32) -> Result<Vec<Bytes>> {
        let scan = Scan { range, limit, is_key_only: true, is_reverse: false };
        Ok(self.pairs(Work::Scan(scan)).await?.into_iter().map(|(key, _)| key).collect())
    }

    /// Changes a key to `replacement` if it has the value `expected`. `None` stands for a key that does not exist.
    pub async fn compare_and_swap(
        &self,
        key: impl Into<Bytes>,
        expected: Option<Bytes>,
        replacement: Option<Bytes>,
    ) -> Result<Swap> {
        self.run_swap(CompareAndSwap { key: key.into(), expected, replacement, ttl_seconds: 0 }).await
    }

    /// Swaps like [`Client::compare_and_swap`], and lets the new value expire as [`Client::put_with_ttl`] does.
    pub async fn compare_and_swap_with_ttl(
        &self,
        key: impl Into<Bytes>,
        expected: Option<Bytes>,
        replacement: impl Into<Bytes>,
        ttl: Duration,
    ) -> Result<Swap> {
        let replacement = Some(replacement.into());
        self.run_swap(CompareAndSwap { key: key.into(), expected, replacement, ttl_seconds: seconds(ttl) })
            .await
    }

    async fn run_swap(&self, swap: CompareAndSwap) -> Result<Swap> {
        let reply = self.run(Work::CompareAndSwap(swap)).await?;
        let Reply::Written(Outcome::Swapped { is_swapped, previous }) = reply else {
            return Err(Error::Undetermined(OTHER_KIND));
        };
        Ok(Swap { is_swapped, previous })
    }

    /// Returns the time until the value of a key expires.
    pub async fn ttl(&self, key: impl Into<Bytes>) -> Result<Ttl> {
        let reply = self.run(Work::KeyTtl { key: key.into() }).await?;
        let Reply::Read(Answer::Ttl(ttl)) = reply else { return Err(Error::Failed(OTHER_KIND)) };
        Ok(match ttl {
            None => Ttl::Absent,
            Some(0) => Ttl::Never,
            Some(seconds) => Ttl::Left(Duration::from_secs(seconds)),
        })
    }

    /// Returns the checksum of a range. Each region is read at a different moment. If the stores do not answer in time, as with
    /// regions of gigabytes, the client scans the range and computes the checksum itself.
    pub async fn checksum(&self, range: KeyRange) -> Result<Checksum> {
        let reply = match self.run(Work::Checksum { range: range.clone() }).await {
            Err(Error::Failed(Cause::Unanswered(_) | Cause::Region(RegionError::Busy { .. })))
                if !self.is_transactional() =>
            {
                Reply::Read(Box::pin(self.scan_checksum(range)).await?)
            }
            reply => reply?,
        };
        let Reply::Read(Answer::Checksum { checksum, total_pairs, total_bytes }) = reply else {
            return Err(Error::Failed(OTHER_KIND));
        };
        Ok(Checksum { checksum, total_pairs, total_bytes })
    }

    async fn scan_checksum(&self, range: KeyRange) -> Result<Answer> {
        let prefix = self.driver.keyspace.map(|part| part.full_key(&[])).unwrap_or_default();
        let mut sum = ScannedSum::new(range);
        loop {
            if let Some(answer) = sum.add(&prefix, &self.pairs(Work::Scan(sum.next.clone())).await?) {
                return Ok(answer);
            }
        }
    }

    /// Returns the region that holds a key now, with its peers, as placement knows it.
    pub async fn find_region(&self, key: impl Into<Bytes>) -> Result<Region> {
        Ok(self.named_region(self.driver.find_region(self.stored_bound(key.into())).await?))
    }

    /// Returns the regions that hold keys of a range, in order and without gaps, with their known leaders. It returns
    /// at most some thousand regions; call it again from the last end key for more.
    pub async fn regions(&self, range: KeyRange) -> Result<Vec<(Region, Option<PeerIdentity>)>> {
        let regions = self.driver.regions(self.stored_range(range)).await?;
        Ok(regions.into_iter().map(|(region, leader)| (self.named_region(region), leader)).collect())
    }

    /// Splits regions so that one begins at each of these keys. Keys at which a region already begins count as
    /// finished, so the call can be repeated for the rest.
    pub async fn split(&self, keys: impl IntoIterator<Item = impl Into<Bytes>>) -> Result<Split> {
        self.driver.split(keys.into_iter().map(|key| self.stored_bound(key.into())).collect()).await
    }

    /// Carries out any work, for callers that generate it. The other methods use this, too.
    pub async fn run(&self, work: Work) -> Result<Reply> {
        if self.is_transactional() && !matches!(work, Work::Txn(_)) {
            return Box::pin(self.run_as_transactions(work, TxnOptions::default())).await;
        }
        if let Some(part) = self.driver.keyspace {
            return Box::pin(self.run_in_keyspace(part, work)).await;
        }
        self.driver.run(work, self.session.clone()).await
    }

    /// Returns a write that can run several times and happens once. So a caller whose own deadline has ended learns later
    /// whether the write has happened. Nothing is sent before the first run.
    ///
    /// ```no_run
    /// # async fn example(client: client::Client) -> client::Result<()> {
    /// # use std::time::Duration;
    /// use client::core::Work;
    ///
    /// let mut write = client.begin(Work::Delete { key: "fruit/apple".into() });
    /// let in_time = tokio::time::timeout(Duration::from_millis(100), write.run()).await;
    /// if in_time.is_err() {
    ///     write.run().await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Panics
    ///
    /// If the work is a read.
    #[must_use]
    pub fn begin(&self, work: Work) -> Write {
        assert!(work.is_write(), "a read can be repeated as it is");
        let policy = RetryPolicy { has_sessions: true, ..self.driver.retry_policy() };
        Write {
            execution: Execution::new(
                self.driver.clone(),
                self.stored_work(work),
                policy,
                self.session.clone(),
            ),
            reply: None,
        }
    }

    async fn write(&self, work: Work) -> Result<()> {
        self.run(work).await.map(drop)
    }

    async fn pairs(&self, work: Work) -> Result<Vec<(Bytes, Bytes)>> {
        let Reply::Read(Answer::Pairs(pairs)) = self.run(work).await? else {
            return Err(Error::Failed(OTHER_KIND));
        };
        Ok(pairs)
    }
}

fn seconds(ttl: Duration) -> u64 {
    ttl.as_secs() + u64::from(ttl.subsec_nanos() > 0)
}
