//! The placement service, in PD's protocol. Every store answers; placement fetches what only its leader knows.

pub(super) mod convert;
pub(super) mod etcd;
pub(super) mod keyspace;
pub(super) mod meta_storage;
pub(super) mod pages;
mod region_list;
mod safe_points;
pub(super) mod scatter;
mod split;
mod store_list;

use std::{
    collections::{BTreeMap, btree_map::Entry},
    pin::Pin,
    sync::Arc,
    time::Instant,
};

use futures::{Stream, future::join_all, stream};
use http::Extensions;
use placement::{AllocateTimestamps, FindRegion, GetAllStores, GetCluster, GetStore, ListOperations};
use proto::pdpb::{self, pd_server};
use tonic::{Request, Response, Status, Streaming, metadata::MetadataValue};
use types::{KeyRange, Region, RegionId, RegionRoute, StoreId};

use self::{
    convert::{header, member, operator, queried_region, refusal, region, region_response, stats, store},
    region_list::{find_region, list_regions, view_of},
    scatter::scatter,
    split::divide,
    store_list::list_stores,
};
use crate::{
    access::{Caller, audited},
    listener::{Encoded, Unbuffered},
    service::{
        deadline::time_of,
        limits::{QUERY_ROUNDS_MAX, REGION_QUERIES_MAX, SCATTER_TIMEOUT, SPLIT_TIMEOUT},
        status::{Reply, status_of},
    },
    state::{Running, State},
};

pub(crate) struct Pd {
    state: Arc<State>,
}

type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

impl Pd {
    pub(crate) fn new(state: Arc<State>) -> Pd {
        Pd { state }
    }

    /// Returns the store if the request is for its cluster.
    fn running(&self, header: Option<&pdpb::RequestHeader>) -> Result<&Running, Status> {
        let running = self.state.started()?;
        check_cluster(running, header)?;
        Ok(running)
    }

    async fn find_region(
        &self,
        header: Option<&pdpb::RequestHeader>,
        extensions: &Extensions,
        find: FindRegion,
    ) -> Reply<pdpb::GetRegionResponse> {
        let running = self.running(header)?;
        let route = find_region(running, &view_of(running, extensions), find).await.map_err(status_of)?;
        Ok(Response::new(region_response(self::header(running.ident.cluster_id), route)))
    }
}

/// Refuses a request whose header names another cluster. Zero: the client does not know the cluster yet.
pub(crate) fn check_cluster(running: &Running, header: Option<&pdpb::RequestHeader>) -> Result<(), Status> {
    let (asked, own) = (header.map_or(0, |header| header.cluster_id), running.ident.cluster_id.0);
    if asked == 0 || asked == own {
        return Ok(());
    }
    Err(Status::failed_precondition(format!("mismatch cluster id, need {own} but got {asked}")))
}

#[tonic::async_trait]
impl pd_server::Pd for Pd {
    type TsoStream = Answers<pdpb::TsoResponse>;
    type QueryRegionStream = stream::Empty<Result<pdpb::QueryRegionResponse, Status>>;

    async fn get_members(
        &self,
        request: Request<pdpb::GetMembersRequest>,
    ) -> Reply<pdpb::GetMembersResponse> {
        let caller = Caller::of(&request);
        let running = self.running(request.into_inner().header.as_ref())?;
        let (members, leader) = fetch_members(&self.state, running).await?;
        let mut answer = Response::new(pdpb::GetMembersResponse {
            header: Some(header(running.ident.cluster_id)),
            members,
            leader: Some(leader.clone()),
            etcd_leader: Some(leader),
        });
        answer.metadata_mut().insert(proto::KEY_MODE, MetadataValue::from_static(running.key_mode.name()));
        if caller.is_limited() {
            answer.metadata_mut().insert(proto::NO_SESSIONS, 1.into());
            if let Some(holder) = caller.session_holder() {
                answer.metadata_mut().insert(proto::SESSION_HOLDER, holder.into());
            }
        }
        Ok(answer)
    }

