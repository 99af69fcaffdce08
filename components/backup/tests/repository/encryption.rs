//! Encrypted repositories.

use std::sync::atomic::{AtomicU8, Ordering};

use backup::{Key, KeyFlaw};

use super::*;

pub(super) fn open(objects: &MemObjects, key: Option<u8>) -> Result<Repository<MemObjects>> {
    static NONCE: AtomicU8 = AtomicU8::new(0);
    let key = key.map(|byte| Key::new(&[byte; 32], || [NONCE.fetch_add(1, Ordering::Relaxed); 12]));
    block_on(Repository::open(objects.clone(), key))
}

#[test]
fn an_encrypted_backup_is_incremental_and_shows_no_key() -> Result<()> {
    let (cluster, progress) = (filled(), Progress::default());
    write(&cluster, 100..300, 64 << 10, 2);
    let [plain, objects, other] = [(); 3].map(|()| MemObjects::default());
    let back_up = |objects, key| {
        Ok::<_, Error>(block_on(open(objects, key)?.create(&cluster, &options(), &progress))?.uploaded_bytes)
    };
    back_up(&plain, None)?;
    back_up(&other, Some(2))?;
    let full = back_up(&objects, Some(1))?;
    let shows_key = |objects: &MemObjects| {
        objects.0.borrow().values().any(|bytes| bytes.windows(7).any(|it| it == b"key-000"))
    };
    assert!(shows_key(&plain) && !shows_key(&objects));
    for name in objects.0.borrow().keys().filter(|name| name.starts_with("chunks")) {
        assert!(!plain.0.borrow().contains_key(name) && !other.0.borrow().contains_key(name));
    }
    write(&cluster, 50..51, 64 << 10, 3);
    assert!((1..full / 2).contains(&back_up(&objects, Some(1))?));
    let (repository, target) = (open(&objects, Some(1))?, MemCluster::default());
    assert_eq!(
        block_on(repository.prune(&block_on(repository.plan_pruning(KEEP_ONE, &progress))?))?.chunk_count,
        1
    );
    block_on(restore_with(&repository, &target, RestoreOptions::default()))?;
    assert!(target.pairs == cluster.pairs);
    Ok(())
}

#[test]
fn a_key_that_does_not_fit_is_named_from_the_first_object_on_and_despite_corruption() -> Result<()> {
    let cluster = MemCluster::default();
    for (own, given, flaw) in [
        (Some(1), None, KeyFlaw::Missing),
        (Some(1), Some(2), KeyFlaw::Wrong),
        (None, Some(1), KeyFlaw::Needless),
    ] {
        let (objects, options, progress) = (MemObjects::default(), options(), Progress::default());
        let is_named = || {
            matches!(open(&objects, given), Err(Error::Key(found)) if found == flaw)
                && open(&objects, own).is_ok()
        };
        let repository = open(&objects, own)?;
        let mut create = Box::pin(repository.create(&cluster, &options, &progress));
        while create.as_mut().now_or_never().is_none() {
            // The owner's mark is the same under every key, so it decides none.
            assert!(objects.0.borrow().keys().all(|name| name.starts_with("owners/")) || is_named());
        }
        flip(&objects, "manifest");
        assert!(is_named());
    }
    Ok(())
}

#[test]
fn only_the_newest_key_opens_a_repository_and_its_backups_stay_incremental() -> Result<()> {
    let (objects, cluster, progress) = (MemObjects::default(), filled(), Progress::default());
    block_on(open(&objects, Some(1))?.create(&cluster, &options(), &progress))?;
    for byte in [2, 3] {
        let (before, new) = (objects.0.borrow().clone(), || Key::new(&[byte; 32], || [255; 12]));
        objects.0.borrow_mut().insert(format!("keys/{}", byte - 1), "torn".into());
        let stale = open(&objects, Some(byte - 1))?;
        // A kill leaves one of the two keys in force.
        for poll_count in 0.. {
            objects.0.replace(before.clone());
            let ended = run_for(poll_count, open(&objects, Some(byte - 1))?.rekey(new())).transpose()?;
            assert!(open(&objects, Some(byte - 1)).is_ok() != open(&objects, Some(byte)).is_ok());
            if ended.is_some() {
                break;
            }
        }
        assert!(before.iter().all(|(name, bytes)| objects.0.borrow()[name] == *bytes));
        assert!(matches!(open(&objects, Some(byte - 1)), Err(Error::Key(KeyFlaw::Wrong))));
        assert!(matches!(open(&objects, None), Err(Error::Key(KeyFlaw::Missing))));
        assert!(block_on(stale.create(&cluster, &options(), &progress)).is_err());
        let repository = open(&objects, Some(byte))?;
        assert!(repository.check_new_key(&Key::new(&[1; 32], || [0; 12])).is_err());
        assert_eq!(block_on(repository.create(&cluster, &options(), &progress))?.uploaded_bytes, 0);
        write(&cluster, 50..51, 64 << 10, byte.into());
        block_on(repository.create(&cluster, &options(), &progress))?;
        block_on(repository.prune(&block_on(repository.plan_pruning(KEEP_ONE, &progress))?))?;
    }
    objects.0.borrow_mut().get_mut("keys/2").expect("it is the list").truncate(9);
    let target = MemCluster::default();
    block_on(restore_with(&open(&objects, Some(3))?, &target, RestoreOptions::default()))?;
    assert!(target.pairs == cluster.pairs);
    block_on(open(&objects, Some(3))?.create(&cluster, &options(), &progress))?;
    objects.0.borrow_mut().remove("keys/2.copy");
    open(&objects, Some(3)).map(drop)
}
