//! Pairs whose values follow from their numbers and lengths, and waits for the KV that holds them.

use std::{ops::ControlFlow, thread, time::Duration};

use engine::{DiskAction, Error, KvBatch, KvEngine, Reclaim, Result};
use types::Random;

use crate::RocksKv;

pub(super) fn key(number: u64) -> [u8; 8] {
    number.to_be_bytes()
}

/// Returns a value that does not compress.
pub(super) fn value(number: u64, len: usize) -> Vec<u8> {
    let (mut random, mut value) = (Random::new(number), Vec::with_capacity(len));
    (0..len / 8).for_each(|_| value.extend_from_slice(&random.draw().to_be_bytes()));
    value
}

/// Gives keys values of some lengths, deletes those without one, and flushes.
pub(super) fn write(
    kv: &RocksKv,
    numbers: impl Iterator<Item = u64>,
    len_of: impl Fn(u64) -> Option<usize>,
) -> Result<()> {
    let mut batch = KvBatch::new();
    for number in numbers {
        match len_of(number) {
            Some(len) => batch.put(&[&key(number)], &[&value(number, len)]),
            None => batch.delete(&[&key(number)]),
        }
        if batch.size_bytes() > 1 << 20 {
            kv.write(&std::mem::take(&mut batch))?;
        }
    }
    kv.write(&batch).and_then(|()| kv.flush())
}

pub(super) fn delete_range(kv: &RocksKv, start: u64, end: u64) -> Result<()> {
    let mut batch = KvBatch::new();
    batch.delete_range(&[&key(start)], &[&key(end)]);
    kv.write(&batch).and_then(|()| kv.flush())
}

/// Asserts that a scan which succeeds shows exactly these pairs.
pub(super) fn check(kv: &RocksKv, count: u64, len_of: impl Fn(u64) -> Option<usize>) -> Result<()> {
    for is_reverse in [false, true] {
        let mut expected = (0..count).filter_map(|number| Some((number, len_of(number)?)));
        kv.snapshot().scan(b"", b"", is_reverse, &mut |found_key, found_value| {
            let (number, len) = if is_reverse { expected.next_back() } else { expected.next() }.unwrap();
            assert!(found_key == key(number) && found_value == value(number, len), "pair {number}");
            ControlFlow::Continue(())
        })?;
        assert_eq!(expected.next(), None);
    }
    Ok(())
}

/// Waits for a thread of the engine, and meanwhile inspects the engine as a store does.
#[track_caller]
pub(super) fn until(kv: &RocksKv, is_reached: impl Fn() -> bool) -> Result<()> {
    for _ in 0..12_000 {
        if is_reached() {
            return Ok(());
        }
        kv.inspect()?;
        thread::sleep(Duration::from_millis(10));
    }
    panic!("waited in vain, with {} bytes on disk and {:?}", kv.disk_bytes(), kv.stats());
}

/// Does what `sheaf store reclaim` does.
pub(super) fn reclaim_all(kv: &RocksKv) -> Result<()> {
    kv.reclaim(Reclaim::All);
    until(kv, || !kv.stats().is_reclaiming)?;
    kv.inspect()?;
    if kv.stats().lacked_room { Err(Error::DiskFull { action: DiskAction::Write }) } else { Ok(()) }
}

/// Does what a full store does, until the files are smaller than this.
#[track_caller]
pub(super) fn shrink_to(kv: &RocksKv, size_bytes: u64) -> Result<()> {
    until(kv, || {
        kv.reclaim(Reclaim::Urgent);
        kv.disk_bytes() < size_bytes
    })
}
