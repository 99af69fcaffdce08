//! The successful requests of clients: their latency by method, and their number by region. Like the metrics, these
//! counts belong to the process.

use std::{sync::LazyLock, time::Instant};

use dashmap::DashMap;
use proto::admin::RegionLoad;
use telemetry::{Latency, Samples};
use types::RegionId;

macro_rules! methods {
    ($($method:ident: $kind:ident $request:ident => $response:ident, $text:ident $(, in $arm:ident)?;)*) => {
        /// A method of the data service, by its request.
        #[derive(Clone, Copy)]
        #[expect(clippy::enum_variant_names, reason = "they are the names of the protocol")]
        pub(crate) enum Method { $($request),* }

        /// The name of each method, with true if it writes.
        const METHODS: &[(&str, bool)] =
            &[$((stringify!($method), matches!(stringify!($kind).as_bytes(), b"write"))),*];
    };
}
proto::data_methods!(methods);

static LATENCIES: LazyLock<[Latency; METHODS.len()]> = LazyLock::new(Default::default);
static LOADS: LazyLock<DashMap<RegionId, RegionLoad>> = LazyLock::new(DashMap::new);

impl Method {
    /// Counts a request that has written or read `bytes`.
    pub(crate) fn record(self, arrived: Instant, region_id: RegionId, bytes: usize) {
        LATENCIES[self as usize].record(arrived.elapsed(), 1);
        let (mut load, (_, is_write)) = (LOADS.entry(region_id).or_default(), METHODS[self as usize]);
        if is_write {
            load.writes += 1;
            load.written_bytes += bytes as u64;
        } else {
            load.reads += 1;
            load.read_bytes += bytes as u64;
        }
    }
}

/// Returns the latencies of the methods that write, or of those that read.
pub(super) fn latencies(is_write: bool) -> impl Iterator<Item = (&'static str, Samples)> {
    let methods = METHODS.iter().zip(&*LATENCIES).filter(move |((_, writes), _)| *writes == is_write);
    methods.map(|((name, _), latency)| (*name, latency.samples()))
}

/// Returns the counts of each region since the last call.
pub(super) fn take_loads() -> Vec<RegionLoad> {
    let mut loads = Vec::new();
    LOADS.retain(|id, load| {
        loads.push(RegionLoad { region_id: id.0, ..*load });
        false
    });
    loads
}
