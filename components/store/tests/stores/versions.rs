//! The cluster version in entries. Stores hear of a new version at different times.

use std::{cell::RefCell, rc::Rc, time::Duration};

use raft::MessageBody;
use store::StoreMessage;
use types::{ClusterVersion, EntryKind, RegionId};

use crate::cluster::{Cluster, STORES, led_on};

/// Writes a key, and returns the version of its entry.
fn version_of_put(cluster: &mut Cluster, key: &str) -> Option<ClusterVersion> {
    let last = Rc::new(RefCell::new(None));
    let seen = Rc::clone(&last);
    cluster.alter(move |message| {
        if let StoreMessage::Raft(envelope) = message
            && let MessageBody::Append { entries, .. } = &envelope.message.body
            && let Some(entry) = entries.iter().rfind(|entry| entry.kind == EntryKind::Command)
        {
            *seen.borrow_mut() = Some(store::version::of_entry(entry));
        }
    });
    cluster.put_to(RegionId::FIRST, key, "value").expect("a put");
    cluster.pass(Duration::from_secs(1));
    last.take()
}

#[test]
fn a_leader_writes_its_own_version_and_followers_take_any_that_they_know() {
    let [first, second, _] = STORES;
    let mut cluster = Cluster::unfinalized(3);
    cluster.grow_to_three_voters();
    assert_eq!(version_of_put(&mut cluster, "a"), Some(ClusterVersion::OLDEST_RUNNING));

    cluster.store(first).raise_version(ClusterVersion::LATEST);
    assert_eq!(cluster.store(first).cluster_version(), ClusterVersion::OLDEST_RUNNING, "it is not saved yet");
    cluster.settle();
    assert_eq!(version_of_put(&mut cluster, "b"), Some(ClusterVersion::LATEST));
    assert!(STORES.iter().all(|id| cluster.stored(*id, "b").is_some()));

    cluster.admin(first, led_on(second)).unwrap();
    assert_eq!(version_of_put(&mut cluster, "c"), Some(ClusterVersion::OLDEST_RUNNING));
    cluster.lose_power(&STORES, &STORES);
    cluster.store(first).raise_version(ClusterVersion::OLDEST_RUNNING);
    cluster.pass(Duration::from_secs(5));
    assert_eq!(cluster.store(first).cluster_version(), ClusterVersion::LATEST);
    assert!(["a", "b", "c"].iter().all(|key| STORES.iter().all(|id| cluster.stored(*id, key).is_some())));
}
