//! The rows of the log engine in which a store keeps what it needs before placement answers.

use bytes::Bytes;
use engine::{LogBatch, LogEngine};
use proto::{Message, placement as wire};
use types::{ClusterSettings, KeyMode, StoreId, StoreRecord};

/// The prefix of the rows that hold the address book: one row for each store, by id.
const STORE_PREFIX: &[u8] = b"store:";

/// The row with the form of clients' keys, which `init` chose.
const KEY_MODE_ROW: &[u8] = b"key-mode";

/// The row with the settings of the cluster, which hold the table of roles.
const SETTINGS_ROW: &[u8] = b"settings";

/// The row with the nonce under which this store asks for an id.
const NONCE_ROW: &[u8] = b"registration-nonce";

/// The content of the log engine's local rows.
pub(crate) struct LocalRows {
    pub(crate) records: Vec<StoreRecord>,
    pub(crate) key_mode: Option<KeyMode>,
    pub(crate) settings: ClusterSettings,
    pub(crate) registration_nonce: Option<u64>,
}

impl LocalRows {
    /// Reads the rows. One that cannot be read counts as absent: this store learns its content again.
    pub(crate) fn read(log: &dyn LogEngine) -> engine::Result<LocalRows> {
        let mut rows = LocalRows {
            records: Vec::new(),
            key_mode: None,
            settings: ClusterSettings::default(),
            registration_nonce: None,
        };
        for (key, value) in log.local_rows()? {
            if key.starts_with(STORE_PREFIX) {
                match wire::StoreRow::decode(value).map_err(Into::into).and_then(StoreRecord::try_from) {
                    Ok(record) => rows.records.push(record),
                    Err(error) => {
                        tracing::warn!(%error, "a row of the address book cannot be read; placement sends the book again")
                    }
                }
            } else if key == KEY_MODE_ROW {
                rows.key_mode = KeyMode::named(&value);
            } else if key == SETTINGS_ROW {
                rows.settings = wire::SettingsRow::decode(value)
                    .ok()
                    .and_then(|row| row.try_into().ok())
                    .unwrap_or_default();
            } else if key == NONCE_ROW {
                rows.registration_nonce = value.as_ref().try_into().ok().map(u64::from_be_bytes);
            }
        }
        Ok(rows)
    }

    /// Writes the address book without a sync: after a crash this store learns it again.
    pub(crate) fn write_book(log: &dyn LogEngine, records: Vec<StoreRecord>) -> engine::Result<()> {
        let kept: Vec<Bytes> = records.iter().map(|record| row_key(record.id)).collect();
        let mut local_rows: Vec<(Bytes, Option<Bytes>)> = Vec::new();
        for (key, _) in log.local_rows()? {
            if key.starts_with(STORE_PREFIX) && !kept.contains(&key) {
                local_rows.push((key, None));
            }
        }
        for (key, record) in kept.into_iter().zip(records) {
            local_rows.push((key, Some(wire::StoreRow::from(record).encode_to_vec().into())));
        }
        log.write(&LogBatch { local_rows, ..LogBatch::default() }, false)
    }

    /// Writes the form of clients' keys, durably.
    pub(crate) fn write_key_mode(log: &dyn LogEngine, key_mode: KeyMode) -> engine::Result<()> {
        write_row(log, KEY_MODE_ROW, Bytes::from_static(key_mode.name().as_bytes()))
    }

    /// Writes the settings of the cluster, durably.
    pub(crate) fn write_settings(log: &dyn LogEngine, settings: ClusterSettings) -> engine::Result<()> {
        write_row(log, SETTINGS_ROW, wire::SettingsRow::from(settings).encode_to_vec().into())
    }

    /// Writes the nonce, durably.
    pub(crate) fn write_nonce(log: &dyn LogEngine, nonce: u64) -> engine::Result<()> {
        write_row(log, NONCE_ROW, Bytes::copy_from_slice(&nonce.to_be_bytes()))
    }
}

fn write_row(log: &dyn LogEngine, key: &'static [u8], value: Bytes) -> engine::Result<()> {
    let local_rows = vec![(Bytes::from_static(key), Some(value))];
    log.write(&LogBatch { local_rows, ..LogBatch::default() }, true)
}

fn row_key(id: StoreId) -> Bytes {
    [STORE_PREFIX, &id.0.to_be_bytes()].concat().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_modes_have_names() {
        for mode in [KeyMode::Raw, KeyMode::Txn, KeyMode::Keyspaces] {
            assert_eq!(KeyMode::named(mode.name().as_bytes()), Some(mode));
        }
        assert_eq!(KeyMode::named(b"nonsense"), None);
    }
}
