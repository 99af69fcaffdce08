//! The continuous backup: every time in a window is restored, whatever was interrupted, pruned or corrupt.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    io::Cursor,
};

use backup::{
    FollowEvent, Source, State, Times, Window,
    mem::{Pairs, yield_once},
};
use types::{
    feed::{Change, Edit, Position},
    txn::Timestamp,
};

use super::*;

/// A cluster in which each question for changes makes a new one.
#[derive(Default)]
pub(super) struct Followed {
    cluster: MemCluster,
    pub(super) objects: MemObjects,
    changes: RefCell<Vec<Change>>,
    /// The pairs after each change.
    pub(super) states: RefCell<BTreeMap<WallTime, Pairs>>,
    pub(super) floor: Cell<Position>,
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
    pub(super) fn change(&self) -> Position {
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

    pub(super) fn repository(&self) -> Repository<MemObjects> {
        Repository::new(self.objects.clone())
    }

    /// Runs commands side by side, and kills them when the windows have grown this often.
    pub(super) fn follow(&self, command_count: usize, growth_count: usize) {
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

    pub(super) fn windows(&self) -> Vec<Window> {
        let repository = self.repository();
        let timeline = async { repository.timeline(&repository.catalog(None).await?, Times::All).await };
        block_on(timeline).expect("it is read").offered()
    }

    async fn restore(&self, target: &MemCluster, options: RestoreOptions) -> Result<()> {
        let (repository, progress) = (self.repository(), Progress::default());
        let mut restore =
            repository.restore(target, RestoreOptions { region_bytes: u64::MAX, ..options }).await?;
        restore.claim().await??;
        restore.roll(Cursor::new(Vec::new()), &progress).await?;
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

    pub(super) fn names(&self, folder: &str) -> Vec<String> {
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

    followed.objects.0.borrow_mut().insert("rolled/7/left".to_owned(), Bytes::new());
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
    assert_eq!((&checked.corruption[0].object, checked.gaps.len()), (victim, 1));
    followed.restore_at(checked.windows[0].to).unwrap();
    assert!(matches!(followed.restore_at(end), Err(Error::Corrupt { .. })));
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

/// A repository that notes its listings, and keeps back the objects whose names have some part.
#[derive(Default)]
struct Observed {
    objects: MemObjects,
    listed: RefCell<Vec<String>>,
    archived: String,
    fails_to_list_chunks: bool,
    is_read_only: bool,
}

impl Objects for &Observed {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        if self.is_read_only {
            return Err(Error::port("it is read-only"));
        }
        self.objects.put(name, bytes).await
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>> {
        if !self.archived.is_empty() && name.contains(&self.archived) {
            return Err(Error::Refused("it is archived".into()));
        }
        self.objects.get(name).await
    }

    async fn list(&self, folder: &str) -> Result<BTreeMap<String, u64>> {
        self.listed.borrow_mut().push(folder.to_owned());
        if self.fails_to_list_chunks && folder == "chunks" {
            return Err(Error::port("the listing fails"));
        }
        self.objects.list(folder).await
    }

    async fn folders(&self, folder: &str) -> Result<BTreeSet<String>> {
        self.listed.borrow_mut().push(format!("the folders of {folder}"));
        self.objects.folders(folder).await
    }

    async fn delete(&self, name: &str) -> Result<()> {
        self.objects.delete(name).await
    }
}

impl Observed {
    fn of(followed: &Followed) -> Observed {
        Observed { objects: followed.objects.clone(), ..Observed::default() }
    }

    /// Starts a command, and kills it when it has written this number of segments.
    fn follow(&self, followed: &Followed, segment_count: usize) {
        let end = followed.names("changes").len() + segment_count;
        let mut command = Box::pin(async {
            Repository::open(self, None)
                .await?
                .follow(&followed.cluster, followed, &Progress::default())
                .await
        });
        assert!((0..10_000).any(|_| {
            assert!((&mut command).now_or_never().is_none());
            followed.names("changes").len() >= end
        }));
    }

    /// Returns the number of listings of segments since the last call. None has had more than an hour, and none was repeated.
    fn take_hour_count(&self) -> usize {
        let mut hours = self.listed.take();
        hours.retain(|folder| folder.starts_with("changes"));
        assert!(hours.iter().all(|folder| folder.split('/').count() == 3), "{hours:?}");
        assert_eq!(BTreeSet::from_iter(&hours).len(), hours.len(), "{hours:?}");
        hours.len()
    }
}

#[test]
fn commands_list_only_the_hours_that_they_need() {
    let (followed, mut ends) = (Followed::default(), Vec::new());
    for hour in 0..30 {
        followed.cluster.now.update(|now| now + Duration::from_hours(1));
        if hour == 28 {
            block_on(create(followed.objects.clone(), &followed.cluster)).unwrap();
        }
        followed.follow(1, 1);
        ends.push(followed.windows()[0].to);
    }
    let observed = Observed::of(&followed);
    let repository = Repository::new(&observed);
    observed.follow(&followed, 1);
    assert!(observed.listed.borrow().len() <= 10, "{:?}", observed.listed);
    observed.take_hour_count();

    let entries = block_on(repository.catalog(None)).unwrap();
    let latest = block_on(repository.timeline(&entries, Times::Latest)).unwrap().latest();
    assert_eq!(latest, Some(followed.windows()[0].to));
    assert!(observed.take_hour_count() <= 4);
    for at in [ends[1], WallTime(ends[1].0 + 3_599_000), ends[29]] {
        let options = RestoreOptions { at: Some(Timestamp::at(at)), ..RestoreOptions::default() };
        block_on(repository.restore(&MemCluster::default(), options)).unwrap();
        assert!(observed.take_hour_count() <= 4);
        followed.restore_at(at).unwrap();
    }
    block_on(repository.create(&followed.cluster, &options(), &Progress::default())).unwrap();
    assert_eq!(observed.take_hour_count(), 1);
}

#[test]
fn an_unreadable_backup_keeps_its_chunks_and_stops_only_its_own_restore() {
    let (followed, progress) = (Followed { cluster: filled(), ..Followed::default() }, Progress::default());
    followed.follow(1, 2);
    let full = CreateOptions { is_full: true, ..options() };
    block_on(followed.repository().create(&followed.cluster, &full, &progress)).unwrap();
    let ([old, new], chunks) =
        (<[_; 2]>::try_from(ids(&followed.objects)).unwrap(), followed.names("chunks"));
    let observed = Observed { archived: format!("/{old}/"), ..Observed::of(&followed) };
    let repository = Repository::new(&observed);
    observed.follow(&followed, 5);

    let entries = block_on(repository.catalog(None)).unwrap();
    assert_eq!(Vec::from_iter(entries.iter().map(|it| it.state)), [State::Unreadable, State::Complete]);
    let latest = block_on(repository.timeline(&entries, Times::Latest)).unwrap().latest().map(Timestamp::at);
    let restore = |options| block_on(repository.restore(&followed.cluster, options)).map(|it| it.manifest.id);
    assert_eq!(restore(RestoreOptions { at: latest, ..RestoreOptions::default() }).unwrap(), new);
    assert!(matches!(
        restore(RestoreOptions { id: Some(old), ..RestoreOptions::default() }),
        Err(Error::Refused(_))
    ));
    let verified = block_on(repository.verify_readable(&[old, new], &KeyRange::ALL, &progress)).unwrap();
    assert_eq!((verified.unreadable, verified.corruption.len()), ([old].into(), 0));

    block_on(prune(&observed, Retention::default())).unwrap();
    assert_eq!(followed.names("chunks"), chunks);
    block_on(prune(&observed, Retention { removed: Some(old), ..Retention::default() })).unwrap();
    assert_eq!(ids(&followed.objects), [new]);
}

#[test]
fn a_look_for_the_backup_that_fails_does_not_end_the_saving() {
    let followed = Followed::default();
    followed.follow(1, 1);
    Observed { fails_to_list_chunks: true, ..Observed::of(&followed) }.follow(&followed, 10);
}

#[test]
fn a_restore_without_write_access_is_right_or_names_the_pruning() {
    let (followed, progress) = (Followed { cluster: filled(), ..Followed::default() }, Progress::default());
    followed.follow(1, 2);
    let at = followed.windows()[0].to;
    let expected = followed.states.borrow().range(..at).last().unwrap().1.clone();
    followed.follow(1, 2);
    let full = CreateOptions { is_full: true, ..options() };
    block_on(followed.repository().create(&followed.cluster, &full, &progress)).unwrap();
    let mut pruned_count = 0;
    for poll_count in (0..).step_by(3) {
        let objects = MemObjects::default();
        objects.0.replace(followed.objects.0.borrow().clone());
        let observed = Observed { objects: objects.clone(), is_read_only: true, ..Observed::default() };
        let (repository, target) = (Repository::new(&observed), MemCluster::default());
        let options = RestoreOptions { at: Some(Timestamp::at(at)), ..RestoreOptions::default() };
        let mut restore = block_on(repository.restore(&target, options)).unwrap();
        assert!(block_on(restore.claim()).unwrap().is_err());
        let mut run = Box::pin(async {
            restore.roll(Cursor::new(Vec::new()), &progress).await?;
            restore.run(&restore.facts(false, &progress).await?, &progress).await
        });
        let early = run_for(poll_count, &mut run);
        let is_last = early.is_some();
        block_on(prune(objects, KEEP_ONE)).unwrap();
        match early.unwrap_or_else(|| block_on(run)) {
            Err(Error::Pruned(_)) if !is_last => pruned_count += 1,
            restored => assert!(restored.is_ok() && *target.pairs.borrow() == expected, "{restored:?}"),
        }
        if is_last {
            break;
        }
    }
    assert!(pruned_count > 0);
}
