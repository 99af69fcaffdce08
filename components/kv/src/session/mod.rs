//! Exactly-once writes: a region keeps the answers to a client's last writes, and a repeated write gets the first answer
//! (decision 0032).
//!
//! A client names each write by a [`SessionStamp`]: its session, a sequence number, and the low-water mark, below which it
//! needs no answer any more. The answers are replicated rows of the region. So every leader gives the same ones, also after
//! a restart, on a new peer, in the children of a split, and after a merge.
//!
//! ```text
//!  stamped command ─▶ its keys are not the region's ───────▶ refused: the client sends it to the right region
//!                     its answer is known ─────────────────▶ the first answer; nothing is written
//!                     below the mark, or session expired ──▶ refused
//!                     else ────────────────────────────────▶ command::apply, and its answer is recorded
//! ```
//!
//! One bit is enough for the answer "it took effect": a swap that succeeded has found the value that its command expects. So
//! each client has one row in a region, and each run of log entries with writes of the client replaces it once. Only a
//! compare-and-swap that found another value has a row of its own, with that value.
//!
//! A session expires when the region has not received a write of it for long. Client ids are timestamps of the cluster, so
//! each is higher than all before it. The region remembers the highest id that it has forgotten, and refuses lower ones that
//! it does not know. So it recognises a late retry without a row, and takes every new session, whatever its clock shows.
//! That needs ids that placement has given out. The leader checks them, and [resets](Sessions::reset_forgotten) a highest
//! forgotten id that was made up.
//!
//! [`Sessions`] holds the rows of one region in memory. It depends on nothing but the rows, so it may be dropped after any
//! round, and every peer decides alike.
//!
//! A split may divide a batch whose outcome is unknown. Its parts keep the number, so each finds the bit if the whole took
//! effect. A part that takes effect sets no bit, but keeps its keys in a row: a bit always speaks of the whole write. So the
//! answers of two regions stay true when a merge [joins](join) them.

mod row;
#[cfg(test)]
mod tests;
mod window;

use std::{collections::BTreeMap, ops::ControlFlow};

use bytes::Bytes;
use engine::{KvBatch, KvEngine};
use types::{
    Command, KeyRange, Outcome, RegionId, SessionRefusal, SessionStamp, WallTime, prefetch::Prefetch,
    txn::TxnOutcome,
};

use self::window::Window;
use crate::{
    Error, Result, Round,
    command::{self, Scope},
    keys::{self, Key, SessionRow},
    limits::{ANSWER_KEPT_BYTES_MAX, PARTS_KEPT_MAX, SESSION_AHEAD_MAX_MS, SESSIONS_MAX},
    value::Malformed,
};

/// The name of the row about forgotten sessions.
const FORGOTTEN: SessionRow = SessionRow { client_id: 0, sequence: 0, holder: 0 };

/// The client id of a session, and its [holder](SessionStamp::holder).
type Name = (u64, u32);

/// The sessions of a region.
#[derive(Debug, PartialEq, Eq)]
pub struct Sessions {
    region_id: RegionId,
    /// In boxes, because a node of the tree has room for eleven, and most regions have one.
    by_client: BTreeMap<Name, Box<Session>>,
    /// The highest client id among forgotten sessions. A session with a higher one was never forgotten.
    forgotten_id: u64,
    /// No session has been idle since before this time, so a horizon up to it needs no search.
    swept_until: WallTime,
    /// The clients whose rows are still to be written.
    changed: Vec<Name>,
}

/// The correction of a region's highest forgotten client id, if placement has never given out that id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ForgottenReset {
    /// The id that the leader has seen. A region that has another one by then keeps it.
    pub wrong_id: u64,
    /// A timestamp from after the leader saw that id, and so above every session that the region may have forgotten.
    pub new_id: u64,
}

/// A session in one region.
#[derive(Debug, Default, PartialEq, Eq)]
struct Session {
    /// The time of the last write.
    clock: WallTime,
    /// The writes from the low-water mark on that took effect.
    effective: Window,
    /// The answers from the mark on that need more than a bit.
    kept: BTreeMap<u64, Kept>,
    is_changed: bool,
}

