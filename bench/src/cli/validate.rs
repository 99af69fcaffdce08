//! The checks that turn flags into the plan of a run, the description of its cluster, and the course of a sweep.

use std::time::Duration;

use anyhow::{Result, bail};
use client::{ReadFrom, core::RetryPolicy};
use ctl::{Code, Failure};

use super::{
    flags::{Options, PREFIX, Replicas, Sweeping},
    units,
};
use crate::{
    cluster::{Description, Stores},
    fault,
    figures::{float, whole},
    limits::{BULK_KEYS_MAX, HISTORY_LEN_MAX, SWEEP_POINTS_MAX},
    load::{Extent, Load, Pace},
    run::Plan,
    spawn::{self, Spawn},
    sweep::{Axis, Course},
    system::System,
    verify::STAMP_BYTES,
    workload::{Distribution, KeyOrder, Kind, Mix, Named, Workload},
};

/// The time to live in the workload `ttl`, unless a flag names one.
const TTL: Duration = Duration::from_secs(10);

/// The rate at which a search begins, unless a flag names one.
const FIRST_RATE: f64 = 1_000.0;

/// Fails with the first reason whose condition holds.
fn refuse<const N: usize>(reasons: [(bool, &str); N]) -> Result<()> {
    reasons.into_iter().find(|(holds, _)| *holds).map_or(Ok(()), |(_, reason)| Err(usage(reason)))
}

fn usage(reason: impl Into<String>) -> anyhow::Error {
    Failure::new(Code::Usage, reason).into()
}

impl Options {
    /// Returns these options with the defaults of a workload.
    pub(super) fn for_workload(self, named: Named) -> Options {
        Options {
            dist: self.dist.or_else(|| Some(named.distribution())),
            ttl: self.ttl.or_else(|| (named == Named::Ttl).then_some(TTL)),
            txn: self.txn || named.mix().write.is_transfer(),
            no_preload: self.no_preload || (named.is_of_ycsb() && self.spawn.is_none()),
            ..self
        }
    }

    /// Returns these options with a value for the setting that a sweep varies.
    pub(super) fn with(&self, axis: Option<Axis>, value: u64) -> Options {
        let options = self.clone();
        match axis {
            None => options,
            Some(Axis::Rate) => Options { rate: Some(float(value)), ..options },
            Some(Axis::Concurrency) => Options { concurrency: value, ..options },
            Some(Axis::ValueSize) => {
                Options { value_size: usize::try_from(value).unwrap_or(usize::MAX), ..options }
            }
            Some(Axis::Regions) => Options { regions: value, ..options },
        }
    }

    /// Returns the plan of the run, unless it is impossible.
    pub(super) fn plan(&self, mix: Mix, commit: Option<&'static str>) -> Result<Plan> {
        let workload = self.workload(mix);
        workload.check().map_err(usage)?;
        let has_preload = self.preload || (mix.needs_keys() && !self.no_preload);
        self.check(mix, has_preload)?;
        let (store_count, extent) =
            (self.spawn.unwrap_or(0).into(), self.ops.is_none().then_some(self.duration));
        Ok(Plan {
            needs_transactions: self.txn,
            keyspace: ctl::KeyspaceArgs::new(self.keyspace.clone(), self.txn),
            has_split: self.regions > 1 && !self.no_split,
            has_preload,
            workload,
            load: self.load(),
            session_reads: match self.replicas {
                Replicas::Leader => None,
                Replicas::Nearest => Some(ReadFrom::Nearest),
                Replicas::Any => Some(ReadFrom::Any),
            },
            faults: self.fault.iter().map(ToString::to_string).collect(),
            steps: fault::schedule(&self.fault, self.system, store_count, extent, self.seed)
                .map_err(usage)?,
            is_verified: self.verify,
            error_ratio_max: self.errors_max,
            miss_ratio_max: self.misses_max,
            commit,
            is_quiet: self.quiet,
        })
    }

