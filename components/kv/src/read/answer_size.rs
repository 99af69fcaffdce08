//! Answers of many pairs, and their bound.

use bytes::{Bytes, BytesMut};

use crate::{
    Error, Result,
    limits::{ANSWER_BYTES_MAX, PAIR_HELD_BYTES, PAIR_OVERHEAD_BYTES},
};

/// The largest allocation that pairs share.
const CHUNK_BYTES_MAX: usize = 64 << 10;

/// The size that an answer may still take.
pub(crate) struct Allowance {
    left_bytes: usize,
    pair_count: usize,
}

/// Pairs copied out of a scan. They lie one after the other in chunks, so that a long scan makes few allocations. A single buffer
/// would double as it grows, and take several times the memory that the answer has reserved.
pub(super) struct PairBuffer {
    allowance: Allowance,
    pairs: Vec<(Bytes, Bytes)>,
    /// The unused end of the last chunk.
    rest: BytesMut,
}

impl Allowance {
    pub(crate) fn new() -> Allowance {
        Allowance { left_bytes: ANSWER_BYTES_MAX, pair_count: 0 }
    }

    /// Returns the memory that the pairs so far need until the answer is encoded.
    pub(crate) fn held_bytes(&self) -> usize {
        self.taken_bytes() + self.pair_count * PAIR_HELD_BYTES
    }

    /// Returns the bytes that the pairs so far take in an answer.
    fn taken_bytes(&self) -> usize {
        ANSWER_BYTES_MAX - self.left_bytes
    }

    /// Counts one pair, and fails if the answer becomes too large.
    pub(super) fn take(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self.take_bytes(key.len() + value.len())
    }

    /// Counts one pair with this many bytes, likewise.
    pub(crate) fn take_bytes(&mut self, bytes: usize) -> Result<()> {
        match self.left_bytes.checked_sub(bytes + PAIR_OVERHEAD_BYTES) {
            Some(left_bytes) => {
                (self.left_bytes, self.pair_count) = (left_bytes, self.pair_count + 1);
                Ok(())
            }
            None => Err(Error::AnswerTooLarge { bytes_max: ANSWER_BYTES_MAX }),
        }
    }
}

impl PairBuffer {
    pub(super) fn new() -> PairBuffer {
        PairBuffer { allowance: Allowance::new(), pairs: Vec::new(), rest: BytesMut::new() }
    }

    pub(super) fn push(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        self.allowance.take(key, value)?;
        let pair = (self.copy(key), self.copy(value));
        self.pairs.push(pair);
        Ok(())
    }

    fn copy(&mut self, bytes: &[u8]) -> Bytes {
        if bytes.len() > self.rest.capacity() {
            // At most an eighth of a chunk stays unused.
            if bytes.len() > CHUNK_BYTES_MAX / 8 {
                return Bytes::copy_from_slice(bytes);
            }
            self.rest = BytesMut::with_capacity(self.allowance.taken_bytes().min(CHUNK_BYTES_MAX));
        }
        self.rest.extend_from_slice(bytes);
        self.rest.split().freeze()
    }

    pub(super) fn len(&self) -> usize {
        self.pairs.len()
    }

    /// Returns the bytes of keys and values.
    pub(super) fn size_bytes(&self) -> usize {
        self.allowance.taken_bytes() - self.len() * PAIR_OVERHEAD_BYTES
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.allowance.held_bytes()
    }

    pub(super) fn into_pairs(self) -> Vec<(Bytes, Bytes)> {
        self.pairs
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_come_out_as_they_went_in() {
        let mut buffer = PairBuffer::new();
        let pairs: [(&[u8], &[u8]); 4] = [(b"a", b"1"), (b"", b""), (b"bb", b""), (b"c", b"22")];
        for (key, value) in pairs {
            buffer.push(key, value).unwrap();
        }
        assert_eq!(buffer.len(), 4);
        let expected: Vec<_> = pairs.map(|(key, value)| (Bytes::from(key), Bytes::from(value))).into();
        assert_eq!(buffer.into_pairs(), expected);
    }

    #[test]
    fn pairs_of_any_size_cross_the_ends_of_chunks() {
        let mut buffer = PairBuffer::new();
        let pair = |at: u8| (Bytes::from(vec![at]), Bytes::from(vec![at; usize::from(at) * 300]));
        let pairs: Vec<_> = (0..=u8::MAX).chain((0..=u8::MAX).rev()).map(pair).collect();
        for (key, value) in &pairs {
            buffer.push(key, value).unwrap();
            assert!(buffer.rest.capacity() < CHUNK_BYTES_MAX);
        }
        assert_eq!(buffer.size_bytes(), pairs.iter().map(|(key, value)| key.len() + value.len()).sum());
        assert!(buffer.into_pairs() == pairs);
    }

    #[test]
    fn the_allowance_is_exact() {
        let value = vec![0; ANSWER_BYTES_MAX - PAIR_OVERHEAD_BYTES - 1];
        Allowance::new().take(b"k", &value).unwrap();
        let error = Allowance::new().take(b"kk", &value).unwrap_err();
        assert!(matches!(error, Error::AnswerTooLarge { bytes_max: ANSWER_BYTES_MAX }));
    }
}
