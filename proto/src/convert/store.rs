//! Stores and settings of a cluster, as rows and messages hold them.

use std::time::Duration;

use types::{
    AccessRole, Balance, Balancing, ClusterId, ClusterSettings, ClusterVersion, Drain, KeyMode, Keyspace,
    Quota, Rights, StoreId, StoreLoad, StoreRecord, StoreState, StoreStatus, WallTime,
    txn::{SafePoints, ServicePoint, Timestamp},
};

use super::{Error, Field, Result, is_set, non_zero};
use crate::placement as wire;

/// The time after which a silent store is replaced, in settings that name none.
const REPLACE_AFTER_DEFAULT: Duration = Duration::from_secs(30 * 60);
/// The life of sessions in clusters whose settings are older than the setting.
const SESSION_LIFE_DEFAULT: Duration = Duration::from_secs(10 * 60);

messages! {
    StoreRecord => wire::StoreRow {
        id, address, status_address, labels, version as binary_version, incarnation, state,
        started as started_at_millis, registration_nonce, replaces as replaces_store_id, certificate_name, drain,
        commit, cluster_version_min, cluster_version_max, data_format,
    }
    Drain => wire::Drain { operation_id, author, began as began_at_millis, peer_count, kept_count }
    StoreStatus => wire::StoreView {
        record as store if has_id, load as stats, last_heard as last_report_at_millis, is_live as is_alive, obstacle,
        hot_spot, unreachable as unreachable_store_ids,
    }
}

messages! {
    Keyspace => wire::Keyspace { id, name }
    Quota => wire::Quota { name, requests_per_second, bytes_per_second }
}

message_fields! { ClusterSettings => wire::SettingsRow, StoreLoad => wire::StoreStats, (String, Rights) => wire::Grant }

fields! {
    StoreState => i32: |state| wire::StoreState::from(state).into(), store_state_of;
    (String, String) => wire::StoreLabel: |(key, value)| wire::StoreLabel { key, value }, |label| Ok((label.key, label.value));
    Vec<String> => wire::Zones: |names| wire::Zones { names }, |zones| Ok(zones.names);
    Balancing => wire::Balancing: |on| wire::Balancing { kinds: on.names(true).map(str::to_owned).collect() }, balancing_of;
}

fn balancing_of(on: wire::Balancing) -> Result<Balancing> {
    if on.kinds.iter().any(|name| Balance::named(name).is_none()) {
        let reason = "its kinds are copies, space, leaders, load, splits and speed";
        return Err(Error::Inconsistent { message: "Balancing", reason });
    }
    Ok(Balancing::of(|kind| on.kinds.iter().any(|name| name == kind.name())))
}

/// Returns whether a store has an id. Only a process that registers has none.
#[must_use]
pub fn has_id(record: &StoreRecord) -> bool {
    record.id != StoreId(0)
}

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
        let is_finalizing = settings.target_version > settings.cluster_version;
        wire::SettingsRow {
            cluster_id: settings.cluster_id.0,
            keys: wire::KeysMode::from(settings.key_mode).into(),
            cluster_version: settings.cluster_version.0,
            target_version: if is_finalizing { settings.target_version.0 } else { 0 },
            created_at_millis: settings.created.0,
            voter_count: settings.voter_count,
            is_trimming: settings.is_trimming,
            auto_region_bytes: settings.auto_region_bytes,
            is_balance_stopped: !settings.is_balancing,
            stopped_balancing: settings.balance_by.names(false).map(str::to_owned).collect(),
            scrub_every_millis: settings.scrub_every.into_wire(),
            replace_after_millis: settings.replace_after.into_wire(),
            session_life_millis: settings.session_life.into_wire(),
            leader_zones: settings.leader_zones,
            grants: settings.grants.into_iter().map(Into::into).collect(),
            quotas: settings.quotas.into_iter().map(Into::into).collect(),
            log_filter: settings.log_filter,
            revision: settings.revision,
            changed: settings
                .changed
                .into_iter()
                .map(|(setting, (author, at))| wire::SettingChange { setting, author, at_millis: at.0 })
                .collect(),
            merge_after_millis: settings.merge_after.into_wire(),
            backup_max_age_millis: settings.backup_max_age.into_wire(),
            last_backup: settings.last_backup.map(Into::into),
            restore_revision: settings.restore_revision,
            keyspaces: settings.keyspaces.into_iter().map(Into::into).collect(),
            restore: settings.restore.map(|open| (*open).into()),
            feeds: Some(*settings.feeds).filter(is_set).map(Into::into),
            change_life_millis: settings.change_life.into_wire(),
            undated: Vec::from_iter(
                settings
                    .undated
                    .spans()
                    .iter()
                    .map(|(from, to)| wire::TimeSpan { from_millis: from.0, to_millis: to.0 }),
            ),
            version_life_millis: settings.version_life.into_wire(),
            safe_points: Some(*settings.safe_points).filter(is_set).map(Into::into),
            ..wire::SettingsRow::default()
        }
    }
}

