//! `sheaf check`: everything that needs attention, each with its next step. `speed.rs` finds the limit of a slow cluster.

mod clocks;
mod connections;
mod history;
pub(crate) mod kinds;
mod links;
mod pins;
mod speed;
mod transactions;

use client::Credentials;
use proto::admin::{ClusterStatusResponse, Period, Vitals, VitalsRequest};
use serde::Serialize;
use serde_json::json;
use types::Reason;

use self::kinds::Kind;
use crate::{
    Code, Context, Result,
    backup::records::Records,
    cert::EXPIRY_WARNING,
    cluster::{StoreLine, is_large, stats_of, store_lines},
    links::{DelayedLane, stuck_appends},
    machines,
    moment::Moment,
    output::{Answer, Reading},
    table::{
        Cell,
        Column::{Left, Wide},
        Table,
    },
    units,
    verdict::{Judgement, Verdict, refused_percent},
    zones,
};

/// Keys of the configuration in which stores differ by nature.
const OWN_KEYS: [&str; 7] = ["addr", "advertise_addr", "certs", "data_dir", "join", "labels", "single"];

/// The flags of `check`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example: sheaf check --only clock,config")]
pub struct Args {
    /// Check only these topics.
    #[arg(long, value_parser = crate::list_item::ListItem(clap::builder::EnumValueParser::<Topic>::new()), value_delimiter = ',', value_name = "TOPIC,…")]
    only: Vec<Option<Topic>>,
    #[command(flatten)]
    reading: Reading,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Topic {
    Regions,
    Stores,
    Disk,
    Clock,
    Config,
    Security,
    Speed,
    Backup,
    Transactions,
}

/// The weight of a finding, the worst one first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
enum Severity {
    Unavailable,
    Wrong,
    Soon,
    Slow,
}

#[derive(Debug, Serialize)]
pub(crate) struct Finding {
    code: &'static str,
    #[serde(skip)]
    topic: Topic,
    severity: Severity,
    what: String,
    /// The number of regions with this problem. Absent: it is not one of their replicas or leaders.
    regions: Option<u64>,
    stores: Vec<u64>,
    since: Option<Moment>,
    next: Vec<String>,
}

pub(crate) async fn run(args: Args) -> Result<Code> {
    let vitals = VitalsRequest { has_history: true, ..VitalsRequest::default() };
    let topics: Vec<_> = args.only.into_iter().flatten().collect();
    args.reading.show(async |context| Ok(answer(&context.settled_status(vitals).await?, &topics))).await
}

/// Returns the code and the severity of each finding of the store at `address`. It blocks.
pub fn finding_kinds(address: &str, credentials: &Credentials) -> Result<Vec<(&'static str, String)>> {
    crate::block_on(async {
        let context = Context::new(&[address.to_owned()], credentials)?;
        let found = findings(&context.settled_status(VitalsRequest::default()).await?);
        Ok(found.iter().map(|finding| (finding.code, finding.severity.word())).collect())
    })
}

impl Context {
    /// Returns the code and the text of each finding that limits the throughput of the last seconds.
    pub async fn bottlenecks(&self) -> Result<Vec<(&'static str, String)>> {
        let found = findings(&self.status_with(Some(VitalsRequest::default())).await?).into_iter();
        let limits = found.filter(|it| it.severity == Severity::Slow || it.code == kinds::OVERLOADED.0);
        Ok(limits.map(|finding| (finding.code, finding.what)).collect())
    }
}

fn answer(status: &ClusterStatusResponse, topics: &[Topic]) -> Answer {
    let mut found = findings(status);
    found.retain(|finding| topics.is_empty() || topics.contains(&finding.topic));
    let head = match found.len() {
        0 => "Nothing needs attention.".to_owned(),
        1 => "1 thing needs attention.".to_owned(),
        count => format!("{count} things need attention."),
    };
    let row = |finding: &Finding| {
        [
            Cell::new(finding.severity as u8, finding.severity.word()),
            finding.code.into(),
            finding.what.clone().into(),
            finding.since.map(|since| Cell::seconds(since.age().as_secs())).into(),
            finding.next.join("; ").into(),
        ]
    };
    let table = Table::new(
        [Left("SEVERITY"), Wide("CODE"), Left("WHAT"), Left("SINCE"), Left("NEXT")],
        found.iter().map(row),
    );
    let is_asked = topics.is_empty() || topics.contains(&Topic::Speed);
    let stores = store_lines(status).into_iter().filter(|_| is_asked);
    let engines = stores.filter_map(|store| Some(format!("store {}: {}", store.id, store.pace?.engine())));
    Answer::new("sheaf.check/v1", json!({ "problems": found }), head)
        .table("problems", table)
        .dated(status)
        .foot(engines)
        .foot(found.first().map(|worst| format!("For more: sheaf explain {}", worst.code)))
        .code_if(!found.is_empty(), Code::Attention)
        .code_if(found.iter().any(|finding| finding.severity == Severity::Unavailable), Code::Unavailable)
}

/// Returns everything that needs attention, the worst first.
pub(crate) fn findings(status: &ClusterStatusResponse) -> Vec<Finding> {
    let (stores, judgement) = (store_lines(status), Judgement::of(status));
    let mut found = Vec::from_iter(of_regions(&judgement, &stores));
    found.extend(of_zones(status, judgement.verdict));
    for store in &stores {
        let of_stats = stats_of(status, store.id).into_iter().flat_map(|vitals| of_stats(status, vitals));
        found.extend(
            of_store(status, store)
                .into_iter()
                .chain(of_stats)
                .map(|finding| Finding { stores: vec![store.id], ..finding }),
        );
    }
    found.extend(pins::finding(status, &stores, &found));
    found.extend(of_scrub(status));
    found.extend(of_largest_region(status));
    found.extend(links::findings(status));
    found.extend(status.vitals.iter().flat_map(connections::findings));
    found.extend(of_backups(&Records::of(status)));
    found.extend(history::finding(status));
    found.extend(transactions::findings(status));
    found.extend(clocks::leads(&status.vitals));
    found.extend(speed::noisy_clients(&status.vitals));
    let hot_spots: Vec<_> = speed::hot_spots(status).collect();
    found.extend(
        speed::limits(&status.vitals, status.region_count)
            .filter(|it| hot_spots.is_empty() || it.code != "hot-region"),
    );
    found.extend(hot_spots);
    found.sort_by_key(|finding| finding.severity);
    found
}

/// Returns the settings in which a store differs from most stores, as `key = value`.
pub(crate) fn differing_settings(status: &ClusterStatusResponse, store_id: u64) -> Vec<String> {
    let is_rare = |(key, value): &(&String, &String)| {
        let values = status.vitals.iter().filter_map(|other| other.configuration.get(*key));
        let alike = values.filter(|other| input::is_same(other, value));
        2 * alike.count() <= status.vitals.len() && !OWN_KEYS.contains(&key.as_str())
    };
    let settings = stats_of(status, store_id).into_iter().flat_map(|vitals| &vitals.configuration);
    settings.filter(is_rare).map(|(key, value)| format!("{key} = {value}")).collect()
}

fn of_regions(judgement: &Judgement, stores: &[StoreLine]) -> Option<Finding> {
    let ((code, count), what) = (judgement.problem?, judgement.text.lines().next()?);
    let severity =
        if judgement.verdict == Verdict::Unavailable { Severity::Unavailable } else { Severity::Wrong };
    let down = || stores.iter().filter(|store| store.state == "down");
    let finding = Finding::new((code, Topic::Regions, severity), what.to_owned(), judgement.next?);
    Some(Finding {
        regions: Some(count),
        stores: down().map(|store| store.id).collect(),
        since: down().filter_map(silent_since).max(),
        ..finding
    })
}

fn of_zones(status: &ClusterStatusResponse, verdict: Verdict) -> impl Iterator<Item = Finding> {
    let finding = |code, next: &'static str| {
        move |(what, stores)| Finding {
            stores,
            ..Finding::new((code, Topic::Config, Severity::Wrong), what, next)
        }
    };
    // While replicas are missing, they are the cause, and the zones are not.
    let vital = zones::vital(status).filter(|_| verdict == Verdict::Healthy);
    let vital = vital.map(finding("zones", "give the cluster stores in three zones"));
    let machine =
        machines::vital(status).filter(|_| verdict == Verdict::Healthy).map(|what| (what, Vec::new()));
    vital
        .or_else(|| machine.map(finding("machines", "give the cluster stores on three machines")))
        .into_iter()
        .chain(zones::odd_labels(status).into_iter().map(finding("labels", "restart with other --labels")))
        .chain(
            zones::unknown_leader_zones(status)
                .map(|what| (what, Vec::new()))
                .map(finding("leader-zones", "sheaf setting set leader_zones ZONE")),
        )
}

