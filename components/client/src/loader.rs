//! The writer of keys in their stored form, for tools that copy a cluster's data.

use std::sync::Arc;

use types::{KeyMode, KeyRange, Pair};

use crate::{Client, Options, Result, Write, core::Work, grpc::Driver};

/// A client that writes keys as stores keep them, and as region boundaries show them. With keyspaces that is the memcomparable
/// form. Applications use [`Client`].
pub struct Loader(Client);

impl Loader {
    /// Connects like [`Client::connect_with`], to a cluster with keys of this mode.
    pub async fn connect(addresses: &[String], options: Options, key_mode: KeyMode) -> Result<Loader> {
        let mut driver = Driver::connect(addresses, options).await?;
        driver.has_keyspaces = key_mode == KeyMode::Keyspaces;
        Ok(Loader(Client { driver: Arc::new(driver), session: None }))
    }

    /// Returns the write that sets these pairs. If a key repeats, its last pair wins.
    #[must_use]
    pub fn put(&self, pairs: Vec<Pair>) -> Write {
        self.0.begin(Work::BatchPut { pairs })
    }

    /// Returns the write that removes every key of a range.
    #[must_use]
    pub fn delete(&self, range: KeyRange) -> Write {
        self.0.begin(Work::DeleteRange { range })
    }
}
