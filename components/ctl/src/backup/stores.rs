//! The stores of a cluster as the ports of the crate `backup`. The command reaches each store at its own address.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
    rc::Rc,
    time::{Duration, Instant},
};

use backup::{Error, Origin, Reader, Stores, Target};
use client::{Bytes, KeyRange, Loader, Pair};
use futures::future::{join_all, select_ok};
use futures::lock::Mutex;
use proto::{
    admin::{
        self, ClusterStatusResponse, CutRequest, FenceRequest, ListRegionsRequest,
        backup_client::BackupClient,
    },
    placement::{ChangeSettings, GetRestores, SettingsRow},
};
use tokio::{
    sync::OnceCell,
    time::{sleep, timeout},
};
use tonic::{Response, Status};
use types::{
    BackupRead, ClusterSettings, ClusterVersion, CutReport, CutStep, Feature, KeyMode, OpenRestore, Page,
    RegionRoute, Restores, StoreId, txn::Timestamp,
};

use crate::{
    Code, Context, Endpoints, Failure, Result,
    cluster::{keys_of, store_lines},
    context::Channel,
    presplit, print_error,
    request::patiently,
    setting,
};

/// The longest silence of a store. The procedures wait less.
const CALL_TIMEOUT: Duration = Duration::from_secs(90);

/// The attempts at a change of placement's records, and the pause between two. They outlast an election.
const RECORD_ATTEMPTS: u32 = 10;
const RECORD_PAUSE: Duration = Duration::from_secs(1);

/// The longest wait for a store's answer about restores. It outlasts an election.
const RESTORES_TIMEOUT: Duration = Duration::from_secs(8);

/// The longest wait for placement's settings, which outlasts an election, and then for those that the stores remember. They delay
/// the last segment of changes when the cluster is gone.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(5);
const MEMORY_TIMEOUT: Duration = Duration::from_secs(1);

/// The time after which the next store is asked for the settings too. One that hangs must delay little.
const SETTINGS_STAGGER: Duration = Duration::from_millis(200);

/// A cluster, with its state at the beginning of the command.
pub(crate) struct Cluster {
    pub(crate) status: ClusterStatusResponse,
    pub(crate) settings: ClusterSettings,
    given: Context,
    /// The stores as they were last found.
    stores: RefCell<BTreeMap<StoreId, Context>>,
    /// As last found: an upgrade may end during the command.
    version: Cell<ClusterVersion>,
    /// The newest settings that a store has shown.
    newest: RefCell<SettingsRow>,
    loader: OnceCell<Loader>,
    /// The loader of a restore's latest owner.
    writer: Mutex<Option<(u64, Rc<Loader>)>>,
    /// Set once no lock depends on the keys that the restore deletes.
    locks_ended: OnceCell<()>,
    began: Instant,
    /// True if placement has not answered the last question for flawed regions.
    lacks_placement: Cell<bool>,
}

impl Cluster {
    pub(crate) async fn connect(endpoints: &Endpoints) -> Result<Cluster> {
        let given = endpoints.context()?;
        match Cluster::behind(given.clone()).await {
            // The status asks only for the role reader. The refusal of this call names the role that the command needs.
            Err(refusal) if refusal.code() == Code::Refused => {
                let question = async |channel| BackupClient::new(channel).get_restores(GetRestores {}).await;
                let asked = Box::pin(given.call(RESTORES_TIMEOUT, "use the cluster's data", question)).await;
                Err(asked.err().filter(|failure| failure.code() == Code::Refused).unwrap_or(refusal))
            }
            connected => connected,
        }
    }

    pub(crate) async fn behind(given: Context) -> Result<Cluster> {
        let (row, status) = given.settings().await?;
        let malformed =
            |error| Failure::new(Code::Failed, "the cluster's settings are malformed").because(&error);
        let settings = ClusterSettings::try_from(row).map_err(malformed)?;
        let cluster = Cluster {
            status,
            settings,
            given,
            stores: RefCell::default(),
            version: Cell::default(),
            newest: RefCell::default(),
            writer: Mutex::default(),
            loader: OnceCell::new(),
            locks_ended: OnceCell::new(),
            began: Instant::now(),
            lacks_placement: Cell::default(),
        };
        cluster.note_stores(&cluster.status)?;
        Ok(cluster)
    }

    /// Changes placement's records of backups and restores.
    pub(crate) async fn change(&self, action: &str, change: ChangeSettings) -> Result<()> {
        let mut attempt = 1;
        loop {
            match self
                .any()
                .request(action, async |mut admin| admin.change_settings(change.clone()).await)
                .await
            {
                Err(failure) if failure.may_pass() && attempt < RECORD_ATTEMPTS => attempt += 1,
                recorded => return recorded.map(drop),
            }
            sleep(RECORD_PAUSE).await;
        }
    }

