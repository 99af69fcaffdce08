//! The work that the stores do for a run: their counters, their use of the machine, and the compactions that they put off.

mod meter;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub(crate) use self::meter::Meter;
use crate::{figures::float, limits::DEBT_GROWTH_BYTES_MIN};

/// Quotients that a report adds. They show how well batches form at each stage.
const QUOTIENTS: [(&str, &str, &str); 8] = [
    ("requests_per_log_batch", "apply_requests", "log_batches"),
    ("requests_per_frame", "apply_requests", "frames_sent"),
    ("entries_per_log_batch", "log_entries", "log_batches"),
    ("requests_per_entry", "propose_requests", "propose_entries"),
    ("requests_per_apply_batch", "apply_requests", "apply_batches"),
    ("messages_per_frame", "messages_sent", "frames_sent"),
    ("commands_per_client_batch", "client_commands", "client_batches"),
    ("requests_per_fsync", "propose_requests", "fsyncs"),
];

/// The stores' counters during the run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Servers {
    pub(crate) total: Counters,
    pub(crate) stores: BTreeMap<String, Counters>,
    /// CPU time of the stores that this process started, as the kernel reports it.
    pub(crate) cpu_seconds: BTreeMap<String, f64>,
}

pub(crate) type Counters = BTreeMap<String, f64>;

/// The resources that the stores have used after the warm-up. A figure is absent if no store shows it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Costs {
    pub(crate) cpu_micros_per_op: Option<f64>,
    /// The processor time of the busiest thread of each name, in stores that this process started.
    #[serde(default)]
    pub(crate) thread_micros_per_op: BTreeMap<String, f64>,
    /// The messages between stores of Sheaf, their heartbeats included.
    pub(crate) messages_per_op: Option<f64>,
    pub(crate) written_bytes_per_op: Option<f64>,
    pub(crate) read_bytes_per_op: Option<f64>,
    /// Bytes written to disks for each byte of the keys and values that the load has written.
    pub(crate) written_per_user_byte: Option<f64>,
    pub(crate) total: Resources,
    /// By address. PD is among them if this process started it.
    pub(crate) stores: BTreeMap<String, Resources>,
    /// Seconds from the start of the run, each with the pending compactions of all stores in bytes.
    pub(crate) pending_compactions: Vec<(f64, f64)>,
    /// The most bytes that one store has had on its disk.
    pub(crate) peak_disk_bytes: Option<f64>,
    /// The stores that did not answer at some time, or that started anew.
    pub(crate) absent_stores: Vec<String>,
    /// True if the stores refuse their metrics to the certificate of the run.
    #[serde(default)]
    pub(crate) is_refused: bool,
}

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Resources {
    pub(crate) cpu_seconds: Option<f64>,
    pub(crate) written_bytes: Option<f64>,
    pub(crate) read_bytes: Option<f64>,
    pub(crate) context_switches: Option<f64>,
    pub(crate) peak_memory_bytes: Option<f64>,
    /// The size on disk at the end.
    pub(crate) disk_bytes: Option<f64>,
    /// The bytes that compactions still have to rewrite at the end.
    pub(crate) pending_compaction_bytes: Option<f64>,
}

impl Servers {
    /// Adds up the stores' counters, and gives each set its quotients.
    fn new(mut stores: BTreeMap<String, Counters>, cpu_seconds: BTreeMap<String, f64>) -> Servers {
        let mut total = Counters::new();
        for (key, value) in stores.values().flatten() {
            *total.entry(key.clone()).or_default() += value;
        }
        for counters in stores.values_mut().chain([&mut total]) {
            for (key, dividend, divisor) in QUOTIENTS {
                if let (Some(dividend), Some(divisor)) = (counters.get(dividend), counters.get(divisor))
                    && *divisor > 0.0
                {
                    counters.insert(key.to_owned(), dividend / divisor);
                }
            }
        }
        Servers { total, stores, cpu_seconds }
    }
}

impl Costs {
    /// Returns the costs of stores that have answered `request_count` requests, which have written `user_bytes`.
    fn new(stores: BTreeMap<String, Resources>, request_count: u64, user_bytes: u64) -> Costs {
        let sum = |figure: fn(&Resources) -> Option<f64>| {
            stores.values().filter_map(figure).reduce(|one, other| one + other)
        };
        let total = Resources {
            cpu_seconds: sum(|it| it.cpu_seconds),
            written_bytes: sum(|it| it.written_bytes),
            read_bytes: sum(|it| it.read_bytes),
            context_switches: sum(|it| it.context_switches),
            peak_memory_bytes: sum(|it| it.peak_memory_bytes),
            disk_bytes: sum(|it| it.disk_bytes),
            pending_compaction_bytes: sum(|it| it.pending_compaction_bytes),
        };
        let per = |figure: Option<f64>, count: u64| {
            figure.filter(|_| count > 0).map(|figure| figure / float(count))
        };
        Costs {
            cpu_micros_per_op: per(total.cpu_seconds, request_count).map(|seconds| seconds * 1e6),
            written_bytes_per_op: per(total.written_bytes, request_count),
            read_bytes_per_op: per(total.read_bytes, request_count),
            written_per_user_byte: per(total.written_bytes, user_bytes),
            total,
            stores,
            ..Costs::default()
        }
    }

    /// Returns the bytes by which pending compactions have grown, or `None` if the run is too short to tell.
    ///
    /// They rise with each flush and fall with each compaction. So they count as grown only as far as their least value in
    /// the last third of the run exceeds their greatest one in the first third.
    pub(crate) fn debt_growth(&self) -> Option<f64> {
        let (samples, third) = (&self.pending_compactions, self.pending_compactions.len() / 3);
        let first =
            samples[..third].iter().map(|(_, bytes)| *bytes).reduce(f64::max).filter(|_| third > 1)?;
        let last = samples[samples.len() - third..].iter().map(|(_, bytes)| *bytes).reduce(f64::min)?;
        Some(if last - first >= DEBT_GROWTH_BYTES_MIN { last - first } else { 0.0 })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotients_of_a_total_are_not_sums() {
        let one = Counters::from([("log_entries".to_owned(), 100.0), ("log_batches".to_owned(), 10.0)]);
        let stores = ["a", "b"].map(|address| (address.to_owned(), one.clone()));
        let total = Servers::new(stores.into(), BTreeMap::new()).total;
        assert_eq!((total["log_entries"], total["entries_per_log_batch"]), (200.0, 10.0));
    }

    #[test]
    fn a_debt_grows_only_if_compactions_do_not_pay_it_back() {
        let growth = |megabytes: &[f64]| {
            let pending_compactions = megabytes.iter().map(|it| (0.0, it * 1e6)).collect();
            Costs { pending_compactions, ..Costs::default() }.debt_growth()
        };
        assert_eq!(growth(&[0.0, 100.0, 300.0, 200.0, 600.0, 500.0]), Some(4e8));
        assert_eq!(growth(&[0.0, 0.0, 900.0, 0.0, 0.0, 900.0]), Some(0.0));
        assert_eq!(growth(&[0.0, 500.0, 900.0]), None);
    }
}
