//! A bounded set of key ranges.
//!
//! The engine remembers empty and deleted ranges, of which clients can create any number. So the set joins ranges that touch,
//! and forgets the oldest one when it is full.
//!
//! **Invariant:** the set may lose a key, but has none that was never inserted, or removed after its insertion.

use std::sync::Arc;

use super::head::{Head, head_of};

/// The most ranges of a set. A copy of the set takes some microseconds.
const SPANS_MAX: usize = 1_024;
/// The number of times that single keys may divide a range. Keys that fill a range again would leave countless small ones.
const CUTS_MAX: u8 = 8;

/// The keys `[start, end)`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) start: Vec<u8>,
    pub(super) end: Vec<u8>,
}

/// Ranges that are ascending and do not touch.
#[derive(Clone, Debug, Default)]
pub(super) struct Spans {
    members: Vec<Member>,
    inserted_count: u64,
}

#[derive(Clone, Debug)]
struct Member {
    span: Arc<Span>,
    /// Those of its start and its end. Every put looks its key up.
    heads: [Head; 2],
    /// The count of insertions when it last grew.
    number: u64,
    cut_count: u8,
}

impl Span {
    pub(super) fn new(start: &[u8], end: &[u8]) -> Span {
        Span { start: start.to_vec(), end: end.to_vec() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.start >= self.end
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        self.start.as_slice() <= key && key < self.end.as_slice()
    }

    /// Keeps the keys that a scan meets behind `key`.
    pub(super) fn keep_behind(&mut self, key: &[u8], is_reverse: bool) {
        if is_reverse {
            key.clone_into(&mut self.end);
        } else {
            key.clone_into(&mut self.start);
            self.start.push(0);
        }
    }

    /// Keeps the keys that a scan meets before `key`, if the range has that key.
    pub(super) fn keep_before(&mut self, key: &[u8], is_reverse: bool) {
        if self.contains(key) {
            self.keep_behind(key, !is_reverse);
        }
    }
}

impl Member {
    fn new(span: Span, number: u64, cut_count: u8) -> Member {
        Member { heads: [head_of(&span.start), head_of(&span.end)], span: Arc::new(span), number, cut_count }
    }
}

impl Spans {
    pub(super) fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Span> {
        self.members.iter().map(|member| &*member.span)
    }

    /// Returns the ranges that have a key in `[start, end)`, ascending.
    pub(super) fn overlapping(
        &self,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = &Span> + use<'_> {
        self.members[self.places(start, end)].iter().map(|member| &*member.span)
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        let head = head_of(key);
        let at = self.members.partition_point(|Member { span, heads: [_, end], .. }| {
            end.cmp(&head).then_with(|| span.end.as_slice().cmp(key)).is_le()
        });
        self.members.get(at).is_some_and(|member| member.heads[0] <= head && member.span.contains(key))
    }

    pub(super) fn insert(&mut self, mut span: Span) {
        if span.is_empty() {
            return;
        }
        let from = self.members.partition_point(|member| member.span.end < span.start);
        let to = self.members.partition_point(|member| member.span.start <= span.end);
        for joined in self.members.drain(from..to) {
            span.start = span.start.min(joined.span.start.clone());
            span.end = span.end.max(joined.span.end.clone());
        }
        self.inserted_count += 1;
        self.members.insert(from, Member::new(span, self.inserted_count, 0));
        self.forget_oldest();
    }

    /// Takes the keys `[start, end)` out.
    pub(super) fn remove(&mut self, start: &[u8], end: &[u8]) {
        self.replace(start, end, 0);
    }

    /// Takes a key out, and with it the rest of a range that was divided too often.
    pub(super) fn cut(&mut self, key: &[u8]) {
        self.replace(key, &[key, &[0]].concat(), 1);
    }

    fn replace(&mut self, start: &[u8], end: &[u8], cut_count: u8) {
        let places = self.places(start, end);
        let parts = |Member { span, number, cut_count: earlier_count, .. }: &Member| {
            let parts = [Span::new(&span.start, start), Span::new(end, &span.end)];
            parts.map(|part| Member::new(part, *number, earlier_count + cut_count))
        };
        let parts = self.members[places.clone()].iter().flat_map(parts);
        let kept: Vec<_> = parts.filter(|part| !part.span.is_empty() && part.cut_count <= CUTS_MAX).collect();
        self.members.splice(places, kept);
        self.forget_oldest();
    }

    fn places(&self, start: &[u8], end: &[u8]) -> std::ops::Range<usize> {
        let from = self.members.partition_point(|member| member.span.end.as_slice() <= start);
        let to = self.members.partition_point(|member| member.span.start.as_slice() < end);
        from..if start < end { to } else { from }
    }

    fn forget_oldest(&mut self) {
        if self.members.len() > SPANS_MAX {
            let oldest = (0..self.members.len()).min_by_key(|at| self.members[*at].number);
            self.members.remove(oldest.expect("the set is full"));
        }
        assert!(self.members.len() <= SPANS_MAX, "a change adds at most one range");
        debug_assert!(
            self.iter().is_sorted_by(|left, right| left.end < right.start),
            "ranges ascend and do not touch"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_has_the_keys_that_were_inserted_and_not_removed() {
        let mut random = types::Random::new(1);
        let (mut spans, mut model) = (Spans::default(), [false; 32]);
        for _ in 0..2_000 {
            let [start, end] = [(); 2].map(|()| u8::try_from(random.below(32)).unwrap());
            let is_inserted = random.below(2) == 0;
            if is_inserted {
                spans.insert(Span::new(&[start], &[end]));
            } else {
                spans.remove(&[start], &[end]);
            }
            (start..end).for_each(|key| model[usize::from(key)] = is_inserted);
            assert!((0..).zip(model).all(|(key, is_in)| spans.contains(&[key]) == is_in), "{spans:?}");
            assert!(spans.members.is_sorted_by(|left, right| left.span.end < right.span.start), "{spans:?}");
        }
    }

    #[test]
    fn keys_that_fill_a_range_leave_few_parts_and_its_beginning() {
        let mut spans = Spans::default();
        spans.insert(Span::new(&[0], &[255]));
        (100..200).for_each(|key| spans.cut(&[key]));
        assert_eq!(spans.iter().count(), usize::from(CUTS_MAX));
        assert_eq!(spans.iter().next(), Some(&Span::new(&[0], &[100])));
        assert!((100..200).all(|key| !spans.contains(&[key])));
    }

    #[test]
    fn a_full_set_forgets_the_range_that_has_not_grown_for_the_longest_time() {
        let mut spans = Spans::default();
        let span = |number: usize| Span::new(&(2 * number).to_be_bytes(), &(2 * number + 1).to_be_bytes());
        (0..SPANS_MAX).chain([0, SPANS_MAX]).for_each(|number| spans.insert(span(number)));
        assert_eq!(
            [0, 1, 2, SPANS_MAX].map(|number| spans.contains(&span(number).start)),
            [true, false, true, true]
        );
    }
}
