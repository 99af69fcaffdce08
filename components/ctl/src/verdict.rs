//! The state of a cluster in one word and one sentence, for `status`, `check` and the console (docs/reference/health.md).

use std::collections::BTreeMap;

use proto::{
    admin::{ClusterStatusResponse, Period, RegionProblem, Vitals},
    vocabulary::{PeerRole, Region},
};
use serde::Serialize;
use types::Reason;

use crate::{
    links::{broken_links, delayed_lanes, first_blocked_link},
    machines, units, zones,
};

/// The least share of refused requests, and their least rate, on a store that is overloaded. The hand-over of a leadership
/// refuses a few, too.
pub(crate) const OVERLOAD_SHARE_MIN: f64 = 0.05;
pub(crate) const OVERLOAD_PER_SECOND_MIN: f64 = 2.0;

/// The advice for stores that cannot start with their directories.
const RECOVERY: &str = "If one cannot start: sheaf recover plan for a lost disk, sheaf explain older-copy for an outdated directory.";

/// The state of a cluster in one word.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Verdict {
    /// Every region can be read and written and has all its replicas, and no store has a fault or is overloaded.
    Healthy,
    /// Every region can be read and written.
    Degraded,
    /// Something cannot be read, or cannot be written.
    Unavailable,
}

/// A verdict with its reason.
#[derive(Debug)]
pub(crate) struct Judgement {
    pub(crate) verdict: Verdict,
    /// The worst problem of regions as `sheaf explain` names it, and the number of regions that have it.
    pub(crate) problem: Option<(&'static str, u64)>,
    /// The reason in one line. Further lines give advice.
    pub(crate) text: String,
    pub(crate) next: Option<&'static str>,
}

impl Judgement {
    pub(crate) fn of(status: &ClusterStatusResponse) -> Judgement {
        outage(status).or_else(|| degradation(status)).unwrap_or_else(|| health(status))
    }

