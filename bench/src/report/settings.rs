//! The settings of a run, by name, so that the differences between runs can be named.

use serde::Serialize;

use super::Report;
use crate::figures::short;

/// A setting, with its value in each of some runs.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Setting {
    pub(crate) name: &'static str,
    /// True if it shapes the load. Runs whose loads differ do not tell which cluster is faster.
    pub(crate) is_of_load: bool,
    /// A value is absent from the report of a binary that did not record it.
    pub(crate) values: Vec<Option<String>>,
}

type Reading = fn(&Report) -> Option<String>;

const OF_LOAD: [(&str, Reading); 11] = [
    ("kinds of requests", |it| Some(it.ops.keys().cloned().collect::<Vec<_>>().join(", "))),
    ("requests", |it| it.meta.requests.clone()),
    ("loop", |it| Some(it.meta.loop_kind.clone())),
    ("keys", |it| Some(ctl::count(it.meta.keys))),
    ("distribution", |it| Some(it.meta.distribution.clone())),
    ("key order", |it| it.meta.key_order.clone()),
    ("key bytes", |it| Some(it.meta.key_bytes.to_string())),
    ("value bytes", |it| Some(it.meta.value_bytes.to_string())),
    ("values compress to", |it| it.meta.compress_ratio.map(crate::figures::percent)),
    ("time to live", |it| {
        it.meta
            .ttl_seconds
            .map(|seconds| if seconds == 0 { "none".to_owned() } else { format!("{seconds}s") })
    }),
    ("faults", |it| Some(listed(&it.meta.faults))),
];

const OF_SETUP: [(&str, Reading); 14] = [
    ("system", |it| Some(it.meta.system.to_string())),
    ("version of the stores", |it| Some(it.meta.store_builds.join(", ")).filter(|builds| !builds.is_empty())),
    ("stores", |it| Some(format!("{}, {}", it.meta.stores.len(), it.meta.cluster))),
    ("settings of the stores", |it| Some(listed(&it.meta.store_settings))),
    ("regions", |it| Some(ctl::count(it.meta.regions))),
    ("active regions", |it| Some(ctl::count(it.meta.active_regions))),
    ("client", |it| it.meta.client_settings.as_deref().map(listed)),
    ("generator", |it| Some(it.generator())),
    ("seed", |it| Some(it.meta.seed.to_string())),
    ("warm-up", |it| it.phase_seconds("warmup").map(short)),
    ("duration", |it| it.phase_seconds("run").map(|seconds| format!("{seconds:.0}s"))),
    ("processor", |it| Some(format!("{} × {}", it.meta.host.cores, it.meta.host.cpu_model))),
    ("memory", |it| Some(ctl::size(it.meta.host.memory_bytes))),
    ("kernel", |it| Some(it.meta.host.kernel.clone())),
];

impl Setting {
    /// Returns all settings of these runs.
    pub(crate) fn all(reports: &[&Report]) -> impl Iterator<Item = Setting> {
        let readings = OF_LOAD.map(|it| (it, true)).into_iter().chain(OF_SETUP.map(|it| (it, false)));
        readings.map(|((name, read), is_of_load)| Setting {
            name,
            is_of_load,
            values: reports.iter().map(|it| read(it)).collect(),
        })
    }

    pub(crate) fn differs(&self) -> bool {
        let mut known = self.values.iter().flatten();
        known.next().is_some_and(|first| known.any(|other| other != first))
    }
}

/// Returns the settings in which runs differ.
pub(crate) fn differences(reports: &[&Report]) -> Vec<Setting> {
    Setting::all(reports).filter(Setting::differs).collect()
}

fn listed(texts: &[String]) -> String {
    if texts.is_empty() { "none".to_owned() } else { texts.join("; ") }
}
