//! The cluster that a command means. An address is no identity: a list may name stores of two clusters, and another store may
//! take an address while a command runs.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use proto::health::{HealthCheckRequest, health_client::HealthClient};
use tokio::time::{Instant, timeout_at};
use tonic::{Request, Status, metadata::MetadataMap, service::Interceptor, transport::Channel};

use crate::{Code, Failure, Result, connection::Connection};

/// The wait for the first store that names its cluster, and from then on for the others. A later one is refused when it is asked.
const FIRST_WAIT: Duration = Duration::from_secs(5);
const OTHERS_WAIT: Duration = Duration::from_millis(500);

/// The id of the cluster, from `--expect-cluster` or from the first answer. Every later question names it. Clones share it.
#[derive(Clone, Debug, Default)]
pub(crate) struct MeantCluster {
    id: Arc<OnceLock<u64>>,
    has_answered: Arc<AtomicBool>,
}

impl MeantCluster {
    pub(crate) fn id(&self) -> Option<u64> {
        self.id.get().copied()
    }

    /// Takes the cluster that the operator has named.
    pub(crate) fn expect(&self, id: u64) -> Result<()> {
        check_cluster(id, *self.id.get_or_init(|| id))
    }

    /// Takes the cluster in an answer. A store that belongs to no cluster yet names none.
    pub(crate) fn note(&self, answer: &MetadataMap) -> Result<()> {
        id_in(answer).map_or(Ok(()), |id| self.check(id))
    }

    /// Takes the cluster that has answered, and refuses any but the first.
    pub(crate) fn check(&self, id: u64) -> Result<()> {
        self.expect(id).inspect(|()| self.has_answered.store(true, Ordering::Relaxed))
    }

    /// Returns whether a refusal shows that a store of this cluster has left its address. Until the cluster has answered once, it is
    /// more likely that the operator has named the wrong one.
    pub(crate) fn has_left(&self, refusal: &Status) -> bool {
        refusal.metadata().contains_key(proto::OTHER_CLUSTER) && self.has_answered.load(Ordering::Relaxed)
    }

    /// Returns the addresses of these stores, without those at which another cluster answers.
    pub(crate) async fn own_addresses(&self, stores: &[Connection]) -> Vec<String> {
        let answers = fetch_ids(stores).await;
        let is_foreign = |at| answers.iter().any(|it| it.0 == at && self.id().is_some_and(|id| id != it.1));
        stores
            .iter()
            .enumerate()
            .filter(|(at, _)| !is_foreign(*at))
            .map(|(_, it)| it.address.clone())
            .collect()
    }

    /// Asks all stores for their cluster, and refuses a mixed list.
    pub(crate) async fn compare(&self, stores: &[Connection]) -> Result<()> {
        let answers = fetch_ids(stores).await;
        let Some((first, id)) = answers.first() else { return Ok(()) };
        if let Some((second, other)) = answers.iter().find(|(_, other)| other != id) {
            let (first, second) = (&stores[*first].address, &stores[*second].address);
            let text = format!("{first} belongs to cluster {id}, and {second} to cluster {other}");
            return Err(Failure::new(Code::Refused, text).hint("name the stores of one cluster with --addr"));
        }
        self.check(*id)
    }
}

impl Interceptor for MeantCluster {
    fn call(&mut self, mut request: Request<()>) -> std::result::Result<Request<()>, Status> {
        if let Some(id) = self.id() {
            request.metadata_mut().insert(proto::CLUSTER_ID, id.into());
        }
        Ok(request)
    }
}

/// Refuses any cluster but the meant one.
pub fn check_cluster(id: u64, meant: u64) -> Result<()> {
    if id == meant {
        return Ok(());
    }
    Err(Failure::new(Code::Refused, types::OtherCluster { meant, own: id }.to_string())
        .hint("correct --addr, or --expect-cluster"))
}

/// Returns the position and the cluster of each store that answers in time.
async fn fetch_ids(stores: &[Connection]) -> Vec<(usize, u64)> {
    let call = async |at: usize| Some((at, fetch_id(&stores[at].channel).await?));
    let mut asking: FuturesUnordered<_> = (0..stores.len()).map(call).collect();
    let (mut deadline, mut answers) = (Instant::now() + FIRST_WAIT, Vec::new());
    while let Ok(Some(answer)) = timeout_at(deadline, asking.next()).await {
        if answer.is_some() {
            deadline = deadline.min(Instant::now() + OTHERS_WAIT);
        }
        answers.extend(answer);
    }
    answers.sort_unstable();
    answers
}

async fn fetch_id(store: &Channel) -> Option<u64> {
    let answer = HealthClient::new(store.clone()).check(HealthCheckRequest::default()).await;
    id_in(answer.ok()?.metadata())
}

fn id_in(answer: &MetadataMap) -> Option<u64> {
    answer.get(proto::CLUSTER_ID)?.to_str().ok()?.parse().ok()
}
