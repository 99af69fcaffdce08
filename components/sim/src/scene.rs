//! The participants of a run: a cluster, its clients, its operator, its faults, and the checks.

use std::time::Duration;

use crate::{
    backups::Backups,
    care::Care,
    checks::{Checks, Violation},
    clients::Clients,
    feeds::Feeds,
    operator::Operator,
    plan::Plan,
    readers::{FIRST_READER, Readers},
    txns::Txns,
    world::{Alarm, AnswerBody, Answered, CallBody, CallId, HostId, Moment, Step, World, network::Site},
};

/// The number of steps between two checks of a condition.
const LOOK_EVERY: u64 = 64;

/// All participants of a run. Clients, readers, operator and plan do nothing until they are told to begin.
pub struct Scene {
    pub world: World,
    pub clients: Clients,
    /// At first there are none.
    pub readers: Readers,
    /// At first there are none.
    pub backups: Option<Backups>,
    /// At first there are none.
    pub txns: Option<Txns>,
    /// At first there are none.
    pub feeds: Option<Feeds>,
    pub operator: Operator,
    pub plan: Plan,
    pub checks: Checks,
    pub care: Care,
    /// The number of steps of the world so far.
    pub step_count: u64,
    /// The answers that the probes of an outage have not taken yet.
    pub(crate) probe_answers: Vec<Answered>,
    /// The last call of [`Scene::call`].
    asked: Option<CallId>,
    answer: Option<AnswerBody>,
    /// True if a store has answered a backup since the last look at the replicas.
    has_backup_call: bool,
}

impl Scene {
    /// Returns a run before its first event.
    #[must_use]
    pub fn new(world: World, clients: Clients, operator: Operator, plan: Plan) -> Scene {
        let readers = Readers::new(0, 0, 1);
        Scene {
            world,
            clients,
            readers,
            backups: None,
            txns: None,
            feeds: None,
            operator,
            plan,
            checks: Checks::new(),
            care: Care::default(),
            step_count: 0,
            probe_answers: Vec::new(),
            asked: None,
            answer: None,
            has_backup_call: false,
        }
    }

    /// Sends a call beside those of the participants, and runs until its answer. Returns `None` if it times out.
    pub fn call(
        &mut self,
        host: HostId,
        body: CallBody,
        timeout: Duration,
    ) -> Result<Option<AnswerBody>, Violation> {
        self.answer = None;
        self.asked = Some(self.world.call(Site::Operator, host, body));
        self.advance(self.world.now() + timeout, |scene| scene.answer.is_some())?;
        Ok(self.answer.take())
    }

    /// Runs until a condition holds, and then returns `true`, or until a moment. Fails if an invariant is broken.
    pub fn advance(&mut self, end: Moment, is_reached: impl Fn(&Scene) -> bool) -> Result<bool, Violation> {
        let mut next_look = self.step_count;
        loop {
            if self.step_count >= next_look {
                if is_reached(self) {
                    return Ok(true);
                }
                next_look = self.step_count + LOOK_EVERY;
            }
            let Some(step) = self.world.step(end) else { return Ok(is_reached(self)) };
            self.step_count += 1;
            match step {
                Step::Host(host) => self.checks.after_round(&self.world, host)?,
                Step::Still(_) => self.checks.after_event(&self.world)?,
                Step::Started(host) => self.checks.on_start(&self.world, host)?,
                Step::Stopped(host, reason) => return Err(Violation::Stopped { host, reason }),
                Step::Answer(answered) => match answered.to {
                    Site::Client(at) if at >= FIRST_READER => {
                        self.readers.on_answer(&mut self.world, at - FIRST_READER, *answered)?;
                    }
                    Site::Client(at) => self.clients.on_answer(&mut self.world, at, *answered),
                    Site::Operator if self.asked == Some(answered.id) => self.answer = Some(answered.body),
                    Site::Operator if self.care.awaits(answered.id) => {
                        self.care.on_answer(&mut self.world, *answered)
                    }
                    Site::Operator => self.operator.on_answer(&mut self.world, *answered)?,
                    Site::Backup => {
                        self.has_backup_call = true;
                        self.feed_backups(|backups| backups.on_answer(*answered))?;
                    }
                    Site::Txns => self
                        .txns
                        .as_mut()
                        .map_or(Ok(()), |txns| txns.on_answer(&mut self.world, *answered))?,
                    Site::Feeds => self.advance_feeds(|feeds| feeds.on_answer(*answered))?,
                    Site::Probes => self.probe_answers.push(*answered),
                    Site::Host(_) => {}
                },
                Step::Alarm(Alarm::Client(at, number)) if at >= FIRST_READER => {
                    self.readers.on_alarm(&mut self.world, at - FIRST_READER, number)?;
                }
                Step::Alarm(Alarm::Client(at, number)) => self.clients.on_alarm(&mut self.world, at, number),
                Step::Alarm(Alarm::Operator(number)) => self.operator.on_alarm(&mut self.world, number),
                Step::Alarm(Alarm::Backup(number)) => {
                    self.feed_backups(|backups| backups.on_alarm(number))?
                }
                Step::Alarm(Alarm::Txn(number)) => {
                    self.txns.as_mut().map_or(Ok(()), |txns| txns.on_alarm(&mut self.world, number))?
                }
                Step::Alarm(Alarm::Feed(number)) => self.advance_feeds(|feeds| feeds.on_alarm(number))?,
                Step::Alarm(Alarm::Care) => {
                    self.care.look(&mut self.world, std::mem::take(&mut self.has_backup_call))?
                }
                Step::Alarm(Alarm::Fault(number)) => {
                    self.plan.on_alarm(&mut self.world, &mut self.operator, number)
                }
            }
        }
    }

    fn advance_feeds(&mut self, event: impl FnOnce(&mut Feeds)) -> Result<(), Violation> {
        let Some(feeds) = &mut self.feeds else { return Ok(()) };
        event(feeds);
        feeds.advance(&mut self.world, &self.clients, self.txns.as_ref())
    }

    /// Gives the backups an event, and lets them go on.
    fn feed_backups(&mut self, event: impl FnOnce(&mut Backups)) -> Result<(), Violation> {
        let Some(backups) = &mut self.backups else { return Ok(()) };
        event(backups);
        backups.advance(&mut self.world, &mut self.clients, self.txns.as_ref())
    }
}
