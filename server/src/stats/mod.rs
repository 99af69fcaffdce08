//! The figures that a store records about itself (decision 0036). `operator` reports them.

pub(crate) mod history;
pub(crate) mod refusals;
pub(crate) mod requests;
pub(crate) mod sampler;
