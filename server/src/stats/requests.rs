//! The methods of the data service, and the latency of their successful requests. Like the metrics, it belongs to the process.

use std::{sync::LazyLock, time::Duration};

use telemetry::{Latency, Samples};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Read,
    Write,
    Finish,
}

macro_rules! kind {
    (read) => {
        Kind::Read
    };
    (write) => {
        Kind::Write
    };
    (finish) => {
        Kind::Finish
    };
}

macro_rules! methods {
    ($($method:ident: $kind:ident $request:ident => $response:ident, $text:ident $(, in $arm:ident)?;)*) => {
        /// A method of the data service, by its request.
        #[derive(Clone, Copy)]
        #[expect(clippy::enum_variant_names, reason = "they are the names of the protocol")]
        pub(crate) enum Method { $($request),* }

        const METHODS: &[(&str, Kind)] = &[$((stringify!($method), kind!($kind))),*];
    };
}
proto::data_methods!(methods);

static LATENCIES: LazyLock<[Latency; METHODS.len()]> = LazyLock::new(Default::default);

impl Method {
    pub(crate) fn name(self) -> &'static str {
        METHODS[self as usize].0
    }

    pub(crate) fn writes(self) -> bool {
        METHODS[self as usize].1 != Kind::Read
    }

    /// Returns whether the method commits, rolls back, keeps alive or resolves a transaction. Its locks would else hold up others.
    /// A store resolves locks through a scan for them, which without TLS may come from the address of a caller.
    pub(crate) fn ends_transaction(self) -> bool {
        METHODS[self as usize].1 == Kind::Finish || matches!(self, Method::ScanLockRequest)
    }

    /// Returns whether requests count against their caller's window. One that waits for a lock is no work, and could keep the
    /// holder's own requests out.
    pub(crate) fn takes_turns(self) -> bool {
        !self.ends_transaction() && !matches!(self, Method::PessimisticLockRequest)
    }

    /// Counts a request that has succeeded.
    pub(crate) fn record(self, time: Duration) {
        LATENCIES[self as usize].record(time, 1);
    }
}

/// Returns the latencies of the methods that write, or of those that read.
pub(crate) fn latencies(is_write: bool) -> impl Iterator<Item = (&'static str, Samples)> {
    let methods =
        METHODS.iter().zip(&*LATENCIES).filter(move |((_, kind), _)| (*kind != Kind::Read) == is_write);
    methods.map(|((name, _), latency)| (*name, latency.samples()))
}
