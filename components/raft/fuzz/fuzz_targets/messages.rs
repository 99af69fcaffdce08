//! Arbitrary messages must never make a group panic: `make fuzz`.
#![no_main]

#[path = "../src/input.rs"]
mod input;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let life = input::run(bytes);
    // A group takes a snapshot just below half of all indexes, and its log grows from there, an entry at a time.
    assert!(life.committed_count < u64::MAX / 2 + (1 << 32), "{life:?}");
});
