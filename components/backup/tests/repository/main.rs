//! The procedures over a repository in memory: increments, interruptions at every step, and corruption.

mod changes;
mod disputes;
mod encryption;
mod interleavings;
mod pruning;
mod repairs;
mod standby;

use std::time::Duration;

use backup::{
    BackupId, CreateOptions, Created, Error, Guarantee, Objects, Origin, Progress, Repository,
    RestoreOptions, Restored, Result, Retention, Target, Verified,
    mem::{MemCluster, MemObjects, run_for},
};
use bytes::Bytes;
use futures::{FutureExt, executor::block_on};
use types::{KeyRange, OpenRestore, Pair, Random, WallTime};

const DAY: Duration = Duration::from_secs(86_400);
const KEEP_ONE: Retention = Retention {
    last_count: Some(1),
    within: None,
    removed: None,
    drops_unfinished: false,
    forgets_restores: false,
};

fn key(number: u64) -> Bytes {
    format!("key-{number:06}").into()
}

/// Sets keys to values of this size that do not compress.
fn write(cluster: &MemCluster, numbers: std::ops::Range<u64>, value_bytes: usize, seed: u64) {
    let mut random = Random::new(seed);
    let pairs = numbers.map(|number| {
        let value: Vec<u8> = (0..value_bytes / 8).flat_map(|_| random.draw().to_le_bytes()).collect();
        Pair { key: key(number), value: value.into(), ttl_seconds: 0 }
    });
    block_on(cluster.put(&OpenRestore::default(), pairs.collect())).expect("it is written");
}

/// Returns a cluster with a few chunks.
fn filled() -> MemCluster {
    let cluster = MemCluster::default();
    write(&cluster, 0..100, 64 << 10, 1);
    cluster
}

fn options() -> CreateOptions {
    CreateOptions {
        origin: Origin { cluster_id: "0".to_owned(), ..Origin::default() },
        now: WallTime(0),
        guarantee: Guarantee::OneInstant,
        bytes_per_second: 0,
        is_full: false,
    }
}

async fn create(objects: impl Objects, cluster: &MemCluster) -> Result<Created> {
    Repository::new(objects).create(cluster, &options(), &Progress::default()).await
}

async fn prune(objects: impl Objects, retention: Retention) -> Result<backup::Pruned> {
    let repository = Repository::new(objects);
    repository.prune(&repository.plan_pruning(retention, &Progress::default()).await?).await
}

fn ids(objects: &MemObjects) -> Vec<BackupId> {
    Vec::from_iter(block_on(Repository::new(objects.clone()).list()).expect("it is listed").complete)
}

fn verify(objects: &MemObjects) -> Verified {
    block_on(Repository::new(objects.clone()).verify(&ids(objects), &KeyRange::ALL, &Progress::default()))
        .expect("it is read")
}

async fn restore(
    objects: &MemObjects,
    target: &MemCluster,
    range: KeyRange,
    replaces: bool,
) -> Result<Restored> {
    restore_with(
        &Repository::new(objects.clone()),
        target,
        RestoreOptions { range, replaces, ..RestoreOptions::default() },
    )
    .await
}

async fn restore_with(
    repository: &Repository<impl Objects>,
    target: &MemCluster,
    options: RestoreOptions,
) -> Result<Restored> {
    let (restore, progress) = (repository.restore(target, options).await?, Progress::default());
    let run = async {
        restore.claim().await??;
        restore.run(&restore.facts(false, &progress).await?, &progress).await
    };
    let restored = run.await;
    if restored.is_err() {
        restore.withdraw().await;
    }
    restored
}

/// Flips a bit in the last object whose name has this part.
fn flip(objects: &MemObjects, part: &str) {
    let mut objects = objects.0.borrow_mut();
    let (_, bytes) = objects.iter_mut().rfind(|(name, _)| name.contains(part)).expect("there is one");
    *bytes = [&[bytes[0] ^ 1], &bytes[1..]].concat().into();
}

