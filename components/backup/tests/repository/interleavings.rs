//! Commands beside each other. Each request is one poll, so a command can be paused or killed before any of them.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

use backup::{Stores, mem::Pairs};
use futures::future::LocalBoxFuture;

use super::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Verb {
    Create,
    /// Of the oldest backup, over the cluster's keys.
    Restore,
    Abandon,
    Prune,
    PruneUnfinished,
    Verify,
}

/// The trouble that the commands find, beside two backups.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Start {
    Sound,
    NewestCorrupt,
    OpenRestore,
    UnfinishedBackup,
}

/// A safeguard that is taken out, which the checks must notice.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    None,
    /// Pruning does not see the objects with this in their names.
    Hidden(&'static str),
    NoFence,
}

const VERBS: [Verb; 6] =
    [Verb::Create, Verb::Restore, Verb::Abandon, Verb::Prune, Verb::PruneUnfinished, Verb::Verify];
const STARTS: [Start; 4] = [Start::Sound, Start::NewestCorrupt, Start::OpenRestore, Start::UnfinishedBackup];

/// More requests than any command makes.
const TO_THE_END: u64 = 1_000;

type Checked<T = ()> = std::result::Result<T, String>;

struct World {
    objects: MemObjects,
    cluster: MemCluster,
    fault: Fault,
    oldest: BackupId,
    /// The beginning of the name of the chunk that was corrupt on purpose.
    corrupt: Option<String>,
    /// Every state of the cluster while no restore was open.
    whole: RefCell<Vec<Pairs>>,
    /// The number of restores that have ended.
    ended_count: Cell<u64>,
}

struct Command<'a> {
    /// `None` after its end.
    future: Option<LocalBoxFuture<'a, Checked>>,
    poll_count: u64,
    /// The world's `ended_count` at its first request.
    ended_count: u64,
}

fn ensure(holds: bool, broken: &str) -> Checked {
    if holds { Ok(()) } else { Err(broken.to_owned()) }
}

impl World {
    fn new(start: Start, fault: Fault, random: &mut Random) -> World {
        let (objects, cluster, mut whole) = (MemObjects::default(), MemCluster::default(), Vec::new());
        // The next backup has the chunk of the first one again, or reuses that of the second, or uploads one.
        for (round, seed) in [0, 1, random.below(3)].into_iter().enumerate() {
            write(&cluster, 0..2, 8, seed);
            whole.push(cluster.pairs.borrow().clone());
            if round < 2 {
                block_on(create(objects.clone(), &cluster)).expect("it is made");
            }
        }
        let [oldest, newest] = ids(&objects)[..] else { panic!("there are two") };
        let corrupt = (start == Start::NewestCorrupt).then(|| format!("chunks/{newest}"));
        let world = World {
            objects,
            cluster,
            fault,
            oldest,
            corrupt,
            whole: whole.into(),
            ended_count: Cell::new(0),
        };
        match start {
            Start::Sound => {}
            Start::NewestCorrupt => flip(&world.objects, "chunks"),
            Start::OpenRestore => interrupt_restore(&world.objects, &world.cluster, replacing(Some(oldest))),
            Start::UnfinishedBackup => {
                drop(run_for(10 + random.below(25), create(world.objects.clone(), &world.cluster)))
            }
        }
        world
    }

    /// Runs a command. It may fail for another one, but none finds corruption that was not there.
    async fn run(&self, verb: Verb) -> Checked {
        let (repository, cluster) = (Repository::new(self.objects.clone()), &self.cluster);
        let run = async {
            match verb {
                Verb::Create => drop(create(self.objects.clone(), cluster).await?),
                Verb::Restore => _ = restore_with(&repository, cluster, replacing(Some(self.oldest))).await?,
                Verb::Abandon => backup::abandon(cluster, &cluster.restores().await?).await?,
                Verb::Prune | Verb::PruneUnfinished => {
                    prune(self, Retention { drops_unfinished: verb == Verb::PruneUnfinished, ..KEEP_ONE })
                        .await?;
                }
                Verb::Verify => {
                    let ids = Vec::from_iter(repository.list().await?.complete);
                    let mut corruption = repository
                        .verify(&ids, &KeyRange::ALL, &Progress::default())
                        .await?
                        .corruption
                        .into_iter();
                    if let Some(backup::Corruption { object, cause, .. }) =
                        corruption.find(|it| !self.is_on_purpose(&it.object))
                    {
                        return Err(Error::Corrupt { object, cause });
                    }
                }
            }
            Ok(())
        };
        match run.await {
            Ok(())
            | Err(
                Error::Overtaken(_)
                | Error::Contended
                | Error::NoBackup(_)
                | Error::RestoreOpen(_)
                | Error::RestoreChanged,
            ) => Ok(()),
            Err(error) => Err(format!("{verb:?} fails: {error}")),
        }
    }

