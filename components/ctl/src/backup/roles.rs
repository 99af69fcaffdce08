//! The roles of a backup. A new cluster often has the old certificates, and without the table each gets the rights that it names.
//! So a restore installs the rows that can take rights away, before it writes a key.

use std::{collections::BTreeMap, time::Duration};

use backup::Origin;
use proto::placement::ChangeSettings;
use tokio::time::sleep;
use tonic::Response;
use types::{AccessRole, ClusterSettings, KeyRange, Rights};

use super::stores::Cluster;
use crate::{
    Code, Failure, Result, print_error, print_line,
    role::{described, parse_described},
};

/// The attempts at one row, and the pause between two. A store refuses a row until it has learnt of the one before, and
/// during an election.
const GRANT_ATTEMPTS: u32 = 50;
const GRANT_PAUSE: Duration = Duration::from_millis(200);

/// The words with which a store refuses to lock out the caller, or a store that runs.
const PROTECTED: [&str; 2] = ["you may be the last operator", "uses this certificate"];

/// The rows of a backup that the cluster does not have.
#[derive(Debug, Default)]
pub(super) struct Roles {
    installed: BTreeMap<String, Rights>,
    /// Those that make an operator or a store.
    powerful: BTreeMap<String, Rights>,
    /// Those for whose names the operators of another cluster have chosen other rights.
    overruled: BTreeMap<String, Rights>,
}

/// Returns the table for a manifest.
pub(super) fn in_words(grants: &BTreeMap<String, Rights>) -> BTreeMap<String, String> {
    grants.iter().map(|(name, rights)| (name.clone(), described(rights))).collect()
}

impl Roles {
    /// Compares the tables. The restored time lies between `earlier` and the origin's, so the lesser rights of the two count.
    pub(super) fn plan(
        origin: &Origin,
        earlier: &BTreeMap<String, String>,
        settings: &ClusterSettings,
    ) -> Result<Roles> {
        let (mut roles, is_foreign) =
            (Roles::default(), origin.cluster_id != settings.cluster_id.0.to_string());
        for (name, text) in &origin.roles {
            let parse = |text: &String| {
                let unknown =
                    format!("nothing was done: the backup gives {name:?} the unknown role {text:?}");
                parse_described(text)
                    .ok_or_else(|| Failure::new(Code::Refused, unknown).hint("use a newer binary"))
            };
            let (later, earlier) = (parse(text)?, earlier.get(name).map(parse).transpose()?);
            let rights = earlier.filter(|earlier| is_within(earlier, &later)).unwrap_or(later);
            let list = match (settings.grants.get(name), rights.role) {
                (Some(own), _) if is_foreign && *own != rights => &mut roles.overruled,
                (Some(_), _) => continue,
                (None, Some(AccessRole::Operator | AccessRole::Store)) => &mut roles.powerful,
                (None, Some(AccessRole::Client | AccessRole::Reader) | None) => &mut roles.installed,
            };
            list.insert(name.clone(), rights);
        }
        Ok(roles)
    }

    /// Refuses rows that could open another cluster's own keys. A row replaces the rights of a certificate, which may be fewer.
    pub(super) fn check_within(
        &self,
        origin: &Origin,
        range: &KeyRange,
        settings: &ClusterSettings,
    ) -> Result<()> {
        let is_restored = |prefix: &client::Bytes| {
            let KeyRange { start_key, end_key } = KeyRange::with_prefix(prefix);
            let [start_key, end_key] = [start_key, end_key].map(|key| settings.key_mode.stored_bound(key));
            range.contains_range(&KeyRange { start_key, end_key })
        };
        let mut wider = self.installed.clone();
        wider.retain(|_, it| {
            it.role.is_some() && (it.prefixes.is_empty() || !it.prefixes.iter().all(is_restored))
        });
        let is_partial = *range != KeyRange::ALL && origin.cluster_id != settings.cluster_id.0.to_string();
        listed(&wider).filter(|_| is_partial).map_or(Ok(()), |rows| {
            let text =
                format!("nothing was done: these roles of the backup reach beyond the restored keys: {rows}");
            Err(Failure::new(Code::Refused, text).hint(
                "first choose their rights in this cluster, with `sheaf role grant` or `sheaf role revoke`",
            ))
        })
    }

    /// Returns the line of a restore's plan about roles.
    pub(super) fn line(&self) -> Option<String> {
        listed(&self.installed).map(|rows| format!("It first sets these roles: {rows}."))
    }