fn take_last_chunk(objects: &MemObjects) -> (String, Bytes) {
    let mut objects = objects.0.borrow_mut();
    let name = objects.keys().rfind(|name| name.starts_with("chunks/")).expect("there is one").clone();
    objects.remove_entry(&name).expect("it is listed")
}

/// Kills a restore as soon as it has changed a key.
fn interrupt_restore(objects: &MemObjects, target: &MemCluster, options: RestoreOptions) {
    let (repository, before) = (Repository::new(objects.clone()), target.pairs.borrow().clone());
    let mut restore = Box::pin(restore_with(&repository, target, options));
    while *target.pairs.borrow() == before {
        assert!(restore.as_mut().now_or_never().is_none());
    }
}

#[test]
fn a_contiguous_change_uploads_little_and_no_change_nothing() -> Result<()> {
    let (objects, cluster) = (MemObjects::default(), MemCluster::default());
    write(&cluster, 0..20_000, 4 << 10, 1);
    let full = block_on(create(objects.clone(), &cluster))?.uploaded_bytes;
    assert_eq!(block_on(create(objects.clone(), &cluster))?.uploaded_bytes, 0);
    write(&cluster, 9_000..9_200, 5 << 10, 2);
    let increment = block_on(create(objects.clone(), &cluster))?.uploaded_bytes;
    assert!((1..full / 10).contains(&increment), "{increment} of {full}");
    assert_eq!(block_on(prune(objects.clone(), KEEP_ONE))?.waits_for, None);
    let target = MemCluster::default();
    assert_eq!(block_on(restore(&objects, &target, KeyRange::ALL, false))?.key_count, 20_000);
    assert!(target.pairs == cluster.pairs, "the last backup needs no earlier one");
    assert!(cluster.snapshots.borrow().is_empty() && target.snapshots.borrow().is_empty());
    Ok(())
}

#[test]
fn a_backup_resumes_after_a_kill_at_any_step_with_or_without_its_pin() -> Result<()> {
    let cluster = filled();
    for poll_count in 1.. {
        let objects = MemObjects::default();
        if run_for(poll_count, create(objects.clone(), &cluster)).is_some() {
            assert!(poll_count > 10);
            break;
        }
        let is_chunk = |name: &&String| name.starts_with("chunks");
        let kept: usize =
            objects.0.borrow().iter().filter(|(name, _)| is_chunk(name)).map(|(_, it)| it.len()).sum();
        cluster.snapshots.borrow_mut().retain(|_, _| poll_count % 2 == 0);
        let Created { manifest, uploaded_bytes, .. } = block_on(create(objects.clone(), &cluster))?;
        assert_eq!(
            uploaded_bytes + kept as u64,
            manifest.totals(&KeyRange::ALL).stored_bytes,
            "after {poll_count} polls"
        );
        assert!(verify(&objects).corruption.is_empty());
    }
    Ok(())
}

#[test]
fn a_write_that_a_client_gets_in_after_a_kill_at_any_step_outlives_the_repetition() -> Result<()> {
    let (objects, cluster) = (MemObjects::default(), MemCluster::default());
    write(&cluster, 0..3, 8, 1);
    block_on(create(objects.clone(), &cluster))?;
    let mut served_count = 0;
    for poll_count in 1.. {
        let target = MemCluster::default();
        write(&target, 0..5, 8, 2);
        let before = target.pairs.borrow().clone();
        if run_for(poll_count, restore(&objects, &target, KeyRange::ALL, true)).is_some() {
            break;
        }
        let is_open = target.restores.borrow().open.is_some();
        assert!(is_open || !target.is_closed.get(), "a closed range has a record");
        if is_open && !target.is_closed.get() && *target.pairs.borrow() != before {
            assert!(target.pairs == cluster.pairs, "clients see no partial state");
            write(&target, 0..4, 8, 3);
            let acknowledged = target.pairs.borrow().clone();
            block_on(restore(&objects, &target, KeyRange::ALL, true))?;
            assert!(*target.pairs.borrow() == acknowledged && target.restores.borrow().open.is_none());
            served_count += 1;
        }
    }
    assert!(served_count > 0);
    Ok(())
}