    /// Returns the first stored key of a range, if it has one.
    pub(crate) async fn first_key(&self, range: KeyRange) -> Result<Option<Bytes>> {
        let reader = Reader::new(self, range);
        let found = reader.first_key().await;
        reader.close().await;
        found.map_err(|error| self.failure(error))
    }

    /// Returns the failure of a procedure, with keys as the operator types them.
    pub(crate) fn failure(&self, error: Error) -> Failure {
        super::failure::of(error, self.settings.key_mode)
    }

    pub(super) fn known_settings(&self) -> SettingsRow {
        self.newest.borrow().clone()
    }

    /// Describes the cluster by the newest known settings.
    pub(super) fn known_origin(&self) -> Origin {
        origin_of(&self.newest.borrow())
    }

    /// Returns the way to any store, for the given ones may die during a long command.
    pub(super) fn any(&self) -> Context {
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
        self.version.update(|known| known.max(version));
        status.settings.iter().for_each(|row| self.note_settings(row));
        Ok(())
    }

    fn note_settings(&self, row: &SettingsRow) {
        if row.cluster_id == self.settings.cluster_id.0 && row.revision >= self.newest.borrow().revision {
            self.newest.replace(row.clone());
        }
    }

    /// Returns the settings through placement's log, unless placement is silent.
    pub(super) async fn fresh_settings(&self) -> Option<SettingsRow> {
        let stores = self.each();
        let question = async |channel| BackupClient::new(channel).get_restores(GetRestores {}).await;
        let calls = stores.iter().zip(0..).map(|(store, number)| {
            Box::pin(async move {
                sleep(SETTINGS_STAGGER * number).await;
                store.call(SETTINGS_TIMEOUT, "ask for the settings", question).await
            })
        });
        let row = timeout(SETTINGS_TIMEOUT, select_ok(calls)).await.ok()?.ok()?.0.settings?;
        self.newest.replace(row.clone());
        Some(row)
    }

    /// Returns the settings that the stores remember.
    async fn remembered_settings(&self, time: Duration) -> Vec<SettingsRow> {
        let answers = join_all(self.each().iter().map(|store| timeout(time, store.status()))).await;
        let rows = answers.into_iter().flatten().flatten().filter_map(|status| status.settings);
        rows.filter(|row| row.cluster_id == self.settings.cluster_id.0).collect()
    }

    /// Returns a way to each store, and the given one.
    fn each(&self) -> Vec<Context> {
        [self.given.clone()].into_iter().chain(self.stores.borrow().values().cloned()).collect()
    }

    async fn call<W, T: TryFrom<W, Error: std::error::Error + Send + Sync + 'static>>(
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
        let all = self.settings.key_mode.txn_range()?;
        Some(all.intersection(range)).filter(|part| !part.is_empty())
    }

    /// Splits and scatters regions. Returns whether one begins at each key.
    async fn split_at(&self, keys: &[Bytes]) -> Result<bool> {
        presplit::split(&self.any(), self.settings.cluster_id, "restore", keys).await
    }

    /// Ends the transactions with keys in a closed range. A deletion there also removes the status of their primaries, and without
    /// it the lock of a committed key outside the range would be rolled back.
    async fn end_locks(&self, range: &KeyRange) -> backup::Result<()> {
        let Some((all, part)) = self.txn_part(&KeyRange::ALL).zip(self.txn_part(range)) else {
            return Ok(());
        };
        let loader = self.loader().await?;
        write("end the transactions in the range", async || loader.end_locks(all.clone(), &part).await).await
    }

    async fn loader(&self) -> backup::Result<&Loader> {
        let connect = async || self.any().loader(self.settings.key_mode, 0).await;
        self.loader.get_or_try_init(connect).await.map_err(Error::port)
    }

    async fn writer(&self, restore: &OpenRestore) -> backup::Result<Rc<Loader>> {
        let mut writer = self.writer.lock().await;
        if let Some((_, loader)) = writer.as_ref().filter(|(owner, _)| *owner == restore.owner) {
            return Ok(Rc::clone(loader));
        }
        let loader = self.any().loader(self.settings.key_mode, restore.owner).await.map_err(Error::port)?;
        let loader = if restore.standby.is_some_and(types::Standby::can_follow) {
            loader.without_files()
        } else {
            loader
        };
        Ok(Rc::clone(&writer.insert((restore.owner, Rc::new(loader))).1))
    }

    /// Returns the newest record of restores that a store has heard of.
    async fn remembered_restores(&self) -> backup::Result<Restores> {
        let newest =
            self.remembered_settings(RESTORES_TIMEOUT).await.into_iter().max_by_key(|row| row.revision);
        newest
            .and_then(|row| ClusterSettings::try_from(row).ok())
            .map(|settings| settings.restores())
            .ok_or_else(|| Error::port(Failure::new(Code::Unreachable, "no store answers")))
    }
}

