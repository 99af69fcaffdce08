//! The store's own use of its engines: their first contents, the bytes of its rows, and their space.

pub mod bootstrap;
pub(crate) mod codec;
pub(crate) mod load_file;
pub(crate) mod loss;
pub(crate) mod reclaim;
pub(crate) mod space;
pub mod version;
