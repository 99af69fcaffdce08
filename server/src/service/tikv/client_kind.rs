//! The kinds of clients that need different answers.
//!
//! A caller gets the careful answers and every [guard](super::guards) unless its headers name a client that is known to do
//! without them. So a new client, or another build of a known one, is safe by default.

use tonic::metadata::MetadataMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientKind {
    /// Any other client.
    Stock,
    /// A stream of client-go, which reads the status of a transaction correctly, and expects TiKV's exact answers. Single calls
    /// with its user agent do not count: they may come from any program or proxy in Go.
    Go,
    /// PyPI's `tikv-client` 0.0.4, which is built on an early client-rust. It is guarded like any other, and its scans
    /// take a region error for an answer without pairs (docs/reference/protocol.md).
    EarlyRust,
    /// The crate `client`. It knows `undetermined_result`, and ends a transaction at its primary first.
    Sheaf,
}

impl ClientKind {
    /// Returns the kind of client that makes a call with a single request.
    pub(crate) fn of(metadata: &MetadataMap) -> ClientKind {
        if metadata.contains_key(proto::OWN_CLIENT) {
            ClientKind::Sheaf
        } else if is_early_rust(metadata) {
            ClientKind::EarlyRust
        } else {
            ClientKind::Stock
        }
    }

    /// Returns the kind of client that opens `BatchCommands`.
    pub(crate) fn of_stream(metadata: &MetadataMap) -> ClientKind {
        let kind = ClientKind::of(metadata);
        if kind == ClientKind::Stock && agent(metadata).contains("grpc-go/") { ClientKind::Go } else { kind }
    }
}

fn agent(metadata: &MetadataMap) -> &str {
    metadata.get("user-agent").and_then(|agent| agent.to_str().ok()).unwrap_or_default()
}

/// Returns whether a call has the default headers of tonic 0.10. client-rust 0.4.0 does not: it accepts gzip.
fn is_early_rust(metadata: &MetadataMap) -> bool {
    agent(metadata).starts_with("tonic/0.10.") && !metadata.contains_key("grpc-accept-encoding")
}
