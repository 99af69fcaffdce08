//! The checks that turn flags into the plan of a run and the description of its cluster.

use anyhow::{Result, bail};
use client::{ReadFrom, core::RetryPolicy};
use ctl::{Code, Failure};

use super::flags::{Options, PREFIX, Replicas};
use crate::{
    cluster::{Description, Stores},
    distribution::Distribution,
    load::{Extent, Load, Pace},
    run::Plan,
    workload::{KeyOrder, Mix, Workload},
};

impl Options {
    /// Returns the plan of the run, unless its workload is impossible.
    pub(super) fn plan(&self, mix: Mix) -> Result<Plan> {
        let workload = self.workload(mix);
        workload.check().map_err(|reason| Failure::new(Code::Usage, reason))?;
        Ok(Plan {
            has_split: self.regions > 1 && !self.no_split,
            has_preload: workload.mix.read_fraction > 0.0 && !self.no_preload,
            workload,
            load: self.load(),
            session_reads: match self.replicas {
                Replicas::Leader => None,
                Replicas::Nearest => Some(ReadFrom::Nearest),
                Replicas::Any => Some(ReadFrom::Any),
            },
            error_ratio_max: self.errors_max,
            is_quiet: self.quiet,
        })
    }

    /// Returns the description of the cluster, unless none is named.
    pub(super) fn cluster(&self) -> Result<Description> {
        let stores = match self.spawn {
            Some(count) => Stores::Spawned {
                count: count.into(),
                dir: self.spawn_dir.clone(),
                settings: self.store_set.clone(),
                has_tls: self.tls,
            },
            None => {
                Stores::Given { seeds: self.seeds()?, certs: self.certs.clone(), is_insecure: self.insecure }
            }
        };
        let retry = RetryPolicy {
            has_sessions: !self.no_sessions,
            retry_idempotent: self.retry_writes,
            ..RetryPolicy::default()
        };
        Ok(Description { stores, retry, streams_per_store: self.streams.into() })
    }

    fn seeds(&self) -> Result<Vec<String>> {
        let named = match self.endpoints.as_slice() {
            [] => std::env::var(ctl::ENDPOINTS_VARIABLE).unwrap_or_default(),
            given => given.join(","),
        };
        let seeds = ctl::parse_addresses(&named)?;
        if seeds.is_empty() {
            bail!(Failure::new(Code::Usage, "no cluster is named: use --addr, or start one with --spawn 3"));
        }
        Ok(seeds)
    }

    fn workload(&self, mix: Mix) -> Workload {
        let usual_prefix = if self.spawn.is_some() { "" } else { PREFIX };
        // Hashed keys would spread a hotspot over all regions.
        let is_hotspot = matches!(self.dist, Some(Distribution::Hotspot { .. }));
        Workload {
            mix,
            prefix: self.prefix.as_deref().unwrap_or(usual_prefix).to_owned(),
            key_count: self.keys,
            key_bytes: self.key_len,
            key_order: self.key_order.unwrap_or(if is_hotspot {
                KeyOrder::Ordered
            } else {
                KeyOrder::Hashed
            }),
            value_bytes: self.value_size,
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
