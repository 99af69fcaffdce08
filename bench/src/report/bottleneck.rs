//! The limit of a run: where the time of a write went, and what `sheaf check` found at its end.

use serde::{Deserialize, Serialize};

use super::Report;
use crate::{
    figures::{percent, short},
    limits::CLIENT_CORES_MAX,
    scrape::{CPU_SECONDS, CPU_WAIT_SECONDS, TIMED},
};

/// The stages of a write in the order of [`TIMED`], each with the usual reason for a long one. The last is the rest of a put's time.
const STAGES: [(&str, &str); 5] = [
    ("queue", "regions get more writes than they can log or apply"),
    ("log", "the leader's fsync"),
    ("replication", "the links between stores, or the followers' fsync"),
    ("apply", "CPU or compactions"),
    ("client", "the generator, its link, or the stores' gRPC threads"),
];

/// A figure is absent if no store shows it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Bottleneck {
    /// The mean time of each stage, in the order in which a write passes them.
    stages: Vec<Stage>,
    fsync_seconds: Option<f64>,
    /// The share of their time for which the stores' threads had work, and waited for a CPU.
    cpu_wait_share: Option<f64>,
    /// Absent: `check` was not asked, because the run was too short, or the system or the certificate does not allow it.
    findings: Option<Vec<Finding>>,
    /// The limit in a sentence.
    pub(crate) limit: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Stage {
    name: String,
    seconds: f64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Finding {
    code: String,
    what: String,
}

impl Bottleneck {
    /// `findings` are the codes and texts of `check`.
    pub(crate) fn of(report: &Report, findings: Option<Vec<(&str, String)>>) -> Bottleneck {
        let total = |key: &str| report.servers.total.get(key).copied();
        let [queue, log, replication, apply, fsync_seconds] =
            TIMED.map(|[sum, count]| Some(total(sum.0)? / total(count.0).filter(|count| *count > 0.0)?));
        let in_stores = [queue, log, replication, apply];
        let put = report.ops.get("put").and_then(|puts| puts.service.as_ref()).map(|it| it.mean_seconds);
        let outside =
            put.zip(in_stores.into_iter().sum::<Option<f64>>()).map(|(all, sum)| (all - sum).max(0.0));
        let stages = STAGES.iter().zip(in_stores.into_iter().chain([outside]));
        let stages = stages
            .filter_map(|((name, _), seconds)| Some(Stage { name: (*name).to_owned(), seconds: seconds? }));
        let cpu = total(CPU_WAIT_SECONDS).zip(total(CPU_SECONDS)).filter(|(_, running)| *running > 0.0);
        let finding = |(code, what): (&str, String)| Finding { code: code.to_owned(), what };
        let found = Bottleneck {
            stages: stages.collect(),
            fsync_seconds,
            cpu_wait_share: cpu.map(|(waiting, running)| waiting / (waiting + running)),
            findings: findings.map(|all| all.into_iter().map(finding).collect()),
            limit: None,
        };
        Bottleneck { limit: found.sentence(report.client.cores >= CLIENT_CORES_MAX), ..found }
    }

    fn sentence(&self, is_client_limited: bool) -> Option<String> {
        let client = is_client_limited.then(|| "the generator uses all of its one core".to_owned());
        let findings = self.findings.iter().flatten().map(|it| format!("{} ({})", it.what, it.code));
        let longest =
            self.stages.iter().zip(STAGES).max_by(|one, other| one.0.seconds.total_cmp(&other.0.seconds));
        let longest = longest.map(|(Stage { name, seconds }, (_, reason))| {
            format!("the longest stage of a write is {name}, with {} ({reason})", short(*seconds))
        });
        let parts: Vec<_> = client.into_iter().chain(findings).chain(longest).collect();
        (!parts.is_empty()).then(|| parts.join("; "))
    }

    /// Returns the figures, and then the limit.
    pub(crate) fn lines(&self) -> Vec<String> {
        let stages: Vec<_> =
            self.stages.iter().map(|it| format!("{} {}", it.name, short(it.seconds))).collect();
        let figures = [
            (!stages.is_empty()).then(|| format!("mean write: {}", stages.join(", "))),
            self.fsync_seconds.map(|seconds| format!("fsync {}", short(seconds))),
            self.cpu_wait_share.map(|share| format!("CPU wait {}", percent(share))),
            self.findings.as_ref().filter(|all| all.is_empty()).map(|_| "check finds no shortage".to_owned()),
        ];
        let figures = figures.into_iter().flatten().collect::<Vec<_>>().join("; ");
        Some(figures).filter(|it| !it.is_empty()).into_iter().chain(self.limit.clone()).collect()
    }
}
