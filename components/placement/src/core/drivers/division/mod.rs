//! Regions that begin at given keys, whichever regions hold the keys now: PD's `SplitRegions`.
//!
//! [`Division`] decides; it has no clock and no connection. The caller starts with [`Event::Continue`], carries out each
//! [`Action`] and reports what came of it. It may stop at any time: [`Division::outcome`] says what has been done by then, and the
//! client can ask for the rest again.
//!
//! The directory may be behind, and others may split the same regions meanwhile. So each round reads the directory anew and
//! splits what is left. A region that has a newer epoch than the directory knew has been split by another caller; that costs no
//! retry, because it cannot happen for ever.

mod plan;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use types::{Epoch, KeyMode, KeyRange, Region, RegionId, RegionRoute};

use self::plan::Plan;
use crate::core::{
    api::{Error, Result, SplitRequest, check_boundaries},
    limits::{DIVISION_KEYS_MAX, DIVISION_PAUSE, DIVISION_RETRIES, SCAN_REGIONS_MAX},
};

#[derive(Debug)]
pub struct Division {
    plan: Plan,
    retries_left: u64,
    /// The keys of this round whose regions the directory has not returned yet.
    unscanned: KeyRange,
    /// Splits of this round that are not answered.
    running_count: usize,
    failures: Vec<Error>,
    /// The newest epochs for which the directory was awaited.
    awaited: BTreeMap<RegionId, Epoch>,
}

#[derive(Debug)]
pub enum Event {
    /// The division begins, or what [`Action::Wait`] or [`Action::AwaitRegions`] waited for is over.
    Continue,
    /// The directory has answered [`Action::Scan`].
    Scanned(Result<Vec<RegionRoute>>),
    /// One split of [`Action::Split`] has ended: with the divided region and its new ones, or with an error.
    Split(Result<Vec<Region>>),
}

#[derive(Debug, PartialEq, Eq)]
pub enum Action {
    /// Ask the directory for the regions that hold these keys.
    Scan(KeyRange),
    /// Carry out these splits, several at one time.
    Split(Vec<SplitRequest>),
    /// Nothing: other splits are still running.
    None,
    /// Wait until the directory knows these regions at these epochs.
    AwaitRegions(Vec<(RegionId, Epoch)>),
    Wait(Duration),
    /// Answer the client. The last action.
    Finish(Result<Outcome>),
}

/// The result of a division.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The share of the keys at which regions begin now.
    pub finished_percent: u64,
    /// The regions that were made.
    pub born: Vec<RegionId>,
}

impl Division {
    /// Begins a division at `keys`. With `retry_limit` 0 the number of retries is [`DIVISION_RETRIES`].
    pub fn new(key_mode: KeyMode, keys: Vec<Bytes>, retry_limit: u64) -> Result<Division> {
        if keys.len() > DIVISION_KEYS_MAX {
            return Err(Error::Invalid(format!(
                "{} keys are too many for one call: split at {DIVISION_KEYS_MAX} at most, and then at the others",
                keys.len()
            )));
        }
        check_boundaries(&keys, key_mode)?;
        Ok(Division {
            plan: Plan::new(keys),
            retries_left: if retry_limit == 0 { DIVISION_RETRIES } else { retry_limit },
            unscanned: KeyRange::default(),
            running_count: 0,
            failures: Vec::new(),
            awaited: BTreeMap::new(),
        })
    }

    /// Returns what has been done so far.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        Outcome { finished_percent: self.plan.finished_percent(), born: self.plan.born().to_vec() }
    }

    /// Returns what the caller does next.
    pub fn on(&mut self, event: Event) -> Action {
        match event {
            Event::Continue => self.begin_round(),
            Event::Scanned(Ok(routes)) => self.on_scanned(routes),
            Event::Scanned(Err(error)) => Action::Finish(Err(error)),
            Event::Split(result) => {
                self.running_count -= 1;
                match result {
                    Ok(regions) => self.plan.on_split(regions),
                    Err(error) => self.failures.push(error),
                }
                match self.running_count {
                    0 if self.failures.is_empty() => self.split(),
                    0 => self.on_failures(),
                    _ => Action::None,
                }
            }
        }
    }

    fn begin_round(&mut self) -> Action {
        match self.plan.span() {
            Some(range) => {
                self.unscanned = range.clone();
                Action::Scan(range)
            }
            None => self.finish(),
        }
    }

    fn on_scanned(&mut self, routes: Vec<RegionRoute>) -> Action {
        let is_page_full = routes.len() >= SCAN_REGIONS_MAX;
        let last = routes.last().map(|route| route.region.range.clone()).unwrap_or_default();
        self.plan.learn(routes);
        if is_page_full && last.end() < self.unscanned.end() {
            self.unscanned.start_key = last.end_key;
            return Action::Scan(self.unscanned.clone());
        }
        self.split()
    }

    /// Begins the next splits, or finishes where none is left.
    fn split(&mut self) -> Action {
        let requests = self.plan.requests();
        if requests.is_empty() {
            return self.finish();
        }
        self.running_count = requests.len();
        Action::Split(requests)
    }

    fn on_failures(&mut self) -> Action {
        let failures = std::mem::take(&mut self.failures);
        if let Some(newer) = self.newer_epochs(&failures) {
            return Action::AwaitRegions(newer);
        }
        if self.retries_left > 0 {
            self.retries_left -= 1;
            return Action::Wait(DIVISION_PAUSE);
        }
        let failure = failures.into_iter().next_back();
        tracing::info!(?failure, "no retry is left, and no region begins at some of the keys");
        match failure {
            // The client learns why only where nothing was done: the outcome has no room for both.
            Some(error @ Error::Busy { .. }) if self.plan.born().is_empty() => Action::Finish(Err(error)),
            Some(_) | None => self.finish(),
        }
    }

    /// Returns the regions that have newer epochs than the directory knew, with these epochs. `None` if anything else has failed,
    /// or if one of the epochs was awaited before.
    fn newer_epochs(&mut self, failures: &[Error]) -> Option<Vec<(RegionId, Epoch)>> {
        let epoch_of = |failure: &Error| {
            if let Error::EpochNotMatch { region_id, current } = failure {
                Some((*region_id, *current))
            } else {
                None
            }
        };
        let newer: Vec<(RegionId, Epoch)> = failures.iter().map(epoch_of).collect::<Option<_>>()?;
        let is_news =
            |(id, epoch): &(RegionId, Epoch)| self.awaited.get(id).is_none_or(|known| epoch.is_after(*known));
        let are_all_news = newer.iter().all(is_news);
        self.awaited.extend(newer.iter().copied());
        are_all_news.then_some(newer)
    }

    fn finish(&self) -> Action {
        Action::Finish(Ok(self.outcome()))
    }
}
