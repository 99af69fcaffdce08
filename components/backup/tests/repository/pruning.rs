//! The backups that a pruning keeps.

use std::pin::pin;

use backup::State;
use futures::future::{join, maybe_done};

use super::*;

/// Returns three backups, each with a chunk of its own.
fn three() -> Result<(MemObjects, MemCluster, Vec<BackupId>)> {
    let (objects, cluster) = (MemObjects::default(), MemCluster::default());
    for round in 0..3 {
        write(&cluster, 0..2, 8, round);
        block_on(create(objects.clone(), &cluster))?;
    }
    Ok((objects.clone(), cluster, ids(&objects)))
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
        let pruning = block_on(
            repository.plan_pruning(Retention { last_count, within, ..KEEP_ONE }, &Progress::default()),
        )?;
        assert_eq!((&pruning.removed[..], &pruning.kept[..]), ids(&objects).split_at(5 - kept_count));
    }
    Ok(())
}

#[test]
fn the_newest_sound_backup_stays_under_every_rule() -> Result<()> {
    for part in ["chunks", "manifest"] {
        for retention in [KEEP_ONE, Retention { within: Some(Duration::ZERO), ..Retention::default() }] {
            let (objects, _, all) = three()?;
            flip(&objects, part);
            let pruned = block_on(prune(objects.clone(), retention))?;
            assert_eq!((&ids(&objects)[..], pruned.unreadable.is_some()), (&all[1..], part == "manifest"));
            let remove = |id| {
                block_on(prune(objects.clone(), Retention { removed: Some(id), ..Retention::default() }))
            };
            assert!(matches!(remove(all[1]), Err(Error::Needed { .. })));
            assert_eq!(pruned.chunk_count + remove(all[2])?.chunk_count, 2);
            assert!(ids(&objects) == [all[1]] && verify(&objects).corruption.is_empty());
        }
    }
    Ok(())
}

#[test]
fn without_a_sound_backup_nothing_is_removed() -> Result<()> {
    let (objects, _, all) = three()?;
    take_last_chunk(&objects);
    all[..2].iter().for_each(|id| flip(&objects, &format!("chunks/{id}")));
    let before = objects.0.borrow().clone();
    assert!(matches!(block_on(prune(objects.clone(), KEEP_ONE)), Err(Error::NoSoundBackup)));
    assert!(*objects.0.borrow() == before);
    assert_eq!(
        block_on(Repository::new(objects).catalog(Some(all[2])))?[0].state,
        State::Corrupt,
        "a chunk is missing"
    );
    Ok(())
}

#[test]
fn another_cluster_is_kept_out_and_never_pushes_a_backup_out() -> Result<()> {
    let (objects, cluster, all) = three()?;
    let other = CreateOptions { origin: Origin::default(), ..options() };
    let intrude =
        || block_on(Repository::new(objects.clone()).create(&cluster, &other, &Progress::default()));
    let flip_manifest = |id: &BackupId| flip(&objects, &format!("{id}/manifest"));
    all[1..].iter().for_each(flip_manifest);
    assert!(matches!(intrude(), Err(Error::OtherCluster(_))));
    flip_manifest(&all[0]);
    assert!(matches!(intrude(), Err(Error::OtherCluster(_))));
    // Backups of format 3 have no owner.
    objects.0.borrow_mut().retain(|name, _| !name.starts_with("owners/"));
    intrude()?;
    all.iter().for_each(flip_manifest);
    block_on(prune(objects.clone(), KEEP_ONE))?;
    assert_eq!(ids(&objects)[..3], all);
    Ok(())
}

#[test]
fn of_two_clusters_that_begin_together_at_most_one_gets_the_repository() -> Result<()> {
    let (cluster, progress) = (MemCluster::default(), Progress::default());
    let other =
        CreateOptions { origin: Origin { cluster_id: "1".to_owned(), ..Origin::default() }, ..options() };
    for head_start in 0..20 {
        let objects = MemObjects::default();
        let repository = Repository::new(objects.clone());
        let mut first = pin!(maybe_done(create(objects.clone(), &cluster)));
        for _ in 0..head_start {
            first.as_mut().now_or_never();
        }
        let ((), second) = block_on(join(first.as_mut(), repository.create(&cluster, &other, &progress)));
        let ends = [first.take_output().expect("it has ended"), second];
        assert!(ends.iter().any(|it| matches!(it, Err(Error::OtherCluster(_)))), "{head_start}: {ends:?}");

        // A pruning that leaves nothing frees the repository.
        objects.0.borrow_mut().retain(|name, _| !name.ends_with("/manifest"));
        block_on(prune(objects, Retention { drops_unfinished: true, ..KEEP_ONE }))?;
        block_on(repository.create(&cluster, &other, &progress))?;
    }
    Ok(())
}

#[test]
fn another_cluster_does_not_finish_an_interrupted_first_backup() -> Result<()> {
    let (objects, cluster, _) = three()?;
    objects.0.borrow_mut().retain(|name, _| !name.ends_with("/manifest"));
    let create =
        |options| block_on(Repository::new(objects.clone()).create(&cluster, &options, &Progress::default()));
    assert!(matches!(
        create(CreateOptions { origin: Origin::default(), ..options() }),
        Err(Error::OtherCluster(_))
    ));
    assert!(create(options())?.is_resumed);
    Ok(())
}

#[test]
fn an_interrupted_restore_keeps_its_backup_until_it_is_abandoned_or_forgotten() -> Result<()> {
    for forgets_restores in [false, true] {
        let (objects, cluster, all) = three()?;
        interrupt_restore(
            &objects,
            &cluster,
            RestoreOptions { id: Some(all[0]), replaces: true, ..RestoreOptions::default() },
        );
        block_on(prune(objects.clone(), KEEP_ONE))?;
        assert_eq!(ids(&objects), [all[0], all[2]]);
        if !forgets_restores {
            let seen = cluster.restores.borrow().clone();
            block_on(backup::abandon(&cluster, &seen))?;
            block_on(create(objects.clone(), &cluster))?;
        }
        block_on(prune(objects.clone(), Retention { forgets_restores, ..KEEP_ONE }))?;
        assert!(objects.0.borrow().keys().all(|name| !name.contains(&all[0].to_string())));
    }
    Ok(())
}
