//! The sizes of the messages between stores, and their way into frames. [`store`] converts single messages, and `batch.rs` packs
//! those of Raft.

mod batch;
#[cfg(test)]
mod properties;

use proto::{
    convert::{Field, Result, required},
    raft::{self as wire, store_message::Message as Body},
};
use raft::MessageBody;
use store::{
    Lane, MembershipMessage, RaftEnvelope, SleepMessage, SnapshotMessage, SnapshotStatus, StoreMessage,
    SupportMessage,
};
use types::{Entry, Region, SplitTrace};

pub(crate) use self::batch::Batch;

/// The bytes that a message counts beside its payload, for ids, positions and echoes.
const MESSAGE_OVERHEAD_BYTES: usize = 128;

/// The bytes that an entry or a pair counts beside its payload.
const ITEM_OVERHEAD_BYTES: usize = 24;

/// Returns the approximate size of a message, in memory and in a frame. A frame takes more only for huge ids and indexes.
pub(crate) fn size_of(message: &StoreMessage) -> usize {
    let payload = match message {
        StoreMessage::Raft(envelope) => {
            let range =
                envelope.range.as_ref().map_or(0, |range| range.start_key.len() + range.end_key.len());
            match &envelope.message.body {
                MessageBody::Append { entries, .. } => range + entries.iter().map(entry_size).sum::<usize>(),
                MessageBody::AppendAccepted { .. }
                | MessageBody::AppendRejected { .. }
                | MessageBody::Heartbeat { .. }
                | MessageBody::HeartbeatResponse { .. }
                | MessageBody::VoteRequest { .. }
                | MessageBody::VoteResponse { .. }
                | MessageBody::Snapshot { .. }
                | MessageBody::TimeoutNow
                | MessageBody::ReadIndexRequest { .. }
                | MessageBody::ReadIndexResponse { .. } => range,
            }
        }
        StoreMessage::Heartbeat(_)
        | StoreMessage::Probe(_)
        | StoreMessage::Barrier(_)
        | StoreMessage::Membership(MembershipMessage::Question { .. } | MembershipMessage::Absorbed { .. })
        | StoreMessage::Sleep(SleepMessage::Digest(_) | SleepMessage::Compare)
        | StoreMessage::Support(
            SupportMessage::Answer { .. } | SupportMessage::Question(_) | SupportMessage::Confirmation(_),
        ) => 0,
        StoreMessage::Snapshot(SnapshotMessage::Header(header)) => {
            let size_of_split = |split: &SplitTrace| {
                let ends = split.past_ends.iter().map(|past| past.end_key.len() + ITEM_OVERHEAD_BYTES);
                split.regions.iter().map(size_of_region).chain(ends).sum::<usize>()
            };
            size_of_region(&header.region) + header.last_split.as_ref().map_or(0, size_of_split)
        }
        StoreMessage::Snapshot(SnapshotMessage::Chunk(chunk)) => {
            chunk.size_bytes() + chunk.pairs.len() * ITEM_OVERHEAD_BYTES
        }
        StoreMessage::Snapshot(SnapshotMessage::Ack(ack)) => match &ack.status {
            SnapshotStatus::Refused(reason) => reason.len(),
            SnapshotStatus::Continue { .. } | SnapshotStatus::Done => 0,
        },
        StoreMessage::DeadRows(rows) => rows.range.start_key.len() + rows.range.end_key.len(),
        StoreMessage::Placement(message) => message.body.len(),
        StoreMessage::Membership(MembershipMessage::Removed { region, .. }) => size_of_region(region),
        StoreMessage::Sleep(SleepMessage::Sleepers(list)) => list.sleepers.len() * ITEM_OVERHEAD_BYTES,
        StoreMessage::Support(SupportMessage::Release(_, followers)) => {
            followers.len() * 2 * ITEM_OVERHEAD_BYTES
        }
    };
    payload + MESSAGE_OVERHEAD_BYTES
}