impl From<SafePoints> for wire::SafePoints {
    fn from(points: SafePoints) -> wire::SafePoints {
        let service = |(name, ServicePoint { ts, expires })| wire::ServicePoint {
            name,
            ts: ts.0,
            expires_at_millis: expires.0,
        };
        wire::SafePoints {
            txn: points.txn.0,
            gc: points.gc.0,
            services: points.services.into_iter().map(service).collect(),
        }
    }
}

impl From<wire::SafePoints> for SafePoints {
    fn from(points: wire::SafePoints) -> SafePoints {
        let service = |it: wire::ServicePoint| {
            (it.name, ServicePoint { ts: Timestamp(it.ts), expires: WallTime(it.expires_at_millis) })
        };
        SafePoints {
            txn: Timestamp(points.txn),
            gc: Timestamp(points.gc),
            services: points.services.into_iter().map(service).collect(),
        }
    }
}

crate::message_fields!(SafePoints => wire::SafePoints);

impl TryFrom<wire::SettingsRow> for ClusterSettings {
    type Error = Error;

    fn try_from(row: wire::SettingsRow) -> Result<ClusterSettings> {
        Ok(ClusterSettings {
            cluster_id: ClusterId(non_zero(row.cluster_id, "SettingsRow", "cluster_id")?),
            key_mode: key_mode_of(row.keys)?,
            cluster_version: ClusterVersion::of_field(row.cluster_version),
            target_version: ClusterVersion::of_field(row.target_version.max(row.cluster_version)),
            created: WallTime(row.created_at_millis),
            voter_count: row.voter_count,
            is_trimming: row.is_trimming,
            auto_region_bytes: row.auto_region_bytes,
            is_balancing: !row.is_balance_stopped,
            balance_by: Balancing::of(|kind| row.stopped_balancing.iter().all(|name| name != kind.name())),
            scrub_every: row.scrub_every_millis.map(Duration::from_millis),
            leader_zones: row.leader_zones,
            grants: row.grants.into_iter().map(Into::into).collect(),
            quotas: super::all(row.quotas)?,
            log_filter: row.log_filter,
            revision: row.revision,
            changed: row
                .changed
                .into_iter()
                .map(|last| (last.setting, (last.author, WallTime(last.at_millis))))
                .collect(),
            merge_after: Duration::from_millis(row.merge_after_millis),
            backup_max_age: Duration::from_millis(row.backup_max_age_millis),
            last_backup: row.last_backup.map(TryInto::try_into).transpose()?,
            restore_revision: row.restore_revision,
            keyspaces: super::all(row.keyspaces)?,
            restore: row.restore.map(TryInto::try_into).transpose()?.map(Box::new),
            feeds: Box::new(row.feeds.unwrap_or_default().try_into()?),
            change_life: Field::from_wire(row.change_life_millis, "SettingsRow", "change_life_millis")?,
            undated: row
                .undated
                .iter()
                .map(|it| (WallTime(it.from_millis), WallTime(it.to_millis)))
                .collect(),
            version_life: Field::from_wire(row.version_life_millis, "SettingsRow", "version_life_millis")?,
            safe_points: Box::new(row.safe_points.unwrap_or_default().into()),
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

impl From<StoreLoad> for wire::StoreStats {
    fn from(load: StoreLoad) -> wire::StoreStats {
        wire::StoreStats {
            capacity_bytes: load.capacity_bytes,
            available_bytes: load.available_bytes,
            reserve_bytes: load.reserve_bytes,
            working_bytes: load.working_bytes,
            peer_count: load.region_count,
            leader_count: load.leader_count,
            is_unfit: load.is_unfit,
            diverged_region_count: load.diverged_region_count,
            region_split_bytes: load.region_split_bytes,
            region_split_keys: load.region_split_keys,
            split_growth_bytes: load.split_growth.size_bytes,
            split_growth_keys: load.split_growth.key_count,
            snapshot_bytes: load.snapshot_bytes,
            ..Default::default()
        }
    }
}

impl From<wire::StoreStats> for StoreLoad {
    fn from(stats: wire::StoreStats) -> StoreLoad {
        StoreLoad {
            capacity_bytes: stats.capacity_bytes,
            available_bytes: stats.available_bytes,
            reserve_bytes: stats.reserve_bytes,
            working_bytes: stats.working_bytes,
            region_count: stats.peer_count,
            leader_count: stats.leader_count,
            is_unfit: stats.is_unfit,
            diverged_region_count: stats.diverged_region_count,
            region_split_bytes: stats.region_split_bytes,
            region_split_keys: stats.region_split_keys,
            split_growth: types::RegionSize {
                size_bytes: stats.split_growth_bytes,
                key_count: stats.split_growth_keys,
            },
            snapshot_bytes: stats.snapshot_bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use types::Incarnation;

    use super::*;

    fn open_restore() -> types::OpenRestore {
        types::OpenRestore {
            standby: Some(types::Standby {
                reached_at: types::WallTime(97),
                feed_id: 1,
                at: types::txn::Timestamp(2),
                upto: types::txn::Timestamp(3),
            }),
            owner: 7,
            stage: types::RestoreStage::Abandoned,
            backup_id: "b".to_owned(),
            origin: "7".to_owned(),
            range: types::KeyRange::new("c", "d"),
        }
    }

    #[test]
    fn stores_round_trip() {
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
                commit: "abc".to_owned(),
                cluster_version_min: ClusterVersion(2),
                cluster_version_max: ClusterVersion(4),
                data_format: ClusterVersion(3),
                drain: Some(Box::new(Drain {
                    operation_id: 8,
                    author: "ada".to_owned(),
                    began: WallTime(9),
                    peer_count: 11,
                    kept_count: 10,
                })),
            };
            assert_eq!(StoreRecord::try_from(wire::StoreRow::from(record.clone())), Ok(record));
        }
    }

    #[test]
    fn settings_round_trip() {
        for key_mode in [KeyMode::Raw, KeyMode::Txn, KeyMode::Keyspaces] {
            let settings = ClusterSettings {
                leader_zones: vec!["a".to_owned()],
                is_trimming: true,
                auto_region_bytes: 1 << 30,
                feeds: Box::new(types::feed::Feeds { revision: 9, list: vec![types::feed::Feed::default()] }),
                undated: [(WallTime(5), WallTime(9))].into_iter().collect(),
                change_life: Some(Duration::from_secs(60)),
                quotas: vec![Quota {
                    name: "shop".to_owned(),
                    requests_per_second: Some(5),
                    bytes_per_second: None,
                }],
                log_filter: "debug".to_owned(),
                balance_by: Balancing::of(|kind| kind != Balance::Load),
                scrub_every: Some(Duration::ZERO),
                grants: [(
                    "app".to_owned(),
                    Rights { role: Some(AccessRole::Client), prefixes: vec!["a/".into()] },
                )]
                .into(),
                revision: 3,
                changed: [("balancing".to_owned(), ("ada".to_owned(), WallTime(9)))].into(),
                merge_after: Duration::from_secs(60),
                backup_max_age: Duration::from_secs(80),
                last_backup: Some(types::LastBackup {
                    id: "a".to_owned(),
                    taken_at: WallTime(5),
                    corrupt_count: 2,
                }),
                restore_revision: 3,
                keyspaces: vec![Keyspace { id: 7, name: "shop".to_owned() }],
                restore: Some(Box::new(open_restore())),
                version_life: Some(Duration::from_secs(50)),
                safe_points: Box::new(types::txn::SafePoints {
                    txn: types::txn::Timestamp(8),
                    gc: types::txn::Timestamp(7),
                    services: [(
                        "copy".to_owned(),
                        types::txn::ServicePoint { ts: types::txn::Timestamp(9), expires: WallTime(6) },
                    )]
                    .into(),
                }),
                cluster_id: ClusterId(1),
                key_mode,
                cluster_version: ClusterVersion(4),
                target_version: ClusterVersion(5),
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
