//! `sheaf bench compare`: the figures of two reports, with the noise of their runs.
//!
//! A closed loop is judged by its throughput. An open loop has the throughput that it was given, and is judged by p50 and p99.

mod noise;

use ctl::{
    Cell, Code,
    Column::{Left, Right},
    Failure, Table,
};
use serde::Serialize;

use self::noise::Figure;
use crate::{
    document::{Document, Labelled},
    figures::{rounded, short},
    report::{Report, Setting, Status, differences},
};

/// The result of a comparison. Pairs have the first report's figure first.
#[derive(Debug, Serialize)]
pub(crate) struct Comparison {
    verdict: &'static str,
    /// The figure that has given the verdict, and its change and noise.
    judged_by: &'static str,
    change_percent: f64,
    noise_percent: f64,
    per_second: [f64; 2],
    p50_seconds: [f64; 2],
    /// Absent: a run has too few requests.
    p99_seconds: Option<[f64; 2]>,
    run_counts: [usize; 2],
    differences: Vec<Setting>,
    /// The findings of the runs that limit their value.
    warnings: Vec<String>,
    #[serde(skip)]
    changes: Vec<Change>,
}

/// The step of a figure from one report to the other.
#[derive(Clone, Copy, Debug)]
struct Change {
    figure: Figure,
    values: [f64; 2],
    /// The logarithms of the ratio, and of the greatest ratio that noise explains.
    step: f64,
    noise: f64,
}

/// Compares two reports. A change of throughput below `noise_min` counts as noise. Different loads need `is_forced`.
pub(crate) fn compare(sides: &[Labelled; 2], noise_min: f64, is_forced: bool) -> ctl::Result<Comparison> {
    let runs = [runs_of(&sides[0])?, runs_of(&sides[1])?];
    let differences = differences(&[runs[0][0], runs[1][0]]);
    let of_load: Vec<_> = differences.iter().filter(|setting| setting.is_of_load).map(describe).collect();
    if !of_load.is_empty() && !is_forced {
        let failure =
            Failure::new(Code::Refused, "the reports cannot be compared, because their loads differ");
        let hint = "repeat one run with the other's flags, or pass --force; `sheaf bench report` shows any runs together";
        return Err(failure.because(&std::io::Error::other(of_load.join("; "))).hint(hint));
    }
    let all_changes = [Figure::Throughput, Figure::P50, Figure::P99].map(|figure| {
        let (values, noise) = figure.measure(&runs, noise_min);
        Change { figure, values, step: (values[1] / values[0]).ln(), noise }
    });
    let is_open = runs.iter().all(|runs| runs[0].is_open());
    let has_p99 = runs.iter().flatten().all(|run| run.p99().is_some());
    let changes = &all_changes[..if has_p99 { 3 } else { 2 }];
    let judged = if is_open { &changes[1..] } else { &changes[..1] };
    // A loss in one figure outweighs a gain in the other.
    let decisive = judged
        .iter()
        .rev()
        .min_by_key(|change| ["slower", "faster", NOISE].iter().position(|it| *it == change.verdict()));
    let decisive = *decisive.expect("some figure is judged");
    let findings = |side: &Labelled| -> Vec<String> {
        let runs = side.runs();
        let findings =
            runs.iter().flat_map(|(label, run)| run.verdict.findings.iter().map(move |it| (label, it)));
        findings
            .filter(|(_, it)| it.status > Status::Ok)
            .map(|(label, it)| format!("{label}: {}", it.text))
            .collect()
    };
    Ok(Comparison {
        verdict: decisive.verdict(),
        judged_by: decisive.figure.name(),
        change_percent: in_percent(decisive.step),
        noise_percent: decisive.noise_percent(),
        per_second: changes[0].values,
        p50_seconds: changes[1].values,
        p99_seconds: changes.get(2).map(|p99| p99.values),
        run_counts: runs.each_ref().map(Vec::len),
        differences,
        warnings: sides.iter().flat_map(findings).collect(),
        changes: changes.to_vec(),
    })
}

const NOISE: &str = "within the noise";

/// Returns the runs of a report, unless they do not show one figure and its noise.
fn runs_of(side: &Labelled) -> ctl::Result<Vec<&Report>> {
    let runs = side.document.runs();
    let reason = if matches!(&side.document, Document::Sweep(sweep) if sweep.points.len() > 1) {
        "it is a sweep, which `sheaf bench report` can overlay on another one"
    } else if runs.iter().any(|run| run.quantile(0.5).is_none_or(|p50| p50 * run.per_second() == 0.0)) {
        "no request has succeeded in it"
    } else if runs.len() == 1 && runs[0].measured_seconds().count() < 3 {
        "a run of less than three seconds does not show its noise"
    } else {
        return Ok(runs);
    };
    Err(Failure::new(Code::Failed, format!("{} cannot be compared: {reason}", side.label)))
}

fn describe(setting: &Setting) -> String {
    let values: Vec<_> = setting.values.iter().flatten().map(String::as_str).collect();
    format!("{}: {}", setting.name, values.join(" → "))
}

fn in_percent(logarithm: f64) -> f64 {
    100.0 * logarithm.exp_m1()
}

impl Change {
    /// Returns the greatest change in the direction of this one that noise explains.
    fn noise_percent(&self) -> f64 {
        in_percent(self.noise.copysign(self.step)).abs()
    }

