//! The rows that a region keeps beside its data, and the payloads of its log, as bytes. The only file of this crate
//! that knows protobuf.

use std::sync::Arc;

use bytes::Bytes;
use engine::{DiskAction, KvBatch};
use kv::keys;
pub(crate) use proto::convert::{
    Error as Malformed, begins_with_load, check_command, decode_command, decode_region_command,
    encode_command, encode_region_command,
};
use proto::{Message, disk};
use types::{
    DigestCommand, Entry, EntryKind, LogPosition, Region, RegionCommand, RegionId, RegionSize, SplitTrace,
    StoreId, WallTime,
};

use crate::{
    journal::JournalState,
    merge_part::MergePart,
    size::{Expiring, SizeEstimate},
};

/// The row that describes a region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RegionRow {
    pub(crate) region: Region,
    /// The result of the region's last split, if it was ever split.
    pub(crate) last_split: Option<SplitTrace>,
}

/// The row that says how far a region is applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ApplyState {
    /// The last applied position.
    pub(crate) position: LogPosition,
    /// The time by which values of the region expire. It never goes back.
    pub(crate) region_clock: WallTime,
    pub(crate) size: SizeEstimate,
    /// See [`types::Digest::own_since`].
    pub(crate) own_since: WallTime,
    /// See [`types::Digest::copied_from`]. Zero if there is none.
    pub(crate) copied_from: StoreId,
}

impl RegionRow {
    /// Reads the row with `get`, which looks up a key in an engine, in a snapshot of one or behind the writes of a
    /// round. `None`: the region has no data here. Corruption is an error, for a corrupt row must not pass for a missing
    /// one.
    pub(crate) fn read(
        region_id: RegionId,
        get: impl FnOnce(&[u8]) -> engine::Result<Option<Bytes>>,
    ) -> engine::Result<Option<RegionRow>> {
        let row = get(&keys::region_state_key(region_id))?;
        row.map(|row| decode_region(&row).map_err(|error| corrupt(region_id, "region", &error))).transpose()
    }
}

impl ApplyState {
    /// Reads the row, like [`RegionRow::read`].
    pub(crate) fn read(
        region_id: RegionId,
        get: impl FnOnce(&[u8]) -> engine::Result<Option<Bytes>>,
    ) -> engine::Result<Option<ApplyState>> {
        let row = get(&keys::apply_state_key(region_id))?;
        row.map(|row| decode_apply_state(&row).map_err(|error| corrupt(region_id, "apply state", &error)))
            .transpose()
    }
}

impl MergePart {
    /// Reads the row, like [`RegionRow::read`]. `None`: no merge concerns the region.
    pub(crate) fn read(
        region_id: RegionId,
        get: impl FnOnce(&[u8]) -> engine::Result<Option<Bytes>>,
    ) -> engine::Result<Option<MergePart>> {
        let row = get(&keys::merge_key(region_id))?;
        row.map(|row| decode_merge_part(region_id, &row)).transpose()
    }
}

impl JournalState {
    /// Reads the row, like [`RegionRow::read`].
    pub(crate) fn read(
        region_id: RegionId,
        get: impl FnOnce(&[u8]) -> engine::Result<Option<Bytes>>,
    ) -> engine::Result<Option<JournalState>> {
        let decode = |row: Bytes| -> Result<JournalState, Malformed> {
            let row = disk::JournalState::decode(row)?;
            Ok(JournalState {
                feeds: Arc::new(row.feeds.unwrap_or_default().try_into()?),
                floor: row.floor.unwrap_or_default().try_into()?,
                origin_key: row.origin_key,
                inherited: row.inherited.unwrap_or_default().try_into()?,
            })
        };
        let row = get(&keys::journal_state_key(region_id))?;
        row.map(decode).transpose().map_err(|error| corrupt(region_id, "journal", &text(error)))
    }

    pub(crate) fn write(&self, region_id: RegionId, batch: &mut KvBatch) {
        let row = disk::JournalState {
            feeds: Some((*self.feeds).clone().into()),
            floor: Some(self.floor.into()),
            origin_key: self.origin_key.clone(),
            inherited: Some(self.inherited.into()),
        };
        batch.put(&[&keys::journal_state_key(region_id)], &[&row.encode_to_vec()]);
    }
}

pub(crate) fn encode_region(region: &Region, last_split: Option<&SplitTrace>) -> Vec<u8> {
    let row = disk::RegionRow {
        region: Some(region.clone().into()),
        last_split: last_split.cloned().map(Into::into),
        ..disk::RegionRow::default()
    };
    row.encode_to_vec()
}

