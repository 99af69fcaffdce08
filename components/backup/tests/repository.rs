//! The procedures over a repository in memory: increments, interruptions at every step, damage, and races with pruning.

use std::{
    collections::BTreeMap,
    task::{Context, Poll, Waker},
    time::Duration,
};

use backup::{
    BackupId, CreateOptions, Created, Error, Guarantee, Objects, Origin, Progress, Repository,
    RestoreOptions, Restored, Result, Retention, Target, Verified,
    mem::{MemCluster, MemObjects},
};
use bytes::Bytes;
use futures::{FutureExt, executor::block_on};
use types::{KeyRange, Pair, Random, WallTime};

const DAY: Duration = Duration::from_secs(86_400);
const KEEP_ONE: Retention = Retention { last_count: Some(1), within: None, drops_unfinished: false };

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
    block_on(cluster.put(pairs.collect())).expect("it is written");
}

/// Returns a cluster with a few chunks.
fn filled() -> MemCluster {
    let cluster = MemCluster::default();
    write(&cluster, 0..100, 64 << 10, 1);
    cluster
}

async fn create(objects: impl Objects, cluster: &MemCluster) -> Result<Created> {
    let options = CreateOptions {
        origin: Origin::default(),
        now: WallTime(0),
        guarantee: Guarantee::OneInstant,
        bytes_per_second: 0,
        is_full: false,
    };
    Repository::new(objects).create(cluster, &options, &Progress::default()).await
}

async fn prune(objects: impl Objects, retention: Retention) -> Result<backup::Pruned> {
    let repository = Repository::new(objects);
    repository.prune(&repository.plan_pruning(retention).await?).await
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
    is_resumed: bool,
    replaces: bool,
) -> Result<Restored> {
    let repository = Repository::new(objects.clone());
    let manifest =
        repository.manifest(repository.list().await?.complete.pop_last().expect("a backup")).await?;
    let options = RestoreOptions { range, region_bytes: 1 << 20, is_resumed, replaces };
    repository.restore(target, &manifest, &options, &Progress::default()).await
}

/// Polls a future at most this often, and then drops it, as a kill would.
fn run_for<T>(poll_count: u64, future: impl Future<Output = T>) -> Option<T> {
    let mut future = Box::pin(future);
    (0..poll_count).find_map(|_| future.as_mut().now_or_never())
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
    assert_eq!(block_on(restore(&objects, &target, KeyRange::ALL, false, false))?.key_count, 20_000);
    assert!(target.pairs == cluster.pairs, "the last backup needs no earlier one");
    assert!(cluster.pins.borrow().is_empty() && target.pins.borrow().is_empty());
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
        cluster.pins.borrow_mut().retain(|_, _| poll_count % 2 == 0);
        let Created { manifest, uploaded_bytes, .. } = block_on(create(objects.clone(), &cluster))?;
        assert_eq!(
            uploaded_bytes + kept as u64,
            manifest.totals(&KeyRange::ALL).stored_bytes,
            "after {poll_count} polls"
        );
        assert!(verify(&objects).damage.is_empty());
    }
    Ok(())
}

#[test]
fn a_restore_resumes_after_a_kill_at_any_step_and_writes_no_pair_twice() -> Result<()> {
    let (objects, cluster) = (MemObjects::default(), filled());
    block_on(create(objects.clone(), &cluster))?;
    for poll_count in 1.. {
        let target = MemCluster::default();
        if run_for(poll_count, restore(&objects, &target, KeyRange::ALL, false, false)).is_some() {
            assert!(poll_count > 5);
            break;
        }
        let kept_count = target.pairs.borrow().len() as u64;
        assert_eq!(
            block_on(restore(&objects, &target, KeyRange::ALL, true, false))?.written_count,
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
    write(&target, 104..106, 8, 3);
    let differs = block_on(restore(&objects, &target, range.clone(), false, false));
    assert!(matches!(&differs, Err(Error::Differs { key: found, .. }) if *found == key(104)), "{differs:?}");
    block_on(restore(&objects, &target, range, true, true))?;
    assert!(target.pairs.borrow().keys().cloned().eq((95..100).chain([105]).map(key)));
    Ok(())
}

#[test]
fn values_keep_their_expiry() -> Result<()> {
    let (objects, cluster, target) = (MemObjects::default(), MemCluster::default(), MemCluster::default());
    let pair = |key: &'static str, ttl_seconds| Pair { key: key.into(), value: Bytes::new(), ttl_seconds };
    block_on(cluster.put(vec![pair("day", 86_400), pair("ever", 0), pair("week", 7 * 86_400)]))?;
    block_on(create(objects.clone(), &cluster))?;
    target.now.update(|now| now + 2 * DAY);
    block_on(restore(&objects, &target, KeyRange::ALL, false, false))?;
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
    assert!(filled.len() > 4 && verify(&objects).damage.is_empty());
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
                assert!(verify(&objects).damage.iter().map(|damage| &damage.object).eq([*name]), "{name}");
            }
        }
    }
    Ok(())
}

