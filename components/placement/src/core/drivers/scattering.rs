//! Regions that are spread over the stores, as far as the client waits for it: PD's `ScatterRegion`.
//!
//! [`Scattering`] decides; it has no clock and no connection. The caller starts with [`Event::Continue`], carries out each
//! [`Action`] and reports what came of it. It may stop at any time: [`Scattering::outcome`] says what has been done by then.
//!
//! Placement moves a limited number of regions at one time. So the call is repeated for the regions that have not begun to move.
//! Rounds in which none begins use up the retries; the others do not.

use std::{collections::BTreeSet, time::Duration};

use types::RegionId;

use crate::core::{
    api::{Error, Result, ScatterRequest, request::Scattered},
    limits::{
        SCATTER_PAUSE, SCATTER_PAUSE_MAX, SCATTER_REGIONS_ASKED_MAX, SCATTER_REGIONS_MAX, SCATTER_RETRIES,
        SCATTER_UNKNOWN_RETRIES,
    },
};

#[derive(Debug)]
pub struct Scattering {
    group: String,
    region_count: usize,
    /// Regions that have not begun to move.
    left: BTreeSet<RegionId>,
    /// Regions that do not exist.
    missing: BTreeSet<RegionId>,
    /// Requests of this round that have not been sent, and the answers to the others.
    requests: Vec<ScatterRequest>,
    begun: BTreeSet<RegionId>,
    unknown: BTreeSet<RegionId>,
    retries_left: u64,
    unknown_retries_left: u32,
    pause: Duration,
}

#[derive(Debug)]
pub enum Event {
    /// The call begins, or the time of [`Action::Wait`] is over.
    Continue,
    /// Placement has answered [`Action::Scatter`].
    Scattered(Result<Scattered>),
}

#[derive(Debug, PartialEq, Eq)]
pub enum Action {
    /// Ask placement to scatter these regions.
    Scatter(ScatterRequest),
    Wait(Duration),
    /// Answer the client. The last action.
    Finish(Result<Outcome>),
}

/// The result of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The share of the regions that are where they should be, or on their way.
    pub finished_percent: u64,
    /// The regions that do not exist.
    pub missing: Vec<RegionId>,
    /// The other regions that have not begun to move.
    pub left: Vec<RegionId>,
}

impl Scattering {
    /// Begins a call for these regions. With `retry_limit` 0 the number of retries is [`SCATTER_RETRIES`].
    pub fn new(regions: BTreeSet<RegionId>, group: String, retry_limit: u64) -> Result<Scattering> {
        let region_count = regions.len();
        if region_count > SCATTER_REGIONS_ASKED_MAX {
            return Err(Error::Invalid(format!(
                "{region_count} regions at once: the limit is {SCATTER_REGIONS_ASKED_MAX}"
            )));
        }
        Ok(Scattering {
            group,
            region_count,
            left: regions,
            missing: BTreeSet::new(),
            requests: Vec::new(),
            begun: BTreeSet::new(),
            unknown: BTreeSet::new(),
            retries_left: if retry_limit == 0 { SCATTER_RETRIES } else { retry_limit },
            unknown_retries_left: SCATTER_UNKNOWN_RETRIES,
            pause: SCATTER_PAUSE,
        })
    }

    /// Returns what has been done so far.
    #[must_use]
    pub fn outcome(&self) -> Outcome {
        let finished = self.region_count - self.left.len() - self.missing.len();
        Outcome {
            finished_percent: (100 * finished).checked_div(self.region_count).unwrap_or(100) as u64,
            missing: self.missing.iter().copied().collect(),
            left: self.left.iter().copied().collect(),
        }
    }

    /// Returns what the caller does next.
    pub fn on(&mut self, event: Event) -> Action {
        match event {
            Event::Continue => {
                let ids: Vec<RegionId> = self.left.iter().copied().collect();
                let requests = ids.chunks(SCATTER_REGIONS_MAX).rev();
                let request =
                    |ids: &[RegionId]| ScatterRequest { region_ids: ids.to_vec(), group: self.group.clone() };
                self.requests = requests.map(request).collect();
            }
            Event::Scattered(Ok(answer)) => {
                self.begun.extend(answer.begun);
                self.unknown.extend(answer.missing);
            }
            Event::Scattered(Err(error @ (Error::Unavailable { .. } | Error::Busy { .. }))) => {
                tracing::info!(%error, "placement cannot scatter regions now; the next round repeats them");
            }
            Event::Scattered(Err(error)) => return Action::Finish(Err(error)),
        }
        match self.requests.pop() {
            Some(request) => Action::Scatter(request),
            None => self.end_round(),
        }
    }

