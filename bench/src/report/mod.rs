//! The report of a run, which is JSON of the schema `sheaf.bench.run/v1`. New versions only add fields, so each of those may be
//! absent from a file.

mod bottleneck;
mod settings;
mod text;
mod verdict;

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

pub(crate) use self::{
    bottleneck::Bottleneck,
    settings::{Setting, differences},
    verdict::{Facts, Status, Verdict, judge},
};
use crate::{
    costs::{Costs, Servers},
    fault::Impact,
    figures::float,
    host::{FsyncProbe, Host},
    limits::{P99_REQUESTS_MIN, SWEEP_RATIO},
    record::{Percentiles, Second, Tally},
    system::System,
    verify::Verification,
    workload::Kind,
};

pub(crate) const SCHEMA: &str = "sheaf.bench.run/v1";

/// Everything about a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) schema: String,
    pub(crate) meta: Meta,
    pub(crate) phases: Vec<Phase>,
    pub(crate) ops: BTreeMap<String, Requests>,
    /// The distribution, over all regions, of the longest time without a success. `None` if there is only one region.
    pub(crate) region_gaps: Option<Percentiles>,
    /// The delay with which an open loop sent its requests.
    pub(crate) schedule_lag: Option<Percentiles>,
    pub(crate) series: Vec<Second>,
    pub(crate) servers: Servers,
    #[serde(default)]
    pub(crate) costs: Costs,
    #[serde(default)]
    pub(crate) bottleneck: Bottleneck,
    pub(crate) client: ClientUse,
    #[serde(default)]
    pub(crate) faults: Vec<Impact>,
    #[serde(default)]
    pub(crate) events: Vec<Event>,
    pub(crate) verification: Option<Verification>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) audits: Option<crate::bank::Audits>,
    pub(crate) verdict: Verdict,
}

/// The setting of the run: command, workload, cluster and machine.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Meta {
    pub(crate) argv: Vec<String>,
    /// The start of the load, as RFC 3339 writes it.
    pub(crate) date: Option<String>,
    /// The version of the load generator, and its commit if the build knows it.
    pub(crate) version: String,
    pub(crate) commit: Option<String>,
    pub(crate) profile: String,
    pub(crate) rustc: String,
    #[serde(default)]
    pub(crate) system: System,
    /// The different versions of the stores, each with its commit if they name one.
    #[serde(default)]
    pub(crate) store_builds: Vec<String>,
    pub(crate) seed: u64,
    /// `put`, or `95 % get, else put`.
    pub(crate) requests: Option<String>,
    /// `closed, 64 at a time`, or `open, 20000 a second`.
    pub(crate) loop_kind: String,
    /// The requests per second that an open loop was asked for.
    pub(crate) rate: Option<f64>,
    pub(crate) distribution: String,
    pub(crate) keys: u64,
    pub(crate) key_bytes: usize,
    pub(crate) key_order: Option<String>,
    pub(crate) value_bytes: usize,
    pub(crate) compress_ratio: Option<f64>,
    /// Zero means that values do not expire.
    pub(crate) ttl_seconds: Option<u64>,
    /// Regions that hold the keys at the start of the load.
    pub(crate) regions: u64,
    /// Regions that may get requests.
    pub(crate) active_regions: u64,
    #[serde(default)]
    pub(crate) faults: Vec<String>,
    /// The ways in which the client differs from the usual one.
    pub(crate) client_settings: Option<Vec<String>>,
    /// `spawned` or `given`.
    pub(crate) cluster: String,
    /// The addresses, in the order of the numbers that faults have for them.
    pub(crate) stores: Vec<String>,
    pub(crate) store_settings: Vec<String>,
    pub(crate) host: Host,
    /// Latency of the stores' disk, if this process started them.
    pub(crate) fsync: Option<FsyncProbe>,
    /// True if the client and the servers share the cores.
    pub(crate) is_one_machine: bool,
}

/// A phase of the run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Phase {
    pub(crate) name: String,
    pub(crate) seconds: f64,
}

/// The results of the requests of one kind.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Requests {
    pub(crate) count: u64,
    /// The successes within the measured time, divided by that time. `count` also has those that came later.
    pub(crate) per_second: f64,
    /// Reads that found nothing. They are part of `count`.
    pub(crate) missing: u64,
    /// Compare-and-swaps that found another value. They are part of `count`.
    #[serde(default)]
    pub(crate) conflicts: u64,
    pub(crate) bytes: u64,
    pub(crate) failed: BTreeMap<String, u64>,
    pub(crate) undetermined: BTreeMap<String, u64>,
    pub(crate) response: Option<Percentiles>,
    pub(crate) service: Option<Percentiles>,
}

/// The generator's use of CPU.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ClientUse {
    pub(crate) cpu_seconds: f64,
    /// The average use, of the one core that its thread can use.
    pub(crate) cores: f64,
    pub(crate) cpu_micros_per_op: f64,
}

/// A line of the cluster's events.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Event {
    /// The time from the start of the run, by the clock of the store.
    pub(crate) at_seconds: f64,
    pub(crate) text: String,
}

impl Phase {
    pub(crate) fn new(name: &str, length: Duration) -> Phase {
        Phase { name: name.to_owned(), seconds: length.as_secs_f64() }
    }
}