    /// Returns the verdict and its reason, as people read them.
    pub(crate) fn summary(&self) -> String {
        let word = match self.verdict {
            Verdict::Healthy => "Healthy.",
            Verdict::Degraded => "Degraded.",
            Verdict::Unavailable => "UNAVAILABLE:",
        };
        format!("{word} {}", self.text)
    }
}

/// Returns the worst reason for which something cannot be read or written.
fn outage(status: &ClusterStatusResponse) -> Option<Judgement> {
    let found = |code, count, text: String, next| {
        Some(Judgement {
            verdict: Verdict::Unavailable,
            problem: Some((code, count)),
            text,
            next: Some(next),
        })
    };
    let regions = |count: u64| format!("{count} of {} regions", status.region_count);
    let group_has = |problem| status.placement_group_problems().any(|found| found == problem);
    let (lost, unwritable) = (status.regions_without_majority_count, status.regions_without_writes_count);
    let (leaderless, unreadable) = (status.regions_without_leader_count, status.regions_without_reads_count);
    let link =
        first_blocked_link(status).map(|link| format!(" Check the network: {link}.")).unwrap_or_default();
    if status.settings.is_none() {
        return found("no-leader", 0, "the store belongs to no cluster yet.".to_owned(), "sheaf init");
    }
    if let Some(vitals) = status.vitals.iter().find(|vitals| !vitals.unreadable_rows.is_empty()) {
        let text = format!(
            "placement on store {} cannot read its rows: {}.\n\
             Keep all data directories, and start the stores with the binary that wrote them, or with a newer one.",
            vitals.store_id, vitals.unreadable_rows
        );
        return found("unreadable-row", 0, text, "sheaf debug bundle");
    }
    if lost > 0 {
        let text = format!(
            "{} can be neither read nor written. Most of their replicas are on stores that are down.\n\
             Start these stores with the data directories that they had. \
             Erase nothing: their disks may hold the only replicas.\n{RECOVERY}",
            regions(lost)
        );
        return found("no-majority", lost, text, "sheaf region list --problem no-majority");
    }
    if unwritable > 0 {
        let mut text = format!("{} cannot be written.{}{link}", regions(unwritable), faults(status));
        // Without placement, a replica whose log has diverged still counts towards a majority.
        if status.is_from_memory && status.stores.iter().any(|store| !store.is_alive) {
            text += &format!("\nStart the stores that are down.\n{RECOVERY}");
        }
        return found("no-writes", unwritable, text, "sheaf region list --problem no-writes");
    }
    if group_has(RegionProblem::NoWrites) {
        let text = format!(
            "the placement group cannot be written, so regions neither split nor move.{}{link}",
            faults(status)
        );
        return found("no-writes", 0, text, "sheaf region show 1");
    }
    if status.is_from_memory || group_has(RegionProblem::NoMajority) {
        let text = "placement does not answer. Regions neither split nor move, and clients get no timestamps.\n\
                    Start the stores that are down with the data directories that they had.";
        return found("no-majority", 0, format!("{text}\n{RECOVERY}"), "sheaf store list");
    }
    if leaderless > 0 {
        let mut text = format!("{} {} no leader.{link}", regions(leaderless), units::have(leaderless));
        if status.stores.iter().any(|store| !store.is_alive) {
            text += &format!("\nStart the stores that are down.\n{RECOVERY}");
        }
        return found("no-leader", leaderless, text, "sheaf region list --problem no-leader");
    }
    if unreadable > 0 {
        let text = format!("{} may fail reads.{}", regions(unreadable), faults(status));
        return found("no-reads", unreadable, text, "sheaf region list --problem no-reads");
    }
    None
}

/// Returns the worst reason for which a cluster that serves is not healthy.
fn degradation(status: &ClusterStatusResponse) -> Option<Judgement> {
    let (few, faults) = (status.regions_with_few_copies_count, faults(status));
    let is_overloaded = |vitals: &&Vitals| vitals.recent.as_ref().and_then(refused_percent).is_some();
    let overloaded: Vec<_> =
        status.vitals.iter().filter(is_overloaded).map(|vitals| vitals.store_id).collect();
    let corrupt = status.regions_damaged_count;
    let (problem, lack, next) = if corrupt > 0 {
        let lack = format!("{corrupt} of {} {} a corrupt replica", status.region_count, units::have(corrupt));
        (Some(("damaged", corrupt)), lack, "sheaf region list --problem damaged")
    } else if few > 0 {
        let lack =
            format!("{few} of {} {} fewer replicas than configured", status.region_count, units::have(few));
        (Some(("few-copies", few)), lack, "sheaf region list --problem few-copies")
    } else if status.placement_group_problems().any(|problem| problem == RegionProblem::FewCopies) {
        let lack = "the placement group has fewer replicas than configured".to_owned();
        (Some(("few-copies", 0)), lack, "sheaf region show 1")
    } else if !faults.is_empty() {
        (None, "not every store is healthy".to_owned(), "sheaf check")
    } else if let Some(links) = broken_links(status).first() {
        (None, links.to_string(), "sheaf check")
    } else if let Some(lane) = delayed_lanes(status).find(|lane| lane.1.is_stuck) {
        (None, lane.to_string(), "sheaf check")
    } else if !overloaded.is_empty() {
        (None, format!("requests are refused as busy on {}", units::stores(&overloaded)), "sheaf check")
    } else {
        return None;
    };
    let mut text = format!("Every region can be read and written, but {lack}.{faults}");
    let (store_count, wanted) = (status.stores.len() as u64, u64::from(status.copies_wanted));
    if problem.is_some() && store_count < wanted {
        let (stores, missing) = (units::counted(store_count, "store"), wanted - store_count);
        text += &format!(" The cluster has {stores} for {wanted} replicas: add {missing} more.");
    }
    Some(Judgement { verdict: Verdict::Degraded, problem, text, next: Some(next) })
}

fn health(status: &ClusterStatusResponse) -> Judgement {
    let may_fail = match stores_that_may_fail(status) {
        0 if status.copies_wanted == 1 => "No store may fail: the cluster keeps one replica.".to_owned(),
        0 => "No store may fail.".to_owned(),
        1 => format!("Any one store may fail.{}{}", zones::sentence(status), machines::sentence(status)),
        count => {
            format!("Any {count} stores may fail.{}{}", zones::sentence(status), machines::sentence(status))
        }
    };
    let text = format!("Every region can be read and written. {may_fail}");
    Judgement { verdict: Verdict::Healthy, problem: None, text, next: None }
}

/// Returns a sentence for each kind of fault that stores have, with a space before it.
fn faults(status: &ClusterStatusResponse) -> String {
    let mut stores = BTreeMap::<&str, Vec<u64>>::new();
    for vitals in &status.vitals {
        let reasons = vitals.unfit_reasons.iter().filter(|reason| !Reason::is_harmless_name(reason));
        reasons.for_each(|reason| stores.entry(reason).or_default().push(vitals.store_id));
    }
    let sentence = |(reason, ids): (&str, Vec<u64>)| {
        let fault = match Reason::from_name(reason) {
            Some(Reason::DiskFull) => "The disk is full",
            Some(Reason::LogStuck) => "Disk writes hang",
            Some(Reason::ApplyStuck) => "Writes of the data engine hang",
            Some(Reason::ReadStuck) => "Disk reads hang",
            Some(Reason::LinksStuck) => "The links carry no entries",
            Some(Reason::Corrupt) => "Data is corrupt",
            Some(Reason::Stopping) => "The process is stopping",
            Some(_) | None => &format!("The fault {reason} is"),
        };
        format!(" {fault} on {}.", units::stores(&ids))
    };
    stores.into_iter().map(sentence).collect()
}

/// Returns the share of its requests that a store has refused for its limits; `None` if it is not overloaded.
pub(crate) fn refused_percent(period: &Period) -> Option<f64> {
    let served: f64 = period.writes.iter().chain(&period.reads).map(|requests| requests.per_second).sum();
    let refused = period.overload_refusals_per_second;
    let share = refused / (refused + served);
    (refused >= OVERLOAD_PER_SECOND_MIN && share >= OVERLOAD_SHARE_MIN).then_some(100.0 * share)
}

/// Returns the number of stores whose loss no region would notice, in a cluster whose regions have all their replicas.
pub(crate) fn stores_that_may_fail(status: &ClusterStatusResponse) -> usize {
    let spare = |voter_count: usize| voter_count.saturating_sub(1) / 2;
    let live = status.stores.iter().filter(|store| store.is_alive).count();
    let voters = |group: &Region| group.peers.iter().filter(|peer| peer.role() == PeerRole::Voter).count();
    let placement = status.placement_group.as_ref().map_or(0, voters);
    spare(live.min(status.copies_wanted as usize)).min(spare(placement))
}

#[cfg(test)]
pub(crate) mod tests {
    use proto::{
        admin::{LaneDelay, Requests},
        placement::{SettingsRow, StoreRow, StoreView},
        vocabulary::Peer,
    };
    use serde_json::json;

