//! The callers that wait for timestamps.
//!
//! A deposed placement leader could give out timestamps below those of its successor. So the leader takes timestamps for a
//! batch of callers, then proves that it still leads, and only then answers. One proof is under way at a time, and later
//! callers form the next batch.
//!
//! While there are feeds, timestamps also date changes, for a restore to a time of day. So none is given ahead of the clock: a new
//! leader waits for the rest of the window before it, which is short for that reason. Where waiting would take too long, or the
//! clock may have jumped ahead, the leader first commits those times as [`Undated`].

use std::time::Duration;

use actor::Now;
use telemetry::names;
use types::{ClusterSettings, Feature, Instant, WallTime, feed::Undated};

use super::{Effect, Tag, check_room, cluster::Cluster, outbox::Outbox, transaction::Transaction};
use crate::core::{
    api::{
        Error, Result, Timestamp, check_count,
        protocol::{Caller, Response},
        request::LeaderAnswer,
    },
    limits::{
        TSO_BATCH_MAX, TSO_PAUSE_MAX_MS, TSO_WINDOW_COMMITS, TSO_WINDOW_MIN_MS, TSO_WINDOW_MS,
        UNDATED_STEP_MS,
    },
    state::{
        rows::Row,
        tso::{NotNow, Tso},
    },
};

/// The source of timestamps, and the callers that wait.
#[derive(Debug)]
pub(super) struct Timestamps {
    pub(super) tso: Tso,
    waiting: Vec<(Caller, u32)>,
    /// Timestamps that wait for proof of leadership.
    confirming: Option<(Tag, Vec<(Caller, Timestamp)>)>,
    /// True if calls have come since the bound was raised last. Without any the bound stays, so that an idle cluster sleeps.
    is_used: bool,
    has_given: bool,
    /// The time at which the last bound was drafted, and the window in which a few such commits fit.
    drafted_at: Instant,
    short_window_ms: u64,
}

impl Timestamps {
    pub(super) fn new(tso: Tso) -> Timestamps {
        Timestamps {
            tso,
            waiting: Vec::new(),
            confirming: None,
            is_used: false,
            has_given: false,
            drafted_at: Instant::ZERO,
            short_window_ms: TSO_WINDOW_MIN_MS,
        }
    }

    pub(super) fn add(&mut self, caller: Caller, count: u32) -> Result<()> {
        check_count(u64::from(count), u64::from(TSO_BATCH_MAX), "timestamps")?;
        check_room(self.waiting.len())?;
        self.waiting.push((caller, count));
        self.is_used = true;
        Ok(())
    }

    /// Takes timestamps for all waiting callers, as far as the bound allows, and asks for proof of leadership *after* that:
    /// the proof shows that no later leader had begun when they were taken.
    pub(super) fn give(&mut self, cluster: &Cluster, tag: Tag, outbox: &mut Outbox) {
        if self.confirming.is_some() || self.waiting.is_empty() || self.held_until(cluster).is_some() {
            return;
        }
        let (now, mut given) = (cluster.now, Vec::new());
        // Only the end of a standby counts, so that a wrong clock of the other cluster does not spread before it has to.
        let ending =
            cluster.settings.restore.iter().filter(|open| open.stage != types::RestoreStage::Writing);
        ending.filter_map(|open| open.standby).for_each(|it| self.tso.pass(it.upto.time().0, now.monotonic));
        self.waiting.retain(|(caller, count)| match self.tso.take(now, *count) {
            Ok(timestamp) => {
                given.push((*caller, timestamp));
                false
            }
            Err(NotNow::Bound) => true,
            Err(NotNow::TooFast) => {
                let reason = "callers ask for timestamps faster than time passes".to_owned();
                outbox.respond(*caller, Response::Failed(Error::Busy { reason }));
                false
            }
        });
        if !given.is_empty() {
            metrics::counter!(names::PLACEMENT_TIMESTAMPS).increment(given.len() as u64);
            (self.confirming, self.has_given) = (Some((tag, given)), true);
            outbox.effects.push(Effect::Confirm(tag));
        }
    }

    /// Returns the time at which the clock will have caught up, if callers have to wait for that.
    pub(super) fn held_until(&self, Cluster { now, settings, .. }: &Cluster) -> Option<Instant> {
        let lead_ms = self.tso.lead_ms(*now);
        let may_wait = lead_ms <= TSO_WINDOW_MS || settings.cluster_version.has(Feature::UndatedTimes);
        let is_dating = !settings.feeds.list.is_empty() && !settings.undated.is_open();
        (lead_ms > 0 && may_wait && is_dating && !self.waiting.is_empty())
            .then(|| now.monotonic + Duration::from_millis(lead_ms.min(TSO_WINDOW_MS)))
    }