/// Returns the part of the size that the store's ledger does not count yet: the payloads of entries have reservations
/// of their own.
pub(crate) fn own_size_of(message: &StoreMessage) -> usize {
    let held = match message {
        StoreMessage::Raft(RaftEnvelope { message: raft::Message { body, .. }, .. }) => match body {
            MessageBody::Append { entries, .. } => entries.iter().map(|entry| entry.payload.len()).sum(),
            MessageBody::AppendAccepted { .. }
            | MessageBody::AppendRejected { .. }
            | MessageBody::Heartbeat { .. }
            | MessageBody::HeartbeatResponse { .. }
            | MessageBody::VoteRequest { .. }
            | MessageBody::VoteResponse { .. }
            | MessageBody::Snapshot { .. }
            | MessageBody::TimeoutNow
            | MessageBody::ReadIndexRequest { .. }
            | MessageBody::ReadIndexResponse { .. } => 0,
        },
        StoreMessage::Heartbeat(_)
        | StoreMessage::Snapshot(_)
        | StoreMessage::Placement(_)
        | StoreMessage::Sleep(_)
        | StoreMessage::Support(_)
        | StoreMessage::Probe(_)
        | StoreMessage::DeadRows(_)
        | StoreMessage::Barrier(_)
        | StoreMessage::Membership(_) => 0,
    };
    size_of(message) - held
}

fn size_of_region(region: &Region) -> usize {
    let keys = region.range.start_key.len() + region.range.end_key.len();
    keys + (region.peers.len() + 4) * 2 * ITEM_OVERHEAD_BYTES
}

fn entry_size(entry: &Entry) -> usize {
    entry.payload.len() + ITEM_OVERHEAD_BYTES
}

/// Converts a message for the wire.
pub(crate) fn encode(message: StoreMessage) -> Result<wire::StoreMessage> {
    Ok(wire::StoreMessage { message: Some(message.try_into()?) })
}

/// Converts a message from the wire, or those of a batch up to the first malformed one.
pub(crate) fn decode_into(message: wire::StoreMessage, decoded: &mut Vec<StoreMessage>) -> Result<()> {
    let Some(Body::RaftBatch(batch)) = message.message else {
        return decode(message).map(|it| decoded.push(it));
    };
    batch::read(&batch, decoded)
}

fn decode(message: wire::StoreMessage) -> Result<StoreMessage> {
    required(message.message, "StoreMessage", "a known message")?.try_into()
}

