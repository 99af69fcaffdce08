//! The keys of the KV engine, byte by byte.
//!
//! Each key is one kind byte and a body, so that a client's request can only reach clients' data. Numbers are big-endian,
//! so that the order of the bytes is the order of the numbers.
//!
//! | key | bytes | value |
//! | --- | --- | --- |
//! | session row | `63` region:8 client:8 sequence:8 | a region's: what it knows of a client's session, see [`crate::session`] |
//! | journal head | `69` anchor | the extent of the rows under this anchor, see [`crate::journal`] |
//! | journal row | `6a` anchor position:40 size:4 | changes of one entry |
//! | absorbed region | `6c` `61` region:8 | the store's: the ranges that the region had before a neighbour absorbed it |
//! | lifecycle mark | `6c` `6d` sequence:8 | the store's: the record with this sequence has taken effect (decision 0018) |
//! | tombstone | `6c` `74` region:8 peer:8 | the store's: this peer was destroyed on this store and never returns |
//! | apply state | `72` region:8 `61` | the store's: the position up to which the region's log is applied |
//! | archive point | `72` region:8 `64` | the timestamp up to which deletions may be archived; every peer has the same row |
//! | fence | `72` region:8 `66` | the least owner whose restore may write, and the range that is closed to clients; every peer has the same row |
//! | safe point | `72` region:8 `67` | the timestamp up to which old versions may be gone; every peer has the same row |
//! | journal state | `72` region:8 `6a` | the region's feeds, and the bounds of its journal on this store |
//! | merge row | `72` region:8 `6d` | the region's part in a merge under way; every peer has the same row |
//! | region state | `72` region:8 `73` | the store's: the region's descriptor and the state of its peer on this store |
//! | placement row | `73` row key | placement's: the bytes of a row of `docs/internals/disk-format.md` |
//! | archived deletion | `74` user key | as a newest version |
//! | user pair | `75` user key | flags, expiry, user value: see [`crate::value`] |
//! | newest version | `76` user key | see [`crate::txn`], as for the next four |
//! | older version | `77` user key ~commit:8 | `~` is the complement of a timestamp, so the newest comes first |
//! | lock | `78` user key | |
//! | status record | `79` user key ~start:8 | |
//! | large value | `7a` user key ~start:8 | |
//!
//! The kind bytes are the letters `c` (clients' sessions), `i` and `j` (journals), `l` (store-local), `r` (region-local), `s` (system), `u`
//! (user) and `t`, `v` to `z` (transactions); the row bytes are the letters `m`, `t`, `a`, `d`, `f`, `g`, `j` and `s`. Kinds and rows that are not listed do
//! not occur. User keys are stored as they come; those of transactions come in memcomparable form. [`crate::rows`] describes the rows that regions replicate.

use types::{KeyRange, PeerId, RegionId, txn::Timestamp};

/// Rows of clients' sessions.
const KIND_SESSION: u8 = b'c';
/// Heads and rows of journals.
pub(crate) const KIND_JOURNAL_HEAD: u8 = b'i';
pub(crate) const KIND_JOURNAL_ROW: u8 = b'j';
/// Rows of this store alone.
const KIND_LOCAL: u8 = b'l';
/// Rows of one region's peer on this store.
const KIND_REGION: u8 = b'r';
/// Rows of the placement group.
const KIND_SYSTEM: u8 = b's';
/// Clients' pairs.
const KIND_USER: u8 = b'u';

/// The ranges with the rows that no other store has, each as its first key and its end.
pub const OWN_RANGES: [[&[u8]; 2]; 2] =
    [[&[KIND_LOCAL], &[KIND_LOCAL + 1]], [&[KIND_REGION], &[KIND_REGION + 1]]];

const ROW_ABSORBED: u8 = b'a';
const ROW_LIFECYCLE_MARK: u8 = b'm';
const ROW_TOMBSTONE: u8 = b't';
const ROW_APPLY_STATE: u8 = b'a';
const ROW_ARCHIVE_POINT: u8 = b'd';
const ROW_FENCE: u8 = b'f';
const ROW_JOURNAL_STATE: u8 = b'j';
const ROW_MERGE: u8 = b'm';
const ROW_REGION_STATE: u8 = b's';
const ROW_SAFE_POINT: u8 = b'g';