/// Returns the requests by kind, for a measurement of this length.
pub(crate) fn requests(tallies: &BTreeMap<Kind, Tally>, measured: Duration) -> BTreeMap<String, Requests> {
    let named = |errors: &BTreeMap<&str, u64>| {
        errors.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect()
    };
    let requests = |tally: &Tally| Requests {
        count: tally.done_count,
        per_second: float(tally.timely_count) / measured.as_secs_f64().max(1e-9),
        missing: tally.missing_count,
        conflicts: tally.conflict_count,
        bytes: tally.bytes,
        failed: named(&tally.failed),
        undetermined: named(&tally.undetermined),
        response: tally.response.percentiles(),
        service: tally.service.percentiles(),
    };
    tallies.iter().map(|(kind, tally)| (kind.name().to_owned(), requests(tally))).collect()
}

impl Requests {
    /// Returns the number of those that have failed or are undetermined.
    fn error_count(&self) -> f64 {
        self.failed.values().chain(self.undetermined.values()).copied().map(float).sum()
    }
}

impl Report {
    /// Returns the successes per second, of all kinds.
    pub(crate) fn per_second(&self) -> f64 {
        self.ops.values().map(|requests| requests.per_second).sum()
    }

    pub(crate) fn error_count(&self) -> f64 {
        self.ops.values().map(Requests::error_count).sum()
    }

    pub(crate) fn is_open(&self) -> bool {
        self.meta.loop_kind.starts_with("open")
    }

    /// Returns each response time in seconds, with the share of all requests that were no slower. The times ascend.
    pub(crate) fn distribution(&self) -> Vec<(f64, f64)> {
        let mut counts = BTreeMap::<u64, f64>::new();
        for (micros, count) in
            self.ops.values().flat_map(|it| &it.response).flat_map(|it| &it.histogram_micros)
        {
            *counts.entry(*micros).or_default() += float(*count);
        }
        let (total, mut so_far) = (counts.values().sum::<f64>().max(1.0), 0.0);
        let share = |(micros, count)| {
            so_far += count;
            (float(micros) / 1e6, so_far / total)
        };
        counts.into_iter().map(share).collect()
    }

    /// Returns the p99 of all requests, unless too few lie beyond it.
    pub(crate) fn p99(&self) -> Option<f64> {
        let count: u64 = self.ops.values().map(|requests| requests.count).sum();
        self.quantile(0.99).filter(|_| count >= P99_REQUESTS_MIN)
    }

    /// Returns the response time that a share of all requests does not exceed, unless none has succeeded.
    pub(crate) fn quantile(&self, share: f64) -> Option<f64> {
        self.distribution().into_iter().find(|(_, no_slower)| *no_slower >= share).map(|(seconds, _)| seconds)
    }

    /// Returns the whole seconds of the measured time.
    pub(crate) fn measured_seconds(&self) -> impl Iterator<Item = &Second> {
        let is_within = |second: &Second| {
            self.phase_seconds("run").is_none_or(|length| self.since_warmup(second.began_seconds()) < length)
        };
        self.series.iter().filter(move |second| second.is_whole() && !second.is_warmup && is_within(second))
    }

    /// Returns false if an open loop has stayed below its rate by more than noise.
    pub(crate) fn has_reached_rate(&self) -> bool {
        self.meta.rate.is_none_or(|rate| self.per_second() * SWEEP_RATIO >= rate)
    }

    pub(crate) fn phase_seconds(&self, name: &str) -> Option<f64> {
        self.phases.iter().find(|phase| phase.name == name).map(|phase| phase.seconds)
    }

    /// Converts a time from the start of the run to one from the end of the warm-up, which is the clock of `--fault`.
    pub(crate) fn since_warmup(&self, at_seconds: f64) -> f64 {
        at_seconds - self.phase_seconds("warmup").unwrap_or(0.0)
    }
}

#[cfg(test)]
impl Report {
    /// Returns the report of puts in a closed loop. Each second has a number of successes, all with one latency in milliseconds.
    pub(crate) fn of_seconds(seconds: &[(u32, u64)]) -> Report {
        use crate::record::{Ended, Recorder, RequestOutcome};
        let mut recorder = Recorder::new(Duration::ZERO, None);
        for (at, (count, millis)) in (1..).zip(seconds) {
            let ended = Duration::from_secs(at) + Duration::from_millis(*millis);
            for _ in 0..*count {
                let (due, outcome) = (Duration::from_secs(at), RequestOutcome::Done { read_bytes: 0 });
                recorder.on_sent(0, ended);
                recorder.on_ended(Ended {
                    kind: Kind::Put,
                    size_bytes: 10,
                    part: 0,
                    due,
                    sent: due,
                    ended,
                    outcome,
                });
            }
            recorder.on_second(Duration::from_secs(at));
        }
        Report {
            schema: SCHEMA.to_owned(),
            meta: Meta { loop_kind: "closed, 64 at a time".to_owned(), ..Meta::default() },
            ops: requests(recorder.tallies(), Duration::from_secs(seconds.len() as u64)),
            series: recorder.series,
            ..Report::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quantiles_of_all_requests_are_those_that_one_kind_prints() {
        let report = Report::of_seconds(&[(600, 1), (389, 20), (1, 25), (10, 3_170)]);
        let own = report.ops["put"].response.as_ref().unwrap();
        assert_eq!(
            [0.5, 0.99, 1.0].map(|share| report.quantile(share)),
            [Some(own.p50_seconds), own.p99_seconds, Some(own.max_seconds)]
        );
    }
}