    async fn tso(&self, request: Request<Streaming<pdpb::TsoRequest>>) -> Reply<Self::TsoStream> {
        let state = Arc::clone(&self.state);
        let answers = stream::unfold((state, request.into_inner()), |(state, mut requests)| async move {
            let request = match requests.message().await {
                Ok(Some(request)) => request,
                Ok(None) => return None,
                Err(status) => return Some((Err(status), (state, requests))),
            };
            let answer = give_timestamps(&state, &request).await;
            Some((answer, (state, requests)))
        });
        Ok(Response::new(Box::pin(until_error(answers))))
    }

    async fn get_region(&self, request: Request<pdpb::GetRegionRequest>) -> Reply<pdpb::GetRegionResponse> {
        let (_, extensions, request) = request.into_parts();
        self.find_region(request.header.as_ref(), &extensions, FindRegion::ByKey(request.region_key)).await
    }

    async fn get_prev_region(
        &self,
        request: Request<pdpb::GetRegionRequest>,
    ) -> Reply<pdpb::GetRegionResponse> {
        let (_, extensions, request) = request.into_parts();
        self.find_region(request.header.as_ref(), &extensions, FindRegion::BeforeKey(request.region_key))
            .await
    }

    async fn get_region_by_id(
        &self,
        request: Request<pdpb::GetRegionByIdRequest>,
    ) -> Reply<pdpb::GetRegionResponse> {
        let (_, extensions, request) = request.into_parts();
        self.find_region(request.header.as_ref(), &extensions, FindRegion::ById(RegionId(request.region_id)))
            .await
    }

    async fn scan_regions(
        &self,
        request: Request<pdpb::ScanRegionsRequest>,
    ) -> Reply<pdpb::ScanRegionsResponse> {
        let (_, extensions, request) = request.into_parts();
        let running = self.running(request.header.as_ref())?;
        let range = KeyRange { start_key: request.start_key, end_key: request.end_key };
        let (routes, admitted) =
            list_regions(running, &extensions, vec![range], request.limit.into()).await?;
        let regions: Vec<_> = routes.into_iter().map(region).collect();
        let mut response = Response::new(pdpb::ScanRegionsResponse {
            header: Some(header(running.ident.cluster_id)),
            region_metas: regions.iter().filter_map(|region| region.region.clone()).collect(),
            // Older clients match regions and leaders by position, so a region without a leader has an empty one.
            leaders: regions.iter().map(|region| region.leader.unwrap_or_default()).collect(),
            regions,
        });
        response.extensions_mut().insert(admitted);
        Ok(response)
    }

    async fn batch_scan_regions(
        &self,
        request: Request<pdpb::BatchScanRegionsRequest>,
    ) -> Reply<pdpb::BatchScanRegionsResponse> {
        let (_, extensions, request) = request.into_parts();
        let running = self.running(request.header.as_ref())?;
        if request.ranges.iter().any(|range| !range.end_key.is_empty() && range.end_key < range.start_key) {
            return Err(Status::invalid_argument("a range ends before its start key"));
        }
        let ranges = request.ranges.into_iter();
        let ranges =
            ranges.map(|range| KeyRange { start_key: range.start_key, end_key: range.end_key }).collect();
        let (routes, admitted) = list_regions(running, &extensions, ranges, request.limit.into()).await?;
        let regions = routes.into_iter().map(region).collect();
        let header = Some(header(running.ident.cluster_id));
        let mut response = Response::new(pdpb::BatchScanRegionsResponse { header, regions });
        response.extensions_mut().insert(admitted);
        Ok(response)
    }

    async fn query_region(
        &self,
        request: Request<Streaming<pdpb::QueryRegionRequest>>,
    ) -> Reply<Self::QueryRegionStream> {
        let asker = (Arc::clone(&self.state), Caller::of(&request));
        let answers = stream::unfold((asker, request.into_inner()), |(asker, mut requests)| async move {
            let request = match requests.message().await {
                Ok(Some(request)) => request,
                Ok(None) => return None,
                Err(status) => return Some((Err(status), (asker, requests))),
            };
            let (state, caller) = &asker;
            let answer = query(state, caller, request).await.and_then(|answer| Encoded::of(&answer));
            Some((answer, (asker, requests)))
        });
        Ok(Unbuffered::response(Box::pin(answers)))
    }

