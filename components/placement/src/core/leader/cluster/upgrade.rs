//! The finalizing of an upgrade (decision 0040).
//!
//! 1. An operator asks for a version. If every store answers and supports it, the placement leader commits it as the
//!    *target*. From then on it registers no older binary.
//! 2. Each store raises the format of its directory to the target, and reports that. No older binary opens it any more.
//! 3. When the rows of all stores have the format, the placement leader commits the version as the active one.
//!
//! Only the formats count in the last step. A store that has reported its support may come back with an older binary.
//!
//! The step to [`ClusterVersion::OLDEST_RUNNING`] needs none of this, because each store migrates its directory before it runs.
//! The first placement leader that finds a lower number in the settings only commits the activation.

use types::{ClusterSettings, ClusterVersion, StoreRecord};

use super::Cluster;
use crate::core::{
    api::{Error, Result, request::FinalizeUpgrade},
    leader::transaction::Transaction,
    state::rows::Row,
};

impl Cluster {
    /// Sets the target. A refusal allows a retry, because the report of a store that has just started may be on its way.
    pub(crate) fn draft_target(&self, request: &FinalizeUpgrade, txn: &mut Transaction) -> Result<()> {
        if request.version <= self.settings.target_version {
            return Ok(());
        }
        if let Some(silent) = self.registry.members().find(|row| !self.is_live(row.id)) {
            let reason = format!("store {} is unresponsive: start it, or forget it", silent.id);
            return Err(Error::Busy { reason });
        }
        request.check_support(self.registry.members()).map_err(|reason| Error::Busy { reason })?;
        txn.add(Row::Settings(ClusterSettings { target_version: request.version, ..self.next_settings() }));
        Ok(())
    }

    /// Makes the target the active version, if every store has its format.
    pub(crate) fn draft_activation(&self, txn: &mut Transaction) {
        let target = self.settings.target_version;
        // A store that registers with this transaction is not in the registry yet.
        if target > self.settings.cluster_version
            && !txn.changes_stores()
            && self.registry.members().all(|row| row.data_format >= target)
        {
            txn.add(Row::Settings(self.settings_at(target)));
        }
    }

    /// Returns the settings with which a version becomes active. No region is overdue for the scrub from before that time.
    pub(crate) fn settings_at(&self, cluster_version: ClusterVersion) -> ClusterSettings {
        let mut settings = ClusterSettings { cluster_version, ..self.next_settings() };
        settings.changed.insert(ClusterSettings::VERSION_CHANGE.to_owned(), (String::new(), self.now.wall));
        settings
    }

    /// Refuses a new store whose binary does not know the formats of the cluster. The formats of the stores count too: they
    /// outlast a target or a version that a recovery has lost.
    pub(crate) fn check_binary(&self, record: &StoreRecord) -> Result<()> {
        let formats = self.registry.members().map(|row| row.data_format);
        let needed = [self.settings.cluster_version, formats.fold(self.settings.target_version, Ord::max)];
        let Some(version) = needed.into_iter().find(|version| !record.supports(*version)) else {
            return Ok(());
        };
        Err(Error::Invalid(format!(
            "the cluster needs version {version}, which the binary of the store at {} does not support: start that \
             store with the binary of the others",
            record.address
        )))
    }
}