    use super::*;
    use crate::{check::findings, explain::explain};

    /// Returns the status of three sound stores with twelve regions.
    pub(crate) fn whole() -> ClusterStatusResponse {
        let store = |id| StoreView {
            store: Some(StoreRow { id, ..StoreRow::default() }),
            is_alive: true,
            ..StoreView::default()
        };
        let peer = |id| Peer { id, store_id: id, role: PeerRole::Voter.into() };
        ClusterStatusResponse {
            settings: Some(SettingsRow { voter_count: 3, ..SettingsRow::default() }),
            placement_group: Some(Region { peers: [1, 2, 3].map(peer).into(), ..Region::default() }),
            region_count: 12,
            copies_wanted: 3,
            stores: [1, 2, 3].map(store).into(),
            vitals: [1, 2, 3].map(|store_id| Vitals { store_id, ..Vitals::default() }).into(),
            ..ClusterStatusResponse::default()
        }
    }

    pub(crate) fn stuck(lane: &str, to_store_id: u64) -> LaneDelay {
        LaneDelay { to_store_id, lane: lane.to_owned(), is_stuck: true, ..LaneDelay::default() }
    }

    /// Returns the codes that `check` shows, each of which `explain` knows.
    pub(crate) fn codes(status: &ClusterStatusResponse) -> Vec<String> {
        let code = |finding| json!(finding)["code"].as_str().expect("a code").to_owned();
        let codes: Vec<_> = findings(status).into_iter().map(code).collect();
        assert!(codes.iter().all(|code| explain(code).is_ok()), "{codes:?}");
        codes
    }