    async fn get_store(&self, request: Request<pdpb::GetStoreRequest>) -> Reply<pdpb::GetStoreResponse> {
        let request = request.into_inner();
        let running = self.running(request.header.as_ref())?;
        let cluster_id = running.ident.cluster_id;
        let found =
            running.call(GetStore { store_id: StoreId(request.store_id) }).await.map_err(status_of)?;
        Ok(Response::new(match found {
            Some(status) => pdpb::GetStoreResponse {
                header: Some(header(cluster_id)),
                stats: stats(&status),
                store: Some(store(status)),
            },
            None => {
                // Clients search the text for these words.
                let text = format!("invalid store ID {}, not found", request.store_id);
                let header = refusal(cluster_id, pdpb::ErrorType::Unknown, text);
                pdpb::GetStoreResponse { header: Some(header), ..pdpb::GetStoreResponse::default() }
            }
        }))
    }

    async fn get_all_stores(
        &self,
        request: Request<pdpb::GetAllStoresRequest>,
    ) -> Reply<pdpb::GetAllStoresResponse> {
        let request = request.into_inner();
        let running = self.running(request.header.as_ref())?;
        let all = GetAllStores { has_removed: !request.exclude_tombstone_stores };
        let stores = list_stores(&self.state, running, all).await?;
        let header = Some(header(running.ident.cluster_id));
        Ok(Response::new(pdpb::GetAllStoresResponse { header, stores }))
    }

    async fn get_cluster_info(
        &self,
        request: Request<pdpb::GetClusterInfoRequest>,
    ) -> Reply<pdpb::GetClusterInfoResponse> {
        let running = self.running(request.into_inner().header.as_ref())?;
        Ok(Response::new(pdpb::GetClusterInfoResponse {
            header: Some(header(running.ident.cluster_id)),
            service_modes: vec![pdpb::ServiceMode::PdSvcMode.into()],
            tso_urls: Vec::new(),
        }))
    }

    async fn split_regions(
        &self,
        request: Request<pdpb::SplitRegionsRequest>,
    ) -> Reply<pdpb::SplitRegionsResponse> {
        let time = time_of(request.metadata(), SPLIT_TIMEOUT);
        let (request, _) = audited(request, |call| format!("the regions at {} keys", call.split_keys.len()));
        let running = self.running(request.header.as_ref())?;
        let outcome = divide(running, request.split_keys, request.retry_limit, time).await?;
        Ok(Response::new(pdpb::SplitRegionsResponse {
            header: Some(header(running.ident.cluster_id)),
            finished_percentage: outcome.finished_percent,
            regions_id: outcome.born.into_iter().map(|id| id.0).collect(),
        }))
    }

    async fn scatter_region(
        &self,
        request: Request<pdpb::ScatterRegionRequest>,
    ) -> Reply<pdpb::ScatterRegionResponse> {
        let time = time_of(request.metadata(), SCATTER_TIMEOUT);
        let (request, _) = audited(request, |call| format!("{} regions", call.regions_id.len().max(1)));
        let running = self.running(request.header.as_ref())?;
        let cluster_id = running.ident.cluster_id;
        // Older clients name one region.
        let (one, ids) = match request.regions_id.as_slice() {
            [] => (Some(request.region_id), vec![request.region_id]),
            [..] => (None, request.regions_id),
        };
        let outcome = scatter(running, ids, request.group, request.retry_limit, time).await?;
        // Those clients look only at the header.
        let header = match one {
            Some(id) if !outcome.missing.is_empty() => {
                let text = format!("region {id} not found");
                refusal(cluster_id, pdpb::ErrorType::RegionNotFound, text)
            }
            Some(id) if !outcome.left.is_empty() => {
                let text = format!("region {id} cannot be scattered now: see `sheaf region show {id}`");
                refusal(cluster_id, pdpb::ErrorType::Unknown, text)
            }
            Some(_) | None => header(cluster_id),
        };
        Ok(Response::new(pdpb::ScatterRegionResponse {
            header: Some(header),
            finished_percentage: outcome.finished_percent,
            failed_regions_id: outcome.left.iter().chain(&outcome.missing).map(|id| id.0).collect(),
        }))
    }