/// The length of the keys that hold a row byte and a number.
pub(crate) const FIXED_LEN: usize = 10;

/// The length of the keys that hold a row byte and two numbers.
const PAIR_LEN: usize = 18;

/// The length of a session's key, without its holder and with it.
const SESSION_LENS: (usize, usize) = (25, 29);

/// A parsed key of the KV engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Key<'a> {
    Session(RegionId, SessionRow),
    Absorbed(RegionId),
    /// The mark of the lifecycle record with this sequence.
    LifecycleMark(u64),
    Tombstone(RegionId, PeerId),
    ApplyState(RegionId),
    Merge(RegionId),
    RegionState(RegionId),
    SafePoint(RegionId),
    ArchivePoint(RegionId),
    Fence(RegionId),
    JournalState(RegionId),
    /// A head or a row of a journal, by its whole key.
    Journal(&'a [u8]),
    /// A row of transactions, by its user key.
    Txn(TxnRow, &'a [u8]),
    /// A placement row, by its key without the kind byte.
    System(&'a [u8]),
    /// A client's pair, by its user key.
    User(&'a [u8]),
}

/// A kind of the rows of transactions, with its kind byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum TxnRow {
    Archived = b't',
    Newest = b'v',
    Older = b'w',
    Lock = b'x',
    /// A status record.
    Mark = b'y',
    Value = b'z',
}

impl TxnRow {
    pub const ALL: [TxnRow; 6] =
        [TxnRow::Archived, TxnRow::Newest, TxnRow::Older, TxnRow::Lock, TxnRow::Mark, TxnRow::Value];

    /// Returns the engine key of a row that a user key has once.
    #[must_use]
    pub fn key(self, key: &[u8]) -> Vec<u8> {
        let mut engine_key = Vec::with_capacity(1 + key.len());
        self.put_key(key, None, &mut engine_key);
        engine_key
    }

    /// Returns the engine key of a row that a user key has for each timestamp.
    #[must_use]
    pub fn key_at(self, key: &[u8], ts: Timestamp) -> Vec<u8> {
        let mut engine_key = Vec::with_capacity(1 + key.len() + size_of::<Timestamp>());
        self.put_key(key, Some(ts), &mut engine_key);
        engine_key
    }

    /// Replaces the contents of `buffer` by an engine key.
    pub(crate) fn put_key(self, key: &[u8], ts: Option<Timestamp>, buffer: &mut Vec<u8>) {
        buffer.clear();
        buffer.push(self as u8);
        buffer.extend_from_slice(key);
        if let Some(ts) = ts {
            buffer.extend_from_slice(&(!ts.0).to_be_bytes());
        }
    }

    /// Returns the engine keys of the rows of a range.
    #[must_use]
    pub fn range(self, range: &KeyRange) -> EngineRange {
        let end_key = if range.end_key.is_empty() { vec![self as u8 + 1] } else { self.key(&range.end_key) };
        EngineRange { start_key: self.key(&range.start_key), end_key }
    }

    /// Returns the user key in an engine key of this kind, and its timestamp or zero.
    #[must_use]
    pub fn split(self, key: &[u8]) -> (&[u8], Timestamp) {
        let body = key.get(1..).unwrap_or_default();
        match (self, body.split_last_chunk()) {
            (TxnRow::Older | TxnRow::Mark | TxnRow::Value, Some((key, ts))) => {
                (key, Timestamp(!u64::from_be_bytes(*ts)))
            }
            (TxnRow::Archived | TxnRow::Newest | TxnRow::Lock, _) | (_, None) => (body, Timestamp::ZERO),
        }
    }
}

/// The name of a row within the sessions of a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionRow {
    /// Zero names the row about forgotten sessions.
    pub client_id: u64,
    /// Zero names the row of the session itself, and another number a kept answer.
    pub sequence: u64,
    /// The [holder](types::SessionStamp::holder) of the session.
    pub holder: u32,
}

/// The engine key of a [`SessionRow`]. A holder of zero is left out.
pub struct SessionKey([u8; SESSION_LENS.1]);

impl std::ops::Deref for SessionKey {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.0.strip_suffix(&[0; 4]).unwrap_or(&self.0)
    }
}

