//! A KV frees deleted data on a full device, and never fills the device in the attempt.

use engine::{KvBatch, KvEngine, Result};
use script::by_tier;
use types::Random;

use super::{
    device::Device,
    pairs::{check, delete_range, key, reclaim_all, shrink_to, until, write},
};
use crate::RocksKv;

const TABLE_BYTES: u64 = 256 << 10;
const COUNT: u64 = 16_000;
/// The lengths of a value in a table, and of one in a blob file.
const SMALL: usize = 896;
const LARGE: usize = 1_024;

/// Returns a KV with about 55 files, whose tables all lie in the last level.
fn filled(len_of: impl Fn(u64) -> Option<usize>) -> Result<(Device, RocksKv)> {
    let device = Device::new(64 << 20);
    let kv = RocksKv::open(&device.path(), &device.options(TABLE_BYTES))?;
    write(&kv, 0..COUNT, len_of)?;
    reclaim_all(&kv)?;
    Ok((device, kv))
}

/// Takes all space but this much, and lets the KV notice. Until an inspection, RocksDB begins compactions that do not fit.
fn leave_room(device: &Device, kv: &RocksKv, free_bytes: u64) -> Result<()> {
    device.leave(free_bytes);
    kv.inspect().map(drop)
}

#[test]
fn a_reclaim_leaves_a_half_empty_device_its_room() -> Result<()> {
    let size_bytes = by_tier(128, 2_000) << 20;
    let (device, count) = (Device::new(size_bytes), size_bytes / 1_700);
    let kv = RocksKv::open(&device.path(), &device.options(64 << 20).fit_to(size_bytes))?;
    write(&kv, 0..count, |_| Some(SMALL))?;
    reclaim_all(&kv)?;
    assert!(kv.disk_bytes() > size_bytes / 2);
    assert!(kv.compaction_room_bytes() < size_bytes / 4, "{}", kv.compaction_room_bytes());
    write(&kv, (0..count).filter(|number| number % 10 > 0), |_| None)?;
    shrink_to(&kv, size_bytes / 10)?;
    assert!(!device.has_overflowed());
    check(&kv, count, |number| (number % 10 == 0).then_some(SMALL))
}

#[test]
fn deleted_keys_and_ranges_go_with_room_for_four_tables() -> Result<()> {
    for is_range in [false, true] {
        let (device, kv) = filled(|_| Some(SMALL))?;
        let is_deleted =
            |number: &u64| if is_range { (4_000..9_400).contains(number) } else { number % 3 == 1 };
        let size_bytes = kv.disk_bytes();
        leave_room(&device, &kv, 4 * TABLE_BYTES)?;
        match is_range {
            true => delete_range(&kv, 4_000, 9_400)?,
            false => write(&kv, (0..COUNT).filter(is_deleted), |_| None)?,
        }
        shrink_to(&kv, size_bytes / 4 * 3)?;
        assert!(!device.has_overflowed());
        check(&kv, COUNT, |number| (!is_deleted(&number)).then_some(SMALL))?;
    }
    Ok(())
}

#[test]
fn a_table_above_many_others_is_split_before_it_moves_down() -> Result<()> {
    let (device, kv) = filled(|_| Some(SMALL))?;
    let (size_bytes, pin) = (kv.disk_bytes(), kv.snapshot());
    // RocksDB merges eight tables into the base level.
    (0..8).try_for_each(|part| write(&kv, (3 * part..COUNT).step_by(24), |_| Some(0)))?;
    until(&kv, || kv.stats().level0_count == 0)?;
    leave_room(&device, &kv, 4 * TABLE_BYTES)?;
    // This one keeps the tombstones that the steps write, and none of the replaced values.
    let _later_pin = kv.snapshot();
    drop(pin);
    reclaim_all(&kv)?;
    assert!(!device.has_overflowed());
    until(&kv, || kv.disk_bytes() < size_bytes / 4 * 3)?;
    check(&kv, COUNT, |number| Some(if number % 3 == 0 { 0 } else { SMALL }))
}

#[test]
fn garbage_leaves_blob_files_without_room_for_an_ordinary_compaction() -> Result<()> {
    let len_of = |number| Some(if number % 2 == 0 { LARGE } else { SMALL });
    let (device, kv) = filled(len_of)?;
    let size_bytes = kv.disk_bytes();
    leave_room(&device, &kv, 6 * TABLE_BYTES)?;
    write(&kv, (0..COUNT).step_by(4), |_| None)?;
    shrink_to(&kv, size_bytes / 8 * 7)?;
    assert!(!device.has_overflowed());
    check(&kv, COUNT, |number| len_of(number).filter(|_| number % 4 > 0))
}

#[test]
fn tombstones_that_free_nothing_do_not_use_the_room_up() -> Result<()> {
    let ((device, kv), mut random) = (filled(|_| Some(SMALL))?, Random::new(1));
    let size_bytes = kv.disk_bytes();
    leave_room(&device, &kv, 19 * TABLE_BYTES)?;
    // Each round writes about the size of a table.
    for _ in 0..10 {
        let mut batch = KvBatch::new();
        (0..COUNT).for_each(|number| batch.delete(&[&key(number), &key(random.draw())]));
        kv.inspect().and_then(|_| kv.write(&batch)).and_then(|()| kv.flush())?;
        shrink_to(&kv, size_bytes + 7 * TABLE_BYTES)?;
    }
    assert!(!device.has_overflowed());
    check(&kv, COUNT, |_| Some(SMALL))
}

#[test]
fn a_reclaim_without_any_room_ends_and_says_so() -> Result<()> {
    let (device, kv) = filled(|_| Some(SMALL))?;
    leave_room(&device, &kv, TABLE_BYTES)?;
    write(&kv, (0..COUNT).step_by(2), |_| None)?;
    assert!(reclaim_all(&kv).is_err() && kv.stats().lacked_room);
    assert!(!device.has_overflowed());
    device.make_room();
    reclaim_all(&kv)
}

#[test]
fn options_that_change_on_a_completely_full_device_are_set_again() -> Result<()> {
    let device = Device::new(8 << 20);
    let kv = RocksKv::open(&device.path(), &device.options(TABLE_BYTES))?;
    leave_room(&device, &kv, 0)?;
    assert!(device.has_overflowed());
    device.make_room();
    (0..8).try_for_each(|_| write(&kv, 0..10, |_| Some(SMALL)))?;
    until(&kv, || kv.stats().level0_count == 0 && device.has_options(&["disable_auto_compactions=false"]))
}