    fn end_round(&mut self) -> Action {
        let (begun, unknown) = (std::mem::take(&mut self.begun), std::mem::take(&mut self.unknown));
        // A client that has just split a region knows the new ones before the directory does.
        let may_appear = !unknown.is_empty() && self.unknown_retries_left > 0;
        if may_appear {
            self.unknown_retries_left -= 1;
        } else {
            self.missing.extend(unknown);
        }
        let is_progress = !begun.is_empty() || may_appear;
        self.left.retain(|id| !begun.contains(id) && !self.missing.contains(id));
        if self.left.is_empty() || (!is_progress && self.retries_left == 0) {
            return Action::Finish(Ok(self.outcome()));
        }
        if is_progress {
            self.pause = SCATTER_PAUSE;
        } else {
            self.retries_left -= 1;
            self.pause = SCATTER_PAUSE_MAX.min(self.pause * 2);
        }
        Action::Wait(self.pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(range: std::ops::RangeInclusive<u64>) -> BTreeSet<RegionId> {
        range.map(RegionId).collect()
    }

    /// Placement with room for a few operations: they end while the client pauses.
    struct Placement {
        room: usize,
        known: BTreeSet<RegionId>,
        moved: BTreeSet<RegionId>,
        pauses: Vec<Duration>,
    }

    impl Placement {
        fn drive(&mut self, scattering: &mut Scattering) -> Result<Outcome> {
            let (mut action, mut running) = (scattering.on(Event::Continue), 0);
            loop {
                action = match action {
                    Action::Scatter(request) => {
                        assert!((1..=SCATTER_REGIONS_MAX).contains(&request.region_ids.len()));
                        let mut answer = Scattered::default();
                        for id in request.region_ids {
                            if !self.known.contains(&id) {
                                answer.missing.push(id);
                            } else if running < self.room {
                                running += 1;
                                assert!(self.moved.insert(id), "{id} is named again");
                                answer.begun.push(id);
                            }
                        }
                        scattering.on(Event::Scattered(Ok(answer)))
                    }
                    Action::Wait(pause) => {
                        running = 0;
                        self.pauses.push(pause);
                        assert!(self.pauses.len() < 1_000, "it does not end");
                        if self.pauses.len() == 5 {
                            self.known.insert(RegionId(7_777));
                        }
                        scattering.on(Event::Continue)
                    }
                    Action::Finish(result) => return result,
                };
            }
        }
    }

    #[test]
    fn every_region_gets_its_turn() {
        let mut placement =
            Placement { room: 100, known: ids(1..=3_000), moved: BTreeSet::new(), pauses: vec![] };
        let asked = ids(1..=3_000).into_iter().chain([RegionId(7_777), RegionId(9_999)]).collect();
        let mut scattering = Scattering::new(asked, "table".to_owned(), 1).unwrap();
        let outcome = placement.drive(&mut scattering).unwrap();
        assert_eq!(outcome, Outcome { finished_percent: 99, missing: vec![RegionId(9_999)], left: vec![] });
        assert!(placement.moved.contains(&RegionId(7_777)), "the directory has learnt of it meanwhile");
        assert!(placement.pauses.iter().all(|pause| *pause == SCATTER_PAUSE), "it went on all the time");
    }

    #[test]
    fn pauses_grow_while_nothing_moves_until_no_retry_is_left() {
        let mut placement = Placement { room: 0, known: ids(1..=3), moved: BTreeSet::new(), pauses: vec![] };
        let mut scattering = Scattering::new(ids(1..=3), String::new(), 6).unwrap();
        let outcome = placement.drive(&mut scattering).unwrap();
        assert_eq!(
            outcome,
            Outcome { finished_percent: 0, missing: vec![], left: Vec::from_iter(ids(1..=3)) }
        );
        let millis: Vec<_> = placement.pauses.iter().map(Duration::as_millis).collect();
        assert_eq!(millis, [200, 400, 800, 1_600, 2_000, 2_000]);
    }

    #[test]
    fn an_error_that_does_not_pass_ends_the_call() {
        let mut scattering = Scattering::new(ids(1..=2), String::new(), 0).unwrap();
        assert!(matches!(scattering.on(Event::Continue), Action::Scatter(_)));
        let busy = Error::Busy { reason: "too much waits".to_owned() };
        assert!(matches!(scattering.on(Event::Scattered(Err(busy))), Action::Wait(_)));
        assert!(matches!(scattering.on(Event::Continue), Action::Scatter(_)));
        let invalid = Error::Invalid("the group has a long name".to_owned());
        assert_eq!(scattering.on(Event::Scattered(Err(invalid.clone()))), Action::Finish(Err(invalid)));
    }
}
