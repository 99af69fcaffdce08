//! The recovery of lost majorities. [`placement::core::recovery`] decides; here the stores are surveyed and get their orders.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    sync::Arc,
};

use futures::future::{join_all, try_join_all};
use placement::{
    AllocateIds, ChangeSettings, GetAllStores, RegisterStore, RetireLostStore,
    core::recovery::{self, Step},
};
use proto::admin::{self, recovery_client::RecoveryClient, recovery_server};
use tokio::{task::spawn_blocking, time::timeout};
use tonic::{Request, Response, Status, transport::Channel};
use types::{
    ClusterSettings, PlacementSurvey, RecoveryOrder, RecoveryPlan, RegionId, StoreId, StoreSurvey,
    feed::FeedsChange,
};

use crate::{
    access::audited,
    local_rows::LocalRows,
    operator::visit_regions,
    service::limits::{FORWARD_TIMEOUT, SURVEY_BYTES_MAX},
    service::status::Reply,
    state::{Running, State},
};

pub(crate) struct Recovery(pub(crate) Arc<State>);

/// The stores that have answered a survey.
#[derive(Default)]
struct Survivors {
    surveys: Vec<StoreSurvey>,
    clients: BTreeMap<StoreId, Connection>,
}

type Connection = (RecoveryClient<Channel>, net::Meter);

impl Recovery {
    fn running(&self) -> Result<&Running, Status> {
        self.0.started()
    }

    /// Surveys this store, and every store that a surveyed one knows.
    async fn survey_all(&self) -> Result<Survivors, Status> {
        let cluster_id = self.running()?.ident.cluster_id;
        let mut survivors = Survivors::default();
        let (mut asked, mut next) = (BTreeSet::new(), BTreeSet::from([self.0.address.clone()]));
        while !next.is_empty() {
            let answers = join_all(next.iter().map(|address| self.survey_at(address))).await;
            asked.append(&mut next);
            for (client, survey) in answers.into_iter().flatten() {
                if survey.cluster_id == cluster_id
                    && survivors.clients.insert(survey.store_id, client).is_none()
                {
                    next.extend(
                        survey.addresses.values().filter(|address| !asked.contains(*address)).cloned(),
                    );
                    survivors.surveys.push(survey);
                }
            }
        }
        if survivors.surveys.is_empty() {
            return Err(Status::unavailable(format!(
                "this store does not answer at its own address, {}",
                self.0.address
            )));
        }
        Ok(survivors)
    }

    async fn survey_at(&self, address: &str) -> Option<(Connection, StoreSurvey)> {
        let meter = net::Meter::default();
        let dialing = self.0.dial_metered(StoreId(0), address, meter.clone());
        let (channel, certificate) = timeout(FORWARD_TIMEOUT, dialing).await.ok()?.ok()?;
        let mut client = RecoveryClient::new(channel).max_decoding_message_size(SURVEY_BYTES_MAX);
        let survey = meter.timeout(FORWARD_TIMEOUT, client.survey(admin::SurveyRequest {})).await?.ok()?;
        self.0.access.check_answer(certificate.as_ref(), StoreId(survey.get_ref().store_id)).ok()?;
        Some(((client, meter), survey.into_inner().try_into().ok()?))
    }

    /// Takes the next step of a plan, and returns its description; `None` if the recovery is done.
    async fn take_step(&self, plan: &RecoveryPlan, survivors: &Survivors) -> Result<Option<String>, Status> {
        let running = self.running()?;
        let (stage, orders) = match recovery::next_step(plan, &survivors.surveys).map_err(refused)? {
            Step::Order { stage, orders } => (stage, orders),
            Step::Found(regions) => {
                let first_id =
                    running.call(AllocateIds { count: regions.id_count() }).await.map_err(unavailable)?;
                (
                    "creating empty regions for the lost key ranges".to_owned(),
                    vec![regions.into_order(first_id)],
                )
            }
            Step::Retire(stores) => {
                for store_id in stores {
                    running.call(RetireLostStore { store_id }).await.map_err(unavailable)?;
                }
                return Ok(None);
            }
        };
        let calls = orders.into_iter().map(|(store_id, order)| {
            let (mut client, meter) = survivors.clients[&store_id].clone();
            let order = admin::RecoveryOrder {
                cluster_id: plan.cluster_id.0,
                store_id: store_id.0,
                order: Some(order.into()),
            };
            let late =
                move || unavailable(format!("store {store_id} does not finish its step: check its disk"));
            async move { meter.timeout(FORWARD_TIMEOUT, client.order(order)).await.ok_or_else(late)? }
        });
        try_join_all(calls).await?;
        Ok(Some(stage))
    }