    /// Refuses flags that do not fit one another, or the system.
    fn check(&self, mix: Mix, has_preload: bool) -> Result<()> {
        let (is_other, is_etcd) = (self.system != System::Sheaf, self.system == System::Etcd);
        let has_replicas = self.replicas != Replicas::Leader;
        let batch = if mix.write == Kind::BatchPut { self.batch.into() } else { 1 };
        let rate = self.rate.unwrap_or(0.0);
        let request_count =
            self.ops.map_or(rate * self.duration.as_secs_f64(), float) + rate * self.warmup.as_secs_f64();
        let history_len = request_count * float(batch) + if has_preload { float(self.keys) } else { 0.0 };
        refuse([
            (
                !self.fault.is_empty() && self.spawn.is_none(),
                "--fault needs --spawn: a run injects faults only into the stores that it has started",
            ),
            (
                self.ttl.is_some_and(|ttl| ttl.is_zero() || ttl.subsec_nanos() > 0),
                "--ttl takes whole seconds, at least 1",
            ),
            (is_etcd && mix.write.is_transfer(), "the driver for etcd runs no bank"),
            (self.txn && self.ttl.is_some(), "the keys of transactions have no --ttl"),
            (self.txn && has_replicas, "transactions read only from leaders"),
            (is_other && self.keyspace.is_some(), "--keyspace works only on Sheaf"),
            (is_other && self.tls, "--tls starts only stores of Sheaf"),
            (is_other && has_replicas, "--replicas needs the sessions of Sheaf"),
            (is_etcd && self.regions > 1, "etcd has no regions"),
            (
                is_etcd && (self.retry_writes || self.streams > 1),
                "the driver for etcd has neither --retry-writes nor --streams",
            ),
            (
                is_etcd && batch > BULK_KEYS_MAX as u64,
                &format!("etcd takes a --batch of at most {BULK_KEYS_MAX}"),
            ),
            (
                is_other && self.store_set.iter().any(|setting| !setting.contains('=')),
                "--store-set takes KEY=VALUE",
            ),
            (
                self.verify && has_replicas,
                "--verify needs --replicas leader: reads of other replicas may be stale",
            ),
            (
                self.verify && self.ttl.is_some(),
                "--verify cannot tell a value that has expired from one that is lost",
            ),
            (
                self.verify && self.value_size < STAMP_BYTES,
                &format!("--verify needs a --value-size of at least {STAMP_BYTES}, to tell values apart"),
            ),
            (
                self.verify && !mix.write.is_transfer() && history_len >= float(HISTORY_LEN_MAX),
                &format!(
                    "--verify records fewer than {} requests, and this run has more",
                    ctl::count(HISTORY_LEN_MAX)
                ),
            ),
        ])
    }

    /// Returns the description of the cluster, unless none is named or its programs are missing.
    pub(super) fn cluster(&self) -> Result<Description> {
        let stores = match self.spawn {
            Some(count) => {
                spawn::programs(self.system)?;
                let (dir, settings) = (self.spawn_dir.clone(), self.store_set.clone());
                Stores::Spawned(Spawn {
                    count: count.into(),
                    dir,
                    settings,
                    has_tls: self.tls,
                    has_ttl: self.ttl.is_some(),
                })
            }
            None => Stores::Given {
                seeds: self.seeds()?,
                certs: self.certs.clone(),
                is_insecure: self.insecure,
                cluster_id: self.expect_cluster,
            },
        };
        let retry = RetryPolicy {
            has_sessions: !self.no_sessions,
            retry_idempotent: self.retry_writes,
            ..RetryPolicy::default()
        };
        Ok(Description {
            system: self.system,
            stores,
            retry,
            streams_per_store: self.streams.into(),
            has_transactions: self.txn,
        })
    }

