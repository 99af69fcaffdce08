//! The messages of a snapshot transfer: a header, then chunks within a window of acknowledgements.

use bytes::Bytes;
use types::{ConfigurationChange, Index, LogPosition, PeerIdentity, Region, SplitTrace, Term, WallTime};

/// A message of a snapshot transfer.
#[derive(Clone, Debug, PartialEq)]
pub enum SnapshotMessage {
    /// The sender asks whether the receiver can take the snapshot.
    Header(Box<SnapshotHeader>),
    /// The sender delivers a part of the data.
    Chunk(SnapshotChunk),
    /// The receiver asks for the next chunks, or ends the transfer.
    Ack(SnapshotAck),
}

/// The announcement of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotHeader {
    /// The sender's name for this transfer; unique per sender and incarnation.
    pub id: u64,
    pub from: PeerIdentity,
    pub to: PeerIdentity,
    /// The sender's term.
    pub term: Term,
    /// The descriptor at `position`.
    pub region: Region,
    /// The last entry that the snapshot contains.
    pub position: LogPosition,
    /// The configuration in force at `position` and the index of its entry.
    pub configuration: (Index, ConfigurationChange),
    /// The region clock at `position`.
    pub region_clock: WallTime,
    /// The result of the region's last split, if it was split before `position`.
    pub last_split: Option<SplitTrace>,
    /// The sender's estimate of the keys and values; zero if it does not tell.
    pub size_bytes: u64,
    /// Unless it is zero, the chunks are no snapshot, but the file of this [load](types::Load) for the entry behind `position`.
    pub load_id: u64,
}

impl SnapshotHeader {
    pub(crate) fn is_load(&self) -> bool {
        self.load_id != 0
    }
}

/// A part of a snapshot's data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotChunk {
    /// The transfer.
    pub id: u64,
    /// Counts the chunks of the transfer from zero.
    pub number: u64,
    /// Pairs of the KV engine, ascending, also across chunks.
    pub pairs: Vec<(Bytes, Bytes)>,
    /// The result of [`SnapshotChunk::checksum_of`].
    pub checksum: u64,
    pub is_last: bool,
}

/// The receiver's answer to a header or a chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotAck {
    /// The transfer.
    pub id: u64,
    pub status: SnapshotStatus,
}

/// The progress of a transfer, as the receiver reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotStatus {
    /// The receiver has staged every chunk below this one.
    Continue { next_chunk: u64 },
    /// All data is staged and handed to the peer.
    Done,
    /// The receiver cannot take the snapshot; the text says why.
    Refused(String),
}

impl SnapshotChunk {
    /// Returns the checksum of a chunk: xxh3 over its number, keys and values.
    #[must_use]
    pub fn checksum_of(number: u64, pairs: &[(Bytes, Bytes)]) -> u64 {
        let mut hasher = xxhash_rust::xxh3::Xxh3::with_seed(number);
        for (key, value) in pairs {
            hasher.update(&(key.len() as u64).to_le_bytes());
            hasher.update(key);
            hasher.update(&(value.len() as u64).to_le_bytes());
            hasher.update(value);
        }
        hasher.digest()
    }

    /// Returns the bytes of its keys and values.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.pairs.iter().map(|(key, value)| key.len() + value.len()).sum()
    }
}