fn of_scrub(status: &ClusterStatusResponse) -> Option<Finding> {
    let count = Some(status.regions_unverified_count).filter(|count| *count > 0)?;
    let what = format!(
        "{count} of {} regions {} not been verified for twice scrub_every",
        status.region_count,
        units::have(count)
    );
    Some(Finding::new(kinds::SCRUB_OVERDUE, what, "sheaf region list --sort verified"))
}

fn of_largest_region(status: &ClusterStatusResponse) -> Option<Finding> {
    let region = status.largest_region.filter(|region| is_large(status, region.size_bytes))?;
    let (id, size) = (region.region_id, units::estimated(&units::size(region.size_bytes)));
    let what = format!("region {id} has {size}, more than twice region_split_size");
    let mut finding = Finding::new(kinds::LARGE, what, &format!("sheaf region split {id}"));
    if region.has_versions {
        finding.next.push(
            "if it holds the versions of one key, keep fewer: sheaf setting set version_life DURATION"
                .to_owned(),
        );
    }
    Some(finding)
}

fn of_backups(records: &Records) -> impl Iterator<Item = Finding> {
    let overdue = records.overdue().map(|(what, since)| {
        Finding::new(kinds::BACKUP_OVERDUE, what, "sheaf backup create REPOSITORY").since(since)
    });
    let open = records
        .open_restore()
        .map(|what| Finding::new(kinds::RESTORE_OPEN, what, "wait for it to finish, or repeat its command"));
    let corrupt = records.corrupt().map(|what| {
        let mut finding = Finding::new(kinds::BACKUP_CORRUPT, what, "sheaf backup repair REPOSITORY");
        finding.next.push("sheaf backup create REPOSITORY".to_owned());
        finding
    });
    let lagging = records.lagging(kinds::BACKUP_LAG_MAX).map(|(what, since)| {
        Finding::new(kinds::BACKUP_LAG, what, "sheaf backup follow REPOSITORY").since(Some(since))
    });
    let behind = records.standby().filter(|(it, _)| Moment(it.at.time().0).age() > kinds::BACKUP_LAG_MAX);
    let behind = behind
        .map(|(_, what)| Finding::new(kinds::STANDBY_LAG, what, "sheaf backup restore REPOSITORY --follow"));
    overdue.into_iter().chain(behind).chain(lagging).chain(open).chain(corrupt)
}