/// An answer with a row of its own.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Kept {
    /// A compare-and-swap found this value, and changed nothing.
    Previous(Option<Bytes>),
    /// The key had a value that is too large to be kept.
    TooLarge,
    /// The parts of a divided write with these keys took effect.
    Parts(Vec<KeyRange>),
}

impl Sessions {
    /// Reads the sessions of a region. The engine must hold all of their rows.
    pub fn load(region_id: RegionId, engine: &dyn KvEngine) -> Result<Sessions> {
        let mut sessions = Sessions {
            region_id,
            by_client: BTreeMap::new(),
            forgotten_id: 0,
            swept_until: WallTime(0),
            changed: Vec::new(),
        };
        let range = keys::session_range(region_id);
        let mut failure = None;
        engine.snapshot().scan(&range.start_key, &range.end_key, false, &mut |key, value| match sessions
            .take_row(key, value)
        {
            Ok(()) => ControlFlow::Continue(()),
            Err(malformed) => {
                failure = Some(Error::corruption(region_id, key, malformed));
                ControlFlow::Break(())
            }
        })?;
        failure.map_or(Ok(sessions), Err)
    }

    fn take_row(&mut self, key: &[u8], value: &[u8]) -> std::result::Result<(), Malformed> {
        let Some(Key::Session(_, row)) = keys::parse(key) else {
            return Err(Malformed { reason: "no name of a session row" });
        };
        if row == FORGOTTEN {
            self.forgotten_id = row::decode_forgotten(value)?;
        } else if row.sequence == 0 {
            self.by_client.insert((row.client_id, row.holder), row::decode_session(value)?.into());
        } else {
            // The row of the session comes before those of its answers.
            let session = self.by_client.get_mut(&(row.client_id, row.holder));
            let session = session.ok_or(Malformed { reason: "an answer without its session" })?;
            session.kept.insert(row.sequence, row::decode_answer(value)?);
        }
        Ok(())
    }

    /// Applies a command under its stamp. If it was applied before, this only returns the first answer.
    pub fn apply(
        &mut self,
        stamp: &SessionStamp,
        command: &Command,
        scope: &Scope<'_>,
        engine: &dyn KvEngine,
        round: &mut Round,
    ) -> Result<Outcome> {
        stamp.check()?;
        let known = match self.by_client.get(&(stamp.client_id, stamp.holder)) {
            None => self.check_unknown(stamp, scope).map(|()| None),
            Some(session) => session.find_answer(stamp.sequence, command),
        };
        if let Some(known) = known.transpose() {
            // The keys come first: a known answer may be that of a part which this region has kept of a divided command.
            command::bounds(command).check_within(scope.region_id, scope.range)?;
            return Ok(known?);
        }
        let outcome = command::apply(command, scope, engine, round)?;
        self.record(stamp, command, &outcome, scope.now(), round);
        Ok(outcome)
    }

    /// Returns the highest client id among forgotten sessions. The region takes no new session up to it.
    #[must_use]
    pub fn forgotten_id(&self) -> u64 {
        self.forgotten_id
    }

    /// Lowers the highest forgotten id, unless it has changed since the leader saw it.
    pub fn reset_forgotten(&mut self, reset: ForgottenReset, round: &mut Round) {
        if self.forgotten_id == reset.wrong_id {
            self.forgotten_id = reset.new_id;
            self.write_forgotten(round);
        }
    }

    /// Returns whether the region has forgotten no answer of a session.
    fn is_complete_for(&self, name: Name) -> bool {
        name.0 > self.forgotten_id || self.by_client.contains_key(&name)
    }

    /// Refuses a session without a row that the region may have forgotten.
    fn check_unknown(
        &self,
        stamp: &SessionStamp,
        scope: &Scope<'_>,
    ) -> std::result::Result<(), SessionRefusal> {
        let is_new = stamp.client_id > self.forgotten_id;
        let is_plausible = scope.rules.has_checked_client_ids
            || stamp.began().0 <= scope.time.clock.0.saturating_add(SESSION_AHEAD_MAX_MS);
        if is_new && is_plausible { Ok(()) } else { Err(SessionRefusal::Expired) }
    }

