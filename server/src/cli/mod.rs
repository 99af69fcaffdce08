//! The command line: `sheaf <verb>`.

#[cfg(test)]
mod page;

use std::{path::PathBuf, process::ExitCode, time::Duration};

use clap::{
    Args, CommandFactory, Parser, Subcommand,
    error::{ContextKind, ContextValue},
};
use ctl::{print_error, print_line};
use serde_json::json;
use types::ClusterVersion;

use crate::{
    config::Settings,
    demo,
    demo::Fault,
    exit,
    failure::{Code, Failure, Result},
    start,
    state::VERSION,
    trash,
};

/// A replicated, sharded key-value store that stock TiKV clients talk to.
#[derive(Parser)]
#[command(name = "sheaf", version, arg_required_else_help = true, infer_subcommands = false)]
struct Cli {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Run a store.
    Start(Box<StartArgs>),
    #[command(flatten)]
    Operate(Box<ctl::Verb>),
    /// Restore keys from the trash, where a store keeps the data of removed replicas.
    #[command(subcommand)]
    Trash(trash::Verb),
    /// Start a cluster on this machine, put load on it, and remove it at the end.
    Demo(DemoArgs),
    /// Put load on a cluster and measure it.
    Bench(Box<bench::cli::Args>),
    /// Print completions, manual pages, systemd units, alert rules or a dashboard.
    #[command(subcommand)]
    Generate(ctl::Generate),
    /// Print the version of the program and of its formats.
    #[command(after_help = "Example: sheaf version")]
    Version(ctl::Output),
}

/// The flags of `start`. Each one is a key of the configuration.
#[derive(Args)]
#[command(
    after_help = "Example: sheaf start --data-dir sheaf-1 --addr 127.0.0.1:20161 --join 127.0.0.1:20161,127.0.0.1:20162,127.0.0.1:20163\nExample: sheaf start --data-dir sheaf-1 --single\nExample: sheaf start --data-dir sheaf-1 --check"
)]
struct StartArgs {
    /// The directory of the store's data.
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// The address to listen on. Port 0 takes a free port.
    #[arg(long, value_name = "HOST:PORT")]
    addr: Option<String>,
    /// The address at which others reach this store, if it differs from --addr.
    #[arg(long, value_name = "HOST:PORT")]
    advertise_addr: Option<String>,
    /// All stores that bootstrap the cluster together, or some stores of an existing cluster. It may be repeated.
    #[arg(long, value_name = "HOST:PORT,…", conflicts_with = "single")]
    join: Vec<String>,
    /// Wait for no other store: `sheaf init` then initialises a cluster of this store alone.
    #[arg(long)]
    single: bool,
    /// The location of this store: zone, rack and host. Replicas of a region are spread across them. It may be repeated.
    #[arg(long, value_name = "KEY=VALUE,…")]
    labels: Vec<String>,
    /// A TOML file with configuration keys.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Set any configuration key.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// The format of log lines: text or json.
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<String>,
    /// Use TLS with the certificates in this directory, which `sheaf cert store` makes.
    #[arg(long, value_name = "DIR")]
    certs: Option<String>,
    /// Check the configuration, the certificates and the data directory, and start nothing.
    #[arg(long)]
    check: bool,
    /// Serve everybody without TLS: other machines, and other users of this one.
    #[arg(long)]
    insecure: bool,
    /// Exit when standard input ends: when the parent dies.
    #[arg(long, hide = true)]
    exit_with_parent: bool,
}

#[derive(Args)]
#[command(
    after_help = "Example: sheaf demo --kill-leader --exit-after 15s\nExample: sheaf demo --for-tests --keys txn --exit-after 5s"
)]
struct DemoArgs {
    /// The number of stores.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    stores: u8,
    /// Start one empty store for an application's tests, and print nothing but its address, once it is ready.
    #[arg(long, conflicts_with_all = ["stores", "load_seconds", "kill", "kill_leader", "pause"])]
    for_tests: bool,
    /// The kind of keys that clients use: `raw` or `txn`, or with --for-tests also `keyspaces`.
    #[arg(long, value_enum, default_value_t = ctl::Keys::Raw, hide_possible_values = true)]
    keys: ctl::Keys,
    /// Stop after this time, such as 30s. Default: at Ctrl-C.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    exit_after: Option<Duration>,
    /// The time for which to write, in seconds or with a unit.
    #[arg(long, default_value_t = 10, value_parser = parse_seconds)]
    load_seconds: u32,
    /// Kill this store while clients write, and start it again after five seconds.
    #[arg(long, value_name = "ID")]
    kill: Option<u64>,
    /// Kill and restart the leader's store, so that another one has to take over.
    #[arg(long, conflicts_with = "kill")]
    kill_leader: bool,
    /// Freeze this store for five seconds while clients write.
    #[arg(long, value_name = "ID")]
    pause: Option<u64>,
}

/// Runs what the command line says. `commit` is the one from which the program was built.
#[must_use]
pub fn run(commit: Option<&'static str>) -> ExitCode {
    let verb = Cli::try_parse().unwrap_or_else(|error| escaped(error).exit()).verb;
    let result = match verb {
        Verb::Start(args) => match run_start(*args, commit.unwrap_or_default()) {
            Ok(()) => exit::at_once(Code::Done.number()),
            Err(failure) => start::end_with(telemetry::LogFormat::Text, &failure),
        },
        Verb::Operate(verb) => verb.run(),
        Verb::Trash(verb) => trash::run(verb),
        Verb::Generate(verb) => ctl::generate(&verb, Cli::command()),
        Verb::Demo(args) => demo::demo(&demo::Options {
            store_count: if args.for_tests { 1 } else { args.stores.into() },
            is_for_tests: args.for_tests,
            keys: args.keys,
            exit_after: args.exit_after,
            faults: [
                args.kill.map(Fault::Kill),
                args.kill_leader.then_some(Fault::KillLeader),
                args.pause.map(Fault::Pause),
            ]
            .into_iter()
            .flatten()
            .collect(),
            load: Duration::from_secs(args.load_seconds.into()),
        })
        .map(|()| Code::Done),
        Verb::Bench(args) => bench::cli::run(*args, commit),
        Verb::Version(output) => print_version(&output, commit),
    };
    ExitCode::from(exit_code(result))
}

