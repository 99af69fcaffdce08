//! Conversions of the messages about the progress of a link.

use proto::{convert::Result, raft as wire};
use store::{LinkReport, Probe};
use types::{Incarnation, Instant};

use super::{decode_lane, encode_lane};

pub(super) fn encode_probe(Probe { lane, incarnation, sent_at }: Probe) -> wire::Probe {
    wire::Probe { lane: encode_lane(lane), incarnation: incarnation.0, sent_at_nanos: sent_at.0 }
}

pub(super) fn decode_probe(probe: wire::Probe) -> Result<Probe> {
    let (incarnation, sent_at) = (Incarnation(probe.incarnation), Instant(probe.sent_at_nanos));
    Ok(Probe { lane: decode_lane(probe.lane)?, incarnation, sent_at })
}

pub(super) fn encode_report(report: LinkReport) -> Option<wire::LinkReport> {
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

pub(super) fn decode_report(report: wire::LinkReport) -> LinkReport {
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

#[cfg(test)]
mod tests {
    use store::{Lane, StoreHeartbeat, StoreMessage};

    use super::*;
    use crate::codec;

    #[test]
    fn every_message_comes_back_as_it_was() {
        let link = LinkReport {
            heard_probes: [1, 2].map(Instant),
            are_appends_stuck: true,
            are_snapshots_queued: false,
            round_trip_micros: 3,
            outage_count: 4,
            refuses_entries: true,
            may_slow: true,
        };
        let probe = Probe { lane: Lane::Snapshot, incarnation: Incarnation(5), sent_at: Instant(6) };
        for message in [
            StoreMessage::Heartbeat(StoreHeartbeat { link, ..StoreHeartbeat::default() }),
            StoreMessage::Probe(probe),
        ] {
            assert_eq!(codec::encode(message.clone()).and_then(codec::decode).ok(), Some(message));
        }
    }
}
