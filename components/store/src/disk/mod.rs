//! The store's own use of its engines: their first contents, the bytes of its rows, and their space.

pub mod bootstrap;
pub(crate) mod codec;
pub(crate) mod load_file;
pub(crate) mod loss;
pub(crate) mod reclaim;
pub(crate) mod space;
pub mod version;

/// Returns whether a range of engine keys has no row; false if it cannot be read.
pub(crate) fn has_no_rows(start_key: &[u8], end_key: &[u8], snapshot: &dyn engine::KvSnapshot) -> bool {
    let mut has_row = false;
    let scanned = snapshot.scan_keys(start_key, end_key, false, &mut |_, _| {
        has_row = true;
        std::ops::ControlFlow::Break(())
    });
    scanned.is_ok() && !has_row
}
