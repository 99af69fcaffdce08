//! The parts that the two programs share. Both run SurrealDB's unmodified fork of `tikv-client` against real stores.
//!
//! The arguments are addresses of stores, and `KEYSPACE` may name a keyspace. A program tries the calls. Then it writes until
//! standard input has a line, and prints a line for each hundred writes. In the meantime the test splits and merges regions,
//! and moves and kills leaders. A call may fail while a store is down.

use std::{env, io, ops::Range, time::Duration};

use anyhow::Result;
use tikv_client::Config;

/// The number of keys that the test spreads over regions.
pub const SPAN_COUNT: u32 = 1_000;

pub fn addresses() -> Vec<String> {
    env::args().skip(1).collect()
}

pub fn config() -> Config {
    // The default of 2 s is too short for a busy machine.
    let config = Config::default().with_timeout(Duration::from_secs(20));
    match env::var("KEYSPACE") {
        Ok(name) => config.with_keyspace(&name),
        Err(_) => config,
    }
}

pub fn spanned(at: u32) -> String {
    format!("rs/span-{at:04}")
}

pub fn span() -> Range<String> {
    spanned(0)..spanned(SPAN_COUNT)
}

/// Writes a new key in each turn, and audits after each hundred. Returns the keys that were acknowledged.
///
/// An error counts only in the last audit, so both functions must panic on a wrong answer.
pub async fn load(
    write: impl AsyncFn(u32, String) -> Result<()>,
    audit: impl AsyncFn() -> Result<()>,
) -> Result<Vec<String>> {
    let end = std::thread::Builder::new().spawn(|| io::stdin().lines().next())?;
    let mut acknowledged = Vec::new();
    for turn in (0..).take_while(|_| !end.is_finished()) {
        let key = format!("rs/load-{}-{turn}", turn % 4);
        let step = async {
            write(turn, key.clone()).await?;
            acknowledged.push(key);
            if acknowledged.len() % 100 == 0 {
                println!("a hundred more");
                audit().await?;
            }
            anyhow::Ok(())
        };
        if let Err(error) = step.await {
            eprintln!("turn {turn}: {:.300}", error.to_string());
        }
    }
    audit().await?;
    println!("end: {} acknowledged", acknowledged.len());
    Ok(acknowledged)
}