    /// Takes the settings of another survivor. They are durable before a survey shows them.
    async fn keep_settings(&self, settings: ClusterSettings) -> Result<(), Status> {
        let running = self.running()?;
        if settings.cluster_id != running.ident.cluster_id || running.store.lost_stores().is_empty() {
            return Err(refused(
                "a store takes settings only in a recovery of its own cluster, after the fence",
            ));
        }
        if settings.revision >= self.0.access.settings.borrow().revision {
            let (log, row) = (Arc::clone(&running.log), settings.clone());
            let written = spawn_blocking(move || LocalRows::write_settings(&*log, row)).await;
            written.map_err(unavailable)?.map_err(unavailable)?;
            running.store.set_feeds(&settings.feeds, settings.change_life);
            self.0.access.set_settings(settings);
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl recovery_server::Recovery for Recovery {
    async fn plan(&self, request: Request<admin::PlanRequest>) -> Reply<admin::RecoveryPlan> {
        let named: Vec<_> = request.into_inner().lost_store_ids.into_iter().map(StoreId).collect();
        let surveys = self.survey_all().await?.surveys;
        let plan = recovery::plan(self.running()?.ident.cluster_id, &surveys, &named).map_err(refused)?;
        Ok(Response::new(plan.into()))
    }

    async fn advance(&self, request: Request<admin::RecoveryPlan>) -> Reply<admin::AdvanceResponse> {
        let (request, _) = audited(request, |plan| format!("lost stores {:?}", plan.lost_store_ids));
        let plan = RecoveryPlan::try_from(request).map_err(refused)?;
        let survivors = self.survey_all().await?;
        let coverage = recovery::coverage(&survivors.surveys);
        let left_count = (coverage.unserved.len() + coverage.lost_ranges.len()) as u64;
        Ok(Response::new(admin::AdvanceResponse {
            stage: self.take_step(&plan, &survivors).await?,
            left_count,
        }))
    }

    async fn verify(&self, _: Request<admin::VerifyRequest>) -> Reply<admin::VerifyResponse> {
        let coverage = recovery::coverage(&self.survey_all().await?.surveys);
        Ok(Response::new(admin::VerifyResponse {
            serving_count: coverage.serving_count as u64,
            unserved_region_ids: coverage.unserved.into_iter().map(|id| id.0).collect(),
            lost_ranges: coverage.lost_ranges.into_iter().map(Into::into).collect(),
        }))
    }

    async fn survey(&self, _: Request<admin::SurveyRequest>) -> Reply<admin::StoreSurvey> {
        let running = self.running()?;
        let (store, book) = (running.store.clone(), self.0.book.records());
        let survey = spawn_blocking(move || store.survey(book)).await.map_err(unavailable)?;
        let mut survey = survey.map_err(unavailable)?;
        survey.settings = Some(Box::new(self.0.access.settings.borrow().clone()));
        if survey.peers.iter().any(|peer| peer.region_id == RegionId::PLACEMENT && peer.is_serving) {
            // A leader that has just lost its majority does not answer, and the rest of the survey must still arrive.
            let answers = timeout(FORWARD_TIMEOUT / 2, survey_placement(running)).await;
            survey.placement = answers.ok().and_then(Result::ok);
        }
        Ok(Response::new(survey.into()))
    }

    async fn order(&self, request: Request<admin::RecoveryOrder>) -> Reply<admin::OrderResponse> {
        let (request, _) = audited(request, |order| format!("store {}", order.store_id));
        let (order, running @ Running { ident, store, .. }) = (request, self.running()?);
        if (order.cluster_id, order.store_id) != (ident.cluster_id.0, ident.store_id.0) {
            return Err(refused(format!("this is store {} of cluster {}", ident.store_id, ident.cluster_id)));
        }
        let (order, store) = (RecoveryOrder::try_from(order).map_err(refused)?, store.clone());
        if let RecoveryOrder::Register(records) = order {
            for record in records {
                // The next survey shows the result, and the order comes again.
                if let Err(error) = running.call(RegisterStore { record }).await {
                    tracing::info!(%error, "a survivor is not registered yet");
                }
            }
        } else if let RecoveryOrder::DropFeeds(dropped_ids) = order {
            let change = ChangeSettings::of_feeds(FeedsChange { dropped_ids, ..FeedsChange::default() });
            if let Err(error) = running.call(change).await {
                tracing::info!(%error, "the feeds are not dropped yet");
            }
        } else if let RecoveryOrder::Settings(settings) = order {
            self.keep_settings(*settings).await?;
        } else {
            spawn_blocking(move || store.recover(order)).await.map_err(unavailable)?.map_err(refused)?;
        }
        Ok(Response::new(admin::OrderResponse {}))
    }
}

async fn survey_placement(running: &Running) -> placement::Result<PlacementSurvey> {
    let stores = running.call(GetAllStores { has_removed: true }).await?;
    let mut regions = Vec::new();
    visit_regions(running, |route| regions.push(route.region.clone())).await?;
    Ok(PlacementSurvey { stores: stores.iter().map(|store| store.record.id).collect(), regions })
}

fn refused(reason: impl Display) -> Status {
    Status::failed_precondition(reason.to_string())
}

fn unavailable(reason: impl Display) -> Status {
    Status::unavailable(reason.to_string())
}
