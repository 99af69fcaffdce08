//! The writer of keys in their stored form, for tools that copy a cluster's data.

use std::sync::Arc;

use types::{KeyMode, KeyRange, Pair, memcomparable::decode_in_place, txn::Timestamp};

use crate::{
    Bytes, Client, Options, Result, TxnOptions, Write,
    core::{
        Reply, Work,
        txn::{self, Cluster, Patience},
    },
    grpc::Driver,
    limits::REQUEST_TIMEOUT,
};

/// A client that writes keys as stores keep them, and as region boundaries show them. With transactions or keyspaces that is the
/// memcomparable form. Applications use [`Client`].
pub struct Loader(Client);

impl Client {
    /// Connects to TiKV, which has no sessions, and does not tell the form of its keys.
    /// The first of the addresses that answers must be PD's leader.
    pub async fn connect_to_tikv(
        addresses: &[String],
        mut options: Options,
        key_mode: KeyMode,
    ) -> Result<Client> {
        options.retry.has_sessions = false;
        Ok(Client {
            driver: Arc::new(Driver::connect_as(addresses, options, key_mode).await?),
            session: None,
        })
    }

    /// Returns a client like that of [`Client::connect_without_deadlines`].
    #[must_use]
    pub fn without_deadlines(&self) -> Client {
        let mut driver = self.driver.sibling();
        driver.has_deadlines = false;
        Client { driver: Arc::new(driver), session: None }
    }

    /// Returns a client for a bulk load of keys in ascending order. Each of its batch puts should have a few mebibytes, which
    /// stores then write as a file if their range is empty.
    #[must_use]
    pub fn for_loading(&self) -> Client {
        let mut driver = self.driver.sibling();
        driver.is_loading = true;
        Client { driver: Arc::new(driver), session: None }
    }
}

impl Loader {
    /// Connects like [`Client::connect_without_deadlines`], to a cluster with keys of this mode.
    pub async fn connect(addresses: &[String], options: Options, key_mode: KeyMode) -> Result<Loader> {
        Loader::connect_as(addresses, options, key_mode, 0).await
    }

    /// Connects for the owner of a restore. Stores refuse its writes once another command has taken the restore over.
    pub async fn connect_as(
        addresses: &[String],
        options: Options,
        key_mode: KeyMode,
        owner: u64,
    ) -> Result<Loader> {
        let mut driver = Driver::connect_without_deadlines(addresses, options).await?;
        (driver.owner, driver.is_loading) = (owner, true);
        driver.has_keyspaces = key_mode == KeyMode::Keyspaces;
        Ok(Loader(Client { driver: Arc::new(driver), session: None }))
    }

    #[must_use]
    pub fn cluster_id(&self) -> types::ClusterId {
        self.0.cluster_id()
    }

    /// Returns the write that sets these raw pairs. If a key repeats, its last pair wins.
    #[must_use]
    pub fn put(&self, pairs: Vec<Pair>) -> Write {
        self.0.begin(Work::BatchPut { pairs })
    }

    /// Returns a loader for keys that lie among others, which stores cannot take as a file.
    #[must_use]
    pub fn without_files(&self) -> Loader {
        let mut driver = self.0.driver.sibling();
        driver.is_loading = false;
        Loader(Client { driver: Arc::new(driver), session: None })
    }

    /// Returns the write that removes these raw keys.
    #[must_use]
    pub fn remove(&self, keys: Vec<Bytes>) -> Write {
        self.0.begin(Work::BatchDelete { keys })
    }

    /// Deletes keys of transactions, like [`Loader::put_versions`].
    pub async fn remove_versions(&self, mut keys: Vec<Bytes>) -> Result<Reply> {
        keys.iter_mut().for_each(decode_in_place);
        self.commit(Work::BatchDelete { keys }).await
    }

    /// Returns the write that removes every raw key of a range.
    #[must_use]
    pub fn delete(&self, range: KeyRange) -> Write {
        self.0.begin(Work::DeleteRange { range })
    }

    /// Sets keys of transactions. It is safe to repeat while nobody else writes them.
    pub async fn put_versions(&self, mut pairs: Vec<Pair>) -> Result<Reply> {
        pairs.iter_mut().for_each(|pair| decode_in_place(&mut pair.key));
        self.commit(Work::BatchPut { pairs }).await
    }

    async fn commit(&self, work: Work) -> Result<Reply> {
        let options = TxnOptions { keyspace: None, awaits_cleanup: true, ..TxnOptions::default() };
        self.0.run_as_transactions(work, options).await
    }

    /// Removes the versions and locks of a range. A restore first calls [`Loader::end_locks`].
    pub async fn destroy(&self, range: KeyRange) -> Result<()> {
        Ok(txn::destroy(&self.0, range).await?)
    }

    /// Ends the locks of a transaction in a range, and returns their number. Unless it is committed, it is rolled back.
    pub async fn end_transaction(&self, range: KeyRange, start_ts: Timestamp) -> Result<usize> {
        Ok(txn::end_transaction(&self.0, range, start_ts).await?)
    }

    /// Ends the locks among `keys` that may depend on `part`. Their transactions are rolled back, unless they are committed.
    pub async fn end_locks(&self, keys: KeyRange, part: &KeyRange) -> Result<()> {
        Ok(txn::end_dependent(&self.0, keys, part).await?)
    }

    /// Returns a new timestamp.
    pub async fn timestamp(&self) -> Result<Timestamp> {
        self.0.timestamp().await
    }

    /// Returns a new timestamp, once no transaction that commits up to it has a lock in a range.
    pub async fn settle(&self, range: KeyRange) -> Result<Timestamp> {
        let ts = self.0.timestamp().await?;
        txn::sweep(&self.0, range, ts, Patience::Waits(REQUEST_TIMEOUT)).await?;
        Ok(ts)
    }
}
