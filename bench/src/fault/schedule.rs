//! The times and actions of a run's faults, from its seed.

use std::time::Duration;

use clap::ValueEnum;
use types::Random;

use super::{Action, Fault, Timing, Victim};
use crate::{
    limits::{FAULT_INTERVAL_MIN, FAULT_LENGTH, FAULT_REPEATS_MAX},
    spawn::voter_count,
    system::System,
};

/// One occurrence of a fault.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Step {
    /// The time from the end of the warm-up.
    pub(super) at: Duration,
    pub(super) action: Action,
    pub(super) victim: Option<Victim>,
    pub(super) length: Duration,
    /// The seed of the choices that depend on the state of the cluster.
    pub(super) seed: u64,
}

/// Returns the steps of all faults in the order of their times, or the reason why a fault cannot happen in this run. `extent`
/// is absent if the run ends after a number of requests.
pub(crate) fn schedule(
    faults: &[Fault],
    system: System,
    store_count: usize,
    extent: Option<Duration>,
    seed: u64,
) -> Result<Vec<Step>, String> {
    let mut random = Random::new(seed);
    let mut steps = Vec::new();
    for fault in faults {
        let refusal = |reason| format!("--fault '{fault}': {reason}");
        let actions: Vec<_> = match fault.action {
            Some(action) => vec![check(action, system, store_count).map_err(refusal)?],
            None => Action::value_variants().iter().flat_map(|it| check(*it, system, store_count)).collect(),
        };
        if let Some(Victim::Store(number)) = fault.victim
            && !(1..=store_count).contains(&number)
        {
            return Err(refusal(format!("there is no store {number}; the stores are 1 to {store_count}")));
        }
        if fault.victim == Some(Victim::Follower) && store_count == 1 {
            return Err(refusal("a single store has no follower".to_owned()));
        }
        let length = fault.length.unwrap_or_else(|| match fault.timing {
            // The store is back before the next fault, also one that comes early.
            Timing::Every(interval) => FAULT_LENGTH.min(interval * 2 / 5),
            Timing::At(_) | Timing::AtRandom => FAULT_LENGTH,
        });
        for at in times(fault, extent, &mut random).map_err(refusal)? {
            let action = actions[random.place(actions.len())];
            steps.push(Step { at, action, victim: fault.victim, length, seed: random.draw() });
        }
    }
    steps.sort_by_key(|step| step.at);
    Ok(steps)
}

fn check(action: Action, system: System, store_count: usize) -> Result<Action, String> {
    match action {
        Action::Split if system == System::Etcd => Err("etcd has no regions".to_owned()),
        Action::Move | Action::Transfer if system != System::Sheaf => {
            Err("only Sheaf supports this fault".to_owned())
        }
        Action::Move if store_count == voter_count(store_count) => {
            Err(format!("a move needs a store without a replica: --spawn {}", store_count + 1))
        }
        Action::Transfer if voter_count(store_count) == 1 => {
            Err("a transfer needs a follower: --spawn 3".to_owned())
        }
        Action::Kill | Action::Pause | Action::Restart | Action::Split | Action::Move | Action::Transfer => {
            Ok(action)
        }
    }
}

fn times(fault: &Fault, extent: Option<Duration>, random: &mut Random) -> Result<Vec<Duration>, String> {
    let end = extent.unwrap_or(Duration::MAX);
    match fault.timing {
        Timing::At(time) | Timing::Every(time) if time >= end => Err(format!("the run ends after {end:?}")),
        Timing::At(time) => Ok(vec![time]),
        // The run has time to show its usual latency before, and to come back to it afterwards.
        Timing::AtRandom => {
            Ok(vec![extent.ok_or("a random time needs --duration")?.mul_f64(0.2 + 0.4 * random.fraction())])
        }
        Timing::Every(interval) if interval < FAULT_INTERVAL_MIN => {
            Err(format!("the shortest interval is {FAULT_INTERVAL_MIN:?}"))
        }
        Timing::Every(interval) => {
            let mut pause =
                || if fault.action.is_some() { interval } else { interval / 2 + random.delay(interval) };
            let first = pause().min(interval);
            let times = std::iter::successors(Some(first), |last| Some(*last + pause()));
            let times: Vec<_> = times.take_while(|time| *time < end).take(FAULT_REPEATS_MAX + 1).collect();
            if extent.is_some() && times.len() > FAULT_REPEATS_MAX {
                return Err(format!("it would happen more than {FAULT_REPEATS_MAX} times"));
            }
            Ok(times)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn steps(text: &str, system: System, store_count: usize, seed: u64) -> Result<Vec<Step>, String> {
        schedule(&[text.parse().unwrap()], system, store_count, Some(Duration::from_secs(600)), seed)
    }

    #[test]
    fn a_seed_fixes_random_faults_and_none_overlaps_the_next() {
        let drawn = |seed| steps("random every 5s", System::Sheaf, 4, seed).unwrap();
        assert!(drawn(1) == drawn(1) && drawn(1) != drawn(2));
        assert!(drawn(1).windows(2).all(|pair| pair[0].at + pair[0].length < pair[1].at));
        assert!(
            Action::value_variants().iter().all(|action| drawn(1).iter().any(|step| step.action == *action))
        );
        assert!(
            steps("random every 5s", System::Etcd, 3, 1).unwrap().iter().all(|step| step.action.hits_store())
        );
    }

    #[test]
    fn a_fault_that_cannot_happen_is_refused() {
        for (text, system, cause) in [
            ("kill 4 at 1s", System::Sheaf, "there is no store 4"),
            ("kill 0 at 1s", System::Sheaf, "there is no store 0"),
            ("kill at 10min", System::Sheaf, "ends after 600s"),
            ("split every 10ms", System::Sheaf, "shortest interval"),
            ("move at 1s", System::Sheaf, "--spawn 4"),
            ("transfer at 1s", System::Tikv, "only Sheaf"),
            ("split at 1s", System::Etcd, "no regions"),
        ] {
            assert!(steps(text, system, 3, 1).unwrap_err().contains(cause), "{text}");
        }
    }
}
