//! The migration of a directory from the formats 1 to 3, which behaved in ways that this binary does not know.
//!
//! No data is rewritten: the rows and log entries of every format are read as they are. The migration only raises the marker, so that
//! older binaries refuse the directory, and then the row of the cluster version. A crash between the two repeats both.
//!
//! An old store that is cut off goes unnoticed here. Lanes of its version are refused, so the two behaviours share no quorum.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use engine::LogEngine;
use futures::future::join_all;
use proto::raft::Hello;
use tokio::{
    net::TcpStream,
    time::{Instant, sleep, timeout},
};
use types::{ClusterId, ClusterVersion};

use super::{greet::greet_all, open::blocking};
use crate::{
    failure::{Code, Failure, Result},
    local_rows::LocalRows,
    state::State,
};

const TARGET: ClusterVersion = ClusterVersion::OLDEST_RUNNING;

/// The longest wait for a connection or an answer. It is generous, because there is no way back from a migration.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

/// The time for which a listener that fails to answer is asked again, and the pause between two questions. A proxy listens before
/// its store does.
const ASKING_TIME: Duration = Duration::from_secs(10);
const ASKING_PAUSE: Duration = Duration::from_millis(500);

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
    let book = rows.records.into_iter().map(|record| record.address).collect();
    check_others(state, ident.cluster_id, book).await?;
    let data_dir = Arc::clone(&state.data_dir);
    blocking(move || data_dir.raise_format(TARGET)).await?.map_err(|error| failed(&error))?;
    blocking(move || store::version::save(&*log, TARGET)).await?.map_err(|error| failed(&error))?;
    tracing::info!(name: telemetry::EVENT, "migrated the data directory from cluster version {saved} to {TARGET}");
    Ok(())
}

/// Fails if an old store of this cluster runs, or may run: a paused one does not answer, nor one with other certificates.
async fn check_others(state: &State, cluster_id: ClusterId, book: BTreeSet<String>) -> Result<()> {
    let joined: BTreeSet<_> = state.settings.join.iter().cloned().collect();
    // Another program may have taken an address of the book, so the operator's list says which listeners must answer.
    let required = if joined.is_empty() { &book } else { &joined };
    let deadline = Instant::now() + ASKING_TIME;
    loop {
        let others = required.iter().filter(|address| **address != state.address);
        let connect = async |address| {
            timeout(ANSWER_TIMEOUT, TcpStream::connect(address)).await.ok()?.ok().map(|_| address)
        };
        let mut mute: BTreeSet<&String> = join_all(others.map(connect)).await.into_iter().flatten().collect();
        for (address, hello) in greet_all(state, &book | &joined, ANSWER_TIMEOUT).await {
            mute.remove(&address);
            // A store that is still opening names no cluster.
            if [cluster_id.0, 0].contains(&hello.cluster_id) {
                refuse_old(&address, &hello)?;
            }
        }
        let Some(address) = mute.first() else { return Ok(()) };
        if Instant::now() >= deadline {
            let text = format!(
                "{address} listens but does not answer, and may be an old store; nothing was changed"
            );
            let hint = "stop that store, or correct --certs. If it is no store of this cluster, name the others with --join";
            return Err(Failure::new(Code::Refused, text).hint(hint));
        }
        sleep(ASKING_PAUSE).await;
    }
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
