//! The pages about stores. Each store is also a member of PD.

use std::time::Duration;

use axum::response::Response;
use ctl::Moment;
use http::Uri;
use placement::{Error, GetAllStores};
use proto::{metapb, pdpb};
use serde_json::{Value, json};
use tonic::Status;
use types::{StoreId, StoreState, StoreStatus};

use super::{
    Page, PageError, Shared, page,
    parameters::{Parameters, number},
};
use crate::{
    operator::Stores,
    service::pd::{
        convert::{self, PUBLIC_VERSION},
        fetch_members,
    },
    state::State,
};

pub(super) async fn version() -> Response {
    page(&json!({ "version": format!("v{PUBLIC_VERSION}") }))
}

pub(super) async fn health(state: Shared) -> Page {
    let statuses = Stores::fetch(&state, state.started()?).await?.statuses;
    let members = statuses.iter().filter(|status| !status.record.address.is_empty()).map(|status| {
        let pdpb::Member { name, member_id, client_urls, .. } =
            convert::member(&status.record, &state.credentials);
        json!({ "name": name, "member_id": member_id, "client_urls": client_urls, "health": status.is_live })
    });
    Ok(page(&Value::from_iter(members)))
}

pub(super) async fn members(state: Shared) -> Page {
    let running = state.started()?;
    let (members, leader) = fetch_members(&state, running).await?;
    Ok(page(&json!({
        "header": { "cluster_id": running.ident.cluster_id.0 },
        "members": Value::from_iter(members.iter().map(member)),
        "leader": member(&leader),
        "etcd_leader": member(&leader),
    })))
}

pub(super) async fn leader(state: Shared) -> Page {
    let (_, leader) = fetch_members(&state, state.started()?).await?;
    Ok(page(&member(&leader)))
}

/// Lists the stores that are not removed, or those with the given values of `state`.
pub(super) async fn all(state: Shared, uri: Uri) -> Page {
    let mut wanted = Vec::new();
    for text in Parameters::of(&uri, &["state"])?.all("state") {
        let known = metapb::StoreState::try_from(number::<i32>(text)?);
        wanted.push(
            known.map_err(|_| Status::invalid_argument("state is 0 (Up), 1 (Offline) or 2 (Tombstone)"))?,
        );
    }
    let mut stores = fetch_stores(&state, wanted.contains(&metapb::StoreState::Tombstone)).await?;
    stores.retain(|(store, _)| wanted.is_empty() || wanted.contains(&store.state()));
    let stores: Vec<_> = stores.into_iter().map(|(_, json)| json).collect();
    Ok(page(&json!({ "count": stores.len(), "stores": stores })))
}

pub(super) async fn by_id(state: Shared, uri: Uri) -> Page {
    let id = StoreId(number(Parameters::of(&uri, &[])?.last_segment)?);
    let found = fetch_stores(&state, true).await?.into_iter().find(|(store, _)| store.id == id.0);
    Ok(page(&found.ok_or(Error::StoreNotFound(id))?.1))
}

/// Returns the stores, each with its JSON.
async fn fetch_stores(state: &State, has_removed: bool) -> Result<Vec<(metapb::Store, Value)>, PageError> {
    let running = state.started()?;
    let mut statuses = Stores::fetch(state, running).await?.statuses;
    if has_removed {
        let all = running.call(GetAllStores { has_removed }).await?;
        statuses.extend(all.into_iter().filter(|status| status.record.state == StoreState::Removed));
    }
    let (now, replace_after) = (running.store.now().wall, state.access.settings.borrow().replace_after);
    let describe = |status: StoreStatus| {
        let silence = Duration::from_millis(now.0.saturating_sub(status.last_heard.0));
        let meta = convert::store(status.clone());
        let state_name = if status.is_live || status.record.state != StoreState::Up {
            meta.state().as_str_name()
        } else if status.load.is_some() && silence >= replace_after {
            "Down"
        } else {
            "Disconnected"
        };
        let json = json!({ "store": store(&meta, state_name), "status": last_report(&status) });
        (meta, json)
    };
    Ok(statuses.into_iter().map(describe).collect())
}

fn member(member: &pdpb::Member) -> Value {
    json!({
        "name": member.name,
        "member_id": member.member_id,
        "peer_urls": member.peer_urls,
        "client_urls": member.client_urls,
        "binary_version": format!("v{PUBLIC_VERSION}"),
    })
}

fn store(store: &metapb::Store, state_name: &str) -> Value {
    let labels = store.labels.iter().map(|label| json!({ "key": label.key, "value": label.value }));
    json!({
        "id": store.id,
        "address": store.address,
        "peer_address": store.peer_address,
        "status_address": store.status_address,
        "labels": Value::from_iter(labels),
        "version": store.version,
        "git_hash": store.git_hash,
        "start_timestamp": store.start_timestamp,
        "last_heartbeat": store.last_heartbeat,
        "state": store.state,
        "node_state": store.node_state,
        "state_name": state_name,
    })
}

/// Returns no figures for a store that has not reported to this placement leader.
fn last_report(status: &StoreStatus) -> Value {
    let Some(load) = status.load else { return json!({}) };
    let size = |bytes| ctl::size(bytes).replace(' ', "");
    let (started, heard) = (status.record.started.0, status.last_heard.0);
    json!({
        "capacity": size(load.capacity_bytes),
        "available": size(load.available_bytes),
        "leader_count": load.leader_count,
        "region_count": load.region_count,
        "start_ts": Moment(started),
        "last_heartbeat_ts": Moment(heard),
        "uptime": format!("{}s", heard.saturating_sub(started) / 1_000),
    })
}
