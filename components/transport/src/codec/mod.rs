//! Conversions of the messages between stores. `proto` converts Raft messages; this module converts the others.

mod barrier;
mod batch;
mod dead_rows;
mod link;
#[cfg(test)]
mod properties;
mod sleep;
mod support;

use proto::{
    convert::{Error, PeerMessage, Result},
    raft as wire,
};
use raft::MessageBody;
use store::{
    Lane, MembershipMessage, PlacementMessage, RaftEnvelope, ReleaseStep, SleepMessage, SnapshotAck,
    SnapshotChunk, SnapshotHeader, SnapshotMessage, SnapshotStatus, StoreHeartbeat, StoreMessage,
    SupportMessage, SyncMark, Unfitness,
};
use types::{Entry, Incarnation, PeerId, PeerIdentity, Region, RegionId, SplitTrace, Term, WallTime};
use wire::store_message::Message as Body;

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
        StoreMessage::Heartbeat(_) | StoreMessage::Probe(_) | StoreMessage::Barrier(_) => 0,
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
        StoreMessage::Membership(MembershipMessage::Question { .. } | MembershipMessage::Absorbed { .. }) => {
            0
        }
        StoreMessage::Membership(MembershipMessage::Removed { region, .. }) => size_of_region(region),
        StoreMessage::Sleep(message) => sleep::size_of(message),
        StoreMessage::Support(message) => support::size_of(message),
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
    let body = match message {
        StoreMessage::Raft(envelope) => Body::Raft(encode_raft(envelope)?),
        StoreMessage::Heartbeat(heartbeat) => Body::Beat(encode_heartbeat(heartbeat)),
        StoreMessage::Snapshot(SnapshotMessage::Header(header)) => {
            Body::SnapshotHeader(encode_header(*header))
        }
        StoreMessage::Snapshot(SnapshotMessage::Chunk(chunk)) => Body::SnapshotChunk(encode_chunk(chunk)),
        StoreMessage::Snapshot(SnapshotMessage::Ack(ack)) => Body::SnapshotAck(encode_ack(ack)),
        StoreMessage::Placement(PlacementMessage { id, is_response: false, body }) => {
            Body::PlacementRequest(wire::PlacementRequest { id, body })
        }
        StoreMessage::Placement(PlacementMessage { id, is_response: true, body }) => {
            Body::PlacementResponse(wire::PlacementResponse { id, body })
        }
        StoreMessage::Membership(MembershipMessage::Question { region_id, peer_id, epoch }) => {
            Body::MembershipQuestion(wire::MembershipQuestion {
                region_id: region_id.0,
                peer_id: peer_id.0,
                epoch: Some(epoch.into()),
            })
        }
        StoreMessage::Membership(MembershipMessage::Absorbed { region_id, peer_id, successor, version }) => {
            Body::MembershipAbsorbed(wire::MembershipAbsorbed {
                region_id: region_id.0,
                peer_id: peer_id.0,
                successor_id: successor.0,
                version,
            })
        }
        StoreMessage::Membership(MembershipMessage::Removed { peer_id, region }) => {
            Body::MembershipRemoved(wire::MembershipRemoved {
                peer_id: peer_id.0,
                region: Some(region.into()),
            })
        }
        StoreMessage::Sleep(message) => sleep::encode(message),
        StoreMessage::Support(message) => support::encode(message),
        StoreMessage::DeadRows(rows) => Body::DeadRows(dead_rows::encode(rows)),
        StoreMessage::Barrier(message) => barrier::encode(message),
        StoreMessage::Probe(probe) => Body::Probe(link::encode_probe(probe)),
    };
    Ok(wire::StoreMessage { message: Some(body) })
}

/// Converts a message from the wire, or those of a batch up to the first malformed one.
pub(crate) fn decode_into(message: wire::StoreMessage, decoded: &mut Vec<StoreMessage>) -> Result<()> {
    let Some(Body::RaftBatch(batch)) = message.message else {
        return decode(message).map(|it| decoded.push(it));
    };
    batch::read(&batch, decoded)
}

