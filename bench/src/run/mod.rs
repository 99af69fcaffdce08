//! One run: its cluster, split and preload; the load with its faults; the check of its answers; and the report on them.

mod plan;
mod regions;

use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::Bytes;
use client::{Client, SessionOptions};
use ctl::{Code, Failure, Moment};
use futures::{StreamExt, future::OptionFuture, stream};
use tokio::time::Instant;

pub(crate) use self::plan::Plan;
use crate::{
    bank::Auditor,
    cluster::{Cluster, Description},
    costs::Meter,
    fault::{self, Injector},
    figures::float,
    host::{self, FsyncProbe, Host},
    limits::{BULK_CONCURRENCY, CHECKED_TIME, PRELOAD_SORTED_KEYS},
    live::Live,
    load::{self, Outcome, Pace},
    report::{self, Bottleneck, ClientUse, Event, Facts, Meta, Phase, Report, SCHEMA},
    spawn::Process,
    target::{Driver, Target},
    verify::Recording,
    wait::Interrupts,
    workload::{Generator, Workload},
};

/// A cluster in which the load can begin.
struct Prepared {
    cluster: Cluster,
    target: Recording<Driver>,
    auditor: Option<Auditor>,
    boundaries: Vec<Bytes>,
    meta: Meta,
    phases: Vec<Phase>,
}

/// Carries out a plan. It asks for no consent, and leaves its keys and regions in a given cluster. A signal during the load ends
/// only the load.
pub(crate) async fn measure(
    plan: &Plan,
    description: &Description,
    interrupts: &mut Interrupts,
) -> Result<Report> {
    let prepared = interrupts.guard(prepare(plan, description)).await?;
    let (mut report, outcome) = Box::pin(drive(plan, &prepared, interrupts)).await;
    let Prepared { cluster, target, auditor, .. } = &prepared;
    let processes = || cluster.spawned.iter().flat_map(|spawned| spawned.processes());
    let exits = processes().filter_map(Process::find_exit).collect();
    // The leaders are judged after the load, because balancing may have moved them. Faults move them on purpose.
    let imbalance = match cluster.driver.client().filter(|_| plan.has_split && plan.faults.is_empty()) {
        Some(client) => regions::find_imbalance(client, cluster, &plan.workload).await,
        None => None,
    };
    if plan.is_verified {
        let started = Instant::now();
        let verify = async {
            for process in processes() {
                process.restore().await?;
            }
            let done_count = report.series.iter().map(|second| second.done_count).sum();
            let audits = OptionFuture::from(auditor.as_ref().map(|auditor| auditor.finish(done_count))).await;
            Ok((target.verify(plan.workload.bulk_keys()).await, audits))
        };
        (report.verification, report.audits) = interrupts.guard(Box::pin(verify)).await?;
        report.phases.push(Phase::new("verify", started.elapsed()));
    }
    let facts = Facts {
        unsent_count: outcome.unsent_count,
        backlog_growth: outcome.backlog_growth,
        imbalance,
        was_interrupted: outcome.was_interrupted,
        lag_p99: outcome.recorder.lag.quantile_of_few(0.99),
        first_error: outcome.recorder.first_error,
        exits,
        error_ratio_max: plan.error_ratio_max,
        miss_ratio_max: plan.miss_ratio_max,
    };
    report.verdict = report::judge(&report, &facts);
    Ok(report)
}

