//! The log entries that a release with an older cluster version has left behind.

use std::time::Duration;

use engine::{LogBatch, LogWrite};
use proto::convert::encode_command;
use types::{ClusterVersion, Entry, EntryKind, LogCommand, RegionId, Request, WallTime, txn::Timestamp};

use super::{Cluster, FIRST_STORE};

impl Cluster {
    /// Stops all stores, and appends an entry of an old version for each request to their logs of a region. Then starts them,
    /// and waits until they have applied the entries. Any store may lead afterwards.
    pub(crate) fn apply_old_entries(
        &mut self,
        region_id: RegionId,
        version: ClusterVersion,
        requests: impl IntoIterator<Item = Request>,
    ) {
        let wall = self.store(FIRST_STORE).now().wall;
        let before = self.status(FIRST_STORE, region_id).expect("the region lives here").last;
        let (mut last, mut entries) = (before, Vec::new());
        for request in requests {
            let payload = encode_command(LogCommand {
                version,
                wall,
                session_horizon: WallTime(0),
                forgotten_reset: None,
                min_commit_ts: Timestamp::ZERO,
                requests: vec![request],
            });
            let (index, term, kind) = (last.index.next(), last.term, EntryKind::Command);
            let chain = last.chain.link(index, term, kind, &payload);
            let entry = Entry { index, term, kind, payload, chain };
            last = entry.position();
            entries.push(entry);
        }
        let write = LogWrite { region_id, entries, previous_last_index: before.index, ..LogWrite::default() };
        let batch = LogBatch { writes: vec![write], ..LogBatch::default() };
        let ids = self.stores();
        for id in &ids {
            assert_eq!(self.status(*id, region_id).map(|it| it.last), Some(before), "the logs are equal");
            self.stores[id].log.write(&batch, true).expect("memory does not fail");
        }
        self.lose_power(&ids, &ids);
        self.pass(Duration::from_secs(5));
        for id in ids {
            assert!(
                self.status(id, region_id).is_some_and(|it| it.applied.index >= last.index),
                "store {id}"
            );
        }
    }
}
