//! Lines of the audit trail for changes that other stores pass on.
//!
//! A store that takes an operator's call records it, and asks placement. A hostile store asks without a call and records
//! nothing. So the store that carries out the change records it too, with the store that has asked.

use placement::{Call, LeaderCall, LocalCall, RelayedChange};
use proto::placement as wire;
use types::AccessRole;

use super::{
    Access,
    audit::{Origin, STANDBY_ADVANCES},
};

impl Access {
    /// Records a change that another store has asked for, or its refusal.
    pub(crate) fn record_relayed(&self, change: RelayedChange) {
        let RelayedChange { store_id, call, refusal } = change;
        let (name, address) =
            (format!("store {store_id}"), self.book.address_of(store_id).unwrap_or_default());
        let origin = Origin { name: &name, role: AccessRole::Store.name(), address };
        let (method, target, author) = describe(call);
        let method = format!("Placement/{method}");
        match refusal {
            Some(text) => self.audit.record_refusal(&origin, &method, &target, "no_member", &text),
            None if author.is_empty() => self.audit.record_change(&origin, &method, &target, "begun"),
            None => self.audit.record_change(&origin, &method, &target, &format!("begun for {author:?}")),
        }
    }
}

/// Returns the method of a call, its target without any key, and the author that it names, if any.
fn describe(call: Call) -> (&'static str, String, String) {
    let unsigned = |method, target| (method, target, String::new());
    match call {
        Call::Leader(LeaderCall::ChangeSettings(request)) => {
            let change = wire::ChangeSettings::from(request);
            ("ChangeSettings", settings_target(&change), change.author)
        }
        Call::Leader(LeaderCall::SetStoreState(request)) => {
            ("SetStoreState", format!("store {} = {:?}", request.store_id, request.state), request.author)
        }
        Call::Leader(LeaderCall::FinalizeUpgrade(request)) => {
            ("FinalizeUpgrade", format!("version {}", request.version), request.author)
        }
        Call::Leader(LeaderCall::ChangeRegion(request)) => {
            ("ChangeRegion", format!("region {}: {:?}", request.region_id, request.change), request.author)
        }
        Call::Leader(LeaderCall::PinRegions(request)) => {
            let request = wire::PinRegions::from(request);
            ("PinRegions", pins_target(&request), request.author)
        }
        Call::Leader(LeaderCall::RegisterStore(request)) => {
            let target =
                format!("the store at {} as {:?}", request.record.address, request.record.certificate_name);
            unsigned("RegisterStore", target)
        }
        Call::Leader(LeaderCall::RetireLostStore(request)) => {
            unsigned("RetireLostStore", format!("store {}", request.store_id))
        }
        Call::Leader(LeaderCall::CancelOperation(request)) => {
            unsigned("CancelOperation", format!("operation {}", request.operation_id))
        }
        Call::Leader(LeaderCall::ScatterRegions(request)) => {
            let ids: Vec<_> = request.region_ids.iter().map(ToString::to_string).collect();
            unsigned("ScatterRegions", format!("regions {}", ids.join(", ")))
        }
        Call::Leader(LeaderCall::AllocateIds(request)) => {
            unsigned("AllocateIds", format!("{} ids", request.count))
        }
        Call::Leader(LeaderCall::MoveSafePoints(request)) => {
            unsigned("MoveSafePoints", format!("timestamp {}", request.txn))
        }
        Call::Local(LocalCall::SplitRegion(request)) => {
            unsigned("SplitRegion", format!("region {}", request.region_id))
        }
        Call::Local(LocalCall::GetCluster(_) | LocalCall::FindRegion(_) | LocalCall::ScanRegions(_))
        | Call::Leader(
            LeaderCall::AllocateTimestamps(_)
            | LeaderCall::LookUp(_)
            | LeaderCall::ScanPage(_)
            | LeaderCall::GetStore(_)
            | LeaderCall::GetAllStores(_)
            | LeaderCall::Rehearse(_)
            | LeaderCall::ReportWait(_)
            | LeaderCall::GetRestores(_)
            | LeaderCall::VerifyRegion(_)
            | LeaderCall::ListOperations(_),
        ) => unsigned("Question", String::new()),
    }
}

/// Describes a change of pins for the audit trail.
pub(crate) fn pins_target(request: &wire::PinRegions) -> String {
    let ids: Vec<_> =
        request.region_ids.iter().take(placement::limits::SPLIT_KEYS_MAX).map(u64::to_string).collect();
    let is_release = request.time.is_some_and(|time| time.millis == Some(0));
    format!("regions {}{}", ids.join(", "), if is_release { " (release)" } else { "" })
}

/// Describes a change of the settings for the audit trail.
pub(crate) fn settings_target(change: &wire::ChangeSettings) -> String {
    let time = |name: &str, millis: Option<u64>| millis.map(|millis| format!("{name} = {millis}ms"));
    let grant = change.grant.as_ref().map(|grant| {
        let prefixes = grant.prefixes.iter().map(|prefix| format!(" \"{}\"", prefix.escape_ascii()));
        let role = AccessRole::named(&grant.role).map_or("none", AccessRole::name);
        format!("role of {} = {role}{}", grant.name, prefixes.collect::<String>())
    });
    let parts = [
        change.is_balancing.map(|is_on| format!("balancing = {is_on}")),
        time("replace_after", change.replace_after_millis),
        time("session_life", change.session_life_millis),
        time("merge_after", change.merge_after_millis),
        time("backup_max_age", change.backup_max_age_millis),
        time("version_life", change.version_life_millis),
        time("change_life", change.change_life_millis),
        change
            .feeds
            .as_ref()
            .and_then(|it| it.created.as_ref())
            .map(|new| format!("feed {} is created", new.name)),
        change
            .feeds
            .as_ref()
            .filter(|it| !it.dropped_ids.is_empty())
            .map(|it| format!("feeds {:?} are dropped", it.dropped_ids)),
        time("scrub_every", change.scrub_every_millis),
        change.voter_count.map(|count| format!("copies = {count}")),
        change.balance_by.as_ref().map(|on| format!("balance_by = {}", on.kinds.join(","))),
        change.last_backup.as_ref().map(|last| format!("backup {} is complete", last.id)),
        change.ended_restore.as_ref().map(|open| format!("the restore of backup {} ends", open.backup_id)),
        change.begun_restore.as_ref().map(|open| match open.standby.filter(|it| it.feed_id != 0) {
            Some(_) if open.stage() == wire::RestoreStage::Writing => STANDBY_ADVANCES.to_owned(),
            Some(_) => format!("the standby of cluster {} ends", open.origin),
            None => format!("the restore of backup {} begins", open.backup_id),
        }),
        change.leader_zones.as_ref().map(|zones| format!("leader_zones = {}", zones.names.join(","))),
        change.new_keyspace.as_ref().map(|new| format!("keyspace {} = {}", new.name, new.id)),
        change.log_filter.as_ref().map(|filter| format!("log_filter = {filter}")),
        grant,
        change.quota.as_ref().map(|quota| {
            let limits = [("rate", quota.requests_per_second), ("bandwidth", quota.bytes_per_second)];
            let limits = limits.into_iter().filter_map(|(name, limit)| Some(format!(" {name} {}", limit?)));
            format!("quota of {} ={}", quota.name, String::from_iter(limits))
        }),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}