fn of_store(status: &ClusterStatusResponse, store: &StoreLine) -> Vec<Finding> {
    let (id, mut found) = (store.id, Vec::new());
    let wrong = |kind, what: &str, next: &str| Finding::new(kind, format!("store {id} {what}"), next);
    if store.state == "down" || stats_of(status, id).is_none() {
        found.push(
            wrong(kinds::DOWN, "does not answer", "start it with its data directory")
                .since(silent_since(store)),
        );
    }
    if let Some(obstacle) = &store.obstacle {
        found.push(wrong(
            kinds::DRAINING,
            &format!("cannot be drained: {obstacle}"),
            &format!("sheaf store drain {id} --undo"),
        ));
    }
    if store.diverged_regions > 0 {
        found.push(wrong(
            kinds::DIVERGED,
            "has logs that differ from their leaders'",
            &format!("sheaf events --store {id}"),
        ));
    }
    let differing = differing_settings(status, id).join(", ");
    if !differing.is_empty() {
        found.push(wrong(
            kinds::CONFIG,
            &format!("has {differing}, unlike most stores"),
            &format!("sheaf store show {id}"),
        ));
    }
    found
}

/// Returns the finding for a reason for which a store leads nothing.
fn of_unfit(vitals: &Vitals, reason: &str) -> Finding {
    let (id, recent) = (vitals.store_id, vitals.recent.unwrap_or_default());
    let drain = format!("sheaf store drain {id}");
    let unfit = |topic, cause: &str, next: &str| {
        Finding::new(
            (kinds::UNFIT.0, topic, kinds::UNFIT.2),
            format!("store {id} is unfit to lead: {cause}"),
            next,
        )
    };
    let Some(reason) = Reason::from_name(reason) else { return unfit(Topic::Stores, reason, "sheaf status") };
    match reason {
        Reason::ClockOff => {
            let cause = format!("its clock is off by {:+.1} s", recent.clock_offset_millis as f64 / 1_000.0);
            unfit(Topic::Clock, &cause, "check its time service").since(since(vitals, |period| {
                period.clock_offset_millis.abs() > recent.clock_offset_millis.abs() / 2
            }))
        }
        Reason::DiskFull => unfit(Topic::Disk, "its disk is full", &drain),
        Reason::ApplyStuck | Reason::LogStuck => unfit(Topic::Disk, "its disk writes hang", &drain),
        Reason::ReadStuck => unfit(Topic::Disk, "its disk reads hang", &drain),
        Reason::LinksStuck => {
            unfit(Topic::Stores, "its links carry no entries", "check its network, and the MTU")
        }
        Reason::SlowLinks => unfit(
            Topic::Stores,
            "its links are much slower than the others",
            "check its network, or set leader_zones",
        ),
        Reason::NoTimestamps => {
            unfit(Topic::Stores, "it gets no timestamps", "check its link to the placement leader")
        }
        Reason::Flapping => {
            unfit(Topic::Stores, "it has failed repeatedly", &format!("sheaf events --store {id}"))
        }
        Reason::Slow => unfit(Topic::Disk, "its disk is much slower than the others", "check its device"),
        Reason::Corrupt => {
            let what = format!("store {id} has corrupt data, and hands over the regions that it leads");
            Finding::new(kinds::DAMAGED, what, &format!("sheaf events --store {id}"))
        }
        Reason::Stopping => unfit(Topic::Stores, "it is stopping", "start it again after its exit"),
        Reason::Resigned => {
            unfit(Topic::Stores, "an operator has drained its leaders", &format!("{drain} --undo"))
        }
    }
}

