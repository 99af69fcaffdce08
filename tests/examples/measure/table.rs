//! The table of `make bench`: `sheaf bench` against Sheaf, and against TiKV and etcd if they are installed. The systems take
//! turns, so that a drift of the machine hits all alike.

use std::{collections::BTreeMap, fs, path::PathBuf};

use anyhow::Result;
use serde_json::{Value, json};
use tests::results;

use crate::systems::{self, PAGE, SYSTEMS, grouped, header, millis, number};

/// The table of each other system. A run without that system keeps its table, so that no ratio mixes two runs.
const TABLES: [(&str, &str); 2] = [("etcd", "systems"), ("TiKV", "tikv")];

/// The verb, the requests in flight and the regions of each load.
type Load = (&'static str, u32, u32);

const LOADS: [Load; 7] = [
    ("put", 512, 1),
    ("put", 512, 32),
    ("put", 512, 1_000),
    ("put", 1, 1),
    ("get", 512, 1),
    ("get", 512, 1_000),
    ("get", 1, 1),
];

/// The flags of all runs.
const FLAGS: &str = "--keys 20k --warmup 2s";

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The length of each run.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// The number of runs of each load against each system.
    #[arg(long, default_value_t = systems::RUN_COUNT, value_parser = clap::value_parser!(u32).range(1..))]
    runs: u32,
    /// The file for the figures as JSON.
    #[arg(long, default_value = "sheaf-bench-table.json")]
    report: PathBuf,
    /// The page whose table is replaced.
    #[arg(long, default_value = PAGE)]
    page: PathBuf,
}

/// The reports of one load against one system.
struct Runs(Vec<Value>);

/// The runs, by the places of load and system.
type Results = BTreeMap<(usize, usize), Runs>;

pub(crate) async fn measure(options: &Options) -> Result<()> {
    TABLES.iter().try_for_each(|(_, name)| results::check_place(&options.page, name))?;
    let systems = systems::installed().await?;
    let mut results = Results::new();
    for round in 1..=options.runs {
        for (place, load @ (verb, in_flight, regions)) in LOADS.into_iter().enumerate() {
            for at in systems.iter().copied().filter(|at| regions == 1 || SYSTEMS[*at] != "etcd") {
                let report = report(
                    options,
                    SYSTEMS[at],
                    &format!("{verb} --concurrency {in_flight} --regions {regions}"),
                )
                .await?;
                println!(
                    "round {round}: {}, {}: {:.0}/s",
                    name(load),
                    SYSTEMS[at],
                    number(&report, &format!("/ops/{verb}/per_second"))
                );
                results.entry((place, at)).or_insert_with(|| Runs(Vec::new())).0.push(report);
            }
        }
    }
    let mut rows: Vec<_> =
        results.iter().map(|((place, at), runs)| runs.row(LOADS[*place], SYSTEMS[*at])).collect();
    let idle = report(options, SYSTEMS[0], "put --rate 1 --regions 1000").await?;
    let core_percent = 100.0 * number(&idle, "/costs/total/cpu_seconds") / options.seconds as f64;
    rows.push(json!({ "system": "sheaf", "load": "idle", "core_percent": core_percent }));
    fs::write(&options.report, format!("{:#}\n", json!({ "schema": "sheaf.bench.table/v1", "rows": rows })))?;
    if systems.len() == 1 {
        println!(
            "{}The page keeps its tables, which have other systems.",
            results::markdown(&table(&results, 0))
        );
    }
    for (system, name) in TABLES {
        if let Some(other) = systems.iter().find(|at| SYSTEMS[**at] == system) {
            publish(options, &results, *other, name)?;
        }
    }
    Ok(())
}

async fn report(options: &Options, system: &str, line: &str) -> Result<Value> {
    systems::report(system, &format!("{line} --spawn 3 {FLAGS} --duration {}s", options.seconds)).await
}

fn publish(options: &Options, results: &Results, other: usize, name: &str) -> Result<()> {
    let firsts = [0, other].map(|at| (SYSTEMS[at], &results[&(0, at)].0[0]));
    let command = format!(
        "sheaf bench put|get --spawn 3 {FLAGS} --duration {}s --concurrency N --regions N --system NAME",
        options.seconds
    );
    let origin = systems::origin(command, options.runs, &firsts);
    systems::publish(&options.page, name, &origin, &table(results, other))
}

/// Returns the table of Sheaf and the system at this place.
fn table(results: &Results, other: usize) -> results::Table {
    let mut table = header(
        "load | system | per second | least to most | Sheaf ÷ system | p50 | p99 | CPU per request | \
         bytes written per byte | warnings",
    );
    let shown = results.iter().filter(|((_, at), _)| [0, other].contains(at));
    table.extend(shown.map(|((place, at), runs)| runs.line(LOADS[*place], *at, &results[&(*place, 0)])));
    table
}

impl Runs {
    fn median_of(&self, figure: impl Fn(&Value) -> f64) -> f64 {
        systems::median(self.0.iter().map(figure))
    }

    fn median(&self, pointer: &str) -> f64 {
        self.median_of(|report| number(report, pointer))
    }

    fn row(&self, (verb, in_flight, regions): Load, system: &str) -> Value {
        let count = format!("/ops/{verb}/count");
        json!({
            "system": system.to_lowercase(),
            "load": if regions == 1 { verb.to_owned() } else { format!("{verb}, {regions} regions") },
            "in_flight": in_flight,
            "per_second": self.median(&format!("/ops/{verb}/per_second")),
            "p50_millis": 1e3 * self.median(&format!("/ops/{verb}/response/p50_seconds")),
            "p99_millis": 1e3 * self.median(&format!("/ops/{verb}/response/p99_seconds")),
            "cpu_micros": self.median("/costs/cpu_micros_per_op"),
            "context_switches": self.median_of(|it| number(it, "/costs/total/context_switches") / number(it, &count)),
            "written_per_user_byte": if verb == "put" { self.median("/costs/written_per_user_byte") } else { 0.0 },
        })
    }

    /// Returns the line of the table. `ours` has Sheaf's runs of the same load.
    fn line(&self, load: Load, at: usize, ours: &Runs) -> Vec<String> {
        let (row, rate) = (self.row(load, SYSTEMS[at]), format!("/ops/{}/per_second", load.0));
        let [least, _, most] = systems::spread(self.0.iter().map(|report| number(report, &rate)));
        vec![
            if at == 0 { name(load) } else { String::new() },
            SYSTEMS[at].to_owned(),
            grouped(self.median(&rate)),
            format!("{} to {}", grouped(least), grouped(most)),
            if at == 0 {
                String::new()
            } else {
                format!("{:.1} ×", ours.median(&rate) / self.median(&rate))
            },
            millis(number(&row, "/p50_millis")),
            millis(number(&row, "/p99_millis")),
            format!("{} µs", grouped(number(&row, "/cpu_micros"))),
            if load.0 == "put" {
                format!("{:.1}", number(&row, "/written_per_user_byte"))
            } else {
                String::new()
            },
            systems::warnings(&self.0),
        ]
    }
}

fn name((verb, in_flight, regions): Load) -> String {
    let regions = if regions == 1 { String::new() } else { format!(", {} regions", grouped(regions.into())) };
    format!("{verb}s, {in_flight} in flight{regions}")
}
