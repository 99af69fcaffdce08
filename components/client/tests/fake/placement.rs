//! The fake cluster's answers to requests to placement.

use std::pin::Pin;

use proto::{metapb, pdpb as wire, pdpb::pd_server::Pd};
use tokio_stream::Stream;
use tonic::{Request, Response, Status, Streaming};
use types::{Region, StoreId};

use super::{CLUSTER_ID, Cluster, Reply, State};

pub struct Placement {
    pub id: StoreId,
    pub cluster: Cluster,
}

impl Placement {
    async fn hang_if_silent(&self) {
        if self.cluster.state().is_placement_silent {
            std::future::pending::<()>().await;
        }
    }
}

type Responses<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

fn header() -> Option<wire::ResponseHeader> {
    Some(wire::ResponseHeader { cluster_id: CLUSTER_ID, error: None })
}

fn region_response(state: &State, region: Option<Region>) -> Response<wire::GetRegionResponse> {
    let leader = region.as_ref().and_then(|region| state.leader(region)).map(Into::into);
    Response::new(wire::GetRegionResponse {
        header: header(),
        region: region.map(Into::into),
        leader,
        ..wire::GetRegionResponse::default()
    })
}

/// Methods that the client does not use.
macro_rules! unused {
    ($($method:ident($request:ty) -> $response:ty;)*) => {
        #[tonic::async_trait]
        impl Pd for Placement {
            type TsoStream = Responses<wire::TsoResponse>;
            type QueryRegionStream = Responses<wire::QueryRegionResponse>;

            async fn get_members(
                &self,
                _request: Request<wire::GetMembersRequest>,
            ) -> Reply<wire::GetMembersResponse> {
                let state = self.cluster.state();
                let member = |(id, address): (&StoreId, &String)| wire::Member {
                    name: id.to_string(),
                    member_id: id.0,
                    peer_urls: Vec::new(),
                    client_urls: vec![format!("http://{address}")],
                };
                let members = state.addresses.iter().map(member).collect();
                Ok(Response::new(wire::GetMembersResponse { header: header(), members, leader: None, etcd_leader: None }))
            }

            async fn get_region(
                &self,
                request: Request<wire::GetRegionRequest>,
            ) -> Reply<wire::GetRegionResponse> {
                let mut state = self.cluster.state();
                state.lookup_count += 1;
                let region = state.find(&request.get_ref().region_key).cloned();
                Ok(region_response(&state, region))
            }

            async fn scan_regions(
                &self,
                request: Request<wire::ScanRegionsRequest>,
            ) -> Reply<wire::ScanRegionsResponse> {
                self.hang_if_silent().await;
                let request = request.into_inner();
                let mut state = self.cluster.state();
                if state.retired.contains(&self.id) {
                    return Err(tonic::Status::unavailable("the store is retired"));
                }
                state.lookup_count += 1;
                let mut regions: Vec<_> = state.regions.iter().collect();
                regions.sort_by_key(|region| &region.range.start_key);
                let range = types::KeyRange { start_key: request.start_key, end_key: request.end_key };
                let limit = usize::try_from(request.limit).unwrap();
                let limit = if limit == 0 { usize::MAX } else { limit };
                let regions = regions.into_iter().filter(|region| region.range.overlaps(&range)).take(limit);
                let regions = regions.map(|region| wire::Region {
                    region: Some(region.clone().into()),
                    leader: state.leader(region).map(Into::into),
                    ..wire::Region::default()
                });
                let regions = regions.collect();
                Ok(Response::new(wire::ScanRegionsResponse { header: header(), regions, ..Default::default() }))
            }

            async fn get_region_by_id(
                &self,
                request: Request<wire::GetRegionByIdRequest>,
            ) -> Reply<wire::GetRegionResponse> {
                self.hang_if_silent().await;
                let state = self.cluster.state();
                let region = state.regions.iter().find(|region| region.id.0 == request.get_ref().region_id);
                Ok(region_response(&state, region.cloned()))
            }

            async fn get_prev_region(
                &self,
                request: Request<wire::GetRegionRequest>,
            ) -> Reply<wire::GetRegionResponse> {
                let state = self.cluster.state();
                let start_key = state.find(&request.get_ref().region_key).map(|region| region.range.start_key.clone());
                let prev = state.regions.iter().find(|region| {
                    !region.range.end_key.is_empty() && Some(&region.range.end_key) == start_key.as_ref()
                });
                let prev = prev.cloned();
                Ok(region_response(&state, prev))
            }

            async fn get_store(
                &self,
                request: Request<wire::GetStoreRequest>,
            ) -> Reply<wire::GetStoreResponse> {
                let id = request.get_ref().store_id;
                let address = self.cluster.state().addresses.get(&StoreId(id)).cloned();
                let store = address.map(|address| metapb::Store { id, address, ..metapb::Store::default() });
                Ok(Response::new(wire::GetStoreResponse { header: header(), store, stats: None }))
            }

            async fn tso(
                &self,
                request: Request<Streaming<wire::TsoRequest>>,
            ) -> Reply<Self::TsoStream> {
                self.hang_if_silent().await;
                let count = request.into_inner().message().await?.expect("it asks for something").count;
                let mut state = self.cluster.state();
                state.last_timestamp += i64::from(count);
                let timestamp = wire::Timestamp { physical: 1, logical: state.last_timestamp, suffix_bits: 0 };
                let response = wire::TsoResponse { header: header(), count, timestamp: Some(timestamp) };
                Ok(Response::new(Box::pin(tokio_stream::once(Ok(response)))))
            }

            async fn query_region(
                &self,
                _request: Request<Streaming<wire::QueryRegionRequest>>,
            ) -> Reply<Self::QueryRegionStream> {
                Err(Status::unimplemented("query_region"))
            }

            $(async fn $method(&self, _request: Request<$request>) -> Reply<$response> {
                Err(Status::unimplemented(stringify!($method)))
            })*
        }
    };
}

unused! {
    batch_scan_regions(wire::BatchScanRegionsRequest) -> wire::BatchScanRegionsResponse;
    get_all_stores(wire::GetAllStoresRequest) -> wire::GetAllStoresResponse;
    get_cluster_info(wire::GetClusterInfoRequest) -> wire::GetClusterInfoResponse;
    split_regions(wire::SplitRegionsRequest) -> wire::SplitRegionsResponse;
    scatter_region(wire::ScatterRegionRequest) -> wire::ScatterRegionResponse;
    split_and_scatter_regions(wire::SplitAndScatterRegionsRequest) -> wire::SplitAndScatterRegionsResponse;
    get_operator(wire::GetOperatorRequest) -> wire::GetOperatorResponse;
    get_min_ts(wire::GetMinTsRequest) -> wire::GetMinTsResponse;
    get_gc_safe_point(wire::GetGcSafePointRequest) -> wire::GetGcSafePointResponse;
    update_gc_safe_point(wire::UpdateGcSafePointRequest) -> wire::UpdateGcSafePointResponse;
    update_service_gc_safe_point(wire::UpdateServiceGcSafePointRequest) -> wire::UpdateServiceGcSafePointResponse;
    get_gc_state(wire::GetGcStateRequest) -> wire::GetGcStateResponse;
    advance_txn_safe_point(wire::AdvanceTxnSafePointRequest) -> wire::AdvanceTxnSafePointResponse;
    advance_gc_safe_point(wire::AdvanceGcSafePointRequest) -> wire::AdvanceGcSafePointResponse;
}
