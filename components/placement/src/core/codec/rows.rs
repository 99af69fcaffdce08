//! The values of placement's rows, and their parts that messages carry too.

use bytes::Bytes;
use proto::{Message, convert, placement as wire};
use types::{ClusterVersion, Epoch, Goal, Region, RegionId, StoreId, StoreRecord, WallTime};

use super::{Error, Field, Result, unknown};
use crate::core::{
    api::{OperationKind, OperationState, OperationStatus, operation::Operation, protocol::RegionGoal},
    state::rows::{Row, RowKey, Verified, decode_number, decode_stores, encode_number, encode_stores},
};

proto::messages! { Verified => wire::VerifiedRow { at as at_millis, is_disputed, disputed_at as disputed_at_millis, hashed_at as hashed_at_millis } }
proto::message_fields! { OperationStatus => wire::OperationRow, RegionGoal => wire::Goal }

impl Row {
    /// Returns the row's key and value in bytes.
    pub(crate) fn encode(&self) -> (Bytes, Option<Bytes>) {
        let (key, value) = match self {
            Row::Address(address, id) => (RowKey::Address(address.clone()), id.map(|id| encode_number(id.0))),
            Row::NextId(id) => (RowKey::NextId, Some(encode_number(*id))),
            Row::Learners(id, store_ids) => {
                (RowKey::Learners(*id), (!store_ids.is_empty()).then(|| encode_stores(store_ids)))
            }
            Row::Settings(settings) => {
                (RowKey::Settings, Some(encode(&wire::SettingsRow::from(settings.clone()))))
            }
            Row::Operation(id, status) => (
                RowKey::Operation(*id),
                status.clone().map(|status| encode(&wire::OperationRow::from(status))),
            ),
            Row::Region(id, region) => {
                let row = |region: Region| encode(&wire::RegionRow { region: Some(region.into()) });
                (RowKey::Region(*id), region.clone().map(row))
            }
            Row::Store(record) => {
                (RowKey::Store(record.id), Some(encode(&wire::StoreRow::from(record.clone()))))
            }
            Row::Pins(id, pins) => (
                RowKey::Pins(*id),
                (!pins.is_empty()).then(|| encode(&wire::PinsRow { pins: pins.clone().into_wire() })),
            ),
            Row::Bound(bound_ms) => (RowKey::Bound, Some(encode_number(*bound_ms))),
            Row::Verified(id, row) => {
                (RowKey::Verified(*id), convert::is_set(row).then(|| encode(&wire::VerifiedRow::from(*row))))
            }
        };
        (key.encode(), value)
    }

    /// Reads a row. The error says what is wrong with it.
    pub(crate) fn decode(key: &Bytes, value: &Bytes) -> std::result::Result<Row, String> {
        let number = || decode_number(value).ok_or("its value is not a number");
        Ok(match RowKey::decode(key).ok_or("this version knows no such row")? {
            RowKey::Address(address) => Row::Address(address, Some(StoreId(number()?))),
            RowKey::NextId => Row::NextId(number()?),
            RowKey::Learners(id) => {
                Row::Learners(id, decode_stores(value).ok_or("its value is not a list of stores")?)
            }
            RowKey::Settings => Row::Settings(decode(value, |row: wire::SettingsRow| row.try_into())?),
            RowKey::Operation(id) => {
                Row::Operation(id, Some(decode(value, |row| with_leader_store(row).try_into())?))
            }
            RowKey::Region(id) => Row::Region(
                id,
                Some(decode(value, |row: wire::RegionRow| {
                    convert::required(row.region, "RegionRow", "region")?.try_into()
                })?),
            ),
            RowKey::Store(_) => Row::Store(decode(value, store_from)?),
            RowKey::Pins(id) => Row::Pins(id, decode(value, |row: wire::PinsRow| convert::all(row.pins))?),
            RowKey::Bound => Row::Bound(number()?),
            RowKey::Verified(id) => {
                Row::Verified(id, decode(value, |row: wire::VerifiedRow| row.try_into())?)
            }
        })
    }

    /// Returns whether this is the row of the settings, with a lower cluster version than [`Row::decode`] reads from it.
    pub(crate) fn awaits_migration(key: &Bytes, value: &Bytes) -> bool {
        RowKey::decode(key) == Some(RowKey::Settings)
            && wire::SettingsRow::decode(value.clone())
                .is_ok_and(|row| ClusterVersion(row.cluster_version) < ClusterVersion::OLDEST_RUNNING)
    }
}

fn encode(row: &impl Message) -> Bytes {
    row.encode_to_vec().into()
}

fn decode<W: Message + Default, T>(
    value: &Bytes,
    convert: impl Fn(W) -> Result<T>,
) -> std::result::Result<T, String> {
    let row = W::decode(value.clone()).map_err(Error::from);
    row.and_then(convert).map_err(|error| error.to_string())
}

