//! The two tiers of tests. Both run every test; `make test-full` runs them at a larger size.

use std::env;

/// Returns `full` if the variable `TEST_TIER` is `full`, and `quick` if it is not set.
pub fn by_tier<T>(quick: T, full: T) -> T {
    match env::var_os("TEST_TIER") {
        None => quick,
        Some(tier) if tier == "full" => full,
        Some(tier) => panic!("TEST_TIER is {tier:?}: set it to `full`, or not at all"),
    }
}
