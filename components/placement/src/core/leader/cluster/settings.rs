//! Changes of the cluster's settings.
//!
//! The settings are one row, which several operators may change at once. So a request names only the values that it changes,
//! and may name the revision that it has seen. Each effective request raises the revision.

use std::{ops::RangeInclusive, time::Duration};

use types::{AccessRole, ClusterSettings, Feature, Rights, WallTime};

use super::Cluster;
use crate::core::{
    api::{Error, request::ChangeSettings},
    limits::{
        BACKUP_AGE_MAX, BACKUP_AGE_MIN, BACKUP_RECORD_BYTES_MAX, CHANGE_LIFE_MAX, CHANGE_LIFE_MIN,
        GRANTS_BYTES_MAX, MERGE_AFTER_MAX, MERGE_AFTER_MIN, REPLACE_AFTER_MAX, REPLACE_AFTER_MIN,
        SCRUB_EVERY_MAX, SCRUB_EVERY_MIN, SESSION_LIFE_MAX, SESSION_LIFE_MIN, VERSION_LIFE_MAX,
        VERSION_LIFE_MIN, VOTER_COUNTS,
    },
};

const NEEDS_FINALIZE: &str = "this needs cluster version 5: run `sheaf upgrade finalize`";

impl Cluster {
    pub(crate) fn check_settings(&self, request: &ChangeSettings) -> Result<(), Error> {
        let refusal = "the replicas of an unresponsive store cannot be replaced";
        check_time(request.replace_after, REPLACE_AFTER_MIN..=REPLACE_AFTER_MAX, refusal)?;
        check_time(
            request.session_life,
            SESSION_LIFE_MIN..=SESSION_LIFE_MAX,
            "clients' sessions cannot expire",
        )?;
        check_time(
            request.merge_after.filter(|time| !time.is_zero()),
            MERGE_AFTER_MIN..=MERGE_AFTER_MAX,
            "unused regions cannot be merged",
        )?;
        check_time(
            request.backup_max_age.filter(|time| !time.is_zero()),
            BACKUP_AGE_MIN..=BACKUP_AGE_MAX,
            "a backup cannot be overdue",
        )?;
        check_time(
            request.version_life,
            VERSION_LIFE_MIN..=VERSION_LIFE_MAX,
            "old versions cannot be removed",
        )?;
        check_time(request.change_life, CHANGE_LIFE_MIN..=CHANGE_LIFE_MAX, "changes cannot be removed")?;
        let scrub_every = request.scrub_every.filter(|time| !time.is_zero());
        check_time(scrub_every, SCRUB_EVERY_MIN..=SCRUB_EVERY_MAX, "replicas cannot be compared again")?;
        if let Some(count) = request.voter_count.filter(|count| !VOTER_COUNTS.contains(count)) {
            let why = if count.is_multiple_of(2) && count > 0 {
                ": an even number survives no more failures than one less"
            } else {
                ""
            };
            return Err(Error::Invalid(format!("a region has 1, 3, 5 or 7 replicas, not {count}{why}")));
        }
        let zones = request.leader_zones.as_deref().unwrap_or_default();
        for (at, zone) in zones.iter().enumerate() {
            if zones[..at].contains(zone) {
                return Err(Error::Invalid(format!("zone {zone:?} is named twice")));
            }
            if zone.is_empty() || self.registry.records().all(|store| store.location()[0] != zone) {
                return Err(Error::Invalid(format!(
                    "no store is in zone {zone:?}: `sheaf store list` shows the labels of the stores"
                )));
            }
        }
        Ok(())
    }
}

