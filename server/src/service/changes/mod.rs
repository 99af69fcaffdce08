//! The service `Changes`: this store runs the [watch](watch) of a caller. A round begins only when the caller has taken the last
//! answer, so a slow one holds no more than that.

pub(super) mod journal;

use std::{collections::BTreeMap, sync::Arc};

use futures::stream;
use parking_lot::Mutex;
use proto::changes::{WatchRequest, WatchResponse, changes_server};
use telemetry::names;
use tokio::time::timeout;
use tonic::{Request, Status};
use types::{
    ClusterSettings, KeyMode, KeyRange,
    feed::{self, Change, Cursor, Feed, WatchError},
    memcomparable::{decode_key, encode_range},
};
use watch::Watcher;

use self::journal::Journals;
use crate::{
    access::Caller,
    listener::{Encoded, Unbuffered},
    service::{
        limits::{CALLER_WATCHES_MAX, FEED_WAIT, WATCHES_MAX},
        status::Reply,
    },
    state::{Phase, State},
};

/// The number of each caller's watches.
type Counts = Arc<Mutex<BTreeMap<String, usize>>>;

pub(crate) struct Changes {
    journals: Arc<Journals>,
    counts: Counts,
}

/// A watch in progress.
struct Watch {
    journals: Arc<Journals>,
    watcher: Watcher,
    /// In stored form.
    keys: KeyRange,
    feed_id: u64,
    _slot: Slot,
}

/// A watch's place in the counts.
struct Slot(Counts, String);

impl Changes {
    pub(crate) fn new(state: Arc<State>) -> Changes {
        Changes { journals: Arc::new(Journals::new(state)), counts: Counts::default() }
    }

    /// Returns the oldest feed that has these keys, and this name unless it is empty.
    async fn find_feed(&self, name: &str, keys: &KeyRange) -> Result<u64, Status> {
        let fits = |feed: &&Feed| feed.range.contains_range(keys) && (name.is_empty() || feed.name == name);
        let find = |settings: &ClusterSettings| settings.feeds.list.iter().find(fits).map(|feed| feed.id);
        let mut settings = self.journals.state.access.settings.subscribe();
        drop(timeout(FEED_WAIT, settings.wait_for(|it| find(it).is_some())).await);
        if let Some(id) = find(&settings.borrow()) {
            return Ok(id);
        }
        // A store that is cut off from placement may lack the feed.
        watch::Stores::timestamp(&*self.journals).await.map_err(Status::unavailable)?;
        let named = if name.is_empty() {
            String::new()
        } else {
            format!(" named {:?}", &name[..name.floor_char_boundary(64)])
        };
        Err(Status::not_found(format!(
            "no feed{named} has all these keys: an operator creates one with `sheaf feed create`"
        )))
    }
}

#[tonic::async_trait]
impl changes_server::Changes for Changes {
    type WatchStream = stream::Empty<Result<WatchResponse, Status>>;

    async fn watch(&self, request: Request<WatchRequest>) -> Reply<Self::WatchStream> {
        let (caller, running) = (Caller::of(&request), self.journals.state.started()?);
        let WatchRequest { start_key, end_key, cursor, feed } = request.into_inner();
        let mut keys = KeyRange::new(start_key.to_vec(), end_key.to_vec());
        if keys.is_empty() {
            return Err(Status::invalid_argument("the start key is not before the end key"));
        }
        caller.check_range("Watch", &keys).map_err(Status::permission_denied)?;
        if running.key_mode != KeyMode::Raw {
            encode_range(&mut keys);
        }
        let slot = Slot::take(&self.counts, caller.quota_name())?;
        let cursor: Option<Cursor> =
            (!cursor.is_empty()).then(|| cursor.parse()).transpose().map_err(status_of)?;
        let feed_id = match cursor {
            None => self.find_feed(&feed, &keys).await?,
            Some(it) if it == Cursor::new(running.ident.cluster_id, &keys, it.feed_id, it.position) => {
                it.feed_id
            }
            Some(_) => {
                return Err(Status::invalid_argument(
                    "the cursor belongs to other keys, or to another cluster",
                ));
            }
        };
        let watcher = Watcher::new(feed_id, keys.clone(), cursor.map(|it| it.position));
        let watch = Watch { journals: Arc::clone(&self.journals), watcher, keys, feed_id, _slot: slot };
        Ok(Unbuffered::response(Box::pin(stream::try_unfold(watch, |mut watch| async move {
            // In a task, so that a round ends and frees its page even if nobody polls the stream. A dropped set aborts it.
            let mut round = tokio::task::JoinSet::new();
            round.spawn(async move { Ok(Some((Encoded::of(&Box::pin(watch.next()).await?)?, watch))) });
            round.join_next().await.and_then(Result::ok).unwrap_or_else(|| Err(Phase::Closing.refusal()))
        }))))
    }
}

