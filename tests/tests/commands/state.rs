//! The things that commands change, and that placement leaves alone even while it balances.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    time::SystemTime,
};

use anyhow::{Context, Result};
use client::{KeyMode, KeyRange};
use proto::{
    admin::{ClusterStatusRequest, admin_client::AdminClient},
    placement::{SettingsRow, StoreState},
};
use tests::Cluster;

const PLACEMENT: u64 = 1;

#[derive(Debug)]
pub(crate) struct State {
    /// The ids of the operators' operations: drains, splits, merges and moves. Placement forgets old ones.
    operations: BTreeSet<u64>,
    lasting: Lasting,
}

#[derive(Debug, PartialEq)]
struct Lasting {
    settings: Option<SettingsRow>,
    stores: BTreeMap<u64, StoreState>,
    /// The number of keys, and their bytes with those of their values.
    keys: Option<(u64, u64)>,
    /// The files of the folder in which commands run, with their last change.
    files: BTreeMap<PathBuf, SystemTime>,
}

impl State {
    pub(crate) async fn read(cluster: &Cluster, folder: &Path) -> Result<State> {
        // Other stores hear of a change a moment later, and an example retires one of them.
        let host = cluster.leader_of(PLACEMENT).await?;
        let listed =
            cluster.json(&format!("op list --ended --addr {}", cluster.addresses()[host]), 0).await?;
        let operations = listed["operations"].as_array().context("operations")?.iter();
        let operations =
            operations.filter(|row| row["by"] != "placement").filter_map(|row| row["id"].as_u64());
        let status = AdminClient::new(cluster.channel(host).await?)
            .cluster_status(ClusterStatusRequest::default())
            .await?
            .into_inner();
        let stores = status.stores.iter().filter_map(|view| view.store.as_ref());
        let client = cluster.client().await?;
        // No client reads the keys of all keyspaces.
        let sum = if client.key_mode() == KeyMode::Keyspaces {
            None
        } else {
            Some(client.checksum(KeyRange::ALL).await?)
        };
        let lasting = Lasting {
            stores: stores.map(|row| (row.id, row.state())).collect(),
            settings: status.settings,
            keys: sum.map(|sum| (sum.total_pairs, sum.total_bytes)),
            files: files_below(folder)?,
        };
        Ok(State { operations: operations.collect(), lasting })
    }

    /// Returns true if no command has changed anything since `earlier`.
    pub(crate) fn is_still(&self, earlier: &State) -> bool {
        self.lasting == earlier.lasting && self.operations.is_subset(&earlier.operations)
    }
}

fn files_below(folder: &Path) -> Result<BTreeMap<PathBuf, SystemTime>> {
    let (mut files, mut folders) = (BTreeMap::new(), vec![folder.to_owned()]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder)? {
            let path = entry?.path();
            folders.extend(path.is_dir().then(|| path.clone()));
            let changed = path.metadata()?.modified()?;
            files.insert(path, changed);
        }
    }
    Ok(files)
}
