//! Stores and settings of a cluster, as rows and messages hold them.

use std::time::Duration;

use types::{
    AccessRole, ClusterId, ClusterSettings, Incarnation, KeyMode, Rights, StoreId, StoreLoad, StorePicture,
    StoreRecord, StoreState, WallTime,
};

use super::{Error, Result, non_zero, required};
use crate::placement as wire;

/// The time after which a silent store is replaced, in settings that name none.
const REPLACE_AFTER_DEFAULT: Duration = Duration::from_secs(30 * 60);
/// The life of sessions in clusters whose settings are older than the setting.
const SESSION_LIFE_DEFAULT: Duration = Duration::from_secs(10 * 60);

impl From<KeyMode> for wire::KeysMode {
    fn from(key_mode: KeyMode) -> wire::KeysMode {
        match key_mode {
            KeyMode::Raw => wire::KeysMode::Raw,
            KeyMode::Txn => wire::KeysMode::Txn,
            KeyMode::Keyspaces => wire::KeysMode::Keyspaces,
        }
    }
}

/// Returns the key mode of a number on the wire.
pub fn key_mode_of(number: i32) -> Result<KeyMode> {
    match wire::KeysMode::try_from(number) {
        Ok(wire::KeysMode::Raw) => Ok(KeyMode::Raw),
        Ok(wire::KeysMode::Txn) => Ok(KeyMode::Txn),
        Ok(wire::KeysMode::Keyspaces) => Ok(KeyMode::Keyspaces),
        Ok(wire::KeysMode::Unspecified) | Err(_) => {
            Err(Error::UnknownNumber { message: "SettingsRow", field: "keys", number: number.into() })
        }
    }
}

impl From<StoreState> for wire::StoreState {
    fn from(state: StoreState) -> wire::StoreState {
        match state {
            StoreState::Up => wire::StoreState::Up,
            StoreState::Draining => wire::StoreState::Draining,
            StoreState::Removed => wire::StoreState::Removed,
        }
    }
}

/// Returns the state of a number on the wire. A store that registers names none.
pub fn store_state_of(number: i32) -> Result<StoreState> {
    match wire::StoreState::try_from(number) {
        Ok(wire::StoreState::Up | wire::StoreState::Unspecified) => Ok(StoreState::Up),
        Ok(wire::StoreState::Draining) => Ok(StoreState::Draining),
        Ok(wire::StoreState::Removed) => Ok(StoreState::Removed),
        Err(_) => Err(Error::UnknownNumber { message: "StoreRow", field: "state", number: number.into() }),
    }
}

impl From<StoreRecord> for wire::StoreRow {
    fn from(record: StoreRecord) -> wire::StoreRow {
        wire::StoreRow {
            id: record.id.0,
            address: record.address,
            status_address: record.status_address,
            labels: record.labels.into_iter().map(|(key, value)| wire::StoreLabel { key, value }).collect(),
            binary_version: record.version,
            incarnation: record.incarnation.0,
            state: wire::StoreState::from(record.state).into(),
            started_at_millis: record.started.0,
            registration_nonce: record.registration_nonce,
            replaces_store_id: record.replaces.0,
            certificate_name: record.certificate_name,
            ..wire::StoreRow::default()
        }
    }
}

impl TryFrom<wire::StoreRow> for StoreRecord {
    type Error = Error;

    fn try_from(row: wire::StoreRow) -> Result<StoreRecord> {
        Ok(StoreRecord {
            state: store_state_of(row.state)?,
            id: StoreId(row.id),
            address: row.address,
            status_address: row.status_address,
            version: row.binary_version,
            labels: row.labels.into_iter().map(|label| (label.key, label.value)).collect(),
            incarnation: Incarnation(row.incarnation),
            started: WallTime(row.started_at_millis),
            registration_nonce: row.registration_nonce,
            replaces: StoreId(row.replaces_store_id),
            certificate_name: row.certificate_name,
        })
    }
}

impl From<(String, Rights)> for wire::Grant {
    fn from((name, rights): (String, Rights)) -> wire::Grant {
        wire::Grant {
            name,
            role: rights.role.map_or("", AccessRole::name).to_owned(),
            prefixes: rights.prefixes,
        }
    }
}

impl From<wire::Grant> for (String, Rights) {
    fn from(grant: wire::Grant) -> (String, Rights) {
        (grant.name, Rights { role: AccessRole::named(&grant.role), prefixes: grant.prefixes })
    }
}

impl From<ClusterSettings> for wire::SettingsRow {
    fn from(settings: ClusterSettings) -> wire::SettingsRow {
        wire::SettingsRow {
            cluster_id: settings.cluster_id.0,
            keys: wire::KeysMode::from(settings.key_mode).into(),
            cluster_version: settings.cluster_version,
            created_at_millis: settings.created.0,
            voter_count: settings.voter_count,
            is_balance_stopped: !settings.is_balancing,
            replace_after_millis: u64::try_from(settings.replace_after.as_millis()).unwrap_or(u64::MAX),
            session_life_millis: u64::try_from(settings.session_life.as_millis()).unwrap_or(u64::MAX),
            leader_zones: settings.leader_zones,
            grants: settings.grants.into_iter().map(Into::into).collect(),
            revision: settings.revision,
            changed: settings
                .changed
                .into_iter()
                .map(|(setting, (author, at))| wire::SettingChange { setting, author, at_millis: at.0 })
                .collect(),
            merge_after_millis: u64::try_from(settings.merge_after.as_millis()).unwrap_or(u64::MAX),
            ..wire::SettingsRow::default()
        }
    }
}

