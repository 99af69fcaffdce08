//! This cluster's side of a copy.

use backup::Reader;
use client::{Client, KeyRange};
use types::{StoredPair, WallTime};

use crate::{
    Context, Moment, Result, backup::stores::Cluster, key::pinned::Pinned, keyspace_args::KeyspaceArgs,
};

pub(super) struct Own {
    pub(super) client: Client,
    pub(super) pinned: Pinned,
}

impl Own {
    pub(super) async fn connect(context: &Context, keyspace: &KeyspaceArgs) -> Result<Own> {
        let (client, cluster) = (keyspace.client(context).await?, Cluster::behind(context.clone()).await?);
        Ok(Own { client, pinned: Pinned::new(cluster, keyspace)? })
    }

    pub(super) fn has_ttls(&self) -> bool {
        !self.client.is_transactional()
    }

    /// Returns the first pairs of a stored range, as the source would show them, and the rest of that range.
    pub(super) async fn page(
        &self,
        reader: &Reader<'_, Cluster>,
        range: KeyRange,
    ) -> Result<(Vec<StoredPair>, Option<KeyRange>)> {
        let failed = |error| self.pinned.cluster.failure(error);
        let types::Page { mut pairs, next_key } = reader.read(&range).await.map_err(failed)?;
        // The source's expiries go by the clock of this machine, which may be wrong.
        let (there, here) = (reader.now().await.map_err(failed)?.0, Moment::now().0);
        for pair in &mut pairs {
            pair.key = self.pinned.user_key(std::mem::take(&mut pair.key));
            pair.expires = pair.expires.map(|end| WallTime(here.saturating_add(end.0.saturating_sub(there))));
        }
        Ok((pairs, next_key.map(|start_key| KeyRange { start_key, ..range })))
    }
}
