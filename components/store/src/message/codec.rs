//! The conversions of the messages between stores for the wire. A message from the wire is input, and may be malformed.

use std::num::NonZeroU64;

use proto::{
    convert::{Error, Field, PeerMessage, Result, all, is_set, non_zero, required},
    raft::{self as wire, store_message::Message as Body},
};
use types::{Instant, KeyRange, PeerId, RegionId, WallTime};

use super::{
    BarrierId, BarrierMessage, BarrierRequest, BarrierResponse, Confirmation, DeadKind, DeadRows, Follower,
    Lane, LinkReport, MembershipMessage, PlacementMessage, Probe, Question, RaftEnvelope, ReleaseStep,
    Section, SleepDigest, SleepMessage, Sleeper, SleeperList, SnapshotAck, SnapshotChunk, SnapshotHeader,
    SnapshotMessage, SnapshotStatus, StoreHeartbeat, StoreMessage, SupportEpoch, SupportMessage,
    SupportRequest, SyncMark,
};

proto::messages! {
    BarrierId => wire::BarrierId { region_id if is_set, run, number }
    BarrierRequest => wire::BarrierRequest { id, version, ts }
    BarrierResponse => wire::BarrierResponse { id, index }
    Follower => wire::Follower { region_id if is_set, peer_id if is_set, term }
    Probe => wire::Probe { lane, incarnation, sent_at as sent_at_nanos }
    Question => wire::EpochQuestion { run, asker, number }
    SleepDigest => wire::SleepDigest { count, sum }
    Sleeper => wire::Sleeper { region_id if is_set, term }
    SnapshotChunk => wire::SnapshotChunk { id as snapshot_id, number, pairs, checksum, is_last }
    SnapshotHeader => wire::SnapshotHeader {
        id as snapshot_id, from, to, term, region, position, configuration, region_clock as region_clock_millis, last_split,
        size_bytes as total_bytes_estimate, load_id,
    }
    StoreHeartbeat => wire::Beat {
        incarnation, number, heard_number, heard_incarnation, wall as wall_millis, clock_error_ms as clock_error_millis,
        unfitness, sync_micros, sync_mark, heard_mark, support_request, link,
    }
    SupportRequest => wire::SupportRequest { run, sent_at as sent_at_nanos }
    SyncMark => wire::SyncMark { incarnation, count, nonce }
}

proto::enums! { Lane => wire::Lane { Liveness as Liveness, Append as Append, Snapshot as Snapshot } }

proto::fields! {
    LinkReport => Option<wire::LinkReport>: encode_report, |report| Ok(decode_report(report.unwrap_or_default()));
}

impl TryFrom<StoreMessage> for Body {
    type Error = Error;

    fn try_from(message: StoreMessage) -> Result<Body> {
        Ok(match message {
            StoreMessage::Raft(envelope) => Body::Raft(encode_raft(envelope)?),
            StoreMessage::Heartbeat(heartbeat) => Body::Beat(heartbeat.into()),
            StoreMessage::Snapshot(SnapshotMessage::Header(header)) => Body::SnapshotHeader((*header).into()),
            StoreMessage::Snapshot(SnapshotMessage::Chunk(chunk)) => Body::SnapshotChunk(chunk.into()),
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
            StoreMessage::Membership(MembershipMessage::Absorbed {
                region_id,
                peer_id,
                successor,
                version,
            }) => Body::MembershipAbsorbed(wire::MembershipAbsorbed {
                region_id: region_id.0,
                peer_id: peer_id.0,
                successor_id: successor.0,
                version,
            }),
            StoreMessage::Membership(MembershipMessage::Removed { peer_id, region }) => {
                Body::MembershipRemoved(wire::MembershipRemoved {
                    peer_id: peer_id.0,
                    region: Some(region.into()),
                })
            }
            StoreMessage::Sleep(SleepMessage::Digest(digest)) => Body::SleepDigest(digest.into()),
            StoreMessage::Sleep(SleepMessage::Compare) => Body::SleepCompare(wire::SleepCompare {}),
            StoreMessage::Sleep(SleepMessage::Sleepers(list)) => Body::SleeperList(encode_list(list)),
            StoreMessage::Support(message) => encode_support(message),
            StoreMessage::DeadRows(DeadRows { region_id, kind, range: KeyRange { start_key, end_key } }) => {
                let are_expired = kind == DeadKind::Expired;
                Body::DeadRows(wire::DeadRows { region_id: region_id.0, are_expired, start_key, end_key })
            }
            StoreMessage::Barrier(BarrierMessage::Request(it)) => Body::BarrierRequest(it.into()),
            StoreMessage::Barrier(BarrierMessage::Response(it)) => Body::BarrierResponse(it.into()),
            StoreMessage::Probe(probe) => Body::Probe(probe.into()),
        })
    }
}