/// Returns the settings after a change. A change without effect succeeds at any revision, because it may be a retry.
pub(crate) fn changed(
    old: &ClusterSettings,
    request: ChangeSettings,
    now: WallTime,
) -> Result<ClusterSettings, Error> {
    fn set<T: PartialEq>(setting: &mut T, value: Option<T>) -> bool {
        value.is_some_and(|value| std::mem::replace(setting, value) != *setting)
    }
    if (request.quota.is_some() || request.log_filter.is_some()) && !old.cluster_version.has(Feature::Quotas)
    {
        return Err(Error::Invalid(NEEDS_FINALIZE.to_owned()));
    }
    let mut new = old.clone();
    new.grants.extend(request.grant.as_deref().cloned());
    request.quota.iter().for_each(|quota| quota.clone().change_in(&mut new.quotas));
    set(&mut new.last_backup, request.last_backup.as_deref().cloned().map(Some));
    record_restore(&mut new, &request, now)?;
    request.new_keyspace.map_or(Ok(()), |keyspace| new.add_keyspace(keyspace)).map_err(Error::Invalid)?;
    if let Some(change) = request.feeds {
        // Stores learn from this refusal that a cursor is void.
        if change.saved.as_ref().is_some_and(|feed| feed.id > old.feeds.revision) {
            return Err(Error::Invalid(
                "the cluster does not know this feed: a recovery has lost it".to_owned(),
            ));
        }
        *new.feeds = old.feeds.changed(*change, now).map_err(Error::Invalid)?;
    }
    let changes = [
        ("change_life", set(&mut new.change_life, request.change_life.map(Some))),
        ("log_filter", set(&mut new.log_filter, request.log_filter)),
        ("balancing", set(&mut new.is_balancing, request.is_balancing)),
        ("replace_after", set(&mut new.replace_after, request.replace_after)),
        ("session_life", set(&mut new.session_life, request.session_life)),
        ("leader_zones", set(&mut new.leader_zones, request.leader_zones)),
        ("merge_after", set(&mut new.merge_after, request.merge_after)),
        ("backup_max_age", set(&mut new.backup_max_age, request.backup_max_age)),
        ("version_life", set(&mut new.version_life, request.version_life.map(Some))),
        ("copies", set(&mut new.voter_count, request.voter_count)),
        ("balance_by", set(&mut new.balance_by, request.balance_by)),
        ("scrub_every", set(&mut new.scrub_every, request.scrub_every.map(Some))),
    ];
    new.is_trimming |= new.voter_count < old.voter_count;
    check_records(&new)?;
    if new == *old {
        return Ok(new);
    }
    if request.expected_revision.is_some_and(|expected| expected != old.revision) {
        return Err(Error::Invalid(
            "another change of the settings came first: look at them, and retry".to_owned(),
        ));
    }
    if let Some((name, rights)) = request.grant.as_deref() {
        check_author(old, &request.author, name, rights)?;
    }
    let sizes = new.grants.iter().map(|(name, rights)| name.len() + rights.prefixes.concat().len());
    let quota_sizes = new.quotas.iter().map(|quota| quota.name.len() + 2 * size_of::<u64>());
    if sizes.chain(quota_sizes).sum::<usize>() > GRANTS_BYTES_MAX {
        return Err(Error::Invalid(format!(
            "the names and prefixes of roles and quotas take at most {GRANTS_BYTES_MAX} bytes: name roles in certificates"
        )));
    }
    new.revision += 1;
    for (name, _) in changes.into_iter().filter(|(_, is_changed)| *is_changed) {
        new.changed.insert(name.to_owned(), (request.author.clone(), now));
    }
    Ok(new)
}

/// Notes the beginning of a restore, a new owner, or the end.
fn record_restore(
    settings: &mut ClusterSettings,
    request: &ChangeSettings,
    now: types::WallTime,
) -> Result<(), Error> {
    let refused = |text: &str| Err(Error::Invalid(text.to_owned()));
    let (mut restores, mut begun) = (settings.restores(), request.begun_restore.as_deref().cloned());
    if let Some(standby) = begun.as_mut().and_then(|open| open.standby.as_mut()) {
        standby.reached_at =
            settings.standby().filter(|old| old.at == standby.at).map_or(now, |old| old.reached_at);
    }
    let has_stage = begun.as_ref().is_some_and(|open| open.stage != types::RestoreStage::Writing);
    let has_standby = begun.as_ref().is_some_and(|open| open.standby.is_some());
    let lacks = |feature| !settings.cluster_version.has(feature);
    if (has_stage && lacks(Feature::ClosedRanges)) || (has_standby && lacks(Feature::Standbys)) {
        return refused(NEEDS_FINALIZE);
    }
    match request.seen_restore_revision {
        Some(seen) => {
            if !restores.compare_and_set(seen, begun) {
                return refused("another command has begun or ended a restore: look at `sheaf status`");
            }
        }
        None if begun.is_none() && request.ended_restore.is_none() => {}
        // Such a caller would not fence the owner.
        None => return refused("the change of a restore names no revision: use `sheaf` 0.4 or later"),
    }
    (settings.restore, settings.restore_revision) = (restores.open.map(Box::new), restores.revision);
    Ok(())
}

/// Refuses records that are too large for the row.
fn check_records(ClusterSettings { last_backup, restore, .. }: &ClusterSettings) -> Result<(), Error> {
    let restore = restore
        .iter()
        .map(|it| it.backup_id.len() + it.origin.len() + it.range.start_key.len() + it.range.end_key.len());
    if restore
        .chain(last_backup.iter().map(|last| last.id.len()))
        .any(|bytes| bytes > BACKUP_RECORD_BYTES_MAX)
    {
        return Err(Error::Invalid(format!(
            "the record of a backup or a restore takes at most {BACKUP_RECORD_BYTES_MAX} bytes"
        )));
    }
    Ok(())
}

