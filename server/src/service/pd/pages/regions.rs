//! The pages about regions. Their keys are boundaries as `GetRegion` has them.

use axum::{Extension, response::IntoResponse};
use http::{Extensions, Uri};
use placement::{Error, FindRegion};
use proto::metapb;
use serde_json::{Value, json};
use tonic::Status;
use types::{KeyRange, RegionId, RegionRoute, StoreId};

use super::{
    Page, Shared, page,
    parameters::{Parameters, number},
};
use crate::{
    operator::visit_regions,
    service::{
        limits::{RANGE_REGIONS_DEFAULT, REGIONS_PER_YIELD},
        pd::{
            convert,
            region_list::{find_region, list_regions, view_of},
        },
    },
    state::State,
};

pub(super) async fn all(state: Shared, extensions: Extensions) -> Page {
    list(&state, &extensions, KeyRange::ALL, 0, None).await
}

pub(super) async fn in_range(state: Shared, extensions: Extensions, uri: Uri) -> Page {
    let parameters = Parameters::of(&uri, &["key", "end_key", "limit", "format"])?;
    let key = |name: &str| parameters.key(parameters.first(name).unwrap_or_default());
    let range = KeyRange { start_key: key("key")?, end_key: key("end_key")? };
    let limit = parameters.first("limit").map_or(Ok(RANGE_REGIONS_DEFAULT), number)?;
    list(&state, &extensions, range, limit, None).await
}

pub(super) async fn on_store(state: Shared, extensions: Extensions, uri: Uri) -> Page {
    let store_id = StoreId(number(Parameters::of(&uri, &[])?.last_segment)?);
    list(&state, &extensions, KeyRange::ALL, 0, Some(store_id)).await
}

pub(super) async fn count(state: Shared) -> Page {
    let mut count = 0_usize;
    visit_regions(state.started()?, |_| count += 1).await?;
    Ok(page(&json!({ "count": count })))
}

pub(super) async fn by_id(state: Shared, extensions: Extensions, uri: Uri) -> Page {
    let id = RegionId(number(Parameters::of(&uri, &[])?.last_segment)?);
    let running = state.started()?;
    let route = find_region(running, &view_of(running, &extensions), FindRegion::ById(id)).await?;
    Ok(page(&region(route.ok_or(Error::RegionNotFound(id))?)))
}

pub(super) async fn by_key(state: Shared, extensions: Extensions, uri: Uri) -> Page {
    let parameters = Parameters::of(&uri, &["format"])?;
    let key = parameters.key(parameters.last_segment)?;
    let running = state.started()?;
    let route = find_region(running, &view_of(running, &extensions), FindRegion::ByKey(key)).await?;
    Ok(page(&region(route.ok_or_else(|| Status::unavailable("the key's region is not known yet"))?)))
}

async fn list(
    state: &State,
    extensions: &Extensions,
    range: KeyRange,
    limit: i64,
    store_id: Option<StoreId>,
) -> Page {
    let (mut routes, admitted) = list_regions(state.started()?, extensions, vec![range], limit).await?;
    routes.retain(|route| store_id.is_none_or(|id| route.region.find_peer_on(id).is_some()));
    // One `Value` of all regions would take many times the memory of its text.
    let mut text = format!(r#"{{"count":{},"regions":["#, routes.len());
    for (at, route) in routes.into_iter().enumerate() {
        if at > 0 {
            text.push(',');
        }
        text.push_str(&region(route).to_string());
        if (at + 1).is_multiple_of(REGIONS_PER_YIELD) {
            tokio::task::yield_now().await;
        }
    }
    text.push_str("]}\n");
    Ok((Extension(admitted), [("content-type", "application/json")], text).into_response())
}

fn region(route: RegionRoute) -> Value {
    let (size, epoch) = (route.size, route.region.epoch);
    let found = convert::region(route);
    let region = found.region.unwrap_or_default();
    let down = found.down_peers.iter().map(|down| json!({ "peer": down.peer.as_ref().map(peer) }));
    json!({
        "id": region.id,
        "start_key": hex(&region.start_key),
        "end_key": hex(&region.end_key),
        "epoch": { "conf_ver": epoch.conf_version, "version": epoch.version },
        "peers": Value::from_iter(region.peers.iter().map(peer)),
        "leader": found.leader.as_ref().map(peer),
        "down_peers": Value::from_iter(down),
        "pending_peers": Value::from_iter(found.pending_peers.iter().map(peer)),
        // PD counts in MiB, and an empty region has one.
        "approximate_size": (size.size_bytes >> 20).max(1),
        "approximate_keys": size.key_count,
    })
}

fn peer(peer: &metapb::Peer) -> Value {
    json!({
        "id": peer.id,
        "store_id": peer.store_id,
        "role": peer.role,
        "role_name": peer.role().as_str_name(),
        "is_learner": peer.role() == metapb::PeerRole::Learner,
    })
}

fn hex(key: &[u8]) -> String {
    let digits = key.iter().flat_map(|byte| [byte >> 4, byte & 0xf]);
    digits.map(|digit| char::from(b"0123456789ABCDEF"[usize::from(digit)])).collect()
}
