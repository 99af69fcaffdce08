//! Loads the state of many regions into the processor's cache at once (decision 0054).
//!
//! A store with a thousand busy regions finds none of them in the cache. Their state is a tree of pointers, and code that follows
//! them waits for the memory at each step. A processor can load about twenty lines at the same time, so a worker first asks for all
//! regions of its batch, one level of pointers after the other. These are only hints, which change no result.

use std::{collections::VecDeque, sync::Arc};

use bytes::Bytes;

const LINE_BYTES: usize = 64;
/// The processor finds the rest of a longer value by itself.
const VALUE_BYTES_MAX: usize = 1 << 10;
/// The most values that are loaded together. More would push the first ones out of the cache again.
const VALUES_MAX: usize = 256;

/// A value whose pointers lead to memory that a write to its region needs.
pub trait Prefetch {
    /// Asks for the memory behind `depth + 1` pointers, and reads that on the way there.
    #[inline]
    fn prefetch(&self, _depth: u8) {}
}

/// Implements [`Prefetch`] for structs, by the fields in which they have such pointers.
#[macro_export]
macro_rules! prefetch {
    ($($name:ty { $($field:ident),* })*) => {$(
        impl $crate::prefetch::Prefetch for $name {
            #[inline]
            fn prefetch(&self, _depth: u8) {
                $($crate::prefetch::Prefetch::prefetch(&self.$field, _depth);)*
            }
        }
    )*};
}

/// Loads the values behind `pointers`, down to the last level.
#[inline]
pub fn all<P: Prefetch>(pointers: impl Iterator<Item = P>) {
    let pointers = Vec::from_iter(pointers.take(VALUES_MAX));
    // Each level has its own loop, so that the compiler knows the depth.
    pointers.iter().for_each(|pointer| pointer.prefetch(0));
    pointers.iter().for_each(|pointer| pointer.prefetch(1));
    pointers.iter().for_each(|pointer| pointer.prefetch(2));
    pointers.iter().for_each(|pointer| pointer.prefetch(3));
}

#[inline]
fn follow<T: Prefetch + ?Sized>(target: &T, depth: u8) {
    if let Some(depth) = depth.checked_sub(1) {
        return target.prefetch(depth);
    }
    let (start, size_bytes) =
        (std::ptr::from_ref(target).cast::<u8>(), size_of_val(target).min(VALUE_BYTES_MAX));
    let ask = |offset| branches::prefetch_read_data::<u8, 0>(start.wrapping_add(offset));
    (0..size_bytes.div_ceil(LINE_BYTES)).for_each(|line| ask(line * LINE_BYTES));
    // The value need not begin where a line does, and an empty vector gets its next item here.
    ask(size_bytes.saturating_sub(1));
}

macro_rules! pointers {
    ($($pointer:ty),*) => {$(
        impl<T: Prefetch + ?Sized> Prefetch for $pointer {
            #[inline]
            fn prefetch(&self, depth: u8) {
                follow(&**self, depth);
            }
        }
    )*};
}

pointers!(&T, Box<T>, Arc<T>);

impl<T: Prefetch> Prefetch for [T] {
    #[inline]
    fn prefetch(&self, depth: u8) {
        self.iter().for_each(|item| item.prefetch(depth));
    }
}

impl<T: Prefetch> Prefetch for Option<T> {
    #[inline]
    fn prefetch(&self, depth: u8) {
        self.as_slice().prefetch(depth);
    }
}

impl<T: Prefetch> Prefetch for Vec<T> {
    #[inline]
    fn prefetch(&self, depth: u8) {
        follow(self.as_slice(), depth);
    }
}

/// Only the last item of a queue counts, because the next one goes behind it.
impl<T: Prefetch> Prefetch for VecDeque<T> {
    #[inline]
    fn prefetch(&self, depth: u8) {
        if depth == 0 {
            let next = self.as_slices().0.as_ptr_range().end;
            branches::prefetch_read_data::<T, 0>(next);
            self.back().prefetch(0);
        }
    }
}

impl Prefetch for Bytes {
    #[inline]
    fn prefetch(&self, depth: u8) {
        follow(&self[..], depth);
    }
}

impl<T: Prefetch> Prefetch for (crate::Index, T) {
    #[inline]
    fn prefetch(&self, depth: u8) {
        self.1.prefetch(depth);
    }
}

prefetch! {
    u8 {}
    u64 {}
    (u64, u32) {}
    crate::PeerId {}
    crate::PeerIdentity {}
    crate::Entry { payload }
    crate::Configuration { voters }
    crate::ConfigurationChange { peers }
    crate::KeyRange { start_key, end_key }
    crate::Region { range }
}
