//! The operators' service. Every store takes their requests. Placement decides about them, and the regions' leaders
//! carry them out.

pub(super) mod backup;
pub(super) mod convert;
pub(super) mod inspect;
pub(super) mod introduce;
mod operations;
pub(super) mod recovery;
pub(super) mod settings;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use placement::{
    AllocateIds, CancelOperation, ChangeRequest, ChangeSettings, FinalizeUpgrade, FindRegion, GetAllStores,
    GetCluster, MoveSafePoints, PinRegions, PlacementRequest, RegionChange, RegisterStore, Registered,
    SetStoreState, SplitAt, SplitRequest, VerifyRegion,
};
use proto::{
    admin::{self, admin_client::AdminClient, admin_server},
    convert::Field,
    placement as wire,
};
use tokio::time::timeout;
use tonic::{Request, Response, Status, metadata::MetadataValue, transport::Channel};
use types::{
    ClusterVersion, Epoch, KeyMode, KeyRange, PinTime, Region, RegionId, RegionRoute, StoreId, StoreRecord,
    StoreState, WallTime,
};

use self::{
    convert::{add_loads, add_stats, region_problems, status_response},
    inspect::all_stats,
    introduce::introduce,
};
use crate::{
    access::{Caller, audited, pins_target, range_target, settings_target},
    operator::{self, OperationFilter, RegionFilter, cluster_status, drains, route_of},
    service::{
        deadline::responder,
        limits::{COLUMNS_MAX, FORWARD_TIMEOUT, INTRODUCED_MAX},
        status::{Reply, busy, forbidden, invalid, status_of},
    },
    state::{Phase, Running, State},
};

/// The metadata key of a request that one store forwards to another. The other store does not forward it again.
const FORWARDED: &str = "sheaf-forwarded";

pub(crate) struct Admin {
    state: Arc<State>,
}

impl Admin {
    pub(crate) fn new(state: Arc<State>) -> Admin {
        Admin { state }
    }

    fn running(&self) -> Result<&Running, Status> {
        self.state.started()
    }

    /// Returns the running store, if it is the one that a request names.
    fn running_as(&self, store_id: u64) -> Result<&Running, Status> {
        let running = self.running()?;
        if store_id != running.ident.store_id.0 {
            return Err(forbidden(format!("this is store {}: ask the store itself", running.ident.store_id)));
        }
        Ok(running)
    }

    /// Returns the placement group and the store of its leader. A store without a peer of the group asks the leader.
    async fn placement_group(&self, running: &Running) -> Result<(Region, Option<StoreId>), Status> {
        if let Some(own) = own_placement_group(running) {
            return Ok(own);
        }
        let cluster = running.call(GetCluster).await.map_err(status_of)?;
        let unknown = || busy("the leader of the placement group is not known");
        let leader = cluster.placement_leader.ok_or_else(unknown)?;
        let request = forwarded(admin::ClusterStatusRequest::default());
        let mut there = self.dial(leader).await?;
        let answer = timeout(FORWARD_TIMEOUT, there.cluster_status(request)).await;
        let answer =
            answer.map_err(|_| Status::deadline_exceeded(format!("store {leader} does not answer")))??;
        let group = answer.into_inner().placement_group.ok_or_else(unknown)?;
        let group = Region::try_from(group).map_err(|error| Status::internal(error.to_string()))?;
        Ok((group, Some(leader)))
    }

    /// Connects to the operators' service of another store.
    async fn dial(&self, store_id: StoreId) -> Result<AdminClient<Channel>, Status> {
        let address =
            self.state.book.address_of(store_id).ok_or_else(|| {
                busy(format!("the address of store {store_id}, which leads it, is not known"))
            })?;
        let channel = self.state.dial(store_id, &address).await?.0;
        Ok(AdminClient::new(channel))
    }

    /// Returns a region with its leader. The region may also be the placement group, which the directory does not contain.
    async fn route(&self, running: &Running, region_id: RegionId) -> Result<RegionRoute, Status> {
        if region_id == RegionId::PLACEMENT {
            let (region, leader) = self.placement_group(running).await?;
            let leader = leader.and_then(|store_id| region.find_peer_on(store_id));
            return Ok(route_of(region, leader));
        }
        let route = self.call(FindRegion::ById(region_id)).await?;
        route.ok_or_else(|| status_of(placement::Error::RegionNotFound(region_id)))
    }

