//! The quick comparison of keys.

/// The first bytes of a key as numbers. A lower head means a lower key. Most comparisons end at the heads, and so neither call
/// a function nor follow a pointer.
pub(super) type Head = (u64, u64);

pub(super) fn head_of(key: &[u8]) -> Head {
    let padded = || std::array::from_fn(|at| key.get(at).copied().unwrap_or(0));
    let bytes: [u8; 16] = key.first_chunk().copied().unwrap_or_else(padded);
    let (halves, _) = bytes.as_chunks();
    (u64::from_be_bytes(halves[0]), u64::from_be_bytes(halves[1]))
}