impl Stores for Cluster {
    async fn find(&self) -> backup::Result<Vec<StoreId>> {
        self.any().status().await.and_then(|status| self.note_stores(&status)).map_err(Error::port)?;
        Ok(self.stores.borrow().keys().copied().collect())
    }

    /// Without placement no restore begins, and a backup is needed most. So the stores' memory stands in.
    async fn restores(&self) -> backup::Result<Restores> {
        let question = async |channel| BackupClient::new(channel).get_restores(GetRestores {}).await;
        match Box::pin(self.any().call(RESTORES_TIMEOUT, "ask for open restores", question)).await {
            Err(failure) if failure.may_pass() => self.remembered_restores().await,
            answer => answer.map_err(Error::port)?.try_into().map_err(Error::port),
        }
    }

    /// A backup is needed most when placement is lost, so the command goes on without an answer.
    async fn flawed_regions(&self, range: &KeyRange) -> backup::Result<Vec<RegionRoute>> {
        let key_mode = self.settings.key_mode;
        let [start_key, end_key] =
            [&range.start_key, &range.end_key].map(|key| key_mode.named_bound(key.clone()));
        // Placement may have returned since the command began.
        let newer = if self.status.is_from_memory { Box::pin(self.any().status()).await.ok() } else { None };
        let status = newer.as_ref().unwrap_or(&self.status);
        let filter =
            ListRegionsRequest { has_only_own: status.has_only_own_regions, ..ListRegionsRequest::default() };
        let listed =
            match Box::pin(self.any().filtered_regions(KeyRange { start_key, end_key }, filter)).await {
                Err(failure) if failure.may_pass() => None,
                listed => Some(listed.map_err(Error::port)?),
            };
        let is_lacking = listed.is_none() || status.is_from_memory;
        let has_warned = self.lacks_placement.replace(is_lacking);
        if is_lacking && !has_warned {
            print_error(
                "WARNING: placement does not answer, so a region whose replicas differ may go unnoticed.",
            );
        }
        let stored = |view| {
            let mut route = RegionRoute::try_from(view).map_err(Error::port)?;
            route.region.range = key_mode.stored_range(route.region.range);
            Ok(route)
        };
        let views = listed.into_iter().flatten().map(|it| it.view);
        views.filter(|view| view.is_disputed || !view.damaged_peers.is_empty()).map(stored).collect()
    }

    fn lacks_placement(&self) -> bool {
        self.lacks_placement.get()
    }

    async fn origin(&self) -> Option<Origin> {
        if let Some(row) = Box::pin(self.fresh_settings()).await {
            return Some(origin_of(&row));
        }
        Box::pin(self.remembered_settings(MEMORY_TIMEOUT))
            .await
            .iter()
            .for_each(|row| self.note_settings(row));
        Some(self.known_origin())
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

    async fn timestamp(&self) -> backup::Result<Timestamp> {
        let loader = self.loader().await?;
        Box::pin(patiently("get a timestamp", async || loader.timestamp().await)).await.map_err(Error::port)
    }

    async fn step(&self, store_id: StoreId, step: CutStep, cut_id: u64) -> backup::Result<CutReport> {
        let request = CutRequest {
            cluster_id: self.settings.cluster_id.0,
            store_id: store_id.0,
            pin_id: cut_id,
            hold_millis: 0,
        };
        let question = async |mut store: BackupClient<Channel>| match step {
            CutStep::Look => store.look(request).await,
            CutStep::Hold(time) => {
                store
                    .hold(CutRequest {
                        hold_millis: time.as_millis().try_into().unwrap_or(u64::MAX),
                        ..request
                    })
                    .await
            }
            CutStep::Snapshot => store.pin(request).await,
            CutStep::Confirm => store.confirm(request).await,
            CutStep::Release => store.release(request).await,
            CutStep::Discard => store.unpin(request).await,
        };
        Box::pin(self.call(store_id, question)).await
    }

    async fn read(&self, store_id: StoreId, read: BackupRead) -> backup::Result<Page> {
        let request = admin::PinRead::from(read);
        Box::pin(self.call(store_id, async |mut store| store.read_pin(request.clone()).await)).await
    }

    fn now(&self) -> types::Instant {
        types::Instant::ZERO + self.began.elapsed()
    }

    fn sleep(&self, time: Duration) -> impl Future<Output = ()> {
        sleep(time)
    }

    async fn silence(&self, store_id: StoreId, time: Duration) {
        let meter = self.stores.borrow().get(&store_id).and_then(Context::meter);
        meter.unwrap_or_default().silence(time).await;
    }

    fn draw_id(&self) -> u64 {
        RandomState::new().hash_one(std::process::id())
    }
}

impl Target for Cluster {
    async fn draw_owner(&self) -> backup::Result<u64> {
        Ok(self.timestamp().await?.0)
    }

