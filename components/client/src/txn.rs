//! Transactions for applications.

#![allow(clippy::disallowed_methods, reason = "I/O shell")]

use std::time::Duration;

use tokio::task::AbortHandle;
use types::{
    Instant, KeyMode, KeyspacePart,
    txn::{Heartbeat, Timestamp, TxnCommand},
};

use crate::{
    Client, Result,
    core::{
        Reply, Work,
        txn::{self, Cluster, Retries, TxnError, TxnOptions, TxnResult},
    },
};

/// A transaction of a [`Client`].
pub type Transaction = txn::Transaction<Client>;

/// The task that keeps a transaction alive.
pub struct Heart(AbortHandle);

impl Client {
    /// Runs `body` in a transaction, and commits it. After a conflict it runs `body` again in a new transaction, until the options'
    /// timeout. So `body` should have no other effects.
    ///
    /// ```no_run
    /// # async fn example(client: client::Client) -> client::TxnResult<()> {
    /// use client::{TxnOptions, TxnResult};
    ///
    /// client
    ///     .transact(TxnOptions::default(), async |txn| -> TxnResult<()> {
    ///         if let Some(book) = txn.get("shelf/a/dune").await? {
    ///             txn.delete("shelf/a/dune");
    ///             txn.put("shelf/b/dune", book);
    ///         }
    ///         Ok(())
    ///     })
    ///     .await
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// The error of `body`, after which nothing is committed, or that of the last commit.
    pub async fn transact<T, E: From<TxnError>>(
        &self,
        options: TxnOptions,
        mut body: impl AsyncFnMut(&mut Transaction) -> std::result::Result<T, E>,
    ) -> std::result::Result<T, E> {
        let mut retries = Retries::new(self, options.timeout);
        loop {
            let mut txn = self.begin_transaction(options).await?;
            let start_ts = txn.start_ts();
            let error = match body(&mut txn).await {
                Err(error) if txn.has_conflict() => {
                    drop(txn);
                    error
                }
                Err(error) => return Err(error),
                Ok(value) => match txn.commit().await {
                    Ok(_) => return Ok(value),
                    Err(error @ TxnError::Conflict(_)) => error.into(),
                    Err(error) => return Err(error.into()),
                },
            };
            // The same snapshot would have the same conflict.
            if options.start_ts.is_some() || !retries.pause(self, start_ts).await {
                return Err(error);
            }
        }
    }

    /// Begins a transaction. The cluster needs `sheaf init --keys txn` or `keyspaces`. The keyspace of
    /// [`Client::in_keyspace`] overrides that of the options.
    pub async fn begin_transaction(&self, options: TxnOptions) -> TxnResult<Transaction> {
        let keyspace = self.driver.keyspace.map(KeyspacePart::id).or(options.keyspace);
        Transaction::begin(self.clone(), TxnOptions { keyspace, ..options }).await
    }
}

impl Cluster for Client {
    type Heart = Heart;

    async fn carry_out(&self, work: Work) -> Result<Reply> {
        Box::pin(self.driver.run(work, None)).await
    }

    async fn timestamp(&self) -> Result<Timestamp> {
        Box::pin(self.driver.timestamp()).await
    }

    fn has_keyspaces(&self) -> bool {
        self.driver.key_mode() == KeyMode::Keyspaces
    }

    fn queue_time_max(&self) -> Duration {
        if self.driver.has_backlog() { self.driver.retry_policy().queue_time_max() } else { Duration::ZERO }
    }

    fn now(&self) -> Instant {
        self.driver.now()
    }

    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }

    fn detach(&self, command: TxnCommand) {
        // A transaction may be dropped after its runtime.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let client = self.clone();
            runtime.spawn(async move { drop(client.carry_out(command.into()).await) });
        }
    }

    fn start_heart(&self, first: Heartbeat) -> Heart {
        let client = self.clone();
        Heart(tokio::spawn(async move { txn::keep_alive(&client, first).await }).abort_handle())
    }
}

impl Drop for Heart {
    fn drop(&mut self) {
        self.0.abort();
    }
}
