//! The store's own use of its engines: their first contents, the bytes of its rows, the log's writer, and the upkeep.

pub mod bootstrap;
pub(crate) mod codec;
pub(crate) mod log_writer;
pub(crate) mod loss;
pub(crate) mod reclaim;
pub(crate) mod upkeep;
pub mod version;
