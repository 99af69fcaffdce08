//! `sheaf bench compare`: the throughput of two runs, with the noise of their seconds.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use ctl::{Code, Output};
use serde_json::{Value, json};

use crate::report::SCHEMA;

/// The number of standard errors that count as noise. It is more than the usual two, because the seconds of one run depend
/// on one another.
const NOISE_ERRORS: f64 = 3.0;

/// The mean rate of a run, and the square of its standard error.
struct Rate {
    mean: f64,
    variance: f64,
}

pub(super) fn run(before: &Path, after: &Path, output: &Output) -> Result<Code> {
    let [before, after] =
        [before, after].map(|path| read(path).with_context(|| format!("read {}", path.display())));
    let ((old, old_p99), (new, new_p99)) = (before?, after?);
    let (verdict, change, noise) = judge(&old, &new);
    let data = json!({
        "verdict": verdict,
        "change_percent": change,
        "noise_percent": noise,
        "per_second": [old.mean, new.mean],
        "p99_seconds": [old_p99, new_p99],
    });
    let line = |rate: &Rate, p99: f64| format!("{:>9.0} ops/s  p99 {:.1} ms", rate.mean, p99 * 1e3);
    let text = format!(
        "{verdict}: {change:+.1} % ± {noise:.1} %\n\nbefore {}\nafter  {}",
        line(&old, old_p99),
        line(&new, new_p99)
    );
    Ok(output.print("sheaf.bench.compare/v1", &data, &text)?)
}

/// Returns the rate of a report's whole seconds, and the mean of their 99th percentiles.
fn read(path: &Path) -> Result<(Rate, f64)> {
    let report: Value = serde_json::from_slice(&std::fs::read(path)?)?;
    ensure!(report["schema"] == SCHEMA, "it is no report: write one with --report");
    let figures = |second: &Value| {
        let length = second["length_seconds"]
            .as_f64()
            .filter(|length| *length > 0.5 && second["is_warmup"] == false)?;
        Some((second["done_count"].as_f64()? / length, second["p99_seconds"].as_f64()?))
    };
    let (rates, p99s): (Vec<_>, Vec<_>) =
        report["series"].as_array().into_iter().flatten().filter_map(figures).unzip();
    ensure!(rates.len() >= 3, "a run of less than three seconds does not show its noise");
    Ok((Rate::of(&rates), Rate::of(&p99s).mean))
}

/// Returns the verdict, the change and the noise, in per cent.
fn judge(old: &Rate, new: &Rate) -> (&'static str, f64, f64) {
    let change = 100.0 * (new.mean / old.mean - 1.0);
    let noise = 100.0 * NOISE_ERRORS * (old.variance + new.variance).sqrt() / old.mean;
    let verdict = if change > noise {
        "faster"
    } else if change < -noise {
        "slower"
    } else {
        "within the noise"
    };
    (verdict, change, noise)
}

impl Rate {
    fn of(samples: &[f64]) -> Rate {
        let count = samples.len() as f64;
        let mean = samples.iter().sum::<f64>() / count;
        Rate {
            mean,
            variance: samples.iter().map(|sample| (sample - mean).powi(2)).sum::<f64>()
                / (count * (count - 1.0)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_counts_only_beyond_the_noise() {
        let [old, steady, shaky] =
            [[99.0, 100.0, 101.0], [109.0, 110.0, 111.0], [70.0, 110.0, 150.0]].map(|rates| Rate::of(&rates));
        assert_eq!(
            [judge(&old, &steady).0, judge(&steady, &old).0, judge(&old, &shaky).0],
            ["faster", "slower", "within the noise"]
        );
    }
}
