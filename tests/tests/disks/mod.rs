//! Disks that lose files, corrupt them, slow down, fill up, or get their space back.

mod corruption;
mod disputes;
mod files;
mod full;
mod last_replica;
mod slow;
mod space;

use std::time::Duration;

use bytes::Bytes;

pub(crate) use self::corruption::await_soundness;

const TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) fn key(number: u64) -> Bytes {
    format!("key-{number:06}").into()
}

/// Returns a value that does not compress.
pub(crate) fn value(number: u64, len: usize) -> Bytes {
    let next =
        |state: &u64| Some(state.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(0x1405_7b7e_f767_814f));
    let states = std::iter::successors(Some(number), next).skip(1).take(len / 8);
    states.map(|state| (state ^ state >> 32).to_le_bytes()).collect::<Vec<_>>().concat().into()
}
