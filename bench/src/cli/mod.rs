//! `sheaf bench`: its verbs, and what they ask and print.

mod compare;
mod flags;
mod units;
mod validate;

use std::{
    io::{self, Write},
    time::Duration,
};

use anyhow::{Context, Result, bail};
use ctl::Code;

pub use self::flags::Args;
use self::flags::{Options, Output, Verb};
use crate::{
    cluster::{Cluster, Description, Stores},
    distribution::Distribution,
    run::{Plan, measure},
    workload::Mix,
};

/// Runs a verb to its end. A run fails if more requests failed than `--errors-max` allows. Call it outside of any tokio
/// runtime.
pub fn run(args: Args) -> ctl::Result<Code> {
    Ok(match args.load {
        Verb::Put(options) => run_load(Mix::plain(0.0), &options)?,
        Verb::Get(options) => run_load(Mix::plain(1.0), &options)?,
        Verb::Mixed { get_ratio, options } => run_load(Mix::plain(get_ratio), &options)?,
        Verb::Load(options) => {
            let (ops, dist) = (Some(options.keys), Some(Distribution::Sequential));
            run_load(Mix::plain(0.0), &Options { ops, dist, warmup: Duration::ZERO, ..options })?
        }
        Verb::Run { workload, options } => {
            let dist = options.dist.or_else(|| Some(workload.distribution()));
            run_load(workload.mix(), &Options { dist, no_preload: options.spawn.is_none(), ..options })?
        }
        Verb::Compare { before, after, output } => compare::run(&before, &after, &output)?,
        Verb::Clean { prefix, changing } => ctl::delete_prefix(&changing, &prefix)?,
    })
}

fn run_load(mix: Mix, options: &Options) -> Result<Code> {
    if cfg!(debug_assertions) && !options.allow_debug && !options.dry_run {
        bail!("the results of a debug build are meaningless: run `make build`, or pass --allow-debug");
    }
    let (plan, description) = (options.plan(mix)?, options.cluster()?);
    // The generator has one thread. It takes CPU from the stores on the same machine, and a second thread would cost
    // more in kernel wake-ups than it brings.
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().context("start the runtime")?;
    if options.dry_run {
        ctl::print_dry_run(&runtime.block_on(consequences(options, &plan, &description))?);
        return Ok(Code::Done);
    }
    let report = runtime.block_on(async {
        let cluster = Cluster::open(&description).await?;
        if cluster.spawned.is_none()
            && let Some(remains) = plan.remains()
        {
            // `bench clean` takes the keys away, but no command takes back all splits.
            ctl::ask_consent(&remains, options.yes || !plan.has_split)?;
        }
        measure(&plan, &cluster).await
    })?;
    let json = serde_json::to_string_pretty(&report).context("encode the report as JSON")?;
    if let Some(path) = &options.report {
        std::fs::write(path, &json).with_context(|| format!("write {}", path.display()))?;
    }
    let text = match options.output {
        Output::Text => input::escaped_lines(&report.text()),
        Output::Json => input::escaped_json(&json) + "\n",
    };
    io::stdout().write_all(text.as_bytes()).context("print the report")?;
    Ok(if report.verdict.is_within_errors { Code::Done } else { Code::Failed })
}

/// Returns the answer of a dry run. It connects to a given cluster, and starts none.
async fn consequences(options: &Options, plan: &Plan, description: &Description) -> Result<String> {
    let mut lines = match description.stores {
        Stores::Spawned { count, .. } => {
            vec![format!("this run starts stores of its own ({count}), and removes them with their data")]
        }
        Stores::Given { .. } => vec![
            format!(
                "this run puts load on the stores at {}",
                Cluster::open(description).await?.addresses.join(", ")
            ),
            plan.remains().unwrap_or_else(|| "this run only reads keys".to_owned()),
        ],
    };
    lines.extend(options.report.iter().map(|path| format!("its report goes to {}", path.display())));
    Ok(lines.join("\n"))
}

#[cfg(test)]
mod tests {
    use clap::{CommandFactory, Parser};

    use super::*;
    use crate::load::{Extent, Pace};

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        args: Args,
    }

    fn parse(line: &str) -> std::result::Result<Args, clap::Error> {
        Cli::try_parse_from(line.split(' ')).map(|cli| cli.args)
    }

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }

    #[test]
    fn options_shape_the_load() {
        let args = parse("bench put --endpoints a:1,b:2 --rate 20k --duration 30s --warmup 2s").unwrap();
        let Verb::Put(options) = args.load else { panic!("another verb") };
        assert_eq!(options.endpoints, ["a:1", "b:2"]);
        let load = options.plan(Mix::plain(0.0)).unwrap().load;
        assert!(matches!(load.pace, Pace::Open { per_second: 20_000.0, in_flight_max: 10_000, .. }));
        assert!(matches!(load.extent, Extent::Duration(length) if length == Duration::from_secs(30)));
        assert_eq!(load.warmup, Duration::from_secs(2));

        let args = parse("bench put --spawn 3 --regions 10k --active 10").unwrap();
        let Verb::Put(options) = args.load else { panic!("another verb") };
        let workload = options.plan(Mix::plain(0.0)).unwrap().workload;
        assert_eq!((workload.region_count, workload.active_count), (10_000, 10));

        let args = parse("bench mixed --spawn 3 --get-ratio 95% --ops 1M --dist hotspot:0.1/0.9").unwrap();
        let Verb::Mixed { get_ratio, options } = args.load else { panic!("another verb") };
        assert!((get_ratio - 0.95).abs() < 1e-9);
        let load = options.plan(Mix::plain(0.0)).unwrap().load;
        assert!(matches!(load.pace, Pace::Closed { concurrency: 64 }));
        assert!(matches!(load.extent, Extent::Requests(1_000_000)));
    }

    #[test]
    fn a_run_says_what_it_leaves_behind() {
        let remains = |line: &str| {
            let (Verb::Put(options) | Verb::Get(options)) = parse(line).unwrap().load else {
                panic!("another verb")
            };
            let mix = Mix::plain(if line.contains("get") { 1.0 } else { 0.0 });
            options.plan(mix).unwrap().remains().unwrap_or_default()
        };
        assert!(remains("bench put --endpoints a:1 --keys 10").contains("10 keys below \"bench/\""));
        assert!(remains("bench get --endpoints a:1 --regions 12").ends_with(", and 12 regions"));
        assert_eq!(remains("bench get --endpoints a:1 --no-preload"), "");
    }

    #[test]
    fn contradictions_are_refused() {
        for line in [
            "bench clean --prefix=",
            "bench put --spawn 3 --endpoints a:1",
            "bench put --spawn 3 --rate 1k --concurrency 5",
            "bench put --spawn 3 --ops 5 --duration 1s",
            "bench put --spawn 0",
            "bench put --spawn-dir /tmp --endpoints a:1",
            "bench put --spawn 3 --dist zipf",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }

    #[test]
    fn a_debug_build_measures_nothing_unasked() {
        let args = parse("bench put --endpoints 127.0.0.1:1").unwrap();
        if cfg!(debug_assertions) {
            assert!(run(args).unwrap_err().to_string().contains("debug build"));
        }
    }
}
