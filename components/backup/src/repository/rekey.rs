//! The change of a repository's key. New objects get the new key, which also encrypts a list of all earlier ones: `keys/N`, where N is
//! their number. Every chunk needs that list, so it is there twice.

use std::collections::BTreeSet;

use super::object;
use crate::{Error, Key, KeyFlaw, Objects, Repository, Result, limits::MANIFEST_BYTES_MAX};

const FOLDER: &str = "keys";

impl<O: Objects> Repository<O> {
    /// Returns the reason for which a key cannot become the repository's.
    pub fn check_new_key(&self, new: &Key) -> std::result::Result<(), &'static str> {
        match self.key.as_ref().map(Key::secrets) {
            None => Err("the repository is not encrypted. To encrypt, begin a new one"),
            Some(secrets) if secrets.contains(&new.secrets()[0]) => {
                Err("the repository has that key, or had it before")
            }
            Some(_) => Ok(()),
        }
    }

    /// Makes `new` the key of the repository. The first of its writes does that, so it can be interrupted anywhere.
    pub async fn rekey(&self, new: Key) -> Result<()> {
        let secrets = self.key.as_ref().ok_or(KeyFlaw::Needless)?.secrets();
        let new = new.after(&secrets);
        let names = names_of(secrets.len());
        self.check_key_is_newest().await?;
        for name in &names {
            self.objects.put(name, object::seal(name, secrets.as_flattened(), Some(&new))).await?;
        }
        // Another command may have written the same names.
        for name in &names {
            self.list_in(name, &new).await?;
        }
        Ok(())
    }

    /// Returns the key with the earlier ones, if it is the repository's latest.
    pub(super) async fn with_earlier_keys(&self, key: Option<Key>) -> Result<Option<Key>> {
        let Some(count) = self.newest_list().await? else { return Ok(key) };
        let (key, [first, second]) = (key.ok_or(KeyFlaw::Missing)?, names_of(count));
        let list = match self.list_in(&first, &key).await {
            Err(Error::Corrupt { .. }) => self.list_in(&second, &key).await,
            list => list,
        };
        Ok(Some(key.after(list?.as_chunks().0)))
    }

    async fn list_in(&self, name: &str, key: &Key) -> Result<bytes::Bytes> {
        let sealed = self.objects.get(name).await?.ok_or_else(|| Error::corrupt(name, "is missing"))?;
        object::open(name, &sealed, MANIFEST_BYTES_MAX, Some(key))
    }

    /// Fails if the key has changed since the repository was opened. The old one may have leaked.
    pub(crate) async fn check_key_is_newest(&self) -> Result<()> {
        let Some(key) = &self.key else { return Ok(()) };
        let is_newest = self.newest_list().await?.is_none_or(|count| count < key.secrets().len());
        if is_newest { Ok(()) } else { Err(KeyFlaw::Wrong.into()) }
    }

    /// Writes a list of the earlier keys again if it is missing or corrupt.
    pub(crate) async fn repair_key_lists(&self) -> Result<()> {
        let Some(key) = self.key.as_ref().filter(|key| key.has_earlier()) else { return Ok(()) };
        let mut secrets = key.secrets();
        secrets.pop();
        for name in names_of(secrets.len()) {
            if let Err(Error::Corrupt { .. }) = self.list_in(&name, key).await {
                self.objects.put(&name, object::seal(&name, secrets.as_flattened(), Some(key))).await?;
            }
        }
        Ok(())
    }

    async fn newest_list(&self) -> Result<Option<usize>> {
        let names = self.objects.list(FOLDER).await?;
        let number = |name: &String| name.split_once('/')?.1.trim_end_matches(".copy").parse().ok();
        let mut counts: BTreeSet<usize> = names.keys().filter_map(number).collect();
        // A change whose first write is torn has not happened.
        if let Some([first, _]) =
            counts.last().copied().map(names_of).filter(|[_, second]| !names.contains_key(second))
        {
            let sealed = self.objects.get(&first).await?.unwrap_or_default();
            if let Err(Error::Corrupt { .. }) = object::open(&first, &sealed, MANIFEST_BYTES_MAX, None) {
                counts.pop_last();
            }
        }
        Ok(counts.pop_last())
    }
}

fn names_of(count: usize) -> [String; 2] {
    [format!("{FOLDER}/{count}"), format!("{FOLDER}/{count}.copy")]
}
