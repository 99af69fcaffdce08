//! The store's part in the sessions of clients. `kv` keeps their rows.

pub(crate) mod client_ids;
pub(crate) mod life;