    #[test]
    fn a_recovery_is_advised_while_placement_is_silent_and_a_store_is_down() {
        let mut status =
            ClusterStatusResponse { regions_without_writes_count: 1, is_from_memory: true, ..whole() };
        let is_advised = |status: &_| outage(status).is_some_and(|it| it.text.contains(RECOVERY));
        assert!(!is_advised(&status));
        status.stores[1].is_alive = false;
        assert!(is_advised(&status));
    }

    #[test]
    fn the_verdict_names_the_worst_problem() {
        type Change = fn(&mut ClusterStatusResponse);
        let ever_worse: [(Change, &str, &str); 12] = [
            (|_| {}, "Healthy. Every region can be read and written. Any one store may fail.", ""),
            (
                |status| status.push_placement_group_problems(RegionProblem::FewCopies),
                "Degraded. Every region can be read and written, but the placement group has fewer",
                "few-copies",
            ),
            (
                |status| status.regions_with_few_copies_count = 12,
                "Degraded. Every region can be read and written, but 12 of 12 have fewer",
                "few-copies",
            ),
            (
                |status| status.regions_damaged_count = 1,
                "Degraded. Every region can be read and written, but 1 of 12 has a corrupt replica",
                "damaged",
            ),
            (
                |status| status.regions_without_reads_count = 2,
                "UNAVAILABLE: 2 of 12 regions may fail reads",
                "no-reads",
            ),
            (
                |status| status.regions_without_leader_count = 1,
                "UNAVAILABLE: 1 of 12 regions has no leader",
                "no-leader",
            ),
            (|status| status.is_from_memory = true, "UNAVAILABLE: placement does not answer", "no-majority"),
            (
                |status| status.push_placement_group_problems(RegionProblem::NoWrites),
                "UNAVAILABLE: the placement group cannot be written",
                "no-writes",
            ),
            (
                |status| status.regions_without_writes_count = 3,
                "UNAVAILABLE: 3 of 12 regions cannot be written",
                "no-writes",
            ),
            (
                |status| status.regions_without_majority_count = 6,
                "UNAVAILABLE: 6 of 12 regions can be neither",
                "no-majority",
            ),
            (
                |status| status.vitals[0].unreadable_rows = "a row".into(),
                "UNAVAILABLE: placement on store 1",
                "unreadable-row",
            ),
            (|status| status.settings = None, "UNAVAILABLE: the store belongs to no cluster", "no-leader"),
        ];
        let mut status = whole();
        for (change, beginning, code) in ever_worse {
            change(&mut status);
            let summary = Judgement::of(&status).summary();
            assert!(summary.starts_with(beginning), "{summary}");
            assert_eq!(codes(&status).concat(), code);
        }
    }

