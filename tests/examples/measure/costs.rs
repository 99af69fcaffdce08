//! The costs of sessions and of TLS. They are smaller than the drift of a shared machine, so both sides take many short
//! turns, and only neighbouring turns are compared.

use std::time::Duration;

use anyhow::{Result, anyhow};
use bench::PlainLoad;
use client::Client;
use tests::Cluster;
use types::Random;

use crate::{figures::Summary, testbed::spell};

const KEY_COUNT: u64 = 20_000;
const VALUE_BYTES: usize = 256;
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

pub(crate) async fn measure(options: &Options, summary: &mut Summary) -> Result<()> {
    let plain = Cluster::start(tests::Options::default()).await?;
    if !options.no_tls {
        let secure = Cluster::start(tests::Options { has_tls: true, ..tests::Options::default() }).await?;
        let sides = [plain.client().await?, secure.client().await?];
        summary.add("TLS, puts", compare(&sides, true, options.turns).await?);
        summary.add("TLS, gets", compare(&sides, false, options.turns).await?);
    }

    let mut without = client::Options::default();
    without.retry.has_sessions = false;
    let sides = [Client::connect_with(&plain.addresses(), without).await?, plain.client().await?];
    summary.add("sessions, puts", compare(&sides, true, options.turns).await?);
    sides[0].split((1..1_000).map(|part| spell(part * u128::from(KEY_COUNT) / 1_000))).await?;
    plain.whole(3).await?;
    summary.add("sessions, puts over 1,000 regions", compare(&sides, true, options.turns).await?);
    Ok(())
}

/// Returns the medians of both throughputs, and the median ratio with its 95 % confidence interval. A mean would depend on
/// the few turns that meet a flush.
async fn compare(sides: &[Client; 2], is_put: bool, turns: u32) -> Result<String> {
    let mut load = PlainLoad::random(if is_put { 0.0 } else { 1.0 }, KEY_COUNT, VALUE_BYTES);
    for side in sides {
        drive(&mut load, side, WARM_UP).await?;
    }
    let (mut random, mut rates) = (Random::new(1), Vec::new());
    for _ in 0..turns {
        // A fixed order could fall into step with the stores' flushes.
        let (first, mut pair) = (random.place(2), [0.0; 2]);
        for at in [first, 1 - first] {
            pair[at] = drive(&mut load, &sides[at], TURN).await?;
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
    Ok(format!(
        "ratio {ratio:.2} ({low:.2} to {high:.2}): {:.0}/s without, {:.0}/s with",
        without[middle], with[middle]
    ))
}

/// Keeps requests in flight for a time, and returns their rate.
async fn drive(load: &mut PlainLoad, client: &Client, length: Duration) -> Result<f64> {
    let throughput = load.run(client, IN_FLIGHT, length, |_| {}).await;
    throughput.first_error.map_or(Ok(throughput.per_second), |error| Err(anyhow!(error)))
}
