//! The judgement of a run: everything that limits the value of its figures.

use std::{fmt, time::Duration};

use ctl::{Code, counted};
use serde::{Deserialize, Serialize};

use super::Report;
use crate::{
    figures::{float, percent, short, size, whole},
    limits::{CLIENT_CORES_MAX, HISTORY_LEN_MAX, LAG_MAX, OUTAGE_MIN},
    record::Gap,
};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Verdict {
    /// The worst status of the findings.
    status: Option<Status>,
    pub(crate) is_client_limited: bool,
    pub(crate) is_rate_kept: bool,
    /// False if pending compactions have grown. Absent: the run is too short to tell, or the stores do not show them.
    pub(crate) is_sustainable: Option<bool>,
    pub(crate) was_interrupted: bool,
    /// Requests that were due and not sent.
    pub(crate) unsent: u64,
    /// The growth of the requests that were due and had not ended.
    #[serde(default)]
    pub(crate) backlog: u64,
    /// The share of failed and undetermined requests among all that ended.
    pub(crate) error_ratio: f64,
    pub(crate) error_ratio_max: f64,
    pub(crate) is_within_errors: bool,
    /// The times in which some region had requests, and no success for a second or more.
    #[serde(default)]
    pub(crate) outages: Vec<Gap>,
    /// The worst one first.
    #[serde(default)]
    pub(crate) findings: Vec<Finding>,
    /// The texts of the findings.
    pub(crate) notes: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Status {
    Ok,
    /// The figures are not those of a sound cluster under the load that was asked for.
    Warning,
    /// The run is no result.
    Failed,
    /// The cluster has given a wrong answer.
    Violation,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Finding {
    pub(crate) status: Status,
    /// A word for programs.
    pub(crate) kind: String,
    pub(crate) text: String,
}

/// The facts of a run that only its verdict reports.
#[derive(Default)]
pub(crate) struct Facts {
    pub(crate) unsent_count: u64,
    pub(crate) backlog_growth: u64,
    /// The way in which the leaders of `--regions` were not spread.
    pub(crate) imbalance: Option<String>,
    pub(crate) was_interrupted: bool,
    pub(crate) lag_p99: Duration,
    pub(crate) first_error: Option<String>,
    /// The ways in which started stores have ended by themselves.
    pub(crate) exits: Vec<String>,
    pub(crate) error_ratio_max: f64,
    pub(crate) miss_ratio_max: f64,
}

/// Judges a report, without a look at the verdict that it has.
pub(crate) fn judge(report: &Report, facts: &Facts) -> Verdict {
    let done_count: f64 = report.ops.values().map(|requests| float(requests.count)).sum();
    let error_ratio = report.error_count() / (done_count + report.error_count()).max(1.0);
    let is_history_full = report.verification.as_ref().is_some_and(|it| it.is_history_full);
    let mut verdict = Verdict {
        is_client_limited: report.client.cores >= CLIENT_CORES_MAX,
        is_rate_kept: facts.unsent_count == 0
            && facts.lag_p99 <= LAG_MAX
            && facts.backlog_growth == 0
            && report.has_reached_rate(),
        is_sustainable: report.costs.debt_growth().map(|bytes| bytes == 0.0),
        was_interrupted: facts.was_interrupted && !is_history_full,
        unsent: facts.unsent_count,
        backlog: facts.backlog_growth,
        error_ratio,
        error_ratio_max: facts.error_ratio_max,
        is_within_errors: done_count > 0.0 && error_ratio <= facts.error_ratio_max,
        outages: outages(report),
        ..Verdict::default()
    };
    verdict.judge_answers(report);
    verdict.judge_requests(report, facts, done_count);
    verdict.judge_cluster(report, facts);
    verdict.judge_load(report, facts);
    verdict.findings.sort_by_key(|finding| std::cmp::Reverse(finding.status));
    verdict.status = Some(verdict.findings.first().map_or(Status::Ok, |worst| worst.status));
    verdict.notes = verdict.findings.iter().map(|finding| finding.text.clone()).collect();
    verdict
}

/// Returns the long gaps that reach beyond the warm-up. Those that overlap are one.
fn outages(report: &Report) -> Vec<Gap> {
    let is_long =
        |gap: &Gap| gap.seconds >= OUTAGE_MIN.as_secs_f64() && report.since_warmup(gap.end_seconds()) > 0.0;
    let mut gaps: Vec<_> =
        report.series.iter().filter_map(|second| second.longest_gap).filter(is_long).collect();
    gaps.sort_by(|one, other| one.at_seconds.total_cmp(&other.at_seconds));
    gaps.dedup_by(|later, earlier| {
        let overlaps = later.at_seconds < earlier.end_seconds();
        if overlaps {
            earlier.seconds = earlier.seconds.max(later.end_seconds() - earlier.at_seconds);
        }
        overlaps
    });
    gaps
}

impl Verdict {
    pub(crate) fn status(&self) -> Status {
        self.status.unwrap_or(if self.is_within_errors { Status::Ok } else { Status::Failed })
    }

    fn find(&mut self, status: Status, kind: &str, text: String) {
        self.findings.push(Finding { status, kind: kind.to_owned(), text });
    }

    fn judge_answers(&mut self, report: &Report) {
        if let Some(violation) = report.audits.as_ref().and_then(|audits| audits.violation.clone()) {
            self.find(Status::Violation, "wrong_sum", violation);
        }
        if let Some(error) = report.audits.as_ref().and_then(|audits| audits.error.as_ref()) {
            self.find(
                Status::Failed,
                "not_read_back",
                format!("the accounts could not be read back: {error}"),
            );
        }
        let Some(checked) = &report.verification else { return };
        let keys = |count| counted(count, "key");
        if checked.wrong_key_count > 0 {
            self.find(
                Status::Violation,
                "not_linearizable",
                format!("not linearizable: {}", keys(checked.wrong_key_count)),
            );
        }
        if let Some(error) = &checked.read_back_error {
            self.find(Status::Failed, "not_read_back", format!("not all keys could be read back: {error}"));
        }
        if checked.undecided_key_count > 0 {
            let text = format!(
                "the check has not decided {}; more --keys make it easier",
                keys(checked.undecided_key_count)
            );
            self.find(Status::Warning, "undecided", text);
        }
        if checked.is_history_full {
            let text =
                format!("the load ended early: --verify records {} requests", ctl::count(HISTORY_LEN_MAX));
            self.find(Status::Warning, "history_full", text);
        }
    }

    fn judge_requests(&mut self, report: &Report, facts: &Facts, done_count: f64) {
        if done_count == 0.0 {
            self.find(Status::Failed, "no_success", "no request succeeded".to_owned());
        }
        if let Some(first) = &facts.first_error {
            let (errors, share) =
                (counted(whole(report.error_count()), "request"), percent(self.error_ratio));
            let mut text = format!("{errors} ({share}) failed or stayed undetermined");
            let is_excess = self.error_ratio > self.error_ratio_max;
            if is_excess {
                text += &format!(", and --errors-max allows {}", percent(self.error_ratio_max));
            }
            self.find(
                if is_excess { Status::Failed } else { Status::Ok },
                "errors",
                format!("{text}. The first error: {first}"),
            );
        }
        let reads = || ["get", "scan"].into_iter().filter_map(|kind| report.ops.get(kind));
        let (missing, read_count) =
            reads().fold((0, 0), |(missing, all), it| (missing + it.missing, all + it.count));
        let miss_ratio = float(missing) / float(read_count).max(1.0);
        let text = format!("{} ({}) found no value", counted(missing, "read"), percent(miss_ratio));
        if miss_ratio > facts.miss_ratio_max {
            let hint =
                "first run `sheaf bench load` with the same --keys and --prefix, or raise --misses-max";
            self.find(Status::Failed, "misses", format!("{text}: {hint}"));
        } else if missing > 0 {
            self.find(Status::Ok, "misses", text);
        }
        if report.ops.get("delete").is_some_and(|deletes| deletes.count > report.meta.keys) {
            self.find(
                Status::Warning,
                "keys_used_up",
                "there were more deletes than --keys, so some found no key".to_owned(),
            );
        }
    }

    fn judge_cluster(&mut self, report: &Report, facts: &Facts) {
        for exit in &facts.exits {
            self.find(Status::Failed, "store_ended", exit.clone());
        }
        for address in
            report.costs.absent_stores.iter().filter(|_| report.faults.is_empty() && facts.exits.is_empty())
        {
            let text =
                format!("the store at {address} did not answer, or restarted; its costs are incomplete");
            self.find(Status::Warning, "store_absent", text);
        }
        if report.costs.is_refused {
            let text = "this certificate may not read the stores' metrics, so their costs and the bottleneck are missing";
            self.find(Status::Ok, "no_metrics", text.to_owned());
        }
        self.judge_faults_and_debt(report);
    }

    fn judge_faults_and_debt(&mut self, report: &Report) {
        let is_caused = |gap: &Gap| {
            report
                .faults
                .iter()
                .any(|it| gap.end_seconds() > it.at_seconds && gap.at_seconds < it.until_seconds)
        };
        let (caused, others): (Vec<Gap>, Vec<Gap>) = self.outages.iter().partition(|gap| is_caused(gap));
        for (status, cause, outages) in [(Status::Ok, " from faults", caused), (Status::Warning, "", others)]
        {
            if let Some(longest) = outages.iter().max_by(|one, other| one.seconds.total_cmp(&other.seconds)) {
                let (length, at) = (short(longest.seconds), report.since_warmup(longest.at_seconds));
                let count = counted(outages.len() as u64, "outage");
                self.find(
                    status,
                    "outage",
                    format!("{count}{cause}: a region had no success for {length} from second {at:.1} on"),
                );
            }
        }
        for fault in &report.faults {
            if let Some(error) = &fault.error {
                self.find(
                    Status::Warning,
                    "fault_failed",
                    format!("the fault `{}` has failed: {error}", fault.text),
                );
            }
        }
        match report.faults.last() {
            None if !report.meta.faults.is_empty() => {
                self.find(Status::Warning, "no_fault", "the run ended before its first fault".to_owned())
            }
            Some(last) if last.recovery_seconds.is_none() && last.until_seconds - last.at_seconds > 2.0 => {
                self.find(
                    Status::Warning,
                    "no_recovery",
                    "p99 was not normal again when the run ended".to_owned(),
                );
            }
            Some(_) | None => {}
        }
        if let Some(bytes) = report.costs.debt_growth().filter(|bytes| *bytes > 0.0) {
            self.find(
                Status::Warning,
                "debt",
                format!("this rate cannot be sustained: pending compactions grew by {}", size(bytes)),
            );
        }
    }

    fn judge_load(&mut self, report: &Report, facts: &Facts) {
        if self.is_client_limited {
            let text =
                format!("client-limited: the generator used {:.2} of its one core", report.client.cores);
            self.find(Status::Warning, "client_limited", text);
        }
        if facts.lag_p99 > LAG_MAX {
            self.find(
                Status::Warning,
                "late",
                format!("requests were sent up to {} late (p99)", short(facts.lag_p99.as_secs_f64())),
            );
        }
        if self.unsent > 0 {
            let text = format!(
                "the cluster did not keep up with the rate: {} were due and not sent",
                counted(self.unsent, "request")
            );
            self.find(Status::Warning, "unsent", text);
        }
        if self.backlog > 0 {
            self.find(
                Status::Warning,
                "backlog",
                format!(
                    "the rate was not sustained: the backlog grew by {}",
                    counted(self.backlog, "request")
                ),
            );
        } else if !report.has_reached_rate() {
            self.find(
                Status::Warning,
                "rate_missed",
                format!("the rate was not sustained: {:.0} requests a second succeeded", report.per_second()),
            );
        }
        if let Some(text) = &facts.imbalance {
            self.find(Status::Warning, "not_spread", text.clone());
        }
        if self.was_interrupted {
            self.find(Status::Warning, "interrupted", "interrupted".to_owned());
        }
        if report.meta.is_one_machine {
            let cores = counted(report.meta.host.cores as u64, "core");
            self.find(
                Status::Ok,
                "one_machine",
                format!("the client and the stores share one machine with {cores}"),
            );
        }
    }
}

impl Status {
    /// Returns the exit code. A warning has one of its own only if `is_strict`.
    pub(crate) fn code(self, is_strict: bool) -> Code {
        match self {
            Status::Warning if is_strict => Code::Attention,
            Status::Ok | Status::Warning => Code::Done,
            Status::Failed => Code::Failed,
            Status::Violation => Code::Violation,
        }
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format!("{self:?}").to_lowercase())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verify::Verification;

    /// Returns the status and the kinds of findings of a sound run, after a change.
    fn judged(change: impl Fn(&mut Report, &mut Facts)) -> (Status, Vec<String>) {
        let (mut report, mut facts) = (Report::of_seconds(&[(100, 1); 6]), Facts::default());
        change(&mut report, &mut facts);
        let verdict = judge(&report, &facts);
        (verdict.status(), verdict.findings.into_iter().map(|finding| finding.kind).collect())
    }

    #[test]
    fn the_worst_finding_gives_the_status() {
        type Change = fn(&mut Report, &mut Facts);
        let cases: [(Change, Status, &[&str]); 9] = [
            (|_, facts| facts.backlog_growth = 30, Status::Warning, &["backlog"]),
            (|report, _| report.meta.rate = Some(125.0), Status::Warning, &["rate_missed"]),
            (|_, _| {}, Status::Ok, &[]),
            (
                |report, _| report.series[3].longest_gap = Some(Gap { at_seconds: 1.0, seconds: 3.0 }),
                Status::Warning,
                &["outage"],
            ),
            (
                |report, _| report.costs.absent_stores.push("a:1".to_owned()),
                Status::Warning,
                &["store_absent"],
            ),
            (
                |report, _| {
                    report.costs.pending_compactions = (0..9).map(|at| (0.0, f64::from(at) * 1e8)).collect()
                },
                Status::Warning,
                &["debt"],
            ),
            (|report, _| report.meta.faults.push("kill at 1s".to_owned()), Status::Warning, &["no_fault"]),
            (
                |_, facts| (facts.unsent_count, facts.exits) = (1, vec![String::new()]),
                Status::Failed,
                &["store_ended", "unsent"],
            ),
            (
                |report, _| {
                    report.verification = Some(Verification {
                        wrong_key_count: 1,
                        undecided_key_count: 1,
                        ..Verification::default()
                    })
                },
                Status::Violation,
                &["not_linearizable", "undecided"],
            ),
        ];
        for (change, status, kinds) in cases {
            assert_eq!(judged(change), (status, kinds.iter().map(ToString::to_string).collect()));
        }
    }

    #[test]
    fn gaps_that_overlap_are_one_outage() {
        let mut report = Report::of_seconds(&[(1, 1); 5]);
        for (second, (at_seconds, seconds)) in
            report.series.iter_mut().zip([(0.0, 1.0), (0.0, 2.0), (1.5, 1.5), (3.0, 0.9), (3.5, 1.5)])
        {
            second.longest_gap = Some(Gap { at_seconds, seconds });
        }
        assert_eq!(
            outages(&report),
            [Gap { at_seconds: 0.0, seconds: 3.0 }, Gap { at_seconds: 3.5, seconds: 1.5 }]
        );
    }
}
