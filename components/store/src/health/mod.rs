//! The health of this store and of the others: which stores live, which are fit to lead, and which are lost for good.

pub(crate) mod fence;
pub(crate) mod fitness;
pub(crate) mod liveness;
pub(crate) mod own;
