//! The progress of the lanes to another store, and their round trip. Store heartbeats have a connection of their own, so they
//! prove nothing about the other lanes. Probes do: one that has arrived shows that all before it has arrived, or is lost.

use std::time::Duration;

use types::{Incarnation, Instant, StoreId};

use super::progress::Progress;
use crate::{
    health::state::{
        other::LinkHealth,
        own::{LaneDelay, SnapshotLanes},
    },
    limits::{
        BACKLOG_MIN, CONGESTION_DELAY_MIN, LANE_STUCK_AFTER, LANE_STUCK_FOR, PROBE_INTERVAL,
        ROUND_TRIP_WINDOW,
    },
    message::{Lane, LinkReport, Probe},
};

/// The lanes that get probes, in the order of [`LinkReport::heard_probes`].
const PROBED: [Lane; 2] = [Lane::Append, Lane::Snapshot];

#[derive(Debug, Default)]
pub(super) struct Link {
    lanes: [Outgoing; 2],
    probed_at: Instant,
    /// The times in the other store's last probes, and the run that sent them.
    heard_probes: (Incarnation, [Instant; 2]),
    /// The other store's last report.
    pub(super) reported: LinkReport,
    /// The last time at which it has reported snapshots that wait behind data that moves.
    snapshots_queued_at: Instant,
    /// The shortest round trips of the last window and of the present one.
    round_trips: [Option<Duration>; 2],
    window_from: Instant,
    /// True if the last round trip took much longer than the shortest.
    is_congested: bool,
}

#[derive(Debug, Default)]
struct Outgoing {
    /// The time in the last acknowledged probe.
    delivered_until: Instant,
    /// The time of the first probe without an acknowledgement, or a little earlier.
    waits_since: Option<Instant>,
    progress: Progress,
    /// The time since the last progress.
    age: Duration,
    /// The last time at which that was too long, until the lane works again.
    stuck_at: Option<Instant>,
}

impl Link {
    /// Returns whether both lanes work, and every probe is acknowledged.
    pub(super) fn is_proven(&self) -> bool {
        self.lanes.iter().all(|lane| lane.waits_since.is_none() && lane.stuck_at.is_none())
    }

    /// Returns the probes that are due. `interval` is the time from one that was acknowledged to the next.
    pub(super) fn probe(&mut self, now: Instant, own: Incarnation, interval: Duration) -> Option<[Probe; 2]> {
        let is_acknowledged = self.lanes.iter().all(|lane| lane.waits_since.is_none());
        if now.since(self.probed_at) < if is_acknowledged { interval } else { PROBE_INTERVAL } {
            return None;
        }
        self.probed_at = now;
        self.lanes.iter_mut().for_each(|lane| lane.waits_since = lane.waits_since.or(Some(now)));
        Some(PROBED.map(|lane| Probe { lane, incarnation: own, sent_at: now }))
    }

    pub(super) fn on_probe(&mut self, probe: Probe) {
        if probe.incarnation > self.heard_probes.0 {
            self.heard_probes = (probe.incarnation, Default::default());
        }
        let (incarnation, times) = &mut self.heard_probes;
        for (_, time) in PROBED.into_iter().zip(times).filter(|(lane, _)| *lane == probe.lane) {
            if probe.incarnation == *incarnation {
                *time = probe.sent_at.max(*time);
            }
        }
    }

    /// Returns this side's part of a heartbeat to the run `to` of the other store.
    pub(super) fn report(&self, now: Instant, to: Incarnation) -> LinkReport {
        let ([appends, snapshots], (incarnation, times)) = (&self.lanes, self.heard_probes);
        LinkReport {
            heard_probes: if incarnation == to { times } else { Default::default() },
            are_appends_stuck: appends.stuck_at.is_some(),
            are_snapshots_queued: snapshots.stuck_at.is_none() && snapshots.backlog(now) >= BACKLOG_MIN,
            ..LinkReport::default()
        }
    }

    /// Takes the report in a heartbeat to this run.
    pub(super) fn on_report(&mut self, now: Instant, report: LinkReport) {
        self.reported = report;
        if report.are_snapshots_queued {
            self.snapshots_queued_at = now;
        }
        for (lane, heard) in self.lanes.iter_mut().zip(report.heard_probes) {
            if lane.delivered_until < heard && heard <= self.probed_at {
                lane.delivered_until = heard;
                lane.waits_since =
                    lane.waits_since.map(|at| at.max(heard)).filter(|_| heard < self.probed_at);
            }
        }
    }

    /// Judges the lanes by their probes, and by the transport's `progress`. A change enters the log.
    pub(super) fn judge(&mut self, now: Instant, to: StoreId, progress: impl Fn(Lane) -> u64) {
        for (lane, it) in PROBED.into_iter().zip(&mut self.lanes) {
            let mark = it.waits_since.map(|_| it.delivered_until.0.wrapping_add(progress(lane)));
            it.age = it.progress.note(now, mark);
            let (store, name) = (to.0, lane.name());
            if it.age > LANE_STUCK_AFTER {
                if it.stuck_at.replace(now).is_none() {
                    tracing::warn!(store, "the {name} lane to store {to} is stuck, although heartbeats pass");
                }
            } else if it.stuck_at.take_if(|at| now.since(*at) > LANE_STUCK_FOR).is_some() {
                tracing::info!(name: telemetry::EVENT, store, "the {name} lane to store {to} works again");
            }
        }
    }