    async fn split_and_scatter_regions(
        &self,
        request: Request<pdpb::SplitAndScatterRegionsRequest>,
    ) -> Reply<pdpb::SplitAndScatterRegionsResponse> {
        let (time, began) = (time_of(request.metadata(), SPLIT_TIMEOUT), Instant::now());
        let (request, _) = audited(request, |call| format!("the regions at {} keys", call.split_keys.len()));
        let running = self.running(request.header.as_ref())?;
        let split = divide(running, request.split_keys, request.retry_limit, time).await?;
        let regions_id: Vec<u64> = split.born.into_iter().map(|id| id.0).collect();
        let scatter_finished_percentage = if regions_id.is_empty() {
            100
        } else {
            let time = time.saturating_sub(began.elapsed());
            scatter(running, regions_id.clone(), request.group, request.retry_limit, time)
                .await?
                .finished_percent
        };
        Ok(Response::new(pdpb::SplitAndScatterRegionsResponse {
            header: Some(header(running.ident.cluster_id)),
            split_finished_percentage: split.finished_percent,
            scatter_finished_percentage,
            regions_id,
        }))
    }

    async fn get_operator(
        &self,
        request: Request<pdpb::GetOperatorRequest>,
    ) -> Reply<pdpb::GetOperatorResponse> {
        let request = request.into_inner();
        let running = self.running(request.header.as_ref())?;
        let cluster_id = running.ident.cluster_id;
        let last = ListOperations { region_id: Some(RegionId(request.region_id)) };
        Ok(Response::new(match running.call(last).await.map_err(status_of)?.pop() {
            Some(status) => operator(header(cluster_id), &status),
            None => {
                let text = format!("no operator of region {} is known: not found", request.region_id);
                let header = refusal(cluster_id, pdpb::ErrorType::RegionNotFound, text);
                pdpb::GetOperatorResponse { header: Some(header), ..Default::default() }
            }
        }))
    }

    async fn get_min_ts(&self, request: Request<pdpb::GetMinTsRequest>) -> Reply<pdpb::GetMinTsResponse> {
        let call =
            pdpb::TsoRequest { header: request.into_inner().header, count: 1, dc_location: String::new() };
        let pdpb::TsoResponse { header, timestamp, .. } = give_timestamps(&self.state, &call).await?;
        Ok(Response::new(pdpb::GetMinTsResponse { header, timestamp }))
    }

    async fn get_gc_safe_point(
        &self,
        request: Request<pdpb::GetGcSafePointRequest>,
    ) -> Reply<pdpb::GetGcSafePointResponse> {
        let (caller, request) = (Caller::of(&request), request.into_inner());
        let running = self.running(request.header.as_ref())?;
        let safe_point = safe_points::advance(running, &caller, 0).await?.txn.0;
        Ok(Response::new(pdpb::GetGcSafePointResponse {
            header: Some(header(running.ident.cluster_id)),
            safe_point,
        }))
    }

    async fn update_gc_safe_point(
        &self,
        request: Request<pdpb::UpdateGcSafePointRequest>,
    ) -> Reply<pdpb::UpdateGcSafePointResponse> {
        let (caller, request) = (Caller::of(&request), request.into_inner());
        let running = self.running(request.header.as_ref())?;
        let new_safe_point = safe_points::advance(running, &caller, request.safe_point).await?.txn.0;
        Ok(Response::new(pdpb::UpdateGcSafePointResponse {
            header: Some(header(running.ident.cluster_id)),
            new_safe_point,
        }))
    }

    async fn update_service_gc_safe_point(
        &self,
        request: Request<pdpb::UpdateServiceGcSafePointRequest>,
    ) -> Reply<pdpb::UpdateServiceGcSafePointResponse> {
        let (caller, request) = (Caller::of(&request), request.into_inner());
        let running = self.running(request.header.as_ref())?;
        safe_points::update_service(running, &caller, request).await.map(Response::new)
    }

    async fn get_gc_state(
        &self,
        request: Request<pdpb::GetGcStateRequest>,
    ) -> Reply<pdpb::GetGcStateResponse> {
        let request = request.into_inner();
        let running = self.running(request.header.as_ref())?;
        let points = safe_points::current(&self.state, running).await;
        let state = pdpb::GcState {
            keyspace_scope: request.keyspace_scope,
            txn_safe_point: points.txn.0,
            gc_safe_point: points.gc.0,
            gc_barriers: convert::barriers(&points, running.store.now().wall),
        };
        Ok(Response::new(pdpb::GetGcStateResponse {
            header: Some(header(running.ident.cluster_id)),
            gc_state: Some(state),
        }))
    }

