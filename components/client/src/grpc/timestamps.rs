//! Timestamps for transactions. One request is under way at a time, and the next one serves all callers that came meanwhile.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;
use types::txn::Timestamp;

use super::placement::Placement;

/// The most timestamps of one request. Placement gives no more.
const BATCH_MAX: usize = 8_192;

type Caller = oneshot::Sender<Result<Timestamp, String>>;

/// The callers of the next request; `None` while none is under way.
#[derive(Default)]
pub(super) struct Timestamps(Arc<Mutex<Option<Vec<Caller>>>>);

impl Timestamps {
    pub(super) async fn next(&self, placement: &Arc<Placement>) -> Result<Timestamp, String> {
        let (caller, answer) = oneshot::channel();
        {
            let mut waiting = self.0.lock();
            if waiting.is_none() {
                tokio::spawn(serve(Arc::clone(&self.0), Arc::clone(placement)));
            }
            waiting.get_or_insert_default().push(caller);
        }
        answer.await.unwrap_or_else(|_| Err("the client is closed".to_owned()))
    }
}

/// Asks placement until no caller waits.
async fn serve(waiting: Arc<Mutex<Option<Vec<Caller>>>>, placement: Arc<Placement>) {
    loop {
        let callers: Vec<_> = {
            let mut waiting = waiting.lock();
            waiting.take_if(|callers| callers.is_empty());
            let Some(callers) = waiting.as_mut() else { return };
            callers.drain(..callers.len().min(BATCH_MAX)).collect()
        };
        let batch = placement.timestamps(u32::try_from(callers.len()).unwrap_or(u32::MAX)).await;
        for (at, caller) in (0..).zip(callers) {
            drop(caller.send(batch.clone().map(|batch| Timestamp(batch.start + at))));
        }
    }
}
