//! The keys and values of a run, and its requests.

mod distribution;
mod generator;
mod mix;

use bytes::{BufMut, Bytes, BytesMut};
use types::KeyRange;

pub(crate) use self::{
    distribution::Distribution,
    generator::{Generator, Request},
    mix::{Kind, Mix, Named},
};
use crate::{
    figures::percent,
    limits::{BULK_BYTES_MAX, BULK_KEYS_MAX, VALUE_POOL_BYTES},
};

/// The least number of digits of a key if keys ascend, or only some parts of the keyspace get load: keys then do not run out.
const SCALED_DIGITS_MIN: usize = 12;

/// The relation between the number of a key and its place in the keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum KeyOrder {
    /// Consecutive numbers are spread over the whole keyspace.
    Hashed,
    /// Consecutive numbers are neighbours in the keyspace.
    Ordered,
}

/// The properties of keys and values, and their frequencies.
#[derive(Clone, Debug)]
pub(crate) struct Workload {
    pub(crate) mix: Mix,
    /// The beginning of every key, before its `key_bytes`.
    pub(crate) prefix: String,
    pub(crate) key_count: u64,
    pub(crate) key_bytes: usize,
    pub(crate) key_order: KeyOrder,
    pub(crate) value_bytes: usize,
    /// The share of its size to which a value compresses.
    pub(crate) compress_ratio: f64,
    /// Zero means that values do not expire.
    pub(crate) ttl_seconds: u64,
    /// The keys of a batch put.
    pub(crate) batch_keys: u16,
    /// The most pairs of a scan. Each length up to this one is equally likely, as in YCSB.
    pub(crate) scan_pairs_max: u32,
    pub(crate) distribution: Distribution,
    pub(crate) seed: u64,
    /// Equal parts of the keyspace, of which each is a region. 1 means that the run knows nothing of regions.
    pub(crate) region_count: u64,
    /// Parts that get requests, evenly spaced among the others.
    pub(crate) active_count: u64,
}

impl Workload {
    /// Returns puts of random keys.
    pub(crate) fn puts(key_count: u64, value_bytes: usize) -> Workload {
        Workload {
            mix: Mix::plain(0.0),
            prefix: String::new(),
            key_count,
            key_bytes: 16,
            key_order: KeyOrder::Hashed,
            value_bytes,
            compress_ratio: 1.0,
            ttl_seconds: 0,
            batch_keys: 4,
            scan_pairs_max: 10,
            distribution: Distribution::Uniform,
            seed: 1,
            region_count: 1,
            active_count: 1,
        }
    }

    /// Returns an error that names the option to change if the workload is impossible.
    pub(crate) fn check(&self) -> Result<(), String> {
        if self.key_count == 0 {
            return Err("--keys must be at least 1".to_owned());
        }
        if self.key_count > self.domain() {
            let digits = format!("{:x}", self.key_count - 1).len();
            return Err(format!("--key-len must be at least {digits} for {} different keys", self.key_count));
        }
        if self.region_count == 0 || self.region_count > self.places() {
            return Err(format!("--regions must be from 1 to {}, the number of keys", self.places()));
        }
        if self.active_count == 0 || self.active_count > self.region_count {
            return Err("--active must be from 1 to --regions".to_owned());
        }
        let is_scaled = self.active_count < self.region_count;
        if is_scaled && (self.key_order != KeyOrder::Hashed || self.digits() < SCALED_DIGITS_MIN) {
            return Err(format!(
                "--active needs --key-order hashed and --key-len {SCALED_DIGITS_MIN}: with other keys, a part has too few of them"
            ));
        }
        if self.value_bytes > VALUE_POOL_BYTES {
            return Err(format!("--value-size must be at most {VALUE_POOL_BYTES}"));
        }
        let is_ascending = self.distribution == Distribution::Ascending;
        if self.mix.read == Kind::Pop && !is_ascending {
            return Err("a queue has no other --dist than ascending".to_owned());
        }
        if is_ascending && (self.key_order != KeyOrder::Ordered || self.digits() < SCALED_DIGITS_MIN) {
            return Err(format!("ascending keys need --key-order ordered and --key-len {SCALED_DIGITS_MIN}"));
        }
        Ok(())
    }