impl TryFrom<Body> for StoreMessage {
    type Error = Error;

    fn try_from(body: Body) -> Result<StoreMessage> {
        use StoreMessage::{Barrier, Sleep, Snapshot, Support};
        Ok(match body {
            Body::Raft(message) => StoreMessage::Raft(decode_raft(message)?),
            Body::Beat(heartbeat) => StoreMessage::Heartbeat(heartbeat.try_into()?),
            Body::SnapshotHeader(header) => Snapshot(SnapshotMessage::Header(Box::new(header.try_into()?))),
            Body::SnapshotChunk(chunk) => Snapshot(SnapshotMessage::Chunk(chunk.try_into()?)),
            Body::SnapshotAck(ack) => Snapshot(SnapshotMessage::Ack(decode_ack(ack)?)),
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
            Body::SleepDigest(digest) => Sleep(SleepMessage::Digest(digest.try_into()?)),
            Body::SleepCompare(wire::SleepCompare {}) => Sleep(SleepMessage::Compare),
            Body::SleeperList(list) => Sleep(SleepMessage::Sleepers(decode_list(list)?)),
            Body::RaftBatch(_) => {
                return Err(Error::Inconsistent { message: "RaftBatch", reason: "it is not one message" });
            }
            Body::DeadRows(rows) => StoreMessage::DeadRows(DeadRows {
                region_id: RegionId(non_zero(rows.region_id, "DeadRows", "region_id")?),
                kind: if rows.are_expired { DeadKind::Expired } else { DeadKind::Deleted },
                range: KeyRange::new(rows.start_key, rows.end_key),
            }),
            Body::BarrierRequest(request) => Barrier(BarrierMessage::Request(request.try_into()?)),
            Body::BarrierResponse(response) => Barrier(BarrierMessage::Response(response.try_into()?)),
            Body::Probe(probe) => StoreMessage::Probe(probe.try_into()?),
            Body::SupportAnswer(answer) => Support(SupportMessage::Answer {
                request: required(answer.request, "SupportAnswer", "request")?.try_into()?,
                epoch: SupportEpoch::of_field(answer.epoch),
                held_micros: answer.held_micros,
            }),
            Body::EpochQuestion(question) => Support(SupportMessage::Question(question.try_into()?)),
            Body::EpochConfirmation(answer) => Support(SupportMessage::Confirmation(Confirmation {
                question: required(answer.question, "EpochConfirmation", "question")?.try_into()?,
                epoch: SupportEpoch::of_field(answer.epoch),
                time: answer.time_millis.map(WallTime),
            })),
            Body::SupportQuestion(list) => decode_release(ReleaseStep::Asked, list)?,
            Body::SupportRelease(list) => decode_release(ReleaseStep::Granted, list)?,
            Body::SupportReleased(list) => decode_release(ReleaseStep::Acknowledged, list)?,
        })
    }
}

impl SupportEpoch {
    /// Reads an epoch from a message, in which zero stands for none.
    #[inline]
    #[must_use]
    pub fn of_field(number: u64) -> Option<SupportEpoch> {
        NonZeroU64::new(number).map(SupportEpoch)
    }
}

