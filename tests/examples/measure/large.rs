//! The tables of `make bench-large`: gigabytes of data, three sizes of values, and a steady load, which TiKV and etcd
//! get too if they are installed.

use std::{collections::BTreeMap, fs, path::PathBuf};

use anyhow::Result;
use serde_json::Value;
use tests::{
    Cluster, items,
    results::{self, Table},
};

use crate::systems::{self, PAGE, SYSTEMS, grouped, header, kept_report, millis, number};

const TABLE: &str = "large";

/// The flags of all runs. An overloaded system may fail a few requests, which the table shows as a warning.
const FLAGS: &str = "--preload --warmup 3s --errors-max 5%";

/// The name, the verb and the flags of each load, and its length in multiples of `--seconds`.
/// Small values fill level 0 slowly, and a run without several compactions says little of their bytes.
const LOADS: [(&str, &str, &str, u64); 7] = [
    ("puts of 1 KiB, 0.3 GB", "put", "--keys 300k --value-size 1024 --concurrency 256", 1),
    ("gets of 1 KiB, 0.3 GB", "get", "--keys 300k --value-size 1024 --concurrency 256", 1),
    ("gets of 1 KiB, 3 GB", "get", "--keys 3M --value-size 1024 --concurrency 256", 1),
    ("puts of 256 B, 0.3 GB", "put", "--keys 1M --concurrency 256", 6),
    ("puts of 256 B, 0.3 GB, 1,000 regions", "put", "--keys 1M --concurrency 256 --regions 1000", 6),
    ("puts of 64 KiB, 1 GB", "put", "--keys 16k --value-size 65536 --concurrency 16", 1),
    ("steady puts of 1 KiB, 3 GB", "put", "--keys 3M --value-size 1024 --concurrency 256", 1),
];

/// The place of the steady load in [`LOADS`].
const STEADY: usize = LOADS.len() - 1;

/// The keys and values of the steady load.
const STEADY_BYTES: f64 = 3e6 * 1_040.0;

const SOURCES: [&str; 6] =
    ["log_entries", "log_states", "log_flushes", "log_compactions", "data_flushes", "data_compactions"];

/// The loads for the ceilings of one store. With 4,096 requests in flight, batches are as large as on a large machine.
const CEILING_LOADS: [(&str, &str); 3] = [
    ("puts of 256 B", "--keys 1M"),
    ("puts of 256 B, 1,000 regions", "--keys 1M --regions 1000"),
    ("puts of 1 KiB", "--keys 300k --value-size 1024"),
];

/// The threads of which a store has one, however many cores it has. `rocksdb:high` flushes.
const SINGLE_THREADS: [&str; 3] = ["log-writer", "inserter", "rocksdb:high"];

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The length of each run but the steady one. Those with values of 256 bytes take six times as long.
    #[arg(long, default_value_t = 40)]
    seconds: u64,
    /// The length of Sheaf's steady load.
    #[arg(long, default_value_t = 1_200)]
    steady_seconds: u64,
    /// The length of the other systems' steady load. [default: that of Sheaf's]
    #[arg(long)]
    other_steady_seconds: Option<u64>,
    /// The directory for the reports, and for the page with the plots of the steady load. A report that is there is not measured again.
    #[arg(long, default_value = "sheaf-bench-large")]
    reports: PathBuf,
    /// The page whose tables are replaced.
    #[arg(long, default_value = PAGE)]
    page: PathBuf,
}

/// The reports, by the places of load and system.
type Reports = BTreeMap<(usize, usize), Value>;

pub(crate) async fn measure(options: &Options) -> Result<()> {
    results::check_place(&options.page, TABLE)?;
    fs::create_dir_all(&options.reports)?;
    let (systems, mut reports, mut steady) = (systems::installed().await?, Reports::new(), Vec::new());
    for (place, (name, verb, flags, _)) in LOADS.into_iter().enumerate() {
        for at in systems.iter().copied().filter(|at| *at == 0 || place == STEADY) {
            let path = options.reports.join(format!("{place}-{}.json", SYSTEMS[at]));
            let line =
                format!("{verb} --spawn 3 {flags} {FLAGS} --duration {}s", options.seconds_of(place, at));
            let report = match kept_report(&path, SYSTEMS[at], &line).await {
                Ok(report) => report,
                Err(error) if at == 0 => return Err(error),
                Err(error) => {
                    println!("left out: {error}");
                    continue;
                }
            };
            println!("{name}, {}: {:.0}/s", SYSTEMS[at], rate(&report, verb));
            reports.insert((place, at), report);
            steady.extend((place == STEADY).then(|| path.display().to_string()));
        }
    }
    let plots = options.reports.join("steady.html").display().to_string();
    let words = ["bench", "report", "--html", &plots].into_iter().chain(steady.iter().map(String::as_str));
    Cluster::run_well(&words.collect::<Vec<_>>())?;
    let firsts: Vec<_> =
        reports.range((STEADY, 0)..).map(|((_, at), report)| (SYSTEMS[*at], report)).collect();
    let origin = systems::origin(systems::own_command(), 1, &firsts);
    for (name, table) in [
        (TABLE, loads_table(options, &reports)),
        ("steady", steady_table(&reports)),
        ("sources", sources_table(&reports)),
        ("ceilings", ceilings_table(options).await?),
    ] {
        systems::publish(&options.page, name, &origin, &table)?;
    }
    println!("The plots of the steady load: {plots}");
    Ok(())
}

