//! Many clients that send the same request at once, and never back off.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use futures::{TryStreamExt, stream::FuturesUnordered};
use proto::{errorpb, tikvpb::tikv_client::TikvClient};
use tests::Cluster;
use tonic::{Code, Status, transport::Channel};

use super::watch::Watch;

/// The time for which clients repeat their requests. The queues of a store are full after a small part of it.
pub(crate) const FLOOD_TIME: Duration = Duration::from_secs(3);

/// The time in which the stores must serve one request of a flood.
const SERVED_WITHIN: Duration = Duration::from_secs(60);

const SERVED: &str = "served";
const NOT_LEADER: &str = "not leader";

/// A connection to a store.
pub(crate) type Store = TikvClient<Channel>;

/// The region error of an answer, if it has one.
type Answer = Result<Option<Box<errorpb::Error>>, Status>;

/// The extent of a flood.
pub(crate) struct Flood {
    /// Each client has connections of its own.
    pub(crate) client_count: usize,
    pub(crate) requests_at_once: usize,
    /// The clients repeat their requests until this time has passed and the stores have served one.
    pub(crate) time: Duration,
    /// The memory that a store may use beyond the usual bound.
    pub(crate) slack_bytes: u64,
}

impl Flood {
    /// Floods the leader of the first region under a [`Watch`]. Every request must be served, or refused with a reason.
    pub(crate) async fn run(&self, cluster: &Cluster, call: impl AsyncFn(Store) -> Answer) -> Result<()> {
        let mut clients = Vec::new();
        for _ in 0..self.client_count {
            let mut stores = Vec::new();
            for at in cluster.answering() {
                stores.push(Store::new(cluster.channel(at).await?).max_decoding_message_size(usize::MAX));
            }
            clients.push(stores);
        }
        let leader = cluster.leader().await?;
        let mut watch = Watch::start(cluster).await?;
        watch.memory_bytes_max += self.slack_bytes;
        let (began, counts) = (Instant::now(), RefCell::new(BTreeMap::<_, u32>::new()));
        let repeat = async |stores: &[Store]| {
            let mut at = leader;
            loop {
                let outcome = outcome_of(call(stores[at].clone()).await)?;
                at = (at + usize::from(outcome == NOT_LEADER)) % stores.len();
                let mut counts = counts.borrow_mut();
                *counts.entry(outcome).or_default() += 1;
                if counts.contains_key(SERVED) && began.elapsed() >= self.time {
                    return Ok(());
                }
                ensure!(began.elapsed() < SERVED_WITHIN, "the stores serve no request: {counts:?}");
            }
        };
        let requests = (0..self.requests_at_once).flat_map(|_| &clients).map(|stores| repeat(stores));
        let outcome = watch.during(cluster, requests.collect::<FuturesUnordered<_>>().try_collect()).await;
        println!("the flood took {:.1?}: {:?}", began.elapsed(), counts.borrow());
        outcome
    }
}

fn outcome_of(answer: Answer) -> Result<&'static str> {
    Ok(match answer {
        Ok(None) => SERVED,
        Ok(Some(error)) if error.server_is_busy.is_some() => "busy",
        // A machine that is very busy may cause an election.
        Ok(Some(error)) if error.not_leader.is_some() => NOT_LEADER,
        Ok(Some(_)) => "another region error",
        Err(status) if status.code() == Code::Unavailable => "refused unread",
        Err(status) if status.code() == Code::DeadlineExceeded => "arrived too slowly",
        Err(status) => bail!("a request ended with {status:?}"),
    })
}