    fn verdict(&self) -> &'static str {
        match (self.step.abs() > self.noise, (self.step > 0.0) == (self.figure == Figure::Throughput)) {
            (false, _) => NOISE,
            (true, true) => "faster",
            (true, false) => "slower",
        }
    }
}

impl Comparison {
    pub(crate) fn text(&self) -> String {
        let row = |change: &Change| {
            let [before, after] =
                change.values.map(if change.figure == Figure::Throughput { rounded } else { short });
            let (step, noise) = (in_percent(change.step), change.noise_percent());
            [
                change.figure.name().to_owned(),
                before,
                after,
                format!("{step:+.1} %"),
                format!("{noise:.0} %"),
                change.verdict().to_owned(),
            ]
            .map(Cell::from)
        };
        let head = format!(
            "{}: {} {:+.1} %, with a noise of {:.0} %",
            self.verdict, self.judged_by, self.change_percent, self.noise_percent
        );
        let columns = [Left(""), Right("before"), Right("after"), Right("change"), Right("noise"), Left("")];
        let table = Table::new(columns, self.changes.iter().map(row));
        let mut remarks: Vec<_> =
            self.differences.iter().map(|setting| format!("differs in {}", describe(setting))).collect();
        remarks.extend(self.warnings.iter().cloned());
        if self.verdict == NOISE && self.run_counts.contains(&1) {
            remarks.push("To see a smaller change, measure both with --runs 5".to_owned());
        }
        [head, table.to_string(), remarks.join("\n")].join("\n\n").trim_end().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sweep::{self, Point, Sweep};

    fn side(loop_kind: &str, runs: &[&[(u32, u64)]]) -> Labelled {
        let mut runs: Vec<_> = runs.iter().map(|seconds| Report::of_seconds(seconds)).collect();
        runs.iter_mut().for_each(|run| loop_kind.clone_into(&mut run.meta.loop_kind));
        let (schema, points) = (sweep::SCHEMA.to_owned(), vec![Point::new(None, runs, None)]);
        let sweep = Sweep {
            schema,
            over: None,
            p99_max_seconds: None,
            best_value: None,
            next_limit: None,
            stopped: None,
            points,
        };
        Labelled { label: "a.json".to_owned(), document: Document::Sweep(sweep) }
    }

    fn verdict(
        loop_kind: &str,
        before: &[&[(u32, u64)]],
        after: &[&[(u32, u64)]],
    ) -> (&'static str, &'static str) {
        let comparison = compare(&[side(loop_kind, before), side(loop_kind, after)], 0.15, false).unwrap();
        (comparison.verdict, comparison.judged_by)
    }

    #[test]
    fn throughput_counts_only_beyond_the_noise_of_seconds_and_of_runs() {
        let (old, near, far) = (&[(100, 1); 3][..], &[(110, 1); 3][..], &[(130, 1); 3][..]);
        assert_eq!(verdict("closed", &[old], &[far]), ("faster", "ops/s"));
        assert_eq!(verdict("closed", &[far], &[old]).0, "slower");
        assert_eq!(verdict("closed", &[old], &[&[(70, 1), (130, 1), (190, 1)]]).0, NOISE);
        assert_eq!(verdict("closed", &[old], &[near]).0, NOISE);
        assert_eq!(verdict("closed", &[old; 5], &[near; 5]).0, "faster");
        assert_eq!(verdict("closed", &[old; 3], &[old, far, &[(190, 1); 3]]).0, NOISE);
    }

    #[test]
    fn an_open_loop_is_judged_by_the_percentiles_of_all_its_requests() {
        let usual = [(300, 20); 10];
        let mut outage = usual;
        outage[4..8].copy_from_slice(&[(0, 0), (0, 0), (0, 0), (1_200, 3_170)]);
        assert_eq!(verdict("open", &[&usual], &[&outage]), ("slower", "p99"));
        assert_eq!(verdict("open", &[&usual], &[&[(300, 5); 10]]).0, "faster");
        assert_eq!(verdict("open", &[&usual], &[&[(300, 22); 10]]).0, NOISE);
        let p99 = compare(&[side("open", &[&usual]), side("open", &[&outage])], 0.15, false)
            .unwrap()
            .p99_seconds
            .unwrap()[1];
        assert!((p99 - 3.17).abs() < 0.01, "{p99}");
    }

    #[test]
    fn one_stall_is_noise_and_stalls_that_repeat_are_not() {
        let with_stalls = |count: usize| {
            let mut seconds = [(300, 20); 10];
            seconds.iter_mut().step_by(3).take(count).for_each(|second| second.1 = 400);
            verdict("open", &[&[(300, 20); 10]], &[&seconds]).0
        };
        assert_eq!([1, 3].map(with_stalls), [NOISE, "slower"]);
    }

    #[test]
    fn different_loads_are_refused_and_named() {
        let sides = ["open, 300 a second", "open, 600 a second"].map(|kind| side(kind, &[&[(300, 1); 3]]));
        let refusal = compare(&sides, 0.15, false).unwrap_err().to_string();
        assert!(refusal.contains("loop: open, 300 a second → open, 600 a second"), "{refusal}");
        assert!(compare(&sides, 0.15, true).unwrap().text().contains("differs in loop"));
    }
}
