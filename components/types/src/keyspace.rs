//! The keyspaces of a cluster. A key names its keyspace by number, and stock clients look that number up by name.

use crate::{ClusterSettings, Feature, KeyMode, KeyRange};

/// The bounds of the list, which every store receives once a second.
const KEYSPACES_MAX: usize = 1_000;
const NAME_BYTES_MAX: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keyspace {
    pub id: u32,
    pub name: String,
}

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
            .map(|kind| KeyMode::Keyspaces.stored_range(KeyRange::with_prefix(&[kind, high, middle, low])))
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
        } else if !self.cluster_version.has(Feature::Keyspaces) {
            Err("a new keyspace needs cluster version 3: run `sheaf upgrade finalize`".to_owned())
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
    use crate::ClusterVersion;

    #[test]
    fn names_and_numbers_are_unique_and_bounded() {
        let mut settings = ClusterSettings {
            key_mode: KeyMode::Keyspaces,
            cluster_version: ClusterVersion(2),
            ..ClusterSettings::default()
        };
        assert!(settings.check_keyspace_name("shop").unwrap_err().contains("version 3"));
        settings.cluster_version = ClusterVersion(3);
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