/// Returns the lane with this number on the wire.
pub(crate) fn decode_lane(number: i32) -> Result<Lane> {
    Lane::from_wire(number, "LaneOpen", "lane")
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proto::{Message as _, size::is_excessive};
    use raft::{Echo, Message};
    use store::{
        BarrierId, BarrierMessage, BarrierRequest, BarrierResponse, Confirmation, DeadKind, DeadRows,
        Follower, LinkReport, PlacementMessage, Probe, Question, ReleaseStep, Section, SleepDigest, Sleeper,
        SleeperList, SnapshotAck, SnapshotChunk, SnapshotHeader, StoreHeartbeat, SupportEpoch,
        SupportRequest, SyncMark, Unfitness,
    };
    use types::{
        Chain, ConfigurationChange, EntryKind, Epoch, Incarnation, Index, Instant, KeyRange, LogPosition,
        PeerId, PeerIdentity, PeerRole, RegionId, StoreId, Term, WallTime, txn::Timestamp,
    };

    use super::*;
    use crate::limits::FRAME_BYTES_MAX;

    pub(super) fn peer(id: u64) -> PeerIdentity {
        PeerIdentity { id: PeerId(id), store_id: StoreId(1000 + id), role: PeerRole::Voter }
    }

    fn append() -> StoreMessage {
        let prev = LogPosition { index: Index(7), term: Term(2), chain: Chain(3) };
        let payload = Bytes::from_static(b"payload");
        let chain = prev.chain.link(Index(8), Term(3), EntryKind::Command, &payload);
        let entry = Entry { index: Index(8), term: Term(3), kind: EntryKind::Command, payload, chain };
        let body = MessageBody::Append {
            prev,
            entries: vec![entry],
            commit: Index(6),
            echo: Echo { nonce: 4, sent_at: Instant(99) },
        };
        StoreMessage::Raft(RaftEnvelope {
            support_epoch: SupportEpoch::of_field(7),
            region_id: RegionId(2),
            from: peer(1),
            to: peer(2),
            range: Some(KeyRange::new("a", "b")),
            replicated_index: Index(5),
            is_quarantined: true,
            sync_mark: Some(Box::new(SyncMark { incarnation: Incarnation(1), count: 2, nonce: 3 })),
            message: Message { from: PeerId(1), to: PeerId(2), term: Term(3), body },
        })
    }

    fn header() -> SnapshotHeader {
        let region = Region {
            id: RegionId(2),
            range: KeyRange::ALL,
            epoch: Epoch::FIRST,
            peers: vec![peer(1), peer(2)],
        };
        SnapshotHeader {
            id: 5,
            from: peer(1),
            to: peer(2),
            term: Term(3),
            position: LogPosition { index: Index(9), term: Term(3), chain: Chain(1 << 100) },
            configuration: (Index(4), ConfigurationChange { peers: region.peers.clone(), change_id: 6 }),
            last_split: Some(SplitTrace {
                change_id: 7,
                regions: vec![region.clone(), Region { id: RegionId(3), ..region.clone() }],
                past_ends: Vec::new(),
            }),
            region,
            region_clock: WallTime(77),
            size_bytes: 78,
            load_id: 79,
        }
    }

    fn about_links_and_leases() -> Vec<StoreMessage> {
        let (region_id, epoch) = (RegionId(3), SupportEpoch::of_field(11));
        let link = LinkReport {
            heard_probes: [1, 2].map(Instant),
            are_appends_stuck: true,
            are_snapshots_queued: false,
            round_trip_micros: 3,
            outage_count: 4,
            refuses_entries: true,
            may_slow: true,
        };
        let id = BarrierId { run: 1, number: 2, region_id };
        let (request, question) =
            (SupportRequest { run: 1, sent_at: Instant(2) }, Question { run: 8, asker: 9, number: 10 });
        let sleepers = [1, 2, u64::MAX].map(|id| Sleeper { region_id: RegionId(id), term: Term(u64::MAX) });
        let section = Section { first: RegionId(0), last: RegionId(u64::MAX), at: 3, count: 4 };
        let mut messages = vec![
            StoreMessage::Heartbeat(StoreHeartbeat { link, ..StoreHeartbeat::default() }),
            StoreMessage::Probe(Probe {
                lane: Lane::Snapshot,
                incarnation: Incarnation(5),
                sent_at: Instant(6),
            }),
            StoreMessage::Barrier(BarrierMessage::Request(BarrierRequest {
                id,
                version: 4,
                ts: Timestamp(5),
            })),
            StoreMessage::Support(SupportMessage::Question(question)),
            StoreMessage::Support(SupportMessage::Confirmation(Confirmation {
                question,
                epoch,
                time: Some(types::WallTime(11)),
            })),
            StoreMessage::Sleep(SleepMessage::Digest(SleepDigest { count: 3, sum: u64::MAX })),
            StoreMessage::Sleep(SleepMessage::Compare),
            StoreMessage::Sleep(SleepMessage::Sleepers(SleeperList { section, sleepers: sleepers.to_vec() })),
        ];
        for (index, epoch, kind) in
            [(Some(Index(6)), epoch, DeadKind::Expired), (None, None, DeadKind::Deleted)]
        {
            messages.extend([
                StoreMessage::Barrier(BarrierMessage::Response(BarrierResponse { id, index })),
                StoreMessage::Support(SupportMessage::Answer { request, epoch, held_micros: 7 }),
                StoreMessage::DeadRows(DeadRows { region_id, kind, range: KeyRange::new("a", "b") }),
            ]);
        }
        for step in [ReleaseStep::Asked, ReleaseStep::Granted, ReleaseStep::Acknowledged] {
            let follower = Follower { region_id, peer_id: PeerId(4), term: Term(5) };
            messages.push(StoreMessage::Support(SupportMessage::Release(step, vec![follower])));
        }
        messages
    }

    pub(super) fn every_kind() -> Vec<StoreMessage> {
        let pairs = vec![(Bytes::from_static(b"k"), Bytes::from_static(b"v"))];
        let checksum = SnapshotChunk::checksum_of(0, &pairs);
        let acks = [
            SnapshotStatus::Continue { next_chunk: 3 },
            SnapshotStatus::Done,
            SnapshotStatus::Refused("no room".to_owned()),
        ];
        let mut messages = vec![
            append(),
            StoreMessage::Heartbeat(StoreHeartbeat {
                sync_mark: Some(SyncMark { incarnation: Incarnation(1), count: 2, nonce: 3 }),
                heard_mark: Some(SyncMark::default()),
                support_request: Some(SupportRequest { run: 8, sent_at: Instant(9) }),
                incarnation: Incarnation(2),
                number: 9,
                heard_number: 8,
                heard_incarnation: Incarnation(4),
                wall: WallTime(5),
                clock_error_ms: Some(-3),
                unfitness: Unfitness::from_bits(6),
                sync_micros: 7,
                link: LinkReport::default(),
            }),
            StoreMessage::Snapshot(SnapshotMessage::Header(Box::new(header()))),
            StoreMessage::Snapshot(SnapshotMessage::Header(Box::new(SnapshotHeader {
                last_split: None,
                ..header()
            }))),
            StoreMessage::Snapshot(SnapshotMessage::Chunk(SnapshotChunk {
                id: 5,
                number: 0,
                pairs,
                checksum,
                is_last: true,
            })),
            StoreMessage::Placement(PlacementMessage {
                id: 1,
                is_response: false,
                body: Bytes::from_static(b"q"),
            }),
            StoreMessage::Placement(PlacementMessage {
                id: 1,
                is_response: true,
                body: Bytes::from_static(b"a"),
            }),
            StoreMessage::Membership(MembershipMessage::Question {
                region_id: RegionId(2),
                peer_id: PeerId(3),
                epoch: Epoch::default(),
            }),
            StoreMessage::Membership(MembershipMessage::Absorbed {
                region_id: RegionId(3),
                peer_id: PeerId(4),
                successor: RegionId(2),
                version: 5,
            }),
            StoreMessage::Membership(MembershipMessage::Removed {
                peer_id: PeerId(3),
                region: header().region,
            }),
        ];
        messages.extend(about_links_and_leases());
        messages.extend(
            acks.map(|status| StoreMessage::Snapshot(SnapshotMessage::Ack(SnapshotAck { id: 5, status }))),
        );
        messages
    }

    /// Fills a frame with as many of the smallest items as `size_of` allows.
    #[test]
    fn a_full_frame_of_the_smallest_items_is_not_too_large_for_its_receiver() {
        let StoreMessage::Raft(mut envelope) = append() else { panic!("an append is a Raft message") };
        if let MessageBody::Append { entries, .. } = &mut envelope.message.body {
            let smallest = Entry { payload: Bytes::new(), ..entries[0].clone() };
            *entries = vec![smallest; FRAME_BYTES_MAX / ITEM_OVERHEAD_BYTES];
        }
        let sleepers = SleepMessage::Sleepers(SleeperList {
            section: Section { first: RegionId(0), last: RegionId(9), at: 0, count: 1 },
            sleepers: vec![
                Sleeper { region_id: RegionId(2), term: Term(3) };
                FRAME_BYTES_MAX / ITEM_OVERHEAD_BYTES
            ],
        });
        let mut frames = vec![vec![StoreMessage::Raft(envelope)], vec![StoreMessage::Sleep(sleepers)]];
        let full = |message: StoreMessage| {
            let count = FRAME_BYTES_MAX / size_of(&message);
            vec![message; count]
        };
        frames.extend(every_kind().into_iter().map(full));
        for messages in frames {
            let first = messages[0].clone();
            let messages = messages.into_iter().map(|message| encode(message).expect("it can be encoded"));
            let frame =
                wire::Frame { messages: messages.collect(), ..wire::Frame::default() }.encode_to_vec();
            assert!(!is_excessive::<wire::Frame>(&frame), "{:.200}", format!("{first:?}"));
        }
    }

    #[test]
    fn every_kind_of_message_survives_the_wire() {
        for message in every_kind() {
            let bytes = encode(message.clone()).expect("it can be encoded").encode_to_vec();
            assert!(size_of(&message) >= bytes.len(), "{message:?} takes {} bytes", bytes.len());
            let read = wire::StoreMessage::decode(Bytes::from(bytes)).expect("it can be read");
            assert_eq!(decode(read), Ok(message));
        }
    }

    #[test]
    fn an_unknown_message_is_an_error() {
        assert!(decode(wire::StoreMessage { message: None }).is_err());
        assert!(decode_lane(0).is_err());
        assert!(decode_lane(9).is_err());
        let ack = wire::SnapshotAck { status: 77, ..Default::default() };
        assert!(StoreMessage::try_from(Body::SnapshotAck(ack)).is_err());
    }

    #[test]
    fn a_list_of_sleepers_needs_regions_in_order_and_a_divisor() {
        let is_valid = |ids: [u64; 2], count| {
            let sleepers = ids.map(|region_id| wire::Sleeper { region_id, term: 1 }).to_vec();
            let list = wire::SleeperList { count, last_region_id: 9, sleepers, ..Default::default() };
            StoreMessage::try_from(Body::SleeperList(list)).is_ok()
        };
        assert!(is_valid([1, 2], 1));
        assert!(!is_valid([2, 1], 1) && !is_valid([0, 1], 1) && !is_valid([1, 2], 0));
    }
}
