//! The keyspaces of a backup. Keys have only the number of their keyspace, so a restore must bring the names too.

use std::collections::BTreeMap;

use backup::{Origin, Restore};
use proto::placement::ChangeSettings;
use types::{ClusterSettings, KeyMode, KeyRange, Keyspace};

use super::{storage::Storage, stores::Cluster};
use crate::{Code, Failure, Result, keyspace_args::KeyspaceArgs, units};

/// The most keyspaces that a plan lists.
const LISTED_MAX: usize = 10;

/// Returns the names for a manifest.
pub(super) fn names(settings: &ClusterSettings) -> BTreeMap<String, u32> {
    settings.all_keyspaces().map(|it| (it.name, it.id)).collect()
}

/// Returns the stored keys of a range in the named keyspace. The backup's names come before the cluster's.
pub(super) async fn stored_range(
    args: &KeyspaceArgs,
    range: &KeyRange,
    cluster: &Cluster,
    restore: &Restore<'_, Storage, Cluster>,
) -> Result<KeyRange> {
    let settings = &cluster.settings;
    let keyspaces = keyspaces_of(&restore.manifest.origin).chain(settings.keyspaces.clone()).collect();
    let parts = args.parts(&ClusterSettings { keyspaces, ..settings.clone() })?;
    let (mut ranges, mut other) = (Vec::new(), KeyRange::ALL);
    for part in &parts {
        let stored = part.stored_range(range);
        if parts.len() == 1 || restore.has_keys(&stored).await? {
            ranges.push(stored);
        } else {
            other = stored;
        }
    }
    let (text, hint) = match ranges.as_slice() {
        [_] if parts.len() > 1
            && restore.options.replaces
            && Box::pin(cluster.first_key(other.clone())).await?.is_some() =>
        {
            (
                "one kind of keys, and the cluster has the other",
                "replace each: with --kind raw, and with --kind txn",
            )
        }
        [range] => return Ok(range.clone()),
        [] => ("no such keys", "to restore the empty range, pass --kind raw or --kind txn"),
        _ => ("raw keys and keys of transactions", "restore twice: with --kind raw, and with --kind txn"),
    };
    Err(Failure::new(Code::Refused, format!("nothing was done: in this keyspace the backup has {text}"))
        .hint(hint))
}

/// Returns the backup's keyspaces in a range that the cluster lacks. Fails if it has a name or a number for another one.
pub(super) fn missing(
    origin: &Origin,
    range: &KeyRange,
    settings: &ClusterSettings,
) -> Result<Vec<Keyspace>> {
    let mut missing: Vec<_> = keyspaces_of(origin)
        .filter(|it| Keyspace::stored_ranges(it.id).iter().any(|own| own.overlaps(range)))
        .collect();
    missing.retain(|it| settings.all_keyspaces().all(|known| known != *it));
    let mut settings = settings.clone();
    for keyspace in &missing {
        settings.add_keyspace(keyspace.clone()).map_err(|reason| {
            let (name, id) = (input::escaped(&keyspace.name), keyspace.id);
            let text = format!(
                "nothing was done: the backup has keyspace {name} with the number {id}, but {reason}"
            );
            Failure::new(Code::Refused, text)
                .hint("restore into a new cluster, or only another keyspace with --keyspace")
        })?;
    }
    Ok(missing)
}

/// Returns the line of a restore's plan about names.
pub(super) fn plan(origin: &Origin, missing: &[Keyspace]) -> Option<String> {
    if origin.keys == KeyMode::Keyspaces.name() && origin.keyspaces.is_empty() {
        return Some(
            "The backup has no keyspace names. To name a number: sheaf keyspace create NAME --id N"
                .to_owned(),
        );
    }
    let mut listed: Vec<_> =
        missing.iter().take(LISTED_MAX).map(|it| format!("{} ({})", it.name, it.id)).collect();
    listed.extend((missing.len() > LISTED_MAX).then(|| "…".to_owned()));
    let count = units::counted(missing.len() as u64, "keyspace");
    (!missing.is_empty()).then(|| format!("It creates {count}: {}.", listed.join(", ")))
}

/// Creates the keyspaces. That comes before the first write, so that no other name can take their numbers.
pub(super) async fn create(cluster: &Cluster, missing: Vec<Keyspace>) -> Result<()> {
    for keyspace in missing {
        let action = format!("create keyspace {}", keyspace.name);
        let change = ChangeSettings { new_keyspace: Some(keyspace.into()), ..ChangeSettings::default() };
        Box::pin(cluster.change(&action, change)).await?;
    }
    Ok(())
}

fn keyspaces_of(origin: &Origin) -> impl Iterator<Item = Keyspace> {
    origin.keyspaces.iter().map(|(name, id)| Keyspace { id: *id, name: name.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(keyspaces: &[(u32, &str)]) -> ClusterSettings {
        ClusterSettings {
            key_mode: KeyMode::Keyspaces,
            keyspaces: keyspaces.iter().map(|&(id, name)| Keyspace { id, name: name.to_owned() }).collect(),
            ..ClusterSettings::default()
        }
    }

    #[test]
    fn a_restore_creates_the_names_of_its_range_unless_one_conflicts() {
        let origin = Origin { keyspaces: names(&cluster(&[(1, "shop"), (2, "tax")])), ..Origin::default() };
        let created = |range: &KeyRange, known: &[(u32, &str)]| {
            missing(&origin, range, &cluster(known))
                .ok()
                .map(|all| Vec::from_iter(all.iter().map(|it| it.id)))
        };
        assert_eq!(created(&KeyRange::ALL, &[]), Some(vec![1, 2]));
        assert_eq!(created(&KeyRange::ALL, &[(1, "shop"), (3, "new")]), Some(vec![2]));
        for conflict in [(2, "new"), (3, "tax")] {
            assert_eq!(created(&KeyRange::ALL, &[conflict]), None);
            for shop in Keyspace::stored_ranges(1) {
                assert_eq!(created(&shop, &[conflict]), Some(vec![1]));
            }
        }
    }
}
