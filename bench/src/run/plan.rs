//! The plan of a run.

use client::ReadFrom;

use crate::{
    fault::Step,
    load::Load,
    system::System,
    workload::{Distribution, Workload},
};

/// Everything that shapes a run, except for its cluster.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) workload: Workload,
    pub(crate) load: Load,
    pub(crate) needs_transactions: bool,
    pub(crate) keyspace: ctl::KeyspaceArgs,
    /// True if the run first splits the keyspace into the workload's regions.
    pub(crate) has_split: bool,
    /// True if the run first writes every key.
    pub(crate) has_preload: bool,
    /// The peers that answer reads, in one session. Absent: leaders answer, without a session.
    pub(crate) session_reads: Option<ReadFrom>,
    /// The faults as they were asked for, and each of their occurrences.
    pub(crate) faults: Vec<String>,
    pub(crate) steps: Vec<Step>,
    /// True if the run records all requests, and checks their answers.
    pub(crate) is_verified: bool,
    /// The share of requests that may fail or stay undetermined.
    pub(crate) error_ratio_max: f64,
    /// The share of reads that may find nothing.
    pub(crate) miss_ratio_max: f64,
    /// The commit from which this program was built.
    pub(crate) commit: Option<&'static str>,
    /// True if the run prints no line each second.
    pub(crate) is_quiet: bool,
}

impl Plan {
    /// Returns a notice of the keys and regions that the run leaves behind in a cluster that it did not start.
    pub(crate) fn remains(&self, system: System) -> Option<String> {
        let workload = &self.workload;
        let is_written = workload.mix.read_fraction < 1.0 || self.has_preload;
        let prefix = &workload.prefix;
        let quoted = ctl::shell_word(prefix);
        let removal = match system {
            _ if prefix.is_empty() => "without a prefix, no command tells them from yours".to_owned(),
            System::Etcd => format!("to remove them: etcdctl del --prefix -- {quoted}"),
            System::Sheaf | System::Tikv => {
                format!("to remove them: sheaf bench clean --prefix={quoted}{}", self.keyspace.flags())
            }
        };
        let count = if workload.distribution == Distribution::Ascending {
            "a growing number of keys".to_owned()
        } else {
            format!("up to {}", ctl::counted(workload.key_count, "key"))
        };
        let keys = format!("{count} below {prefix:?} ({removal})");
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
