//! Claims: copies of a manifest, by which a command keeps pruning from the chunks that it needs.
//!
//! The command writes its claim, and then checks that the backup is still there. Pruning removes the backup, and then reads the
//! claims. So one of them sees the other, however long either pauses, and no lock or clock is needed.

use std::fmt;

use super::name_of;
use crate::{BackupId, Objects, Repository, Result};

/// The name of a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Claim {
    pub(crate) id: BackupId,
    pub(crate) holder: Holder,
    /// Sets the claims of two commands apart.
    pub(crate) number: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Holder {
    /// A backup that is about to write its manifest.
    Create,
    /// A restore into this cluster, which has seen this revision of the cluster's record.
    Restore { cluster_id: u64, revision: u64 },
}

impl Claim {
    pub(super) fn parse(id: BackupId, part: &str) -> Option<Claim> {
        let (holder, number) = match part.split('-').collect::<Vec<_>>()[..] {
            ["finishing", number] => (Holder::Create, number),
            ["restoring", cluster_id, revision, number] => (
                Holder::Restore { cluster_id: cluster_id.parse().ok()?, revision: revision.parse().ok()? },
                number,
            ),
            _ => return None,
        };
        Some(Claim { id, holder, number: number.parse().ok()? })
    }

    pub(crate) fn name(self) -> String {
        name_of(self.id, &self.to_string())
    }

    /// Returns the cluster of a restore.
    pub(crate) fn target(self) -> Option<u64> {
        if let Holder::Restore { cluster_id, .. } = self.holder { Some(cluster_id) } else { None }
    }

    /// Returns whether a restore into this cluster has made the claim before the record had this revision.
    pub(crate) fn precedes(self, target_id: u64, later_revision: u64) -> bool {
        matches!(self.holder, Holder::Restore { cluster_id, revision } if cluster_id == target_id && revision < later_revision)
    }
}

impl fmt::Display for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.holder {
            Holder::Create => write!(f, "finishing-{}", self.number),
            Holder::Restore { cluster_id, revision } => {
                write!(f, "restoring-{cluster_id}-{revision}-{}", self.number)
            }
        }
    }
}

impl<O: Objects> Repository<O> {
    /// Deletes the claims that a cluster without an open restore at `revision` has left behind. Their commands have ended, or
    /// can no longer begin.
    pub(crate) async fn release_claims(&self, cluster_id: u64, revision: u64) -> Result<()> {
        for claim in self.list().await?.claims.iter().filter(|claim| claim.precedes(cluster_id, revision)) {
            self.objects.delete(&claim.name()).await?;
        }
        Ok(())
    }
}
