//! The search for the highest rate that keeps a p99.

use crate::{
    figures::{float, whole},
    limits::SWEEP_RATIO,
};

/// Returns the next rate to try, or `None` if the search has ended. `tried` has ascending rates, each with whether it was kept.
///
/// It doubles the rate until one fails, or halves it until one is kept. It then bisects between the lowest rate that has failed
/// and the one below it.
pub(super) fn next_rate(tried: &[(u64, bool)]) -> Option<u64> {
    let kept_count = tried.iter().take_while(|(_, is_kept)| *is_kept).count();
    let (kept, failed) = (tried[..kept_count].last().map(|it| it.0), tried.get(kept_count).map(|it| it.0));
    match (kept, failed) {
        (Some(kept), None) => kept.checked_mul(2),
        (None, failed) => failed.map(|failed| failed / 2).filter(|rate| *rate > 0),
        (Some(kept), Some(failed)) => {
            let middle = round(whole((float(kept) * float(failed)).sqrt()));
            (float(failed) > float(kept) * SWEEP_RATIO && kept < middle && middle < failed).then_some(middle)
        }
    }
}

/// Keeps the first three digits.
fn round(rate: u64) -> u64 {
    let unit = 10_u64.pow(rate.max(1).ilog10().saturating_sub(2));
    rate / unit * unit
}
