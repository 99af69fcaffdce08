//! The kinds of replicated rows. [`crate::keys`] has their bytes.

use types::RegionId;

use super::RowKind;
use crate::{
    journal,
    keys::{self, TxnRow},
    value,
};

/// Describes rows of transactions. Apply removes the old ones.
macro_rules! txn_kind {
    ($row:ident) => {
        RowKind {
            range: |region_id, range| (region_id != RegionId::PLACEMENT).then(|| TxnRow::$row.range(range)),
            user_key: |key| TxnRow::$row.split(key).0,
            size_bytes: Some(stored_bytes),
            is_live: |_, _, _| Ok(true),
        }
    };
}

/// The kinds whose rows are equal on all replicas. Each store trims its journals by itself.
pub(super) const COMPARED: &[RowKind] = ALL.split_at(3).1;

pub(super) const ALL: &[RowKind] = &[
    JOURNAL_STATE,
    JOURNAL_HEAD,
    JOURNAL_ROW,
    SESSION,
    ARCHIVE_POINT,
    FENCE,
    SAFE_POINT,
    MERGE,
    PLACEMENT,
    USER,
    txn_kind!(Newest),
    txn_kind!(Older),
    txn_kind!(Lock),
    txn_kind!(Mark),
    txn_kind!(Value),
    txn_kind!(Archived),
];

const JOURNAL_STATE: RowKind = RowKind {
    range: |region_id, _| {
        (region_id != RegionId::PLACEMENT).then(|| keys::single_range(keys::journal_state_key(region_id)))
    },
    ..MERGE
};

const JOURNAL_HEAD: RowKind = RowKind {
    range: |region_id, range| {
        (region_id != RegionId::PLACEMENT).then(|| journal::range_of(keys::KIND_JOURNAL_HEAD, range))
    },
    ..MERGE
};

const JOURNAL_ROW: RowKind = RowKind {
    range: |region_id, range| {
        (region_id != RegionId::PLACEMENT).then(|| journal::range_of(keys::KIND_JOURNAL_ROW, range))
    },
    ..MERGE
};

/// The sessions of a region's clients. Apply removes the old rows.
const SESSION: RowKind = RowKind {
    range: |region_id, _| (region_id != RegionId::PLACEMENT).then(|| keys::session_range(region_id)),
    user_key: |_| &[],
    size_bytes: None,
    is_live: |_, _, _| Ok(true),
};

/// The least owner whose restore may write to a region, and the range that is closed to clients.
const FENCE: RowKind = RowKind {
    range: |region_id, _| {
        (region_id != RegionId::PLACEMENT).then(|| keys::single_range(keys::fence_key(region_id)))
    },
    ..MERGE
};

/// The timestamp up to which a region's old versions may be gone.
const SAFE_POINT: RowKind = RowKind {
    range: |region_id, _| {
        (region_id != RegionId::PLACEMENT).then(|| keys::single_range(keys::safe_point_key(region_id)))
    },
    ..MERGE
};

/// The timestamp up to which a region's deletions may be archived.
const ARCHIVE_POINT: RowKind = RowKind {
    range: |region_id, _| {
        (region_id != RegionId::PLACEMENT).then(|| keys::single_range(keys::archive_point_key(region_id)))
    },
    ..MERGE
};

/// A region's part in a merge under way.
const MERGE: RowKind = RowKind {
    range: |region_id, _| {
        (region_id != RegionId::PLACEMENT).then(|| keys::single_range(keys::merge_key(region_id)))
    },
    user_key: |_| &[],
    size_bytes: None,
    is_live: |_, _, _| Ok(true),
};

/// The rows of the placement group. They have no header and do not expire.
const PLACEMENT: RowKind = RowKind {
    range: |region_id, _| (region_id == RegionId::PLACEMENT).then(|| keys::system_range(&[]).into()),
    user_key: |key| keys::parse_system(key).unwrap_or_default(),
    size_bytes: Some(stored_bytes),
    is_live: |_, _, _| Ok(true),
};

/// Clients' pairs.
const USER: RowKind = RowKind {
    range: |region_id, range| (region_id != RegionId::PLACEMENT).then(|| keys::user_range(range).into()),
    user_key: |key| keys::parse_user(key).unwrap_or_default(),
    size_bytes: Some(stored_bytes),
    is_live: |_, bytes, time| Ok(time.is_live(&value::decode(bytes)?)),
};

fn stored_bytes(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64
}