async fn prepare(plan: &Plan, description: &Description) -> Result<Prepared> {
    let (mut cluster, workload) = (Cluster::open(description).await?, &plan.workload);
    Box::pin(cluster.enter(&plan.keyspace)).await?;
    let fsync = cluster.spawned.as_ref().map(|spawned| host::probe_fsync(spawned.dir()));
    let fsync = fsync.transpose().context("probe the disk")?;
    let (mut phases, client) = (Vec::new(), cluster.driver.client());
    // Every request of etcd is a transaction.
    if plan.needs_transactions && client.is_some_and(|client| !client.is_transactional()) {
        let failure = Failure::new(Code::Refused, "the cluster has no transactions");
        bail!(failure.hint("create one with `sheaf init --keys txn`, or pass --spawn 3"));
    }
    if let Some(client) = client.filter(|_| plan.has_split) {
        phases.extend(regions::divide(client, &cluster, workload).await?);
    }
    // The reads of a session find the keys that it has written before the run.
    let driver = client.zip(plan.session_reads).map_or_else(
        || cluster.driver.clone(),
        |(client, read_from)| {
            Driver::Regions(Client::clone(&client.session(SessionOptions { read_from, staleness_max: None })))
        },
    );
    let is_bank = workload.mix.write.is_transfer();
    let target = Recording::new(driver, plan.is_verified && !is_bank, cluster.spawned.is_none());
    if plan.has_preload {
        let started = Instant::now();
        preload(&target, workload).await?;
        phases.push(Phase::new("preload", started.elapsed()));
    }
    let auditor =
        client.filter(|_| plan.is_verified && is_bank).map(|client| Auditor::begin(client, workload));
    let auditor = Box::pin(OptionFuture::from(auditor)).await.transpose()?;
    let boundaries = match client {
        Some(client) => regions::boundaries(client, workload).await?,
        None => Vec::new(),
    };
    let meta = meta(plan, description, &cluster, boundaries.len() as u64 + 1, fsync).await;
    Ok(Prepared { cluster, target, auditor, boundaries, meta, phases })
}

/// Drives the load, and returns a report without a verdict.
async fn drive(plan: &Plan, prepared: &Prepared, interrupts: &mut Interrupts) -> (Report, Outcome) {
    let (Plan { workload, load, .. }, Prepared { cluster, target, .. }) = (plan, prepared);
    let generator = Generator::new(workload.clone(), prepared.boundaries.clone());
    let (mut meter, mut live) = (Meter::start(cluster).await, Live::new(!plan.is_quiet));
    let (cpu_before, date, started) = (host::own_cpu_time(), Moment::now(), Instant::now());
    target.mark_start();
    let injector = Injector::new(cluster, workload, started, plan.is_quiet);
    let stop = async {
        tokio::select! {
            () = interrupts.next() => {}
            () = target.until_full() => {}
        }
    };
    let loading = async {
        let outcome = tokio::select! {
            outcome = load::run(target.clone(), generator, load.clone(), |second| live.on_second(second), stop) => outcome,
            never = meter.watch(started, load.warmup) => match never {},
            Some(never) = OptionFuture::from(prepared.auditor.as_ref().map(Auditor::watch)) => match never {},
        };
        injector.end();
        let client = client_use(&outcome, host::own_cpu_time().saturating_sub(cpu_before), started.elapsed());
        let warmup = load.warmup.min(started.elapsed());
        meter.sample(started.elapsed()).await;
        let can_check = started.elapsed() >= CHECKED_TIME && !meter.is_refused;
        let findings = if can_check { cluster.bottlenecks().await } else { None };
        (outcome, client, warmup, findings)
    };
    let ((outcome, client, warmup, findings), injections) =
        tokio::join!(loading, injector.run(&plan.steps, load.warmup));

    let recorder = &outcome.recorder;
    let (request_count, user_bytes) = recorder.done_and_written;
    let (servers, costs) = meter.finish(request_count, user_bytes);
    let event =
        |(at, text): (Moment, String)| Event { at_seconds: float(at.0.saturating_sub(date.0)) / 1e3, text };
    let lengths = [Phase::new("warmup", warmup), Phase::new("run", outcome.measured)];
    let gaps = recorder.longest_gaps();
    let events = if costs.is_refused { Vec::new() } else { cluster.events_since(date).await };
    let report = Report {
        schema: SCHEMA.to_owned(),
        meta: Meta { date: Some(date.rfc3339()), ..prepared.meta.clone() },
        phases: prepared.phases.iter().cloned().chain(lengths).collect(),
        ops: report::requests(recorder.tallies(), outcome.measured),
        region_gaps: gaps.percentiles().filter(|_| gaps.count() > 1),
        schedule_lag: recorder.lag.percentiles(),
        series: recorder.series.clone(),
        servers,
        costs,
        client,
        faults: fault::impacts(injections, &recorder.series),
        events: events.into_iter().map(event).collect(),
        ..Report::default()
    };
    (Report { bottleneck: Bottleneck::of(&report, findings), ..report }, outcome)
}

