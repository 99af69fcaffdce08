//! The tables of `make bench`: `sheaf bench` against Sheaf, and against TiKV and etcd if they are installed. The systems take
//! turns, so that a drift of the machine hits all alike.

use std::{collections::BTreeMap, fs, path::PathBuf};

use anyhow::Result;
use serde_json::{Value, json};
use tests::results::{self, Table};

use crate::systems::{self, PAGE, SYSTEMS, grouped, header, number};

/// The name of each workload, its words, and its kind of request in a report.
const WORKLOADS: [(&str, &str, &str); 3] = [
    ("puts", "put", "put"),
    ("gets", "get", "get"),
    ("transactions", "run --txn --workload batch-put --batch 4", "batch_put"),
];

const REGIONS: [u32; 3] = [1, 128, 1_000];

/// The flags of all runs. A transaction may lose every attempt to a conflict, which the table shows as a warning.
const FLAGS: &str = "--spawn 3 --keys 100k --warmup 2s --errors-max 1%";

/// The requests in flight at full load.
const FULL_CONCURRENCY: u32 = 512;

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The length of each run.
    #[arg(long, default_value_t = 8)]
    seconds: u64,
    /// The number of runs of each load against each system.
    #[arg(long, default_value_t = systems::RUN_COUNT, value_parser = clap::value_parser!(u32).range(1..))]
    runs: u32,
    /// The file for the figures as JSON.
    #[arg(long, default_value = "sheaf-bench-table.json")]
    report: PathBuf,
    /// A directory that keeps the report of each run. A report that is there is not measured again.
    #[arg(long)]
    reports: Option<PathBuf>,
    /// The page whose tables are replaced.
    #[arg(long, default_value = PAGE)]
    page: PathBuf,
}

/// The intensity of a load. Each has its own table.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Full,
    /// Of the rate that the slowest system has had at full load, so that all do the same work.
    Tenth,
    OneClient,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Load {
    level: Level,
    /// The place in [`WORKLOADS`].
    workload: usize,
    regions: u32,
}

/// The reports of a load, by the place of the system, and then by round.
type Runs = BTreeMap<usize, Vec<Value>>;

pub(crate) async fn measure(options: &Options) -> Result<()> {
    Level::ALL.iter().try_for_each(|level| results::check_place(&options.page, level.table()))?;
    let (installed, scratch) = (systems::installed().await?, tempfile::tempdir()?);
    let folder = options.reports.as_deref().unwrap_or_else(|| scratch.path());
    fs::create_dir_all(folder)?;
    let mut results = BTreeMap::<Load, Runs>::new();
    for round in 1..=options.runs {
        for load in Load::all() {
            let line = format!("{} {FLAGS} --duration {}s", load.words(&results), options.seconds);
            for at in installed.iter().copied().filter(|at| load.regions == 1 || SYSTEMS[*at] != "etcd") {
                let name = format!(
                    "{}-{}-{}-{}-{round}",
                    load.level.table(),
                    load.name(),
                    load.regions,
                    SYSTEMS[at]
                );
                let report =
                    systems::kept_report(&folder.join(format!("{name}.json")), SYSTEMS[at], &line).await?;
                println!("{name}: {:.0}/s", load.figure(&report, "per_second"));
                results.entry(load).or_default().entry(at).or_default().push(report);
            }
        }
    }
    let rows = results
        .iter()
        .flat_map(|(load, runs)| runs.iter().map(|(at, reports)| load.json(SYSTEMS[*at], reports)));
    let document = json!({ "schema": "sheaf.bench.table/v2", "rows": Vec::from_iter(rows) });
    fs::write(&options.report, format!("{document:#}\n"))?;
    let firsts =
        results.values().next().into_iter().flatten().map(|(at, reports)| (SYSTEMS[*at], &reports[0]));
    let command = format!("sheaf bench … {FLAGS} --duration {}s --regions N --system NAME", options.seconds);
    let origin = systems::origin(command, options.runs, &Vec::from_iter(firsts));
    for level in Level::ALL {
        if installed.len() == SYSTEMS.len() {
            systems::publish(&options.page, level.table(), &origin, &table(level, &results))?;
        } else {
            println!("{}", results::markdown(&table(level, &results)));
        }
    }
    Ok(())
}

fn table(level: Level, results: &BTreeMap<Load, Runs>) -> Table {
    let (subject, main) = match level {
        Level::Full => ("full load", "per second"),
        Level::Tenth => ("a tenth", "p50, ms"),
        Level::OneClient => ("one client", "p50, ms"),
    };
    let mut table = header(&format!(
        "{subject} | regions | {main}: Sheaf | TiKV | etcd | times as good as TiKV | as etcd | p99, ms | CPU per request, µs | warnings"
    ));
    table.extend(results.iter().filter(|(load, _)| load.level == level).map(|(load, runs)| load.line(runs)));
    table
}

