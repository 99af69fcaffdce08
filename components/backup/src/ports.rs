//! The ports: the storage of a repository, and the cluster that is read or written.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;
use types::{
    BackupRead, CutReport, CutStep, Instant, KeyRange, OpenRestore, Page, Pair, RegionRoute, Restores,
    StoreId,
    feed::{Change, Position},
    txn::Timestamp,
};

use crate::{CreateOptions, FollowEvent, Origin, Result};

/// A directory or a bucket. A put is atomic, and durable when it returns.
pub trait Objects {
    fn put(&self, name: &str, bytes: Bytes) -> impl Future<Output = Result<()>>;

    /// Returns `None` if there is no such object, and [`crate::Error::Refused`] if the storage keeps this one back.
    fn get(&self, name: &str) -> impl Future<Output = Result<Option<Bytes>>>;

    /// Returns the whole names of the objects below a folder, with their sizes.
    fn list(&self, folder: &str) -> impl Future<Output = Result<BTreeMap<String, u64>>>;

    /// Returns the last parts of the names of the folders in a folder, without a look into them.
    fn folders(&self, folder: &str) -> impl Future<Output = Result<BTreeSet<String>>> {
        async move {
            let part_of = |name: &String| {
                Some(name.strip_prefix(folder)?.strip_prefix('/')?.split_once('/')?.0.to_owned())
            };
            Ok(self.list(folder).await?.keys().filter_map(part_of).collect())
        }
    }

    /// Succeeds also if there is no such object. The deletion of anything but a chunk is durable when it returns.
    fn delete(&self, name: &str) -> impl Future<Output = Result<()>>;
}

/// The stores of a cluster, and the time. A call may never return.
pub trait Stores {
    /// Returns the stores that are not removed.
    fn find(&self) -> impl Future<Output = Result<Vec<StoreId>>>;

    /// Returns placement's record, with every change that it has acknowledged.
    fn restores(&self) -> impl Future<Output = Result<Restores>>;

    /// Returns the regions of a range that are disputed or have a corrupt replica, as far as placement knows.
    fn flawed_regions(&self, range: &KeyRange) -> impl Future<Output = Result<Vec<RegionRoute>>>;

    /// Returns whether the last answer of [`Stores::flawed_regions`] had to do without placement, and so may lack a dispute.
    fn lacks_placement(&self) -> bool {
        false
    }

    /// Describes the cluster by one read of its settings, which has every change acknowledged before the call. If placement does
    /// not answer, the newest known settings stand in. `None`: the port knows no settings.
    fn origin(&self) -> impl Future<Output = Option<Origin>> {
        std::future::ready(None)
    }

    /// Returns the keys of transactions in a range, if there can be some, with a new timestamp. No transaction that commits up to
    /// that timestamp has a lock there any more.
    fn settle(&self, range: &KeyRange) -> impl Future<Output = Result<Option<(KeyRange, Timestamp)>>>;

    /// Returns a new timestamp of the cluster.
    fn timestamp(&self) -> impl Future<Output = Result<Timestamp>>;

    fn step(&self, store_id: StoreId, step: CutStep, cut_id: u64) -> impl Future<Output = Result<CutReport>>;

    fn read(&self, store_id: StoreId, read: BackupRead) -> impl Future<Output = Result<Page>>;

    fn now(&self) -> Instant;

    fn sleep(&self, time: Duration) -> impl Future<Output = ()>;

    /// Waits until no data has come from a store for this time. The default suits a port whose answers arrive at once.
    fn silence(&self, _store_id: StoreId, time: Duration) -> impl Future<Output = ()> {
        self.sleep(time)
    }

    /// Returns a number that no other command has, for a cut or a claim.
    fn draw_id(&self) -> u64;
}

/// The feed of all keys that a continuous backup saves.
pub trait Source {
    fn feed_id(&self) -> u64;

    /// Returns the changes after a position with keys in stored form, and the position after them; `None` if some are gone.
    /// Without a position it returns one from now. It waits while the cluster is unavailable, and may be dropped.
    fn next(&self, after: Option<Position>) -> impl Future<Output = Result<Option<(Vec<Change>, Position)>>>;

    /// Returns the choices for a backup that begins now.
    fn options(&self) -> CreateOptions;

    fn on_event(&self, event: FollowEvent);
}

/// The cluster that a restore writes. Keys are in their stored form, and each write happens once.
pub trait Target {
    /// Returns an owner above all earlier ones.
    fn draw_owner(&self) -> impl Future<Output = Result<u64>>;

    /// Replaces the open restore, unless the record has changed since it was `seen`. Returns the new record.
    fn record(&self, seen: &Restores, open: Option<OpenRestore>) -> impl Future<Output = Result<Restores>>;

    /// Returns whether fences can close a range to clients, and the record has a stage.
    fn closes_ranges(&self) -> bool;

    /// Lets the regions of a range that one store leads refuse the writes of lower owners, and clients in `closed`. Returns the
    /// keys of those that do.
    fn fence(
        &self,
        store_id: StoreId,
        range: &KeyRange,
        least_owner: u64,
        closed: Option<&KeyRange>,
    ) -> impl Future<Output = Result<Vec<KeyRange>>>;

    /// Lets regions begin at these keys, and spreads them over the stores.
    fn split(&self, keys: Vec<Bytes>) -> impl Future<Output = Result<()>>;

    fn put(&self, restore: &OpenRestore, pairs: Vec<Pair>) -> impl Future<Output = Result<()>>;

    fn remove(&self, restore: &OpenRestore, keys: Vec<Bytes>) -> impl Future<Output = Result<()>>;

    fn delete(&self, restore: &OpenRestore, range: KeyRange) -> impl Future<Output = Result<()>>;
}
