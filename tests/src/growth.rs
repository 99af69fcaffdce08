//! The check that a figure of a long run, such as a store's memory or open files, does not keep growing.

use anyhow::{Context, Result, ensure};

/// The factor by which a figure may be higher in the last quarter of a run than in the one before.
const GROWTH_MAX: f64 = 1.2;

/// Fails if a figure, sampled at even intervals, still grows at the end by more than its usual `swing`.
///
/// It compares the lowest values, which a leak raises too. An average would depend on the speed of the machine, because a backup
/// keeps files for as long as it runs. A busy machine may collect them only after the load, so the `idle` samples from that time
/// count for the last quarter.
pub fn check_growth(name: &str, samples: &[f64], idle: &[f64], swing: f64) -> Result<()> {
    let lowest = |part: &[f64]| part.iter().copied().reduce(f64::min).context("the run has too few samples");
    let (third, last) = samples[samples.len() / 2..].split_at(samples.len() / 4);
    let (before, after) = (lowest(third)?, lowest(&[last, idle].concat())?);
    ensure!(
        after <= GROWTH_MAX * before + swing,
        "{name} has grown from at least {before:.0} to at least {after:.0}"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The open files in each minute of an hour. A backup from minute 31 to 55 keeps ten more each minute.
    fn files(leaked_per_minute: u32) -> Vec<f64> {
        let kept = |minute: u32| if (31..=55).contains(&minute) { 10 * (minute - 30) } else { 0 };
        (0..60).map(|minute| f64::from(300 + kept(minute) + leaked_per_minute * minute)).collect()
    }

    #[test]
    fn a_slow_backup_is_no_leak() {
        let mut files = files(0);
        // RocksDB needs some minutes to collect the garbage.
        files[56..59].copy_from_slice(&[550.0, 500.0, 400.0]);
        check_growth("files", &files, &[], 32.0).unwrap();
    }

    #[test]
    fn files_that_are_collected_only_after_the_load_are_no_leak() {
        let mut files = files(0);
        files[56..].fill(550.0);
        check_growth("files", &files, &[550.0, 400.0, 300.0], 32.0).unwrap();
        check_growth("files", &files, &[550.0; 3], 32.0).unwrap_err();
    }

    #[test]
    fn a_leak_is_found_beside_a_backup() {
        let error = check_growth("files", &files(6), &[660.0], 32.0).unwrap_err();
        assert_eq!(error.to_string(), "files has grown from at least 480 to at least 636");
    }

    #[test]
    fn a_run_without_samples_fails() {
        assert!(check_growth("files", &[], &[], 32.0).is_err());
    }
}
