//! The requests of a workload, all from one seed.

use bytes::{BufMut, Bytes, BytesMut};
use client::core::Work;
use types::{KeyRange, Pair, Random, Scan};

use super::{Kind, Mix, Workload, distribution::Chooser};
use crate::{
    figures::{float, whole},
    limits::{VALUE_PIECE_BYTES, VALUE_POOL_BYTES},
};

#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) kind: Kind,
    /// Bytes of its keys and values.
    pub(crate) size_bytes: u64,
    /// The place of the region that holds its first key.
    pub(crate) part: usize,
    /// The read that goes before the work.
    pub(crate) read: Option<Box<Work>>,
    pub(crate) work: Work,
}

/// The source of requests.
pub(crate) struct Generator {
    workload: Workload,
    /// The keys at which regions begin, without the first region's.
    boundaries: Vec<Bytes>,
    chooser: Chooser,
    random: Random,
    /// The bytes of which values are slices, so that they cost nothing to make.
    pool: Bytes,
    was_read: bool,
}

impl Generator {
    pub(crate) fn new(workload: Workload, boundaries: Vec<Bytes>) -> Generator {
        let mut random = Random::new(workload.seed);
        let pool = pool(&mut random, workload.compress_ratio);
        let chooser = Chooser::new(workload.distribution, workload.key_count);
        Generator { workload, boundaries, chooser, random, pool, was_read: true }
    }

    /// Returns the next request.
    pub(crate) fn next(&mut self) -> Request {
        let Mix { read_fraction, read, write } = self.workload.mix;
        // Turns keep a queue at its length.
        self.was_read = if read == Kind::Pop {
            !self.was_read
        } else {
            read_fraction > 0.0 && self.random.fraction() < read_fraction
        };
        let (kind, key) = (if self.was_read { read } else { write }, self.key());
        let part = self.boundaries.partition_point(|boundary| *boundary <= key);
        let pair_bytes = key.len() + self.workload.value_bytes;
        let (size_bytes, read, work) = match kind {
            Kind::Get => (key.len(), None, Work::Get { key }),
            Kind::Delete => (key.len(), None, Work::Delete { key }),
            Kind::Scan => {
                let limit = 1 + self.random.below(self.workload.scan_pairs_max.into());
                (key.len(), None, self.scan(key, u32::try_from(limit).expect("it is at most a u32")))
            }
            Kind::Pop => {
                let head = self.scan(self.workload.range().start_key, 1);
                (key.len(), Some(head), Work::Delete { key })
            }
            Kind::Put => (pair_bytes, None, Work::Put(self.pair(key))),
            Kind::Update | Kind::Swap => {
                (pair_bytes, Some(Work::Get { key: key.clone() }), Work::Put(self.pair(key)))
            }
            Kind::Transfer | Kind::LockingTransfer => {
                let other = self.key();
                (2 * pair_bytes, None, Work::BatchPut { pairs: vec![self.pair(key), self.pair(other)] })
            }
            Kind::BatchPut => {
                let mut pairs = vec![self.pair(key)];
                while pairs.len() < self.workload.batch_keys.into() {
                    let key = self.key();
                    pairs.push(self.pair(key));
                }
                (pairs.len() * pair_bytes, None, Work::BatchPut { pairs })
            }
        };
        Request { kind, size_bytes: size_bytes as u64, part, read: read.map(Box::new), work }
    }

    /// Returns a batch put of these keys, for the preload.
    pub(crate) fn pairs(&mut self, keys: &[Bytes]) -> Work {
        Work::BatchPut { pairs: keys.iter().map(|key| self.pair(key.clone())).collect() }
    }

    fn key(&mut self) -> Bytes {
        self.workload.key(self.chooser.next(&mut self.random, !self.was_read))
    }

    fn scan(&self, start_key: Bytes, limit: u32) -> Work {
        let range = KeyRange { start_key, ..self.workload.range() };
        Work::Scan(Scan { range, limit, is_key_only: false, is_reverse: false })
    }

    fn pair(&mut self, key: Bytes) -> Pair {
        let len = self.workload.value_bytes;
        let from = self.random.place(self.pool.len() - len + 1);
        Pair { key, value: self.pool.slice(from..from + len), ttl_seconds: self.workload.ttl_seconds }
    }
}

/// Returns bytes that compress to about this share of their size.
fn pool(random: &mut Random, compress_ratio: f64) -> Bytes {
    let mut pool = BytesMut::with_capacity(VALUE_POOL_BYTES);
    while pool.len() < VALUE_POOL_BYTES {
        pool.put_u64(random.draw());
    }
    let random_len =
        usize::try_from(whole(float(VALUE_PIECE_BYTES as u64) * compress_ratio)).unwrap_or(usize::MAX);
    for piece in pool.chunks_exact_mut(VALUE_PIECE_BYTES) {
        piece[random_len.min(VALUE_PIECE_BYTES)..].fill(b'v');
    }
    pool.freeze()
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::workload::{KeyOrder, Named};

    fn generator(named: Named) -> Generator {
        let (mix, distribution) = (named.mix(), named.distribution());
        let workload = Workload { mix, distribution, key_order: KeyOrder::Ordered, ..Workload::small() };
        Generator::new(workload, Vec::new())
    }

    #[test]
    fn a_seed_fixes_every_request() {
        let (mut left, mut right) = (generator(Named::Mixed), generator(Named::Mixed));
        let mut get_count = 0;
        for _ in 0..2_000 {
            let (one, other) = (left.next(), right.next());
            assert_eq!(one.work, other.work);
            get_count += u32::from(one.kind == Kind::Get);
        }
        assert!((900..1_100).contains(&get_count));
    }

    #[test]
    fn a_queue_grows_at_its_end_and_shrinks_at_its_head() {
        let mut generator = generator(Named::Queue);
        let workload = generator.workload.clone();
        for number in 0..300 {
            let (push, pop) = (generator.next(), generator.next());
            assert!(
                matches!(push.work, Work::Put(pair) if pair.key == workload.key(workload.key_count + number))
            );
            assert_eq!(pop.work, Work::Delete { key: workload.key(number) });
            assert!(matches!(pop.read.as_deref(), Some(Work::Scan(scan)) if scan.range == workload.range()));
        }
    }

    #[test]
    fn a_request_names_the_region_of_its_key() {
        let mut generator = generator(Named::Delete);
        generator.boundaries = [2, 3].map(|number| generator.workload.key(number)).into();
        assert_eq!([(); 5].map(|()| generator.next().part), [0, 0, 1, 2, 2]);
    }

    #[test]
    fn values_compress_by_their_ratio() {
        for (value_bytes, compress_ratio) in [(256, 1.0), (256, 0.5), (100, 0.25), (4_096, 0.1)] {
            let mut generator =
                Generator::new(Workload { value_bytes, compress_ratio, ..Workload::small() }, Vec::new());
            let mut encoder = flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::default());
            for _ in 0..200 {
                encoder.write_all(&generator.pair(Bytes::new()).value).unwrap();
            }
            let ratio = encoder.finish().unwrap().len() as f64 / (200 * value_bytes) as f64;
            assert!((ratio - compress_ratio).abs() < 0.06, "{ratio} for {compress_ratio}");
        }
    }
}