/// Returns the warning for a store that votes without one of its witnesses.
pub(crate) fn missing_witnesses(vitals: &Vitals) -> Option<String> {
    let (id, missing) = (vitals.store_id, &vitals.missing_witness_store_ids);
    (!missing.is_empty()).then(|| {
        format!(
            "store {id} votes, but {} could not confirm that its data directory is current",
            units::stores(missing)
        )
    })
}

fn of_stats(status: &ClusterStatusResponse, vitals: &Vitals) -> Vec<Finding> {
    let (id, recent) = (vitals.store_id, vitals.recent.unwrap_or_default());
    let drain = format!("sheaf store drain {id}");
    let mut found: Vec<_> = vitals.unfit_reasons.iter().map(|reason| of_unfit(vitals, reason)).collect();
    if let Some(what) = missing_witnesses(vitals) {
        found.push(Finding::new(
            kinds::NO_WITNESS,
            what,
            "stop it if its directory is from a snapshot or a copy",
        ));
    }
    if let Some(percent) = refused_percent(&recent) {
        let what = format!("store {id} refuses {percent:.0} % of its requests as busy");
        // Writes that cannot commit fill the queues at any load.
        let is_stuck =
            stuck_appends(status).any(|DelayedLane(from, delay)| [from, delay.to_store_id].contains(&id));
        let next =
            if is_stuck { "fix its stuck links first: sheaf explain broken-link" } else { "sheaf top" };
        let finding = Finding::new(kinds::OVERLOADED, what, next);
        found.push(finding.since(since(vitals, |period| refused_percent(period).is_some())));
    }
    let is_nearly_full = |period: &Period| {
        period.free_bytes.saturating_sub(vitals.reserve_bytes)
            < period.capacity_bytes / 100 * kinds::ROOM_PERCENT_MIN
    };
    if let Some(began) = since(vitals, is_nearly_full) {
        let what = format!(
            "store {id} has {} free; it refuses writes below {}",
            units::size(recent.free_bytes),
            units::size(vitals.reserve_bytes)
        );
        found.push(Finding::new(kinds::DISK_FULL, what, &drain).since(Some(began)));
    }
    if let Some(lack) = vitals.disk_use.and_then(|disk| disk.snapshot_lack) {
        let [needed, room] = [lack.needed_bytes, lack.room_bytes].map(units::size);
        let region = lack.region_id;
        let what = format!(
            "store {id} has {room} of headroom, and refuses a snapshot of region {region} that needs about {needed}"
        );
        found.push(Finding::new(kinds::DISK_FULL, what, &format!("free space there, or {drain}")));
    }
    if let Some(own) =
        vitals.certificate.as_ref().filter(|own| Moment(own.expires_at_millis).left() < EXPIRY_WARNING)
    {
        let what =
            format!("the certificate of store {id}, or its CA, expires: {}", Moment(own.expires_at_millis));
        found.push(Finding::new(kinds::EXPIRES, what, "sheaf cert check"));
    }
    if vitals.configuration.get("insecure").is_some_and(|value| value == "true") {
        found.push(Finding::new(
            kinds::INSECURE,
            format!("store {id} accepts unauthenticated connections"),
            "sheaf cert --help",
        ));
    }
    found
}

