//! The kinds of findings, their thresholds, and their alerts. `sheaf check` and Prometheus judge by the same numbers.

use std::time::Duration;

use super::{
    Severity::{self, Slow, Soon, Unavailable, Wrong},
    Topic,
};
use crate::{
    cert::EXPIRY_WARNING,
    verdict::{OVERLOAD_PER_SECOND_MIN, OVERLOAD_SHARE_MIN},
};

/// The room until a store refuses writes below which its disk is nearly full, in per cent of the device.
pub(super) const ROOM_PERCENT_MIN: u64 = 10;

/// The word that `sheaf explain` knows, with topic and severity.
pub(super) type Kind = (&'static str, Topic, Severity);

pub(super) const NO_MAJORITY: Kind = ("no-majority", Topic::Regions, Unavailable);
pub(super) const NO_WRITES: Kind = ("no-writes", Topic::Regions, Unavailable);
pub(super) const FEW_COPIES: Kind = ("few-copies", Topic::Regions, Wrong);
pub(super) const SCRUB_OVERDUE: Kind = ("scrub-overdue", Topic::Regions, Wrong);
pub(super) const LARGE: Kind = ("large", Topic::Regions, Soon);
pub(super) const PINNED: Kind = ("pinned", Topic::Regions, Soon);
pub(super) const DOWN: Kind = ("down", Topic::Stores, Wrong);
pub(super) const DRAINING: Kind = ("draining", Topic::Stores, Wrong);
pub(super) const UNFIT: Kind = ("unfit", Topic::Stores, Wrong);
pub(super) const OVERLOADED: Kind = ("overloaded", Topic::Stores, Wrong);
pub(super) const CONNECTIONS: Kind = ("connections", Topic::Stores, Soon);
pub(super) const BROKEN_LINK: Kind = ("broken-link", Topic::Stores, Wrong);
pub(super) const NO_WITNESS: Kind = ("no-witness", Topic::Stores, Wrong);
pub(super) const DAMAGED: Kind = ("damaged", Topic::Disk, Wrong);
pub(super) const DIVERGED: Kind = ("diverged", Topic::Disk, Wrong);
pub(super) const DISK_FULL: Kind = ("disk_full", Topic::Disk, Soon);
pub(super) const CONFIG: Kind = ("config", Topic::Config, Wrong);
pub(super) const INSECURE: Kind = ("insecure", Topic::Security, Wrong);
pub(super) const EXPIRES: Kind = ("expires", Topic::Security, Soon);
pub(super) const BACKUP_OVERDUE: Kind = ("backup-overdue", Topic::Backup, Wrong);
pub(super) const BACKUP_LAG: Kind = ("backup-lag", Topic::Backup, Wrong);
pub(super) const STANDBY_LAG: Kind = ("standby-lag", Topic::Backup, Wrong);
pub(super) const BACKUP_CORRUPT: Kind = ("backup-corrupt", Topic::Backup, Wrong);
pub(super) const HISTORY: Kind = ("history", Topic::Backup, Soon);
pub(super) const RESTORE_OPEN: Kind = ("restore-open", Topic::Backup, Wrong);
pub(super) const SAFE_POINT: Kind = ("safe-point", Topic::Transactions, Soon);
pub(super) const CONTENTION: Kind = ("contention", Topic::Transactions, Slow);
pub(super) const HOT_SPOT: Kind = ("hot-spot", Topic::Speed, Slow);
pub(super) const NOISY_CLIENT: Kind = ("noisy-client", Topic::Speed, Slow);
pub(super) const SLOW_DISK: Kind = ("slow-disk", Topic::Speed, Slow);
pub(super) const SLOW_LINK: Kind = ("slow-link", Topic::Speed, Slow);
pub(super) const PROCESSOR: Kind = ("processor", Topic::Speed, Slow);

/// The lag of a continuous backup that has missed three of its reports.
pub(super) const BACKUP_LAG_MAX: Duration = Duration::from_secs(120);
/// The mean fsync of a slow disk. An SSD takes a tenth of it.
pub(super) const FSYNC_SLOW_SECONDS: f64 = 0.010;
/// The share of the time that a store spends in fsync if the disk limits it.
pub(super) const FSYNC_BUSY_SHARE: f64 = 0.5;
/// The mean number of waiting threads from which the processor limits a store, and their share of the running ones.
pub(super) const WAITING_THREADS_MANY: f64 = 0.25;
pub(super) const WAITING_SHARE_HIGH: f64 = 0.5;
/// Contention counts from this share of the requests for locks on, and from this number a second.
pub(super) const CONFLICT_SHARE_MIN: f64 = 0.2;
pub(super) const CONFLICTS_PER_SECOND_MIN: f64 = 10.0;
/// The lag from which the safe point counts as stuck, unless `version_life` is shorter.
pub(super) const LAG_MAX: Duration = Duration::from_mins(10);

/// A rule for Prometheus.
pub(crate) struct Alert {
    pub(crate) name: &'static str,
    /// The label `code`, unless the rule takes it from its series, or no finding has it.
    pub(crate) code: Option<&'static str>,
    /// True if clients have no service.
    pub(crate) is_critical: bool,
    /// The time for which the condition must hold.
    pub(crate) minutes: u8,
    pub(crate) condition: String,
    pub(crate) summary: String,
}

impl Alert {
    fn of((code, _, severity): Kind, name: &'static str, minutes: u8, text: &str, condition: &str) -> Alert {
        Alert {
            name,
            code: Some(code),
            is_critical: severity == Unavailable,
            minutes,
            condition: condition.to_owned(),
            summary: format!("{}: sheaf explain {code}", text.replace("STORE", "{{ $labels.instance }}")),
        }
    }

    fn without_code(self) -> Alert {
        Alert { code: None, ..self }
    }
}

pub(crate) fn alerts() -> Vec<Alert> {
    of_service()
        .into_iter()
        .chain(of_stores())
        .chain(of_speed())
        .chain(of_data())
        .chain(of_other_findings())
        .collect()
}

/// Returns a condition on the highest value in each cluster. Other labels of the targets would multiply the alert.
fn in_cluster(series: &str, comparison: &str) -> String {
    format!("max by (job, cluster) ({series}) {comparison}")
}

fn of_service() -> Vec<Alert> {
    // A store that is cut off sees no majority, while the others serve. So its view counts only without a placement leader.
    let unavailable = format!(
        "{} or ({} unless {})",
        in_cluster(r#"sheaf_check_findings{code=~"no-majority|no-leader"}"#, "> 0"),
        in_cluster("sheaf_store_leaderless_regions > 0 or sheaf_store_regions_without_majority > 0", "> 0"),
        in_cluster("sheaf_placement_leader", "> 0"),
    );
    let none_serves = format!(
        "{} or {}",
        in_cluster(r#"up{job="sheaf"}"#, "== 0"),
        in_cluster("sheaf_store_serving", "== 0")
    );
    let vanished = format!(
        r#"({} unless {}) or absent(max_over_time(up{{job="sheaf"}}[1d]))"#,
        in_cluster(r#"max_over_time(up{job="sheaf"}[1d])"#, ">= 0"),
        in_cluster(r#"up{job="sheaf"}"#, ">= 0"),
    );
    vec![
        Alert::of(NO_MAJORITY, "SheafClusterDown", 1, "No store of the cluster is serving", &none_serves),
        Alert::of(NO_MAJORITY, "SheafRegionsUnavailable", 2, "Regions have no leader", &unavailable),
        Alert::of(
            NO_WRITES,
            "SheafRegionsRefuseWrites",
            1,
            "STORE has regions that accept no writes",
            "sheaf_store_regions_without_writes > 0",
        ),
        Alert::of(DOWN, "SheafTargetsMissing", 5, "Prometheus knows no store of the cluster", &vanished),
    ]
}

fn of_stores() -> Vec<Alert> {
    let restarts = r#"changes(process_start_time_seconds{job="sheaf"}[30m]) > 3"#;
    let not_serving = ("not-serving", Topic::Stores, Wrong);
    let unfit = r#"max without (reason) (sheaf_store_unfit{reason!~"resigned|damaged"}) > 0"#;
    // The room swings with each flush.
    let nearly_full = &format!(
        "100 * min_over_time(sheaf_store_room_bytes[2m]) / sheaf_store_capacity_bytes < {ROOM_PERCENT_MIN}"
    );
    let days = EXPIRY_WARNING.as_secs() / 86_400;
    vec![
        Alert::of(DOWN, "SheafStoreDown", 1, "STORE does not answer", r#"up{job="sheaf"} == 0"#),
        Alert::of(DOWN, "SheafStoreRestarts", 0, "STORE restarts repeatedly", restarts),
        Alert::of(
            not_serving,
            "SheafStoreNotServing",
            10,
            "STORE is running but not serving",
            "sheaf_store_serving == 0",
        )
        .without_code(),
        Alert::of(UNFIT, "SheafStoreUnfit", 2, "STORE is unfit to lead regions", unfit),
        Alert::of(DISK_FULL, "SheafDiskNearlyFull", 0, "STORE will soon refuse writes", nearly_full),
        Alert::of(
            EXPIRES,
            "SheafCertificateExpires",
            0,
            &format!("STORE has a certificate that expires within {days} days"),
            &format!(
                "min without (certificate) (sheaf_tls_expiry_timestamp_seconds) - time() < {days} * 86400"
            ),
        ),
    ]
}

fn of_speed() -> Vec<Alert> {
    let rate = |name: &str| format!("rate({name}[5m])");
    let [refused, requests] =
        ["sheaf_server_overload_refusals_total", "sheaf_server_requests_total"].map(rate);
    let overloaded = format!(
        "{refused} >= {OVERLOAD_PER_SECOND_MIN} unless {refused} < {OVERLOAD_SHARE_MIN} * sum without (method) ({requests})"
    );
    let [time, count] = ["sheaf_log_fsync_seconds_sum", "sheaf_log_fsync_seconds_count"].map(rate);
    let [waiting, running] = ["sheaf_process_cpu_wait_seconds_total", "process_cpu_seconds_total"].map(rate);
    let slow_disk = format!(
        "{time} / {count} >= {FSYNC_SLOW_SECONDS} and {time} >= {FSYNC_BUSY_SHARE} unless {time} < {WAITING_SHARE_HIGH} * {waiting}"
    );
    let processor =
        format!("{waiting} >= {WAITING_THREADS_MANY} unless {waiting} < {WAITING_SHARE_HIGH} * {running}");
    let [conflicts, locks] = ["sheaf_txn_conflicts_total", "sheaf_txn_lock_requests_total"].map(rate);
    let contention = format!(
        "{conflicts} >= {CONFLICTS_PER_SECOND_MIN} and {conflicts} >= {CONFLICT_SHARE_MIN} * {locks}"
    );
    let slow_text = format!("STORE needs more than {} ms for an fsync", FSYNC_SLOW_SECONDS * 1_000.0);
    let hot = in_cluster("sheaf_placement_hot_spots", "> 0");
    vec![
        Alert::of(OVERLOADED, "SheafStoreOverloaded", 5, "STORE refuses requests as busy", &overloaded),
        Alert::of(SLOW_DISK, "SheafDiskSlow", 10, &slow_text, &slow_disk),
        Alert::of(PROCESSOR, "SheafProcessorShort", 10, "STORE is short of CPU", &processor),
        Alert::of(CONTENTION, "SheafContention", 10, "STORE has many transaction conflicts", &contention),
        Alert::of(HOT_SPOT, "SheafHotSpot", 10, "One key, or ascending keys, overload a store", &hot),
    ]
}

fn of_data() -> Vec<Alert> {
    let any = |series| in_cluster(series, "> 0");
    let [disputed, unverified, overdue, open] = [
        "sheaf_placement_disputed_regions",
        "sheaf_placement_unverified_regions",
        "sheaf_backup_overdue",
        "sheaf_restore_open",
    ]
    .map(any);
    let corrupt = r#"max without (reason) (sheaf_store_unfit{reason="damaged"}) > 0 or increase(sheaf_peers_quarantined_total[1h]) > 0"#;
    let (few, diverged) = ("sheaf_store_regions_with_few_copies > 0", "sheaf_raft_logs_diverged_total > 0");
    let lagging = in_cluster("sheaf_backup_lag_seconds", &format!("> {}", BACKUP_LAG_MAX.as_secs()));
    let behind = in_cluster("sheaf_standby_lag_seconds", &format!("> {}", BACKUP_LAG_MAX.as_secs()));
    let stuck = in_cluster("sheaf_txn_safe_point_lag_seconds", &format!("> {}", LAG_MAX.as_secs()));
    vec![
        Alert::of(FEW_COPIES, "SheafFewCopies", 10, "STORE has regions with too few replicas", few),
        Alert::of(DAMAGED, "SheafDataDamaged", 0, "STORE has corrupt data", corrupt),
        Alert::of(DAMAGED, "SheafCopiesDiffer", 10, "The replicas of a region differ", &disputed),
        Alert::of(
            DIVERGED,
            "SheafLogsDiverged",
            0,
            "STORE has a log that differs from that of its leader",
            diverged,
        ),
        Alert::of(
            SCRUB_OVERDUE,
            "SheafScrubOverdue",
            10,
            "Regions were not verified for twice scrub_every",
            &unverified,
        ),
        Alert::of(
            BACKUP_OVERDUE,
            "SheafBackupOverdue",
            5,
            "The last backup is older than backup_max_age",
            &overdue,
        ),
        Alert::of(BACKUP_LAG, "SheafBackupLag", 1, "The continuous backup is behind", &lagging),
        Alert::of(STANDBY_LAG, "SheafStandbyLag", 1, "The standby is behind", &behind),
        Alert::of(
            RESTORE_OPEN,
            "SheafRestoreOpen",
            10,
            "A restore has not ended, and its range is incomplete",
            &open,
        ),
        Alert::of(
            SAFE_POINT,
            "SheafSafePointStuck",
            10,
            "Old MVCC versions are not garbage-collected",
            &stuck,
        ),
    ]
}

/// Returns the rules for every finding that has no firing alert. They look back, so that a new placement leader makes no gap.
fn of_other_findings() -> [Alert; 2] {
    let rule = |name, minutes, severity, (findings, alerts): (&str, &str)| {
        let condition = format!(
            r#"max by (job, cluster, code) (max_over_time(sheaf_check_findings{{{findings}}}[2m])) > 0 unless on (job, cluster, code) ALERTS{{alertstate="firing", alertname!~"SheafCheck.*"{alerts}}}"#
        );
        let kind = ("{{ $labels.code }}", Topic::Regions, severity);
        Alert::of(kind, name, minutes, "sheaf check finds {{ $labels.code }}", &condition).without_code()
    };
    [
        rule(
            "SheafCheckFindsOutage",
            3,
            Unavailable,
            (r#"severity="unavailable""#, r#", severity="critical""#),
        ),
        rule("SheafCheckFindsTrouble", 15, Wrong, (r#"severity!="unavailable""#, "")),
    ]
}