    async fn advance_txn_safe_point(
        &self,
        request: Request<pdpb::AdvanceTxnSafePointRequest>,
    ) -> Reply<pdpb::AdvanceTxnSafePointResponse> {
        let (caller, request) = (Caller::of(&request), request.into_inner());
        let running = self.running(request.header.as_ref())?;
        let old_txn_safe_point = safe_points::advance(running, &caller, 0).await?.txn.0;
        let points = safe_points::advance(running, &caller, request.target).await?;
        let blocker =
            points.oldest_service(running.store.now().wall).filter(|_| points.txn.0 < request.target);
        Ok(Response::new(pdpb::AdvanceTxnSafePointResponse {
            header: Some(header(running.ident.cluster_id)),
            old_txn_safe_point,
            new_txn_safe_point: points.txn.0,
            blocker_description: blocker.map(|(name, _)| format!("service {name:?}")).unwrap_or_default(),
        }))
    }

    async fn advance_gc_safe_point(
        &self,
        request: Request<pdpb::AdvanceGcSafePointRequest>,
    ) -> Reply<pdpb::AdvanceGcSafePointResponse> {
        let (caller, request) = (Caller::of(&request), request.into_inner());
        let running = self.running(request.header.as_ref())?;
        let points = safe_points::advance(running, &caller, request.target).await?;
        let new_gc_safe_point = points.txn.0.min(request.target).max(points.gc.0);
        Ok(Response::new(pdpb::AdvanceGcSafePointResponse {
            header: Some(header(running.ident.cluster_id)),
            old_gc_safe_point: points.gc.0,
            new_gc_safe_point,
        }))
    }
}

/// Returns the members, and the one that clients should take for the leader.
async fn fetch_members(
    state: &State,
    running: &Running,
) -> Result<(Vec<pdpb::Member>, pdpb::Member), Status> {
    let cluster = running.call(GetCluster).await.map_err(status_of)?;
    let reachable = cluster.stores.iter().filter(|record| !record.address.is_empty());
    let members: Vec<_> = reachable.map(|record| member(record, &state.credentials)).collect();
    let find = |id: StoreId| members.iter().find(|member| member.member_id == id.0).cloned();
    // Any store answers, so this one will do while the leader is not known.
    let own = state.record(running.ident.store_id, running.ident.incarnation, 0);
    let leader = cluster.placement_leader.and_then(find).unwrap_or_else(|| member(&own, &state.credentials));
    Ok((members, leader))
}

async fn give_timestamps(state: &State, request: &pdpb::TsoRequest) -> Result<pdpb::TsoResponse, Status> {
    let running = state.started()?;
    check_cluster(running, request.header.as_ref())?;
    let timestamp = running.call(AllocateTimestamps { count: request.count }).await.map_err(status_of)?;
    Ok(pdpb::TsoResponse {
        header: Some(header(running.ident.cluster_id)),
        count: request.count,
        timestamp: Some(pdpb::Timestamp {
            physical: i64::try_from(timestamp.physical_ms).unwrap_or(i64::MAX),
            logical: timestamp.logical.into(),
            suffix_bits: 0,
        }),
    })
}

