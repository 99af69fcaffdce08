//! The demo's load. Clients write for a while, and a line for each second shows their speed.

use std::time::Duration;

use bench::{PlainLoad, Second};
use ctl::print_line;

/// The number of clients. Each has one write in progress.
const WRITER_COUNT: usize = 64;
const KEY_COUNT: u64 = 64_000;
const VALUE_BYTES: usize = 256;

/// Runs the load for `duration`.
pub(super) async fn run(client: &client::Client, duration: Duration) {
    let (mut load, mut failed_count) = (PlainLoad::sequential("demo/", KEY_COUNT, VALUE_BYTES), 0);
    print_line(&format!("{WRITER_COUNT} clients write {VALUE_BYTES}-byte values:"));
    let print_second = |second: &Second| {
        failed_count += second.error_count();
        if second.is_whole() || second.error_count() > 0 {
            let (rate, p50, p99) = (second.per_second(), 1e3 * second.p50_seconds, 1e3 * second.p99_seconds);
            print_line(&format!(
                "  {rate:>7.0} writes/s   p50 {p50:>6.2} ms   p99 {p99:>6.2} ms   failed {failed_count}"
            ));
        }
    };
    let throughput = load.run(client, WRITER_COUNT, duration, print_second).await;
    print_line(&format!("{:.0} writes/s on average", throughput.per_second));
}