    fn record(
        &mut self,
        stamp: &SessionStamp,
        command: &Command,
        outcome: &Outcome,
        clock: WallTime,
        round: &mut Round,
    ) {
        let SessionStamp { client_id, sequence, low_water_mark, is_part, holder } = *stamp;
        let (region_id, name) = (self.region_id, (client_id, holder));
        // The time may have gone back. A peer that has just loaded the rows must forget the same sessions.
        self.swept_until = self.swept_until.min(clock);
        let session = self.by_client.entry(name).or_default();
        session.clock = clock;
        if !std::mem::replace(&mut session.is_changed, true) {
            self.changed.push(name);
        }
        if low_water_mark > session.effective.low_water_mark() {
            session.effective.raise(low_water_mark);
            while let Some(answer) = session.kept.first_entry().filter(|it| *it.key() < low_water_mark) {
                delete_row(region_id, name, answer.remove_entry().0, round);
            }
        }
        let answer = if let Outcome::Swapped { is_swapped: false, previous } = outcome {
            let is_small = previous.as_ref().is_none_or(|value| value.len() <= ANSWER_KEPT_BYTES_MAX);
            if is_small { Kept::Previous(previous.clone()) } else { Kept::TooLarge }
        } else if is_part {
            Kept::Parts(command::bounds(command).span().into_iter().collect())
        } else {
            return session.effective.insert(sequence);
        };
        let key = keys::session_key(region_id, row_of(name, sequence));
        round.batch_mut().put(&[&key], &[&row::encode_answer(session.keep(sequence, answer))]);
    }

    /// Ends a log entry with stamped commands: forgets the sessions that have been idle since before `horizon`.
    pub fn end_entry(&mut self, horizon: WallTime, round: &mut Round) {
        if horizon > self.swept_until {
            self.swept_until = horizon;
            self.forget(|last_write| last_write < horizon, round);
        }
        if self.by_client.len() > SESSIONS_MAX {
            // A part of them at once, so that this does not happen with every new session.
            let mut writes: Vec<_> = self.by_client.values().map(|session| session.clock).collect();
            let (_, newest, _) = writes.select_nth_unstable(SESSIONS_MAX / 8);
            let newest = *newest;
            self.forget(|last_write| last_write <= newest, round);
        }
    }

    /// Writes a row for each client with a write since the last call. The rows must be in the same batch as those writes.
    pub fn write(&mut self, round: &mut Round) {
        for name in self.changed.drain(..) {
            let Some(session) = self.by_client.get_mut(&name) else { continue };
            session.is_changed = false;

            let key = keys::session_key(self.region_id, row_of(name, 0));
            round.put_encoded(&key, |buffer| row::encode_session(session, buffer));
        }
    }

    /// Forgets the sessions whose last write is so old that `is_over`.
    fn forget(&mut self, is_over: impl Fn(WallTime) -> bool, round: &mut Round) {
        let (region_id, known_id) = (self.region_id, self.forgotten_id);
        for (name, session) in self.by_client.extract_if(.., |_, session| is_over(session.clock)) {
            self.forgotten_id = self.forgotten_id.max(name.0);
            for sequence in session.kept.into_keys().chain([0]) {
                delete_row(region_id, name, sequence, round);
            }
        }
        if self.forgotten_id > known_id {
            self.write_forgotten(round);
        }
    }

    fn write_forgotten(&self, round: &mut Round) {
        let key = keys::session_key(self.region_id, FORGOTTEN);
        round.batch_mut().put(&[&key], &[&row::encode_forgotten(self.forgotten_id)]);
    }
}

