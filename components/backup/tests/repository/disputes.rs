//! Backups of a region whose replicas differ.

use backup::{Reader, State};
use types::{Epoch, Region, RegionId, RegionRoute, RegionSize, Soundness};

use super::*;

fn open_dispute(cluster: &MemCluster) {
    cluster.flawed_regions.replace(vec![RegionRoute {
        region: Region { id: RegionId::FIRST, range: KeyRange::ALL, epoch: Epoch::FIRST, peers: Vec::new() },
        leader: None,
        stand_in: None,
        down_peers: Vec::new(),
        pending_peers: Vec::new(),
        size: RegionSize::default(),
        soundness: Soundness { is_disputed: true, ..Soundness::default() },
        pins: Vec::new(),
    }]);
}

fn states(objects: &MemObjects) -> Result<Vec<State>> {
    Ok(block_on(Repository::new(objects.clone()).catalog(None))?.iter().map(|entry| entry.state).collect())
}

#[test]
fn a_disputed_backup_replaces_no_other_and_passes_no_wrong_value_on() -> Result<()> {
    let (objects, cluster) = (MemObjects::default(), filled());
    block_on(create(objects.clone(), &cluster))?;
    let correct = cluster.pairs.borrow().clone();
    cluster.pairs.borrow_mut().get_mut(&key(7)).expect("it is written").value = "wrong".into();
    open_dispute(&cluster);
    block_on(create(objects.clone(), &cluster))?;
    block_on(prune(objects.clone(), KEEP_ONE))?;
    assert_eq!(states(&objects)?, [State::Complete, State::Disputed]);

    cluster.pairs.replace(correct.clone());
    cluster.flawed_regions.take();
    block_on(create(objects.clone(), &cluster))?;
    block_on(prune(objects.clone(), KEEP_ONE))?;
    assert_eq!(states(&objects)?, [State::Complete]);
    let target = MemCluster::default();
    block_on(restore(&objects, &target, KeyRange::ALL, false))?;
    assert!(*target.pairs.borrow() == correct);
    Ok(())
}

#[test]
fn a_dispute_that_begins_or_ends_after_the_cut_is_named() -> Result<()> {
    for begins in [true, false] {
        let (objects, cluster) = (MemObjects::default(), filled());
        if !begins {
            open_dispute(&cluster);
        }
        let mut backup = Box::pin(create(objects.clone(), &cluster));
        while cluster.snapshots.borrow().is_empty() {
            assert!(backup.as_mut().now_or_never().is_none());
        }
        let reader = Reader::new(&cluster, KeyRange::ALL);
        block_on(reader.read(&KeyRange::ALL))?;
        cluster.flawed_regions.take();
        if begins {
            open_dispute(&cluster);
        }
        assert_eq!(block_on(backup)?.manifest.disputed_regions(&KeyRange::ALL), [2]);
        assert_eq!(block_on(reader.disputed_regions())?, [2]);
        let pruned = block_on(prune(objects, Retention { drops_unfinished: true, ..KEEP_ONE }));
        assert!(matches!(pruned, Err(Error::NoSoundBackup)), "{pruned:?}");
    }
    Ok(())
}

#[test]
fn a_backup_without_placement_replaces_no_other() -> Result<()> {
    let (objects, cluster) = (MemObjects::default(), filled());
    block_on(create(objects.clone(), &cluster))?;
    cluster.lacks_placement.set(true);
    block_on(create(objects.clone(), &cluster))?;
    block_on(prune(objects.clone(), KEEP_ONE))?;
    assert_eq!(states(&objects)?, [State::Complete, State::Unchecked]);
    Ok(())
}
