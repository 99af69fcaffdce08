//! Bytes for the property tests of decoders.

use proptest::{
    collection::vec,
    prelude::*,
    sample::{Index, select},
};

/// Returns a strategy for corrupt encodings. Random bytes alone fail at a decoder's first check, so most cases are valid
/// encodings with a few bytes replaced, or the beginning of one and the end of another.
pub fn corrupted(valid: impl Strategy<Value = Vec<u8>> + 'static) -> impl Strategy<Value = Vec<u8>> {
    let valid = valid.boxed();
    let byte = prop_oneof![any::<u8>(), select(&[0, 1, 2, 3, 0x7f, 0xff][..])];
    let replaced = (valid.clone(), vec((any::<Index>(), byte), 1..4)).prop_map(|(mut bytes, changes)| {
        for (at, byte) in changes.into_iter().take(bytes.len()) {
            *at.get_mut(&mut bytes) = byte;
        }
        bytes
    });
    let spliced = (valid.clone(), valid, any::<[Index; 2]>()).prop_map(|(head, tail, [end, start])| {
        [&head[..end.index(head.len() + 1)], &tail[start.index(tail.len() + 1)..]].concat()
    });
    prop_oneof![6 => replaced, 2 => spliced, 1 => vec(any::<u8>(), 0..64)]
}
