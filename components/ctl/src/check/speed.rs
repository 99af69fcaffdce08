//! The limit of a slow cluster: the processors, the disks, compactions, the cache, one store, one region, or one client.

use std::collections::BTreeMap;

use proto::admin::{ClusterStatusResponse, Period, Vitals};

use super::{
    Finding, Severity, Topic,
    kinds::{self, FSYNC_BUSY_SHARE, FSYNC_SLOW_SECONDS, WAITING_SHARE_HIGH, WAITING_THREADS_MANY},
    since,
};
use crate::{clients::limit_command, cluster::Pace, units, verdict::refused_percent};

/// The share of the time for which writes are held back if compactions limit a store.
const STALL_SHARE_HIGH: f64 = 0.25;
/// The share of the reads that miss the cache if it limits a store, and their mean time then: the page cache answers sooner.
const MISS_SHARE_HIGH: f64 = 0.5;
const READ_SLOW_SECONDS: f64 = 0.005;
/// The least number of requests a second of a hot region.
const HOT_RATE_MIN: u64 = 100;
/// The least load of a client that overloads a store: about 1,000 small requests a second.
const NOISY_COST_MIN: u64 = 1 << 20;

pub(super) fn limits(all: &[Vitals], region_count: u64) -> impl Iterator<Item = Finding> {
    let disk = shortage(all, waits_for_disk, (kinds::SLOW_DISK.0, "use faster disks"), |pace| {
        format!("an fsync takes {}", units::latency(pace.fsync_seconds))
    });
    let processor = shortage(
        all,
        waits_for_processor,
        (kinds::PROCESSOR.0, "add cores or stores, or stop other programs"),
        |pace| format!("threads wait for CPU {} % of their time", pace.cpu_wait_percent),
    );
    let compactions = shortage(
        all,
        |period| period.write_stall_share >= STALL_SHARE_HIGH && period.pending_compaction_bytes > 0,
        ("compactions", "write less, add stores, or raise compaction_threads"),
        |pace| {
            format!(
                "writes are slowed {} % of the time: {} of compactions are pending",
                pace.write_stall_percent,
                units::size(pace.pending_compaction_bytes)
            )
        },
    );
    let cache =
        shortage(all, waits_for_reads, ("cache", "add memory or stores, or use faster disks"), |pace| {
            format!("the cache serves {} % of the reads, and the others are slow", pace.cache_hit_percent)
        });
    [disk, processor, compactions, cache, hot_region(all, region_count)].into_iter().flatten()
}

fn waits_for_disk(period: &Period) -> bool {
    let fsyncs = period.fsyncs.unwrap_or_default();
    // The wait for a processor makes an fsync look long, too.
    fsyncs.mean_seconds >= FSYNC_SLOW_SECONDS
        && fsyncs.mean_seconds * fsyncs.per_second
            >= FSYNC_BUSY_SHARE.max(period.waiting_threads * WAITING_SHARE_HIGH)
}

fn waits_for_reads(period: &Period) -> bool {
    let reads = period.reads.unwrap_or_default();
    period.cache_miss_share >= MISS_SHARE_HIGH
        && reads.mean_seconds >= READ_SLOW_SECONDS
        && reads.per_second >= HOT_RATE_MIN as f64
        && !waits_for_processor(period)
}

fn waits_for_processor(period: &Period) -> bool {
    period.waiting_threads >= WAITING_THREADS_MANY.max(period.running_threads * WAITING_SHARE_HIGH)
}

