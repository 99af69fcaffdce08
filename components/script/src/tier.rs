//! The sizes of tests in the three tiers. `make test` runs a choice of the tests, `TEST_TIER=ci` all of them, and
//! `TEST_TIER=full` all of them at a larger size.

use std::env;

/// Returns `full` if the variable `TEST_TIER` is `full`, and `usual` in the other tiers.
pub fn by_tier<T>(usual: T, full: T) -> T {
    match env::var_os("TEST_TIER") {
        None => usual,
        Some(tier) if tier == "ci" => usual,
        Some(tier) if tier == "full" => full,
        Some(tier) => panic!("TEST_TIER is {tier:?}: set it to `ci` or `full`, or not at all"),
    }
}