impl Options {
    fn seconds_of(&self, place: usize, at: usize) -> u64 {
        let other = self.other_steady_seconds.filter(|_| at > 0);
        if place == STEADY {
            return other.unwrap_or(self.steady_seconds);
        }
        self.seconds * LOADS[place].3
    }
}

fn rate(report: &Value, verb: &str) -> f64 {
    number(report, &format!("/ops/{verb}/per_second"))
}

fn loads_table(options: &Options, reports: &Reports) -> Table {
    let mut table = header(
        "load | system | seconds | per second | Sheaf ÷ system | p99 | CPU per request | bytes written per byte | \
         one store's disk | warnings",
    );
    for (&(place, at), report) in reports {
        let (name, verb, ..) = LOADS[place];
        let only_if = |is_shown: bool, text: String| if is_shown { text } else { String::new() };
        table.push(vec![
            only_if(at == 0, name.to_owned()),
            SYSTEMS[at].to_owned(),
            grouped(options.seconds_of(place, at) as f64),
            grouped(rate(report, verb)),
            only_if(at > 0, format!("{:.1} ×", rate(&reports[&(place, 0)], verb) / rate(report, verb))),
            millis(1e3 * number(report, &format!("/ops/{verb}/response/p99_seconds"))),
            format!("{} µs", grouped(number(report, "/costs/cpu_micros_per_op"))),
            only_if(verb == "put", format!("{:.1}", number(report, "/costs/written_per_user_byte"))),
            format!("{:.1} GB", number(report, "/costs/total/disk_bytes") / 3e9),
            systems::warnings(std::slice::from_ref(report)),
        ]);
    }
    table
}

/// Returns the evenness of the steady load.
fn steady_table(reports: &Reports) -> Table {
    let mut table = header(
        "steady load | first 40 s, per second | last quarter ÷ first | slowest 10 s ÷ median | most disk per byte",
    );
    let rate = |seconds: &[&Value]| {
        let sum = |name| seconds.iter().map(|second| number(second, name)).sum::<f64>();
        sum("/done_count") / sum("/length_seconds")
    };
    for ((_, at), report) in reports.range((STEADY, 0)..) {
        let series: Vec<_> = items(&report["series"]).iter().filter(|it| it["is_warmup"] == false).collect();
        let (mut tens, quarter) = (Vec::from_iter(series.windows(10).map(rate)), series.len() / 4);
        tens.sort_by(f64::total_cmp);
        table.push(vec![
            SYSTEMS[*at].to_owned(),
            grouped(rate(&series[..series.len().min(40)])),
            format!("{:.2}", rate(&series[series.len() - quarter..]) / rate(&series[..quarter])),
            tens.first().map(|slowest| format!("{:.2}", slowest / tens[tens.len() / 2])).unwrap_or_default(),
            format!("{:.2}", number(report, "/costs/peak_disk_bytes") / STEADY_BYTES),
        ]);
    }
    table
}

/// Returns the bytes that Sheaf writes for each byte of a load, by their source.
fn sources_table(reports: &Reports) -> Table {
    let names = SOURCES.map(|source| source.replace('_', " ")).join(" | ");
    let mut table = header(&format!("bytes written per byte | {names} | the rest"));
    for ((place, _), report) in reports.iter().filter(|((place, at), _)| *at == 0 && LOADS[*place].1 == "put")
    {
        let parts = SOURCES.map(|it| {
            number(report, &format!("/servers/total/{it}_written")) / number(report, "/ops/put/bytes")
        });
        let rest = number(report, "/costs/written_per_user_byte") - parts.iter().sum::<f64>();
        let cells = parts.into_iter().chain([rest]).map(|part| format!("{part:.2}"));
        table.push(Vec::from_iter([LOADS[*place].0.to_owned()].into_iter().chain(cells)));
    }
    table
}

/// Returns the time of Sheaf's single threads for each put, and the puts that the slowest one allows in a second.
async fn ceilings_table(options: &Options) -> Result<Table> {
    let mut table =
        header("one store, 4,096 in flight | log writer | inserter | flush | ceiling, puts a second");
    for (place, (name, flags)) in CEILING_LOADS.into_iter().enumerate() {
        let line =
            format!("put --spawn 1 --concurrency 4096 {flags} {FLAGS} --duration {}s", options.seconds / 2);
        let report =
            kept_report(&options.reports.join(format!("ceiling-{place}.json")), SYSTEMS[0], &line).await?;
        let micros =
            SINGLE_THREADS.map(|name| number(&report, &format!("/costs/thread_micros_per_op/{name}")));
        let [log, inserter, flush] = micros.map(|micros| format!("{micros:.1} µs"));
        let ceiling = 1e6 / micros.into_iter().fold(0.0, f64::max);
        table.push(vec![name.to_owned(), log, inserter, flush, grouped((ceiling / 1e3).round() * 1e3)]);
    }
    Ok(table)
}