/// Reports the stores that lack something. If it is one of three or more, that store is the limit, unless most requests go
/// there: they would follow its leaders.
fn shortage(
    all: &[Vitals],
    lacks: fn(&Period) -> bool,
    (code, next): (&'static str, &str),
    describe: fn(Pace) -> String,
) -> Option<Finding> {
    let short: Vec<_> = all.iter().filter(|vitals| vitals.recent.as_ref().is_some_and(lacks)).collect();
    let (first, stores) = (short.first()?, short.iter().map(|vitals| vitals.store_id).collect::<Vec<_>>());
    let fact = describe(Pace::new(&first.recent?));
    let is_busiest = code != kinds::SLOW_DISK.0 && 2 * rate_of(first) > all.iter().map(rate_of).sum();
    let (code, what, next) = match stores[..] {
        [id] if all.len() >= 3 && !is_busiest => (
            "slow-store",
            format!("store {id} alone is slow: {fact}"),
            format!("sheaf store drain {id} --leaders-only"),
        ),
        _ => (code, format!("on {} {fact}", units::stores(&stores)), next.to_owned()),
    };
    Some(Finding {
        stores,
        since: since(first, lacks),
        ..Finding::new((code, Topic::Speed, Severity::Slow), what, &next)
    })
}

fn rate_of(vitals: &Vitals) -> u64 {
    vitals.recent.as_ref().map(Pace::new).map_or(0, |pace| pace.writes_per_second + pace.reads_per_second)
}

/// Reports each client that causes most of the load of an overloaded store.
pub(super) fn noisy_clients(all: &[Vitals]) -> impl Iterator<Item = Finding> {
    let mut found = BTreeMap::<&str, (u64, Vec<u64>)>::new();
    for vitals in all {
        let ([first, others @ ..], Some(period)) = (&vitals.caller_loads[..], &vitals.recent) else {
            continue;
        };
        let percent = 100 * first.cost_per_second
            / vitals.caller_loads.iter().map(|it| it.cost_per_second).sum::<u64>().max(1);
        // A client that is alone may use all of a store.
        let hinders = !others.is_empty() && (first.delays_per_second >= 1.0 || waits_for_processor(period));
        if percent > 50
            && first.cost_per_second >= NOISY_COST_MIN
            && (hinders || refused_percent(period).is_some())
        {
            let (highest, stores) = found.entry(&first.name).or_default();
            *highest = percent.max(*highest);
            stores.push(vitals.store_id);
        }
    }
    found.into_iter().map(|(name, (percent, stores))| {
        let what = format!(
            "{} overloads {}, with up to {percent} % of the load",
            input::escaped(name),
            units::stores(&stores)
        );
        Finding { stores, ..Finding::new(kinds::NOISY_CLIENT, what, &limit_command(name)) }
    })
}

/// Reports the load that placement cannot spread.
pub(super) fn hot_spots(status: &ClusterStatusResponse) -> impl Iterator<Item = Finding> {
    status.stores.iter().filter(|view| !view.hot_spot.is_empty()).map(|view| Finding {
        stores: view.store.iter().map(|row| row.id).collect(),
        ..Finding::new(kinds::HOT_SPOT, view.hot_spot.clone(), "spread the keys in the application")
    })
}

/// Reports a region with most of the requests, and with at least twice its share.
fn hot_region(all: &[Vitals], region_count: u64) -> Option<Finding> {
    let total: u64 = all.iter().map(rate_of).sum();
    let (rate, id) = all
        .iter()
        .flat_map(|vitals| &vitals.regions)
        .map(|load| (load.writes + load.reads, load.region_id))
        .max()?;
    (rate >= HOT_RATE_MIN && 2 * rate > total && rate * region_count >= 2 * total).then(|| {
        let what = format!("region {id} takes {} % of all requests", 100 * rate / total.max(rate));
        Finding::new(
            ("hot-region", Topic::Speed, Severity::Slow),
            what,
            &format!("sheaf region split {id} --parts 4"),
        )
    })
}

#[cfg(test)]
mod tests {
    use proto::admin::{RegionLoad, Requests};

    use super::*;

    /// Returns the limits of stores with these milliseconds of an fsync, waiting threads, and writes to their one busy region.
    fn codes(stores: [(f64, f64, u32); 3], region_count: u64) -> Vec<&'static str> {
        let vitals = (1..).zip(stores).map(|(store_id, (millis, waiting_threads, writes))| Vitals {
            store_id,
            recent: Some(Period {
                fsyncs: Some(Requests {
                    mean_seconds: millis / 1e3,
                    per_second: 900.0 / millis,
                    ..Requests::default()
                }),
                writes: Some(Requests { per_second: writes.into(), ..Requests::default() }),
                running_threads: 0.5,
                waiting_threads,
                ..Period::default()
            }),
            regions: vec![RegionLoad { region_id: store_id, writes: writes.into(), ..RegionLoad::default() }],
            ..Vitals::default()
        });
        limits(&vitals.collect::<Vec<_>>(), region_count).map(|finding| finding.code).collect()
    }

    #[test]
    fn stalls_and_slow_misses_are_limits_and_fast_misses_are_not() {
        let codes = |(write_stall_share, pending_compaction_bytes), cache_miss_share, mean_seconds| {
            let reads = Some(Requests { per_second: 500.0, mean_seconds, ..Requests::default() });
            let recent = Some(Period {
                write_stall_share,
                pending_compaction_bytes,
                cache_miss_share,
                reads,
                ..Period::default()
            });
            limits(&[Vitals { recent, ..Vitals::default() }], 1)
                .map(|finding| finding.code)
                .collect::<Vec<_>>()
        };
        assert_eq!(codes((0.1, 9), 0.9, 0.001), [""; 0]);
        assert_eq!(codes((0.6, 9), 0.1, 0.02), ["compactions"]);
        assert_eq!(codes((0.6, 0), 0.1, 0.02), [""; 0]);
        assert_eq!(codes((0.0, 0), 0.9, 0.02), ["cache"]);
    }

    #[test]
    fn each_limit_has_its_name_and_no_other() {
        let (well, idle) = ((0.5, 0.05, 1_000), (0.5, 0.0, 0));
        assert_eq!(codes([well; 3], 12), [""; 0]);
        assert_eq!(codes([well, idle, idle], 1), [""; 0], "the only region takes all requests");
        assert_eq!(codes([well, idle, idle], 12), ["hot-region"]);
        assert_eq!(codes([(30.0, 0.05, 1_000); 3], 12), ["slow-disk"]);
        assert_eq!(codes([(12.0, 3.0, 1_000); 3], 12), ["processor"]);
        assert_eq!(codes([well, (30.0, 0.05, 1_000), well], 12), ["slow-store"]);
        assert_eq!(codes([well, (0.5, 2.0, 1_000), well], 12), ["slow-store"]);
        assert_eq!(
            codes([well, (0.5, 2.0, 9_000), well], 2),
            ["processor"],
            "a drain would only move the load"
        );
    }

    #[test]
    fn a_client_is_named_only_if_it_hinders_another_one() {
        let named = |loads: &[(&str, u64, f64)]| {
            let load = |(name, mebibytes, delays_per_second): &(&str, u64, f64)| proto::admin::CallerLoad {
                name: (*name).to_owned(),
                cost_per_second: mebibytes << 20,
                delays_per_second: *delays_per_second,
                ..Default::default()
            };
            let caller_loads = loads.iter().map(load).collect();
            let vitals =
                [Vitals { store_id: 4, caller_loads, recent: Some(Period::default()), ..Vitals::default() }];
            noisy_clients(&vitals).map(|finding| finding.what).collect::<Vec<_>>()
        };
        assert_eq!(
            named(&[("etl", 9, 50.0), ("shop", 1, 0.0)]),
            ["etl overloads store 4, with up to 90 % of the load"]
        );
        assert_eq!(named(&[("etl", 9, 0.0), ("shop", 1, 0.0)]), [""; 0]);
        assert_eq!(named(&[("etl", 5, 50.0), ("shop", 5, 50.0)]), [""; 0]);
        assert_eq!(named(&[("etl", 9, 50.0)]), [""; 0]);
    }
}