/// Escapes the arguments that an error quotes: clap would send them to a terminal as they are.
fn escaped(mut error: clap::Error) -> clap::Error {
    let quoted = error.context().filter_map(|(kind, value)| {
        let ContextValue::String(text) = value else { return None };
        text.contains(input::is_control).then(|| (kind, input::escaped(text)))
    });
    for (kind, text) in quoted.collect::<Vec<_>>() {
        error.insert(kind, ContextValue::String(text));
        // A tip may quote the argument again.
        error.remove(ContextKind::Suggested);
    }
    error
}

fn print_version(output: &ctl::Output, commit: Option<&str>) -> Result<Code> {
    let (first, latest) = (ClusterVersion::OLDEST_RUNNING.0, ClusterVersion::LATEST.0);
    let stored = ClusterVersion::OLDEST_STORED;
    let data = json!({
        "version": VERSION,
        "commit": commit,
        "data_format": latest,
        "cluster_version": latest,
        "cluster_version_min": first,
    });
    let commit = commit.unwrap_or("unknown: `make build` in a git clone records it");
    let text = format!(
        "sheaf {VERSION}\ncommit {commit}\ndata formats {stored} to {latest}, cluster versions {first} to {latest}"
    );
    output.print("sheaf.version/v1", &data, &text)
}

/// Returns the exit code, and prints the failure if there is one.
fn exit_code(result: Result<Code>) -> u8 {
    match result {
        Ok(code) => code.number(),
        Err(failure) => {
            print_error(&failure.to_string());
            failure.exit_code()
        }
    }
}

fn run_start(args: StartArgs, commit: &'static str) -> Result<()> {
    let (exits_with_parent, is_check) = (args.exit_with_parent, args.check);
    let file = args.config.clone();
    let settings = Settings::load(flags_of(args)?, file.as_deref())?;
    if file.is_none_or(|path| path.is_file()) {
        start::fit_allocator(&settings);
    }
    if is_check {
        start::check(&settings)?;
        let (capacity, values) = settings.sizing();
        print_line(&format!(
            "The store can start. Nothing was started.\n\n{capacity}:\n  {}",
            values.join("\n  ")
        ));
        return Ok(());
    }
    let format = settings.log_format;
    if let Err(failure) = start::start(settings, commit, exits_with_parent) {
        start::end_with(format, &failure);
    }
    Ok(())
}

/// The flags as configuration keys; a flag of its own is stronger than `--set`.
fn flags_of(args: StartArgs) -> Result<Vec<(String, String)>> {
    let mut flags = Vec::new();
    for text in args.set {
        let (key, value) = text.split_once('=').ok_or_else(|| {
            Failure::new(Code::Usage, format!("--set {text} is not KEY=VALUE"))
                .hint("for example --set raft_workers=2")
        })?;
        flags.push((key.trim().to_owned(), value.to_owned()));
    }
    let list = |parts: Vec<String>| (!parts.is_empty()).then(|| parts.join(","));
    let texts = [
        ("data_dir", args.data_dir.map(|path| path.to_string_lossy().into_owned())),
        ("addr", args.addr),
        ("advertise_addr", args.advertise_addr),
        ("join", list(args.join)),
        ("labels", list(args.labels)),
        ("certs", args.certs),
        ("log_format", args.log_format),
        ("single", args.single.then(|| "true".to_owned())),
        ("insecure", args.insecure.then(|| "true".to_owned())),
    ];
    flags.extend(texts.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))));
    Ok(flags)
}

fn parse_duration(text: &str) -> std::result::Result<Duration, String> {
    crate::config::duration(text, 0, 86_400_000)
}

fn parse_seconds(text: &str) -> std::result::Result<u32, String> {
    let duration = parse_duration(&input::in_seconds(text))?;
    let seconds = u32::try_from(duration.as_secs()).ok().filter(|_| duration.subsec_nanos() == 0);
    seconds.ok_or_else(|| "it is not a whole number of seconds".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        Cli::command().debug_assert();
    }

    #[test]
    fn flags_are_configuration_keys() {
        let cli = Cli::try_parse_from([
            "sheaf",
            "start",
            "--data-dir",
            "/d",
            "--set",
            "raft_workers=3",
            "--single",
        ])
        .expect("it is well formed");
        let Verb::Start(args) = cli.verb else { panic!("another verb") };
        let settings = Settings::load(flags_of(*args).expect("flags"), None).expect("settings");
        assert_eq!(settings.data_dir, Some(PathBuf::from("/d")));
        assert_eq!(settings.store.raft_worker_count, 3);
        assert!(settings.is_single);
    }

    #[test]
    fn join_and_labels_add_up() {
        let line = "sheaf start --join a:1, --labels zone=a --join http://b:2 --labels host=h";
        let Verb::Start(args) = Cli::parse_from(line.split(' ')).verb else { panic!("another verb") };
        let settings = Settings::load(flags_of(*args).expect("flags"), None).expect("settings");
        assert_eq!(settings.join, ["a:1", "b:2"]);
        assert_eq!(settings.labels, [("host".into(), "h".into()), ("zone".into(), "a".into())]);
    }
}