impl Watch {
    async fn next(&mut self) -> Result<WatchResponse, Status> {
        let (state, id) = (&self.journals.state, self.feed_id);
        let (running, mut settings) = (state.started()?, state.access.settings.subscribe());
        let is_dropped = |it: &ClusterSettings| {
            it.feeds.revision >= id
                && it.feeds.find(id).is_none_or(|feed| !feed.range.contains_range(&self.keys))
        };
        let dropped = async { drop(settings.wait_for(is_dropped).await) };
        let (changes, position) = tokio::select! {
            biased;
            () = dropped => return Err(Status::out_of_range("the feed of this watch was dropped, by an operator or by a recovery")),
            () = state.reached(Phase::Draining) => return Err(Phase::Draining.refusal()),
            next = self.watcher.next(&*self.journals) => next.map_err(status_of)?,
        };
        let changes = changes.into_iter().filter_map(|change| for_client(change, running.key_mode)).collect();
        Ok(feed::Changes { changes, cursor: Cursor::new(running.ident.cluster_id, &self.keys, id, position) }
            .into())
    }
}

impl Slot {
    fn take(counts: &Counts, caller: String) -> Result<Slot, Status> {
        let mut locked = counts.lock();
        if locked.values().sum::<usize>() >= WATCHES_MAX || locked.get(&caller) >= Some(&CALLER_WATCHES_MAX) {
            return Err(Status::unavailable(format!(
                "a store serves at most {WATCHES_MAX} watches, and {CALLER_WATCHES_MAX} of one caller: use another store, or wider ranges"
            )));
        }
        *locked.entry(caller.clone()).or_default() += 1;
        metrics::gauge!(names::WATCHES).increment(1);
        Ok(Slot(Arc::clone(counts), caller))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        metrics::gauge!(names::WATCHES).decrement(1);
        let mut counts = self.0.lock();
        counts.get_mut(&self.1).into_iter().for_each(|count| *count -= 1);
        counts.retain(|_, count| *count > 0);
    }
}

/// Returns a change with keys as clients send them. A deleted range may reach into keys of the other kind, and has spared those.
fn for_client(mut change: Change, key_mode: KeyMode) -> Option<Change> {
    let Some(txn_keys) = key_mode.txn_range() else { return (!change.is_txn).then_some(change) };
    let of_kind =
        if change.is_txn { txn_keys } else { KeyRange { end_key: txn_keys.start_key, ..KeyRange::ALL } };
    change.edit = change.edit.within(&of_kind).filter(|_| change.is_txn || key_mode == KeyMode::Keyspaces)?;
    change.edit.change_keys(|key| decode_key(key).unwrap_or_else(|| key.clone()));
    Some(change)
}

fn status_of(error: WatchError) -> Status {
    match error {
        WatchError::FellBehind(text) => Status::out_of_range(text),
        WatchError::NoFeed(text) => Status::not_found(text),
        WatchError::Refused(text) => Status::invalid_argument(text),
        WatchError::Unavailable(text) => Status::unavailable(text),
    }
}
