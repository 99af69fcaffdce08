//! The condition of this store and of the others: which stores live, which are fit to lead, and which are permanently lost.
//!
//! All actors need these facts, and the [worker](super::worker) that judges them writes to their mailboxes. So the
//! facts lie in a layer of their own, below the mailboxes.

pub(crate) mod fitness;
pub(crate) mod lost_stores;
pub(crate) mod other;
pub(crate) mod other_stores;
pub(crate) mod own;
pub(crate) mod waits;
pub(crate) mod witness;