#[test]
fn a_key_that_comes_just_before_the_range_closes_is_not_overwritten() -> Result<()> {
    let (objects, cluster, target) = (MemObjects::default(), filled(), MemCluster::default());
    block_on(create(objects.clone(), &cluster))?;
    let mut running = Box::pin(restore(&objects, &target, KeyRange::ALL, false));
    while target.restores.borrow().open.is_none() {
        assert!(running.as_mut().now_or_never().is_none());
    }
    write(&target, 0..1, 8, 2);
    let acknowledged = target.pairs.borrow().clone();
    assert!(matches!(block_on(running), Err(Error::NotEmpty(_))));
    assert!(*target.pairs.borrow() == acknowledged && target.restores.borrow().open.is_none());
    assert!(!target.is_closed.get());
    Ok(())
}

#[test]
fn abandon_opens_a_closed_range_that_has_no_record() -> Result<()> {
    let cluster = MemCluster::default();
    cluster.is_closed.set(true);
    block_on(backup::abandon(&cluster, &types::Restores::default()))?;
    assert!(!cluster.is_closed.get());
    Ok(())
}

#[test]
fn a_restore_resumes_after_a_kill_at_any_step_and_writes_no_pair_twice() -> Result<()> {
    let (objects, cluster) = (MemObjects::default(), filled());
    block_on(create(objects.clone(), &cluster))?;
    for poll_count in 1.. {
        let target = MemCluster::default();
        run_for(poll_count, restore(&objects, &target, KeyRange::ALL, false));
        if target.restores.borrow().revision == 3 {
            assert!(poll_count > 5);
            break;
        }
        let kept_count = target.pairs.borrow().len() as u64;
        assert_eq!(
            block_on(restore(&objects, &target, KeyRange::ALL, false))?.written_count,
            100 - kept_count
        );
        assert!(target.pairs == cluster.pairs);
    }
    Ok(())
}

#[test]
fn a_restore_keeps_to_its_range_and_notices_a_foreign_key() -> Result<()> {
    let (objects, cluster, target) = (MemObjects::default(), filled(), MemCluster::default());
    block_on(create(objects.clone(), &cluster))?;
    let range = KeyRange::new(key(95), key(105));
    interrupt_restore(
        &objects,
        &target,
        RestoreOptions { range: range.clone(), ..RestoreOptions::default() },
    );
    write(&target, 104..106, 8, 3);
    let differs = block_on(restore(&objects, &target, range.clone(), false));
    assert!(matches!(&differs, Err(Error::Differs { key: found, .. }) if *found == key(104)), "{differs:?}");
    block_on(restore(&objects, &target, range, true))?;
    assert!(target.pairs.borrow().keys().cloned().eq((95..100).chain([105]).map(key)));
    Ok(())
}

#[test]
fn values_keep_their_expiry() -> Result<()> {
    let (objects, cluster, target) = (MemObjects::default(), MemCluster::default(), MemCluster::default());
    let pair = |key: &'static str, ttl_seconds| Pair { key: key.into(), value: Bytes::new(), ttl_seconds };
    block_on(
        cluster.put(
            &OpenRestore::default(),
            vec![pair("day", 86_400), pair("ever", 0), pair("week", 7 * 86_400)],
        ),
    )?;
    block_on(create(objects.clone(), &cluster))?;
    target.now.update(|now| now + 2 * DAY);
    block_on(restore(&objects, &target, KeyRange::ALL, false))?;
    let ends: Vec<_> = target
        .pairs
        .take()
        .into_values()
        .map(|pair| (pair.key, pair.expires.map(|end| end.0 / 1_000)))
        .collect();
    assert_eq!(ends, [("ever".into(), None), ("week".into(), Some(7 * 86_400))]);
    Ok(())
}