    async fn record(&self, seen: &Restores, open: Option<OpenRestore>) -> backup::Result<Restores> {
        let change = ChangeSettings {
            begun_restore: open.clone().map(Into::into),
            ended_restore: seen.open.clone().filter(|_| open.is_none()).map(Into::into),
            seen_restore_revision: Some(seen.revision),
            ..ChangeSettings::default()
        };
        let action = if open.is_some() { "become the owner of the restore" } else { "end the restore" };
        Box::pin(self.change(action, change)).await.map_err(Error::port)?;
        Ok(Restores { open, revision: seen.revision + 1 })
    }

    fn closes_ranges(&self) -> bool {
        self.version.get().has(Feature::ClosedRanges)
    }

    async fn fence(
        &self,
        store_id: StoreId,
        range: &KeyRange,
        least_owner: u64,
        closed: Option<&KeyRange>,
    ) -> backup::Result<Vec<KeyRange>> {
        let request = FenceRequest {
            cluster_id: self.settings.cluster_id.0,
            range: Some(range.clone().into()),
            least_owner,
            closed: closed.cloned().map(Into::into),
        };
        let report: admin::FenceReport =
            Box::pin(self.call(store_id, async |mut store| store.fence(request.clone()).await)).await?;
        Ok(report.ranges.into_iter().map(Into::into).collect())
    }

    async fn split(&self, keys: Vec<Bytes>) -> backup::Result<()> {
        self.split_at(&keys).await.map(drop).map_err(Error::port)
    }

    async fn put(&self, restore: &OpenRestore, pairs: Vec<Pair>) -> backup::Result<()> {
        let (loader, part) = (self.writer(restore).await?, self.txn_part(&KeyRange::ALL));
        let (versions, raw): (Vec<_>, _) = pairs
            .into_iter()
            .partition(|pair| part.as_ref().is_some_and(|part| part.contains_key(&pair.key)));
        let mut put = loader.put(raw);
        write("write the keys", async || put.run().await).await?;
        write("write the keys", async || loader.put_versions(versions.clone()).await).await
    }

    async fn remove(&self, restore: &OpenRestore, keys: Vec<Bytes>) -> backup::Result<()> {
        let (loader, part) = (self.writer(restore).await?, self.txn_part(&KeyRange::ALL));
        let (versions, raw): (Vec<_>, _) =
            keys.into_iter().partition(|key| part.as_ref().is_some_and(|part| part.contains_key(key)));
        let mut remove = loader.remove(raw);
        write("delete the keys", async || remove.run().await).await?;
        write("delete the keys", async || loader.remove_versions(versions.clone()).await).await
    }

    async fn delete(&self, restore: &OpenRestore, range: KeyRange) -> backup::Result<()> {
        let loader = self.writer(restore).await?;
        if let Some(part) = self.txn_part(&range) {
            if self.closes_ranges() {
                Box::pin(self.locks_ended.get_or_try_init(|| self.end_locks(&restore.range))).await?;
            } else if range == restore.range {
                // Below cluster version 5 the deletion ends older snapshots in whole regions, so other keys must not share them.
                let all = self.txn_part(&KeyRange::ALL).unwrap_or_default();
                let mut bounds = vec![part.start_key.clone(), part.end_key.clone()];
                bounds.retain(|key| *key != all.start_key && *key != all.end_key);
                // A region with a corrupt replica may refuse to split, and needs the restore most.
                if !bounds.is_empty() && !Box::pin(self.split_at(&bounds)).await.unwrap_or(false) {
                    print_error(
                        "WARNING: a region at a bound of the range did not split. Older transactions on its other keys fail too.",
                    );
                }
            }
            write("delete the keys", async || loader.destroy(part.clone()).await).await?;
        }
        if self.settings.key_mode != KeyMode::Txn {
            let mut delete = loader.delete(range);
            write("delete the keys", async || delete.run().await).await?;
        }
        Ok(())
    }
}

fn origin_of(row: &SettingsRow) -> Origin {
    let settings = ClusterSettings::try_from(row.clone()).unwrap_or_default();
    let quotas = settings.quotas.iter().map(crate::role::quota_setting);
    Origin {
        cluster_id: row.cluster_id.to_string(),
        keys: keys_of(row),
        keyspaces: super::keyspaces::names(&settings),
        settings: setting::values(row).into_iter().chain(quotas).collect(),
        roles: super::roles::in_words(&settings.grants),
        undated: (settings.revision, settings.undated),
    }
}

async fn write<T>(action: &str, attempt: impl AsyncFnMut() -> client::Result<T>) -> backup::Result<()> {
    let written = Box::pin(patiently(action, attempt)).await.map(drop);
    written.map_err(|failure| {
        Error::port(failure.hint("look at `sheaf status`, and repeat the command to continue"))
    })
}
