//! `sheaf bench`: its verbs, and what they ask and print.

mod flags;
mod loads;
mod units;
mod validate;

use std::{path::PathBuf, time::Duration};

use ctl::Code;
use serde_json::json;

pub use self::flags::Args;
use self::{
    flags::{Options, Verb},
    loads::Job,
};
use crate::{
    compare::compare,
    document::Labelled,
    export::{self, Exports},
    workload::{Distribution, Mix},
};

/// Runs a verb to its end. `commit` is the one from which the program was built. Call it outside of any tokio runtime.
pub fn run(args: Args, commit: Option<&'static str>) -> ctl::Result<Code> {
    let (mix, options, sweeping) = match args.load {
        Verb::Put(options) => (Mix::plain(0.0), options, None),
        Verb::Get(options) => (Mix::plain(1.0), options, None),
        Verb::Mixed { get_ratio, options } => (Mix::plain(get_ratio), options, None),
        Verb::Load(options) => {
            let (ops, dist) = (Some(options.keys), Some(Distribution::Sequential));
            (Mix::plain(0.0), Options { ops, dist, warmup: Duration::ZERO, ..options }, None)
        }
        Verb::Run { workload, options } => (workload.mix(), options.for_workload(workload), None),
        Verb::Sweep { sweeping, options } => {
            (sweeping.workload.mix(), options.for_workload(sweeping.workload), Some(sweeping))
        }
        Verb::Compare { before, after, noise_min, force, output } => {
            let comparison = compare(&[Labelled::read(&before)?, Labelled::read(&after)?], noise_min, force)?;
            return output.print("sheaf.bench.compare/v1", &json!(comparison), &comparison.text());
        }
        Verb::Report { files, exports, output } => return report(&files, &exports, &output),
        Verb::Clean { prefix, keyspace, changing } => {
            return ctl::delete_prefix_in(&changing, &keyspace, &prefix);
        }
    };
    Ok(Job { course: options.course(sweeping.as_ref())?, mix, options, commit }.run()?)
}

/// Prints the reports of some files, and writes the files that are made of them.
fn report(paths: &[PathBuf], exports: &Exports, output: &ctl::Output) -> ctl::Result<Code> {
    let documents = paths.iter().map(|path| Labelled::read(path)).collect::<ctl::Result<Vec<_>>>()?;
    export::check(&exports.files(), paths)?;
    export::write(&exports.files(), &documents)?;
    let texts: Vec<_> = documents.iter().map(|it| format!("{}\n{}", it.label, it.document.text())).collect();
    let reports: Vec<_> =
        documents.iter().map(|it| json!({ "file": it.label, "report": it.document })).collect();
    output.print("sheaf.bench.report/v1", &json!({ "reports": reports }), &texts.join("\n\n"))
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
        let args = parse("bench put --addr a:1,b:2 --rate 20k --duration 30s --warmup 2s").unwrap();
        let Verb::Put(options) = args.load else { panic!("another verb") };
        assert_eq!(options.endpoints, ["a:1", "b:2"]);
        let load = options.plan(Mix::plain(0.0), None).unwrap().load;
        assert!(matches!(load.pace, Pace::Open { per_second: 20_000.0, in_flight_max: 10_000, .. }));
        assert!(matches!(load.extent, Extent::Duration(length) if length == Duration::from_secs(30)));
        assert_eq!(load.warmup, Duration::from_secs(2));

        let args = parse("bench put --spawn 3 --regions 10k --active 10").unwrap();
        let Verb::Put(options) = args.load else { panic!("another verb") };
        let workload = options.plan(Mix::plain(0.0), None).unwrap().workload;
        assert_eq!((workload.region_count, workload.active_count), (10_000, 10));

        let args = parse("bench mixed --spawn 3 --get-ratio 95% --ops 1M --dist hotspot:0.1/0.9").unwrap();
        let Verb::Mixed { get_ratio, options } = args.load else { panic!("another verb") };
        assert!((get_ratio - 0.95).abs() < 1e-9);
        let load = options.plan(Mix::plain(0.0), None).unwrap().load;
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
            options.plan(mix, None).unwrap().remains(options.system).unwrap_or_default()
        };
        assert!(remains("bench put --addr a:1 --keys 10").contains("10 keys below \"bench/\""));
        assert!(remains("bench get --addr a:1 --regions 12").ends_with(", and 12 regions"));
        assert_eq!(remains("bench get --addr a:1 --no-preload"), "");
        assert!(remains("bench put --addr a:1 --prefix it's/").contains(r"clean --prefix='it'\''s/'"));
        assert!(!remains("bench put --addr a:1 --prefix=").contains("clean"));
    }

    #[test]
    fn contradictions_are_refused() {
        for line in [
            "bench clean --prefix=",
            "bench put --spawn 3 --addr a:1",
            "bench put --spawn 3 --rate 1k --concurrency 5",
            "bench put --spawn 3 --ops 5 --duration 1s",
            "bench put --spawn 0",
            "bench put --spawn-dir /tmp --addr a:1",
            "bench put --spawn 3 --dist zipf",
        ] {
            assert!(parse(line).is_err(), "{line}");
        }
    }

    /// No store runs at the address, so a line that passed the checks would fail in another way.
    #[test]
    fn impossible_runs_are_refused_before_any_load() {
        for (line, cause) in [
            ("put --fault=kill\tat\t1s", "--fault needs --spawn"),
            ("put --report /no/such/folder/a.json", "cannot be written"),
            ("put --verify --ttl 5s", "expired"),
            ("put --verify --value-size 8", "at least 16"),
            ("put --verify --rate 1M --duration 1h", "20,000,000"),
            ("get --verify --replicas any", "--replicas leader"),
            ("put --ttl 1500ms", "whole seconds"),
            ("put --system etcd --regions 2", "no regions"),
            ("run --system etcd --workload bank", "no bank"),
            ("run --workload QUEUE --dist uniform", "no other --dist"),
            ("sweep", "--p99 10ms"),
            ("sweep --over regions", "needs --spawn"),
            ("sweep --over value-size --values 1,1GiB", "--value-size must be at most"),
        ] {
            let failure =
                run(parse(&format!("bench {line} --addr 127.0.0.1:1 --allow-debug")).unwrap(), None)
                    .unwrap_err();
            assert!(failure.exit_code() == 2 && failure.to_string().contains(cause), "{line}: {failure}");
        }
    }

    #[test]
    fn a_debug_build_measures_nothing_unasked() {
        let args = parse("bench put --addr 127.0.0.1:1").unwrap();
        if cfg!(debug_assertions) {
            assert!(run(args, None).unwrap_err().to_string().contains("debug build"));
        }
    }
}