pub(crate) fn decode(message: wire::StoreMessage) -> Result<StoreMessage> {
    let body = required(message.message, "StoreMessage", "a known message")?;
    Ok(match body {
        Body::Raft(message) => StoreMessage::Raft(decode_raft(message)?),
        Body::Beat(heartbeat) => StoreMessage::Heartbeat(decode_heartbeat(heartbeat)),
        Body::SnapshotHeader(header) => {
            StoreMessage::Snapshot(SnapshotMessage::Header(Box::new(decode_header(header)?)))
        }
        Body::SnapshotChunk(chunk) => StoreMessage::Snapshot(SnapshotMessage::Chunk(decode_chunk(chunk))),
        Body::SnapshotAck(ack) => StoreMessage::Snapshot(SnapshotMessage::Ack(decode_ack(ack)?)),
        Body::PlacementRequest(wire::PlacementRequest { id, body }) => {
            StoreMessage::Placement(PlacementMessage { id, is_response: false, body })
        }
        Body::PlacementResponse(wire::PlacementResponse { id, body }) => {
            StoreMessage::Placement(PlacementMessage { id, is_response: true, body })
        }
        Body::MembershipQuestion(question) => StoreMessage::Membership(MembershipMessage::Question {
            region_id: RegionId(non_zero(question.region_id, "MembershipQuestion", "region_id")?),
            peer_id: PeerId(non_zero(question.peer_id, "MembershipQuestion", "peer_id")?),
            epoch: required(question.epoch, "MembershipQuestion", "epoch")?.into(),
        }),
        Body::MembershipAbsorbed(absorbed) => {
            let message = "MembershipAbsorbed";
            StoreMessage::Membership(MembershipMessage::Absorbed {
                region_id: RegionId(non_zero(absorbed.region_id, message, "region_id")?),
                peer_id: PeerId(non_zero(absorbed.peer_id, message, "peer_id")?),
                successor: RegionId(non_zero(absorbed.successor_id, message, "successor_id")?),
                version: absorbed.version,
            })
        }
        Body::MembershipRemoved(removed) => StoreMessage::Membership(MembershipMessage::Removed {
            peer_id: PeerId(non_zero(removed.peer_id, "MembershipRemoved", "peer_id")?),
            region: required(removed.region, "MembershipRemoved", "region")?.try_into()?,
        }),
        Body::SleepDigest(digest) => StoreMessage::Sleep(sleep::decode_digest(digest)),
        Body::SleepCompare(wire::SleepCompare {}) => StoreMessage::Sleep(SleepMessage::Compare),
        Body::SleeperList(list) => StoreMessage::Sleep(sleep::decode_list(list)?),
        Body::RaftBatch(_) => {
            return Err(Error::Inconsistent { message: "RaftBatch", reason: "it is not one message" });
        }
        Body::DeadRows(rows) => StoreMessage::DeadRows(dead_rows::decode(rows)?),
        Body::BarrierRequest(request) => StoreMessage::Barrier(barrier::decode_request(request)?),
        Body::BarrierResponse(response) => StoreMessage::Barrier(barrier::decode_response(response)?),
        Body::Probe(probe) => StoreMessage::Probe(link::decode_probe(probe)?),
        Body::SupportAnswer(answer) => support::decode_answer(answer)?,
        Body::EpochQuestion(question) => {
            StoreMessage::Support(SupportMessage::Question(support::decode_question(question)))
        }
        Body::EpochConfirmation(answer) => support::decode_confirmation(answer)?,
        Body::SupportQuestion(list) => support::decode_release(ReleaseStep::Asked, list)?,
        Body::SupportRelease(list) => support::decode_release(ReleaseStep::Granted, list)?,
        Body::SupportReleased(list) => support::decode_release(ReleaseStep::Acknowledged, list)?,
    })
}

/// Returns a lane's number on the wire.
pub(crate) fn encode_lane(lane: Lane) -> i32 {
    match lane {
        Lane::Liveness => wire::Lane::Liveness,
        Lane::Append => wire::Lane::Append,
        Lane::Snapshot => wire::Lane::Snapshot,
    }
    .into()
}

