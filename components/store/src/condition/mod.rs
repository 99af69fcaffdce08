//! The health of this store and of the others: which stores live, which are fit to lead, which are lost for good, and
//! which regions are damaged here.

pub(crate) mod damage;
pub(crate) mod fence;
pub(crate) mod fitness;
pub(crate) mod lease_clock;
pub(crate) mod other;
pub(crate) mod own;
pub(crate) mod waits;
pub(crate) mod witness;
