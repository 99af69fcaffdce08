//! The stores of a cluster as the ports of the crate `backup`. The command reaches each store at its own address.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
    time::{Duration, Instant},
};

use backup::{Error, Stores, Target};
use client::{Bytes, KeyRange, Loader, Pair};
use proto::{
    admin::{self, ClusterStatusResponse, CutRequest, backup_client::BackupClient},
    pdpb::{RequestHeader, SplitAndScatterRegionsRequest, pd_client::PdClient},
    placement::ChangeSettings,
};
use tokio::{sync::OnceCell, time::sleep};
use tonic::{Response, Status, transport::Channel};
use types::{
    ClusterSettings, ClusterVersion, CutReport, CutStep, Feature, KeyMode, Page, PinRead, StoreId,
    txn::Timestamp,
};

use crate::{Code, Context, Endpoints, Failure, Result, cluster::store_lines, request::patiently};

/// The longest wait for a store. It is longer than a split with its scatter; the procedures wait less for all else.
const CALL_TIMEOUT: Duration = Duration::from_secs(90);

/// The keys of one call that splits regions.
const SPLIT_KEYS_MAX: usize = 1_024;

/// The attempts at a change of placement's records, a second apart. They outlast an election.
const RECORD_ATTEMPTS: u32 = 10;

/// A cluster, with its state at the beginning of the command.
pub(crate) struct Cluster {
    pub(crate) status: ClusterStatusResponse,
    pub(crate) settings: ClusterSettings,
    given: Context,
    /// The stores as they were last found.
    stores: RefCell<BTreeMap<StoreId, Context>>,
    /// As last found: an upgrade may end during the command.
    has_transactions: Cell<bool>,
    loader: OnceCell<Loader>,
    began: Instant,
}

impl Cluster {
    pub(crate) async fn connect(endpoints: &Endpoints) -> Result<Cluster> {
        let given = endpoints.context()?;
        let (row, status) = given.settings().await?;
        let malformed =
            |error| Failure::new(Code::Failed, "the cluster's settings are malformed").because(&error);
        let settings = ClusterSettings::try_from(row).map_err(malformed)?;
        let cluster = Cluster {
            status,
            settings,
            given,
            stores: RefCell::default(),
            has_transactions: Cell::default(),
            loader: OnceCell::new(),
            began: Instant::now(),
        };
        cluster.note_stores(&cluster.status)?;
        Ok(cluster)
    }

    /// Changes placement's records of backups and restores.
    pub(crate) async fn record(&self, action: &str, change: ChangeSettings) -> Result<()> {
        let mut attempt = 1;
        loop {
            match self.any().ask(action, async |mut admin| admin.change_settings(change.clone()).await).await
            {
                Err(failure) if failure.may_pass() && attempt < RECORD_ATTEMPTS => attempt += 1,
                recorded => return recorded.map(drop),
            }
            sleep(Duration::from_secs(1)).await;
        }
    }

    /// Returns the way to any store, for the given ones may die during a long command.
    fn any(&self) -> Context {
        self.stores.borrow().values().fold(self.given.clone(), Context::or)
    }

    fn note_stores(&self, status: &ClusterStatusResponse) -> Result<()> {
        let mut stores = BTreeMap::new();
        for line in
            store_lines(status).into_iter().filter(|line| line.state != "removed" && !line.address.is_empty())
        {
            let known = self.stores.borrow().get(&StoreId(line.id)).cloned();
            let known = known.filter(|known| known.addresses().contains(&line.address));
            stores.insert(StoreId(line.id), known.map_or_else(|| self.given.at(&line.address), Ok)?);
        }
        self.stores.replace(stores);
        let version = ClusterVersion::of_field(status.settings.as_ref().map_or(0, |row| row.cluster_version));
        self.has_transactions.update(|has| has || version.has(Feature::Transactions));
        Ok(())
    }

    async fn call<W, T: TryFrom<W, Error = proto::convert::Error>>(
        &self,
        store_id: StoreId,
        question: impl AsyncFn(BackupClient<Channel>) -> std::result::Result<Response<W>, Status>,
    ) -> backup::Result<T> {
        let store = self.stores.borrow().get(&store_id).cloned().ok_or(Error::Silent(store_id))?;
        let question =
            async |channel| question(BackupClient::new(channel).max_decoding_message_size(usize::MAX)).await;
        let answer = store.call(CALL_TIMEOUT, &format!("read the data of store {store_id}"), question).await;
        T::try_from(answer.map_err(Error::port)?).map_err(Error::port)
    }