    /// Returns the kinds of requests that occur, with their sizes and shares.
    pub(crate) fn describe(&self) -> String {
        let Mix { read_fraction, read, write } = self.mix;
        let scan = (read == Kind::Scan).then(|| format!(" of up to {} keys", self.scan_pairs_max));
        let batch = (write == Kind::BatchPut).then(|| format!(" of {} keys", self.batch_keys));
        let (read, write) = (
            read.name().to_owned() + &scan.unwrap_or_default(),
            write.name().to_owned() + &batch.unwrap_or_default(),
        );
        match read_fraction {
            0.0 => write,
            1.0 => read,
            share => format!("{} {read}, else {write}", percent(share)),
        }
    }

    /// Returns the range that holds all keys. It ends behind the last hexadecimal digit.
    pub(crate) fn range(&self) -> KeyRange {
        KeyRange { start_key: self.prefix.clone().into(), end_key: format!("{}g", self.prefix).into() }
    }

    /// Returns a key that gets at least as many writes as any other.
    pub(crate) fn busy_key(&self) -> Bytes {
        self.key(if self.distribution == Distribution::Ascending { self.key_count } else { 0 })
    }

    /// Returns the number of keys in each batch that writes or reads all keys.
    pub(crate) fn bulk_keys(&self) -> usize {
        (BULK_BYTES_MAX / (self.key_bytes + self.value_bytes).max(1)).clamp(1, BULK_KEYS_MAX)
    }

    /// Returns the keys at which the regions begin, without the first region's. They split the keyspace evenly.
    pub(crate) fn boundaries(&self) -> Vec<Bytes> {
        (1..self.region_count).map(|part| self.spell(self.place_of_part(part))).collect()
    }

    /// Returns the first key of each part that gets requests.
    pub(crate) fn active_keys(&self) -> Vec<Bytes> {
        (0..self.active_count)
            .map(|turn| self.spell(self.place_of_part(self.active_part(turn.into()))))
            .collect()
    }

    fn active_part(&self, turn: u128) -> u64 {
        u64::try_from(turn * u128::from(self.region_count) / u128::from(self.active_count)).unwrap_or(0)
    }

    /// Returns the number of places for keys, from the first key to the last.
    fn places(&self) -> u64 {
        match self.key_order {
            KeyOrder::Hashed => self.domain(),
            KeyOrder::Ordered => self.key_count,
        }
    }

    /// Returns the first place of a part.
    fn place_of_part(&self, part: u64) -> u64 {
        let place = (u128::from(self.places()) * u128::from(part)).div_ceil(u128::from(self.region_count));
        u64::try_from(place).unwrap_or(u64::MAX)
    }

    /// Returns the place of the key with a number. If only some parts are active, all places lie in these.
    fn place(&self, number: u64) -> u64 {
        let place = match self.key_order {
            KeyOrder::Hashed => scatter(number, 4 * u32::try_from(self.digits()).expect("16 at the most")),
            KeyOrder::Ordered => number,
        };
        if self.active_count == self.region_count {
            return place;
        }
        let places = u128::from(self.places());
        let (place, active) = (u128::from(place), u128::from(self.active_count));
        let turn = place * active / places;
        let into_turn = place - (turn * places).div_ceil(active);
        let part = self.active_part(turn);
        let squeezed = into_turn * active / u128::from(self.region_count);
        let first = self.place_of_part(part);
        // Rounding must not lead out of the part.
        (first + u64::try_from(squeezed).unwrap_or(0)).min(self.last_place_of(part))
    }

    fn last_place_of(&self, part: u64) -> u64 {
        if part + 1 == self.region_count { self.places() - 1 } else { self.place_of_part(part + 1) - 1 }
    }

    /// Returns the number of different keys of the given length, in hexadecimal digits.
    fn domain(&self) -> u64 {
        16_u64.checked_pow(u32::try_from(self.digits()).expect("16 at the most")).unwrap_or(u64::MAX)
    }

    fn digits(&self) -> usize {
        self.key_bytes.min(16)
    }

    /// Returns the key with a number.
    pub(crate) fn key(&self, number: u64) -> Bytes {
        self.spell(self.place(number))
    }

    /// Returns the key at a place.
    fn spell(&self, place: u64) -> Bytes {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        let digits = self.digits();
        let mut key = BytesMut::with_capacity(self.prefix.len() + self.key_bytes);
        key.put_slice(self.prefix.as_bytes());
        for digit in (0..digits).rev() {
            key.put_u8(DIGITS[usize::try_from((place >> (4 * digit)) & 15).expect("four bits")]);
        }
        key.put_bytes(b'-', self.key_bytes - digits);
        key.freeze()
    }
}