    /// Checks that a registering process listens at the address that it names. Otherwise a single call could take over the
    /// address of a store that restarts, and the cluster would look for stores at addresses where there is none.
    async fn call_back(&self, record: &StoreRecord) -> Result<(), Status> {
        let refuse = |text: String| Err(forbidden(text));
        let address = &record.address;
        let answer = match self.state.greet(address).await {
            Ok(answer) => answer,
            Err(error) => {
                return refuse(format!(
                    "the new store names the address {address}, where no store answers: {error}; set another address with --advertise-addr"
                ));
            }
        };
        // A process that does not know the field answers with a nonce of zero.
        let is_it =
            answer.store_id == 0 && [0, record.registration_nonce].contains(&answer.registration_nonce);
        if is_it {
            Ok(())
        } else {
            refuse(format!("the new store names the address {address}, where another store answers"))
        }
    }

    /// Sends a request to placement and waits for the answer.
    async fn call<C: PlacementRequest<Answer: Send>>(&self, request: C) -> Result<C::Answer, Status> {
        self.running()?.call(request).await.map_err(status_of)
    }

    /// Begins or ends the drain of a store, and returns the id of its last drain.
    async fn set_store_state(
        &self,
        caller: &Caller,
        store_id: StoreId,
        state: StoreState,
    ) -> Result<u64, Status> {
        let id =
            drains::set_state(self.running()?, caller.name(), store_id, state).await.map_err(status_of)?;
        id.ok_or_else(|| busy("the change is made, but its id is not known: ask again"))
    }

    /// Asks placement to begin a change of a region.
    async fn change_region(
        &self,
        caller: &Caller,
        region_id: u64,
        change: RegionChange,
        terms: Option<admin::ChangeTerms>,
    ) -> Reply<admin::OperationStarted> {
        let terms = terms.unwrap_or_default();
        let change = ChangeRequest {
            epoch: terms.epoch.map(Epoch::from),
            change_id: terms.change_id,
            pin: pin_time(terms.pin)?,
            author: caller.name().to_owned(),
            deadline: (terms.deadline_millis > 0).then(|| Duration::from_millis(terms.deadline_millis)),
            ..ChangeRequest::new(RegionId(region_id), change)
        };
        let operation_id = self.call(change).await?;
        Ok(Response::new(admin::OperationStarted { operation_id }))
    }
}

/// Returns the placement group and the store of its leader, as this store's peer knows them. `None`: it has no peer.
fn own_placement_group(running: &Running) -> Option<(Region, Option<StoreId>)> {
    let status = running.store.region(RegionId::PLACEMENT)?;
    let region = Arc::unwrap_or_clone(status.region?);
    Some((region, status.leader.map(|leader| leader.store_id)))
}

fn drain_target(request: &admin::DrainRequest) -> String {
    format!("store {}{}", request.store_id, if request.is_undone { " (undo)" } else { "" })
}

/// Returns a request that the other store does not forward again.
fn forwarded<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(FORWARDED, MetadataValue::from_static("1"));
    request
}

#[tonic::async_trait]
impl admin_server::Admin for Admin {
    async fn init(&self, request: Request<admin::InitRequest>) -> Reply<admin::InitResponse> {
        let (request, _) = audited(request, |call| {
            format!("the cluster{}", if call.is_dry_run { " (dry run)" } else { "" })
        });
        let key_mode = match request.keys {
            // Unspecified.
            0 => Some(KeyMode::Raw),
            keys => proto::convert::key_mode_of(keys).ok(),
        };
        let key_mode = key_mode.ok_or_else(|| invalid("keys are raw, txn or keyspaces in this version"))?;
        let (cluster_id, was_initialized) =
            self.state.init(key_mode, request.is_dry_run).await.map_err(Status::failed_precondition)?;
        let addresses = BTreeSet::from_iter(self.state.settings.join.iter().chain([&self.state.address]));
        let addresses = addresses.into_iter().cloned().collect();
        Ok(Response::new(admin::InitResponse { cluster_id: cluster_id.0, was_initialized, addresses }))
    }

