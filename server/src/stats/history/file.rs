//! The history in the data directory, so that a restart does not empty the charts. No data depends on it: it is written without
//! an fsync, and a store that cannot read it begins a new one.

use std::{fs, sync::Arc, time::Duration};

use parking_lot::Mutex;
use prost::Message;
use proto::admin::HistoryResponse;
use tokio::{task::spawn_blocking, time::sleep};

use super::{History, STEPS_MILLIS};
use crate::data_dir::DataDir;

/// A store that is killed loses at most this much of its history.
const SAVE_INTERVAL: Duration = Duration::from_mins(5);

pub(crate) fn load(history: &Mutex<History>, data_dir: &DataDir) {
    if let Some(saved) = fs::read(data_dir.history()).ok().and_then(|bytes| decode(&bytes)) {
        *history.lock() = saved;
    }
}

/// Saves the history for as long as the store runs.
pub(crate) async fn keep(history: Arc<Mutex<History>>, data_dir: Arc<DataDir>) {
    loop {
        sleep(SAVE_INTERVAL).await;
        save(&history, &data_dir).await;
    }
}

pub(crate) async fn save(history: &Mutex<History>, data_dir: &DataDir) {
    let (bytes, path) = (encode(&history.lock()), data_dir.history());
    let draft = path.with_extension("draft");
    let saved = spawn_blocking(move || {
        let saved = fs::write(&draft, bytes).and_then(|()| fs::rename(&draft, path));
        // On a full disk a part of the draft would take room from the reserve.
        saved.inspect_err(|_| drop(fs::remove_file(&draft)))
    });
    if let Ok(Err(error)) = saved.await {
        tracing::debug!(%error, "the history is not saved");
    }
}

fn encode(history: &History) -> Vec<u8> {
    let mut bytes = HistoryResponse { stores: history.0.to_vec(), ..Default::default() }.encode_to_vec();
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Option<History> {
    let (body, _) =
        bytes.split_last_chunk().filter(|(body, sum)| crc32c::crc32c(body).to_le_bytes() == **sum)?;
    let history = History(HistoryResponse::decode(body).ok()?.stores.try_into().ok()?);
    history.0.iter().map(|tier| tier.step_millis).eq(STEPS_MILLIS).then_some(history)
}

#[cfg(test)]
mod tests {
    use super::{super::tests::period, *};

    #[test]
    fn only_a_whole_file_is_read() {
        let mut history = History::default();
        history.add(&period(5_000, 7));
        let mut bytes = encode(&history);
        assert_eq!(decode(&bytes).map(|read| read.0), Some(history.0));
        assert!([0, 4, bytes.len() - 1].iter().all(|len| decode(&bytes[..*len]).is_none()));
        bytes[100] ^= 1;
        assert!(decode(&bytes).is_none());
    }
}