impl Level {
    const ALL: [Level; 3] = [Level::Full, Level::Tenth, Level::OneClient];

    fn table(self) -> &'static str {
        match self {
            Level::Full => "systems",
            Level::Tenth => "tenth",
            Level::OneClient => "lone",
        }
    }
}

impl Load {
    /// Returns the loads, of which the full ones come first.
    fn all() -> impl Iterator<Item = Load> {
        let of = |level, workload| REGIONS.map(|regions| Load { level, workload, regions });
        Level::ALL
            .into_iter()
            .flat_map(move |level| (0..WORKLOADS.len()).flat_map(move |workload| of(level, workload)))
    }

    fn name(self) -> &'static str {
        WORKLOADS[self.workload].0
    }

    fn words(self, results: &BTreeMap<Load, Runs>) -> String {
        let pace = match self.level {
            Level::Full => format!("--concurrency {FULL_CONCURRENCY}"),
            Level::Tenth => {
                let full = results[&Load { level: Level::Full, ..self }].values();
                let least =
                    full.map(|reports| self.figure(&reports[0], "per_second")).fold(f64::MAX, f64::min);
                format!("--rate {:.0}", (least / 10.0).ceil())
            }
            Level::OneClient => "--concurrency 1".to_owned(),
        };
        format!("{} {pace} --regions {}", WORKLOADS[self.workload].1, self.regions)
    }

    fn figure(self, report: &Value, name: &str) -> f64 {
        number(report, &format!("/ops/{}/{name}", WORKLOADS[self.workload].2))
    }

    fn median(self, reports: &[Value], name: &str) -> f64 {
        systems::median(reports.iter().map(|report| self.figure(report, name)))
    }

    fn json(self, system: &str, reports: &[Value]) -> Value {
        json!({
            "system": system.to_lowercase(),
            "level": self.level.table(),
            "load": self.name(),
            "regions": self.regions,
            "per_second": self.median(reports, "per_second"),
            "p50_millis": 1e3 * self.median(reports, "response/p50_seconds"),
            "p99_millis": 1e3 * self.median(reports, "response/p99_seconds"),
            "cpu_micros": cpu_micros(reports),
        })
    }

    fn line(self, runs: &Runs) -> Vec<String> {
        let main = |reports: &Vec<Value>| match self.level {
            Level::Full => grouped(self.median(reports, "per_second")),
            Level::Tenth | Level::OneClient => millis(self.median(reports, "response/p50_seconds")),
        };
        let of_each =
            |cell: &dyn Fn(&[Value]) -> String| Vec::from_iter(runs.values().map(|it| cell(it))).join(" / ");
        let warned = runs.iter().map(|(at, reports)| (SYSTEMS[*at], systems::warnings(reports)));
        let warnings =
            warned.filter(|(_, kinds)| !kinds.is_empty()).map(|(system, kinds)| format!("{system}: {kinds}"));
        let name = match self.level {
            Level::Tenth => format!("{} {}/s", grouped(self.median(&runs[&0], "per_second")), self.name()),
            Level::Full | Level::OneClient => self.name().to_owned(),
        };
        [name, grouped(self.regions.into())]
            .into_iter()
            .chain((0..SYSTEMS.len()).map(|at| runs.get(&at).map(main).unwrap_or_default()))
            .chain(
                (1..SYSTEMS.len())
                    .map(|at| runs.get(&at).map(|it| self.gain(&runs[&0], it)).unwrap_or_default()),
            )
            .chain([
                of_each(&|reports| millis(self.median(reports, "response/p99_seconds"))),
                of_each(&|reports| grouped(cpu_micros(reports))),
                Vec::from_iter(warnings).join("; "),
            ])
            .collect()
    }

    /// Returns the factor by which Sheaf is better, with its range over the rounds.
    fn gain(self, ours: &[Value], theirs: &[Value]) -> String {
        let merit = |report: &Value| match self.level {
            Level::Full => self.figure(report, "per_second"),
            Level::Tenth | Level::OneClient => self.figure(report, "response/p50_seconds").recip(),
        };
        let [least, median, most] =
            systems::spread(ours.iter().zip(theirs).map(|(ours, theirs)| merit(ours) / merit(theirs)));
        format!("{median:.1} ({least:.1}–{most:.1})")
    }
}

fn cpu_micros(reports: &[Value]) -> f64 {
    systems::median(reports.iter().map(|report| number(report, "/costs/cpu_micros_per_op")))
}

fn millis(seconds: f64) -> String {
    systems::millis(1e3 * seconds).replace(" ms", "")
}