/// Returns the lane with this number on the wire.
pub(crate) fn decode_lane(number: i32) -> Result<Lane> {
    match wire::Lane::try_from(number) {
        Ok(wire::Lane::Liveness) => Ok(Lane::Liveness),
        Ok(wire::Lane::Append) => Ok(Lane::Append),
        Ok(wire::Lane::Snapshot) => Ok(Lane::Snapshot),
        Ok(wire::Lane::Unspecified) | Err(_) => {
            Err(Error::UnknownNumber { message: "LaneOpen", field: "lane", number: number.into() })
        }
    }
}

fn encode_raft(envelope: RaftEnvelope) -> Result<wire::RaftMessage> {
    let RaftEnvelope {
        region_id,
        from,
        to,
        range,
        replicated_index,
        is_quarantined,
        sync_mark,
        support_epoch,
        message,
    } = envelope;
    let message = PeerMessage { region_id, from, to, epoch: None, range, replicated_index, message };
    Ok(wire::RaftMessage {
        is_quarantined,
        sync_mark: sync_mark.map(|it| encode_mark(*it)),
        support_epoch: support::encode_epoch(support_epoch),
        ..message.try_into()?
    })
}

fn decode_raft(message: wire::RaftMessage) -> Result<RaftEnvelope> {
    let support_epoch = support::decode_epoch(message.support_epoch);
    let (is_quarantined, sync_mark) =
        (message.is_quarantined, message.sync_mark.map(decode_mark).map(Box::new));
    let PeerMessage { region_id, from, to, epoch: _, range, replicated_index, message } =
        message.try_into()?;
    Ok(RaftEnvelope {
        region_id,
        from,
        to,
        range,
        replicated_index,
        is_quarantined,
        sync_mark,
        support_epoch,
        message,
    })
}

fn encode_heartbeat(heartbeat: StoreHeartbeat) -> wire::Beat {
    wire::Beat {
        incarnation: heartbeat.incarnation.0,
        number: heartbeat.number,
        heard_incarnation: heartbeat.heard_incarnation.0,
        heard_number: heartbeat.heard_number,
        wall_millis: heartbeat.wall.0,
        clock_error_millis: heartbeat.clock_error_ms,
        unfitness: heartbeat.unfitness.bits(),
        sync_mark: heartbeat.sync_mark.map(encode_mark),
        heard_mark: heartbeat.heard_mark.map(encode_mark),
        support_request: heartbeat.support_request.map(support::encode_request),
        link: link::encode_report(heartbeat.link),
        sync_micros: heartbeat.sync_micros,
    }
}

fn decode_heartbeat(heartbeat: wire::Beat) -> StoreHeartbeat {
    StoreHeartbeat {
        incarnation: Incarnation(heartbeat.incarnation),
        number: heartbeat.number,
        heard_number: heartbeat.heard_number,
        heard_incarnation: Incarnation(heartbeat.heard_incarnation),
        wall: WallTime(heartbeat.wall_millis),
        clock_error_ms: heartbeat.clock_error_millis,
        unfitness: Unfitness::from_bits(heartbeat.unfitness),
        sync_mark: heartbeat.sync_mark.map(decode_mark),
        heard_mark: heartbeat.heard_mark.map(decode_mark),
        support_request: heartbeat.support_request.map(support::decode_request),
        link: link::decode_report(heartbeat.link.unwrap_or_default()),
        sync_micros: heartbeat.sync_micros,
    }
}

fn encode_mark(SyncMark { incarnation, count, nonce }: SyncMark) -> wire::SyncMark {
    wire::SyncMark { incarnation: incarnation.0, count, nonce }
}

fn decode_mark(wire::SyncMark { incarnation, count, nonce }: wire::SyncMark) -> SyncMark {
    SyncMark { incarnation: Incarnation(incarnation), count, nonce }
}

fn encode_header(header: SnapshotHeader) -> wire::SnapshotHeader {
    wire::SnapshotHeader {
        snapshot_id: header.id,
        region: Some(header.region.into()),
        from: Some(header.from.into()),
        to: Some(header.to.into()),
        term: header.term.0,
        position: Some(header.position.into()),
        configuration: Some(header.configuration.into()),
        region_clock_millis: header.region_clock.0,
        total_bytes_estimate: 0,
        last_split: header.last_split.map(Into::into),
    }
}

