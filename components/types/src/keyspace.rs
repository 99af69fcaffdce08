//! The keyspaces of a cluster. A key names its keyspace by number, and stock clients look that number up by name.

use bytes::Bytes;

use crate::{
    ClusterSettings, KeyMode, KeyRange,
    memcomparable::{decode_key, encode_key},
};

/// The bounds of the list, which every store receives once a second.
const KEYSPACES_MAX: usize = 1_000;
const NAME_BYTES_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keyspace {
    pub id: u32,
    pub name: String,
}

/// The raw keys of a keyspace, or its keys of transactions. The two are separate ranges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyspacePart([u8; 4]);

impl Keyspace {
    /// A key has three bytes for the number.
    pub const ID_MAX: u32 = (1 << 24) - 1;
    /// The first byte of a raw key. Those of transactions begin with [`KeyMode::TXN_PREFIX`].
    pub const RAW_PREFIX: u8 = b'r';

    /// Returns the raw keys and the keys of transactions under a number.
    #[must_use]
    pub fn stored_ranges(id: u32) -> [KeyRange; 2] {
        let [_, high, middle, low] = id.to_be_bytes();
        [Keyspace::RAW_PREFIX, KeyMode::TXN_PREFIX]
            .map(|kind| KeyspacePart([kind, high, middle, low]).stored_range(&KeyRange::ALL))
    }
}

impl KeyspacePart {
    /// Returns the raw keys under a number.
    ///
    /// # Panics
    ///
    /// If the number is above [`Keyspace::ID_MAX`].
    #[must_use]
    pub fn raw(id: u32) -> KeyspacePart {
        KeyspacePart::new(Keyspace::RAW_PREFIX, id)
    }

    /// Returns the keys of transactions under a number. It panics like [`KeyspacePart::raw`].
    #[must_use]
    pub fn txn(id: u32) -> KeyspacePart {
        KeyspacePart::new(KeyMode::TXN_PREFIX, id)
    }

    fn new(kind: u8, id: u32) -> KeyspacePart {
        assert!(id <= Keyspace::ID_MAX, "the number of a keyspace has at most 24 bits");
        let [_, high, middle, low] = id.to_be_bytes();
        KeyspacePart([kind, high, middle, low])
    }

    #[must_use]
    pub fn id(self) -> u32 {
        u32::from_be_bytes(self.0) & Keyspace::ID_MAX
    }

    #[must_use]
    pub fn is_txn(self) -> bool {
        self.0[0] == KeyMode::TXN_PREFIX
    }

    /// Returns an application's key behind its kind and keyspace, as API V2 sends it.
    #[must_use]
    pub fn full_key(self, key: &[u8]) -> Bytes {
        [&self.0[..], key].concat().into()
    }

    /// Returns an application's key as stores keep it.
    #[must_use]
    pub fn stored_key(self, key: &[u8]) -> Bytes {
        encode_key(&self.full_key(key))
    }

    /// Returns an application's range as stores keep it. An open bound ends with the keyspace.
    #[must_use]
    pub fn stored_range(self, range: &KeyRange) -> KeyRange {
        let end_key = if range.end_key.is_empty() {
            encode_key(&KeyRange::with_prefix(&self.0).end_key)
        } else {
            self.stored_key(&range.end_key)
        };
        KeyRange { start_key: self.stored_key(&range.start_key), end_key }
    }

    /// Returns a stored key as the application knows it. A key outside of the keyspace becomes an open bound.
    #[must_use]
    pub fn user_key(self, stored: &[u8]) -> Bytes {
        let own = decode_key(stored).filter(|key| key.starts_with(&self.0));
        own.map(|key| key.slice(self.0.len()..)).unwrap_or_default()
    }
}

impl ClusterSettings {
    /// Returns `DEFAULT` and the created keyspaces, in order of their numbers.
    pub fn all_keyspaces(&self) -> impl Iterator<Item = Keyspace> {
        self.keyspaces_of(self.key_mode)
    }

    /// Returns the same for a store, which knows its mode before it has any settings.
    pub fn keyspaces_of(&self, key_mode: KeyMode) -> impl Iterator<Item = Keyspace> {
        let default =
            (key_mode == KeyMode::Keyspaces).then(|| Keyspace { id: 0, name: "DEFAULT".to_owned() });
        default.into_iter().chain(self.keyspaces.iter().cloned())
    }

    /// Checks that the cluster can have a keyspace with this name.
    pub fn check_keyspace_name(&self, name: &str) -> Result<(), String> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        if self.key_mode != KeyMode::Keyspaces {
            Err("keyspaces need a cluster that `sheaf init --keys keyspaces` has initialised".to_owned())
        } else if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_plain) {
            Err(format!("the name of a keyspace has 1 to {NAME_BYTES_MAX} letters, digits, \"-\" and \"_\""))
        } else {
            Ok(())
        }
    }

    /// Adds a keyspace. It is no error if exactly this one exists, because the request may be a retry.
    pub fn add_keyspace(&mut self, new: Keyspace) -> Result<(), String> {
        self.check_keyspace_name(&new.name)?;
        if let Some(known) = self.all_keyspaces().find(|known| known.id == new.id || known.name == new.name) {
            return if known == new {
                Ok(())
            } else {
                Err(format!("keyspace {} has the number {} already", known.name, known.id))
            };
        } else if new.id > Keyspace::ID_MAX || self.keyspaces.len() >= KEYSPACES_MAX {
            return Err(format!(
                "at most {KEYSPACES_MAX} keyspaces can be created, with numbers up to {}",
                Keyspace::ID_MAX
            ));
        }
        self.keyspaces.insert(self.keyspaces.partition_point(|known| known.id < new.id), new);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_lies_in_its_own_part_only() {
        let ids = [0, 1, 255, 256, Keyspace::ID_MAX];
        let parts = [ids.map(KeyspacePart::raw), ids.map(KeyspacePart::txn)].concat();
        for (part, key) in
            parts.iter().flat_map(|part| [&b"\0"[..], b"user", &[0xff; 20]].map(|key| (part, key)))
        {
            let stored = part.stored_key(key);
            for other in &parts {
                assert_eq!(other.stored_range(&KeyRange::ALL).contains_key(&stored), other == part);
                assert_eq!(other.user_key(&stored), if other == part { key } else { &[] });
            }
        }
    }

    #[test]
    fn names_and_numbers_are_unique_and_bounded() {
        let mut settings = ClusterSettings { key_mode: KeyMode::Keyspaces, ..ClusterSettings::default() };
        let mut add = |id, name: &str| settings.add_keyspace(Keyspace { id, name: name.to_owned() }).is_ok();
        assert!(add(7, "shop") && add(7, "shop") && add(2, "tax"));
        for (id, name) in [
            (7, "new"),
            (8, "shop"),
            (0, "new"),
            (8, "DEFAULT"),
            (1 << 24, "new"),
            (8, ""),
            (8, "a b"),
            (8, &"n".repeat(65)),
        ] {
            assert!(!add(id, name), "{id} {name}");
        }
        assert_eq!((10..2_000).filter(|id| add(*id, &id.to_string())).count(), KEYSPACES_MAX - 2);
        assert!(settings.all_keyspaces().map(|it| it.id).take(4).eq([0, 2, 7, 10]));
    }
}
