//! The plan of a run.

use client::ReadFrom;

use crate::{load::Load, workload::Workload};

/// Everything that shapes a run, except for its cluster.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) workload: Workload,
    pub(crate) load: Load,
    /// True if the run first splits the keyspace into the workload's regions.
    pub(crate) has_split: bool,
    /// True if the run first writes every key.
    pub(crate) has_preload: bool,
    /// The peers that answer reads, in one session. Absent: leaders answer, without a session.
    pub(crate) session_reads: Option<ReadFrom>,
    /// The share of requests that may fail or stay undetermined.
    pub(crate) error_ratio_max: f64,
    /// True if the run prints no line each second.
    pub(crate) is_quiet: bool,
}

impl Plan {
    /// Returns a notice of the keys and regions that the run leaves behind in a cluster that it did not start.
    pub(crate) fn remains(&self) -> Option<String> {
        let workload = &self.workload;
        let is_written = workload.mix.read_fraction < 1.0 || self.has_preload;
        let keys = format!(
            "up to {} keys below {:?} (see `sheaf bench clean`)",
            workload.key_count, workload.prefix
        );
        let regions = format!("{} regions", workload.region_count);
        let remains = match (is_written, self.has_split) {
            (true, true) => format!("{keys}, and {regions}"),
            (true, false) => keys,
            (false, true) => regions,
            (false, false) => return None,
        };
        Some(format!("this run leaves data in the cluster: {remains}"))
    }
}
