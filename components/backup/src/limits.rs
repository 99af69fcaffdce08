//! The bounds of this crate, each with its unit and its reason.

use std::time::Duration;

/// The attempts at a valid cut. An election or a split during the hold spoils one.
pub(crate) const CUT_ATTEMPTS_MAX: u32 = 10;

/// The pause after the first invalid cut. It grows by as much with each further one, so all of them outlast an election.
pub(crate) const CUT_PAUSE: Duration = Duration::from_millis(200);

/// The longest wait for the writes under way at one site. The rest of a store's hold is for the snapshot and its confirmation.
pub(crate) const DRAIN_MAX: Duration = Duration::from_millis(130);

/// The time by which that wait and the hold grow with each attempt. Stores may be far from each other, although near the command.
pub(crate) const DRAIN_GROWTH: Duration = Duration::from_millis(30);

/// The round trip that the fixed times allow for, and the longest one that lengthens a hold.
pub(crate) const ROUND_TRIP_NEAR: Duration = Duration::from_millis(10);
pub(crate) const ROUND_TRIP_MAX: Duration = Duration::from_millis(300);

/// The interval at which the stores are asked for their writes under way.
pub(crate) const DRAIN_POLL: Duration = Duration::from_millis(2);

/// The longest wait for a snapshot in the first attempt. It is short, so that one slow store does not outlast the others' holds,
/// and grows by as much with each attempt.
pub(crate) const SNAPSHOT_TIMEOUT: Duration = Duration::from_millis(50);

/// The time that peers get to apply their logs in the first attempt at a cut without a hold. It grows likewise.
pub(crate) const APPLY_WAIT: Duration = Duration::from_millis(30);

/// The longest silence in a step that reads no data.
pub(crate) const STEP_TIMEOUT: Duration = Duration::from_secs(2);

/// The longest silence in a step or a page that a store reads from its disk.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(20);

/// The passes over a region's stores before its snapshot counts as lost, and the pause between two of them.
pub(crate) const READ_PASSES: u32 = 3;
pub(crate) const READ_PAUSE: Duration = Duration::from_millis(300);

/// The cuts that one backup or one read may lose. A rolling restart costs a few.
pub(crate) const CUTS_LOST_MAX: u32 = 10;

/// The interval at which snapshots are renewed: a tenth of their lease.
pub(crate) const RENEW_INTERVAL: Duration = Duration::from_secs(60);

/// The regions or chunks in progress at a time. Each holds a chunk in memory.
pub(crate) const CONCURRENCY: usize = 4;

/// The same for small ones, whose time goes to round trips and fsyncs.
const CONCURRENCY_MAX: usize = 32;

/// Returns the concurrency at which even the largest of these parts take little memory together.
pub(crate) fn concurrency_for(sizes: impl Iterator<Item = u64>) -> usize {
    let (mut sizes, mut sum) = (Vec::from_iter(sizes.map(|size| size.min(CHUNK_BYTES_MAX))), 0);
    sizes.sort_unstable();
    let fitting = sizes.iter().rev().take(CONCURRENCY_MAX).take_while(|size| {
        sum += **size;
        sum <= CHUNK_BYTES_MAX + (CONCURRENCY * CHUNK_BYTES_MIN) as u64
    });
    fitting.count().max(CONCURRENCY)
}

/// The least bytes of a chunk, unless its region ends.
pub(crate) const CHUNK_BYTES_MIN: usize = 512 << 10;
/// The mean bytes of a chunk beyond the least ones. Smaller chunks make a change cheaper, and the manifest longer.
pub(crate) const CHUNK_BYTES_SPREAD: u64 = 1_536 << 10;
/// The bytes at which a chunk ends in any case.
pub(crate) const CHUNK_BYTES_FULL: usize = 8 << 20;
/// The most bytes of a chunk: a full one and the largest pair.
pub(crate) const CHUNK_BYTES_MAX: u64 = 16 << 20;

/// The most bytes of a manifest or a cut: enough for 40 TB of data.
pub(crate) const MANIFEST_BYTES_MAX: u64 = 4 << 30;

/// The milliseconds by which the clocks of two stores may differ.
pub(crate) const CLOCK_SKEW_MS: u64 = 2_000;

/// The milliseconds by which a restored expiry may differ. A time to live counts from its write, which retries delay.
pub(crate) const EXPIRY_DRIFT_MS: u64 = 120_000;

/// The pause before a store is asked for its fences again.
pub(crate) const FENCE_PAUSE: Duration = Duration::from_millis(200);

/// The longest wait for the next fence of a range. It outlasts elections, and a store's report on a slow link.
pub(crate) const FENCE_TIMEOUT: Duration = Duration::from_secs(45);

/// The time for which a restore counts the keys that it would delete. After it the count is a lower bound.
pub(crate) const COUNT_TIME_MAX: Duration = Duration::from_secs(60);

/// The attempts at reading all manifests while no other command changes their list.
pub(crate) const SWEEP_ATTEMPTS_MAX: u32 = 10;

/// The differing keys that a comparison of replicas lists. It keeps their values in memory, and only counts further keys.
pub(crate) const DIFFERENCES_LISTED_MAX: usize = 10;

/// The cuts with held writes that such a comparison takes to find all replicas at one index.
pub(crate) const DIFFERENCE_CUTS_MAX: u32 = 3;

/// The time and the bytes at which a segment of changes ends. A disaster loses the segment that is being filled.
pub(crate) const SEGMENT_TIME: Duration = Duration::from_secs(5);
pub(crate) const SEGMENT_BYTES: usize = 8 << 20;
/// The most bytes of a segment: a full one, and a page with the largest pair.
pub(crate) const SEGMENT_BYTES_MAX: u64 = 32 << 20;

/// The pause before a continuous backup repeats a backup that has failed.
pub(crate) const BASE_PAUSE: Duration = Duration::from_secs(10);

/// The interval at which it checks that its changes still follow a backup. That lists the chunks, and the changes since the newest backup.
pub(crate) const BASE_CHECK_INTERVAL: Duration = Duration::from_mins(15);

/// The interval at which a standby looks for new segments, and that at which it looks for a backup behind a gap.
pub(crate) const STANDBY_PAUSE: Duration = Duration::from_secs(1);
pub(crate) const STANDBY_GAP_PAUSE: Duration = Duration::from_secs(5);

/// The stored bytes of the segments that a standby applies together, and the bytes of each of its writes.
pub(crate) const STANDBY_STEP_BYTES: u64 = 32 << 20;
pub(crate) const STANDBY_BATCH_BYTES: u64 = 1 << 20;

/// The memory for the changes that a restore folds at a time. With more changed keys, it reads all segments several times.
pub(crate) const FOLD_BYTES_MAX: usize = 512 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_small_parts_do_not_raise_the_concurrency_of_large_ones() {
        let beside =
            |large_count| concurrency_for([1 << 30].repeat(large_count).into_iter().chain([300; 10_000]));
        assert_eq!([0, 1, 32].map(beside), [CONCURRENCY_MAX, CONCURRENCY_MAX, CONCURRENCY]);
    }
}