/// Looks up all regions of one message concurrently.
async fn query(
    state: &State,
    caller: &Caller,
    request: pdpb::QueryRegionRequest,
) -> Result<pdpb::QueryRegionResponse, Status> {
    let running = state.started()?;
    check_cluster(running, request.header.as_ref())?;
    let count = request.ids.len() + request.keys.len() + request.prev_keys.len();
    if count > REGION_QUERIES_MAX {
        return Err(Status::invalid_argument(format!(
            "{count} regions at once: the limit is {REGION_QUERIES_MAX}"
        )));
    }
    let view = caller.region_view(&running.store, running.key_mode);
    let by_id = |id: &u64| find_region(running, &view, FindRegion::ById(RegionId(*id)));
    let ids = join_all(request.ids.iter().map(by_id)).await;
    let mut found = RoutesById::default();
    for answer in ids {
        found.learn(answer)?;
    }
    let wanted = request.keys.iter().map(|key| FindRegion::ByKey(key.clone()));
    let wanted: Vec<_> =
        wanted.chain(request.prev_keys.iter().map(|key| FindRegion::BeforeKey(key.clone()))).collect();
    let mut routes: Vec<Option<Region>> = vec![None; wanted.len()];
    let mut open: Vec<usize> = (0..wanted.len()).collect();
    for _ in 0..QUERY_ROUNDS_MAX {
        let answers = join_all(open.iter().map(|at| find_region(running, &view, wanted[*at].clone()))).await;
        for (at, answer) in open.iter().zip(answers) {
            routes[*at] = found.learn(answer)?;
        }
        // Another lookup may have shown that the region has become smaller. Then it may no longer hold this key.
        open.retain(|at| routes[*at].as_ref().is_some_and(|region| !found.has(region)));
        if open.is_empty() {
            break;
        }
    }
    if !open.is_empty() {
        return Err(Status::unavailable("the regions are changing: ask again"));
    }
    let mut key_id_map: Vec<u64> =
        routes.iter().map(|region| region.as_ref().map_or(0, |region| region.id.0)).collect();
    let prev_key_id_map = key_id_map.split_off(request.keys.len());
    let regions_by_id = found.0.into_iter().map(|(id, route)| (id, queried_region(route))).collect();
    let header = Some(header(running.ident.cluster_id));
    Ok(pdpb::QueryRegionResponse { header, key_id_map, prev_key_id_map, regions_by_id })
}

/// The newest route to each region, by id. An answer has one per region.
#[derive(Default)]
struct RoutesById(BTreeMap<u64, RegionRoute>);

impl RoutesById {
    /// Takes an answer. Returns its region, if there is one.
    fn learn(&mut self, answer: placement::Result<Option<RegionRoute>>) -> Result<Option<Region>, Status> {
        let Some(route) = answer.map_err(status_of)? else { return Ok(None) };
        let region = route.region.clone();
        match self.0.entry(region.id.0) {
            Entry::Vacant(entry) => drop(entry.insert(route)),
            Entry::Occupied(mut entry) if region.epoch.covers(entry.get().region.epoch) => {
                entry.insert(route);
            }
            Entry::Occupied(_) => {}
        }
        Ok(Some(region))
    }

    /// Returns whether the newest route to a region has the same keys.
    fn has(&self, region: &Region) -> bool {
        self.0.get(&region.id.0).is_some_and(|newest| newest.region.range == region.range)
    }
}

/// Ends a stream after its first error.
fn until_error<T: Send + 'static>(
    answers: impl Stream<Item = Result<T, Status>> + Send + 'static,
) -> impl Stream<Item = Result<T, Status>> + Send {
    stream::unfold((Box::pin(answers), false), |(mut answers, has_failed)| async move {
        use futures::StreamExt;
        if has_failed {
            return None;
        }
        let answer = answers.next().await?;
        let has_failed = answer.is_err();
        Some((answer, (answers, has_failed)))
    })
}

#[cfg(test)]
mod tests {
    use types::{Epoch, Region};

    use super::*;

    fn answer(end_key: &'static str, version: u64) -> placement::Result<Option<RegionRoute>> {
        let range = KeyRange::new("", end_key);
        let epoch = Epoch { conf_version: 1, version };
        let region = Region { id: RegionId(7), range, epoch, peers: vec![] };
        Ok(Some(crate::operator::route_of(region, None)))
    }

    /// One message asks for two keys of a region that splits between the two look-ups.
    #[test]
    fn a_key_is_looked_up_again_where_its_region_has_become_smaller_meanwhile() {
        for (first, second) in [(("z", 1), ("m", 2)), (("m", 2), ("z", 1))] {
            let mut found = RoutesById::default();
            let learnt = [first, second].map(|(end_key, version)| {
                found.learn(answer(end_key, version)).expect("a region").expect("there is one")
            });
            for region in learnt {
                assert_eq!(found.has(&region), region.epoch.version == 2, "{region:?}");
            }
            assert_eq!(found.0[&7].region.range, KeyRange::new("", "m"));
        }
    }
}
