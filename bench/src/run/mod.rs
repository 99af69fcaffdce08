//! One run: split, preload, warm-up and measurement, and the report on them.

mod plan;
mod preload;
mod regions;

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, Result};
use client::{Client, SessionOptions};
use tokio::time::Instant;

pub(crate) use self::plan::Plan;
use self::preload::preload;
use crate::{
    cluster::Cluster,
    host::{self, Host},
    live::Live,
    load::{self, Pace},
    report::{Facts, Meta, Phase, Report, SCHEMA, Servers},
    scrape,
    spawn::Spawned,
    workload::Generator,
};

/// Carries out a plan. It asks for no consent, and leaves its keys and regions in the cluster.
pub(crate) async fn measure(plan: &Plan, cluster: &Cluster) -> Result<Report> {
    let Plan { workload, load, .. } = plan;
    let fsync = match &cluster.spawned {
        Some(spawned) => Some(host::probe_fsync(spawned.dir()).context("probe the disk")?),
        None => None,
    };
    let mut phases = Vec::new();
    if plan.has_split {
        phases.extend(regions::divide(&cluster.client, workload, cluster.addresses.len()).await?);
    }
    let target = target(plan, &cluster.client);
    if plan.has_preload {
        let started = Instant::now();
        preload(&target, workload).await?;
        phases.push(Phase { name: "preload", seconds: started.elapsed().as_secs_f64() });
    }
    let before = scrape::scrape_all(&cluster.credentials, &cluster.addresses).await;
    let cpu_before = cluster.spawned.as_ref().map(Spawned::cpu_times).unwrap_or_default();
    let client_before = host::cpu_time(None).unwrap_or_default();
    let started = Instant::now();

    let mut live = Live::new(!plan.is_quiet);
    let interrupt = async {
        if tokio::signal::ctrl_c().await.is_err() {
            std::future::pending::<()>().await;
        }
    };
    let generator = Generator::new(workload.clone());
    let outcome =
        load::run(target, generator, load.clone(), |second| live.on_second(second), interrupt).await;

    let elapsed = started.elapsed();
    let client_cpu = host::cpu_time(None).unwrap_or_default().saturating_sub(client_before);
    let servers = servers(cluster, &before, &cpu_before).await;
    if let Some(spawned) = &cluster.spawned {
        spawned.check()?;
    }
    phases.push(Phase { name: "warmup", seconds: load.warmup.min(elapsed).as_secs_f64() });
    phases.push(Phase { name: "run", seconds: outcome.measured.as_secs_f64() });
    let meta = Meta { fsync, ..meta(plan, cluster) };
    let facts = Facts {
        outcome: &outcome,
        is_open: matches!(load.pace, Pace::Open { .. }),
        client_cpu,
        elapsed,
        error_ratio_max: plan.error_ratio_max,
        is_one_machine: meta.is_one_machine,
        cores: meta.host.cores,
    };
    Ok(report(meta, phases, servers, &facts))
}

/// Returns the client that carries out the requests. If it is a session, its reads find the keys that it has written
/// before the run.
fn target(plan: &Plan, client: &Client) -> Client {
    match plan.session_reads {
        Some(read_from) => Client::clone(&client.session(SessionOptions { read_from, staleness_max: None })),
        None => client.clone(),
    }
}

/// Returns the counters of the stores since `before`.
async fn servers(
    cluster: &Cluster,
    before: &BTreeMap<String, scrape::Counters>,
    cpu_before: &[(String, Duration)],
) -> Servers {
    let after = scrape::scrape_all(&cluster.credentials, &cluster.addresses).await;
    let nothing = scrape::Counters::new();
    let counted = after.iter().map(|(address, after)| {
        (address.clone(), scrape::difference(before.get(address).unwrap_or(&nothing), after))
    });
    let stores: BTreeMap<_, _> = counted.collect();
    let cpu_after = cluster.spawned.as_ref().map(Spawned::cpu_times).unwrap_or_default();
    let used = cpu_after.into_iter().filter_map(|(address, after)| {
        let (_, before) = cpu_before.iter().find(|(other, _)| *other == address)?;
        Some((address, after.saturating_sub(*before).as_secs_f64()))
    });
    Servers {
        total: scrape::total(&stores.values().collect::<Vec<_>>()),
        cpu_seconds: used.collect(),
        stores,
    }
}

fn meta(plan: &Plan, cluster: &Cluster) -> Meta {
    let workload = &plan.workload;
    Meta {
        argv: std::env::args().collect(),
        version: env!("CARGO_PKG_VERSION"),
        profile: env!("BENCH_PROFILE"),
        rustc: env!("BENCH_RUSTC"),
        seed: workload.seed,
        loop_kind: match plan.load.pace {
            Pace::Open { per_second, .. } => format!("open, {per_second} a second"),
            Pace::Closed { concurrency } => format!("closed, {concurrency} at a time"),
        },
        distribution: workload.distribution.to_string(),
        keys: workload.key_count,
        key_bytes: workload.key_bytes,
        value_bytes: workload.value_bytes,
        regions: workload.region_count,
        active_regions: workload.active_count,
        cluster: if cluster.spawned.is_some() { "spawned" } else { "given" },
        stores: cluster.addresses.clone(),
        store_settings: cluster.spawned.as_ref().map(|spawned| spawned.settings.clone()).unwrap_or_default(),
        host: Host::look(),
        fsync: None,
        is_one_machine: cluster.is_here(),
    }
}

fn report(meta: Meta, phases: Vec<Phase>, servers: Servers, facts: &Facts<'_>) -> Report {
    Report {
        schema: SCHEMA,
        meta,
        phases,
        ops: facts.requests(),
        region_gaps: facts.region_gaps(),
        schedule_lag: facts.schedule_lag(),
        series: facts.outcome.recorder.series.clone(),
        servers,
        client: facts.client(),
        verdict: facts.verdict(),
    }
}
