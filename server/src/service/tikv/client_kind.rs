//! The kinds of clients that need different answers. The headers of a call tell them apart.

use tonic::metadata::MetadataMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClientKind {
    /// A client that gets TiKV's answers.
    Stock,
    /// The crate `tikv-client`, which gets them too. The store guards some of its steps of transactions.
    Rust,
    /// PyPI's `tikv-client` 0.0.4, which is built on an early client-rust. Its scans take a region error for an answer
    /// without pairs (decision 0012).
    EarlyRust,
    /// The crate `client`. After a region error with a message alone, it asks for fewer pairs.
    Sheaf,
}

impl ClientKind {
    pub(crate) fn of(metadata: &MetadataMap) -> ClientKind {
        let agent = metadata.get("user-agent").and_then(|agent| agent.to_str().ok()).unwrap_or_default();
        // client-rust 0.4.0 has the same user agent as its early versions. Unlike them, it accepts gzip.
        match agent.strip_prefix("tonic/") {
            Some(_) if metadata.contains_key("grpc-accept-encoding") => ClientKind::Rust,
            Some(version) if version.starts_with("0.10.") => ClientKind::EarlyRust,
            Some(_) => ClientKind::Sheaf,
            None => ClientKind::Stock,
        }
    }
}