    /// Installs the rows, and names those that it leaves to the operator.
    pub(super) async fn install(&self, cluster: &Cluster) -> Result<()> {
        let mut done = BTreeMap::new();
        for (name, rights) in &self.installed {
            match Box::pin(grant(cluster, name, rights)).await? {
                Ok(()) => _ = done.insert(name.clone(), rights.clone()),
                Err(reason) => print_error(&format!(
                    "WARNING: the role of {} is {} in the backup, and is not restored: {}",
                    input::escaped(name),
                    described(rights),
                    input::escaped(&reason)
                )),
            }
        }
        if let Some(rows) = listed(&done) {
            print_line(&format!("Restored these roles: {rows}."));
        }
        if let Some(rows) = listed(&self.powerful) {
            print_line(&format!(
                "These roles are not restored: {rows}. To add one: sheaf role grant NAME ROLE"
            ));
        }
        if let Some(rows) = listed(&self.overruled) {
            print_error(&format!(
                "WARNING: this cluster keeps its own roles for these names of the backup: {rows}. Compare with `sheaf role list`."
            ));
        }
        Ok(())
    }
}

/// Sets one row. The inner error says whom that would lock out.
async fn grant(cluster: &Cluster, name: &str, rights: &Rights) -> Result<std::result::Result<(), String>> {
    let change =
        ChangeSettings { grant: Some((name.to_owned(), rights.clone()).into()), ..ChangeSettings::default() };
    let (action, mut attempt) = (format!("restore the role of {}", input::escaped(name)), 1);
    loop {
        let context = cluster.any();
        let asked =
            context.request(&action, async |mut admin| match admin.change_settings(change.clone()).await {
                Err(status) if PROTECTED.iter().any(|words| status.message().contains(words)) => {
                    Ok(Response::new(Err(status.message().to_owned())))
                }
                answer => answer.map(|answer| answer.map(|_| Ok(()))),
            });
        match asked.await {
            Err(failure) if failure.code() != Code::Unreachable && attempt < GRANT_ATTEMPTS => attempt += 1,
            answer => return answer,
        }
        sleep(GRANT_PAUSE).await;
    }
}

/// Returns whether `wider` allows all that `rights` do.
fn is_within(rights: &Rights, wider: &Rights) -> bool {
    let is_covered = |prefix: &client::Bytes| wider.prefixes.iter().any(|it| prefix.starts_with(it));
    let has_keys =
        wider.prefixes.is_empty() || (!rights.prefixes.is_empty() && rights.prefixes.iter().all(is_covered));
    rights.role.is_none()
        || wider.role == Some(AccessRole::Operator)
        || (rights.role == wider.role && has_keys)
}

fn listed(rows: &BTreeMap<String, Rights>) -> Option<String> {
    let rows: Vec<_> =
        rows.iter().map(|(name, it)| format!("{} ({})", input::escaped(name), described(it))).collect();
    (!rows.is_empty()).then(|| rows.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table(rows: &[(&str, &str)]) -> BTreeMap<String, String> {
        rows.iter().map(|&(name, text)| (name.to_owned(), text.to_owned())).collect()
    }

    fn plan(earlier: &[(&str, &str)], later: &[(&str, &str)], own: &[&str]) -> Result<Roles> {
        let origin = Origin { cluster_id: "9".to_owned(), roles: table(later), ..Origin::default() };
        let grants = own.iter().map(|&name| (name.to_owned(), Rights::default())).collect();
        Roles::plan(&origin, &table(earlier), &ClusterSettings { grants, ..ClusterSettings::default() })
    }

    #[test]
    fn rights_are_read_back_from_their_words() {
        let prefixes = [&b"a b"[..], b"\xff\\", "x…\" \"y".as_bytes()].map(|it| it.to_vec().into()).into();
        let plain = AccessRole::ALL.map(|role| Rights { role: Some(role), prefixes: Vec::new() });
        for rights in
            plain.into_iter().chain([Rights::default(), Rights { role: Some(AccessRole::Client), prefixes }])
        {
            assert_eq!(parse_described(&described(&rights)), Some(rights));
        }
        assert!(["king", "client \"a"].iter().all(|text| plan(&[], &[("a", text)], &[]).is_err()));
    }

    #[test]
    fn a_restore_makes_no_operator_and_changes_no_row() {
        let rows = [("a", "none"), ("b", "reader"), ("c", "operator"), ("d", "client"), ("e", "none")];
        let roles = plan(&[], &rows, &["d", "e"]).ok().unwrap();
        assert_eq!(
            [&roles.installed, &roles.powerful, &roles.overruled].map(|it| listed(it).unwrap()),
            ["a (none), b (reader)", "c (operator)", "d (client)"]
        );
    }

    #[test]
    fn of_the_rights_before_and_after_the_restored_time_the_lesser_count() {
        let (shop, cart) = ("client \"shop/…\"", "client \"shop/cart…\"");
        for (lesser, greater) in [("none", "client"), ("reader", "operator"), (shop, "client"), (cart, shop)]
        {
            for (earlier, later) in [(lesser, greater), (greater, lesser)] {
                let roles = plan(&[("a", earlier)], &[("a", later)], &[]).ok().unwrap();
                assert_eq!(in_words(&roles.installed), table(&[("a", lesser)]));
            }
        }
    }
}
