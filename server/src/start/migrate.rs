//! The migration of a directory from the formats 1 to 3, which behaved in ways that this binary does not know.
//!
//! No data is rewritten: the rows and log entries of every format are read as they are. The migration only raises the marker, so that
//! older binaries refuse the directory, and then the row of the cluster version. A crash between the two repeats both.
//!
//! An old store that does not answer goes unnoticed here. Its lanes are refused, so it shares no quorum with a migrated one.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use engine::LogEngine;
use proto::raft::Hello;
use types::ClusterVersion;

use super::{greet::greet_all, open::blocking};
use crate::{
    failure::{Code, Failure, Result},
    local_rows::LocalRows,
    state::State,
};

const TARGET: ClusterVersion = ClusterVersion::OLDEST_RUNNING;

/// The longest wait for another store. It is generous, because there is no way back from a migration.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// Migrates the directory, unless an old store of its cluster is running. The data engine must not be open yet, because its
/// compactions write files that format 1 lacks.
pub(super) async fn run(state: &Arc<State>, log: Arc<dyn LogEngine>) -> Result<()> {
    let failed = |error: &(dyn std::error::Error + 'static)| {
        let path = state.data_dir.path().display();
        Failure::new(Code::Failed, format!("migrate data directory {path} to format {TARGET}")).because(error)
    };
    let rows = Arc::clone(&log);
    let read =
        move || engine::Result::Ok((store::version::saved(&*rows)?, rows.ident()?, LocalRows::read(&*rows)?));
    let (saved, ident, rows) = blocking(read).await?.map_err(|error| failed(&error))?;
    // The row decides: the marker is ahead of it in a cluster that stopped while it finalized.
    let Some(ident) = ident.filter(|_| saved < TARGET) else { return Ok(()) };
    let known = rows.records.into_iter().map(|record| record.address);
    let addresses: BTreeSet<_> = known.chain(state.settings.join.iter().cloned()).collect();
    for (address, hello) in greet_all(state, addresses, ANSWER_TIMEOUT).await {
        // A store that is still opening names no cluster.
        if [ident.cluster_id.0, 0].contains(&hello.cluster_id) {
            refuse_old(&address, &hello)?;
        }
    }
    let data_dir = Arc::clone(&state.data_dir);
    blocking(move || data_dir.raise_format(TARGET)).await?.map_err(|error| failed(&error))?;
    blocking(move || store::version::save(&*log, TARGET)).await?.map_err(|error| failed(&error))?;
    tracing::info!(name: telemetry::EVENT, "migrated the data directory from cluster version {saved} to {TARGET}");
    Ok(())
}

/// Fails if a store runs, or would run, at a version that this binary cannot share a cluster with.
pub(super) fn refuse_old(address: &str, hello: &Hello) -> Result<()> {
    let version = if hello.cluster_version == 0 { hello.cluster_version_max } else { hello.cluster_version };
    if version >= TARGET.0 {
        return Ok(());
    }
    let text = format!(
        "the store at {address} runs at cluster version {version}, and this binary needs {TARGET} or later; nothing was changed"
    );
    Err(Failure::new(Code::Refused, text).hint(
        "take a backup, stop all stores, and start them with this binary; or, without downtime, upgrade to sheaf 0.4 and finalize first",
    ))
}
