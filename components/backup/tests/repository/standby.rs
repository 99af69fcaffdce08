//! A standby: whatever is interrupted, pruned or lost, it is promoted to a state that the other cluster had, or not at all.

use std::{cell::RefCell, convert::Infallible, io::Cursor};

use backup::StandbyEvent;

use super::{changes::Followed, *};

/// The polls in which a command has done all that it can.
const LONG: u64 = 3_000;

#[derive(Default)]
struct Sites {
    primary: Followed,
    standby: MemCluster,
    events: RefCell<Vec<StandbyEvent>>,
}

impl Sites {
    fn new() -> Sites {
        let sites = Sites::default();
        sites.primary.follow(1, 2);
        assert!(run_for(LONG, sites.command()).is_none());
        sites
    }

    async fn command(&self) -> Result<Infallible> {
        let (repository, progress) = (self.primary.repository(), Progress::default());
        let options = RestoreOptions { region_bytes: u64::MAX, ..RestoreOptions::default() };
        if self.standby.restores.borrow().open.is_none() {
            repository
                .fill_standby(&self.standby, options.clone(), Cursor::new(Vec::new()), &progress)
                .await?;
        }
        let tell = |event| self.events.borrow_mut().push(event);
        repository
            .keep_standby(&self.standby, &options, || Ok(Cursor::new(Vec::new())), (&progress, tell))
            .await
    }

    /// Returns the time of the promotion, whose keys it has checked.
    fn promote(&self, standby: &MemCluster) -> Result<WallTime> {
        let at = block_on(backup::mem::promote(&self.primary.repository(), standby))?.time();
        let states = self.primary.states.borrow();
        assert!(
            Some(&*standby.pairs.borrow()) == states.range(..at).last().map(|(_, pairs)| pairs),
            "{at:?}"
        );
        assert_eq!(standby.restores.borrow().open, None);
        Ok(at)
    }

    fn is_current(&self) -> Result<bool> {
        Ok(Some(self.promote(&self.standby.clone())?) == self.primary.windows().last().map(|it| it.to))
    }
}

#[test]
fn a_command_that_is_killed_at_any_step_leaves_the_newest_time_within_reach() -> Result<()> {
    let sites = Sites::new();
    for poll_count in 0..60 {
        sites.primary.follow(1, 1);
        assert!(run_for(poll_count, sites.command()).is_none());
        assert!(sites.is_current()?, "{poll_count}");
    }
    let events = sites.events.take();
    assert!(
        !events.is_empty() && events.iter().all(|it| matches!(it, StandbyEvent::Reached(_))),
        "{events:?}"
    );
    Ok(())
}

#[test]
fn lost_and_late_writes_end_a_command_only_so_that_it_tries_again() -> Result<()> {
    for seed in 0..20 {
        let sites = Sites::default();
        sites.standby.faults.replace(Some(Random::new(seed)));
        for _ in 0..8 {
            sites.primary.follow(1, 2);
            let ended = run_for(300, sites.command());
            assert!(matches!(ended, None | Some(Err(Error::Port(_)))), "{seed}: {ended:?}");
            assert!(!matches!(sites.is_current(), Ok(false)), "{seed}");
        }
        sites.standby.faults.take();
        assert!(run_for(LONG, sites.command()).is_none() && sites.is_current()?, "{seed}");
    }
    Ok(())
}

#[test]
fn a_step_writes_no_change_of_the_step_before() {
    let sites = Sites::new();
    for _ in 0..20 {
        let reached = sites.primary.windows()[0].to;
        sites.standby.pairs.take();
        sites.primary.follow(1, 1);
        assert!(run_for(300, sites.command()).is_none());
        // Each value is the time of its write.
        let is_new =
            |value: &Bytes| String::from_utf8_lossy(value).parse().is_ok_and(|at| WallTime(at) >= reached);
        assert!(sites.standby.pairs.borrow().values().all(|pair| is_new(&pair.value)));
    }
}

#[test]
fn a_command_that_a_promotion_has_replaced_writes_nothing_and_ends() -> Result<()> {
    for poll_count in 1..60 {
        let sites = Sites::new();
        sites.primary.follow(1, 2);
        let mut command = Box::pin(sites.command());
        assert!(run_for(poll_count, &mut command).is_none());
        sites.promote(&sites.standby)?;
        sites.standby.pairs.take();
        sites.primary.follow(1, 2);
        let ended = run_for(LONG, command);
        assert!(matches!(ended, Some(Err(_))), "{poll_count}: {ended:?}");
        assert!(sites.standby.pairs.borrow().is_empty() && sites.standby.restores.borrow().open.is_none());
    }
    Ok(())
}

#[test]
fn after_a_gap_or_a_pruning_it_begins_again_from_a_backup_and_says_so() -> Result<()> {
    for is_pruned in [false, true] {
        let sites = Sites::new();
        if is_pruned {
            sites.primary.follow(1, 3);
        }
        sites.primary.floor.set(sites.primary.change());
        sites.primary.follow(1, 3);
        if is_pruned {
            block_on(prune(sites.primary.objects.clone(), KEEP_ONE))?;
        }
        assert!(!sites.is_current()?);
        let mut refusal_count = 0;
        for poll_count in (0..200).chain([LONG]) {
            assert!(run_for(poll_count, sites.command()).is_none());
            match sites.promote(&sites.standby.clone()) {
                Err(Error::StandbyIncomplete) => refusal_count += 1,
                promoted => drop(promoted?),
            }
        }
        let events = sites.events.take();
        assert!(refusal_count > 0 && sites.is_current()?);
        assert!(
            events.windows(2).any(|it| matches!(it, [StandbyEvent::Gap(_), StandbyEvent::Filling])),
            "{events:?}"
        );
    }
    Ok(())
}

#[test]
fn a_corrupt_segment_ends_the_changes_that_count() -> Result<()> {
    let sites = Sites::new();
    let (before, known) = (sites.promote(&sites.standby.clone())?, sites.primary.names("changes"));
    sites.primary.follow(1, 6);
    let mut names = sites.primary.names("changes");
    names.retain(|name| !known.contains(name));
    names.sort_by_key(|name| name.rsplit('-').next().and_then(types::feed::Position::parse));
    flip(&sites.primary.objects, &names[3]);
    assert!(matches!(run_for(LONG, sites.command()), Some(Err(Error::Corrupt { .. }))));
    assert!(!sites.is_current()? && sites.promote(&sites.standby)? > before);
    Ok(())
}
