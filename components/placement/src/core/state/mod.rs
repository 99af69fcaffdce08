//! The data structures of placement, each with the rules that keep it valid.
//!
//! Any voter of the placement group may become the placement leader, so everything that must outlast a leader is one of the
//! `rows`. The leader indexes them in `directory`, `registry`, `learners` and `operations`, and serves `ids` and `tso` from
//! ranges that a row has reserved. It first plans a change, and applies it here only after the commit, so no answer depends
//! on a row that may be lost. `identity` supplies the first rows. `links` and `deadlocks` have no rows: stores report them
//! again.

pub(crate) mod deadlocks;
pub(crate) mod directory;
pub(crate) mod identity;
pub(crate) mod ids;
pub(crate) mod learners;
pub(crate) mod links;
pub(crate) mod operations;
pub(crate) mod registry;
pub(crate) mod rows;
pub(crate) mod tso;
