//! The condition of this store and of the others: which stores live, which are fit to lead, which are permanently lost, and
//! which regions are corrupt here.
//!
//! All actors need these facts, and [`crate::health`], which judges liveness and fitness, writes to their mailboxes. So the
//! facts lie in a layer of their own, below the mailboxes.

pub(crate) mod damage;
pub(crate) mod fence;
pub(crate) mod fitness;
pub(crate) mod other;
pub(crate) mod other_stores;
pub(crate) mod own;
pub(crate) mod waits;
pub(crate) mod witness;