/// Returns the time from which a condition has held without a break; `None` if it does not hold now.
fn since(vitals: &Vitals, holds: impl Fn(&Period) -> bool) -> Option<Moment> {
    let periods = vitals.history.iter().chain(&vitals.recent).rev();
    periods.take_while(|period| holds(period)).last().map(|period| Moment(period.end_millis))
}

fn silent_since(store: &StoreLine) -> Option<Moment> {
    Some(Moment(Moment::now().0.saturating_sub(1_000 * store.silent_seconds?)))
}

impl Severity {
    fn word(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

impl Finding {
    fn new((code, topic, severity): Kind, what: String, next: &str) -> Finding {
        Finding {
            code,
            topic,
            severity,
            what,
            regions: None,
            stores: Vec::new(),
            since: None,
            next: vec![next.to_owned()],
        }
    }

    fn since(self, since: Option<Moment>) -> Finding {
        Finding { since, ..self }
    }
}

#[cfg(test)]
mod tests {
    use proto::placement::{SettingsRow, StoreRow, StoreView};

    use super::*;
    use crate::explain::explain;

    /// Returns the topics and the texts of the findings in three sound stores, after a change of the third one.
    fn found_after(change: impl FnOnce(&mut Vitals)) -> Vec<(Topic, String)> {
        let store = |id| StoreView {
            store: Some(StoreRow { id, ..StoreRow::default() }),
            is_alive: true,
            ..StoreView::default()
        };
        let vitals = |store_id| Vitals {
            store_id,
            recent: Some(Period { free_bytes: 1 << 30, ..Period::default() }),
            reserve_bytes: 256 << 20,
            configuration: [
                ("addr".into(), format!("host-{store_id}")),
                ("flush_size".into(), "64MiB".into()),
            ]
            .into(),
            ..Vitals::default()
        };
        let mut status = ClusterStatusResponse {
            settings: Some(SettingsRow::default()),
            stores: [1, 2, 3].map(store).into(),
            vitals: [1, 2, 3].map(vitals).into(),
            ..ClusterStatusResponse::default()
        };
        change(&mut status.vitals[2]);
        let found = findings(&status);
        assert!(
            found.iter().all(|finding| finding.stores == [3] && explain(finding.code).is_ok()),
            "{found:?}"
        );
        found.into_iter().map(|finding| (finding.topic, finding.what)).collect()
    }

    #[test]
    fn a_disk_a_clock_and_a_setting_each_make_one_finding() {
        let only = |topic, text: &str| vec![(topic, text.to_owned())];
        assert_eq!(found_after(|_| {}), []);
        assert_eq!(
            found_after(|vitals| vitals.recent =
                Some(Period { free_bytes: 300 << 20, capacity_bytes: 1 << 30, ..Period::default() })),
            only(Topic::Disk, "store 3 has 300 MiB free; it refuses writes below 256 MiB")
        );
        assert_eq!(
            found_after(|vitals| vitals.unfit_reasons.push("log_stuck".into())),
            only(Topic::Disk, "store 3 is unfit to lead: its disk writes hang")
        );
        let clock_off = |vitals: &mut Vitals| {
            vitals.unfit_reasons.push("clock_off".into());
            vitals.recent.get_or_insert_default().clock_offset_millis = -2_500;
        };
        assert_eq!(
            found_after(clock_off),
            only(Topic::Clock, "store 3 is unfit to lead: its clock is off by -2.5 s")
        );
        assert_eq!(
            found_after(|vitals| drop(vitals.configuration.insert("flush_size".into(), "1MiB".into()))),
            only(Topic::Config, "store 3 has flush_size = 1MiB, unlike most stores")
        );
    }
}
