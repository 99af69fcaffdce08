//! The latency of successful requests, by method. Like the metrics, it belongs to the process.

use std::{sync::LazyLock, time::Instant};

use telemetry::{Latency, Samples};

macro_rules! methods {
    ($($method:ident: $kind:ident $request:ident => $response:ident, $text:ident $(, in $arm:ident)?;)*) => {
        /// A method of the data service, by its request.
        #[derive(Clone, Copy)]
        #[expect(clippy::enum_variant_names, reason = "they are the names of the protocol")]
        pub(crate) enum Method { $($request),* }

        /// The name of each method, with true if it writes.
        const METHODS: &[(&str, bool)] =
            &[$((stringify!($method), !matches!(stringify!($kind).as_bytes(), b"read"))),*];
    };
}
proto::data_methods!(methods);

static LATENCIES: LazyLock<[Latency; METHODS.len()]> = LazyLock::new(Default::default);

impl Method {
    /// Counts a request that has succeeded.
    pub(crate) fn record(self, arrived: Instant) {
        LATENCIES[self as usize].record(arrived.elapsed(), 1);
    }
}

/// Returns the latencies of the methods that write, or of those that read.
pub(crate) fn latencies(is_write: bool) -> impl Iterator<Item = (&'static str, Samples)> {
    let methods = METHODS.iter().zip(&*LATENCIES).filter(move |((_, writes), _)| *writes == is_write);
    methods.map(|((name, _), latency)| (*name, latency.samples()))
}