/// Refuses a grant after which its author would be no operator, so that one operator always remains. The placement leader sees no
/// certificate: it goes by the name that the asking store reports, and that store checks serial numbers.
fn check_author(old: &ClusterSettings, author: &str, name: &str, rights: &Rights) -> Result<(), Error> {
    if author.is_empty() || old.grants.get(author).is_some_and(|own| own.role.is_none()) {
        return Err(Error::Invalid(format!("{author:?} is not an operator, and cannot change roles")));
    }
    if name == author && rights.role != Some(AccessRole::Operator) {
        return Err(Error::Invalid(
            "you may be the last operator: only another operator can take your role".to_owned(),
        ));
    }
    Ok(())
}

/// Refuses a time outside its bounds. `refusal` says what cannot happen after that time.
fn check_time(time: Option<Duration>, bounds: RangeInclusive<Duration>, refusal: &str) -> Result<(), Error> {
    match time {
        Some(time) if !bounds.contains(&time) => {
            let (min, max) = (bounds.start(), bounds.end());
            Err(Error::Invalid(format!("{refusal} after {time:?}: name {min:?} to {max:?}")))
        }
        Some(_) | None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revoke(
        settings: &ClusterSettings,
        author: &str,
        name: &str,
        expected_revision: Option<u64>,
    ) -> Result<ClusterSettings, Error> {
        let (grant, author) = (Some(Box::new((name.to_owned(), Rights::default()))), author.to_owned());
        let request = ChangeSettings { grant, expected_revision, author, ..ChangeSettings::default() };
        changed(settings, request, WallTime(1))
    }

    #[test]
    fn a_quota_needs_version_5_and_keeps_the_limits_and_rights_that_it_does_not_name() -> Result<(), Error> {
        let quota = |requests_per_second, bytes_per_second| types::Quota {
            name: "shop".to_owned(),
            requests_per_second,
            bytes_per_second,
        };
        let limit = |old: &ClusterSettings, rate, bytes| {
            let request = ChangeSettings { quota: Some(Box::new(quota(rate, bytes))), ..Default::default() };
            changed(old, request, WallTime(1))
        };
        assert!(limit(&ClusterSettings::default(), Some(5), None).is_err());
        let new = ClusterSettings { cluster_version: Feature::Quotas.since(), ..ClusterSettings::default() };
        let both = limit(&limit(&new, Some(5), None)?, None, Some(9))?;
        assert_eq!((&both.quotas[..], both.grants.len()), (&[quota(Some(5), Some(9))][..], 0));
        assert_eq!(limit(&both, Some(0), None)?.quotas, [quota(None, Some(9))]);
        assert_eq!(limit(&both, Some(0), Some(0))?.quotas, []);
        Ok(())
    }

    #[test]
    fn of_two_operators_who_revoke_each_other_one_stays() {
        let first = revoke(&ClusterSettings::default(), "bob", "ada", Some(0)).expect("it comes first");
        assert!(revoke(&first, "ada", "bob", Some(0)).is_err());
        assert!(revoke(&first, "carol", "bob", Some(0)).is_err(), "the revision alone refuses it");
        assert_eq!(revoke(&first, "bob", "ada", Some(0)), Ok(first), "a retry succeeds, and changes nothing");
    }

    #[test]
    fn only_a_caller_that_has_seen_the_last_change_replaces_an_owner() -> Result<(), Error> {
        let restore = |owner| Some(Box::new(types::OpenRestore { owner, ..Default::default() }));
        let change = |settings: &ClusterSettings, seen_restore_revision, begun_restore| {
            let request = ChangeSettings {
                begun_restore,
                ended_restore: restore(0),
                seen_restore_revision,
                ..Default::default()
            };
            changed(settings, request, WallTime(1))
        };
        let first = change(&ClusterSettings::default(), Some(0), restore(5))?;
        assert_eq!(change(&first, Some(0), restore(5))?, first, "a retry changes nothing");
        assert!(change(&first, Some(0), restore(6)).is_err() && change(&first, None, None).is_err());
        let ended = change(&change(&first, Some(1), restore(6))?, Some(2), None)?;
        assert_eq!(ended.restores(), types::Restores { open: None, revision: 3 });
        assert!(
            change(&ended, Some(1), None).is_err(),
            "the former owner learns that it has not ended the restore"
        );
        assert!(change(&ended, Some(0), restore(5)).is_err(), "a late beginning opens nothing");
        assert!(change(&ended, None, restore(0)).is_err(), "no restore begins without a revision");
        let of_format_2 = ClusterSettings { restore: restore(0), ..ClusterSettings::default() };
        assert_eq!(
            change(&of_format_2, Some(0), restore(5))?.restore,
            restore(5),
            "a stored restore gets an owner"
        );
        Ok(())
    }

    #[test]
    fn the_last_operator_stays_although_the_asking_store_checks_nothing() {
        let settings = revoke(&ClusterSettings::default(), "bob", "ada", None).expect("bob stays");
        for author in ["bob", "ada", ""] {
            assert!(revoke(&settings, author, "bob", None).is_err(), "{author:?}");
        }
    }
}
