//! The traces that a wrong clock or a wrong client id has left in the state of a cluster.

use std::time::Duration;

use proto::admin::{ClockLeads, Vitals};

use super::{Finding, Severity, Topic};
use crate::units;

/// The most by which the leads that two stores report of one time may differ.
const LEAD_ERROR_MAX_MS: u64 = 10_000;

/// The next step in a cluster of version 1, whose rules cannot undo the harm.
const UPGRADE: &str = "sheaf upgrade status";

/// Returns the findings for the whole cluster.
pub(super) fn leads(vitals: &[Vitals]) -> Vec<Finding> {
    let all = || vitals.iter().filter_map(|vitals| vitals.clock_leads);
    let highest = |lead_of: fn(&ClockLeads) -> u64| all().map(|leads| lead_of(&leads)).max().unwrap_or(0);
    let about = |lead_ms| units::about(Duration::from_millis(lead_ms));
    let wrong = |code, what, next: &str| Finding::new((code, Topic::Clock, Severity::Wrong), what, next);
    let is_first_version = vitals.iter().all(|vitals| vitals.cluster_version <= 1);
    let mut found = Vec::new();

    if let count @ 1.. = all().map(|leads| leads.region_count).sum::<u64>() {
        let (effect, next) = if is_first_version {
            ("TTLs do not count down there", UPGRADE)
        } else {
            ("values written with a TTL at that time expire that much later", "write those values again")
        };
        let (regions, lead) = (units::counted(count, "region"), about(highest(|it| it.region_clock_millis)));
        let what = format!("{regions} accepted writes at a time that is still {lead} ahead: {effect}");
        found.push(wrong("clock-ahead", what, next));
    }
    let timestamp_ms = highest(|leads| leads.timestamp_millis);
    if timestamp_ms > 0 {
        let what = format!("timestamps are {} ahead of the clocks, and never go back", about(timestamp_ms));
        let next = if is_first_version { UPGRADE } else { "do not read the time of day from timestamps" };
        found.push(wrong("timestamps-ahead", what, next));
    }
    // From version 2 on, the next write of a session mends this.
    if let Some(leads) = all().max_by_key(|leads| leads.forgotten_millis)
        && leads.forgotten_millis > timestamp_ms + LEAD_ERROR_MAX_MS
        && is_first_version
    {
        let (id, lead) = (leads.forgotten_region_id, about(leads.forgotten_millis));
        let what = format!("region {id} refuses new sessions: it has taken a client id that is {lead} ahead");
        found.push(wrong("sessions-refused", what, UPGRADE));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::explain::explain;

    const DAY_MS: u64 = 86_400_000;

    fn found(cluster_version: u32, stores: &[ClockLeads]) -> Vec<Finding> {
        let vitals =
            |it: &ClockLeads| Vitals { cluster_version, clock_leads: Some(*it), ..Vitals::default() };
        let found = leads(&stores.iter().map(vitals).collect::<Vec<_>>());
        assert!(found.iter().all(|finding| explain(finding.code).is_ok()), "{found:?}");
        found
    }

    fn codes(cluster_version: u32, stores: &[ClockLeads]) -> Vec<&'static str> {
        found(cluster_version, stores).iter().map(|finding| finding.code).collect()
    }

    #[test]
    fn regions_that_are_ahead_make_one_finding_whose_effect_depends_on_the_version() {
        let ahead = ClockLeads { region_clock_millis: DAY_MS, region_count: 2, ..ClockLeads::default() };
        assert!(found(2, &[ClockLeads::default()]).is_empty());
        for (version, effect) in [(1, "do not count down"), (2, "expire that much later")] {
            let [finding] = &found(version, &[ahead, ahead])[..] else { panic!("not one finding") };
            assert!(finding.what.starts_with("4 regions") && finding.what.contains(effect), "{finding:?}");
        }
    }

    #[test]
    fn a_forgotten_id_is_wrong_only_above_the_timestamps() {
        let forgotten =
            ClockLeads { forgotten_millis: DAY_MS, forgotten_region_id: 7, ..ClockLeads::default() };
        let timestamps = ClockLeads { timestamp_millis: DAY_MS, ..ClockLeads::default() };
        assert_eq!(codes(1, &[forgotten]), ["sessions-refused"]);
        assert_eq!(codes(1, &[forgotten, timestamps]), ["timestamps-ahead"]);
        assert!(codes(2, &[forgotten]).is_empty());
    }
}
