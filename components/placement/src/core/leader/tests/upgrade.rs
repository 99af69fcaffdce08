//! The finalizing of an upgrade, against the schedules that break simpler rules; and rows that a placement leader cannot read.

use types::{ClusterSettings, ClusterVersion};

use super::{cluster::Cluster, scripts::CLUSTER, *};
use crate::core::{api::request::FinalizeUpgrade, state::rows::Row};

const OLD: ClusterVersion = ClusterVersion::OLDEST_RUNNING;
const NEW: ClusterVersion = ClusterVersion::LATEST;

impl Cluster {
    /// Returns a cluster of the old version whose stores `a` to `d` all run the new binary.
    fn restarted() -> Cluster {
        let mut cluster = Cluster::at_version(OLD);
        cluster.run(CLUSTER).unwrap();
        cluster.install("a b c d", NEW);
        cluster
    }

    fn install(&mut self, names: &str, binary: ClusterVersion) {
        self.change(names, |record| record.cluster_version_max = binary);
    }

    fn raise_format(&mut self, names: &str) {
        self.change(names, |record| record.data_format = NEW);
    }

    fn change(&mut self, names: &str, change: impl Fn(&mut StoreRecord)) {
        for name in names.split(' ') {
            let id = self.store_id(name);
            change(&mut self.stores.get_mut(&id).unwrap().record);
        }
        self.report_all();
    }

    fn finalize(&mut self) -> Result<(), Error> {
        self.call(FinalizeUpgrade { version: NEW, author: "ada".to_owned() })
    }

    fn settings(&self) -> ClusterSettings {
        let key = RowKey::Settings.encode();
        let Ok(Row::Settings(settings)) = Row::decode(&key, &self.group.rows[&key]) else { panic!("no row") };
        settings
    }

    /// Returns the active version and the target.
    fn versions(&self) -> (ClusterVersion, ClusterVersion) {
        (self.settings().cluster_version, self.settings().target_version)
    }

    /// Returns whether the group has exactly the bytes of a row.
    fn has(&self, row: &Row) -> bool {
        let (key, value) = row.encode();
        self.group.rows.get(&key) == value.as_ref()
    }

    fn write(&mut self, row: &Row) {
        let (key, value) = row.encode();
        self.group.rows.insert(key, value.unwrap());
    }
}

fn applicant(binary: ClusterVersion) -> RegisterStore {
    let record = StoreRecord { address: "e:1".to_owned(), registration_nonce: 5, ..record_at(OLD, 0) };
    RegisterStore { record: StoreRecord { cluster_version_max: binary, ..record } }
}

fn refusal<T: std::fmt::Debug>(result: Result<T, Error>) -> String {
    result.unwrap_err().to_string()
}

#[test]
fn a_version_becomes_active_with_the_last_format() {
    let mut cluster = Cluster::restarted();
    cluster.run("pass 60s").unwrap();
    assert_eq!(cluster.versions(), (OLD, OLD), "no upgrade is finalized by itself");
    assert_eq!(cluster.finalize(), Ok(()));
    cluster.raise_format("a b c");
    cluster.run("new-leader; report").unwrap();
    assert_eq!(cluster.versions(), (OLD, NEW));
    cluster.raise_format("d");
    assert_eq!(cluster.versions(), (NEW, NEW));
    let pushed = cluster.bench.pushes.last().and_then(|(_, push)| push.settings.clone());
    assert_eq!(pushed, Some(cluster.settings()), "the stores hear of it at once");
    cluster.run("silent d; pass 11s").unwrap();
    assert_eq!(cluster.finalize(), Ok(()), "a repeated request succeeds");
}

#[test]
fn an_old_or_silent_store_is_named_and_nothing_changes() {
    let mut cluster = Cluster::restarted();
    cluster.install("c", OLD);
    let (c, d) = (cluster.store_id("c"), cluster.store_id("d"));
    assert!(
        refusal(cluster.finalize()).contains(&format!("no report that store {c} supports version {NEW}"))
    );
    cluster.install("c", NEW);
    cluster.run("silent d; pass 11s").unwrap();
    assert!(refusal(cluster.finalize()).contains(&format!("store {d} is unresponsive")));
    assert_eq!(cluster.versions(), (OLD, OLD));
    cluster.run("forget d").unwrap();
    cluster.finalize().unwrap();
    cluster.raise_format("a b c");
    assert_eq!(cluster.versions(), (NEW, NEW), "a retired store does not count");
}

#[test]
fn a_store_that_returns_with_the_old_binary_holds_the_version_back() {
    let mut cluster = Cluster::restarted();
    cluster.run("silent d").unwrap();
    cluster.finalize().unwrap();
    cluster.raise_format("a b c");
    assert_eq!(cluster.versions(), (OLD, NEW), "the row of the store still shows its support");
    cluster.run("silent none").unwrap();
    cluster.install("d", OLD);
    assert_eq!(cluster.status(cluster.store_id("d")).record.cluster_version_max, OLD);
    assert_eq!(cluster.versions(), (OLD, NEW));
}

#[test]
fn an_old_binary_that_joins_beside_the_request_is_refused_or_refuses_it() {
    for is_join_first in [true, false] {
        let mut cluster = Cluster::restarted();
        let finalize = FinalizeUpgrade { version: NEW, author: String::new() };
        let mut calls: [LeaderCall; 2] = [finalize.into(), applicant(OLD).into()];
        calls.rotate_left(usize::from(is_join_first));
        let ids = calls.map(|call| cluster.bench.send(FIRST_STORE, Request::Call(call)));
        cluster.bench.settle(&mut cluster.group);
        let answers = ids.map(|id| cluster.bench.take(id));
        assert!(matches!(answers, [Some(Response::Answer(_)), Some(Response::Failed(_))]), "{answers:?}");
    }
}