    /// The server's tests compare the same rows with the problems that it reports, and ensure that each reason has a row.
    #[test]
    fn every_reason_of_a_store_has_the_documented_verdict_and_finding() {
        let (_, section) = include_str!("../../../docs/reference/health.md")
            .split_once("## A store is unfit")
            .expect("it is there");
        let rows = section
            .lines()
            .take_while(|line| !line.starts_with("## "))
            .filter(|line| line.starts_with("| `"));
        let rows: Vec<Vec<_>> = rows
            .map(|row| row.split('|').skip(1).map(|cell| cell.trim().replace('`', "")).collect())
            .collect();
        assert!(rows.len() >= 7);
        for row in rows {
            for (unfit_count, cell) in [(1, &row[1]), (3, &row[2])] {
                let (word, problem) = cell.split_once(": ").unwrap_or((cell, ""));
                let mut status = whole();
                status.vitals[..unfit_count]
                    .iter_mut()
                    .for_each(|vitals| vitals.unfit_reasons.push(row[0].clone()));
                let is_healthy = Judgement::of(&status).verdict == Verdict::Healthy;
                assert_eq!(is_healthy, word == "Healthy", "{row:?}, on a store without regions");

                status.regions_with_few_copies_count = (!problem.is_empty()).into();
                status.regions_without_writes_count = (problem == "no-writes").into();
                status.regions_without_reads_count = (problem == "no-reads").into();
                let summary = Judgement::of(&status).summary();
                assert!(summary.starts_with(word) && !summary.contains("The fault"), "{row:?}: {summary}");
                assert_eq!(summary.contains(" on store"), !is_healthy, "{summary}");
                let of_regions = (!problem.is_empty()).then_some(problem);
                let wanted: Vec<_> =
                    of_regions.into_iter().chain(vec![row[3].as_str(); unfit_count]).collect();
                assert_eq!(codes(&status), wanted, "{row:?}");
            }
        }
    }

    #[test]
    fn a_reason_of_a_later_version_is_a_fault() {
        let mut status = whole();
        status.vitals[1].unfit_reasons.push("on_fire".to_owned());
        assert!(Judgement::of(&status).summary().ends_with("healthy. The fault on_fire is on store 2."));
    }

    #[test]
    fn a_broken_link_is_not_healthy() {
        let mut status = whole();
        status.vitals[1].unheard_store_ids.push(3);
        assert_eq!(Judgement::of(&status).verdict, Verdict::Degraded);
    }

    #[test]
    fn writes_that_wait_behind_a_stuck_lane_are_blamed_on_the_link_and_not_on_the_load() {
        let mut status = ClusterStatusResponse { regions_without_writes_count: 1, ..whole() };
        status.vitals[0].recent = Some(Period { overload_refusals_per_second: 9.0, ..Period::default() });
        let advice = |status: &ClusterStatusResponse| json!(findings(status))[1]["next"][0].clone();
        assert_eq!(advice(&status), "sheaf top");
        status.vitals[0].lane_delays.push(stuck("append", 2));
        assert_eq!(codes(&status), ["no-writes", "overloaded", "broken-link"]);
        assert_eq!(advice(&status), "fix its stuck links first: sheaf explain broken-link");
        let summary = Judgement::of(&status).summary();
        assert!(summary.contains("Check the network: the link from store 1 to store 2"), "{summary}");
    }

    #[test]
    fn a_store_that_votes_without_a_witness_is_a_finding() {
        let mut status = whole();
        status.vitals[0].missing_witness_store_ids.push(3);
        assert_eq!(codes(&status), ["no-witness"]);
    }

    #[test]
    fn a_store_is_overloaded_if_it_refuses_a_share_of_its_requests() {
        for (refused, served, is_overloaded) in
            [(0.0, 0.0, false), (1.0, 0.0, false), (40.0, 1e3, false), (60.0, 1e3, true), (2.0, 0.0, true)]
        {
            let mut status = whole();
            status.vitals[2].recent = Some(Period {
                overload_refusals_per_second: refused,
                writes: Some(Requests { per_second: served, ..Requests::default() }),
                ..Period::default()
            });
            assert_eq!(
                Judgement::of(&status).verdict == Verdict::Degraded,
                is_overloaded,
                "{refused} and {served}"
            );
            assert_eq!(codes(&status) == ["overloaded"], is_overloaded);
        }
    }
}