    async fn cluster_status(
        &self,
        request: Request<admin::ClusterStatusRequest>,
    ) -> Reply<admin::ClusterStatusResponse> {
        if self.state.phase() == Phase::WaitingForInit {
            let warnings = vec!["this store belongs to no cluster yet: run `sheaf init`".to_owned()];
            return Ok(Response::new(admin::ClusterStatusResponse { warnings, ..Default::default() }));
        }
        let running = self.running()?;
        let is_forwarded = request.metadata().contains_key(FORWARDED);
        let group = match own_placement_group(running) {
            Some((region, _)) => Some(region),
            None if is_forwarded => None,
            // Without an answer about the group, the rest of the status is still useful.
            None => self.placement_group(running).await.ok().map(|(region, _)| region),
        };
        let admin::ClusterStatusRequest { vitals: wanted, map } = request.into_inner();
        if map.as_ref().is_some_and(|map| !(1..=COLUMNS_MAX).contains(&(map.column_count_max as usize))) {
            return Err(invalid(format!("a map has from 1 to {COLUMNS_MAX} columns")));
        }
        let mut vitals = match wanted {
            Some(wanted) => {
                let has_all_regions = wanted.has_all_regions || map.is_some();
                let wanted = admin::VitalsRequest { has_sizes: true, has_all_regions, ..wanted };
                all_stats(&self.state, running, wanted).await
            }
            None => Vec::new(),
        };
        let sizes = operator::take_sizes(&mut vitals);
        let mut map = map.map(|request| operator::Map::new(request, running.key_mode, &vitals));
        if !wanted.is_some_and(|wanted| wanted.has_all_regions) {
            vitals.iter_mut().for_each(|vitals| vitals.regions.truncate(operator::BUSIEST_COUNT));
        }
        let status = cluster_status(&self.state, running, group.as_ref(), &sizes, map.as_mut()).await;
        let mut answer = status_response(status.map_err(status_of)?, group, running.ident.store_id);
        answer.map = map.map(operator::Map::finish);
        answer.is_insecure = self.state.settings.is_insecure;
        add_stats(&mut answer, vitals);
        Ok(Response::new(answer))
    }

    async fn list_stores(
        &self,
        request: Request<admin::ListStoresRequest>,
    ) -> Reply<admin::ListStoresResponse> {
        let stores = self.call(GetAllStores { has_removed: request.into_inner().has_removed }).await?;
        let stores = stores.into_iter().map(Into::into).collect();
        Ok(Response::new(admin::ListStoresResponse { stores }))
    }

    async fn list_regions(
        &self,
        request: Request<admin::ListRegionsRequest>,
    ) -> Reply<admin::ListRegionsResponse> {
        let request = request.into_inner();
        let running = self.running()?;
        let (routes, next_key) = match request.region_id {
            0 => {
                let filter = RegionFilter {
                    range: running
                        .key_mode
                        .stored_range(request.range.map(KeyRange::from).unwrap_or_default()),
                    limit: request.limit,
                    store_id: (request.store_id != 0).then_some(StoreId(request.store_id)),
                    has_only_own: request.has_only_own,
                    has_only_pinned: request.has_only_pinned,
                };
                operator::page_of_regions(running, filter).await.map_err(status_of)?
            }
            id => (vec![self.route(running, RegionId(id)).await?], None),
        };
        let problems = match request.has_problems {
            true => operator::problems(&self.state, running, &routes).await.map_err(status_of)?,
            false => Vec::new(),
        };
        let problems = problems.iter().map(|(id, health)| region_problems(*id, health)).collect();
        let named =
            |route: RegionRoute| RegionRoute { region: running.key_mode.named_region(route.region), ..route };
        let mut regions: Vec<_> = routes.into_iter().map(named).map(Into::into).collect();
        let next_key = next_key.map(|key| running.key_mode.named_bound(key));
        if request.has_load {
            let wanted =
                admin::VitalsRequest { has_all_regions: true, has_sizes: true, ..Default::default() };
            add_loads(&mut regions, all_stats(&self.state, running, wanted).await);
        }
        Ok(Response::new(admin::ListRegionsResponse { regions, next_key, problems }))
    }

    async fn transfer_leader(
        &self,
        request: Request<admin::TransferLeaderRequest>,
    ) -> Reply<admin::OperationStarted> {
        let (request, caller) =
            audited(request, |call| format!("region {} to store {}", call.region_id, call.to_store_id));
        let change = RegionChange::TransferLeader(StoreId(request.to_store_id));
        let terms = admin::ChangeTerms { pin: request.pin, ..Default::default() };
        self.change_region(&caller, request.region_id, change, Some(terms)).await
    }