/// Returns the key of a client's pair, in parts for [`engine::KvBatch`].
#[must_use]
pub fn user_key(key: &[u8]) -> [&[u8]; 2] {
    [&[KIND_USER], key]
}

/// Returns the key of a placement row, in parts for [`engine::KvBatch`].
#[must_use]
pub fn system_key(row_key: &[u8]) -> [&[u8]; 2] {
    [&[KIND_SYSTEM], row_key]
}

/// Joins the parts of a key, for reads.
#[must_use]
pub fn join(parts: [&[u8]; 2]) -> Vec<u8> {
    parts.concat()
}

/// Returns the key of the row that describes a region and its peer on this store.
#[must_use]
pub fn region_state_key(region_id: RegionId) -> [u8; FIXED_LEN] {
    region_row(region_id, ROW_REGION_STATE)
}

/// Returns the key of the row with the position up to which a region's log is applied.
#[must_use]
pub fn apply_state_key(region_id: RegionId) -> [u8; FIXED_LEN] {
    region_row(region_id, ROW_APPLY_STATE)
}

/// Returns the key of the row with a region's part in a merge.
#[must_use]
pub fn merge_key(region_id: RegionId) -> [u8; FIXED_LEN] {
    region_row(region_id, ROW_MERGE)
}

/// Returns the key of the row with the timestamp up to which a region's old versions may be gone.
#[must_use]
pub fn safe_point_key(region_id: RegionId) -> [u8; FIXED_LEN] {
    region_row(region_id, ROW_SAFE_POINT)
}

/// Returns the key of the row with the timestamp up to which a region's deletions may be archived.
#[must_use]
pub fn archive_point_key(region_id: RegionId) -> [u8; FIXED_LEN] {
    region_row(region_id, ROW_ARCHIVE_POINT)
}

/// Returns the key of the row with the least owner whose restore may write to a region.
#[must_use]
pub fn fence_key(region_id: RegionId) -> [u8; FIXED_LEN] {
    region_row(region_id, ROW_FENCE)
}

/// Returns the key of the row with a region's feeds and the bounds of its journal.
#[must_use]
pub fn journal_state_key(region_id: RegionId) -> [u8; FIXED_LEN] {
    region_row(region_id, ROW_JOURNAL_STATE)
}

/// Returns the key of the row with the past ranges of a region that a neighbour has absorbed.
#[must_use]
pub fn absorbed_key(region_id: RegionId) -> [u8; FIXED_LEN] {
    local_row(ROW_ABSORBED, region_id.0)
}

/// Returns the key of the mark of a lifecycle record.
#[must_use]
pub fn lifecycle_mark_key(sequence: u64) -> [u8; FIXED_LEN] {
    local_row(ROW_LIFECYCLE_MARK, sequence)
}

/// Returns the key of the tombstone of a peer that was destroyed on this store.
#[must_use]
pub fn tombstone_key(region_id: RegionId, peer_id: PeerId) -> [u8; PAIR_LEN] {
    let mut key = [0; PAIR_LEN];
    key[..2].copy_from_slice(&[KIND_LOCAL, ROW_TOMBSTONE]);
    key[2..10].copy_from_slice(&region_id.0.to_be_bytes());
    key[10..].copy_from_slice(&peer_id.0.to_be_bytes());
    key
}

/// Returns the key of a row of a region's sessions.
#[must_use]
pub fn session_key(region_id: RegionId, row: SessionRow) -> SessionKey {
    let mut key = [0; SESSION_LENS.1];
    key[0] = KIND_SESSION;
    key[1..9].copy_from_slice(&region_id.0.to_be_bytes());
    key[9..17].copy_from_slice(&row.client_id.to_be_bytes());
    key[17..SESSION_LENS.0].copy_from_slice(&row.sequence.to_be_bytes());
    key[SESSION_LENS.0..].copy_from_slice(&row.holder.to_be_bytes());
    SessionKey(key)
}

/// Returns the engine keys of every row of a region's sessions.
#[must_use]
pub fn session_range(region_id: RegionId) -> EngineRange {
    let start_key = [&[KIND_SESSION][..], &region_id.0.to_be_bytes()].concat();
    let end_key = prefix_end(&start_key);
    EngineRange { start_key, end_key }
}

