//! The continuous backup: every time in a window is restored, whatever was interrupted, pruned or corrupt.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

use backup::{
    FollowEvent, Source, Window,
    mem::{Pairs, yield_once},
};
use types::{
    feed::{Change, Edit, Position},
    txn::Timestamp,
};

use super::*;

/// A cluster in which each question for changes makes a new one.
#[derive(Default)]
struct Followed {
    cluster: MemCluster,
    objects: MemObjects,
    changes: RefCell<Vec<Change>>,
    /// The pairs after each change.
    states: RefCell<BTreeMap<WallTime, Pairs>>,
    floor: Cell<Position>,
}

impl Source for Followed {
    fn feed_id(&self) -> u64 {
        1
    }

    async fn next(&self, after: Option<Position>) -> Result<Option<(Vec<Change>, Position)>> {
        yield_once().await;
        let end = self.change();
        let after = after.unwrap_or(end);
        let changes = self.changes.borrow().iter().filter(|it| it.ts > after.ts).cloned().collect();
        Ok((after >= self.floor.get()).then_some((changes, end)))
    }

    fn options(&self) -> CreateOptions {
        CreateOptions { now: self.cluster.wall(), guarantee: Guarantee::PerRegion, ..options() }
    }

    fn on_event(&self, _: FollowEvent) {}
}

impl Followed {
    fn change(&self) -> Position {
        self.cluster.now.update(|now| now + Duration::from_millis(1));
        let (wall, none) = (self.cluster.wall(), OpenRestore::default());
        let mut random = Random::new(wall.0);
        let (number, value) = (random.draw() % 110, Bytes::from(wall.0.to_string()));
        let (edit, gone) = match random.draw() % 8 {
            0 => (Edit::Delete { key: key(number) }, 1),
            1 => (Edit::DeleteRange(KeyRange::new(key(number), key(number + 5))), 5),
            _ => (Edit::Put { key: key(number), value: value.clone(), expires: None }, 0),
        };
        let mut write = Box::pin(async {
            match gone {
                0 => self.cluster.put(&none, vec![Pair { key: key(number), value, ttl_seconds: 0 }]).await,
                _ => self.cluster.delete(&none, KeyRange::new(key(number), key(number + gone))).await,
            }
        });
        while (&mut write).now_or_never().is_none() {}
        self.changes.borrow_mut().push(Change { ts: Timestamp::at(wall), is_txn: false, edit });
        self.states.borrow_mut().insert(wall, self.cluster.pairs.borrow().clone());
        Position::end_of(Timestamp::at(wall))
    }

    fn repository(&self) -> Repository<MemObjects> {
        Repository::new(self.objects.clone())
    }

    /// Runs commands side by side, and kills them when the windows have grown this often.
    fn follow(&self, command_count: usize, growth_count: usize) {
        let (repository, progress) = (self.repository(), Progress::default());
        let mut commands = Vec::from_iter(
            (0..command_count).map(|_| Box::pin(repository.follow(&self.cluster, self, &progress))),
        );
        for _ in 0..growth_count {
            let before = self.windows();
            let has_grown = |step: usize| {
                assert!((&mut commands[step % 7 % command_count]).now_or_never().is_none());
                self.windows() != before
            };
            assert!((0..10_000).any(has_grown));
        }
    }

    fn windows(&self) -> Vec<Window> {
        let repository = self.repository();
        let (entries, segments) = (block_on(repository.catalog(None)), block_on(repository.segments()));
        Window::joined(Window::all(&entries.expect("it is read"), &segments.expect("it is read")))
    }

    async fn restore(&self, target: &MemCluster, options: RestoreOptions) -> Result<()> {
        let (repository, progress) = (self.repository(), Progress::default());
        let mut restore =
            repository.restore(target, RestoreOptions { region_bytes: u64::MAX, ..options }).await?;
        restore.claim().await??;
        restore.roll(&progress).await?;
        restore.run(&restore.facts(false, &progress).await?, &progress).await?;
        let mut expected = self
            .states
            .borrow()
            .range(..restore.options.at.expect("it has a time").time())
            .last()
            .expect("it has changed")
            .1
            .clone();
        expected.retain(|key, _| restore.options.range.contains_key(key));
        assert!(*target.pairs.borrow() == expected, "{:?}", restore.options);
        Ok(())
    }

    fn restore_at(&self, at: WallTime) -> Result<()> {
        block_on(self.restore(
            &MemCluster::default(),
            RestoreOptions { at: Some(Timestamp::at(at)), ..RestoreOptions::default() },
        ))
    }

    fn names(&self, folder: &str) -> Vec<String> {
        block_on(self.objects.list(folder)).expect("it is listed").into_keys().collect()
    }

    fn verify(&self) -> backup::CheckedChanges {
        let repository = self.repository();
        block_on(async {
            repository.verify_changes(&repository.catalog(None).await?, &Progress::default()).await
        })
        .expect("it is read")
    }
}

#[test]
fn every_time_is_restored_after_kills_and_beside_a_second_command() {
    let followed = Followed::default();
    [1, 2, 1].into_iter().for_each(|command_count| followed.follow(command_count, 4));
    let [Window { from, to, .. }] = followed.windows()[..] else { panic!("there is a gap") };
    let times = Vec::from_iter(followed.states.borrow().range(from..=to).map(|(time, _)| *time));
    assert!(times.len() > 10);
    times
        .iter()
        .step_by(times.len() / 40 + 1)
        .chain([&from, &to])
        .for_each(|at| followed.restore_at(*at).unwrap());
    assert!(
        [from.0 - 1, to.0 + 1]
            .iter()
            .all(|at| matches!(followed.restore_at(WallTime(*at)), Err(Error::NotCovered(_))))
    );
    assert!(followed.names("rolled").is_empty());
}

