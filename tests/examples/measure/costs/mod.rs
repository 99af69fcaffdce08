//! The cost of every operation through each interface, at a usual size and at ten times that, beside the plainest operation with
//! the same bytes. A large ratio, or one that grows with the size, shows what to tune next.

mod calls;
mod commands;
mod data;
mod rust;

use std::{path::PathBuf, time::Duration};

use anyhow::Result;
use tests::Cluster;

use crate::{
    systems::{self, PAGE},
    testbed,
};

/// The stores are still if they use at most a tenth of a core for this time.
const STILL_FOR: Duration = Duration::from_millis(300);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The program of tests/clients/go/costs, which `make bench-costs` builds.
    go: PathBuf,
    /// Measure only the calls, or the columns of commands, whose names have one of these words, and write no table.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// The page whose tables are replaced.
    #[arg(long, default_value = PAGE)]
    page: PathBuf,
}

pub(crate) async fn measure(Options { go, only, page }: &Options) -> Result<()> {
    let names = ["calls", "commands"];
    let is_wanted = |name: &str| only.is_empty() || only.iter().any(|word| name.contains(word));
    let tables = [Box::pin(calls::measure(go, is_wanted)).await?, commands::measure(is_wanted).await?];
    if only.is_empty() {
        let origin = systems::own_origin("make bench-costs".to_owned()).await?;
        for (name, table) in names.into_iter().zip(tables) {
            systems::publish(page, name, &origin, &table)?;
        }
    }
    Ok(())
}

/// Returns the stores' CPU time, once they have ended the work that they do behind their answers.
async fn cpu_time_when_still(cluster: &Cluster) -> Result<Duration> {
    testbed::cpu_time_when_still(cluster, STILL_FOR, |used| used <= STILL_FOR / 10).await
}

/// Formats the figures at both sizes.
fn arrow(figures: [f64; 2], unit: &str) -> String {
    let [usual, large] = figures.map(|it| format!("{it:.*}", usize::from(it < 10.0) + usize::from(it < 1.0)));
    format!("{usual} → {large}{unit}")
}