    async fn add_peer(&self, request: Request<admin::AddPeerRequest>) -> Reply<admin::OperationStarted> {
        let (request, caller) =
            audited(request, |call| format!("region {} on store {}", call.region_id, call.store_id));
        let store_id = StoreId(request.store_id);
        let change = match request.is_learner {
            true => RegionChange::AddLearner(store_id),
            false => RegionChange::AddPeer(store_id),
        };
        self.change_region(&caller, request.region_id, change, request.terms).await
    }

    async fn promote_learner(
        &self,
        request: Request<admin::PromoteLearnerRequest>,
    ) -> Reply<admin::OperationStarted> {
        let (request, caller) =
            audited(request, |call| format!("region {} on store {}", call.region_id, call.store_id));
        let change = RegionChange::PromoteLearner(StoreId(request.store_id));
        self.change_region(&caller, request.region_id, change, request.terms).await
    }

    async fn remove_peer(
        &self,
        request: Request<admin::RemovePeerRequest>,
    ) -> Reply<admin::OperationStarted> {
        let (request, caller) =
            audited(request, |call| format!("region {} on store {}", call.region_id, call.store_id));
        let change = RegionChange::RemovePeer(StoreId(request.store_id));
        self.change_region(&caller, request.region_id, change, request.terms).await
    }

    async fn move_peers(&self, request: Request<admin::MovePeersRequest>) -> Reply<admin::OperationStarted> {
        let (request, caller) =
            audited(request, |call| format!("region {} to stores {:?}", call.region_id, call.store_ids));
        let store_ids = request.store_ids.into_iter().map(StoreId).collect();
        self.change_region(&caller, request.region_id, RegionChange::SetStores(store_ids), request.terms)
            .await
    }

    async fn split_region(
        &self,
        request: Request<admin::SplitRegionRequest>,
    ) -> Reply<admin::SplitRegionResponse> {
        let (request, caller) = audited(request, |call| format!("region {}", call.region_id));
        let (key_mode, pin) = (self.running()?.key_mode, pin_time(request.pin)?);
        let at = match (request.split_keys, request.is_at_middle, request.part_count) {
            (keys, false, None) => {
                SplitAt::Keys(keys.into_iter().map(|key| key_mode.stored_bound(key)).collect())
            }
            (keys, true, None) if keys.is_empty() => SplitAt::Parts(2),
            (keys, false, Some(count)) if keys.is_empty() => SplitAt::Parts(count),
            _ => {
                let text = "a region is split at keys, at its middle or into parts: choose one of them";
                return Err(invalid(text));
            }
        };
        let request = SplitRequest {
            at,
            epoch: request.epoch.map(Into::into),
            // The list of operations has only splits with an id.
            change_id: match request.change_id {
                0 => self.call(AllocateIds { count: 1 }).await?,
                id => id,
            },
            ..SplitRequest::new(RegionId(request.region_id), Vec::new())
        };
        let split = operator::split(Arc::clone(&self.state), caller.name(), request, pin).await;
        let split = split.ok_or_else(|| busy("the store is stopping"))?.map_err(status_of)?;
        let regions = split.regions.into_iter().map(|region| key_mode.named_region(region).into()).collect();
        Ok(Response::new(admin::SplitRegionResponse { change_id: split.change_id, regions }))
    }

    async fn merge_regions(
        &self,
        request: Request<admin::MergeRegionsRequest>,
    ) -> Reply<admin::OperationStarted> {
        let (request, caller) =
            audited(request, |call| format!("region {} and region {}", call.region_id, call.neighbour_id));
        self.change_region(
            &caller,
            request.region_id,
            RegionChange::Merge(RegionId(request.neighbour_id)),
            request.terms,
        )
        .await
    }

    async fn pin_regions(&self, request: Request<wire::PinRegions>) -> Reply<wire::PinRegionsResponse> {
        let (request, caller) = audited(request, pins_target);
        let call = PinRegions::try_from(request).map_err(invalid)?;
        self.call(PinRegions { author: caller.name().to_owned(), ..call }).await?;
        Ok(Response::new(wire::PinRegionsResponse {}))
    }

    async fn compact_region(
        &self,
        request: Request<admin::CompactRegionRequest>,
    ) -> Reply<admin::CompactRegionResponse> {
        let (request, _) = audited(request, |call| format!("region {}", call.region_id));
        let (responder, receiver) = responder();
        self.running()?.store.compact(RegionId(request.region_id), responder);
        let (result, _) = receiver.await.map_err(|_| busy("the store is stopping"))?;
        let dropped_entry_count = result.map_err(|error| forbidden(error.to_string()))?;
        Ok(Response::new(admin::CompactRegionResponse { dropped_entry_count }))
    }

