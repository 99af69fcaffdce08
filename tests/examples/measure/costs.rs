//! The costs of sessions and of TLS. They are smaller than the drift of a shared machine, so both sides take many short
//! turns, and only neighbouring turns are compared.

use std::time::{Duration, Instant};

use anyhow::Result;
use client::Client;
use tests::Cluster;
use types::Random;

use crate::table::{Target, divide};

const IN_FLIGHT: usize = 512;
const TURN: Duration = Duration::from_millis(100);
const WARM_UP: Duration = Duration::from_secs(2);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The number of turns of each side.
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u32).range(30..))]
    turns: u32,
    /// Measure only the cost of sessions.
    #[arg(long)]
    no_tls: bool,
}

pub(crate) async fn measure(options: &Options) -> Result<()> {
    let plain = Cluster::start(tests::Options::default()).await?;
    if !options.no_tls {
        let secure = Cluster::start(tests::Options { has_tls: true, ..tests::Options::default() }).await?;
        let sides = [plain.client().await?, secure.client().await?].map(Target::Sheaf);
        compare("TLS, puts", &sides, true, options.turns).await?;
        compare("TLS, gets", &sides, false, options.turns).await?;
    }

    let mut without = client::Options::default();
    without.retry.has_sessions = false;
    let sides =
        [Client::connect_with(&plain.addresses(), without).await?, plain.client().await?].map(Target::Sheaf);
    compare("sessions, puts", &sides, true, options.turns).await?;
    divide(&plain, 1_000).await?;
    compare("sessions, puts over 1,000 regions", &sides, true, options.turns).await
}

/// Prints the medians of both throughputs, and the median ratio with its 95 % confidence interval. A mean would depend on
/// the few turns that meet a flush.
async fn compare(name: &str, sides: &[Target; 2], is_put: bool, turns: u32) -> Result<()> {
    for side in sides {
        side.drive(IN_FLIGHT, is_put, WARM_UP).await?;
    }
    let (mut random, mut rates) = (Random::new(1), Vec::new());
    for _ in 0..turns {
        // A fixed order could fall into step with the stores' flushes.
        let (first, mut pair) = (random.place(2), [0.0; 2]);
        for at in [first, 1 - first] {
            let began = Instant::now();
            let count = sides[at].drive(IN_FLIGHT, is_put, TURN).await?.len();
            pair[at] = count as f64 / began.elapsed().as_secs_f64();
        }
        rates.push(pair);
    }
    let sorted = |figure: fn(&[f64; 2]) -> f64| {
        let mut figures: Vec<_> = rates.iter().map(figure).collect();
        figures.sort_by(f64::total_cmp);
        figures
    };
    let (without, with, ratios) =
        (sorted(|pair| pair[0]), sorted(|pair| pair[1]), sorted(|pair| pair[1] / pair[0]));
    // The number of ratios below the true median is binomial, with a standard deviation of half the root.
    let (middle, margin) = (ratios.len() / 2, ratios.len().isqrt() + 1);
    let [low, ratio, high] = [middle - margin, middle, middle + margin].map(|at| ratios[at]);
    println!(
        "{name}: {:.0}/s without, {:.0}/s with, ratio {ratio:.3} ({low:.3} to {high:.3})",
        without[middle], with[middle]
    );
    Ok(())
}