    fn is_on_purpose(&self, object: &str) -> bool {
        self.corrupt.as_ref().is_some_and(|corrupt| object.starts_with(corrupt))
    }

    fn is_open(&self) -> bool {
        self.cluster.restores.borrow().open.is_some()
    }

    /// Lets a command make one request.
    fn step(&self, command: &mut Command<'_>) -> Checked {
        let (was_open, before) = (self.is_open(), self.cluster.pairs.borrow().clone());
        let revision = self.cluster.restores.borrow().revision;
        command.poll_count += 1;
        if command.poll_count <= 2 {
            command.ended_count = self.ended_count.get();
        }
        if self.fault == Fault::NoFence {
            self.cluster.fence.set(0);
        }
        if let Some(checked) = command.future.as_mut().and_then(FutureExt::now_or_never) {
            command.future = None;
            checked?;
        }
        let may_write = was_open && command.ended_count == self.ended_count.get();
        ensure(
            may_write || before == *self.cluster.pairs.borrow(),
            "a command has written after the end of a restore",
        )?;
        let is_closed = self.cluster.is_closed.get();
        if self.fault != Fault::NoFence {
            ensure(is_closed || before == *self.cluster.pairs.borrow(), "a restore writes beside clients")?;
            ensure(self.is_open() || !is_closed, "a range is closed without a record")?;
        }
        if revision < self.cluster.restores.borrow().revision && !self.is_open() {
            self.ended_count.update(|count| count + 1);
            write(&self.cluster, 0..1, 8, 9);
            self.whole.borrow_mut().push(self.cluster.pairs.borrow().clone());
        }
        Ok(())
    }

    /// Checks that every backup with a manifest restores a state that clients have seen, and that there is one.
    fn check_backups(&self) -> Checked {
        let repository = Repository::new(MemObjects(RefCell::clone(&self.objects.0).into()));
        let mut sound_count = 0;
        for id in ids(&self.objects) {
            let target = MemCluster::default();
            match block_on(restore_with(&repository, &target, replacing(Some(id)))) {
                Err(Error::Corrupt { object, .. }) if self.is_on_purpose(&object) => continue,
                restored => {
                    restored.map_err(|error| format!("a complete backup is not restored: {error}"))?
                }
            };
            ensure(
                self.whole.borrow().contains(&target.pairs.borrow()),
                "a complete backup has incomplete keys",
            )?;
            sound_count += 1;
        }
        ensure(sound_count > 0, "no sound backup is left")
    }

    /// Runs the daily pruning, and repeats an open restore.
    fn finish(&self) -> Checked {
        block_on(self.run(Verb::PruneUnfinished))?;
        let seen = self.cluster.restores.borrow().clone();
        if seen.open.as_ref().is_some_and(|open| open.stage == types::RestoreStage::Abandoned) {
            block_on(backup::abandon(&self.cluster, &seen))
                .map_err(|error| format!("abandon cannot end: {error}"))?;
        } else if self.is_open() {
            block_on(restore_with(&Repository::new(self.objects.clone()), &self.cluster, replacing(None)))
                .map_err(|error| format!("the open restore cannot end: {error}"))?;
            ensure(
                *self.cluster.pairs.borrow() == self.whole.borrow()[0],
                "it has ended with another backup",
            )?;
        }
        self.check_backups()
    }
}

fn replacing(id: Option<BackupId>) -> RestoreOptions {
    RestoreOptions { id, replaces: true, ..RestoreOptions::default() }
}

/// The objects as a pruning sees them.
impl Objects for &World {
    async fn put(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.objects.put(name, bytes).await
    }

    async fn get(&self, name: &str) -> Result<Option<Bytes>> {
        self.objects.get(name).await
    }

