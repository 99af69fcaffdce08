//! The execution of faults on started stores.

use std::{cell::RefCell, time::Duration};

use anyhow::{Context, Result, ensure};
use futures::future::join_all;
use rustix::process::Signal;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};
use types::{PeerRole, Random};

use super::{Action, Step, Victim};
use crate::{
    cluster::{Cluster, Store},
    limits::{CLUSTER_WAIT_MAX, LOOKUP_WAIT_MAX},
    spawn::{Process, Spawned},
    target::Target,
    wait::poll_for,
    workload::Workload,
};

/// Something that was done to the cluster. The end of a kill or a pause is one of its own, because it has its own effect.
#[derive(Clone, Debug)]
pub(crate) struct Injection {
    /// The time from the start of the run.
    pub(super) at: Duration,
    /// The time at which the action was complete.
    pub(super) done_at: Duration,
    pub(super) text: String,
    pub(super) error: Option<String>,
}

/// The faults of one run.
pub(crate) struct Injector<'a> {
    cluster: &'a Cluster,
    workload: &'a Workload,
    started: Instant,
    is_quiet: bool,
    injections: RefCell<Vec<Injection>>,
    is_ended: watch::Sender<bool>,
}

impl<'a> Injector<'a> {
    pub(crate) fn new(
        cluster: &'a Cluster,
        workload: &'a Workload,
        started: Instant,
        is_quiet: bool,
    ) -> Injector<'a> {
        Injector {
            cluster,
            workload,
            started,
            is_quiet,
            injections: RefCell::default(),
            is_ended: watch::Sender::new(false),
        }
    }

    /// Carries out each step at its time, whether or not earlier ones have ended. Returns what it has done, in order.
    pub(crate) async fn run(&self, steps: &[Step], warmup: Duration) -> Vec<Injection> {
        let take = async |step: &Step| {
            if self.lasts_until(self.started + warmup + step.at).await
                && let Err(error) = Box::pin(self.take(step)).await
            {
                self.note(format!("{:?}", step.action).to_lowercase(), async { Err(error) }).await;
            }
        };
        join_all(steps.iter().map(take)).await;
        let mut injections = self.injections.take();
        injections.sort_by_key(|injection| injection.at);
        injections
    }

    /// Lets no further action begin. A store that is killed or paused stays so.
    pub(crate) fn end(&self) {
        self.is_ended.send_replace(true);
    }

    /// Waits for a moment, and returns false if the load ends before it.
    async fn lasts_until(&self, moment: Instant) -> bool {
        timeout_at(moment, self.is_ended.subscribe().wait_for(|is_ended| *is_ended)).await.is_err()
    }

    /// Carries out a step. It fails if it finds nothing to act on.
    async fn take(&self, step: &Step) -> Result<()> {
        let mut random = Random::new(step.seed);
        let key = self.workload.key(random.below(self.workload.key_count));
        match step.action {
            Action::Kill | Action::Pause | Action::Restart => self.hit(step, &mut random).await?,
            Action::Split => {
                let client = self.cluster.driver.client().context("there are no regions")?;
                let split = async {
                    ensure!(
                        client.split([key.clone()]).await?.finished_percent == 100,
                        "the split is not finished"
                    );
                    Ok(())
                };
                self.note(format!("split at \"{}\"", key.escape_ascii()), split).await;
            }
            Action::Move | Action::Transfer => {
                let (region, leader) =
                    poll_for(LOOKUP_WAIT_MAX, async || self.cluster.region_of(&key).await).await?;
                let role = |store: &Store| {
                    region.peers.iter().find(|it| it.store_id.0 == store.id).map(|it| it.role)
                };
                let is_voter = |store: &Store| role(store) == Some(PeerRole::Voter);
                let id = region.id;
                let (text, line) = if step.action == Action::Move {
                    let from = self.draw(&mut random, is_voter)?.id;
                    let to = self.draw(&mut random, |store| role(store).is_none())?.id;
                    (
                        format!("move region {id} from store {from} to {to}"),
                        format!("move {id} --from {from} --to {to}"),
                    )
                } else {
                    let to =
                        self.draw(&mut random, |store| is_voter(store) && store.id != leader.store_id.0)?.id;
                    (
                        format!("transfer the leader of region {id} to store {to}"),
                        format!("lead {id} --on {to}"),
                    )
                };
                let line =
                    format!("region {line} --pin-for 0s --yes --timeout {}s", CLUSTER_WAIT_MAX.as_secs());
                self.note(text, self.spawned()?.operate(&line)).await;
            }
        }
        Ok(())
    }

    /// Kills, pauses or restarts a store.
    async fn hit(&self, step: &Step, random: &mut Random) -> Result<()> {
        let (store, remark) = match step.victim {
            None => (self.draw(random, |_| true)?, ""),
            Some(Victim::Store(number)) => (&self.cluster.stores[number - 1], ""),
            Some(Victim::Leader) => (self.leader().await?, ", the leader"),
            Some(Victim::Follower) => {
                let leader = self.leader().await?;
                (self.draw(random, |store| store.id != leader.id)?, ", a follower")
            }
        };
        let number = 1 + self.cluster.stores.iter().take_while(|other| other.id != store.id).count();
        let process = self.process(store)?;
        ensure!(process.is_running(), "store {number} is down already");
        let text = |verb: &str, remark: &str| format!("{verb} store {number}{remark}");
        if step.action == Action::Restart {
            let restart = async { process.stop(Signal::TERM).await.and_then(|()| process.start()) };
            self.note(text("restart", remark), restart).await;
        } else if step.action == Action::Pause {
            self.note(text("pause", remark), async { process.set_paused(true) }).await;
            if self.lasts_until(Instant::now() + step.length).await {
                self.note(text("resume", ""), async { process.set_paused(false) }).await;
            }
        } else {
            self.note(text("kill", remark), process.stop(Signal::KILL)).await;
            if self.lasts_until(Instant::now() + step.length).await {
                self.note(text("start", ""), async { process.start() }).await;
            }
        }
        Ok(())
    }

    /// Runs an action, and records its times and its result.
    async fn note(&self, text: String, action: impl Future<Output = Result<()>>) {
        if !self.is_quiet {
            ctl::print_error(&format!("   fault: {text}"));
        }
        let at = self.started.elapsed();
        let error = action.await.err().map(|error| format!("{error:#}"));
        self.injections.borrow_mut().push(Injection { at, done_at: self.started.elapsed(), text, error });
    }

    /// Waits until a store that runs leads the region of the busiest key.
    async fn leader(&self) -> Result<&'a Store> {
        let key = self.workload.busy_key();
        poll_for(LOOKUP_WAIT_MAX, async || {
            let id = self.cluster.leader_of(&key).await?;
            self.running().find(|store| store.id == id).context("no store that runs is the leader")
        })
        .await
    }

    /// Draws one of the stores that run and fit.
    fn draw(&self, random: &mut Random, fits: impl Fn(&Store) -> bool) -> Result<&'a Store> {
        let stores: Vec<_> = self.running().filter(|store| fits(store)).collect();
        ensure!(!stores.is_empty(), "no store that runs can take this fault");
        Ok(stores[random.place(stores.len())])
    }

    fn running(&self) -> impl Iterator<Item = &'a Store> {
        self.cluster.stores.iter().filter(|store| self.process(store).is_ok_and(Process::is_running))
    }

    fn process(&self, store: &Store) -> Result<&'a Process> {
        self.spawned()?
            .processes()
            .find(|it| it.address() == store.address)
            .context("the run has not started that store")
    }

    fn spawned(&self) -> Result<&'a Spawned> {
        self.cluster.spawned.as_ref().context("faults need --spawn")
    }
}