impl TryFrom<wire::SettingsRow> for ClusterSettings {
    type Error = Error;

    fn try_from(row: wire::SettingsRow) -> Result<ClusterSettings> {
        Ok(ClusterSettings {
            cluster_id: ClusterId(non_zero(row.cluster_id, "SettingsRow", "cluster_id")?),
            key_mode: key_mode_of(row.keys)?,
            cluster_version: row.cluster_version,
            created: WallTime(row.created_at_millis),
            voter_count: row.voter_count,
            is_balancing: !row.is_balance_stopped,
            leader_zones: row.leader_zones,
            grants: row.grants.into_iter().map(Into::into).collect(),
            revision: row.revision,
            changed: row
                .changed
                .into_iter()
                .map(|last| (last.setting, (last.author, WallTime(last.at_millis))))
                .collect(),
            merge_after: Duration::from_millis(row.merge_after_millis),
            replace_after: match row.replace_after_millis {
                0 => REPLACE_AFTER_DEFAULT,
                millis => Duration::from_millis(millis),
            },
            session_life: match row.session_life_millis {
                0 => SESSION_LIFE_DEFAULT,
                millis => Duration::from_millis(millis),
            },
        })
    }
}

impl From<StorePicture> for wire::StoreView {
    fn from(picture: StorePicture) -> wire::StoreView {
        wire::StoreView {
            store: Some(picture.record.into()),
            stats: picture.load.map(Into::into),
            last_report_at_millis: picture.last_heard.0,
            is_alive: picture.is_live,
            obstacle: picture.obstacle,
        }
    }
}

impl TryFrom<wire::StoreView> for StorePicture {
    type Error = Error;

    fn try_from(view: wire::StoreView) -> Result<StorePicture> {
        let row = required(view.store, "StoreView", "store")?;
        non_zero(row.id, "StoreRow", "id")?;
        Ok(StorePicture {
            record: row.try_into()?,
            load: view.stats.map(Into::into),
            last_heard: WallTime(view.last_report_at_millis),
            is_live: view.is_alive,
            obstacle: view.obstacle,
        })
    }
}

impl From<StoreLoad> for wire::StoreStats {
    fn from(load: StoreLoad) -> wire::StoreStats {
        wire::StoreStats {
            capacity_bytes: load.capacity_bytes,
            available_bytes: load.available_bytes,
            peer_count: load.region_count,
            leader_count: load.leader_count,
            is_unfit: load.is_unfit,
            diverged_region_count: load.diverged_region_count,
            region_split_bytes: load.region_split_bytes,
            ..Default::default()
        }
    }
}

impl From<wire::StoreStats> for StoreLoad {
    fn from(stats: wire::StoreStats) -> StoreLoad {
        StoreLoad {
            capacity_bytes: stats.capacity_bytes,
            available_bytes: stats.available_bytes,
            region_count: stats.peer_count,
            leader_count: stats.leader_count,
            is_unfit: stats.is_unfit,
            diverged_region_count: stats.diverged_region_count,
            region_split_bytes: stats.region_split_bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stores_and_settings_round_trip() {
        for state in [StoreState::Up, StoreState::Draining, StoreState::Removed] {
            let record = StoreRecord {
                id: StoreId(7),
                address: "a:1".to_owned(),
                status_address: "a:2".to_owned(),
                version: "0.1".to_owned(),
                labels: vec![("zone".to_owned(), "a".to_owned())],
                incarnation: Incarnation(3),
                started: WallTime(4),
                state,
                registration_nonce: 5,
                replaces: StoreId(6),
                certificate_name: "n1".to_owned(),
            };
            assert_eq!(StoreRecord::try_from(wire::StoreRow::from(record.clone())), Ok(record));
        }
        for key_mode in [KeyMode::Raw, KeyMode::Txn, KeyMode::Keyspaces] {
            let settings = ClusterSettings {
                leader_zones: vec!["a".to_owned()],
                grants: [(
                    "app".to_owned(),
                    Rights { role: Some(AccessRole::Client), prefixes: vec!["a/".into()] },
                )]
                .into(),
                revision: 3,
                changed: [("balancing".to_owned(), ("ada".to_owned(), WallTime(9)))].into(),
                merge_after: Duration::from_secs(60),
                cluster_id: ClusterId(1),
                key_mode,
                cluster_version: 1,
                created: WallTime(2),
                voter_count: 3,
                is_balancing: true,
                replace_after: Duration::from_secs(60),
                session_life: Duration::from_secs(70),
            };
            assert_eq!(ClusterSettings::try_from(wire::SettingsRow::from(settings.clone())), Ok(settings));
        }
    }

    /// A later version's state must not be taken for one that this version acts on.
    #[test]
    fn an_unknown_state_is_an_error() {
        let row = wire::StoreRow { id: 1, state: 99, ..wire::StoreRow::default() };
        assert!(matches!(StoreRecord::try_from(row), Err(Error::UnknownNumber { field: "state", .. })));
        let row = wire::SettingsRow { cluster_id: 1, keys: 99, ..wire::SettingsRow::default() };
        assert!(matches!(ClusterSettings::try_from(row), Err(Error::UnknownNumber { field: "keys", .. })));
    }
}
