//! The background jobs. Each keeps only the parts of the shared state that it names in `parts!`.

pub(crate) mod collector;
pub(crate) mod expiry;
pub(crate) mod journal;
pub(crate) mod scrub;
pub(crate) mod sizer;
pub(crate) mod upkeep;
