//! This cluster's side of a copy. It is read from pins, because a scan would need a further request for the TTL of each key.

use backup::Reader;
use client::{Bytes, Client, KeyRange, KeyspacePart};
use types::{StoredPair, WallTime};

use crate::{Context, Moment, Result, backup::stores::Cluster, keyspace_args::KeyspaceArgs};

pub(super) struct Own {
    pub(super) client: Client,
    cluster: Cluster,
    part: Option<KeyspacePart>,
}

impl Own {
    pub(super) async fn connect(context: &Context, keyspace: &KeyspaceArgs) -> Result<Own> {
        let (client, cluster) = (keyspace.client(context).await?, Cluster::behind(context.clone()).await?);
        Ok(Own { client, part: keyspace.part(&cluster.settings)?, cluster })
    }

    pub(super) fn has_ttls(&self) -> bool {
        !self.client.is_transactional()
    }

    pub(super) fn reader(&self, range: &KeyRange) -> Reader<'_, Cluster> {
        Reader::new(&self.cluster, self.stored(range))
    }

    pub(super) fn stored(&self, range: &KeyRange) -> KeyRange {
        self.part.map_or_else(
            || self.cluster.settings.key_mode.stored_range(range.clone()),
            |part| part.stored_range(range),
        )
    }

    /// Returns the first pairs of a stored range, as the source would show them, and the rest of that range.
    pub(super) async fn page(
        &self,
        reader: &Reader<'_, Cluster>,
        range: KeyRange,
    ) -> Result<(Vec<StoredPair>, Option<KeyRange>)> {
        let failed = |error| self.cluster.failure(error);
        let types::Page { mut pairs, next_key } = reader.read(&range).await.map_err(failed)?;
        // The source's expiries go by the clock of this machine, which may be wrong.
        let (there, here) = (reader.now().await.map_err(failed)?.0, Moment::now().0);
        for pair in &mut pairs {
            pair.key = self.user_key(std::mem::take(&mut pair.key));
            pair.expires = pair.expires.map(|end| WallTime(here.saturating_add(end.0.saturating_sub(there))));
        }
        Ok((pairs, next_key.map(|start_key| KeyRange { start_key, ..range })))
    }

    fn user_key(&self, key: Bytes) -> Bytes {
        match self.part {
            Some(part) => part.user_key(&key),
            None => self.cluster.settings.key_mode.named_bound(key),
        }
    }
}