    async fn verify_region(&self, request: Request<wire::VerifyRegion>) -> Reply<wire::Verification> {
        let wire::VerifyRegion { region_id, since_millis } = request.into_inner();
        let request = VerifyRegion { region_id: RegionId(region_id), since: WallTime(since_millis) };
        Ok(Response::new(self.call(request).await?.into()))
    }

    async fn reclaim(&self, request: Request<admin::ReclaimRequest>) -> Reply<admin::ReclaimResponse> {
        let (request, _) = audited(request, |call| {
            format!(
                "store {}{}",
                call.store_id,
                if call.compacts && call.empties_trash { " with its trash" } else { "" }
            )
        });
        if request.compacts {
            self.running_as(request.store_id)?.store.compact_data(request.empties_trash);
        } else {
            self.running()?.store.remove_expired(StoreId(request.store_id));
        }
        Ok(Response::new(admin::ReclaimResponse {}))
    }

    async fn allocate_ids(&self, request: Request<wire::AllocateIds>) -> Reply<wire::AllocateIdsResponse> {
        let count = request.into_inner().count;
        let first_id = self.call(AllocateIds { count }).await?;
        Ok(Response::new(wire::AllocateIdsResponse { first_id, count }))
    }

    async fn drain(&self, request: Request<admin::DrainRequest>) -> Reply<admin::OperationStarted> {
        let (request, caller) = audited(request, drain_target);
        let state = if request.is_undone { StoreState::Up } else { StoreState::Draining };
        let operation_id = self.set_store_state(&caller, StoreId(request.store_id), state).await?;
        Ok(Response::new(admin::OperationStarted { operation_id }))
    }

    async fn resign(&self, request: Request<admin::DrainRequest>) -> Reply<admin::OperationStarted> {
        let (request, caller) = audited(request, drain_target);
        let running = self.running_as(request.store_id)?;
        let noted = if request.is_undone {
            self.state.operations.lock().cancel_drain(&running.store);
            Ok(0)
        } else {
            let id = self.call(AllocateIds { count: 1 }).await;
            id.map(|id| self.state.operations.lock().begin_drain(&running.store, caller.name(), id))
        };
        // A store must be able to shed its leaders while placement is down.
        running.store.set_resigned(!request.is_undone);
        let operation_id = noted.map_err(|_| busy("the drain has begun, but placement gives it no id"))?;
        Ok(Response::new(admin::OperationStarted { operation_id }))
    }

    async fn forget_store(
        &self,
        request: Request<admin::ForgetStoreRequest>,
    ) -> Reply<admin::ForgetStoreResponse> {
        let (request, caller) = audited(request, |call| format!("store {}", call.store_id));
        let store_id = StoreId(request.store_id);
        self.call(SetStoreState { store_id, state: StoreState::Removed, author: caller.name().to_owned() })
            .await?;
        Ok(Response::new(admin::ForgetStoreResponse {}))
    }

    async fn introduce(&self, request: Request<admin::IntroduceRequest>) -> Reply<admin::IntroduceResponse> {
        let (request, _) = audited(request, |call| format!("{} addresses", call.addresses.len()));
        if request.addresses.len() > INTRODUCED_MAX {
            return Err(invalid(format!("name at most {INTRODUCED_MAX} addresses at a time")));
        }
        Ok(Response::new(introduce(&self.state, self.running()?, &request.addresses).await))
    }

    async fn set_balancing(
        &self,
        request: Request<admin::SetBalancingRequest>,
    ) -> Reply<admin::SetBalancingResponse> {
        let (request, caller) = audited(request, |call| format!("balancing = {}", call.is_balancing));
        let is_balancing = Some(request.is_balancing);
        self.call(ChangeSettings {
            is_balancing,
            author: caller.name().to_owned(),
            ..ChangeSettings::default()
        })
        .await?;
        Ok(Response::new(admin::SetBalancingResponse {}))
    }

    async fn change_settings(
        &self,
        request: Request<wire::ChangeSettings>,
    ) -> Reply<admin::ChangeSettingsResponse> {
        let (request, caller) = audited(request, settings_target);
        self.call(settings::checked(&self.state, &caller, request).await?).await?;
        Ok(Response::new(admin::ChangeSettingsResponse {}))
    }