/// Converts the oldest operation rows of format 1. They name the leader by the id of a goal peer, which is the only peer of a
/// transfer. Their stores and peers have ids from one counter, and later rows always name the store of a goal peer if they have
/// any. So no row can be read in both ways.
fn with_leader_store(mut row: wire::OperationRow) -> wire::OperationRow {
    let leader = row.goal_leader_store_id;
    if row.goal_peers.iter().all(|peer| peer.store_id != leader)
        && let Some(peer) = row.goal_peers.iter().find(|peer| peer.id == leader)
    {
        row.goal_leader_store_id = peer.store_id;
        if row.kind() == wire::OperationKind::TransferLeader {
            row.goal_peers.clear();
        }
    }
    row
}

/// Converts a store that has an id.
pub(super) fn store_from(row: wire::StoreRow) -> Result<StoreRecord> {
    convert::non_zero(row.id, "StoreRow", "id")?;
    row.try_into()
}

impl From<OperationState> for wire::OperationState {
    fn from(state: OperationState) -> wire::OperationState {
        match state {
            OperationState::Running => wire::OperationState::Running,
            OperationState::Done => wire::OperationState::Done,
            OperationState::Cancelled => wire::OperationState::Cancelled,
            OperationState::Failed => wire::OperationState::Failed,
        }
    }
}

impl From<OperationStatus> for wire::OperationRow {
    fn from(status: OperationStatus) -> wire::OperationRow {
        let state = wire::OperationState::from(status.state);
        let kind = match status.kind() {
            OperationKind::MovePeers => wire::OperationKind::MovePeers,
            OperationKind::TransferLeader => wire::OperationKind::TransferLeader,
            OperationKind::Scatter => wire::OperationKind::Scatter,
            OperationKind::Merge => wire::OperationKind::Merge,
        };
        let Operation { id, region_id, goal, epoch, created, deadline, author, why, then_merges, pin } =
            status.operation;
        let goal = wire::Goal::from(goal);
        wire::OperationRow {
            id,
            kind: kind.into(),
            state: state.into(),
            region_id: region_id.0,
            goal_leader_store_id: goal.leader_store_id,
            goal_peers: goal.peers,
            goal_absorbs: goal.absorbs,
            created_at_millis: created.0,
            deadline_at_millis: deadline.0,
            progress_percent: status.progress_percent,
            copied_bytes: status.copied_bytes,
            total_bytes: status.total_bytes,
            eta_millis: status.eta.into_wire(),
            author,
            why,
            then_merges_region_id: then_merges.into_wire(),
            pin: pin.into_wire(),
            reason: status.reason,
            epoch: Some(epoch.into()),
            ..Default::default()
        }
    }
}

impl From<RegionGoal> for wire::Goal {
    fn from(RegionGoal { region_id, epoch, operation_id, goal }: RegionGoal) -> wire::Goal {
        wire::Goal { region_id: region_id.0, expected_epoch: Some(epoch.into()), operation_id, ..goal.into() }
    }
}

impl TryFrom<wire::Goal> for RegionGoal {
    type Error = Error;

    fn try_from(goal: wire::Goal) -> Result<RegionGoal> {
        Ok(RegionGoal {
            region_id: RegionId(convert::non_zero(goal.region_id, "Goal", "region_id")?),
            epoch: convert::required(goal.expected_epoch, "Goal", "expected_epoch")?.into(),
            operation_id: convert::non_zero(goal.operation_id, "Goal", "operation_id")?,
            goal: goal.try_into()?,
        })
    }
}

impl TryFrom<wire::OperationRow> for OperationStatus {
    type Error = Error;

    fn try_from(row: wire::OperationRow) -> Result<OperationStatus> {
        let state = match wire::OperationState::try_from(row.state) {
            Ok(wire::OperationState::Running) => OperationState::Running,
            Ok(wire::OperationState::Done) => OperationState::Done,
            Ok(wire::OperationState::Cancelled) => OperationState::Cancelled,
            Ok(wire::OperationState::Failed) => OperationState::Failed,
            Ok(wire::OperationState::Unspecified) | Err(_) => {
                return Err(unknown("OperationRow", "state", row.state));
            }
        };
        let operation = Operation {
            author: row.author,
            why: row.why,
            pin: Field::from_wire(row.pin, "OperationRow", "pin")?,
            then_merges: Some(RegionId(row.then_merges_region_id)).filter(convert::is_set),
            id: convert::non_zero(row.id, "OperationRow", "id")?,
            region_id: RegionId(convert::non_zero(row.region_id, "OperationRow", "region_id")?),
            goal: Goal::try_from(wire::Goal {
                peers: row.goal_peers,
                leader_store_id: row.goal_leader_store_id,
                absorbs: row.goal_absorbs,
                ..Default::default()
            })?,
            epoch: row.epoch.map(Epoch::from).unwrap_or_default(),
            created: WallTime(row.created_at_millis),
            deadline: WallTime(row.deadline_at_millis),
        };
        Ok(OperationStatus {
            operation,
            state,
            progress_percent: row.progress_percent,
            copied_bytes: row.copied_bytes,
            total_bytes: row.total_bytes,
            eta: Field::from_wire(row.eta_millis, "OperationRow", "eta_millis")?,
            reason: row.reason,
        })
    }
}
