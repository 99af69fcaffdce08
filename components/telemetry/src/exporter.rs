//! The recorder behind the `metrics` facade, and its text format.

use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};

use crate::{
    Samples, latency,
    names::{self, Kind, Metric},
};

/// The gauges for which zero would be a statement, such as that a disk is full. They are absent until they are measured.
const MEASURED: [&str; 7] = [
    names::STORE_ROOM_BYTES,
    names::STORE_AVAILABLE_BYTES,
    names::STORE_CAPACITY_BYTES,
    names::LEDGER_LIMIT_BYTES,
    names::KV_DISK_BYTES,
    names::LOG_DISK_BYTES,
    names::BACKUP_LAST_SECONDS,
];

/// The series of a metric with one label, by the values of that label.
pub type Series<'a, T> = (&'a str, Vec<(&'a str, T)>);

#[derive(Clone)]
pub struct Exporter {
    handle: PrometheusHandle,
}

#[derive(Debug, thiserror::Error)]
#[error("install the metrics recorder: {0}")]
pub struct InstallError(#[from] metrics_exporter_prometheus::BuildError);

impl Exporter {
    /// Installs the recorder for the whole process. Metric handles that were made earlier count nothing.
    pub fn install() -> Result<Exporter, InstallError> {
        let handle = PrometheusBuilder::new()
            .set_buckets_for_metric(
                Matcher::Suffix("_seconds".to_owned()),
                &latency::bounds().collect::<Vec<_>>(),
            )?
            .install_recorder()?;
        for metric in names::ALL {
            match metric.kind {
                Kind::Counter => metrics::describe_counter!(metric.name, metric.help),
                Kind::Gauge => metrics::describe_gauge!(metric.name, metric.help),
                Kind::Histogram => metrics::describe_histogram!(metric.name, metric.help),
            }
            if metric.labels.is_empty()
                && !metric.name.ends_with("_seconds_total")
                && !MEASURED.contains(&metric.name)
            {
                show_at_zero(metric);
            }
        }
        Ok(Exporter { handle })
    }

    /// Returns every metric in the text format of Prometheus. The caller adds the counters of seconds, because the recorder's
    /// are whole numbers, and the counters and histograms that the process keeps itself, because the recorder never drops a series.
    #[must_use]
    pub fn render(
        &self,
        seconds: &[(&str, f64)],
        counters: &[Series<'_, u64>],
        latencies: &[Series<'_, Samples>],
    ) -> String {
        let mut text = self.handle.render();
        for Metric { name, help, labels, .. } in names::ALL {
            if let Some((_, seconds)) = seconds.iter().find(|(given, _)| given == name) {
                text += &format!("# HELP {name} {help}\n# TYPE {name} counter\n{name} {seconds}\n");
            }
            let label = |value: &str| {
                let escaped = value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
                format!("{}=\"{escaped}\"", labels[0])
            };
            if let Some((_, series)) = counters.iter().find(|(given, _)| given == name) {
                text += &format!("# HELP {name} {help}\n# TYPE {name} counter\n");
                text.extend(
                    series.iter().map(|(value, count)| format!("{name}{{{}}} {count}\n", label(value))),
                );
            }
            if let Some((_, series)) = latencies.iter().find(|(given, _)| given == name) {
                text += &format!("# HELP {name} {help}\n# TYPE {name} histogram\n");
                for (value, samples) in series {
                    text += &histogram(name, &label(value), samples);
                }
            }
        }
        text
    }

    /// Moves samples into their buckets. The caller must do this every few seconds, or the samples pile up.
    pub fn run_upkeep(&self) {
        self.handle.run_upkeep();
    }
}

fn histogram(name: &str, label: &str, samples: &Samples) -> String {
    let (count, sum) = (samples.count(), samples.sum_seconds());
    let buckets = samples
        .cumulative()
        .map(|(bound, count)| (bound.to_string(), count))
        .chain([("+Inf".to_owned(), count)]);
    let buckets = buckets.map(|(bound, count)| format!("{name}_bucket{{{label},le=\"{bound}\"}} {count}\n"));
    buckets.chain([format!("{name}_sum{{{label}}} {sum}\n{name}_count{{{label}}} {count}\n")]).collect()
}

/// Shows a metric as zero before its first event. Otherwise the rate over that event would be wrong.
fn show_at_zero(metric: &Metric) {
    match metric.kind {
        Kind::Counter => metrics::counter!(metric.name).increment(0),
        Kind::Gauge => metrics::gauge!(metric.name).increment(0.0),
        Kind::Histogram => {}
    }
}