/// Returns the generator's use of CPU during the whole load, with the warm-up.
fn client_use(outcome: &Outcome, cpu: Duration, elapsed: Duration) -> ClientUse {
    let ended_count =
        outcome.recorder.series.iter().map(|second| second.done_count + second.error_count()).sum();
    ClientUse {
        cpu_seconds: cpu.as_secs_f64(),
        cores: cpu.as_secs_f64() / elapsed.as_secs_f64().max(1e-9),
        cpu_micros_per_op: cpu.as_secs_f64() * 1e6 / float(ended_count).max(1.0),
    }
}

async fn meta(
    plan: &Plan,
    description: &Description,
    cluster: &Cluster,
    regions: u64,
    fsync: Option<FsyncProbe>,
) -> Meta {
    let workload = &plan.workload;
    let active_regions =
        if workload.active_count < workload.region_count { workload.active_count } else { regions };
    Meta {
        argv: std::env::args_os().map(|word| word.to_string_lossy().into_owned()).collect(),
        date: None,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        commit: plan.commit.map(str::to_owned),
        profile: env!("BENCH_PROFILE").to_owned(),
        rustc: env!("BENCH_RUSTC").to_owned(),
        system: cluster.system,
        store_builds: cluster.builds().await,
        seed: workload.seed,
        requests: Some(workload.describe()),
        loop_kind: match plan.load.pace {
            Pace::Open { per_second, .. } => format!("open, {per_second} a second"),
            Pace::Closed { concurrency } => format!("closed, {concurrency} at a time"),
        },
        rate: match plan.load.pace {
            Pace::Open { per_second, .. } => Some(per_second),
            Pace::Closed { .. } => None,
        },
        distribution: workload.distribution.to_string(),
        keys: workload.key_count,
        key_bytes: workload.key_bytes,
        key_order: Some(format!("{:?}", workload.key_order).to_lowercase()),
        value_bytes: workload.value_bytes,
        compress_ratio: Some(workload.compress_ratio),
        ttl_seconds: Some(workload.ttl_seconds),
        regions,
        active_regions,
        faults: plan.faults.clone(),
        client_settings: Some(client_settings(plan, description, cluster)),
        cluster: if cluster.spawned.is_some() { "spawned" } else { "given" }.to_owned(),
        stores: cluster.addresses(),
        store_settings: description.spawn().map(|spawn| spawn.settings.clone()).unwrap_or_default(),
        host: Host::look(),
        fsync,
        is_one_machine: cluster.is_here(),
    }
}

/// Returns the ways in which the client differs from the usual one.
fn client_settings(plan: &Plan, description: &Description, cluster: &Cluster) -> Vec<String> {
    let Description { retry, streams_per_store, .. } = description;
    let settings = [
        cluster.credentials.tls().map(|_| "TLS".to_owned()),
        cluster.driver.client().filter(|client| client.is_transactional()).map(|_| "transactions".to_owned()),
        (!retry.has_sessions).then(|| "no sessions".to_owned()),
        retry.retry_idempotent.then(|| "retries of writes".to_owned()),
        (*streams_per_store > 1).then(|| format!("{streams_per_store} streams")),
        plan.session_reads.map(|from| format!("reads from {from:?} replica").to_lowercase()),
        plan.is_verified.then(|| "verified".to_owned()),
    ];
    settings.into_iter().flatten().collect()
}

/// Writes every key once.
async fn preload(target: &impl Target, workload: &Workload) -> Result<()> {
    let (mut generator, mut numbers) =
        (Generator::new(workload.clone(), Vec::new()), (0..workload.key_count).peekable());
    while numbers.peek().is_some() {
        let mut keys: Vec<_> =
            numbers.by_ref().take(PRELOAD_SORTED_KEYS).map(|number| workload.key(number)).collect();
        keys.sort_unstable();
        let batches = keys.chunks(workload.bulk_keys()).map(|keys| target.execute(generator.pairs(keys)));
        let mut results = stream::iter(batches).buffer_unordered(BULK_CONCURRENCY);
        while let Some(result) = results.next().await {
            result.context("write the keys before the run")?;
        }
    }
    Ok(())
}