/// Returns a permutation of the numbers of `bits` bits. Multiplication by an odd factor permutes them, and so does XOR
/// with a right shift; together they separate neighbours.
fn scatter(number: u64, bits: u32) -> u64 {
    let mask = if bits == 64 { u64::MAX } else { (1 << bits) - 1 };
    let mut mixed = number & mask;
    for factor in [0xbf58_476d_1ce4_e5b9_u64, 0x94d0_49bb_1331_11eb, 0x9e37_79b9_7f4a_7c15] {
        mixed = mixed.wrapping_mul(factor) & mask;
        mixed ^= mixed >> (bits / 2);
    }
    mixed
}

#[cfg(test)]
impl Workload {
    /// Returns puts of a hundred small pairs.
    pub(crate) fn small() -> Workload {
        Workload::puts(100, 16)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn workload(key_bytes: usize, key_count: u64, key_order: KeyOrder) -> Workload {
        Workload { key_count, key_bytes, key_order, ..Workload::small() }
    }

    fn part_of(boundaries: &[Bytes], key: &Bytes) -> usize {
        boundaries.partition_point(|boundary| boundary <= key)
    }

    #[test]
    fn parts_are_even_and_named_by_their_boundaries() {
        for (key_bytes, key_order) in
            [(16, KeyOrder::Hashed), (12, KeyOrder::Hashed), (16, KeyOrder::Ordered)]
        {
            let workload =
                Workload { region_count: 300, active_count: 300, ..workload(key_bytes, 60_000, key_order) };
            workload.check().unwrap();
            let boundaries = workload.boundaries();
            assert_eq!(boundaries.len(), 299);
            assert!(boundaries.is_sorted());
            let mut counts = vec![0; 300];
            for number in 0..60_000 {
                counts[part_of(&boundaries, &workload.key(number))] += 1;
            }
            assert!(counts.iter().all(|count| (120..300).contains(count)), "{counts:?}");
        }
    }

    #[test]
    fn active_parts_get_everything_and_lie_apart() {
        let workload =
            Workload { region_count: 10_000, active_count: 10, ..workload(16, 20_000, KeyOrder::Hashed) };
        workload.check().unwrap();
        let mut counts = std::collections::BTreeMap::new();
        let (boundaries, mut keys) = (workload.boundaries(), BTreeSet::new());
        for number in 0..20_000 {
            *counts.entry(part_of(&boundaries, &workload.key(number))).or_insert(0) += 1;
            keys.insert(workload.key(number));
        }
        assert_eq!(keys.len(), 20_000, "keys stay different");
        assert!(counts.keys().copied().eq((0..10).map(|turn| turn * 1_000)), "{counts:?}");
        assert!(counts.values().all(|count| (1_600..2_400).contains(count)), "{counts:?}");
        for wrong in [
            Workload { active_count: 11_000, ..workload.clone() },
            Workload { active_count: 0, ..workload.clone() },
            Workload { region_count: 0, ..workload.clone() },
            Workload { key_bytes: 4, ..workload.clone() },
            Workload { key_order: KeyOrder::Ordered, ..workload },
        ] {
            wrong.check().unwrap_err();
        }
    }

    #[test]
    fn different_numbers_have_different_keys_of_the_given_length() {
        for (key_bytes, key_count) in [(1, 16), (3, 4_096), (8, 20_000), (16, 20_000), (40, 20_000)] {
            for key_order in [KeyOrder::Hashed, KeyOrder::Ordered] {
                let workload = workload(key_bytes, key_count, key_order);
                workload.check().unwrap();
                let keys: BTreeSet<_> = (0..key_count).map(|number| workload.key(number)).collect();
                assert_eq!(keys.len(), usize::try_from(key_count).unwrap());
                assert!(keys.iter().all(|key| key.len() == key_bytes));
                let is_sorted = (0..key_count).map(|number| workload.key(number)).is_sorted();
                assert_eq!(is_sorted, key_order == KeyOrder::Ordered);
            }
        }
        workload(3, 4_097, KeyOrder::Hashed).check().unwrap_err();
        workload(3, 0, KeyOrder::Hashed).check().unwrap_err();
    }

    #[test]
    fn hashed_keys_fill_the_keyspace_evenly() {
        let workload = workload(16, 100_000, KeyOrder::Hashed);
        let mut buckets = [0_u32; 16];
        for number in 0..100_000 {
            let digit = char::from(workload.key(number)[0]).to_digit(16).unwrap();
            buckets[digit as usize] += 1;
        }
        assert!(buckets.iter().all(|count| (5_500..7_000).contains(count)), "{buckets:?}");
    }
}
