//! A watch: one stream from any store, which begins again at its cursor on the next store when it breaks.

use std::{sync::Arc, time::Duration};

use proto::changes::{WatchRequest, WatchResponse, changes_client::ChangesClient};
use tokio::time::{Instant, sleep};
use tonic::{Code, Request, Status, Streaming};
use types::{
    KeyRange,
    feed::{Changes, Cursor, WatchError},
    memcomparable::decode_range,
};

use super::{Driver, placement::innermost};
use crate::Client;

/// The pause before the next store is tried.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The time for which stores are tried before the caller learns of it. One store may take half of it to find that it is cut off.
const RETRY_TIME_MAX: Duration = Duration::from_secs(20);

/// The silence after which the store is probed. It answers every second.
const PING_INTERVAL: Duration = Duration::from_millis(1_500);

/// The changes of a key range. It has a connection of its own, so a slow consumer delays no other request.
pub struct Watch {
    driver: Arc<Driver>,
    request: WatchRequest,
    stream: Option<Streaming<WatchResponse>>,
    /// Chooses the store.
    turn: usize,
}

impl Client {
    /// Watches the keys of a range, which must lie in a feed (`sheaf feed create`). It resumes after `cursor`.
    ///
    /// Without a cursor, the first answer has no changes. A read that follows it sees every change that the watch does not deliver.
    ///
    /// ```no_run
    /// # async fn example(client: client::Client) -> Result<(), client::WatchError> {
    /// let mut watch = client.watch(client::KeyRange::with_prefix(b"user/"), None);
    /// loop {
    ///     let next = watch.next().await?;
    ///     println!("{:?}, and resume at {}", next.changes, next.cursor);
    /// }
    /// # }
    /// ```
    #[must_use]
    pub fn watch(&self, mut range: KeyRange, cursor: Option<Cursor>) -> Watch {
        if let Some(part) = self.driver.keyspace {
            range = part.stored_range(&range);
            decode_range(&mut range);
        }
        let cursor = cursor.map(|cursor| cursor.to_string()).unwrap_or_default();
        let request =
            WatchRequest { start_key: range.start_key, end_key: range.end_key, cursor, feed: String::new() };
        Watch { driver: Arc::clone(&self.driver), request, stream: None, turn: 0 }
    }
}

impl Watch {
    /// Names the feed of a watch without a cursor. By default it is the oldest one with all the keys.
    #[must_use]
    pub fn in_feed(mut self, name: &str) -> Watch {
        name.clone_into(&mut self.request.feed);
        self
    }

    /// Returns the next changes, or after about a second none, with a later cursor. Dropping the future loses nothing.
    ///
    /// # Errors
    ///
    /// After [`WatchError::Unavailable`] it may be called again. The other errors are final.
    pub async fn next(&mut self) -> Result<Changes, WatchError> {
        let (began, mut answered) = (Instant::now(), None);
        loop {
            let status = match Box::pin(self.receive()).await {
                Ok(next) => return Ok(self.accept(next)),
                Err(status) => status,
            };
            (self.stream, self.turn) = (None, self.turn + 1);
            let (code, text) = (status.code(), status.message().to_owned());
            if code == Code::OutOfRange {
                return Err(WatchError::FellBehind(text));
            } else if code == Code::NotFound {
                return Err(WatchError::NoFeed(text));
            } else if [
                Code::InvalidArgument,
                Code::PermissionDenied,
                Code::Unauthenticated,
                Code::Unimplemented,
            ]
            .contains(&code)
            {
                return Err(WatchError::Refused(text));
            } else if std::error::Error::source(&status).is_none() {
                // A store's own reason says more than that another one is down.
                answered = Some(text);
            }
            if began.elapsed() >= RETRY_TIME_MAX {
                return Err(WatchError::Unavailable(answered.unwrap_or_else(|| innermost(&status))));
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    async fn receive(&mut self) -> Result<Changes, Status> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            None => self.stream.insert(open(&self.driver, &mut self.turn, self.request.clone()).await?),
        };
        let response =
            stream.message().await?.ok_or_else(|| Status::unavailable("the store has ended the watch"))?;
        Changes::try_from(response).map_err(|error| Status::internal(error.to_string()))
    }

    fn accept(&mut self, mut next: Changes) -> Changes {
        self.request.cursor = next.cursor.to_string();
        if let Some(prefix) = self.driver.keyspace.map(|part| part.full_key(&[])) {
            // The end of the keyspace becomes an open bound.
            let user_key = |key: &bytes::Bytes| {
                key.slice(if key.starts_with(&prefix) { prefix.len() } else { key.len() }..)
            };
            next.changes.iter_mut().for_each(|change| change.edit.change_keys(user_key));
        }
        next
    }
}

/// Opens a stream at the next store of the majority. One that is cut off would take seconds to fail, and a whole zone of them may
/// come first. If there is no majority, any store says why.
async fn open(
    driver: &Driver,
    turn: &mut usize,
    request: WatchRequest,
) -> Result<Streaming<WatchResponse>, Status> {
    let endpoints = driver.placement.endpoints();
    if endpoints.len() > 1 {
        *turn = driver.placement.find_connected(&endpoints, *turn).await.unwrap_or(*turn);
    }
    let address = &endpoints[*turn % endpoints.len()];
    let limits = net::Limits { ping_interval: PING_INTERVAL, ..net::Limits::default() };
    let dialed = driver.options.credentials.dial(address, &limits).await;
    let (channel, _) = dialed.map_err(|error| Status::from_error(Box::new(error)))?;
    let mut request = Request::new(request);
    request.metadata_mut().insert(proto::CLUSTER_ID, driver.cluster_id().0.into());
    Ok(ChangesClient::new(channel).max_decoding_message_size(usize::MAX).watch(request).await?.into_inner())
}