#[test]
fn a_store_that_joins_beside_the_last_format_holds_the_version_back() {
    let mut cluster = Cluster::restarted();
    cluster.finalize().unwrap();
    cluster.raise_format("a b c");
    let last = StoreRecord { data_format: NEW, ..cluster.stores[&cluster.store_id("d")].record.clone() };
    let report = StoreReport { record: last.clone(), number: 1_000, ..StoreReport::default() };
    cluster.bench.send(last.id.0, Request::Report(Box::new(report)));
    cluster.call(applicant(NEW)).unwrap();
    assert_eq!(cluster.status(last.id).record.data_format, NEW);
    assert_eq!(cluster.versions(), (OLD, NEW));
}

#[test]
fn a_target_that_a_recovery_loses_only_ends_the_attempt() {
    let mut cluster = Cluster::restarted();
    cluster.finalize().unwrap();
    cluster.raise_format("a b c");
    cluster.write(&Row::Settings(ClusterSettings { target_version: OLD, ..cluster.settings() }));
    cluster.run("new-leader; report").unwrap();
    assert_eq!(cluster.versions(), (OLD, OLD));
    assert!(refusal(cluster.call(applicant(OLD))).contains(&format!("the cluster needs version {NEW}")));
    cluster.finalize().unwrap();
    cluster.raise_format("d");
    assert_eq!(cluster.versions(), (NEW, NEW));
}

#[test]
fn a_binary_that_has_dropped_the_active_version_does_not_join() {
    let mut request = applicant(NEW);
    request.record.cluster_version_min = NEW;
    assert!(
        refusal(Cluster::restarted().call(request)).contains(&format!("the cluster needs version {OLD}"))
    );
}

#[test]
fn rows_of_old_versions_are_migrated_once_and_the_next_upgrade_follows() {
    // Format 1 may lack the numbers. Rows with a target are of an upgrade that has stopped midway.
    for numbers in [[0, 0, 0], [1, 2, 1], [2, 0, 2], [3, 0, 3], [3, 4, 3], [3, 4, 4]] {
        let [cluster_version, target_version, format] = numbers.map(ClusterVersion);
        let mut cluster = Cluster::restarted();
        cluster.run("silent d; wait 5s").unwrap();
        let (mut settings, last) = (cluster.settings(), cluster.store_id("d"));
        cluster.write(&Row::Settings(ClusterSettings {
            cluster_version,
            target_version,
            ..settings.clone()
        }));
        for id in Vec::from_iter(cluster.stores.keys().copied()) {
            let mut record = cluster.status(id).record;
            record.cluster_version_min = format.min(ClusterVersion::OLDEST_STORED);
            (record.cluster_version_max, record.data_format) = (format, format);
            cluster.write(&Row::Store(record));
        }

        cluster.run("new-leader").unwrap();
        settings.revision += 1;
        settings
            .changed
            .insert(ClusterSettings::VERSION_CHANGE.to_owned(), (String::new(), cluster.bench.now.wall));
        let migrated = Row::Settings(settings);
        assert!(cluster.has(&migrated), "{numbers:?}: the row is as after finalizing");
        cluster.run("pass 11s; new-leader; pass 11s").unwrap();
        assert!(cluster.has(&migrated), "{numbers:?}: it is written once");

        let unmigrated = format.max(ClusterVersion::OLDEST_STORED);
        assert_eq!(cluster.status(last).record.data_format, unmigrated, "the store has not started yet");
        assert!(refusal(cluster.finalize()).contains(&format!("store {last} is unresponsive")));
        cluster.run("silent none").unwrap();
        assert_eq!(cluster.status(last).record.data_format, OLD);
        cluster.finalize().unwrap();
        cluster.raise_format("a b c d");
        assert_eq!(cluster.versions(), (NEW, NEW));
    }
}

#[test]
fn a_binary_below_the_oldest_running_version_does_not_join() {
    let mut old = applicant(ClusterVersion(OLD.0 - 1)).record;
    (old.id, old.cluster_version_min) = (StoreId(9), ClusterVersion::OLDEST_STORED);
    // The numbers in a store's record must outlast its encoding.
    let (key, value) = Row::Store(old).encode();
    let Ok(Row::Store(record)) = Row::decode(&key, &value.unwrap()) else { panic!("no row") };
    let request = RegisterStore { record: StoreRecord { id: StoreId(0), ..record } };
    assert!(
        refusal(Cluster::restarted().call(request)).contains(&format!("the cluster needs version {OLD}"))
    );
}

#[test]
fn a_placement_leader_names_the_row_that_it_cannot_read_until_it_no_longer_leads() {
    let (mut bench, mut group) = begun();
    group.rows.insert(RowKey::Operation(42).encode(), Bytes::from_static(b"\xff"));
    bench.lead(&mut group);
    let reason = bench.unreadable.clone().unwrap();
    assert!(reason.starts_with("the row of operation 42 is malformed"), "{reason}");
    bench.placement_leader.on_leader(bench.now, None, None);
    bench.settle(&mut group);
    assert_eq!(bench.unreadable, None);
}