    /// Returns the runs to make: those of a sweep, or else `--runs` of one plan.
    pub(super) fn course(&self, sweeping: Option<&Sweeping>) -> Result<Course> {
        let run_count = self.runs;
        let Some(Sweeping { over, values, p99, .. }) = sweeping else {
            refuse([(self.exports.svg.is_some(), "--svg draws a sweep: use --html for one run")])?;
            return Ok(Course { axis: None, values: vec![0], is_search: false, p99_max: None, run_count });
        };
        let is_search = *over == Axis::Rate && values.is_none();
        let values = match (values, over) {
            (Some(list), _) => units::values(list, *over == Axis::ValueSize)
                .map_err(|reason| usage(format!("--values: {reason}")))?,
            (None, Axis::Rate) => vec![whole(self.rate.unwrap_or(FIRST_RATE))],
            (None, Axis::Concurrency) => vec![1, 4, 16, 64, 256, 1_024],
            (None, Axis::ValueSize) => vec![64, 256, 1_024, 4_096, 16_384],
            (None, Axis::Regions) => vec![1, 10, 100, 1_000],
        };
        refuse([
            (
                is_search && p99.is_none(),
                "name the p99 that a rate must meet, such as --p99 10ms, or the rates with --values",
            ),
            (p99.is_some_and(|p99| p99.is_zero()), "no run can meet a --p99 of zero"),
            (values.len() > SWEEP_POINTS_MAX, &format!("a sweep has at most {SWEEP_POINTS_MAX} values")),
            (*over == Axis::Concurrency && self.rate.is_some(), "a sweep of the concurrency has no --rate"),
            (
                *over == Axis::Regions && self.spawn.is_none(),
                "a sweep of regions needs --spawn: splits are not undone between runs",
            ),
            (*over == Axis::Regions && self.no_split, "a sweep of regions has to split"),
        ])?;
        Ok(Course { axis: Some(*over), values, is_search, p99_max: *p99, run_count })
    }

    fn seeds(&self) -> Result<Vec<String>> {
        let named = match self.endpoints.as_slice() {
            [] => std::env::var(ctl::ENDPOINTS_VARIABLE).unwrap_or_default(),
            given => given.join(","),
        };
        let seeds = ctl::parse_addresses(&named)?;
        if seeds.is_empty() {
            bail!(Failure::new(Code::Usage, "no cluster is given: use --addr, or start one with --spawn 3"));
        }
        Ok(seeds)
    }

    fn workload(&self, mix: Mix) -> Workload {
        let usual_prefix = if self.spawn.is_some() { "" } else { PREFIX };
        // Hashed keys would spread a hotspot over all regions.
        let is_ordered = matches!(self.dist, Some(Distribution::Hotspot { .. } | Distribution::Ascending));
        Workload {
            mix,
            prefix: self.prefix.as_deref().unwrap_or(usual_prefix).to_owned(),
            key_count: self.keys,
            key_bytes: self.key_len,
            key_order: self.key_order.unwrap_or(if is_ordered {
                KeyOrder::Ordered
            } else {
                KeyOrder::Hashed
            }),
            value_bytes: self.value_size,
            compress_ratio: self.compress_ratio,
            ttl_seconds: self.ttl.map_or(0, |ttl| ttl.as_secs()),
            batch_keys: self.batch,
            scan_pairs_max: self.scan_len,
            distribution: self.dist.unwrap_or(Distribution::Uniform),
            seed: self.seed,
            region_count: self.regions,
            active_count: self.active.unwrap_or(self.regions),
        }
    }

    fn load(&self) -> Load {
        let count = |number: u64| usize::try_from(number.max(1)).unwrap_or(usize::MAX);
        Load {
            pace: match self.rate {
                Some(per_second) => {
                    Pace::Open { per_second, in_flight_max: count(self.in_flight_max), has_pacer: true }
                }
                None => Pace::Closed { concurrency: count(self.concurrency) },
            },
            warmup: self.warmup,
            extent: self.ops.map_or(Extent::Duration(self.duration), Extent::Requests),
        }
    }
}
