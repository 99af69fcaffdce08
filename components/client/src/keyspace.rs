//! A client's view of one keyspace. Applications name keys without their keyspace, and the driver routes stored keys.

use std::sync::Arc;

use bytes::Bytes;
use types::{Answer, KeyMode, KeyRange, KeyspacePart, Region};

use crate::{
    Cause, Client, Error, Result,
    core::{Reply, Work},
};

impl Client {
    /// Returns a client whose keys, region boundaries and transactions lie in one keyspace. With [`KeyspacePart::txn`] each
    /// request is a transaction. It opens its own connections, and belongs to no session. A checksum of raw keys
    /// covers their keyspace too, so it differs between keyspaces.
    ///
    /// # Errors
    ///
    /// If the cluster has no keyspaces.
    pub fn in_keyspace(&self, part: KeyspacePart) -> Result<Client> {
        if self.key_mode() != KeyMode::Keyspaces {
            return Err(Error::Failed(Cause::Refused("the cluster has no keyspaces".to_owned())));
        }
        Ok(Client { driver: Arc::new(self.driver.in_keyspace(part)), session: None })
    }

    /// Returns whether each request of this client is a transaction.
    #[must_use]
    pub fn is_transactional(&self) -> bool {
        self.key_mode() == KeyMode::Txn || self.driver.keyspace.is_some_and(KeyspacePart::is_txn)
    }

    pub(crate) async fn run_in_keyspace(&self, part: KeyspacePart, work: Work) -> Result<Reply> {
        let mut reply = self.driver.run(self.stored_work(work), self.session.clone()).await?;
        if let Reply::Read(Answer::Pairs(pairs)) = &mut reply {
            pairs.iter_mut().for_each(|(key, _)| *key = part.user_key(key));
        } else if let Reply::Read(Answer::Checksum { total_pairs, total_bytes, .. }) = &mut reply {
            *total_bytes = total_bytes.saturating_sub(*total_pairs * part.full_key(&[]).len() as u64);
        }
        Ok(reply)
    }

    pub(crate) fn stored_work(&self, mut work: Work) -> Work {
        if let Some(part) = self.driver.keyspace {
            work.change_raw_keys(
                |key| *key = part.stored_key(key),
                |range| *range = part.stored_range(range),
            );
        }
        work
    }

    /// Returns a key as region boundaries show it to placement's service.
    #[must_use]
    pub fn stored_bound(&self, key: Bytes) -> Bytes {
        match self.driver.keyspace {
            Some(part) => part.stored_key(&key),
            None => self.key_mode().stored_bound(key),
        }
    }

    pub(crate) fn stored_range(&self, range: KeyRange) -> KeyRange {
        match self.driver.keyspace {
            Some(part) => part.stored_range(&range),
            None => self.key_mode().stored_range(range),
        }
    }

    pub(crate) fn named_region(&self, region: Region) -> Region {
        let Some(part) = self.driver.keyspace else { return self.key_mode().named_region(region) };
        let range =
            KeyRange::new(part.user_key(&region.range.start_key), part.user_key(&region.range.end_key));
        Region { range, ..region }
    }
}
