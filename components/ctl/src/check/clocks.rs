//! The traces that a wrong clock has left in the state of a cluster.

use std::time::Duration;

use proto::admin::{ClockLeads, Vitals};

use super::{Finding, Severity, Topic};
use crate::units;

/// Returns the findings for the whole cluster.
pub(super) fn leads(vitals: &[Vitals]) -> Vec<Finding> {
    let all = || vitals.iter().filter_map(|vitals| vitals.clock_leads);
    let highest = |lead_of: fn(&ClockLeads) -> u64| all().map(|leads| lead_of(&leads)).max().unwrap_or(0);
    let about = |lead_ms| units::about(Duration::from_millis(lead_ms));
    let wrong = |code, what, next: &str| Finding::new((code, Topic::Clock, Severity::Wrong), what, next);
    let mut found = Vec::new();

    if let count @ 1.. = all().map(|leads| leads.region_count).sum::<u64>() {
        let (regions, lead) = (units::counted(count, "region"), about(highest(|it| it.region_clock_millis)));
        let what = format!(
            "{regions} accepted writes at a time that is still {lead} ahead: values written with a TTL at that time expire that much later"
        );
        found.push(wrong("clock-ahead", what, "write those values again"));
    }
    let timestamp_ms = highest(|leads| leads.timestamp_millis);
    if timestamp_ms > 0 {
        let what = format!("timestamps are {} ahead of the clocks, and never go back", about(timestamp_ms));
        found.push(wrong("timestamps-ahead", what, "do not read the time of day from timestamps"));
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::explain::explain;

    const DAY_MS: u64 = 86_400_000;

    fn found(stores: &[ClockLeads]) -> Vec<Finding> {
        let vitals = |it: &ClockLeads| Vitals { clock_leads: Some(*it), ..Vitals::default() };
        let found = leads(&stores.iter().map(vitals).collect::<Vec<_>>());
        assert!(found.iter().all(|finding| explain(finding.code).is_ok()), "{found:?}");
        found
    }

    #[test]
    fn each_kind_of_lead_makes_one_finding_for_all_stores() {
        let ahead = ClockLeads { region_clock_millis: DAY_MS, region_count: 2, timestamp_millis: DAY_MS };
        assert!(found(&[ClockLeads::default()]).is_empty());
        let [regions, timestamps] = &found(&[ahead, ahead])[..] else { panic!("not two findings") };
        assert!(regions.what.starts_with("4 regions"), "{regions:?}");
        assert_eq!([regions.code, timestamps.code], ["clock-ahead", "timestamps-ahead"]);
    }
}
