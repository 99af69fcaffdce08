//! Corrupt chunks that several backups share.

use backup::{
    Repaired,
    State::{self, Complete, Corrupt},
};

use super::*;

/// Returns two backups that share their only chunk, which is corrupt.
fn corrupt(key: Option<u8>) -> Result<(Repository<MemObjects>, MemObjects, MemCluster)> {
    let (objects, cluster) = (MemObjects::default(), MemCluster::default());
    let repository = encryption::open(&objects, key)?;
    write(&cluster, 0..2, 8, 1);
    for _ in 0..2 {
        block_on(repository.create(&cluster, &options(), &Progress::default()))?;
    }
    flip(&objects, "chunks");
    Ok((repository, objects, cluster))
}

async fn repair(repository: &Repository<MemObjects>) -> Result<Repaired> {
    let ids = Vec::from_iter(repository.list().await?.complete);
    repository.repair(&repository.verify(&ids, &KeyRange::ALL, &Progress::default()).await?).await
}

fn states(repository: &Repository<MemObjects>) -> Result<Vec<State>> {
    Ok(block_on(repository.catalog(None))?.iter().map(|entry| entry.state).collect())
}

#[test]
fn a_marked_chunk_is_not_reused_and_its_duplicate_repairs_it_after_a_kill_at_any_step() -> Result<()> {
    for key in [None, Some(1)] {
        for poll_count in 1.. {
            let (repository, objects, cluster) = corrupt(key)?;
            assert_eq!(block_on(repair(&repository))?.corrupt.len(), 2);
            block_on(repository.create(&cluster, &options(), &Progress::default()))?;
            assert_eq!(states(&repository)?, [Corrupt, Corrupt, Complete]);
            let first = run_for(poll_count, repair(&repository));
            assert!(block_on(repair(&repository))?.corrupt.is_empty());
            assert_eq!(states(&repository)?, [Complete; 3]);
            let (target, id) = (MemCluster::default(), Some(ids(&objects)[0]));
            block_on(restore_with(&repository, &target, RestoreOptions { id, ..RestoreOptions::default() }))?;
            assert!(target.pairs == cluster.pairs);
            if let Some(first) = first {
                assert_eq!(first?.chunk_count, 1);
                break;
            }
        }
    }
    Ok(())
}

#[test]
fn a_chunk_without_a_duplicate_stays_marked_until_it_is_pruned() -> Result<()> {
    let (repository, objects, cluster) = corrupt(None)?;
    write(&cluster, 0..2, 8, 2);
    block_on(create(objects.clone(), &cluster))?;
    assert_eq!(block_on(repair(&repository))?.chunk_count, 0);
    block_on(prune(objects.clone(), Retention::default()))?;
    assert_eq!(states(&repository)?, [Corrupt, Corrupt, Complete]);
    block_on(prune(objects.clone(), KEEP_ONE))?;
    assert_eq!(block_on(objects.list("chunks"))?.len(), 1);
    Ok(())
}

#[test]
fn a_pruning_marks_the_corrupt_chunks_that_its_plan_has_read() -> Result<()> {
    let (objects, cluster) = (MemObjects::default(), MemCluster::default());
    for round in 0..2 {
        write(&cluster, 0..2, 8, round);
        block_on(create(objects.clone(), &cluster))?;
    }
    flip(&objects, "chunks");
    block_on(prune(objects.clone(), KEEP_ONE))?;
    assert_eq!(states(&Repository::new(objects))?, [Complete, Corrupt]);
    Ok(())
}