    async fn list(&self, folder: &str) -> Result<BTreeMap<String, u64>> {
        let listed = self.objects.list(folder).await?.into_iter();
        Ok(listed
            .filter(|(name, _)| !matches!(self.fault, Fault::Hidden(part) if name.contains(part)))
            .collect())
    }

    async fn delete(&self, name: &str) -> Result<()> {
        self.objects.delete(name).await
    }
}

/// Gives commands their turns, each a number of requests, and kills those that are left. Returns whether the first turn has ended
/// its command.
fn play(seed: u64, start: Start, fault: Fault, verbs: &[Verb], turns: &[(usize, u64)]) -> Checked<bool> {
    let world = World::new(start, fault, &mut Random::new(seed));
    let command =
        |verb: &Verb| Command { future: Some(world.run(*verb).boxed_local()), poll_count: 0, ended_count: 0 };
    let (mut commands, mut has_ended): (Vec<_>, _) = (verbs.iter().map(command).collect(), None);
    let played = turns.iter().try_for_each(|&(at, request_count)| {
        let (end, before) = (commands[at].poll_count + request_count, world.objects.0.borrow().clone());
        while commands[at].future.is_some() && commands[at].poll_count < end {
            world.step(&mut commands[at])?;
        }
        has_ended.get_or_insert_with(|| commands[at].future.is_none());
        if before == *world.objects.0.borrow() { Ok(()) } else { world.check_backups() }
    });
    played
        .and_then(|()| world.finish())
        .map_err(|broken| format!("{broken}: seed {seed}, {start:?}, {verbs:?}, {turns:?}"))?;
    Ok(has_ended == Some(true))
}

/// Stops the first command before each of its requests. The second one then runs to its end, or the two take drawn turns.
fn interleave(start: Start, fault: Fault, verbs: [Verb; 2], drawn_count: u64) -> Checked {
    for stop in 1.. {
        let play = |seed, turns: &[_]| play(seed, start, fault, &verbs, &[&[(0, stop)], turns].concat());
        for seed in stop * drawn_count..(stop + 1) * drawn_count {
            let mut random = Random::new(seed);
            let turns = [
                (1, random.below(70)),
                (0, random.below(20)),
                (1, random.below(40)),
                (0, TO_THE_END),
                (1, TO_THE_END),
            ];
            play(seed, &turns[..2 + random.place(4)])?;
        }
        play(stop, &[(1, TO_THE_END)])?;
        if play(stop, &[(1, TO_THE_END), (0, TO_THE_END)])? {
            break;
        }
    }
    Ok(())
}

#[test]
fn any_two_commands_paused_or_killed_at_any_request_leave_sound_and_whole_backups() -> Checked {
    let mut pairs = VERBS.into_iter().flat_map(|first| VERBS.map(|second| [first, second]));
    pairs.try_for_each(|verbs| {
        STARTS.into_iter().try_for_each(|start| interleave(start, Fault::None, verbs, script::by_tier(1, 20)))
    })
}

#[test]
fn so_do_a_backup_and_three_drawn_commands() -> Checked {
    (0..script::by_tier(2_000, 40_000)).try_for_each(|seed| {
        let mut random = Random::new(seed);
        let verbs = [0, 1, 1, 1].map(|is_drawn| VERBS[is_drawn * (1 + random.place(5))]);
        let turns: Vec<_> = (0..30).map(|_| (random.place(4), random.below(20))).collect();
        play(seed, STARTS[random.place(4)], Fault::None, &verbs, &turns).map(drop)
    })
}

#[test]
fn the_checks_notice_each_missing_safeguard() {
    for (fault, verbs, broken) in [
        (Fault::Hidden("started"), [Verb::Create, Verb::Prune], "is missing"),
        (Fault::Hidden("finishing"), [Verb::Create, Verb::PruneUnfinished], "is missing"),
        (Fault::Hidden("restoring"), [Verb::Restore, Verb::Prune], "is missing"),
        (Fault::NoFence, [Verb::Restore, Verb::Restore], "has written after"),
        (Fault::NoFence, [Verb::Restore, Verb::Abandon], "has written after"),
    ] {
        let found = interleave(Start::Sound, fault, verbs, 20).expect_err(broken);
        assert!(found.contains(broken), "{fault:?}: {found}");
    }
}
