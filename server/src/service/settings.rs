//! Changes of the cluster's settings. No change of a role may lock out the last operator, or a store that runs.

use futures::future::join_all;
use placement::{ChangeSettings, Rehearse};
use proto::placement as wire;
use tokio::time::timeout;
use tonic::Status;
use types::{AccessRole, StoreState};

use super::limits::GATHER_TIMEOUT;
use crate::{
    access::{Caller, rights_under},
    state::State,
};

/// Returns the request to placement for an operator's change.
pub(super) async fn checked(
    state: &State,

    caller: &Caller,
    change: wire::ChangeSettings,
) -> Result<ChangeSettings, Status> {
    let change = wire::ChangeSettings { author: caller.name().to_owned(), ..change };
    let mut change =
        ChangeSettings::try_from(change).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let Some((name, rights)) = change.grant.clone() else { return Ok(change) };
    if name.is_empty()
        || rights.prefixes.iter().any(|prefix| prefix.is_empty() || rights.role != Some(AccessRole::Client))
    {
        return Err(Status::invalid_argument(
            "only a client has prefixes, and neither they nor the name may be empty",
        ));
    }
    let mut settings = state.access.settings.borrow().clone();
    settings.grants.insert(name, rights);
    // The caller stays an operator, and the change holds only if no other came in between. So one operator always remains.
    if caller.certificate().is_some_and(|own| rights_under(&settings, own).role != Some(AccessRole::Operator))
    {
        return Err(Status::failed_precondition(
            "you may be the last operator: only another operator can take your role",
        ));
    }
    change.expected_revision = Some(settings.revision);
    let mut stores = state.book.records();
    // A hostile store must not prevent its revocation by staying up, so one that is being drained has no protection.
    stores.retain(|store| store.state == StoreState::Up && !store.certificate_name.is_empty());
    let dialed = join_all(
        stores.iter().map(|store| timeout(GATHER_TIMEOUT / 4, state.dial(store.id, &store.address))),
    )
    .await;
    for (store, dialed) in stores.iter().zip(dialed) {
        if let Ok(Ok((_, Some(used)))) = dialed
            && rights_under(&settings, &used).role != Some(AccessRole::Store)
        {
            let (id, serial) = (store.id, used.serial);
            return Err(Status::failed_precondition(format!(
                "store {id} uses this certificate: drain the store, or renew it and revoke serial:{serial}"
            )));
        }
    }
    Ok(change)
}

/// Returns the request to placement for a dry run. A change of settings first passes the checks of this store.
pub(super) async fn rehearsal(
    state: &State,
    caller: &Caller,
    ask: wire::Rehearse,
) -> Result<Rehearse, Status> {
    if let Some(wire::rehearse::Change::ChangeSettings(change)) = ask.change {
        return Ok(Rehearse::ChangeSettings(checked(state, caller, change).await?));
    }
    Rehearse::try_from(ask).map_err(|error| Status::invalid_argument(error.to_string()))
}

/// Describes a change for the audit trail.
pub(super) fn target_of(change: &wire::ChangeSettings) -> String {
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
        change.leader_zones.as_ref().map(|zones| format!("leader_zones = {}", zones.names.join(","))),
        grant,
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}