#[test]
fn changes_beyond_the_memory_are_folded_in_slices_over_several_chunks() {
    let followed = Followed { cluster: filled(), ..Followed::default() };
    followed.follow(1, 4);
    for (range, fold_bytes_max) in
        [(KeyRange::ALL, None), (KeyRange::ALL, Some(1_000)), (KeyRange::new(key(30), key(70)), Some(1))]
    {
        let options = RestoreOptions {
            at: Some(Timestamp::at(followed.windows()[0].to)),
            range,
            fold_bytes_max,
            ..RestoreOptions::default()
        };
        block_on(followed.restore(&MemCluster::default(), options)).unwrap();
    }
}

#[test]
fn a_gap_gets_a_new_backup_and_pruning_keeps_the_changes_of_the_backups_that_stay() {
    let followed = Followed::default();
    followed.follow(1, 3);
    followed.floor.set(followed.change());
    followed.follow(1, 3);
    let [old, new] = followed.windows()[..] else { panic!("there is no gap") };
    assert_eq!(followed.verify().gaps, [(old.to, new.from)]);

    let briefly = Retention { within: Some(Duration::from_millis(1)), ..Retention::default() };
    block_on(prune(followed.objects.clone(), briefly)).unwrap();
    assert_eq!(followed.windows(), [old, new], "the times before a backup need the older one");

    // An interrupted restore keeps its backup, its changes and its time.
    let target = MemCluster::default();
    let mut restore =
        Box::pin(followed.restore(
            &target,
            RestoreOptions { at: Some(Timestamp::at(old.to)), ..RestoreOptions::default() },
        ));
    while target.restores.borrow().open.is_none() {
        assert!((&mut restore).now_or_never().is_none());
        block_on(prune(followed.objects.clone(), Retention::default())).unwrap();
    }
    drop(restore);
    block_on(prune(followed.objects.clone(), KEEP_ONE)).unwrap();
    let other =
        block_on(followed.restore(
            &target,
            RestoreOptions { at: Some(Timestamp::at(old.from)), ..RestoreOptions::default() },
        ));
    assert!(matches!(other, Err(Error::RestoreOpen(_))));
    block_on(followed.restore(&target, RestoreOptions::default())).unwrap();

    assert!(block_on(prune(followed.objects.clone(), KEEP_ONE)).unwrap().segment_count >= 3);
    assert_eq!(
        (followed.windows(), followed.verify().gaps, followed.names("rolled")),
        (vec![new], vec![], vec![])
    );
    [new.from, new.to].into_iter().for_each(|at| followed.restore_at(at).unwrap());
}

#[test]
fn a_segment_that_is_swapped_or_missing_ends_the_window_and_a_torn_last_one_is_written_again() {
    let followed = Followed::default();
    followed.follow(1, 6);
    let mut names = followed.names("changes");
    names.sort_by_key(|name| Position::parse(name.rsplit('-').next().unwrap()));
    let ([.., other, victim, _, last], end) = (&names[..], followed.windows()[0].to) else {
        panic!("too few")
    };
    followed.objects.0.borrow_mut().get_mut(last).unwrap().truncate(9);
    followed.follow(1, 3);
    followed.restore_at(end).unwrap();

    let swapped = followed.objects.0.borrow()[other].clone();
    followed.objects.0.borrow_mut().insert(victim.clone(), swapped);
    let checked = followed.verify();
    assert_eq!((&checked.damage[0].object, checked.gaps.len()), (victim, 1));
    followed.restore_at(checked.windows[0].to).unwrap();
    assert!(matches!(followed.restore_at(end), Err(Error::Damaged { .. })));
    followed.objects.0.borrow_mut().remove(victim);
    assert_eq!(followed.verify().gaps, checked.gaps);
    assert!(matches!(followed.restore_at(end), Err(Error::NotCovered(_))));
}

#[test]
fn a_running_command_takes_a_backup_when_a_segment_is_lost() {
    let followed = Followed::default();
    followed.follow(1, 3);
    let (repository, progress) = (followed.repository(), Progress::default());
    let mut command = Box::pin(repository.follow(&followed.cluster, &followed, &progress));
    let names = followed.names("changes");
    (0..200).for_each(|_| assert!((&mut command).now_or_never().is_none()));
    followed.objects.0.borrow_mut().retain(|name, _| !names.contains(name));
    assert_eq!(followed.windows(), []);
    assert!((0..1_000).any(|_| (&mut command).now_or_never().is_none() && !followed.windows().is_empty()));
    followed.restore_at(followed.windows()[0].to).unwrap();
}

#[test]
fn changes_without_a_backup_keep_another_cluster_out() {
    let followed = Followed::default();
    followed.follow(1, 1);
    followed.objects.0.borrow_mut().retain(|name, _| name.starts_with("changes"));
    let mut other = options();
    other.origin.cluster_id.push('7');
    assert!(matches!(block_on(followed.repository().plan_backup(&other)), Err(Error::OtherCluster(_))));
}