    /// Forgets all waits. While heartbeats do not pass, they tell nothing about a lane.
    pub(super) fn reset(&mut self) {
        (self.lanes, self.round_trips, self.is_congested) = Default::default();
        self.reported = LinkReport { outage_count: self.reported.outage_count, ..LinkReport::default() };
    }

    /// Returns whether appends are stuck in one direction.
    pub(super) fn is_stuck(&self) -> bool {
        let [appends, _] = &self.lanes;
        appends.stuck_at.is_some() || self.reported.are_appends_stuck
    }

    pub(super) fn health(&self, now: Instant) -> LinkHealth {
        let [appends, snapshots] = &self.lanes;
        LinkHealth {
            is_stuck: self.is_stuck(),
            has_backlog: appends.backlog(now) >= BACKLOG_MIN,
            are_snapshots_stuck: snapshots.stuck_at.is_some(),
            is_congested: self.is_congested,
            refuses_entries: self.reported.refuses_entries,
        }
    }

    /// Returns the time since the last progress of the lanes for appends and for snapshots.
    pub(super) fn ages(&self) -> [Duration; 2] {
        self.lanes.each_ref().map(|lane| lane.age)
    }

    /// Returns the lanes that are stuck, or have a backlog.
    pub(super) fn delays(&self, now: Instant, to: StoreId) -> impl Iterator<Item = LaneDelay> {
        let lanes = PROBED.into_iter().zip(&self.lanes);
        lanes
            .map(move |(lane, it)| LaneDelay {
                to,
                lane,
                backlog: it.backlog(now),
                is_stuck: it.stuck_at.is_some(),
            })
            .filter(|it| it.is_stuck || it.backlog >= BACKLOG_MIN)
    }

    pub(super) fn snapshot_lanes(&self) -> SnapshotLanes {
        let [_, lane] = &self.lanes;
        let is_probed = lane.waits_since.is_some() || lane.delivered_until > Instant::ZERO;
        SnapshotLanes {
            delivered_until: (is_probed && lane.stuck_at.is_none()).then_some(lane.delivered_until),
            queued_there_at: self.snapshots_queued_at,
        }
    }

    pub(super) fn on_round_trip(&mut self, now: Instant, time: Duration) {
        if now.since(self.window_from) >= ROUND_TRIP_WINDOW {
            (self.round_trips, self.window_from) = ([self.round_trips[1], None], now);
        }
        self.round_trips[1] = Some(self.round_trips[1].map_or(time, |known| known.min(time)));
        self.is_congested = self.round_trip().is_some_and(|shortest| time > shortest + CONGESTION_DELAY_MIN);
    }

    pub(super) fn round_trip(&self) -> Option<Duration> {
        self.round_trips.into_iter().flatten().min()
    }

    pub(super) fn forgive(&mut self, lateness: Duration) {
        self.lanes.iter_mut().for_each(|lane| lane.progress.forgive(lateness));
    }
}

impl Outgoing {
    fn backlog(&self, now: Instant) -> Duration {
        self.waits_since.map_or(Duration::ZERO, |at| now.since(at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUN: Incarnation = Incarnation(2);

    /// Returns the state of the lane for appends after each second: `.` clear, `b` backlog, `s` stuck. A second is `y` if the lane
    /// delivers probes, `m` if it only moves bytes, and `n` if it does nothing.
    fn play(seconds: &str) -> String {
        let (mut sender, mut receiver, mut now) = (Link::default(), Link::default(), Instant::ZERO);
        let mut moved = 0;
        let play_second = |second| {
            for _ in 0..10 {
                now += Duration::from_millis(100);
                moved += u64::from(second == 'm');
                sender.on_report(now, receiver.report(now, RUN));
                sender.judge(now, StoreId(2), |_| moved);
                let probes = sender.probe(now, RUN, PROBE_INTERVAL).into_iter().flatten();
                probes
                    .filter(|it| second == 'y' || it.lane != Lane::Append)
                    .for_each(|it| receiver.on_probe(it));
            }
            let delays = Vec::from_iter(sender.delays(now, StoreId(2)));
            assert!(delays.iter().all(|it| it.lane == Lane::Append), "{delays:?}");
            delays.first().map_or('.', |it| if it.is_stuck { 's' } else { 'b' })
        };
        seconds.chars().map(play_second).collect()
    }

    #[test]
    fn a_lane_is_stuck_only_if_nothing_moves() {
        assert_eq!(play("yymmmmmmyy"), "...bbbbb..");
        assert_eq!(play("yynnnnyyyyyyy"), "...bsssssss..");
    }

    #[test]
    fn the_probes_of_an_earlier_run_are_not_acknowledged() {
        let (mut link, at) = (Link::default(), Instant::from_millis);
        link.on_probe(Probe { lane: Lane::Append, incarnation: Incarnation(1), sent_at: at(900) });
        assert_eq!(link.report(at(0), RUN).heard_probes, [Instant::ZERO; 2]);
        link.on_probe(Probe { lane: Lane::Append, incarnation: RUN, sent_at: at(5) });
        link.on_probe(Probe { lane: Lane::Snapshot, incarnation: Incarnation(1), sent_at: at(950) });
        assert_eq!(link.report(at(0), RUN).heard_probes, [at(5), Instant::ZERO]);
    }
}