/// Adds to `batch` the sessions of a region that absorbs its neighbour, the source: the answers of both.
pub fn join(
    target_id: RegionId,
    source_id: RegionId,
    engine: &dyn KvEngine,
    batch: &mut KvBatch,
) -> Result<()> {
    let (mut target, mut source) = (Sessions::load(target_id, engine)?, Sessions::load(source_id, engine)?);
    for sessions in [&target, &source] {
        if !sessions.by_client.is_empty() || sessions.forgotten_id > 0 {
            let range = keys::session_range(sessions.region_id);
            batch.delete_range(&[&range.start_key], &[&range.end_key]);
        }
    }
    // A session that one region may have forgotten ends in both: its writes to that region would be executed again.
    target.by_client.retain(|id, _| source.is_complete_for(*id));
    source.by_client.retain(|id, _| target.is_complete_for(*id));
    for (name, session) in source.by_client {
        target.by_client.entry(name).or_default().join(*session);
    }
    let mut buffer = Vec::new();
    let mut put = |row, value: &[u8]| batch.put(&[&keys::session_key(target_id, row)], &[value]);
    for (name, session) in target.by_client {
        row::encode_session(&session, &mut buffer);
        put(row_of(name, 0), &buffer);
        for (sequence, answer) in session.kept {
            put(row_of(name, sequence), &row::encode_answer(&answer));
        }
    }
    let forgotten_id = target.forgotten_id.max(source.forgotten_id);
    if forgotten_id > 0 {
        put(FORGOTTEN, &row::encode_forgotten(forgotten_id));
    }
    Ok(())
}

impl Session {
    /// Takes over the answers that another region has for the same session.
    fn join(&mut self, other: Session) {
        self.clock = self.clock.max(other.clock);
        self.effective.join(other.effective);
        for (sequence, answer) in other.kept {
            self.keep(sequence, answer);
        }
        self.kept = self.kept.split_off(&self.effective.low_water_mark());
    }

    /// Adds an answer, and returns all that is kept under its number.
    fn keep(&mut self, sequence: u64, mut answer: Kept) -> &Kept {
        if let (Kept::Parts(parts), Some(Kept::Parts(earlier))) = (&mut answer, self.kept.remove(&sequence)) {
            parts.retain(|part| !earlier.contains(part));
            parts.extend(earlier);
        }
        self.kept.entry(sequence).or_insert(answer)
    }

    /// Returns the first answer to a command; `None` if it was never applied.
    fn find_answer(
        &self,
        sequence: u64,
        command: &Command,
    ) -> std::result::Result<Option<Outcome>, SessionRefusal> {
        if sequence < self.effective.low_water_mark() {
            return Err(SessionRefusal::Acknowledged);
        }
        if self.effective.contains(sequence) {
            return Ok(Some(effect_of(command)));
        }
        match self.kept.get(&sequence) {
            None => Ok(None),
            Some(Kept::Previous(previous)) => {
                Ok(Some(Outcome::Swapped { is_swapped: false, previous: previous.clone() }))
            }
            Some(Kept::TooLarge) => Err(SessionRefusal::ValueNotKept),
            Some(Kept::Parts(parts)) => match command::bounds(command).span() {
                Some(span) if parts.iter().any(|part| part.contains_range(&span)) => {
                    Ok(Some(effect_of(command)))
                }
                Some(_) | None if parts.len() >= PARTS_KEPT_MAX => Err(SessionRefusal::Expired),
                Some(_) | None => Ok(None),
            },
        }
    }
}

/// Returns the answer to a command that took effect.
fn effect_of(command: &Command) -> Outcome {
    match command {
        Command::CompareAndSwap(swap) => {
            Outcome::Swapped { is_swapped: true, previous: swap.expected.clone() }
        }
        Command::Placement(_) => Outcome::Placement { is_committed: true },
        // No leader proposes it with a stamp.
        Command::Txn(_) => TxnOutcome::Done.into(),
        Command::Put(_)
        | Command::BatchPut { .. }
        | Command::Delete { .. }
        | Command::BatchDelete { .. }
        | Command::DeleteRange { .. }
        | Command::Fence { .. }
        | Command::Feeds(_)
        | Command::Load(_)
        | Command::RemoveExpired { .. } => Outcome::Done,
    }
}

fn row_of((client_id, holder): Name, sequence: u64) -> SessionRow {
    SessionRow { client_id, sequence, holder }
}

fn delete_row(region_id: RegionId, name: Name, sequence: u64, round: &mut Round) {
    round.batch_mut().delete(&[&keys::session_key(region_id, row_of(name, sequence))]);
}

/// Most regions have one client with a session, or a few.
impl Prefetch for Sessions {
    #[inline]
    fn prefetch(&self, depth: u8) {
        if depth == 0 {
            self.changed.prefetch(0);
            self.by_client.values().next().into_iter().for_each(|session| session.prefetch(0));
        }
    }
}

types::prefetch! { Session {} }
