//! The keys of a region that expire next, so that each can be removed in time without a search.
//!
//! **Invariant:** every value that expires before the *horizon* is listed. A listed key may be gone, and its removal then has no effect.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use engine::KvOp;
use types::{Command, KeyRange, WallTime};

use crate::{keys, limits::TIMETABLE_KEY_OVERHEAD_BYTES, value};

#[derive(Debug)]
pub struct Timetable {
    ends: BTreeMap<Bytes, WallTime>,
    queue: BTreeSet<(WallTime, Bytes)>,
    horizon: WallTime,
    size_bytes: usize,
    bytes_max: usize,
}

impl Timetable {
    /// Returns the timetable of no values. When it exceeds `bytes_max`, it drops the latest ones and lowers its horizon.
    #[must_use]
    pub fn new(bytes_max: usize) -> Timetable {
        let (ends, queue) = Default::default();
        Timetable { ends, queue, horizon: WallTime(u64::MAX), size_bytes: 0, bytes_max }
    }

    #[must_use]
    pub fn horizon(&self) -> WallTime {
        self.horizon
    }

    #[must_use]
    pub fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    /// Returns a time before which no value expires.
    #[must_use]
    pub fn first(&self) -> WallTime {
        self.queue.first().map_or(self.horizon, |(end, _)| self.horizon.min(*end))
    }

    /// Returns a command for each listed value that has expired, the oldest first.
    pub fn removals(&self, expired_by: WallTime) -> impl Iterator<Item = Command> {
        self.queue.iter().take_while(move |(end, _)| *end <= expired_by).map(move |(_, key)| {
            let range = KeyRange::new(key.clone(), [&key[..], &[0]].concat());
            Command::RemoveExpired { range, expired_by }
        })
    }

    /// Follows a command that has made these writes at the time `present`.
    pub fn note<'a>(&mut self, command: &Command, present: WallTime, writes: impl Iterator<Item = KvOp<'a>>) {
        for write in writes {
            let (key, stored) = match write {
                KvOp::Put { key, value } => (key, Some(value)),
                KvOp::Delete { key } => (key, None),
                KvOp::DeleteRange { .. } => continue,
            };
            if let Some(key) = keys::parse_user(key) {
                self.remove(key);
                let expiry = stored.and_then(|stored| value::decode(stored).ok()?.expiry);
                expiry.into_iter().for_each(|expiry| self.add(key, expiry.end()));
            }
        }
        if let Command::RemoveExpired { range, expired_by } = command {
            let listed =
                self.ends.range(range.start_key.clone()..).take_while(|(key, _)| range.contains_key(key));
            let gone = Vec::from_iter(listed.filter(|(_, end)| *end <= expired_by).map(|it| it.0.clone()));
            gone.iter().for_each(|key| self.remove(key));
            // The time was set back since the proposal, so the command has spared values that its sender counts as removed.
            if present < *expired_by {
                self.horizon = self.horizon.min(present);
            }
        }
    }

    /// Adds the result of a search that began together with this timetable. The writes since then are newer.
    pub fn complete(&mut self, found: Timetable) {
        self.horizon = self.horizon.min(found.horizon);
        found.queue.into_iter().for_each(|(end, key)| self.add(&key, end));
    }

    pub fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
        self.shrink();
    }

    pub(crate) fn add(&mut self, key: &[u8], end: WallTime) {
        // The largest time stands for no expiry at all.
        let end = end.min(WallTime(u64::MAX - 1));
        if end < self.horizon && !self.ends.contains_key(key) {
            let key = Bytes::copy_from_slice(key);
            self.size_bytes += key.len() + TIMETABLE_KEY_OVERHEAD_BYTES;
            self.ends.insert(key.clone(), end);
            self.queue.insert((end, key));
            self.shrink();
        }
    }

    fn shrink(&mut self) {
        while self.size_bytes > self.bytes_max
            && let Some((end, key)) = self.queue.last().cloned()
        {
            self.horizon = self.horizon.min(end);
            self.remove(&key);
        }
    }

    fn remove(&mut self, key: &[u8]) {
        if let Some((key, end)) = self.ends.remove_entry(key) {
            self.size_bytes -= key.len() + TIMETABLE_KEY_OVERHEAD_BYTES;
            self.queue.remove(&(end, key));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(key_count_max: usize, ends: &[(&str, u64)]) -> Timetable {
        let mut timetable = Timetable::new(key_count_max * (1 + TIMETABLE_KEY_OVERHEAD_BYTES));
        ends.iter().for_each(|(key, end)| timetable.add(key.as_bytes(), WallTime(*end)));
        timetable
    }

    fn listed(timetable: &Timetable) -> (String, u64) {
        (timetable.queue.iter().map(|(_, key)| char::from(key[0])).collect(), timetable.horizon.0)
    }

    #[test]
    fn a_full_timetable_keeps_the_earliest_values_and_knows_when_the_others_begin() {
        let mut timetable = with(2, &[("a", 30), ("b", 10), ("c", 20), ("d", 40)]);
        assert_eq!(listed(&timetable), ("bc".to_owned(), 30));
        timetable.set_bytes_max(0);
        assert_eq!((timetable.first(), timetable.size_bytes()), (WallTime(10), 0));
    }

    #[test]
    fn a_write_during_the_search_wins() {
        let mut timetable = with(9, &[("a", 25)]);
        timetable.complete(with(2, &[("a", 10), ("b", 20), ("c", 30)]));
        assert_eq!(listed(&timetable), ("ba".to_owned(), 30));
    }

    #[test]
    fn a_removal_without_effect_is_not_repeated_unless_the_time_was_set_back() {
        for (present, horizon) in [(15, u64::MAX), (5, 5)] {
            let mut timetable = with(9, &[("a", 10), ("b", 20)]);
            let removals = Vec::from_iter(timetable.removals(WallTime(15)));
            removals.iter().for_each(|it| timetable.note(it, WallTime(present), std::iter::empty()));
            assert_eq!(listed(&timetable), ("b".to_owned(), horizon));
        }
    }
}
