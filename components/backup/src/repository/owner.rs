//! A repository belongs to one cluster. The backups of a second one would push those of the first out of every retention.
//!
//! A command writes the mark `owners/CLUSTER`, and then looks for other owners. So of two clusters that begin together, at most one
//! goes on.

use bytes::Bytes;

use crate::{Error, Listing, Objects, Repository, Result, error::if_usable};

const FOLDER: &str = "owners";

impl<O: Objects> Repository<O> {
    /// Refuses the repository of another cluster. It changes nothing.
    pub async fn check_owner(&self, cluster_id: &str) -> Result<()> {
        let owners = match self.cluster_of_content().await? {
            Some(owner) => vec![owner],
            None => self.marked_owners().await?,
        };
        owners.into_iter().find(|id| id != cluster_id).map_or(Ok(()), |id| Err(Error::OtherCluster(id)))
    }

    /// Makes a cluster the owner, between [`Repository::check_owner`] and its first object.
    pub(crate) async fn take_for(&self, cluster_id: &str) -> Result<()> {
        self.check_key_is_newest().await?;
        self.repair_key_lists().await?;
        let is_new = !self.marked_owners().await?.iter().any(|id| id == cluster_id);
        if is_new {
            self.objects.put(&mark_of(cluster_id), Bytes::new()).await?;
        }
        let checked = self.check_owner(cluster_id).await;
        if is_new && checked.is_err() {
            self.objects.delete(&mark_of(cluster_id)).await?;
        }
        checked
    }

    /// Lets any cluster use a repository without backups and changes.
    pub(crate) async fn disown_if_empty(&self) -> Result<()> {
        let owners = self.marked_owners().await?;
        if self.list().await? == Listing::default() && self.newest_segment(None).await?.is_none() {
            self.delete_all(owners.iter().map(|id| mark_of(id))).await?;
        }
        Ok(())
    }

    /// Returns the cluster of the backups, or of the changes that wait for their first one.
    async fn cluster_of_content(&self) -> Result<Option<String>> {
        if let Some(newest) = self.newest_manifest().await? {
            return Ok(Some(newest.origin.cluster_id));
        }
        for segment in self.newest_segments(None).await? {
            if let Some(content) = if_usable(self.segment(segment).await)? {
                return Ok(Some(content.header.cluster_id));
            }
        }
        Ok(None)
    }

    async fn marked_owners(&self) -> Result<Vec<String>> {
        let names = self.objects.list(FOLDER).await?;
        let ids = names.keys().filter_map(|name| Some(name.split_once('/')?.1));
        Ok(ids.filter(|id| id.parse::<u64>().is_ok()).map(str::to_owned).collect())
    }
}

fn mark_of(cluster_id: &str) -> String {
    format!("{FOLDER}/{cluster_id}")
}