fn encode_epoch(epoch: Option<SupportEpoch>) -> u64 {
    epoch.map_or(0, |epoch| epoch.0.get())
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
        sync_mark: sync_mark.into_wire(),
        support_epoch: encode_epoch(support_epoch),
        ..message.try_into()?
    })
}

fn decode_raft(message: wire::RaftMessage) -> Result<RaftEnvelope> {
    let support_epoch = SupportEpoch::of_field(message.support_epoch);
    let (is_quarantined, sync_mark) =
        (message.is_quarantined, Field::from_wire(message.sync_mark, "RaftMessage", "sync_mark")?);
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

fn encode_report(report: LinkReport) -> Option<wire::LinkReport> {
    (report != LinkReport::default()).then(|| wire::LinkReport {
        append_probe_nanos: report.heard_probes[0].0,
        snapshot_probe_nanos: report.heard_probes[1].0,
        are_appends_stuck: report.are_appends_stuck,
        are_snapshots_queued: report.are_snapshots_queued,
        round_trip_micros: report.round_trip_micros,
        outage_count: report.outage_count.into(),
        refuses_entries: report.refuses_entries,
        may_slow: report.may_slow,
    })
}

fn decode_report(report: wire::LinkReport) -> LinkReport {
    LinkReport {
        heard_probes: [report.append_probe_nanos, report.snapshot_probe_nanos].map(Instant),
        are_appends_stuck: report.are_appends_stuck,
        are_snapshots_queued: report.are_snapshots_queued,
        round_trip_micros: report.round_trip_micros,
        outage_count: u16::try_from(report.outage_count).unwrap_or(u16::MAX),
        refuses_entries: report.refuses_entries,
        may_slow: report.may_slow,
    }
}

fn encode_support(message: SupportMessage) -> Body {
    match message {
        SupportMessage::Answer { request, epoch, held_micros } => Body::SupportAnswer(wire::SupportAnswer {
            request: request.into_wire(),
            epoch: encode_epoch(epoch),
            held_micros,
        }),
        SupportMessage::Question(question) => Body::EpochQuestion(question.into()),
        SupportMessage::Confirmation(Confirmation { question, epoch, time }) => {
            let (question, epoch) = (question.into_wire(), encode_epoch(epoch));
            Body::EpochConfirmation(wire::EpochConfirmation {
                question,
                epoch,
                time_millis: time.map(|time| time.0),
            })
        }
        SupportMessage::Release(step, followers) => {
            let list = wire::Followers { followers: followers.into_wire() };
            match step {
                ReleaseStep::Asked => Body::SupportQuestion(list),
                ReleaseStep::Granted => Body::SupportRelease(list),
                ReleaseStep::Acknowledged => Body::SupportReleased(list),
            }
        }
    }
}

fn decode_release(step: ReleaseStep, list: wire::Followers) -> Result<StoreMessage> {
    Ok(StoreMessage::Support(SupportMessage::Release(step, all(list.followers)?)))
}

fn encode_list(SleeperList { section, sleepers }: SleeperList) -> wire::SleeperList {
    wire::SleeperList {
        first_region_id: section.first.0,
        last_region_id: section.last.0,
        at: section.at,
        count: section.count,
        sleepers: sleepers.into_wire(),
    }
}

/// Refuses a list that is out of order, because the receiver searches it by bisection.
fn decode_list(list: wire::SleeperList) -> Result<SleeperList> {
    let sleepers: Vec<Sleeper> = all(list.sleepers)?;
    let section = Section {
        first: RegionId(list.first_region_id),
        last: RegionId(list.last_region_id),
        at: list.at,
        count: non_zero(list.count, "SleeperList", "count")?,
    };
    if !sleepers.is_sorted() {
        return Err(Error::Inconsistent { message: "SleeperList", reason: "the regions are out of order" });
    }
    Ok(SleeperList { section, sleepers })
}