/// Returns the engine keys that hold only one row.
pub(crate) fn single_range(key: [u8; FIXED_LEN]) -> EngineRange {
    EngineRange { start_key: key.to_vec(), end_key: prefix_end(&key) }
}

/// Returns the engine keys `[start, end)` of the tombstones of a region's peers.
#[must_use]
pub fn tombstone_range(region_id: RegionId) -> (Vec<u8>, Vec<u8>) {
    let start = tombstone_key(region_id, PeerId(0))[..FIXED_LEN].to_vec();
    let end = prefix_end(&start);
    (start, end)
}

/// Returns the engine keys `[start, end)` of the user keys in `range`. They hold no key if `range` is empty.
#[must_use]
pub fn user_range(range: &KeyRange) -> (Vec<u8>, Vec<u8>) {
    let end = if range.end_key.is_empty() { vec![KIND_USER + 1] } else { join(user_key(&range.end_key)) };
    (join(user_key(&range.start_key)), end)
}

/// Returns the engine keys `[start, end)` of the placement rows whose key has a prefix.
#[must_use]
pub fn system_range(prefix: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let start = join(system_key(prefix));
    let end = prefix_end(&start);
    (start, end)
}

/// The engine keys `[start, end)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EngineRange {
    pub start_key: Vec<u8>,
    pub end_key: Vec<u8>,
}

impl EngineRange {
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        self.start_key.as_slice() <= key && key < self.end_key.as_slice()
    }
}

impl From<(Vec<u8>, Vec<u8>)> for EngineRange {
    fn from((start_key, end_key): (Vec<u8>, Vec<u8>)) -> EngineRange {
        EngineRange { start_key, end_key }
    }
}

/// Returns the engine keys `[start, end)` of every lifecycle mark.
#[must_use]
pub fn lifecycle_mark_range() -> (Vec<u8>, Vec<u8>) {
    let start = vec![KIND_LOCAL, ROW_LIFECYCLE_MARK];
    let end = prefix_end(&start);
    (start, end)
}

/// Takes a key of the KV engine apart; `None` if no function of this module makes such a key.
#[must_use]
pub fn parse(key: &[u8]) -> Option<Key<'_>> {
    let (kind, body) = key.split_first()?;
    match *kind {
        KIND_SESSION => {
            let (region_id, row) = body.split_at_checked(8)?;
            let (client_id, rest) = row.split_at_checked(8)?;
            let (sequence, holder) = match rest.split_at_checked(8)? {
                (sequence, []) => (sequence, 0),
                (sequence, holder) => {
                    (sequence, Some(u32::from_be_bytes(holder.try_into().ok()?)).filter(|it| *it != 0)?)
                }
            };
            let row = SessionRow { client_id: number(client_id)?, sequence: number(sequence)?, holder };
            Some(Key::Session(RegionId(number(region_id)?), row))
        }
        KIND_LOCAL => match body.split_first()? {
            (&ROW_ABSORBED, region_id) => Some(Key::Absorbed(RegionId(number(region_id)?))),
            (&ROW_LIFECYCLE_MARK, sequence) => Some(Key::LifecycleMark(number(sequence)?)),
            (&ROW_TOMBSTONE, ids) => {
                let (region_id, peer_id) = ids.split_at_checked(8)?;
                Some(Key::Tombstone(RegionId(number(region_id)?), PeerId(number(peer_id)?)))
            }
            _ => None,
        },
        KIND_REGION => {
            let (row, region_id) = body.split_last()?;
            let region_id = RegionId(number(region_id)?);
            match *row {
                ROW_APPLY_STATE => Some(Key::ApplyState(region_id)),
                ROW_SAFE_POINT => Some(Key::SafePoint(region_id)),
                ROW_ARCHIVE_POINT => Some(Key::ArchivePoint(region_id)),
                ROW_FENCE => Some(Key::Fence(region_id)),
                ROW_JOURNAL_STATE => Some(Key::JournalState(region_id)),
                ROW_MERGE => Some(Key::Merge(region_id)),
                ROW_REGION_STATE => Some(Key::RegionState(region_id)),
                _ => None,
            }
        }
        KIND_JOURNAL_HEAD | KIND_JOURNAL_ROW => Some(Key::Journal(key)),
        KIND_SYSTEM => Some(Key::System(body)),
        KIND_USER => Some(Key::User(body)),
        _ => {
            TxnRow::ALL.into_iter().find(|row| *row as u8 == *kind).map(|row| Key::Txn(row, row.split(key).0))
        }
    }
}

