//! Faults under load happen, are reported with their effect, and cost no write.

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{Bench, check_verified, finding};

const LOAD: &str = "mixed --keys 50 --rate 100 --verify";

/// Runs a verified load, and fails unless its faults begin with these words and have happened.
async fn run(flags: &str, beginnings: &[&str]) -> Result<Value> {
    let report = Bench::run(&format!("{LOAD} {flags}"), 0).await?;
    check_verified(&report)?;
    let faults = report["faults"].as_array().context("faults")?;
    let fits = |(fault, words): (&Value, &&str)| {
        fault["error"].is_null() && fault["text"].as_str().is_some_and(|it| it.starts_with(words))
    };
    ensure!(
        faults.len() == beginnings.len() && faults.iter().zip(beginnings).all(fits),
        "{flags}: {faults:#?}"
    );
    Ok(report)
}

/// Kills, restarts and pauses the stores of a system under a verified load.
pub(crate) async fn outlive_store_faults(system: &str) -> Result<()> {
    let spawn = format!("--system {system} --spawn 3");
    // The store is still down at the end, and has to start again for the reading back.
    run(&format!("{spawn} --duration 4s --fault kill_leader_at_1s_for_1h"), &["kill store"]).await?;
    run(&format!("{spawn} --duration 3s --fault restart_follower_at_0s"), &["restart store"]).await?;
    let majority =
        format!("{spawn} --duration 8s --fault pause_1_at_1s_for_4s --fault kill_2_at_1.1s_for_4s");
    let report =
        run(&majority, &["pause store 1", "kill store 2", "resume store 1", "start store 2"]).await?;
    let outages =
        report["faults"].as_array().context("faults")?.iter().filter_map(|it| it["outage_seconds"].as_f64());
    ensure!(
        outages.fold(0.0, f64::max) > 1.0 && finding(&report, "outage").is_some(),
        "{:#}",
        report["faults"]
    );
    Ok(())
}

#[tokio::test]
async fn stores_are_killed_restarted_and_paused() -> Result<()> {
    outlive_store_faults("sheaf").await
}

#[tokio::test]
async fn regions_are_split_moved_and_led_by_another_store() -> Result<()> {
    for (action, store_count) in [("move", 4), ("transfer", 3), ("split", 1)] {
        let report =
            run(&format!("--spawn {store_count} --duration 3s --fault {action}_at_0s"), &[action]).await?;
        let events = report["events"].to_string();
        assert!(action != "split" || events.contains("is split"), "{events}");
    }
    Ok(())
}

#[tokio::test]
async fn a_fault_that_cannot_happen_is_refused_before_any_store_starts() -> Result<()> {
    // No store could start in this directory.
    for (flags, cause) in [
        ("--spawn 3 --spawn-dir /no/such --fault kill_4_at_1s", "there is no store 4"),
        ("--fault split_at_1s", "needs --spawn"),
    ] {
        let error = Bench::run(&format!("put {flags}"), 2).await?;
        assert!(error.as_str().is_some_and(|error| error.contains(cause)), "{error}");
    }
    Ok(())
}
