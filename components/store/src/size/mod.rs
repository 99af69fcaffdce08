//! The sizes of regions, and the keys at which they can be divided.
//!
//! ```text
//!  applier                         sizer                     raft worker             placement
//!   estimate over the limit ──────▶ counts, slice by slice
//!   ◀─────── size and split keys ──────┘
//!   corrects the estimate
//!   └───── too large: keys ────────────────────────────────▶ reports the region ─────▶ requests the split
//! ```
//!
//! The estimate ([`SizeEstimate`]) costs nothing. A count reads all keys of the region, so a worker of its own does it, in
//! slices and with pauses, and [`policy`] decides when. A read for which a region is too large finds keys too: its [`Waypoints`].

mod estimate;
mod expiring;
mod limit;
pub(crate) mod policy;
pub(crate) mod split_keys;
mod waypoints;

pub(crate) use self::{
    estimate::SizeEstimate,
    expiring::Expiring,
    limit::SplitLimit,
    split_keys::{Counted, SplitKey},
    waypoints::Waypoints,
};