/// Returns the user key in an engine key; `None` if it is no user key.
#[must_use]
pub fn parse_user(key: &[u8]) -> Option<&[u8]> {
    key.strip_prefix(&[KIND_USER])
}

/// Returns the key of a placement row in an engine key; `None` if it is none.
#[must_use]
pub fn parse_system(key: &[u8]) -> Option<&[u8]> {
    key.strip_prefix(&[KIND_SYSTEM])
}

fn local_row(row: u8, number: u64) -> [u8; FIXED_LEN] {
    let mut key = [0; FIXED_LEN];
    key[..2].copy_from_slice(&[KIND_LOCAL, row]);
    key[2..].copy_from_slice(&number.to_be_bytes());
    key
}

fn region_row(region_id: RegionId, row: u8) -> [u8; FIXED_LEN] {
    let mut key = [0; FIXED_LEN];
    key[0] = KIND_REGION;
    key[1..9].copy_from_slice(&region_id.0.to_be_bytes());
    key[9] = row;
    key
}

/// Returns the first key after all keys that begin with `prefix`.
fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX);
    let last = last.expect("a prefix begins with a kind byte, and no kind byte is 0xff");
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    end
}

fn number(bytes: &[u8]) -> Option<u64> {
    bytes.try_into().ok().map(u64::from_be_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::RegionRows;

    #[test]
    fn the_format_does_not_change() {
        assert_eq!(join(user_key(b"k")), b"uk");
        assert_eq!(join(user_key(b"")), b"u");
        assert_eq!(join(system_key(b"k")), b"sk");
        assert_eq!(&apply_state_key(RegionId(0x0102)), b"r\0\0\0\0\0\0\x01\x02a");
        assert_eq!(&region_state_key(RegionId(0x0102)), b"r\0\0\0\0\0\0\x01\x02s");
        assert_eq!(&merge_key(RegionId(0x0102)), b"r\0\0\0\0\0\0\x01\x02m");
        assert_eq!(&safe_point_key(RegionId(0x0102)), b"r\0\0\0\0\0\0\x01\x02g");
        assert_eq!([TxnRow::Newest, TxnRow::Lock].map(|row| row.key(b"k")), [b"vk", b"xk"]);
        assert_eq!(TxnRow::Older.key_at(b"k", Timestamp(1)), b"wk\xff\xff\xff\xff\xff\xff\xff\xfe");
        assert_eq!(TxnRow::Mark.key_at(b"k", Timestamp(1)), b"yk\xff\xff\xff\xff\xff\xff\xff\xfe");
        assert_eq!(&lifecycle_mark_key(0x0102), b"lm\0\0\0\0\0\0\x01\x02");
        let tombstone = tombstone_key(RegionId(0x0102), PeerId(0x0304));
        assert_eq!(&tombstone, b"lt\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\x03\x04");
        let session =
            session_key(RegionId(0x0102), SessionRow { client_id: 0x0304, sequence: 0x0506, holder: 0 });
        let numbers = b"\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\x03\x04\0\0\0\0\0\0\x05\x06";
        assert_eq!(session[..], [b"c", &numbers[..]].concat());
    }

    #[test]
    fn what_is_made_is_parsed() {
        assert_eq!(parse(b"uk"), Some(Key::User(b"k")));
        assert_eq!(parse(b"u"), Some(Key::User(b"")));
        assert_eq!(parse(b"sk"), Some(Key::System(b"k")));
        assert_eq!(parse(&apply_state_key(RegionId(u64::MAX))), Some(Key::ApplyState(RegionId(u64::MAX))));
        assert_eq!(parse(&merge_key(RegionId(7))), Some(Key::Merge(RegionId(7))));
        assert_eq!(parse(&region_state_key(RegionId(7))), Some(Key::RegionState(RegionId(7))));
        assert_eq!(parse(&absorbed_key(RegionId(7))), Some(Key::Absorbed(RegionId(7))));
        assert_eq!(parse(&lifecycle_mark_key(9)), Some(Key::LifecycleMark(9)));
        let tombstone = tombstone_key(RegionId(7), PeerId(u64::MAX));
        assert_eq!(parse(&tombstone), Some(Key::Tombstone(RegionId(7), PeerId(u64::MAX))));
        for row in [0, 1 << 24].map(|holder| SessionRow { client_id: u64::MAX, sequence: 3, holder }) {
            assert_eq!(parse(&session_key(RegionId(7), row)), Some(Key::Session(RegionId(7), row)));
        }
        assert_eq!(parse_user(b"uk"), Some(&b"k"[..]));
        assert_eq!(parse_user(b"sk"), None);
        assert_eq!(parse_system(b"sk"), Some(&b"k"[..]));
        assert_eq!(parse_system(b"uk"), None);
    }

    #[test]
    fn what_is_not_made_is_not_parsed() {
        for key in [
            &b""[..],
            b"{",
            b"l",
            b"lm",
            b"lx\0\0\0\0\0\0\0\0",
            b"r",
            b"r\0\0\0\0\0\0\0\x01",
            b"lm\0\0\0\0\0\0\0\0\0",
            b"lt\0\0\0\0\0\0\0\0",
            b"c\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0",
        ] {
            assert_eq!(parse(key), None, "{key:?}");
        }
        assert_eq!(parse(b"r\0\0\0\0\0\0\0\x01x"), None);
        assert_eq!(parse(b"r\0\0\0\0\0\0\0\0\x01a"), None);
    }

    #[test]
    fn each_range_holds_its_keys_and_no_others() {
        let keys: Vec<Vec<u8>> = vec![
            lifecycle_mark_key(0).to_vec(),
            lifecycle_mark_key(u64::MAX).to_vec(),
            apply_state_key(RegionId(1)).to_vec(),
            region_state_key(RegionId(1)).to_vec(),
            region_state_key(RegionId(u64::MAX)).to_vec(),
            join(system_key(b"")),
            join(system_key(b"\xff")),
            join(system_key(b"\xff\xff")),
            join(user_key(b"")),
            join(user_key(b"b")),
            join(user_key(&[0xff; 9000])),
            session_key(RegionId(2), SessionRow { client_id: 0, sequence: 0, holder: 0 }).to_vec(),
            session_key(RegionId(2), SessionRow { client_id: u64::MAX, sequence: u64::MAX, holder: 0 })
                .to_vec(),
            session_key(RegionId(3), SessionRow { client_id: 0, sequence: 0, holder: 0 }).to_vec(),
            merge_key(RegionId(2)).to_vec(),
            tombstone_key(RegionId(2), PeerId(0)).to_vec(),
            tombstone_key(RegionId(2), PeerId(u64::MAX)).to_vec(),
            tombstone_key(RegionId(3), PeerId(0)).to_vec(),
        ];
        let inside = |(start, end): (Vec<u8>, Vec<u8>)| -> Vec<usize> {
            (0..keys.len()).filter(|place| start <= keys[*place] && keys[*place] < end).collect()
        };
        assert_eq!(inside(lifecycle_mark_range()), [0, 1]);
        assert_eq!(inside(system_range(b"")), [5, 6, 7]);
        assert_eq!(inside(system_range(b"\xff")), [6, 7]);
        assert_eq!(inside(user_range(&KeyRange::ALL)), [8, 9, 10]);
        assert_eq!(inside(user_range(&KeyRange::new("a", "b"))), [0; 0]);
        assert_eq!(inside(user_range(&KeyRange::new("b", ""))), [9, 10]);
        let replicated = |region_id| -> Vec<usize> {
            let rows = RegionRows::new(region_id, &KeyRange::ALL);
            (0..keys.len()).filter(|place| rows.find_kind(&keys[*place]).is_some()).collect()
        };
        assert_eq!(replicated(RegionId::PLACEMENT), [5, 6, 7]);
        assert_eq!(replicated(RegionId(2)), [8, 9, 10, 11, 12, 14]);
        assert_eq!(replicated(RegionId(3)), [8, 9, 10, 13]);
        assert_eq!(inside(tombstone_range(RegionId(2))), [15, 16]);
    }
}
