//! Conversions from a table. [`messages!`](crate::messages) names each field once, and its two types select the
//! conversion, so the two directions cannot drift apart.
//!
//! # Caveats
//!
//! A message whose fields depend on one another is converted by hand. So are the messages of the write path, which
//! choose their allocations.

use std::time::Duration;

use bytes::Bytes;
use types::{
    ClusterId, ClusterVersion, Incarnation, Index, Instant, PeerId, RegionId, StoreId, Term, Unfitness,
    WallTime, txn::Timestamp,
};

use super::{Error, Result};

/// A domain value that a field of type `W` can hold.
pub trait Field<W>: Sized {
    fn into_wire(self) -> W;

    /// Reads a field. An error names the message and the field.
    fn from_wire(wire: W, message: &'static str, field: &'static str) -> Result<Self>;
}

/// Implements `From`, `TryFrom` and [`Field`] between structs and their messages.
///
/// A line lists every field of the struct; the other fields of the message keep their defaults. `as` gives a field's name
/// in the message. `if` names a check: a field that fails it counts as missing.
///
/// ```text
/// OrphanPeer => wire::OrphanPeer { region_id if is_set, peer_id as id, epoch }
/// ```
#[macro_export]
macro_rules! messages {
    ($($domain:ident => $module:ident::$message:ident {
        $($field:ident $(as $name:ident)? $(if $is_present:ident)?),* $(,)?
    })*) => {$(
        impl From<$domain> for $module::$message {
            #[allow(clippy::needless_update, reason = "only some messages have further fields")]
            fn from($domain { $($field),* }: $domain) -> Self {
                $(let $field = $crate::convert::Field::into_wire($field);)*
                Self { $($($name:)? $field,)* ..Self::default() }
            }
        }

        impl TryFrom<$module::$message> for $domain {
            type Error = $crate::convert::Error;

            fn try_from(wire: $module::$message) -> $crate::convert::Result<Self> {
                let $module::$message { $($($name:)? $field,)* .. } = wire;
                let message = stringify!($message);
                let value = Self {
                    $($field: $crate::convert::Field::from_wire($field, message, stringify!($field))?,)*
                };
                $($(if !$is_present(&value.$field) {
                    return Err(Self::Error::Missing { message, field: stringify!($field) });
                })?)*
                Ok(value)
            }
        }

        $crate::message_fields! { $domain => $module::$message }
    )*};
}

/// Implements [`Field`] for types that have `From` and `TryFrom`. Unless the domain has an `Option`, the field is required.
#[macro_export]
macro_rules! message_fields {
    ($($domain:ty => $message:ty),* $(,)?) => {$(
        impl $crate::convert::Field<$message> for $domain {
            fn into_wire(self) -> $message {
                self.into()
            }

            fn from_wire(wire: $message, _: &'static str, _: &'static str) -> $crate::convert::Result<Self> {
                Self::try_from(wire).map_err(Into::into)
            }
        }

        impl $crate::convert::Field<Option<$message>> for $domain {
            fn into_wire(self) -> Option<$message> {
                Some(self.into())
            }

            fn from_wire(
                wire: Option<$message>,
                message: &'static str,
                field: &'static str,
            ) -> $crate::convert::Result<Self> {
                Self::try_from($crate::convert::required(wire, message, field)?).map_err(Into::into)
            }
        }
    )*};
}

/// Implements [`Field`] by two functions: one to the wire, and one back, which may fail.
#[macro_export]
macro_rules! fields {
    ($($domain:ty => $wire:ty: $to:expr, $from:expr;)*) => {$(
        impl $crate::convert::Field<$wire> for $domain {
            fn into_wire(self) -> $wire {
                let convert: fn(Self) -> $wire = $to;
                convert(self)
            }

            fn from_wire(wire: $wire, _: &'static str, _: &'static str) -> Result<Self> {
                let convert: fn($wire) -> Result<Self> = $from;
                convert(wire)
            }
        }
    )*};
}

/// Implements [`Field`] between enums without data: `Domain => Wire { Variant as WireVariant, … }`.
#[macro_export]
macro_rules! enums {
    ($($domain:ident => $wire:ty { $($variant:ident as $name:ident),* })*) => {$(
        impl $crate::convert::Field<i32> for $domain {
            fn into_wire(self) -> i32 {
                match self { $($domain::$variant => <$wire>::$name.into()),* }
            }

            fn from_wire(wire: i32, message: &'static str, field: &'static str) -> Result<Self> {
                $(if wire == i32::from(<$wire>::$name) { return Ok($domain::$variant) })*
                Err($crate::convert::Error::UnknownNumber { message, field, number: wire.into() })
            }
        }
    )*};
}

/// Implements [`Field`] for numbers with types of their own. Zero stands for `None`.
macro_rules! numbers {
    ($($number:ident),*) => {$(
        fields! {
            $number => u64: |number| number.0, |wire| Ok($number(wire));
            Option<$number> => u64: |number| number.unwrap_or_default().0, |wire| Ok((wire != 0).then_some($number(wire)));
        }
    )*};
}

numbers!(ClusterId, Incarnation, Index, Instant, PeerId, RegionId, StoreId, Term, Timestamp, WallTime);

fields! {
    bool => bool: |same| same, Ok;
    u32 => u32: |same| same, Ok;
    u64 => u64: |same| same, Ok;
    i64 => i64: |same| same, Ok;
    Unfitness => u32: Unfitness::bits, |bits| Ok(Unfitness::from_bits(bits));
    ClusterVersion => u32: |version| version.0, |wire| Ok(ClusterVersion(wire).max(ClusterVersion::OLDEST_STORED));
    String => String: |same| same, Ok;
    Bytes => Bytes: |same| same, Ok;
    Duration => u64: millis, |wire| Ok(Duration::from_millis(wire));
    // Zero stands for `None`, so the shortest time is a millisecond.
    Option<Duration> => u64:
        |time| time.map_or(0, |time| millis(time).max(1)),
        |wire| Ok((wire != 0).then(|| Duration::from_millis(wire)));
}

impl<T: Field<W>, W> Field<Vec<W>> for Vec<T> {
    fn into_wire(self) -> Vec<W> {
        self.into_iter().map(T::into_wire).collect()
    }

    fn from_wire(wire: Vec<W>, message: &'static str, field: &'static str) -> Result<Self> {
        wire.into_iter().map(|item| T::from_wire(item, message, field)).collect()
    }
}

impl<T: Field<W>, W> Field<W> for Box<T> {
    fn into_wire(self) -> W {
        (*self).into_wire()
    }

    fn from_wire(wire: W, message: &'static str, field: &'static str) -> Result<Self> {
        T::from_wire(wire, message, field).map(Box::new)
    }
}

impl<T: Field<W>, W> Field<Option<W>> for Option<T> {
    fn into_wire(self) -> Option<W> {
        self.map(T::into_wire)
    }

    fn from_wire(wire: Option<W>, message: &'static str, field: &'static str) -> Result<Self> {
        wire.map(|value| T::from_wire(value, message, field)).transpose()
    }
}

/// Returns whether the sender has set a field: protobuf reads a missing number as zero.
pub fn is_set<T: Default + PartialEq>(value: &T) -> bool {
    *value != T::default()
}

/// Converts a list of messages, unless one is malformed.
pub fn all<W, T: TryFrom<W, Error = Error>>(messages: Vec<W>) -> Result<Vec<T>> {
    messages.into_iter().map(T::try_from).collect()
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
