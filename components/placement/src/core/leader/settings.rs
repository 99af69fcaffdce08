//! Changes of the cluster's settings.

use std::{ops::RangeInclusive, time::Duration};

use types::{AccessRole, ClusterSettings, Rights, WallTime};

use super::serving::Serving;
use crate::core::{
    api::Error,
    ask::ChangeSettings,
    limits::{
        GRANTS_BYTES_MAX, MERGE_AFTER_MAX, MERGE_AFTER_MIN, REPLACE_AFTER_MAX, REPLACE_AFTER_MIN,
        SESSION_LIFE_MAX, SESSION_LIFE_MIN,
    },
};

impl Serving {
    pub(super) fn check_settings(&self, ask: &ChangeSettings) -> Result<(), Error> {
        let refusal = "the peers of a silent store cannot be replaced";
        check_time(ask.replace_after, REPLACE_AFTER_MIN..=REPLACE_AFTER_MAX, refusal)?;
        check_time(ask.session_life, SESSION_LIFE_MIN..=SESSION_LIFE_MAX, "clients' sessions cannot expire")?;
        check_time(
            ask.merge_after.filter(|time| !time.is_zero()),
            MERGE_AFTER_MIN..=MERGE_AFTER_MAX,
            "unused regions cannot be merged",
        )?;
        let zones = ask.leader_zones.as_deref().unwrap_or_default();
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
pub(super) fn changed(
    old: &ClusterSettings,
    ask: ChangeSettings,
    now: WallTime,
) -> Result<ClusterSettings, Error> {
    fn set<T: PartialEq>(setting: &mut T, value: Option<T>) -> bool {
        value.is_some_and(|value| std::mem::replace(setting, value) != *setting)
    }
    let mut new = old.clone();
    new.grants.extend(ask.grant.clone());
    let changes = [
        ("balancing", set(&mut new.is_balancing, ask.is_balancing)),
        ("replace_after", set(&mut new.replace_after, ask.replace_after)),
        ("session_life", set(&mut new.session_life, ask.session_life)),
        ("leader_zones", set(&mut new.leader_zones, ask.leader_zones)),
        ("merge_after", set(&mut new.merge_after, ask.merge_after)),
    ];
    if new == *old {
        return Ok(new);
    }
    if ask.expected_revision.is_some_and(|expected| expected != old.revision) {
        return Err(Error::Invalid(
            "another change of the settings came first: look at them, and retry".to_owned(),
        ));
    }
    if let Some((name, rights)) = &ask.grant {
        check_author(old, &ask.author, name, rights)?;
    }
    let sizes = new.grants.iter().map(|(name, rights)| name.len() + rights.prefixes.concat().len());
    if sizes.sum::<usize>() > GRANTS_BYTES_MAX {
        return Err(Error::Invalid(format!(
            "names and prefixes of roles take at most {GRANTS_BYTES_MAX} bytes: name roles in certificates"
        )));
    }
    new.revision += 1;
    for (name, _) in changes.into_iter().filter(|(_, is_changed)| *is_changed) {
        new.changed.insert(name.to_owned(), (ask.author.clone(), now));
    }
    Ok(new)
}

/// Refuses a grant after which its author would be no operator, so that one operator always remains. The placement leader sees no
/// certificate: it goes by the name that the asking store reports, and that store checks serial numbers.
fn check_author(old: &ClusterSettings, author: &str, name: &str, rights: &Rights) -> Result<(), Error> {
    if author.is_empty() || old.grants.get(author).is_some_and(|own| own.role.is_none()) {
        return Err(Error::Invalid(format!("{author:?} is no operator, and cannot change roles")));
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
        let (grant, author) = (Some((name.to_owned(), Rights::default())), author.to_owned());
        let ask = ChangeSettings { grant, expected_revision, author, ..ChangeSettings::default() };
        changed(settings, ask, WallTime(1))
    }

    #[test]
    fn of_two_operators_who_revoke_each_other_one_stays() {
        let first = revoke(&ClusterSettings::default(), "bob", "ada", Some(0)).expect("it comes first");
        assert!(revoke(&first, "ada", "bob", Some(0)).is_err());
        assert!(revoke(&first, "carol", "bob", Some(0)).is_err(), "the revision alone refuses it");
        assert_eq!(revoke(&first, "bob", "ada", Some(0)), Ok(first), "a retry succeeds, and changes nothing");
    }

    #[test]
    fn the_last_operator_stays_although_the_asking_store_checks_nothing() {
        let settings = revoke(&ClusterSettings::default(), "bob", "ada", None).expect("bob stays");
        for author in ["bob", "ada", ""] {
            assert!(revoke(&settings, author, "bob", None).is_err(), "{author:?}");
        }
    }
}