    /// Returns the part of a range that has keys of transactions.
    fn txn_part(&self, range: &KeyRange) -> Option<KeyRange> {
        let all = self.settings.key_mode.txn_range().filter(|_| self.has_transactions.get())?;
        Some(all.intersection(range)).filter(|part| !part.is_empty())
    }

    async fn loader(&self) -> backup::Result<&Loader> {
        let connect = async || self.any().loader(self.settings.key_mode).await;
        self.loader.get_or_try_init(connect).await.map_err(Error::port)
    }
}

impl Stores for Cluster {
    async fn find(&self) -> backup::Result<Vec<StoreId>> {
        self.any().status().await.and_then(|status| self.note_stores(&status)).map_err(Error::port)?;
        Ok(self.stores.borrow().keys().copied().collect())
    }

    async fn settle(&self, range: &KeyRange) -> backup::Result<Option<(KeyRange, Timestamp)>> {
        let Some(part) = self.txn_part(range) else { return Ok(None) };
        let loader = self.loader().await?;
        let settled = Box::pin(patiently("wait for the locks of transactions", async || {
            loader.settle(part.clone()).await
        }));
        let ts = settled
            .await
            .map_err(|failure| Error::port(failure.hint("look at `sheaf status` and `sheaf lock list`")))?;
        Ok(Some((part, ts)))
    }

    async fn step(&self, store_id: StoreId, step: CutStep, pin_id: u64) -> backup::Result<CutReport> {
        let request = CutRequest { cluster_id: self.settings.cluster_id.0, store_id: store_id.0, pin_id };
        let question = async |mut store: BackupClient<Channel>| match step {
            CutStep::Look => store.look(request).await,
            CutStep::Hold => store.hold(request).await,
            CutStep::Pin => store.pin(request).await,
            CutStep::Confirm => store.confirm(request).await,
            CutStep::Release => store.release(request).await,
            CutStep::Unpin => store.unpin(request).await,
        };
        Box::pin(self.call(store_id, question)).await
    }

    async fn read(&self, store_id: StoreId, read: PinRead) -> backup::Result<Page> {
        let request = admin::PinRead::from(read);
        Box::pin(self.call(store_id, async |mut store| store.read_pin(request.clone()).await)).await
    }

    fn now(&self) -> types::Instant {
        types::Instant::ZERO + self.began.elapsed()
    }

    fn sleep(&self, time: Duration) -> impl Future<Output = ()> {
        sleep(time)
    }

    fn draw_pin_id(&self) -> u64 {
        RandomState::new().hash_one(std::process::id())
    }
}

impl Target for Cluster {
    async fn split(&self, keys: Vec<Bytes>) -> backup::Result<()> {
        for keys in keys.chunks(SPLIT_KEYS_MAX) {
            let request = SplitAndScatterRegionsRequest {
                header: Some(RequestHeader { cluster_id: self.settings.cluster_id.0, sender_id: 0 }),
                split_keys: keys.to_vec(),
                group: "restore".to_owned(),
                retry_limit: 0,
            };
            // Stores split a region that this has missed by its size, and placement balances it.
            let question =
                async |channel| PdClient::new(channel).split_and_scatter_regions(request.clone()).await;
            self.any().call(CALL_TIMEOUT, "split the range", question).await.map_err(Error::port)?;
        }
        Ok(())
    }

    async fn put(&self, pairs: Vec<Pair>) -> backup::Result<()> {
        let (loader, part) = (self.loader().await?, self.txn_part(&KeyRange::ALL));
        let (versions, raw): (Vec<_>, _) = pairs
            .into_iter()
            .partition(|pair| part.as_ref().is_some_and(|part| part.contains_key(&pair.key)));
        let mut put = loader.put(raw);
        write("write the keys", async || put.run().await).await?;
        write("write the keys", async || loader.put_versions(versions.clone()).await).await
    }

    async fn delete(&self, range: KeyRange) -> backup::Result<()> {
        let loader = self.loader().await?;
        if let Some(part) = self.txn_part(&range) {
            write("delete the keys", async || loader.destroy(part.clone()).await).await?;
        }
        if self.settings.key_mode != KeyMode::Txn {
            let mut delete = loader.delete(range);
            write("delete the keys", async || delete.run().await).await?;
        }
        Ok(())
    }
}

async fn write<T>(action: &str, attempt: impl AsyncFnMut() -> client::Result<T>) -> backup::Result<()> {
    let written = Box::pin(patiently(action, attempt)).await.map(drop);
    written.map_err(|failure| {
        Error::port(failure.hint("look at `sheaf status`, and repeat the command to go on"))
    })
}