#[test]
fn every_missing_cut_changed_or_swapped_object_is_found() -> Result<()> {
    let (objects, cluster) = (MemObjects::default(), filled());
    block_on(create(objects.clone(), &cluster))?;
    write(&cluster, 0..1, 8, 2);
    block_on(create(objects.clone(), &cluster))?;
    let sound = objects.0.borrow().clone();
    let filled: Vec<_> = sound.iter().filter(|(_, bytes)| !bytes.is_empty()).collect();
    assert!(filled.len() > 4 && verify(&objects).corruption.is_empty());
    for (at, (name, bytes)) in filled.iter().enumerate() {
        let mut flipped = bytes.to_vec();
        flipped[bytes.len() / 2] ^= 1;
        let other = filled[(at + 1) % filled.len()].1.clone();
        for harmed in [None, Some(bytes.slice(..bytes.len() - 1)), Some(flipped.into()), Some(other)] {
            objects.0.replace(sound.clone());
            let is_lost_manifest = harmed.is_none() && name.ends_with("manifest");
            block_on(objects.delete(name))?;
            objects.0.borrow_mut().extend(harmed.map(|harmed| (name.to_string(), harmed)));
            if is_lost_manifest {
                assert_eq!(block_on(Repository::new(objects.clone()).list())?.unfinished.len(), 1);
            } else {
                assert!(
                    verify(&objects).corruption.iter().map(|corruption| &corruption.object).eq([*name]),
                    "{name}"
                );
            }
        }
    }
    Ok(())
}

#[test]
fn a_backup_reuses_no_chunk_that_is_missing_or_cut() -> Result<()> {
    let (objects, cluster) = (MemObjects::default(), filled());
    block_on(create(objects.clone(), &cluster))?;
    take_last_chunk(&objects);
    let (name, bytes) = take_last_chunk(&objects);
    objects.0.borrow_mut().insert(name, bytes.slice(..9));
    let id = block_on(create(objects.clone(), &cluster))?.manifest.id;
    let corruption = verify(&objects).corruption;
    assert!(
        corruption.len() == 2 && corruption.iter().all(|corruption| !corruption.backups.contains(&id)),
        "{corruption:?}"
    );
    Ok(())
}

#[test]
fn a_restore_that_is_abandoned_before_its_beginning_deletes_nothing() -> Result<()> {
    let (objects, cluster) = (MemObjects::default(), MemCluster::default());
    block_on(create(objects.clone(), &cluster))?;
    write(&cluster, 0..1, 8, 1);
    let mut stalled = Box::pin(restore(&objects, &cluster, KeyRange::ALL, true));
    assert!(run_for(5, stalled.as_mut()).is_none());
    block_on(backup::abandon(&cluster, &types::Restores::default()))?;
    assert!(matches!(block_on(stalled), Err(Error::RestoreChanged)) && cluster.pairs.borrow().len() == 1);
    Ok(())
}

#[test]
fn a_backup_that_another_command_finishes_succeeds_without_a_second_cut() -> Result<()> {
    let cluster = filled();
    for poll_count in 1.. {
        let objects = MemObjects::default();
        let mut first = Box::pin(create(objects.clone(), &cluster));
        if run_for(poll_count, &mut first).is_some() {
            break;
        }
        if objects.0.borrow().keys().any(|name| name.ends_with("/cut")) && ids(&objects).is_empty() {
            let second = block_on(create(objects.clone(), &cluster))?.manifest;
            assert_eq!(block_on(first)?.manifest.taken_at_millis, second.taken_at_millis);
            assert_eq!((ids(&objects), verify(&objects).corruption.len()), (vec![second.id], 0));
        }
    }
    Ok(())
}