#[test]
fn a_backup_reuses_no_chunk_that_is_missing_or_cut() -> Result<()> {
    let (objects, cluster) = (MemObjects::default(), filled());
    block_on(create(objects.clone(), &cluster))?;
    objects.0.borrow_mut().pop_last();
    objects.0.borrow_mut().values_mut().next_back().expect("a chunk").truncate(9);
    let id = block_on(create(objects.clone(), &cluster))?.manifest.id;
    let damage = verify(&objects).damage;
    assert!(damage.len() == 2 && damage.iter().all(|damage| !damage.backups.contains(&id)), "{damage:?}");
    Ok(())
}

#[test]
fn pruning_keeps_by_count_or_age_and_always_the_newest() -> Result<()> {
    let (objects, cluster) = (MemObjects::default(), MemCluster::default());
    for _ in 0..5 {
        block_on(create(objects.clone(), &cluster))?;
        cluster.now.update(|now| now + DAY);
    }
    let (repository, hour) = (Repository::new(objects.clone()), DAY / 24);
    for (last_count, within, kept_count) in [
        (None, None, 5),
        (Some(2), None, 2),
        (Some(0), None, 1),
        (None, Some(hour), 1),
        (Some(2), Some(2 * DAY + hour), 3),
        (Some(4), Some(DAY), 4),
    ] {
        let pruning =
            block_on(repository.plan_pruning(Retention { last_count, within, drops_unfinished: false }))?;
        assert_eq!((&pruning.removed[..], &pruning.kept[..]), ids(&objects).split_at(5 - kept_count));
    }
    Ok(())
}

/// Objects whose listings may hide unfinished backups: the deliberate fault.
struct Hiding(MemObjects, bool);

impl Objects for Hiding {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.0.put(name, bytes).await
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>> {
        self.0.get(name).await
    }

    async fn list(&self, folder: &str) -> Result<BTreeMap<String, u64>> {
        let listed = self.0.list(folder).await?.into_iter();
        Ok(listed.filter(|(name, _)| !self.1 || !name.ends_with("started")).collect())
    }

    async fn delete(&self, name: &str) -> Result<()> {
        self.0.delete(name).await
    }
}

/// Lets a backup and two prunings take turns as a seed draws them. Returns whether every backup is complete and sound.
fn race(seed: u64, is_hiding: bool) -> Result<bool> {
    let (objects, cluster, mut random) = (MemObjects::default(), MemCluster::default(), Random::new(seed));
    for round in 0..2 {
        write(&cluster, 0..1, 8, round);
        block_on(create(objects.clone(), &cluster))?;
    }
    // The next backup uploads a chunk, or has that of the first backup again, or reuses that of the second.
    write(&cluster, 0..1, 8, random.below(3));
    // A pruning fails if the other one takes a manifest from under it.
    let pruning = || prune(Hiding(objects.clone(), is_hiding), KEEP_ONE).map(|_| true).boxed_local();
    let mut running = vec![
        create(objects.clone(), &cluster).map(|created| created.is_ok()).boxed_local(),
        pruning(),
        pruning(),
    ];
    let mut is_well = true;
    while !running.is_empty() {
        let at = random.place(running.len());
        for _ in 0..=random.below(12) {
            if let Poll::Ready(has_succeeded) =
                running[at].poll_unpin(&mut Context::from_waker(Waker::noop()))
            {
                is_well &= has_succeeded;
                drop(running.remove(at));
                break;
            }
        }
    }
    Ok(is_well && verify(&objects).damage.is_empty())
}

#[test]
fn pruning_never_harms_a_running_backup_and_a_naive_one_does() -> Result<()> {
    let harmed =
        |is_hiding| (0..1_000).map(|seed| Ok(u32::from(!race(seed, is_hiding)?))).sum::<Result<u32>>();
    assert_eq!(harmed(false)?, 0);
    assert!(harmed(true)? > 0);
    Ok(())
}