fn decode_region(row: &[u8]) -> Result<RegionRow, String> {
    let row = disk::RegionRow::decode(row).map_err(text)?;
    let region = row.region.ok_or("it names no region")?;
    let last_split = row.last_split.map(SplitTrace::try_from).transpose().map_err(text)?;
    Ok(RegionRow { region: Region::try_from(region).map_err(text)?, last_split })
}

/// Replaces the contents of `buffer` by the row.
pub(crate) fn encode_apply_state(state: &ApplyState, buffer: &mut Vec<u8>) {
    let row = disk::ApplyState {
        position: Some(state.position.into()),
        region_clock_millis: state.region_clock.0,
        configuration: None,
        own_since_millis: state.own_since.0,
        copied_from_store_id: state.copied_from.0,
        size: Some(disk::SizeEstimate {
            measured_bytes: state.size.measured.size_bytes,
            measured_keys: state.size.measured.key_count,
            written_bytes: state.size.written.size_bytes,
            written_keys: state.size.written.key_count,
            removed_keys: state.size.removed_count,
            is_rough: state.size.is_rough,
            expiry_due_seconds: state.size.expiring.due_seconds,
            expiring_bytes: state.size.expiring.written_bytes,
            earliest_expiry_seconds: state.size.expiring.earliest_seconds,
            first_expiry_seconds: state.size.expiring.first_seconds,
        }),
    };
    buffer.clear();
    row.encode(buffer).expect("a vector grows");
}

fn decode_apply_state(row: &[u8]) -> Result<ApplyState, String> {
    let row = disk::ApplyState::decode(row).map_err(text)?;
    let position = row.position.ok_or("it has no position")?;
    let size = row.size.map_or(SizeEstimate::UNKNOWN, |size| SizeEstimate {
        measured: RegionSize { size_bytes: size.measured_bytes, key_count: size.measured_keys },
        written: RegionSize { size_bytes: size.written_bytes, key_count: size.written_keys },
        removed_count: size.removed_keys,
        is_rough: size.is_rough,
        expiring: Expiring {
            due_seconds: size.expiry_due_seconds,
            written_bytes: size.expiring_bytes,
            earliest_seconds: size.earliest_expiry_seconds,
            first_seconds: size.first_expiry_seconds,
        },
    });
    let (region_clock, own_since) = (WallTime(row.region_clock_millis), WallTime(row.own_since_millis));
    let copied_from = StoreId(row.copied_from_store_id);
    Ok(ApplyState { position: position.into(), region_clock, size, own_since, copied_from })
}

pub(crate) fn encode_merge_part(part: &MergePart) -> Vec<u8> {
    use disk::merge_row::Part;
    let wire = match part {
        MergePart::Target { source, .. } => {
            Part::Target(disk::MergeTarget { source: Some(source.clone().into()) })
        }
        MergePart::Source { target_id, frozen, is_sealed, .. } => Part::Source(disk::MergeSource {
            target_id: target_id.0,
            frozen: Some((*frozen).into()),
            is_sealed: *is_sealed,
        }),
    };
    disk::MergeRow { change_id: part.change_id(), part: Some(wire) }.encode_to_vec()
}

fn decode_merge_part(region_id: RegionId, row: &[u8]) -> engine::Result<MergePart> {
    use disk::merge_row::Part;
    let decode = || -> Result<MergePart, String> {
        let disk::MergeRow { change_id, part } = disk::MergeRow::decode(row).map_err(text)?;
        Ok(match part.ok_or("it names no part")? {
            Part::Target(target) => {
                let source = target.source.ok_or("it names no source")?;
                MergePart::Target { change_id, source: Region::try_from(source).map_err(text)? }
            }
            Part::Source(source) => MergePart::Source {
                change_id,
                target_id: RegionId(source.target_id),
                frozen: source.frozen.ok_or("it has no position")?.into(),
                is_sealed: source.is_sealed,
            },
        })
    };
    decode().map_err(|error| corrupt(region_id, "merge", &error))
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

pub(crate) fn corrupt(region_id: RegionId, row: &str, error: &str) -> engine::Error {
    let message = format!("the {row} row cannot be read: {error}");
    engine::Error::Corruption { action: DiskAction::Read, region: Some(region_id), message }
}

/// Returns the command of an entry at which peers hash their rows.
pub(crate) fn digest_of(entry: &Entry) -> Option<DigestCommand> {
    let command = (entry.kind == EntryKind::Region).then(|| decode_region_command(entry.payload.clone()));
    if let Some(Ok(RegionCommand::Digest(command))) = command { Some(command) } else { None }
}