fn decode_header(header: wire::SnapshotHeader) -> Result<SnapshotHeader> {
    const NAME: &str = "SnapshotHeader";
    Ok(SnapshotHeader {
        id: header.snapshot_id,
        from: PeerIdentity::try_from(required(header.from, NAME, "from")?)?,
        to: PeerIdentity::try_from(required(header.to, NAME, "to")?)?,
        term: Term(header.term),
        region: required(header.region, NAME, "region")?.try_into()?,
        position: required(header.position, NAME, "position")?.into(),
        configuration: required(header.configuration, NAME, "configuration")?.try_into()?,
        region_clock: WallTime(header.region_clock_millis),
        last_split: header.last_split.map(SplitTrace::try_from).transpose()?,
    })
}

fn encode_chunk(chunk: SnapshotChunk) -> wire::SnapshotChunk {
    wire::SnapshotChunk {
        snapshot_id: chunk.id,
        number: chunk.number,
        pairs: chunk.pairs.into_iter().map(|(key, value)| wire::SnapshotPair { key, value }).collect(),
        checksum: chunk.checksum,
        is_last: chunk.is_last,
    }
}

fn decode_chunk(chunk: wire::SnapshotChunk) -> SnapshotChunk {
    SnapshotChunk {
        id: chunk.snapshot_id,
        number: chunk.number,
        pairs: chunk.pairs.into_iter().map(|pair| (pair.key, pair.value)).collect(),
        checksum: chunk.checksum,
        is_last: chunk.is_last,
    }
}

fn encode_ack(ack: SnapshotAck) -> wire::SnapshotAck {
    let (status, next_chunk, reason) = match ack.status {
        SnapshotStatus::Continue { next_chunk } => {
            (wire::SnapshotStatus::Continue, next_chunk, String::new())
        }
        SnapshotStatus::Done => (wire::SnapshotStatus::Done, 0, String::new()),
        SnapshotStatus::Refused(reason) => (wire::SnapshotStatus::Refused, 0, reason),
    };
    wire::SnapshotAck { snapshot_id: ack.id, next_chunk, status: status.into(), reason }
}

fn decode_ack(ack: wire::SnapshotAck) -> Result<SnapshotAck> {
    let status = match wire::SnapshotStatus::try_from(ack.status) {
        Ok(wire::SnapshotStatus::Continue) => SnapshotStatus::Continue { next_chunk: ack.next_chunk },
        Ok(wire::SnapshotStatus::Done) => SnapshotStatus::Done,
        Ok(wire::SnapshotStatus::Refused) => SnapshotStatus::Refused(ack.reason),
        Ok(wire::SnapshotStatus::Unspecified) | Err(_) => {
            let number = ack.status.into();
            return Err(Error::UnknownNumber { message: "SnapshotAck", field: "status", number });
        }
    };
    Ok(SnapshotAck { id: ack.snapshot_id, status })
}

fn non_zero(value: u64, message: &'static str, field: &'static str) -> Result<u64> {
    if value == 0 { Err(Error::Missing { message, field }) } else { Ok(value) }
}

fn required<T>(value: Option<T>, message: &'static str, field: &'static str) -> Result<T> {
    value.ok_or(Error::Missing { message, field })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use proto::{Message as _, size::is_excessive};
    use raft::{Echo, Message};
    use store::{Section, Sleeper, SleeperList};
    use types::{
        Chain, ConfigurationChange, EntryKind, Epoch, Index, Instant, KeyRange, LogPosition, PeerRole,
        StoreId,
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
            support_epoch: support::decode_epoch(7),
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
        }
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
                support_request: Some(store::SupportRequest { run: 8, sent_at: types::Instant(9) }),
                incarnation: Incarnation(2),
                number: 9,
                heard_number: 8,
                heard_incarnation: Incarnation(4),
                wall: WallTime(5),
                clock_error_ms: Some(-3),
                unfitness: Unfitness::from_bits(6),
                sync_micros: 7,
                link: store::LinkReport::default(),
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
        messages.extend(sleep::tests::every_kind().into_iter().map(StoreMessage::Sleep));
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
        assert!(decode_ack(wire::SnapshotAck { status: 77, ..Default::default() }).is_err());
    }
}