    async fn release_safe_point(
        &self,
        request: Request<admin::ReleaseSafePointRequest>,
    ) -> Reply<admin::ReleaseSafePointResponse> {
        let (request, _) = audited(request, |call| format!("service {:?}", call.service));
        self.call(MoveSafePoints {
            service: request.service,
            service_life: Duration::ZERO,
            ..MoveSafePoints::default()
        })
        .await?;
        Ok(Response::new(admin::ReleaseSafePointResponse {}))
    }

    async fn record_deletion(
        &self,
        request: Request<admin::RecordDeletionRequest>,
    ) -> Reply<admin::RecordDeletionResponse> {
        let admin::RecordDeletionRequest { start_key, end_key, keyspace_id } = request.get_ref();
        let place = keyspace_id.map(|id| format!(" in keyspace {id}")).unwrap_or_default();
        Caller::of(&request).record_deletion("record_deletion", &(range_target(start_key, end_key) + &place));
        Ok(Response::new(admin::RecordDeletionResponse {}))
    }

    async fn rehearse(&self, request: Request<wire::Rehearse>) -> Reply<wire::RehearseResponse> {
        let (request, caller) = audited(request, |_| "(dry run)".to_owned());
        self.call(settings::rehearsal(&self.state, &caller, request).await?).await?;
        Ok(Response::new(wire::RehearseResponse {}))
    }

    async fn finalize_upgrade(
        &self,
        request: Request<wire::FinalizeUpgrade>,
    ) -> Reply<wire::FinalizeUpgradeResponse> {
        let (request, caller) = audited(request, |call| format!("version {}", call.version));
        let version = ClusterVersion(request.version);
        if !version.is_known() {
            let (first, latest) = (ClusterVersion::OLDEST_STORED, ClusterVersion::LATEST);
            return Err(invalid(format!("this store knows the versions {first} to {latest}, not {version}")));
        }
        self.call(FinalizeUpgrade { version, author: caller.name().to_owned() }).await?;
        Ok(Response::new(wire::FinalizeUpgradeResponse {}))
    }

    async fn list_operations(
        &self,
        request: Request<admin::ListOperationsRequest>,
    ) -> Reply<admin::ListOperationsResponse> {
        let request = request.into_inner();
        let filter = OperationFilter {
            operation_id: (request.operation_id != 0).then_some(request.operation_id),
            region_id: (request.region_id != 0).then_some(RegionId(request.region_id)),
            has_ended: request.has_ended,
        };
        Ok(Response::new(self.operations(filter).await?))
    }

    async fn wait_operation(
        &self,
        request: Request<admin::WaitOperationRequest>,
    ) -> Reply<wire::OperationRow> {
        Ok(Response::new(self.await_operation(request.into_inner().operation_id).await?))
    }

    async fn cancel_operation(
        &self,
        request: Request<admin::CancelOperationRequest>,
    ) -> Reply<admin::CancelOperationResponse> {
        let (request, caller) = audited(request, |call| format!("operation {}", call.operation_id));
        let (running, operation_id) = (self.running()?, request.operation_id);
        match drains::find_store(running, operation_id).await.map_err(status_of)? {
            Some(store_id) => drop(self.set_store_state(&caller, store_id, StoreState::Up).await?),
            None => self.call(CancelOperation { operation_id }).await?,
        }
        Ok(Response::new(admin::CancelOperationResponse {}))
    }

    async fn register_store(
        &self,
        request: Request<wire::RegisterStore>,
    ) -> Reply<wire::RegisterStoreResponse> {
        let (request, caller) = audited(request, |call| {
            call.store.iter().map(|row| format!("the store at {}", row.address)).collect()
        });
        let row = request.store.ok_or_else(|| invalid("no store address is given"))?;
        let record = StoreRecord::try_from(row).map_err(invalid)?;

        let record = StoreRecord {
            certificate_name: caller.certificate().map(|own| own.name.clone()).unwrap_or_default(),
            ..record
        };
        self.call_back(&record).await?;
        let Registered { store_id, settings, stores } = self.call(RegisterStore { record }).await?;
        Ok(Response::new(wire::RegisterStoreResponse {
            store_id: store_id.0,
            settings: Some(settings.into()),
            stores: stores.into_iter().map(Into::into).collect(),
        }))
    }
}

fn pin_time(time: Option<wire::PinTime>) -> Result<PinTime, Status> {
    PinTime::from_wire(time, "the request", "pin").map_err(invalid)
}
