//! The service `Changes`: this store runs the [watch](watch) of a caller. A round begins only when the caller has taken the last
//! answer, so a slow one holds no more than that.

pub(super) mod journal;
mod quota;

use std::sync::Arc;

use futures::stream;
use placement::ChangeSettings;
use proto::changes::{WatchRequest, WatchResponse, changes_server};
use store::Account;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};
use tonic::{Request, Status};
use types::{
    ClusterSettings, KeyMode, KeyRange,
    feed::{self, Change, Cursor, Feed, WatchError},
    memcomparable::{decode_key, encode_range},
};
use watch::Watcher;

use self::{
    journal::Journals,
    quota::{Quota, Slot, Taken},
};
use crate::{
    access::Caller,
    listener::{Admitted, ConnectionMemory, Encoded, Unbuffered},
    service::{
        limits::{FEED_WAIT, WATCH_MEMORY_PAUSE, WATCH_SLOW_AFTER, WATCH_SLOW_FOR},
        status::Reply,
    },
    state::{Phase, Running, State},
};

pub(crate) struct Changes {
    journals: Arc<Journals>,
    quota: Quota,
}

/// A watch in progress.
struct Watch {
    journals: Arc<Journals>,
    watcher: Watcher,
    /// In stored form.
    keys: KeyRange,
    feed_id: u64,
    slot: Slot,
    memory: Arc<ConnectionMemory>,
    /// The time of the last response, and a channel that closes when it has left.
    unsent: Option<(Instant, oneshot::Receiver<()>)>,
    slow_until: Instant,
}

impl Changes {
    pub(crate) fn new(state: Arc<State>) -> Changes {
        Changes { journals: Arc::new(Journals::new(state)), quota: Quota::default() }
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
        let memory = request.extensions().get::<Arc<ConnectionMemory>>();
        let memory = Arc::clone(memory.expect("the listener adds it to every request"));
        let WatchRequest { start_key, end_key, cursor, feed } = request.into_inner();
        let mut keys = KeyRange::new(start_key.to_vec(), end_key.to_vec());
        if keys.is_empty() {
            return Err(Status::invalid_argument("the start key is not before the end key"));
        }
        caller.check_range("Watch", &keys).map_err(Status::permission_denied)?;
        if running.key_mode != KeyMode::Raw {
            encode_range(&mut keys);
        }
        let slot = self.quota.enter(&caller.quota_name(), running.store.ledger().limit_bytes())?;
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
        let (journals, slow_until) = (Arc::clone(&self.journals), Instant::now());
        let watch = Watch { journals, watcher, keys, feed_id, slot, memory, unsent: None, slow_until };
        let mut response =
            Unbuffered::response(Box::pin(stream::try_unfold(watch, |mut watch| async move {
                // In a task, so that a round ends and frees its page even if nobody polls the stream. A dropped set aborts it.
                let mut round = tokio::task::JoinSet::new();
                round.spawn(async move { Ok(Some((Box::pin(watch.next()).await?, watch))) });
                round.join_next().await.and_then(Result::ok).unwrap_or_else(|| Err(Phase::Closing.refusal()))
            })));
        response.extensions_mut().insert(Admitted::counted());
        Ok(response)
    }
}

impl Watch {
    async fn next(&mut self) -> Result<Encoded, Status> {
        let (state, keys, id) = (Arc::clone(&self.journals.state), self.keys.clone(), self.feed_id);
        let (running, mut settings) = (state.started()?, state.access.settings.subscribe());
        let is_ahead = settings.borrow().feeds.revision < id;
        let is_dropped = |it: &ClusterSettings| {
            it.feeds.revision >= id && it.feeds.find(id).is_none_or(|feed| !feed.range.contains_range(&keys))
        };
        let dropped = async { drop(settings.wait_for(is_dropped).await) };
        let mut of_standby = state.access.settings.subscribe();
        let standby = async { drop(of_standby.wait_for(|it| it.standby().is_some()).await) };
        tokio::select! {
            biased;
            () = standby => Err(Status::failed_precondition("this cluster is a standby, and serves no watch")),
            () = dropped => Err(Status::out_of_range("the feed of this watch was dropped, by an operator or by a recovery")),
            true = Box::pin(async { is_ahead && is_lost(running, id).await }) => {
                Err(Status::out_of_range("the feed of this watch was lost in a recovery"))
            }
            () = state.reached(Phase::Draining) => Err(Phase::Draining.refusal()),
            response = self.admitted_response(running) => response,
        }
    }

    /// Waits until the last response has left, and until there is memory for the next one.
    async fn admitted_response(&mut self, running: &Running) -> Result<Encoded, Status> {
        if let Some((since, has_left)) = self.unsent.take() {
            _ = has_left.await;
            if since.elapsed() > WATCH_SLOW_AFTER {
                self.slow_until = Instant::now() + WATCH_SLOW_FOR;
            }
        }
        let (is_slow, before, mut awaited) =
            (Instant::now() < self.slow_until, self.watcher.position(), None);
        loop {
            self.watcher.limit_pages(self.slot.page_bytes(is_slow));
            let response = self.response(running).await?;
            let bytes = response.size_bytes();
            drop(awaited);
            if let Some(taken) = self.admit(bytes, is_slow) {
                let (leaving, has_left) = oneshot::channel();
                self.unsent = Some((Instant::now(), has_left));
                return Ok(response.holding((taken, leaving)));
            }
            // The journals still have the changes, so a watch that waits keeps none.
            drop(response);
            self.watcher.rewind(before);
            awaited = loop {
                sleep(WATCH_MEMORY_PAUSE).await;
                if let Some(taken) = self.admit(bytes, is_slow) {
                    break Some(taken);
                }
            };
        }
    }

    async fn response(&mut self, running: &Running) -> Result<Encoded, Status> {
        let (changes, position) = self.watcher.next(&*self.journals).await.map_err(status_of)?;
        let changes = changes.into_iter().filter_map(|change| for_client(change, running.key_mode)).collect();
        let cursor = Cursor::new(running.ident.cluster_id, &self.keys, self.feed_id, position);
        Encoded::of(&WatchResponse::from(feed::Changes { changes, cursor }))
    }

    /// The listener reserves the bytes of a response when it leaves, so the connection only has to have room for them.
    fn admit(&self, bytes: usize, is_slow: bool) -> Option<Taken> {
        self.slot.admit(bytes, is_slow).filter(|_| self.memory.hold(Account::Answers).grow(bytes))
    }
}

/// Returns whether placement has never known a feed of which this store has not heard. A recovery has then lost its creation.
async fn is_lost(running: &Running, id: u64) -> bool {
    // The timestamp shows that the placement leader is not a deposed one. A report without a time changes nothing.
    let report = ChangeSettings::of_saved(Feed { id, ..Feed::default() });
    journal::timestamp(running).await.is_ok()
        && matches!(running.call(report).await, Err(placement::Error::Invalid(_)))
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
