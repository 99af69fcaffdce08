//! The values of placement's rows, and their parts that messages carry too.

use bytes::Bytes;
use proto::{Message, convert, placement as wire};
use types::{Epoch, Goal, Region, RegionId, StoreId, StoreRecord, WallTime};

use super::{Error, Field, Result, all, unknown};
use crate::core::{
    api::{OperationKind, OperationPicture, OperationState},
    operation::Operation,
    protocol::RegionGoal,
    rows::{Row, RowKey, decode_number, decode_stores, encode_number, encode_stores},
};

proto::message_fields! { OperationPicture => wire::OperationRow, RegionGoal => wire::Goal }

impl Row {
    /// Returns the row's key and value in bytes.
    #[must_use]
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
            Row::Operation(id, picture) => (
                RowKey::Operation(*id),
                picture.clone().map(|picture| encode(&wire::OperationRow::from(picture))),
            ),
            Row::Region(id, region) => {
                let row = |region: Region| encode(&wire::RegionRow { region: Some(region.into()) });
                (RowKey::Region(*id), region.clone().map(row))
            }
            Row::Store(record) => {
                (RowKey::Store(record.id), Some(encode(&wire::StoreRow::from(record.clone()))))
            }
            Row::Bound(bound_ms) => (RowKey::Bound, Some(encode_number(*bound_ms))),
        };
        (key.encode(), value)
    }

    /// Reads a row. The error says what is wrong with it.
    pub(crate) fn decode(key: &Bytes, value: &Bytes) -> std::result::Result<Row, String> {
        let number = || decode_number(value).ok_or("its value is no number");
        Ok(match RowKey::decode(key).ok_or("this version knows no such row")? {
            RowKey::Address(address) => Row::Address(address, Some(StoreId(number()?))),
            RowKey::NextId => Row::NextId(number()?),
            RowKey::Learners(id) => {
                Row::Learners(id, decode_stores(value).ok_or("its value is no list of stores")?)
            }
            RowKey::Settings => Row::Settings(decode(value, |row: wire::SettingsRow| row.try_into())?),
            RowKey::Operation(id) => {
                Row::Operation(id, Some(decode(value, |row: wire::OperationRow| row.try_into())?))
            }
            RowKey::Region(id) => Row::Region(
                id,
                Some(decode(value, |row: wire::RegionRow| {
                    convert::required(row.region, "RegionRow", "region")?.try_into()
                })?),
            ),
            RowKey::Store(_) => Row::Store(decode(value, store_from)?),
            RowKey::Bound => Row::Bound(number()?),
        })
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

/// Converts a store that has an id.
pub(super) fn store_from(row: wire::StoreRow) -> Result<StoreRecord> {
    convert::non_zero(row.id, "StoreRow", "id")?;
    row.try_into()
}

impl From<OperationPicture> for wire::OperationRow {
    fn from(picture: OperationPicture) -> wire::OperationRow {
        let state = match picture.state {
            OperationState::Running => wire::OperationState::Running,
            OperationState::Done => wire::OperationState::Done,
            OperationState::Cancelled => wire::OperationState::Cancelled,
            OperationState::Failed => wire::OperationState::Failed,
        };
        let kind = match picture.kind() {
            OperationKind::MovePeers => wire::OperationKind::MovePeers,
            OperationKind::TransferLeader => wire::OperationKind::TransferLeader,
            OperationKind::Scatter => wire::OperationKind::Scatter,
            OperationKind::Merge => wire::OperationKind::Merge,
        };
        let Operation { id, region_id, goal, epoch, created, deadline, author } = picture.operation;
        wire::OperationRow {
            id,
            kind: kind.into(),
            state: state.into(),
            region_id: region_id.0,
            goal_leader_store_id: goal.leader.into_wire(),
            goal_peers: goal.peers.into_wire(),
            goal_absorbs: goal.absorbs.map(source_to),
            created_at_millis: created.0,
            deadline_at_millis: deadline.0,
            progress_percent: picture.progress_percent,
            eta_millis: picture.eta.into_wire(),
            author,
            reason: picture.reason,
            epoch: Some(epoch.into()),
            ..Default::default()
        }
    }
}

impl From<RegionGoal> for wire::Goal {
    fn from(RegionGoal { region_id, epoch, operation_id, goal }: RegionGoal) -> wire::Goal {
        wire::Goal {
            region_id: region_id.0,
            expected_epoch: Some(epoch.into()),
            peers: goal.peers.into_wire(),
            leader_store_id: goal.leader.into_wire(),
            absorbs: goal.absorbs.map(source_to),
            operation_id,
        }
    }
}

impl TryFrom<wire::Goal> for RegionGoal {
    type Error = Error;

    fn try_from(goal: wire::Goal) -> Result<RegionGoal> {
        Ok(RegionGoal {
            region_id: RegionId(convert::non_zero(goal.region_id, "Goal", "region_id")?),
            epoch: convert::required(goal.expected_epoch, "Goal", "expected_epoch")?.into(),
            operation_id: convert::non_zero(goal.operation_id, "Goal", "operation_id")?,
            goal: goal_from(goal.peers, goal.leader_store_id, goal.absorbs)?,
        })
    }
}

fn source_to((id, epoch): (RegionId, Epoch)) -> wire::MergeSource {
    wire::MergeSource { region_id: id.0, epoch: Some(epoch.into()) }
}

fn source_from(source: wire::MergeSource) -> Result<(RegionId, Epoch)> {
    Ok((RegionId(source.region_id), convert::required(source.epoch, "MergeSource", "epoch")?.into()))
}

/// Returns a goal, which names peers, a leader, both, or a neighbour.
fn goal_from(
    peers: Vec<proto::vocabulary::Peer>,
    leader_store_id: u64,
    absorbs: Option<wire::MergeSource>,
) -> Result<Goal> {
    let goal = Goal {
        peers: all(peers)?,
        leader: (leader_store_id != 0).then_some(StoreId(leader_store_id)),
        absorbs: absorbs.map(source_from).transpose()?,
    };
    let is_led_by_peer = |id| goal.peers.is_empty() || goal.peers.iter().any(|peer| peer.store_id == id);
    if goal.leader.is_some_and(|id| !is_led_by_peer(id)) {
        return Err(Error::Inconsistent { message: "Goal", reason: "its leader is none of its peers" });
    }
    Ok(goal)
}

impl TryFrom<wire::OperationRow> for OperationPicture {
    type Error = Error;

    fn try_from(row: wire::OperationRow) -> Result<OperationPicture> {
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
            id: convert::non_zero(row.id, "OperationRow", "id")?,
            region_id: RegionId(convert::non_zero(row.region_id, "OperationRow", "region_id")?),
            goal: goal_from(row.goal_peers, row.goal_leader_store_id, row.goal_absorbs)?,
            epoch: row.epoch.map(Epoch::from).unwrap_or_default(),
            created: WallTime(row.created_at_millis),
            deadline: WallTime(row.deadline_at_millis),
        };
        Ok(OperationPicture {
            operation,
            state,
            progress_percent: row.progress_percent,
            eta: Field::from_wire(row.eta_millis, "OperationRow", "eta_millis")?,
            reason: row.reason,
        })
    }
}
