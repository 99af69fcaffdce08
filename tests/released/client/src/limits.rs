//! The constants of `client::limits`.

use std::time::Duration;

use client::limits::*;

pub fn print() {
    let sizes: [usize; 12] = [
        BATCH_KEYS_MAX,
        BATCH_BYTES_MAX,
        PAGE_BYTES,
        CALLS_IN_FLIGHT_MAX,
        SEEN_RANGES_MAX,
        REPLICA_TRIAL_INTERVAL,
        MESSAGE_CALLS_MAX,
        MESSAGE_BYTES_MAX,
        MESSAGE_DECODE_BYTES_MAX,
        SPLIT_KEYS_MAX,
        LOOKUPS_MAX,
        KEY_BYTES_MAX,
    ];
    let counts: [u32; 6] = [
        PAIRS_MAX,
        IMMEDIATE_RETRIES_MAX,
        BACKOFFS_MAX,
        CHECKSUM_TIMEOUT_FACTOR,
        LOOKUP_REGIONS_MAX,
        SESSIONS_PER_REQUEST,
    ];
    let times: [Duration; 10] = [
        BACKOFF_MIN,
        BACKOFF_MAX,
        CALL_TIMEOUT,
        OPERATION_TIMEOUT,
        REPLICA_TIMEOUT,
        REPLICA_PENALTY,
        SWEEP_INTERVAL,
        PLACEMENT_TIMEOUT,
        SPLIT_TIMEOUT,
        SESSIONS_RENEWED_AFTER,
    ];
    println!("{sizes:?} {counts:?} {times:?}");
}