    /// Gives the timestamps taken under `tag`, if this store has shown that it still leads.
    pub(super) fn on_confirmed(&mut self, tag: Tag, is_confirmed: bool, outbox: &mut Outbox) {
        let Some((_, given)) = self.confirming.take_if(|(awaited, _)| *awaited == tag) else {
            return;
        };
        for (caller, timestamp) in given {
            let response = if is_confirmed {
                Response::Answer(LeaderAnswer::AllocateTimestamps(timestamp))
            } else {
                // The timestamps are lost. The caller looks for the next leader.
                Response::Failed(Error::NotLeader { hint: None })
            };
            outbox.respond(caller, response);
        }
    }

    /// Drafts the rows that the next timestamps need. They are the first of their transaction.
    pub(super) fn draft(&mut self, cluster: &Cluster, txn: &mut Transaction) {
        let is_used = self.is_used || !self.waiting.is_empty();
        let window_ms =
            if cluster.settings.feeds.list.is_empty() { TSO_WINDOW_MS } else { self.short_window_ms };
        let bound_ms = self.tso.wanted_bound(cluster.now, window_ms).filter(|_| is_used);
        if let Some(bound_ms) = bound_ms {
            self.drafted_at = cluster.now.monotonic;
            txn.add(Row::Bound(bound_ms));
        }
        let undated = self.undated(cluster, bound_ms.is_some());
        if undated != cluster.settings.undated {
            txn.add(Row::Settings(ClusterSettings { undated, ..cluster.next_settings() }));
        }
    }

    fn undated(&self, Cluster { now, settings, .. }: &Cluster, is_bound_raised: bool) -> Undated {
        let (mut undated, lead_ms) = (settings.undated.clone(), self.tso.lead_ms(*now));
        if lead_ms == 0 && settings.restore.is_none() {
            undated.close(now.wall);
        }
        let first_feed_ms = settings.feeds.list.iter().map(|feed| feed.id).min();
        let Some(first_feed_ms) =
            first_feed_ms.filter(|_| settings.cluster_version.has(Feature::UndatedTimes))
        else {
            return undated;
        };
        // The leader before this one may have ended anywhere in its window.
        let last_ms = self.tso.last().physical_ms;
        let last_dated = WallTime(last_ms.saturating_sub(if self.has_given { 0 } else { TSO_WINDOW_MS }));
        if lead_ms > TSO_WINDOW_MS {
            // A jump back into the times that one as long has skipped corrects it.
            let is_correction =
                undated.find(now.wall).is_some_and(|(from, to)| to.0 - from.0 >= lead_ms - TSO_WINDOW_MS);
            undated.add(if is_correction { now.wall } else { last_dated }, Undated::OPEN);
            // Otherwise the present clock may be the wrong one, by years. So only the times that it has shown lose their date.
            if undated.find(now.wall).is_none_or(|(_, to)| to.0 - now.wall.0 < UNDATED_STEP_MS / 2) {
                undated.add(WallTime(now.wall.0.saturating_sub(1)), WallTime(now.wall.0 + UNDATED_STEP_MS));
            }
        }
        // Stores with feeds ask all the time.
        if is_bound_raised && now.wall.0 > last_ms.max(first_feed_ms).saturating_add(TSO_PAUSE_MAX_MS) {
            undated.add(last_dated.max(WallTime(first_feed_ms)), now.wall);
        }
        // No client can see the partial data of a restore.
        if settings.restore.is_some() {
            undated.add(now.wall, Undated::OPEN);
        }
        undated
    }

    pub(super) fn on_bound_committed(&mut self, now: Now) {
        let commits = now.monotonic.since(self.drafted_at) * TSO_WINDOW_COMMITS;
        self.short_window_ms =
            u64::try_from(commits.as_millis()).unwrap_or(u64::MAX).clamp(TSO_WINDOW_MIN_MS, TSO_WINDOW_MS);
        self.is_used = false;
    }

    pub(super) fn callers(&self) -> impl Iterator<Item = Caller> {
        let given = self.confirming.iter().flat_map(|(_, given)| given).map(|(caller, _)| *caller);
        self.waiting.iter().map(|(caller, _)| *caller).chain(given)
    }
}
