//! Changes of the cluster's settings. No change of a role may lock out the last operator, or a store that runs.

use futures::future::join_all;
use placement::{ChangeSettings, Rehearse};
use proto::placement as wire;
use tokio::time::timeout;
use tonic::Status;
use types::{AccessRole, StoreState};

use crate::{
    access::{Caller, rights_under},
    config::value::log_filter,
    service::limits::{GATHER_TIMEOUT, LOG_FILTER_BYTES_MAX},
    service::status::{forbidden, invalid},
    state::State,
};

/// Returns the request to placement for an operator's change.
pub(crate) async fn checked(
    state: &State,
    caller: &Caller,
    change: wire::ChangeSettings,
) -> Result<ChangeSettings, Status> {
    let change = wire::ChangeSettings { author: caller.name().to_owned(), ..change };
    let mut change = ChangeSettings::try_from(change).map_err(invalid)?;
    if let Some(filter) = change.log_filter.as_mut().filter(|filter| !filter.is_empty()) {
        if filter.len() > LOG_FILTER_BYTES_MAX || filter.contains(input::is_control) {
            return Err(invalid(format!(
                "a log filter has at most {LOG_FILTER_BYTES_MAX} bytes, and no control character"
            )));
        }
        *filter = log_filter(filter).map_err(invalid)?;
    }
    if change.quota.as_ref().is_some_and(|it| {
        it.name.is_empty() || it.name.starts_with("serial:") || it.name.contains(input::is_control)
    }) {
        return Err(invalid(
            "a quota needs a name or an IP address, without control characters, and no serial number",
        ));
    }
    let Some((name, rights)) = change.grant.as_deref().cloned() else { return Ok(change) };
    if name.is_empty()
        || rights.prefixes.iter().any(|prefix| prefix.is_empty() || rights.role != Some(AccessRole::Client))
    {
        return Err(invalid("only a client has prefixes, and neither they nor the name may be empty"));
    }
    // A certificate with such a name may exist, and must stay revocable.
    if rights.role.is_some() && name.contains(input::is_control) {
        return Err(invalid(format!("the name {name:?} has a control character")));
    }
    let mut settings = state.access.settings.borrow().clone();
    settings.grants.insert(name, rights);
    // The caller stays an operator, and the change holds only if no other came in between. So one operator always remains.
    if caller.certificate().is_some_and(|own| rights_under(&settings, own).role != Some(AccessRole::Operator))
    {
        return Err(forbidden("you may be the last operator: only another operator can take your role"));
    }
    change.expected_revision = Some(settings.revision);
    let mut stores = state.book.records();
    // A store that an operator cannot stop must be revocable, so one that is being drained has no protection.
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
            return Err(forbidden(format!(
                "store {id} uses this certificate: drain the store, or renew it and revoke serial:{serial}"
            )));
        }
    }
    Ok(change)
}

/// Returns the request to placement for a dry run. A change of settings first passes the checks of this store.
pub(crate) async fn rehearsal(
    state: &State,
    caller: &Caller,
    request: wire::Rehearse,
) -> Result<Rehearse, Status> {
    if let Some(wire::rehearse::Change::ChangeSettings(change)) = request.change {
        return Ok(Rehearse::ChangeSettings(checked(state, caller, change).await?));
    }
    Rehearse::try_from(request).map_err(invalid)
}
