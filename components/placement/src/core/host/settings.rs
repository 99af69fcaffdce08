//! Changes of the cluster's settings.

use std::{ops::RangeInclusive, time::Duration};

use types::{ClusterSettings, WallTime};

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
    new.grants.extend(ask.grant);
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
    use types::Rights;

    use super::*;

    #[test]
    fn of_two_operators_who_revoke_each_other_one_stays() {
        let revoke = |settings: &ClusterSettings, name: &str| {
            let grant = Some((name.to_owned(), Rights::default()));
            changed(
                settings,
                ChangeSettings { grant, expected_revision: Some(0), ..ChangeSettings::default() },
                WallTime(1),
            )
        };
        let first = revoke(&ClusterSettings::default(), "ada").expect("it comes first");
        assert!(revoke(&first, "bob").is_err());
        assert_eq!(revoke(&first, "ada"), Ok(first), "a retry succeeds, and changes nothing");
    }
}
